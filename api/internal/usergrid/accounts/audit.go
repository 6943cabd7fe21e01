package accounts

import (
	"cmp"
	"context"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// AuditAttempt notes that the request tries to authenticate as account a of app, which is nil if
// the name is unknown. The audit log records a failed sign-in unless [auditGrant] follows.
// Application users are not recorded.
func AuditAttempt(ctx context.Context, app entity.AppID, method string, a *directory.Account) {
	if app == entity.Management {
		wire.AuditOf(ctx).SignIn = wire.SignIn{Method: method, As: a.Identity()}
	}
}

// auditGrant notes that the request has obtained a token or an authorization code for account a.
// The method is used if the request made no attempt.
func auditGrant(ctx context.Context, method string, a *directory.Account) {
	if a.App == entity.Management {
		s := &wire.AuditOf(ctx).SignIn
		*s = wire.SignIn{Method: cmp.Or(s.Method, method), As: a.Identity(), Granted: true}
	}
}

// AuditLinkUse records the successful use of an emailed link under the given action, which is
// relative to the type of the account.
func (c *Call) AuditLinkUse(action string) {
	if c.Req.App != nil {
		c.Req.Audit.Action = "user." + action
		return
	}
	c.Req.Audit.Action = "admin." + action
	c.Req.Audit.Authorized = true
}

// AuditUser makes application user a the target of the request's event. It is needed if the caller
// has no access token, because the path of such a request is not recorded.
func (c *Call) AuditUser(a *directory.Account) {
	if c.Req.App != nil {
		c.Req.Audit.Target = "/users/" + a.Username
	}
}

// AuditUserUpdate notes that an update of an application user sets a property that determines who
// can sign in as that user.
func AuditUserUpdate(req *wire.Request, property string) {
	req.Audit.Action = "user.update"
	req.Audit.AddDetail(property)
}

// auditCode notes the result of checking an administrator's one-time code. A rejected code is a
// failed sign-in, whichever route it was sent to.
func (c *Call) auditCode(a *directory.Account, err error) {
	s := &c.Req.Audit.SignIn
	switch {
	case a.App != entity.Management:
	case fault.Is(err, fault.MFAInvalidCode), fault.Is(err, fault.TooManyRequests):
		*s = wire.SignIn{Method: "mfa", As: a.Identity(), Failure: fault.CodeOf(err)}
	case s.Method != "":
		s.Method = "mfa"
	}
}
