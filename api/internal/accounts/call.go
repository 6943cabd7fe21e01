package accounts

import (
	"errors"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// Call holds one request and the objects that its path identifies. Package management creates the
// Call and authorizes the request before invoking a handler. Only a Call from [Accounts.NewCall]
// can render pages.
type Call struct {
	*Accounts

	Req   *wire.Request
	Org   *directory.Organization // organization in a management path, or nil
	Admin *directory.Account      // admin user that a management path identifies or the request created, or nil
	Who   string                  // last user or organization name that appears in the request path, as the client wrote it

	pages *pages.Site // hosted pages with the branding of the request's application

	method, result string // labels of the request's sign-in attempt; see [Call.CountSignIn]

	proposed int  // number of commands proposed so far
	recovery bool // whether this is a password reset or reactivation request
}

// NewCall returns the Call for a request.
func (s *Accounts) NewCall(req *wire.Request) Call {
	c := Call{Accounts: s, Req: req, pages: s.pages}
	if app := req.App; app != nil {
		c.pages = s.pages.WithBranding(app.DisplayName, app.ReturnURL)
	}
	return c
}

// Propose runs op and any additional operations as one atomic command in the management
// application. It returns a rejection as an error. If the request has an idempotency key, a retry
// returns the outcome of the first attempt.
func (c *Call) Propose(op command.Op, then ...command.Op) (command.Outcome, error) {
	return c.ProposeIn(entity.Management, 0, op, then...)
}

// ProposeIn is like [Call.Propose] but runs the command in app. now is the command's timestamp in
// Unix milliseconds; 0 means the current time.
func (c *Call) ProposeIn(app entity.AppID, now int64, op command.Op, then ...command.Op) (command.Outcome, error) {
	if len(then) > 0 {
		op = command.Together{First: op, Then: then}
	}
	return c.run(command.Unrestricted(), command.Command{App: app, Time: now, Op: op})
}

// run proposes the request's next command, with the idempotency key if the request has one.
func (c *Call) run(by command.Caller, cmd command.Command) (command.Outcome, error) {
	key, named, err := c.Req.PrepareCommand(c.proposed)
	if err != nil {
		return command.Outcome{}, err
	}
	c.proposed++
	if named {
		cmd.Request, cmd.Idempotent = key.Command, &command.Idempotent{Key: key.Key, Fingerprint: key.Fingerprint}
	}
	return cluster.Run(c.Req.Context(), c.cluster, by, cmd)
}

// Now returns the time of the request, in Unix milliseconds.
func (c *Call) Now() int64 { return c.Req.Time().UnixMilli() }

// app returns the application that the request addresses, or entity.Management for a request about
// admin users.
func (c *Call) app() entity.AppID {
	if c.Req.App == nil {
		return entity.Management
	}
	return c.Req.App.Number
}

// account returns the account named in the request path. If there is no such account, callers that
// may list users get an error. Other callers get a nil account and no error, to prevent account
// enumeration.
func (c *Call) account() (*directory.Account, error) {
	switch {
	case c.Req.App == nil:
		return c.Admin, nil
	case c.Config.RevealAccounts || c.Req.Access.Everything():
		return c.dir.Account(c.Req.Context(), c.app(), c.Who)
	}
	return c.dir.FindAccount(c.Req.Context(), c.app(), c.Who)
}

// workflow returns the ID of the organization on whose behalf the request is made, or the zero ID
// if there is none.
func (c *Call) workflow() entity.ID {
	switch {
	case c.Req.App != nil:
		return c.Req.App.Organization
	case c.Org != nil:
		return c.Org.ID
	}
	return entity.ID{}
}

// IsSelf reports whether the caller is either the superuser or the admin user named in the path.
func (c *Call) IsSelf() bool {
	p := c.Req.Principal
	return p.Kind == auth.Superuser || (p.Kind == auth.Admin && c.Admin != nil && p.ID == c.Admin.ID)
}

// NoAdminAccess returns the Unauthorized error for a caller that is neither the superuser nor the
// admin user named in the path.
func NoAdminAccess() error {
	return fault.New(fault.Unauthorized, "No admin user access authorized")
}

// oauth converts InvalidGrant and UnauthorizedClient errors to the OAuth error format that token
// endpoints use.
func oauth(err error) error {
	var f *fault.Error
	if errors.As(err, &f) && (f.Code == fault.InvalidGrant || f.Code == fault.UnauthorizedClient) {
		return wire.OAuth(err)
	}
	return err
}

// setting returns the value of an organization's setting. It returns "" if the setting is not set
// or the organization does not exist yet.
func (c *Call) setting(org entity.ID, name string) string {
	if org.IsZero() {
		return ""
	}
	o, err := c.dir.Organization(c.Req.Context(), org.String())
	if err != nil {
		return ""
	}
	return o.Settings[name]
}

// view returns the custom URL that replaces a hosted page, or "" to serve the built-in page. A
// setting of the given organization overrides the server configuration.
func (c *Call) view(name string, workflow entity.ID) string {
	if own := c.setting(workflow, "usergrid.view."+name); own != "" {
		return own
	}
	return c.Config.Views[name]
}

// page converts a rendered page to a response.
func page(p pages.Page) *wire.Response {
	content := ""
	for _, h := range p.Header {
		if h.Name == "Content-Type" {
			content = h.Value
		}
	}
	resp := wire.Raw(p.Status, content, p.Body)
	for _, h := range p.Header {
		if h.Name != "Content-Type" {
			resp.Header(h.Name, h.Value)
		}
	}
	return resp
}

// wantsPage reports whether the Accept header explicitly requests HTML.
func (c *Call) wantsPage() bool { return pages.WantsHTML(c.Req.Header("Accept")) }

// formWantsJSON reports whether a form submission gets a JSON response, which is the case if the
// body is JSON or the client does not request HTML.
func (c *Call) formWantsJSON() (bool, error) {
	kind, err := c.Req.Kind()
	return kind == wire.JSONBody || !c.wantsPage(), err
}

// visit returns the URL and headers of the request, which package pages needs in order to render
// and verify forms.
func (c *Call) visit() pages.Visit {
	return pages.Visit{
		BaseURL: c.Req.BaseURL(), Path: c.Req.Path(), Cookie: c.Req.Header("Cookie"), Origin: c.Req.Header("Origin"),
		FetchSite: c.Req.Header("Sec-Fetch-Site"), ContentType: c.Req.Header("Content-Type"),
	}
}

// IsHostedForm reports whether req submits a hosted form with a valid CSRF token.
func (s *Accounts) IsHostedForm(req *wire.Request) bool {
	c, form := s.NewCall(req), wire.Args{Req: req}
	return req.Method() == "POST" && s.pages.HasValidToken(c.visit(), form.Get(pages.FormField))
}
