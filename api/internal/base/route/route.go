package route

import (
	"cmp"
	"math"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// Prefixes of paths. The placeholders in them are resolved before a handler runs.
const (
	Org   = "/management/orgs/{org}"   // sets [Call.Org]
	App   = Org + "/apps/{app}"        // also sets [Call.App]
	Admin = "/management/users/{user}" // sets [Call.Admin]
	// Member sets [Call.Org] and [Call.Admin].
	Member = Org + "/users/{user}"
	// InApp starts the paths that an application's own clients use. It matches every supported way
	// to identify an application, and sets [wire.Request.App] and [wire.Request.Access]. A route
	// below it reserves its first segment, which then cannot name a collection.
	InApp = "/{org}/{app}"
	// User starts the paths of an application user's account. A route below it reserves only its own
	// path and method.
	User = InApp + "/users/{who}"
	// Data is the path of the data route, which serves all other requests below InApp.
	Data = InApp + "/{path:*}"
)

// Handler serves an authorized request. It must not retain the call.
type Handler func(*Call) (*wire.Response, error)

// Route declares an endpoint. Pattern, Handle, Allow, Audit, Doc and Response are required.
type Route struct {
	// Pattern consists of comma-separated methods, a space and a path, as in "PUT,POST /a/{name}".
	// GET also matches HEAD, and a placeholder matches one segment. Literal segments ignore case,
	// and "orgs" and "apps" also match "organizations" and "applications". Only resumable uploads
	// can use PATCH; see [Entry.IsResumable].
	Pattern string
	Aliases []string // further paths with the same declaration
	Handle  Handler

	Allow Policy
	// Audit is the action that the audit log records, such as "site.deploy", or else [NotAudited] or
	// [AuditedByHandler]. Some names have additional effects:
	//
	//   - "admin." starts an action on an administrator's account. Each organization of that
	//     administrator receives the event.
	//   - "entities.", "user.", "group." and "team." start actions that applications perform
	//     routinely. They are stored in the background, and repetitions are counted.
	//   - ".read" ends an action that reveals a secret. It is also stored in the background.
	Audit string
	Needs Partition // required for a path that starts with [App]
	Flags Flags
	// BodyBytes is the maximum body size after decompression, capped by the server's own limit. Zero
	// means [wire.MaxParameterBytes].
	BodyBytes int

	// Doc describes the route in the OpenAPI document. Its first sentence is the summary.
	Doc string
	// Placeholders describes the path's placeholders by name. It can omit the common ones; see
	// [Route.Placeholder].
	Placeholders map[string]string

	// Params, Request and Response are values of the types from which the OpenAPI document is
	// generated. A field of such a type is required unless its json tag has omitempty or omitzero.
	// It can also have the tags doc:"description", enum:"a,b" and nullable:"true".
	//
	// Params is a struct with a field for each query parameter. A header has the tag in:"header",
	// and a required parameter must have the tag example:"value".
	Params   any
	Request  any    // JSON request body or a [Content]; nil if there is none
	Response any    // JSON body of a successful response, such as a [Result], or a [Content]
	Status   int    // status code on success; 0 means 200
	Example  string // valid request body
	// Unavailable is the JSON body of a response with status 503, if it is not always an [Error].
	Unavailable any

	operation bool // see [DataOperations]
}

// LargeBody is the [Route.BodyBytes] of a route that accepts bodies up to the server's limit.
const LargeBody = math.MaxInt

// Values of [Route.Audit] that are not actions.
const (
	// NotAudited marks a route that changes nothing of administrative interest and reveals no
	// secrets.
	NotAudited = "(none)"
	// AuditedByHandler marks a route whose handler sets [wire.Audit.Action] or [wire.Audit.SignIn],
	// because the path does not determine the action.
	AuditedByHandler = "(handler)"
)

// Partition specifies where the data of a management route is stored. It determines which nodes
// serve the route, and where the result for an idempotency key is recorded.
type Partition byte

const (
	// Registry is the system partition, which holds organizations, administrators and the records of
	// applications. Every node has a replica.
	Registry Partition = iota + 1
	// AppData is the partition of the application that {app} or the UUID {application} names. A node
	// without a replica forwards the request before it reads the body.
	AppData
)

// Flags is a set of options. Most routes need none.
type Flags uint32

// Options of a route.
const (
	// Upload marks a route that streams its body with [wire.Request.Upload]. The body may be as large
	// as a file, and is not searched for credentials.
	Upload Flags = 1 << iota
	// Download marks a GET route whose response may be arbitrarily large. A node relays it without an
	// overall deadline.
	Download
	// Stream marks a GET route whose response may last indefinitely. A node relays its data
	// immediately, and counts the request against the limits for streams.
	Stream
	// Conditional marks a route that evaluates If-Match itself. Others reject conditional writes.
	Conditional
	// Cacheable lets clients cache the responses. Other responses may contain secrets.
	Cacheable
	// Diagnostic marks a route that must work without a quorum and while the node is starting.
	// The caller is then authenticated against the local replica, which may be stale.
	Diagnostic
	// AllowStale marks a GET route that honors [wire.ConsistencyHeader]. It must not issue tokens,
	// return secrets or change anything, because a stale replica can accept revoked credentials.
	AllowStale
	// ActsOnGet rejects HEAD, because a GET request can issue, send or use a token.
	ActsOnGet
	// AppTraffic marks a route below [InApp] that serves an application's ordinary traffic. Its
	// requests appear in the application's counters, and a body of null is not treated as empty.
	AppTraffic
	// CallsFunction marks the route that calls functions, which also serves the paths below its own;
	// see [wire.Request.Function].
	CallsFunction

	// Lenient marks a route that ignores undeclared parameters and fields unless the request has
	// strict=true. It is for Usergrid's routes, and for the targets of HTML forms.
	Lenient
	// OpaqueBody keeps authentication from searching the body for credentials.
	OpaqueBody
	// OAuth makes client_id and client_secret in a form parameters of the handler, instead of
	// credentials.
	OAuth
	// EmailLink ignores the token of an emailed link in the parameter access_token, where some clients
	// send it.
	EmailLink

	// ReservePath makes a route below [InApp] reserve only its own path, for all methods.
	ReservePath
	// ReserveExact makes a route below [InApp] reserve only its own path and method, in lowercase. The
	// path may start with {collection}, and end with placeholders.
	ReserveExact
	// ClosedToActions denies one of the [DataOperations] to the actions of functions.
	ClosedToActions

	OrgMayBeInactive   // {org} may be awaiting activation
	OrgMayBeDeleted    // {org} may be deleted
	AppMayBeManagement // the application in [InApp] may be the one that stores the administrators
	MayPurge           // {org} and {app} may be deleted if the superuser sends purge=true
	UserMayBeOutsider  // {user} need not be a member of {org}
	UserMayBeUnknown   // {user} need not exist; the handler reports that error
)

// Has reports whether f contains any of the given flags.
func (f Flags) Has(flags Flags) bool { return f&flags != 0 }

// DataOperations marks declarations as operations of the [Data] route, and returns them. Their
// paths consist of names that tenants choose, so the router cannot distinguish them. They only
// document a request: the data route's handler, policy and audit class apply.
func DataOperations(operations []Route) []Route {
	for i := range operations {
		operations[i].operation = true
	}
	return operations
}

// IsDataOperation reports whether r is one of the [DataOperations].
func (r *Route) IsDataOperation() bool { return r.operation }

// AuditAction returns the action to record for r, or "" if the route does not determine one.
func (r *Route) AuditAction() string {
	if r.Audit == NotAudited || r.Audit == AuditedByHandler {
		return ""
	}
	return r.Audit
}

// Placeholder returns the description of a placeholder, or "" if it has none.
func (r *Route) Placeholder(name string) string {
	return cmp.Or(r.Placeholders[name], commonPlaceholders[name])
}

var commonPlaceholders = map[string]string{
	"org":         "name or UUID of the organization",
	"app":         "name or UUID of the application",
	"application": "UUID of the application",
	"user":        "username, email address or UUID of an administrator; `me` refers to the caller",
	"who":         "username, email address or UUID of a user; `me` refers to the caller",
	"collection":  "name of a collection",
	"entity":      "UUID or name of an entity",
	"target":      "UUID or name of the other entity",
	"job":         "UUID of the job",
	"task":        "ID of the task",
	"file":        "UUID of the file",
}
