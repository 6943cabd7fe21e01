package wire

import (
	"math"

	"github.com/trellisdb/trellis/storage/fault"
)

// Route maps a method and a path pattern to a handler. A pattern consists of literal segments and
// placeholders in braces, each of which matches one segment. Patterns under an application start
// with [ApplicationPrefix].
type Route struct {
	Method  string // GET, POST, PUT or DELETE; GET also matches HEAD
	Pattern string
	Handle  Handler
	// BodyBytes is the maximum body size after decompression, capped by the server's own limit.
	// Zero means [MaxParameterBytes].
	BodyBytes int
	// Upload marks a route outside an application that streams its body with [Request.Upload]. The
	// body may be as large as a file upload.
	Upload bool
	// Diagnostic marks a GET route that must work without a quorum and while the node is starting.
	// On such a route, the caller is authenticated against the local replica, which may be stale.
	Diagnostic bool
	// AllowStale marks a GET route that honors [ConsistencyHeader]. It must not issue tokens,
	// return secrets or change anything, because a stale replica can accept revoked credentials.
	AllowStale bool
	// Conditional marks a route whose handler evaluates If-Match itself. Other routes reject
	// conditional writes.
	Conditional bool
}

// LargeBody is the value of Route.BodyBytes for a route that accepts bodies up to the server's
// limit.
const LargeBody = math.MaxInt

// ApplicationPrefix is the pattern prefix that matches every supported way to identify an
// application in a path.
const ApplicationPrefix = "/{org}/{app}"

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
