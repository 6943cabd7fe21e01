package accounts

import (
	"cmp"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// grantRequest holds the parameters of a request to a token endpoint.
type grantRequest struct {
	grant, username, password, pin, clientID, clientSecret, ttl string
	code, redirectURI, verifier                                 string // parameters of the authorization_code grant
	renewable                                                   string
}

// readGrant parses the parameters of a token request.
func readGrant(req *wire.Request) (grantRequest, error) {
	if req.Method() == "POST" {
		kind, err := req.Kind()
		if err != nil {
			return grantRequest{}, err
		}
		if kind == wire.NoBody && !req.HasQuery("grant_type") && req.Principal.Kind == auth.Anonymous {
			return grantRequest{}, BadRequest("missing json post data")
		}
	}
	a := wire.Args{Req: req}
	g := grantRequest{
		grant: a.Get("grant_type"), username: a.Get("username"), password: a.Exact("password"), pin: a.Get("pin"),
		clientID: a.Get("client_id"), clientSecret: a.Get("client_secret"), ttl: a.Get("ttl"),
		code: a.Get("code"), redirectURI: a.Get("redirect_uri"), verifier: a.Get("code_verifier"), renewable: a.Get("renewable"),
	}
	if g.username == "" {
		g.username = a.Get("email")
	}
	return g, a.Err
}

func (g *grantRequest) wantsRenewal() bool { return g.renewable != "" && g.renewable != "false" }

// serveManagementToken handles /management/token.
func serveManagementToken(c *Call) (*wire.Response, error) {
	g, err := readGrant(c.Req)
	if err != nil {
		return nil, err
	}
	// Validate ttl before the expensive password comparison.
	life, err := c.Accounts.tokenLifetime(g.ttl, nil)
	if err != nil {
		return nil, err
	}
	if g.wantsRenewal() {
		if g.renewable != "true" || g.grant != "password" || g.ttl != "" {
			return nil, BadRequest("renewable must be true or false, and requires the password grant without ttl")
		}
		life = renewableTokenMillis
	}
	if t, ok := c.Accounts.grantTypes[g.grant]; ok && !t.UsersOnly {
		return t.SignIn(c, Destination{Life: life})
	}
	switch {
	case g.grant == "client_credentials":
		client, err := c.authenticatedClient(g)
		if err != nil {
			return nil, err
		}
		return c.clientGrant(client, life)
	case g.grant == "authorization_code":
		return c.codeGrant(&g, life)
	case g.grant == "" && c.Req.Principal.IsAdmin():
		if c.Req.Principal.Token != "" {
			return c.refreshToken(g.ttl, life)
		}
		admin, err := c.Directory.Account(c.Req.Context(), entity.Management, c.Req.Principal.ID.String())
		if err != nil {
			return nil, err
		}
		if err := c.RecheckBasicAuth(); err != nil {
			return nil, err
		}
		c.StartAttempt("basic")
		AuditAttempt(c.Req.Context(), entity.Management, "basic", admin)
		return c.CompleteSignIn(admin, Destination{Life: life})
	}
	return nil, OAuthError(invalidGrant())
}

// authenticatedClient returns the client identified by the client_id and client_secret parameters.
// If both are absent, it returns the request's principal, which must be a client that authenticated
// with its secret. A client's token cannot be used to obtain another token.
func (c *Call) authenticatedClient(g grantRequest) (*auth.Principal, error) {
	if g.clientID == "" && g.clientSecret == "" {
		if p := c.Req.Principal; p.Token == "" && (p.Kind == auth.OrgClient || p.Kind == auth.AppClient) {
			return p, nil
		}
		return nil, OAuthError(invalidGrant())
	}
	c.Req.Audit.SignIn = c.Directory.ClientSignIn(c.Req.Context(), g.clientID)
	p, err := c.Directory.Client(c.Req.Context(), g.clientID, g.clientSecret)
	return p, OAuthError(err)
}

// UserTokenLifetime returns the lifetime of a new user token, in milliseconds, subject to the limit
// of the request's application.
func (c *Call) UserTokenLifetime(ttl string) (int64, error) {
	if c.Req.App == nil {
		return c.Accounts.tokenLifetime(ttl, nil)
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return 0, err
	}
	return c.Accounts.tokenLifetime(ttl, app)
}

// tokenResponse returns a response with a token and its account, including an admin user's
// organizations. In a portal session, the token is set as a cookie and omitted from the body.
func (c *Call) tokenResponse(a *directory.Account, g IssuedToken) (*wire.Response, error) {
	if a.App != entity.Management {
		var user []byte
		err := c.Directory.ReadProfile(c.Req.Context(), a, func(v *storage.View, profile *entity.Entity) error {
			filter, err := visible.User(a.App, a.ID).Filter(v, schema.User.Type())
			if err != nil {
				return err
			}
			own, err := filter.Read(filter.Row(profile))
			user = c.Req.EncodeOrTruncate(&own, &wire.Shape{Type: "user", Path: "/users"})
			return err
		})
		if err != nil {
			return nil, err
		}
		resp := grantResponse(g).RawField("user", user)
		if a.Anonymous {
			resp.Field("anonymous", true)
		}
		return resp, nil
	}
	list, more, err := c.Directory.OrganizationsOf(c.Req.Context(), a, directory.WithApplications)
	if err != nil {
		return nil, err
	}
	object, err := c.Directory.DescribeAdmin(c.Req.Context(), a)
	if err != nil {
		return nil, err
	}
	object.Organizations = directory.OrganizationObjectsByName(list, false)
	object.OrganizationsTruncated = more
	resp := grantResponse(g)
	if c.Req.InSession() {
		c.Req.SetSessionToken(g.Token, g.life)
		resp = wire.Object().Field("expires_in", g.life)
	}
	return resp.Field("passwordChanged", a.Password.Changed).Field("user", object), nil
}

func grantResponse(g IssuedToken) *wire.Response {
	return wire.Object().Field("access_token", g.Token).Field("expires_in", g.life)
}

// clientGrant issues an access token for an organization or application client.
func (c *Call) clientGrant(client *auth.Principal, life int64) (*wire.Response, error) {
	kind := entity.PrincipalOrgClient
	if client.Kind == auth.AppClient {
		kind = entity.PrincipalAppClient
	}
	as, err := c.Directory.IdentifyClient(c.Req.Context(), client.Kind, client.ID)
	if err != nil {
		return nil, err
	}
	record := entity.Token{Kind: kind, Principal: client.ID}
	directory.BindToken(&record, client.Secret)
	g, err := c.Accounts.put(c.Req.Context(), entity.Management, record, life)
	if err != nil {
		return nil, err
	}
	c.Req.Audit.SignIn = wire.SignIn{Method: "client_credentials", As: as, Granted: true}
	resp := grantResponse(g)
	if client.Kind == auth.AppClient {
		return resp.Field("application", client.ID.String()), nil
	}
	org, err := c.Directory.Describe(c.Req.Context(), client.ID, directory.WithMembers)
	if err != nil {
		return nil, err
	}
	return resp.Field("organization", org.Object()), nil
}

// serveMe handles /management/me. For a GET request with an admin user's token, it responds with
// the user and the token. It treats other requests as token requests.
func serveMe(c *Call) (*wire.Response, error) {
	p := c.Req.Principal
	isClient := p.Kind == auth.OrgClient || p.Kind == auth.AppClient
	if c.Req.Method() != "GET" || p.Kind == auth.Anonymous || isClient {
		return serveManagementToken(c)
	}
	if !p.IsAdmin() {
		return nil, route.NoAdminAccess()
	}
	if p.Token == "" { // The request used Basic authentication.
		return serveManagementToken(c)
	}
	admin, err := c.Directory.Account(c.Req.Context(), entity.Management, p.ID.String())
	if err != nil {
		return nil, err
	}
	return c.tokenResponse(admin, currentGrant(p))
}

// serveApplicationToken handles /{org}/{app}/token.
func serveApplicationToken(c *Call) (*wire.Response, error) {
	g, err := readGrant(c.Req)
	if err != nil {
		return nil, err
	}
	if g.wantsRenewal() {
		return nil, BadRequest("renewable is available only to administrators, at /management/token")
	}
	if t, ok := c.Accounts.grantTypes[g.grant]; ok {
		life, err := c.UserTokenLifetime(g.ttl)
		if err != nil {
			return nil, err
		}
		return t.SignIn(c, Destination{Life: life})
	}
	switch g.grant {
	case "client_credentials":
		life, err := c.Accounts.tokenLifetime(g.ttl, nil)
		if err != nil {
			return nil, err
		}
		client, err := c.authenticatedClient(g)
		if err != nil {
			return nil, err
		}
		if access, err := client.In(c.Req.App.Application); err != nil || !access.Everything() {
			return nil, OAuthError(invalidGrant())
		}
		return c.clientGrant(client, life)
	case "authorization_code":
		life, err := c.UserTokenLifetime(g.ttl)
		if err != nil {
			return nil, err
		}
		return c.codeGrant(&g, life)
	case "":
		if _, isUser := c.Req.User(); isUser && g.username == "" {
			life, err := c.UserTokenLifetime(g.ttl)
			if err != nil {
				return nil, err
			}
			return c.refreshToken(g.ttl, life)
		}
	}
	return nil, OAuthError(invalidGrant())
}

// maxSessionMillis is the maximum time after a sign-in for which refreshing can keep a session
// alive, so that a stolen token cannot be refreshed indefinitely. It does not shorten a token that
// was issued with a longer lifetime.
const maxSessionMillis = 90 * 24 * 3600 * 1000

// renewableTokenMillis is the lifetime of the tokens of an administrator's renewable session, which
// is exempt from maxSessionMillis. The lifetime identifies these tokens: it exceeds the maximum of
// the ttl parameter, so no other token can be exchanged for one.
const renewableTokenMillis = 30 * 24 * 3600 * 1000

// shortLivedMillis is the lifetime, in milliseconds, at or below which a token is considered
// short-lived. Refreshing a short-lived token does not extend its expiry, because clients put such
// tokens in URLs, where they can leak. This does not apply to a token with the application's normal
// lifetime, because its session could otherwise never be extended.
const shortLivedMillis = 60 * 1000

// refreshLifetime returns the lifetime of the token that is issued when an old token is refreshed.
// The second argument is the lifetime that a token would get from a new sign-in; the result may be
// shorter. Lifetimes are in milliseconds, and 0 means no expiry.
func refreshLifetime(old *entity.Token, life, now int64) int64 {
	if old.Expires == 0 {
		return life
	}
	left := max(1, max(old.Expires, old.Created+maxSessionMillis)-now)
	if life == 0 {
		return left
	}
	return min(life, left)
}

// refreshToken issues a new token in exchange for the caller's current one. The new token has the
// normal lifetime, limited by maxSessionMillis. Neither limit applies to an anonymous user or to a
// renewable session.
//
// The new token keeps the creation time of the original sign-in, so revoking the user's tokens also
// revokes it, even if the revocation is concurrent with the refresh. Revoking any token of a
// session, as sign-out does, revokes all tokens of that session. Refreshing does not restore roles
// that the user lost through inactivity.
func (c *Call) refreshToken(ttl string, life int64) (*wire.Response, error) {
	old, err := c.Accounts.ReadAccessToken(c.Req.Context(), c.Req.Principal.Token)
	if err != nil {
		return nil, err
	}
	user, err := c.Directory.FindAccount(c.Req.Context(), c.AppNumber(), c.Req.Principal.ID.String())
	if err != nil {
		return nil, err
	}
	if !old.Known || user == nil { // The token was revoked or the user was deleted after the request was authenticated.
		return nil, OAuthError(invalidGrant())
	}
	normal, err := c.UserTokenLifetime("")
	if err != nil {
		return nil, err
	}
	now := time.Now().UnixMilli()
	if user.Anonymous {
		life = AnonymousLifetime(ttl, life)
	} else if user.App == entity.Management && old.life == renewableTokenMillis && ttl == "" {
		life = renewableTokenMillis
	} else {
		life = refreshLifetime(&old.Token, life, now)
	}
	if life == directory.AnonymousTokenMillis && old.life == life {
		// Another token would be stored for as long as the account exists.
		return c.tokenResponse(user, currentGrant(c.Req.Principal))
	}
	if old.life > 0 && old.life <= shortLivedMillis && old.life != normal {
		life = max(1, min(cmp.Or(life, shortLivedMillis), old.Expires-now))
	}
	token, _, g, err := c.Accounts.mint(c.AppNumber(), life)
	if err != nil {
		return nil, err
	}
	record := old.Token
	record.Expires, record.First = token.Expires, cmp.Or(old.First, old.Hash)
	if err := c.Accounts.storeToken(c.Req.Context(), c.AppNumber(), command.PutToken{Hash: token.Hash, Token: record}); err != nil {
		return nil, OAuthError(err)
	}
	auditGrant(c.Req.Context(), "refresh", user)
	return c.tokenResponse(user, g)
}

// serveUserToken handles /{org}/{app}/users/{user}/token, which lets a caller with full access to
// the application obtain an access token for any of its users. Application users cannot use this
// endpoint, even for their own account. If the caller used client credentials, rotating the client
// secret revokes the issued token. The user's second factor is not checked, because the caller
// could also remove it.
func serveUserToken(c *Call) (*wire.Response, error) {
	if !c.Req.Access.Everything() {
		if c.Req.Principal.Kind == auth.AppUser {
			return nil, OAuthError(fault.New(fault.UnauthorizedClient, "application users cannot request user tokens"))
		}
		return nil, c.Req.Access.Check(0)
	}
	life, err := c.UserTokenLifetime(c.Req.Query("ttl"))
	if err != nil {
		return nil, err
	}
	user, err := c.PathAccount()
	if err != nil {
		return nil, err
	}
	if err := c.Accounts.CheckCanSignIn(user); err != nil {
		return nil, OAuthError(err)
	}
	if step, err := c.NextStep(user); err != nil {
		return nil, err
	} else if step == StepEnroll { // The token would be rejected on its first use.
		return nil, wire.OAuth(directory.EnrollmentRequired())
	}
	record := newTokenRecord(user)
	directory.BindToken(&record, c.Req.Principal.Secret)
	g, err := c.Accounts.put(c.Req.Context(), user.App, record, life)
	if err != nil {
		return nil, err
	}
	return c.tokenResponse(user, g)
}
