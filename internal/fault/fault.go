// Package fault defines the error type that is passed between packages.
//
// An [Error] has a code, a message and an optional cause. Programs branch on the code, and clients
// receive it in the "error" field of a response. The message is safe to return to any client. The
// cause is only logged and never leaves the node. Codes are preserved when an error is forwarded to
// another node or replayed for a duplicate request.
//
// The package does not depend on HTTP; package api/internal/base/wire maps codes to HTTP statuses.
package fault

import (
	"errors"
	"fmt"
	"slices"
	"strings"
)

// Code is the stable snake_case identifier of a kind of error. Clients depend on its value.
type Code string

// Error codes returned to clients. The HTTP status of each code is defined in
// api/internal/base/wire/errors.go.
const (
	// Errors in the request or its body.
	IllegalArgument   Code = "illegal_argument"              // a parameter or property has an invalid value
	JSONParse         Code = "json_parse"                    // the body is not valid JSON
	JSONMapping       Code = "json_mapping"                  // the JSON body has an unexpected structure
	NullArgument      Code = "null_argument"                 // a required argument is missing
	NotSupported      Code = "not_supported"                 // no handler accepts the content type
	NotAcceptable     Code = "not_acceptable"                // no response format is acceptable to the client
	RequestTooLarge   Code = "request_too_large"             // the body exceeds the size limit
	URITooLong        Code = "uri_too_long"                  // the path and query exceed the size limit
	HeadersTooLong    Code = "headers_too_long"              // the request line and headers exceed the size limit
	RequestTimeout    Code = "request_timeout"               // the request was not received in time
	BadRequest        Code = "bad_request"                   // the request is not valid HTTP or has ambiguous framing
	NotFound          Code = "not_found"                     // no route matches the path
	NotAllowed        Code = "not_allowed"                   // the route does not support the method
	NotImplemented    Code = "not_implemented"               // the API defines the feature, but this version does not implement it
	QueryParse        Code = "query_parse"                   // the query has a syntax error
	QueryToken        Code = "query_token"                   // the query contains an invalid token
	TooManyDirect     Code = "too_many_direct_entities"      // the query lists too many entities to fetch directly
	QueryTooCostly    Code = "query_too_costly"              // the query would scan too many keys
	TooManyRequests   Code = "too_many_requests"             // a rate limit was exceeded
	KeyReused         Code = "idempotency_key_reused"        // the idempotency key was already used for a different request
	UnsupportedRest   Code = "unsupported_rest_operation"    // the endpoint does not support the operation
	UnsupportedAction Code = "unsupported_service_operation" // the collection or path does not support the operation

	// Entity errors.
	EntityNotFound          Code = "entity_not_found"                 // the requested entity or record does not exist
	ServiceResourceNotFound Code = "service_resource_not_found"       // the path does not refer to an existing resource
	Duplicate               Code = "duplicate_unique_property_exists" // another entity has the same value for a unique property
	RequiredProperty        Code = "required_property_not_found"      // a required property is missing
	PropertyTypeConversion  Code = "property_type_conversion"         // a property has the wrong type
	UnexpectedEntityType    Code = "unexpected_entity_type"           // the entity has a different type than the request expects
	EntityTooLarge          Code = "entity_too_large"                 // the entity exceeds a size limit
	ForbiddenOperation      Code = "forbidden_service_operation"      // the operation is not allowed on this resource
	CollectionNotFound      Code = "collection_not_found"             // the collection does not exist, and the request cannot create it
	InvalidReference        Code = "invalid_reference"                // the target of a reference is missing, unreadable or does not match
	EntityReferenced        Code = "entity_referenced"                // another entity's reference prevents the deletion or change
	LastAdmin               Code = "last_admin"                       // the request would leave a team without an admin
	PreconditionFailed      Code = "precondition_failed"              // the precondition of a conditional request is false
	QuotaExceeded           Code = "quota_exceeded"                   // the write would exceed the storage quota of the application or of a user

	// Function errors.
	Rejected          Code = "rejected"           // a function or hook threw a Rejection
	FunctionsDisabled Code = "functions_disabled" // the organization is not allowed to run functions
	FunctionFailed    Code = "function_failed"    // a function threw an exception or exceeded a limit

	// Push service errors.
	Connection Code = "connection" // a push service rejected the notifier's credentials

	// Organization and application errors.
	OrganizationApplicationNotFound Code = "organization_application_not_found" // the organization or application does not exist
	Management                      Code = "management"                         // a management operation was rejected
	ApplicationExists               Code = "application_already_exists"         // an application with this name already exists
	Conflict                        Code = "conflict"                           // the request conflicts with the resource's current state
	ConfirmationRequired            Code = "confirmation_required"              // a change is destructive or gives wider access, and was not confirmed
	UnableToLeave                   Code = "unable_to_leave_organization"       // the last member cannot leave an organization

	// Authentication and authorization errors.
	Unauthorized       Code = "unauthorized"                      // the caller is not authenticated or lacks permission
	ExpiredToken       Code = "expired_token"                     // the access token has expired
	BadAccessToken     Code = "auth_bad_access_token"             // the access token is invalid
	AuthInvalid        Code = "auth_invalid"                      // the credentials are invalid
	Authentication     Code = "authentication"                    // the principal is deactivated or disabled
	InvalidCredentials Code = "auth_invalid_credentials"          // the username and password, or the client credentials, are invalid
	InvalidClient      Code = "invalid_client"                    // OAuth client authentication failed
	InvalidGrant       Code = "invalid_grant"                     // the password, code or token of an OAuth grant is invalid
	InvalidRequest     Code = "invalid_request"                   // the OAuth request is malformed
	UnauthorizedClient Code = "unauthorized_client"               // the OAuth client is not allowed to make this request
	WrongPassword      Code = "auth_invalid_username_or_password" // the current password is incorrect
	PasswordPolicy     Code = "error_password_policy_violation"   // the new password violates the password policy
	PasswordReused     Code = "recently_used_password"            // the new password was used recently

	MFARequired           Code = "mfa_required"            // the account has a second factor, and the request has no code
	MFAEnrollmentRequired Code = "mfa_enrollment_required" // the account must set up a second factor first
	MFAInvalidCode        Code = "mfa_invalid_code"        // the one-time code or recovery code is wrong or was already used
	AccountExists         Code = "account_exists"          // another account has the provider's email address; sign in to it and link the provider
	IdentityInUse         Code = "identity_in_use"         // the provider's identity is linked to another user
	LastSignInMethod      Code = "last_sign_in_method"     // the change would leave the account without a way to sign in
	ReauthRequired        Code = "reauth_required"         // the change requires the password or a recent sign-in

	// Server errors.
	NoQuorum   Code = "no_quorum"  // there is no leader or no quorum; the outcome of a write may be unknown
	Overloaded Code = "overloaded" // the node lacked memory, CPU time or another shared resource; the attempt changed only the entities that it lists
	DiskFull   Code = "disk_full"  // there is not enough disk space for writes; the attempt changed only the entities that it lists
	Timeout    Code = "timeout"    // the deadline expired; the outcome of a write is unknown
	NoReplica  Code = "not_here"   // this node has no replica of the partition; the request had no effect
	Stopping   Code = "stopping"   // the node is shutting down; the attempt changed only the entities that it lists
	Corrupt    Code = "corrupt"    // stored data is corrupt
	Uncaught   Code = "uncaught"   // an unexpected error that has no code of its own
)

// Error is an error with a code. It is immutable and safe for concurrent use.
type Error struct {
	Code    Code
	Message string // description that is safe to return to any client
	Cause   error  // underlying error, which is only logged and never leaves the node
	Reason  string // code that a function chose for its rejection; set only if Code is Rejected
	// Property is the dotted path of the duplicate or invalid property, or empty.
	Property string
}

// Error returns the code, message and cause, formatted for logging.
func (e *Error) Error() string {
	if e.Cause != nil {
		return fmt.Sprintf("%s: %s: %v", e.Code, e.Message, e.Cause)
	}
	return string(e.Code) + ": " + e.Message
}

// Unwrap returns the cause, which may be nil.
func (e *Error) Unwrap() error { return e.Cause }

// MaxProperty is the maximum length of [Error.Property], in bytes.
const MaxProperty = 256

// WithProperty sets e.Property, truncated to [MaxProperty], and returns e.
func (e *Error) WithProperty(path string) *Error {
	e.Property = Truncate(path, MaxProperty)
	return e
}

// New returns an error with the given code and formatted message.
func New(code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: Sprintf(format, args...)}
}

// Replicated is like [New], for an error that the state machine produces while it applies a
// command. An argument of type *Error is formatted as its message.
//
// The messages of such errors are stored, for example in idempotency records, and replicas that run
// different releases must store identical bytes. Rewording one requires a new protocol version.
func Replicated(code Code, format string, args ...any) *Error {
	values := slices.Clone(args)
	for i, arg := range args {
		if inner, ok := arg.(*Error); ok {
			values[i] = inner.Message
		}
	}
	return New(code, format, values...)
}

// Wrap returns an error with the given code and formatted message that wraps cause.
func Wrap(cause error, code Code, format string, args ...any) *Error {
	return &Error{Code: code, Message: fmt.Sprintf(format, args...), Cause: cause}
}

// CodeOf returns the code of the outermost [Error] in err's chain. It returns [Uncaught] if there
// is none, and the empty code if err is nil.
func CodeOf(err error) Code {
	if err == nil {
		return ""
	}
	var f *Error
	if errors.As(err, &f) {
		return f.Code
	}
	return Uncaught
}

// Is reports whether the outermost [Error] in err's chain has the given code.
func Is(err error, code Code) bool { return err != nil && CodeOf(err) == code }

// ClientError returns the [Error] in err's chain if the client caused it, for example by sending an
// invalid or oversized request. It returns nil for a server error, because the same request may
// then succeed later or on another node.
func ClientError(err error) *Error {
	var f *Error
	if !errors.As(err, &f) {
		return nil
	}
	switch f.Code {
	case NotImplemented, NoQuorum, Overloaded, DiskFull, Timeout, NoReplica, Stopping, Corrupt, Uncaught, FunctionFailed:
		return nil
	}
	return f
}

// Truncate shortens text to at most limit bytes of valid UTF-8, for use in a message. The result
// is a copy, so it does not keep text in memory.
func Truncate(text string, limit int) string {
	return strings.Clone(strings.ToValidUTF8(text[:min(len(text), limit)], ""))
}

// Ellipsize is like [Truncate] but appends an ellipsis if text is longer than limit.
func Ellipsize(text string, limit int) string {
	if len(text) <= limit {
		return Truncate(text, limit)
	}
	return Truncate(text, limit) + "…"
}
