package management

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// Authenticate verifies the credentials in a request and stores the principal in req.Principal. It
// returns an error for invalid credentials, even if the route does not require credentials.
func (h *Handlers) Authenticate(req *wire.Request) error {
	c := directory.Credentials{
		AccessToken:   req.Query("access_token"),
		Authorization: req.Header("Authorization"),
		ClientID:      req.Query("client_id"),
		ClientSecret:  req.Query("client_secret"),
		Basic:         req.CheckBasicAuth,
	}
	info := classifyPath(req.Segments())
	kind := wire.NoBody
	if req.Method() != "GET" && !req.Function && !info.mayForward && !info.file && (info.management || mayBeForm(req.Header("Content-Type"))) {
		// Treat an unreadable body as containing no credentials. The handler reports the error when
		// it parses the body.
		kind, _ = req.Kind()
	}
	if c.AccessToken == "" && (kind == wire.FormBody || (kind == wire.JSONBody && info.management)) {
		c.AccessToken, _ = req.Param("access_token")
	}
	if kind == wire.FormBody && !info.grants && c.ClientID == "" {
		c.ClientID, _ = req.QueryOrForm("client_id")
		c.ClientSecret, _ = req.QueryOrForm("client_secret")
	}
	if info.emailLink && auth.IsEmailToken(c.AccessToken) {
		// Some clients take the token from an emailed link and send it in the access_token
		// parameter. It is not an access token, so ignore it here.
		c.AccessToken = ""
	}
	p, err := h.dir.Authenticate(req.Context(), c)
	if err != nil {
		if rejection := fault.ClientError(err); rejection != nil {
			s := h.dir.RejectedSignIn(req.Context(), c)
			// An endpoint function can define its own credentials.
			if s.Failure = rejection.Code; !req.Function || !s.As.ID.IsZero() {
				req.Audit.SignIn = s
			}
		}
		return err
	}
	req.Principal = p
	req.Audit.SignIn = wire.SignIn{} // An earlier attempt may have failed on a stale replica.
	return nil
}

func mayBeForm(contentType string) bool {
	return strings.Contains(strings.ToLower(contentType), "form-urlencoded")
}

// pathInfo holds the facts about a request path that determine how the request is authenticated.
type pathInfo struct {
	management bool // the path is under /management
	grants     bool // the body may contain client credentials to exchange for a token
	emailLink  bool // the path is the target of a link in an email
	mayForward bool // the request may be forwarded to another node, so its body must not be consumed
	file       bool // the body is a file chunk or an archive, so it must not be searched for credentials
}

func classifyPath(segments []string) (p pathInfo) {
	if len(segments) == 0 {
		return p
	}
	p.management = segments[0] == "management"
	p.mayForward = p.management && len(segments) > 5 && (strings.EqualFold(segments[5], "webhooks") || strings.EqualFold(segments[5], "functions") || strings.EqualFold(segments[5], "site"))
	p.file = p.management && len(segments) == 6 && strings.EqualFold(segments[5], "site")
	switch strings.ToLower(segments[len(segments)-1]) {
	case "token":
		p.grants = true
	case "authorize":
		// On the authorize endpoint, client_id is sent without a secret, so it does not
		// authenticate the request.
		p.grants = true
	case "me":
		p.grants = p.management && len(segments) == 2
	case "activate", "confirm":
		p.emailLink = true
	case "data":
		p.file = p.management && len(segments) > 5 && strings.EqualFold(segments[5], "imports")
	}
	return p
}

// Resolve looks up an application. The organization and the application can each be given by name
// or UUID.
func (h *Handlers) Resolve(ctx context.Context, organization, application string) (*wire.Application, error) {
	a, err := h.dir.Application(ctx, organization, application)
	if err != nil {
		return nil, err
	}
	return &a.Application, nil
}

// ResolveID looks up an application by UUID.
func (h *Handlers) ResolveID(ctx context.Context, id entity.ID) (*wire.Application, error) {
	a, err := h.dir.ApplicationByID(ctx, id)
	if err != nil {
		return nil, err
	}
	return &a.Application, nil
}

// Access returns the permissions that a principal has in an application.
func (h *Handlers) Access(ctx context.Context, p *auth.Principal, app *wire.Application) (auth.Access, error) {
	if err := h.Accounts.MayUseOrganization(ctx, p, app.Organization); err != nil {
		return auth.Access{}, err
	}
	return h.dir.Access(ctx, p, &app.Application, app.Number)
}

// Routes returns this package's routes with their handlers.
func (h *Handlers) Routes() []wire.Route {
	var all []wire.Route
	for _, r := range Routes() {
		r.names = strings.Split(strings.TrimPrefix(r.Pattern, wire.ApplicationPrefix)[1:], "/")
		route := wire.Route{Method: r.Method, Pattern: r.Pattern, Handle: func(req *wire.Request) (*wire.Response, error) { return h.serve(&r, req) }}
		route.Conditional, route.Upload = r.flags&conditional != 0, r.flags&upload != 0
		if r.flags&(largeBody|upload) != 0 {
			route.BodyBytes = wire.LargeBody
		}
		all = append(all, route)
	}
	return all
}
