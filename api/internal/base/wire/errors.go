package wire

import (
	"context"
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// errorMapping describes how an error code is presented to clients.
type errorMapping struct {
	status    int
	exception string // Java exception class that Usergrid reports; empty if there is none
	retry     int    // value of the Retry-After header, in seconds; 0 omits the header
}

const (
	persistence = "org.apache.usergrid.persistence.exceptions."
	services    = "org.apache.usergrid.services.exceptions."
	rest        = "org.apache.usergrid.rest.exceptions."
	security    = "org.apache.usergrid.rest.exceptions.SecurityException"
)

// mappingFor returns the HTTP mapping for an error code, or false if there is none. Errors without
// a mapping are reported to clients as Uncaught. A test verifies that every code has a mapping.
func mappingFor(code fault.Code) (errorMapping, bool) {
	switch code {
	case fault.IllegalArgument:
		return errorMapping{400, "java.lang.IllegalArgumentException", 0}, true
	case fault.JSONParse:
		return errorMapping{400, "com.fasterxml.jackson.core.JsonParseException", 0}, true
	case fault.JSONMapping:
		return errorMapping{400, "com.fasterxml.jackson.databind.JsonMappingException", 0}, true
	case fault.NullArgument:
		return errorMapping{400, "org.apache.commons.lang.NullArgumentException", 0}, true
	case fault.NotAcceptable:
		return errorMapping{406, "javax.ws.rs.NotAcceptableException", 0}, true
	case fault.NotSupported:
		return errorMapping{415, "javax.ws.rs.NotSupportedException", 0}, true
	case fault.RequestTooLarge:
		return errorMapping{413, rest + "RequestTooLargeException", 0}, true
	case fault.URITooLong:
		return errorMapping{414, rest + "UriTooLongException", 0}, true
	case fault.HeadersTooLong:
		return errorMapping{431, rest + "HeadersTooLongException", 0}, true
	case fault.RequestTimeout:
		return errorMapping{408, rest + "RequestTimeoutException", 0}, true
	case fault.BadRequest:
		return errorMapping{400, "javax.ws.rs.BadRequestException", 0}, true
	case fault.NotFound:
		return errorMapping{404, "javax.ws.rs.NotFoundException", 0}, true
	case fault.NotAllowed:
		return errorMapping{405, "javax.ws.rs.NotAllowedException", 0}, true
	case fault.NotImplemented:
		return errorMapping{501, "org.apache.commons.lang.NotImplementedException", 0}, true
	case fault.QueryParse:
		return errorMapping{400, "org.apache.usergrid.persistence.index.exceptions.QueryParseException", 0}, true
	case fault.QueryToken:
		return errorMapping{400, "org.apache.usergrid.persistence.index.exceptions.QueryTokenException", 0}, true
	case fault.TooManyDirect:
		return errorMapping{400, "org.apache.usergrid.persistence.index.exceptions.TooManyDirectEntitiesException", 0}, true
	case fault.QueryTooCostly:
		return errorMapping{400, "org.apache.usergrid.persistence.index.exceptions.QueryAnalyzerException", 0}, true
	case fault.TooManyRequests:
		return errorMapping{429, rest + "TooManyRequestsException", 1}, true
	case fault.KeyReused:
		return errorMapping{422, rest + "IdempotencyKeyReusedException", 0}, true
	case fault.UnsupportedRest:
		return errorMapping{405, rest + "UnsupportedRestOperationException", 0}, true
	case fault.UnsupportedAction:
		return errorMapping{405, services + "UnsupportedServiceOperationException", 0}, true

	case fault.EntityNotFound:
		return errorMapping{404, persistence + "EntityNotFoundException", 0}, true
	case fault.InvalidReference:
		return errorMapping{400, "java.lang.IllegalArgumentException", 0}, true
	case fault.ServiceResourceNotFound, fault.CollectionNotFound:
		return errorMapping{404, services + "ServiceResourceNotFoundException", 0}, true
	case fault.Duplicate:
		return errorMapping{400, persistence + "DuplicateUniquePropertyExistsException", 0}, true
	case fault.RequiredProperty:
		return errorMapping{400, persistence + "RequiredPropertyNotFoundException", 0}, true
	case fault.PropertyTypeConversion:
		return errorMapping{400, persistence + "PropertyTypeConversionException", 0}, true
	case fault.UnexpectedEntityType:
		return errorMapping{400, persistence + "UnexpectedEntityTypeException", 0}, true
	case fault.EntityTooLarge:
		return errorMapping{413, persistence + "EntityTooLargeException", 0}, true
	case fault.PreconditionFailed:
		return errorMapping{412, persistence + "PreconditionFailedException", 0}, true
	case fault.ForbiddenOperation, fault.QuotaExceeded:
		return errorMapping{403, services + "ForbiddenServiceOperationException", 0}, true

	case fault.OrganizationApplicationNotFound:
		return errorMapping{404, rest + "OrganizationApplicationNotFoundException", 0}, true
	case fault.Management:
		return errorMapping{400, "org.apache.usergrid.management.exceptions.ManagementException", 0}, true
	case fault.ApplicationExists:
		return errorMapping{409, persistence + "ApplicationAlreadyExistsException", 0}, true
	case fault.Conflict, fault.EntityReferenced, fault.LastAdmin, fault.ConfirmationRequired:
		return errorMapping{409, "org.apache.usergrid.exception.ConflictException", 0}, true
	case fault.UnableToLeave:
		return errorMapping{400, "org.apache.usergrid.management.exceptions.UnableToLeaveOrganizationException", 0}, true
	case fault.PasswordReused:
		return errorMapping{409, "org.apache.usergrid.management.exceptions.RecentlyUsedPasswordException", 0}, true

	case fault.Unauthorized, fault.ExpiredToken, fault.BadAccessToken, fault.AuthInvalid,
		fault.Authentication, fault.InvalidCredentials, fault.InvalidClient:
		return errorMapping{401, security, 0}, true
	case fault.InvalidGrant, fault.InvalidRequest, fault.MFAInvalidCode, fault.AccountExists, fault.IdentityInUse, fault.LastSignInMethod:
		return errorMapping{400, security, 0}, true
	case fault.UnauthorizedClient, fault.MFARequired, fault.MFAEnrollmentRequired, fault.ReauthRequired:
		return errorMapping{403, security, 0}, true
	case fault.WrongPassword:
		return errorMapping{400, "org.apache.usergrid.management.exceptions.IncorrectPasswordException", 0}, true
	case fault.PasswordPolicy:
		return errorMapping{400, "", 0}, true

	case fault.Rejected:
		return errorMapping{400, "", 0}, true
	case fault.FunctionsDisabled:
		return errorMapping{403, "", 0}, true
	case fault.FunctionFailed:
		return errorMapping{500, "", 0}, true

	case fault.Connection:
		return errorMapping{400, services + "notifications.ConnectionException", 0}, true

	case fault.NoQuorum, fault.NoReplica, fault.Overloaded, fault.DiskFull, fault.Timeout, fault.Stopping:
		return errorMapping{503, rest + "ServiceUnavailableException", 1}, true
	case fault.Corrupt, fault.Uncaught:
		return errorMapping{500, "java.lang.RuntimeException", 0}, true
	}
	return errorMapping{}, false
}

// Status returns the HTTP status for an error code, or 500 if the code is unknown.
func Status(code fault.Code) int {
	r, ok := mappingFor(code)
	if !ok {
		return 500
	}
	return r.status
}

// OAuthError is an error from a token endpoint. Its response body contains only the error,
// error_description and mfa_token fields.
type OAuthError struct {
	Status      int
	Code        fault.Code
	Description string // optional value of error_description
	MFAToken    string // optional value of mfa_token, which continues a sign-in
}

// Error returns the error code and description.
func (e *OAuthError) Error() string { return string(e.Code) + ": " + e.Description }

// OAuth converts a client error to an [OAuthError] with the HTTP status of its error code. It
// returns other errors unchanged.
func OAuth(err error) error {
	if f := fault.ClientError(err); f != nil {
		return &OAuthError{Status: Status(f.Code), Code: f.Code, Description: f.Message}
	}
	return err
}

// challengeError is an error whose response requests Basic authentication.
type challengeError struct{ error }

func (c challengeError) Unwrap() error { return c.error }

// Challenge wraps err so that its response includes a WWW-Authenticate header.
func Challenge(err error) error { return challengeError{err} }

// partError is the error of one part of a request.
type partError struct {
	error
	field string // name of the response field that identifies the part
	index int
}

func (o partError) Unwrap() error { return o.error }

// InQuery wraps err so that its response includes the zero-based index of the live query that
// failed.
func InQuery(on int, err error) error { return partError{err, "on", on} }

// InOperation wraps err so that its response includes the zero-based index of the batch operation
// that failed.
func InOperation(operation int, err error) error { return partError{err, "operation", operation} }

// runError is the error of a function run.
type runError struct {
	error
	id string
}

func (e runError) Unwrap() error { return e.error }

// InRun wraps err so that its response includes the ID of the function run that failed.
func InRun(run string, err error) error { return runError{err, run} }

// dataError attaches fields to an error.
type dataError struct {
	error
	object []byte
}

func (e dataError) Unwrap() error { return e.error }

// WithFields wraps err so that its response includes the members of a JSON object.
func WithFields(object []byte, err error) error { return dataError{err, object} }

// WithData wraps err so that its response includes a JSON value in the field "data".
func WithData(data []byte, err error) error {
	var b jsontext.Builder
	b.Name("data").Raw(data)
	return WithFields(b.Finish(), err)
}

// problem holds the contents of an error response.
type problem struct {
	errorMapping
	code        fault.Code
	description string
	reason      string // code of a function's rejection
	property    string
	oauth       bool
	mfaToken    string
	challenge   bool
	id          entity.ID // value of error_id; omitted if zero
	part        partError // the part of the request that failed; zero if there is none
	run         runError  // the function run that failed; zero if there is none
	detail      dataError
}

// toProblem converts err to its client-facing form. An internal or unrecognized error becomes
// Uncaught with a new error ID, which the caller should log together with the cause.
func toProblem(err error) problem {
	var p problem
	var c challengeError
	p.challenge = errors.As(err, &c)
	p.part, _ = errors.AsType[partError](err)
	p.run, _ = errors.AsType[runError](err)
	p.detail, _ = errors.AsType[dataError](err)
	var o *OAuthError
	if errors.As(err, &o) {
		p.errorMapping.status = o.Status
		p.code = o.Code
		p.description = o.Description
		p.oauth = true
		p.mfaToken = o.MFAToken
		return p
	}
	var f *fault.Error
	if errors.As(err, &f) {
		if r, ok := mappingFor(f.Code); ok && (r.status != 500 || f.Code == fault.FunctionFailed) {
			p.errorMapping = r
			p.code = f.Code
			p.description = f.Message
			p.reason = f.Reason
			p.property = f.Property
			return p
		}
	} else if errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled) {
		p.code = fault.Timeout
		p.description = "the request timed out; a write may or may not have been applied"
		p.errorMapping, _ = mappingFor(p.code)
		return p
	}
	p.code = fault.Uncaught
	p.description = "Internal error"
	p.id = entity.NewID()
	p.errorMapping, _ = mappingFor(p.code)
	return p
}

// appendProblem appends the error envelope.
func appendProblem(dst []byte, p *problem, start, duration int64) []byte {
	b := jsontext.BuildObject(dst)
	b.Name("error").Text(string(p.code))
	if p.part.field != "" {
		b.Name(p.part.field).Int(int64(p.part.index))
	}
	if p.run.id != "" {
		b.Name("run").Text(p.run.id)
	}
	if p.mfaToken != "" {
		b.Name("mfa_token").Text(p.mfaToken)
	}
	if !p.oauth {
		b.Name("timestamp").Int(start)
		b.Name("duration").Int(duration)
		if p.exception != "" {
			b.Name("exception").Text(p.exception)
		}
	}
	if p.description != "" {
		b.Name("error_description").Text(p.description)
	}
	if p.reason != "" {
		b.Name("reason").Text(p.reason)
	}
	if p.property != "" {
		b.Name("property").Text(p.property)
	}
	for m := range jsontext.Members(p.detail.object) {
		b.Key(m.Key).Raw(m.Value)
	}
	if !p.id.IsZero() {
		b.Name("error_id").Quoted(p.id.AppendText)
	}
	return b.Finish()
}

// NoRoute returns the error for a request that matches no route. It returns a NotAllowed error if
// the path has a route for another method, and a NotFound error otherwise.
func NoRoute(otherMethod bool) error {
	if otherMethod {
		return fault.New(fault.NotAllowed, "method is not allowed for this path")
	}
	return fault.New(fault.NotFound, "no such resource")
}

// NoSystemAccess returns the error for a caller other than the superuser on a route that is
// restricted to the superuser.
func NoSystemAccess() error {
	return Challenge(fault.New(fault.Unauthorized, "No system access authorized"))
}
