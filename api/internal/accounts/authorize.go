package accounts

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/redirect"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// codeLifetime is the lifetime of an authorization code.
const codeLifetime = time.Minute

// authorization holds the parameters of an OAuth authorization request.
type authorization struct {
	pages.SignIn
	password string
}

// readAuthorization parses and validates an OAuth authorization request. The Target field of the
// result is zero if the redirect URI is not allowed. If the request's OAuth parameters are invalid,
// readAuthorization also returns the error page to send. It does not check the user's credentials.
func (c *Call) readAuthorization() (w authorization, rejection *wire.Response, err error) {
	a := wire.Args{Req: c.Req}
	w = authorization{SignIn: pages.SignIn{
		ResponseType: a.Get("response_type"), ClientID: a.Get("client_id"), RedirectURI: a.Get("redirect_uri"),
		Scope: a.Get("scope"), State: a.Exact("state"), Username: a.Get("username"),
		CodeChallenge: a.Get("code_challenge"), CodeChallengeMethod: a.Get("code_challenge_method"),
		AddPasskey: c.Req.Method() == "POST" && a.Get("add_passkey") == "true",
	}, password: a.Exact("password")}
	if a.Err != nil {
		return w, nil, a.Err
	}
	rejection, err = c.checkAuthorization(&w)
	return w, rejection, err
}

// checkAuthorization validates an authorization request and sets w.Target if the redirect URI is
// allowed. It returns an error page if the request is invalid.
func (c *Call) checkAuthorization(w *authorization) (rejection *wire.Response, err error) {
	if requestError := c.requestError(w); requestError != "" {
		return page(c.pages.AuthorizeFailed(requestError)), nil
	}
	allow, err := c.redirects()
	if err != nil {
		return nil, err
	}
	if target, err := redirect.Parse(w.RedirectURI, allow); err == nil {
		w.Target = target
	}
	return nil, nil
}

// requestError returns a message that describes why an authorization request is invalid, or "" if
// it is valid. At an application's endpoint, the client ID must belong to that application or to
// its organization.
func (c *Call) requestError(w *authorization) string {
	if c.Req.App != nil {
		owner, ownerID, _ := auth.ParseClientID(w.ClientID)
		if (owner != auth.OwnerApplication || ownerID != c.Req.App.ID) && (owner != auth.OwnerOrganization || ownerID != c.Req.App.Organization) {
			return pages.InvalidClientID
		}
	}
	switch {
	case w.ResponseType != "" && w.ResponseType != "code":
		return "response_type must be code"
	case w.CodeChallenge == "" && w.CodeChallengeMethod == "":
		return ""
	case w.CodeChallengeMethod != "S256": // An omitted method means "plain", which is not supported.
		return "code_challenge_method must be S256"
	case !auth.IsCodeChallenge(w.CodeChallenge):
		return "code_challenge must be a SHA-256 hash in unpadded base64url encoding"
	}
	return ""
}

// redirects returns the allowlist of redirect URIs that applies to the request.
func (c *Call) redirects() (redirect.Allow, error) {
	if c.Req.App == nil {
		return c.accounts.Config.Redirects, nil
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return redirect.Allow{}, err
	}
	return app.Redirects()
}

// serveAuthorizeForm serves the sign-in form, or redirects to an identity provider if the request
// selects one.
func serveAuthorizeForm(c *Call) (*wire.Response, error) {
	w, rejection, err := c.readAuthorization()
	if err != nil || rejection != nil {
		return rejection, err
	}
	if customURL := c.view("management.authorize", entity.ID{}); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	w.Username = "" // Do not let a link prefill the form.
	if provider := c.Req.Query(pages.ProviderField); provider != "" && c.Req.App != nil {
		return c.redirectToProvider(&w, provider)
	}
	return c.signInForm(&w, "")
}

// signInForm renders the sign-in form with an optional error message.
func (c *Call) signInForm(w *authorization, message string) (*wire.Response, error) {
	w.Message = message
	var err error
	if w.Providers, err = c.buttons(); err != nil {
		return nil, err
	}
	if err := c.offerPasswordless(w); err != nil {
		return nil, err
	}
	return page(c.pages.SignIn(c.visit(), w.SignIn)), nil
}

// serveAuthorize handles a submitted sign-in form. On success, it redirects to the client with an
// authorization code.
func serveAuthorize(c *Call) (*wire.Response, error) {
	w, rejection, err := c.readAuthorization()
	if err != nil || rejection != nil {
		return rejection, err
	}
	a := wire.Args{Req: c.Req}
	token, cancel := a.Get(pages.FormField), a.Get(pages.CancelField)
	if a.Err != nil {
		return nil, a.Err
	}
	if message, err := userMessage(c.pages.VerifyForm(c.visit(), pages.ForSignIn, token)); err != nil {
		return nil, err
	} else if message != "" {
		return c.signInForm(&w, message)
	}
	noTarget := w.Target == redirect.Target{}
	if cancel != "" && !noTarget {
		return wire.Found(w.Target.Denied(w.State)), nil
	}
	if pending := a.Get(mfaTokenParam); pending != "" && !noTarget {
		return c.secondFactorPage(&w, pending)
	}
	if !noTarget {
		if resp, err := c.passwordlessPage(&w); resp != nil || err != nil {
			return resp, err
		}
	}
	c.startAttempt("password")
	who, err := c.accounts.SignIn(c.Req.Context(), c.app(), w.Username, entity.CredentialPassword, w.password)
	if message := signInMessage(err); message != "" {
		return c.signInForm(&w, message)
	}
	if err != nil {
		return nil, err
	}
	if noTarget {
		return page(c.pages.RedirectRejected(w.RedirectURI)), nil
	}
	return c.completeSignIn(who, destination{page: &w})
}

// redirectWithCode issues an authorization code for an authenticated user and redirects to the
// client.
func (c *Call) redirectWithCode(w *authorization, who *directory.Account) (*wire.Response, error) {
	code := auth.Code{Text: auth.NewCode(), Client: w.ClientID, RedirectURI: w.RedirectURI, Challenge: w.CodeChallenge}
	if err := c.accounts.putCode(c.Req.Context(), who, &code, codeLifetime); err != nil {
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
	_, err := s.do(ctx, who.App, command.PutToken{Hash: code.Key(), Token: record})
	return err
}

// signInMessage returns the message that the form displays for a rejected sign-in. It returns "" if
// err is nil or is a different kind of error.
func signInMessage(err error) string {
	var o *wire.OAuthError
	if errors.As(err, &o) {
		return o.Description
	}
	var f *fault.Error
	switch {
	case !errors.As(err, &f):
		return ""
	case f.Code == fault.InvalidGrant && slices.Contains([]string{pages.NotActivated, pages.Disabled}, f.Message):
		return f.Message
	case f.Code == fault.InvalidGrant:
		return pages.WrongPassword
	}
	return ""
}
