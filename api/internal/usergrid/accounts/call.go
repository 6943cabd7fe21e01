package accounts

import (
	"cmp"
	"context"
	"errors"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/storage/entity"
)

// Call holds the state of one request that concerns an account. Create it with [Accounts.NewCall].
type Call struct {
	*route.Call
	Accounts *Accounts

	Who string // last user or organization name that appears in the request path, as the client wrote it

	Pages        *pages.Site // hosted pages with the branding of the request's application
	pageLanguage string      // see [Call.UseLanguageOf]

	method, Result string // labels of the request's sign-in attempt; see [Call.countSignIn]

	Recovery         bool // whether this is a password reset or reactivation request
	proposedRecovery bool // whether [Call.proposeRecovery] has been called

	// Evidence holds the credentials that the request has shown for its account. Only the functions
	// that verify them add to it.
	Evidence account.Evidence
}

// NewCall returns the Call for a request to a route.
func (s *Accounts) NewCall(rc *route.Call) *Call {
	c := &Call{Call: rc, Accounts: s, Pages: s.pages}
	if app := rc.Req.App; app != nil {
		c.Pages = s.pages.WithBranding(app.Branding, c.pageLocale)
	}
	return c
}

// UseLanguageOf makes the hosted pages prefer the language of an account. The request must have
// shown a credential or a valid link of the account, because the language of a page would otherwise
// reveal that the account exists.
func (c *Call) UseLanguageOf(a *directory.Account) { c.pageLanguage = a.Language }

// pageLocale selects the language of a hosted page. A failure results in English instead of an
// error, because the page may report a change that has already been made.
func (c *Call) pageLocale() locale.Locale {
	selected, err := c.Locale(c.pageLanguage)
	if err != nil {
		c.Accounts.Log.Warn("failed to read translations; rendering the page in English", "app", c.AppNumber(), "error", err)
	}
	return selected
}

// CallFor returns the Call for a request that another package handles. It has no path segments.
func (s *Accounts) CallFor(req *wire.Request) *Call {
	return s.NewCall(&route.Call{Req: req, Cluster: s.Cluster, Directory: s.Directory})
}

// Handle adapts a handler to a route, and counts the sign-in that the request attempts.
func (s *Accounts) Handle(serve func(*Call) (*wire.Response, error)) route.Handler {
	return func(rc *route.Call) (*wire.Response, error) {
		c := s.NewCall(rc)
		c.Who = cmp.Or(c.Segment("who"), c.Segment("user"), c.Segment("org"))
		resp, err := serve(c)
		c.countSignIn(err)
		return resp, err
	}
}

// AppNumber returns the application that the request addresses, or entity.Management for a request
// about admin users.
func (c *Call) AppNumber() entity.AppID {
	if c.Req.App == nil {
		return entity.Management
	}
	return c.Req.App.Number
}

// PathAccount returns the account named in the request path. If there is no such account, callers
// that may list users get an error. Other callers get a nil account and no error, to prevent
// account enumeration.
func (c *Call) PathAccount() (*directory.Account, error) {
	switch {
	case c.Req.App == nil:
		return c.Admin, nil
	case c.Accounts.Config.RevealAccounts || c.Req.Access.Everything():
		return c.Directory.Account(c.Req.Context(), c.AppNumber(), c.Who)
	}
	return c.Directory.FindAccount(c.Req.Context(), c.AppNumber(), c.Who)
}

// Workflow returns the ID of the organization on whose behalf the request is made, or the zero ID
// if there is none.
func (c *Call) Workflow() entity.ID {
	switch {
	case c.Req.App != nil:
		return c.Req.App.Organization
	case c.Org != nil:
		return c.Org.ID
	}
	return entity.ID{}
}

// OAuthError converts InvalidGrant and UnauthorizedClient errors to the OAuth error format that
// token endpoints use.
func OAuthError(err error) error {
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
	o, err := c.Directory.Organization(c.Req.Context(), org.String())
	if err != nil {
		return ""
	}
	return o.Settings[name]
}

// View returns the custom URL that replaces a hosted page, or "" to serve the built-in page. A
// setting of the given organization overrides the server configuration.
func (c *Call) View(name string, workflow entity.ID) string {
	if own := c.setting(workflow, "usergrid.view."+name); own != "" {
		return own
	}
	return c.Accounts.Config.Views[name]
}

// Page converts a rendered page to a response.
func Page(p pages.Page) *wire.Response {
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

// WantsPage reports whether the Accept header explicitly requests HTML.
func (c *Call) WantsPage() bool { return pages.WantsHTML(c.Req.Header("Accept")) }

// FormWantsJSON reports whether a form submission gets a JSON response, which is the case if the
// body is JSON or the client does not request HTML.
func (c *Call) FormWantsJSON() (bool, error) {
	kind, err := c.Req.Kind()
	return kind == wire.JSONBody || !c.WantsPage(), err
}

// Visit returns the URL and headers of the request, which package pages needs in order to render
// and verify forms.
func (c *Call) Visit() pages.Visit {
	return pages.Visit{
		BaseURL: c.Req.BaseURL(), Path: c.Req.Path(), Cookie: c.Req.Header("Cookie"), Origin: c.Req.Header("Origin"),
		FetchSite: c.Req.Header("Sec-Fetch-Site"), ContentType: c.Req.Header("Content-Type"),
	}
}

// IsHostedForm reports whether req submits a hosted form with a valid CSRF token.
func (s *Accounts) IsHostedForm(req *wire.Request) bool {
	c := s.CallFor(req)
	form := wire.Args{Req: req}
	return req.Method() == "POST" && s.pages.HasValidToken(c.Visit(), form.Get(pages.FormField))
}

// FailurePage returns the hosted page for a request that has failed with status 429 or 503. app may
// be nil. The page is in English if the translations cannot be read within ctx.
func (s *Accounts) FailurePage(ctx context.Context, req *wire.Request, app *wire.Application, status int) *wire.Response {
	site := s.pages
	if app != nil {
		site = site.WithBranding(app.Branding, func() locale.Locale {
			selected, _ := s.localeOf(ctx, app.ID, req.Header("Accept-Language")) // The request has already failed.
			return selected
		})
	}
	return Page(site.TemporaryFailure(status))
}

// Resolver returns the resolver that authorizes requests according to the settings of s.
func (s *Accounts) Resolver() *route.Resolver {
	return &route.Resolver{Cluster: s.Cluster, Directory: s.Directory, Accounts: s, RevealAccounts: s.Config.RevealAccounts}
}

// UserMessage returns the message of an IllegalArgument error, for display on a page. Any other
// error is returned unchanged.
func UserMessage(err error) (message pages.Message, other error) {
	if fault.Is(err, fault.IllegalArgument) {
		return pages.ErrorMessage(err), nil
	}
	return nil, err
}
