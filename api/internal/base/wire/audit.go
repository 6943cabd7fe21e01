package wire

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Audit describes a request for the audit log. The dispatcher sets Action from the route's
// classification, and handlers add what only they can determine. No field may contain a secret, or
// a name from the client that has not been looked up, because it may be a mistyped secret.
type Audit struct {
	Action string // empty if the request is not recorded
	Target string // default: Account, or the path of a successful request
	Detail string

	// These fields identify what a management path refers to.
	Organization     entity.ID
	OrganizationName string
	Application      string // name in the form "organization/application"
	Account          Identity

	// Authorized reports that the caller has the right to change the target even if its principal
	// does not show this, for example because it presented a password reset link.
	Authorized bool

	SignIn SignIn
}

// AddDetail appends words to a.Detail, unless it already contains them.
func (a *Audit) AddDetail(words string) {
	if !strings.Contains(" "+a.Detail+" ", " "+words+" ") {
		a.Detail = strings.TrimSpace(a.Detail + " " + words)
	}
}

// Identity is an existing administrator or client. The zero value means that there is none.
type Identity struct {
	Kind         auth.Kind
	ID           entity.ID
	Name         string
	Organization entity.ID // organization of a client
}

// SignIn describes an attempt to authenticate as an administrator or a client.
type SignIn struct {
	Method  string     // such as "password"; empty if there was no attempt
	As      Identity   // zero if the name is unknown
	Failure fault.Code // why the credentials were rejected; default: the request's error
	Granted bool       // whether a token or an authorization code was issued
}

// AuditOf returns the [Audit] of the request to which ctx belongs. If there is no such request,
// changes to the result are discarded. Only the request's goroutine may use the result.
func AuditOf(ctx context.Context) *Audit {
	if r := RequestIn(ctx); r != nil {
		return &r.Audit
	}
	return new(Audit)
}

// MayHaveWritten is like [Request.Wrote], but also reports the commands of a GET request.
func (r *Request) MayHaveWritten() bool { return r.budget.wrote || r.scope.fresh.Wrote }

// Describe returns the status and the error code that a client receives for a non-nil error.
func Describe(err error) (status int, code fault.Code) {
	p := toProblem(err)
	return p.status, p.code
}

// AccessDenied is the audit action of a denied request whose route has no action of its own.
const AccessDenied = "access"
