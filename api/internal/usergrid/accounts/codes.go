package accounts

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// badCode returns the error for every rejected authorization code, regardless of the reason.
func badCode() error {
	return fault.New(fault.InvalidGrant, "invalid or expired authorization code")
}

// codeGrant exchanges an authorization code for an access token. All validation failures return the
// same error, so an attacker with an intercepted code learns nothing from the response.
func (c *Call) codeGrant(g *grantRequest, life int64) (*wire.Response, error) {
	AuditAttempt(c.Req.Context(), c.AppNumber(), "authorization_code", nil)
	client, err := c.clientOfCode(g)
	if err != nil {
		return nil, err
	}
	if client == SetupClient && g.redirectURI == "" {
		if done, err := c.Directory.HasHadOrganization(c.Req.Context()); err != nil {
			return nil, err
		} else if done {
			return nil, OAuthError(badCode())
		}
	}
	code := auth.Code{Text: g.code, Client: client, RedirectURI: g.redirectURI, Challenge: auth.CodeChallenge(g.verifier)}
	stored, known, err := c.Accounts.readToken(c.Req.Context(), auth.Token{App: c.AppNumber(), Hash: code.Key()})
	if err != nil {
		return nil, err
	}
	if !known || stored.Purpose != entity.TokenCode {
		return nil, OAuthError(badCode())
	}
	a, err := c.Directory.FindAccount(c.Req.Context(), stored.App, stored.Principal.String())
	if err != nil {
		return nil, err
	}
	// Reject the code if its user has since been deleted, even if a new user now has the same UUID.
	if a == nil || (a.App != entity.Management && stored.Seq != a.Seq) {
		return nil, OAuthError(badCode())
	}
	if err := c.Accounts.CheckCanSignIn(a); err != nil {
		return nil, OAuthError(err)
	}
	token, _, granted, err := c.Accounts.mint(a.App, life)
	if err != nil {
		return nil, err
	}
	out, err := c.Accounts.Do(c.Req.Context(), a.App, command.TakeCode{Code: stored.Hash, Token: token.Hash, Expires: token.Expires})
	if err != nil {
		return nil, err
	}
	if !out.Created {
		return nil, OAuthError(badCode())
	}
	if _, err := c.Accounts.Do(c.Req.Context(), a.App, RecordSession(c.Req.Context(), token.Hash)); err != nil {
		return nil, err
	}
	auditGrant(c.Req.Context(), "authorization_code", a)
	return c.tokenResponse(a, granted)
}

// clientOfCode returns the ID of the client that is redeeming an authorization code. The client
// must present its secret, a PKCE code verifier, or both.
func (c *Call) clientOfCode(g *grantRequest) (string, error) {
	p := c.Req.Principal
	if g.clientSecret != "" {
		var err error
		if p, err = c.Directory.Client(c.Req.Context(), g.clientID, g.clientSecret); fault.Is(err, fault.InvalidGrant) {
			c.Req.Audit.SignIn = c.Directory.ClientSignIn(c.Req.Context(), g.clientID)
			err = badCode()
		}
		if err != nil {
			return "", OAuthError(err)
		}
	}
	switch {
	case p.Kind == auth.AppClient:
		return auth.ClientID(auth.OwnerApplication, p.ID), nil
	case p.Kind == auth.OrgClient:
		return auth.ClientID(auth.OwnerOrganization, p.ID), nil
	case g.verifier == "":
		return "", OAuthError(badCode())
	}
	return g.clientID, nil
}

// codeLifetime is the lifetime of an authorization code.
const codeLifetime = time.Minute

// Authorization holds the parameters of an OAuth authorization request.
type Authorization struct {
	pages.SignIn
	Password string
}

// HasTarget reports whether the request has an allowed redirect URI.
func (w *Authorization) HasTarget() bool { return w.Target != redirect.Target{} }

// redirectWithCode issues an authorization code for an authenticated user and redirects to the
// client.
func (c *Call) redirectWithCode(w *Authorization, who *directory.Account) (*wire.Response, error) {
	code := auth.Code{Text: auth.NewCode(), Client: w.ClientID, RedirectURI: w.RedirectURI, Challenge: w.CodeChallenge}
	if err := c.Accounts.putCode(c.Req.Context(), who, &code, codeLifetime); err != nil {
		return nil, err
	}
	auditGrant(c.Req.Context(), "password", who)
	return wire.Found(w.Target.Code(code.Text, w.State)), nil
}

// putCode stores the token record of an authorization code.
func (s *Accounts) putCode(ctx context.Context, who *directory.Account, code *auth.Code, life time.Duration) error {
	record := newTokenRecord(who)
	// Keep the earliest valid creation time, so that any revocation since the account was read
	// invalidates the code. The access token gets the time of the exchange.
	record.Purpose, record.Expires = entity.TokenCode, max(record.Created, time.Now().UnixMilli())+life.Milliseconds()
	_, err := s.Do(ctx, who.App, command.PutToken{Hash: code.Key(), Token: record})
	return err
}

const (
	// SetupClient is the client_id to use when exchanging a code from [Accounts.SetupCode].
	SetupClient = "portal"

	setupCodeLifetime = time.Hour
)

// SetupCode returns a single-use code that signs the superuser in for the initial setup of a new
// server. The code is valid for one hour. It is exchanged like an authorization code and also
// serves as its own code_verifier. Once an organization has been created, existing codes become
// invalid and SetupCode returns "". The same applies once the superuser has a second factor.
func (s *Accounts) SetupCode(ctx context.Context) (string, error) {
	done, err := s.Directory.HasHadOrganization(ctx)
	if err != nil {
		return "", err
	}
	if done {
		return "", nil
	}
	a, err := s.Directory.FindAccount(ctx, entity.Management, entity.SuperuserID.String())
	if err != nil {
		return "", err
	}
	if a == nil {
		return "", nil
	}
	factor, err := FactorRecords.Get(records.Latest(ctx, s.Cluster), a.App, a.ID.String())
	if err != nil {
		return "", err
	}
	if factor.Exists() {
		return "", nil
	}
	text := auth.NewCode()
	code := auth.Code{Text: text, Client: SetupClient, Challenge: auth.CodeChallenge(text)}
	return text, s.putCode(ctx, a, &code, setupCodeLifetime)
}
