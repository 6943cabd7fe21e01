package authorize

import (
	"errors"
	"net/http"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// readAuthorization parses and validates an OAuth authorization request. The Target field of the
// result is zero if the redirect URI is not allowed. If the request's OAuth parameters are invalid,
// readAuthorization also returns the error page to send. It does not check the user's credentials.
func readAuthorization(c *accounts.Call) (w accounts.Authorization, rejection *wire.Response, err error) {
	a := wire.Args{Req: c.Req}
	w = accounts.Authorization{SignIn: pages.SignIn{
		ResponseType: a.Get("response_type"), ClientID: a.Get("client_id"), RedirectURI: a.Get("redirect_uri"),
		Scope: a.Get("scope"), State: a.Exact("state"), Username: a.Get("username"),
		CodeChallenge: a.Get("code_challenge"), CodeChallengeMethod: a.Get("code_challenge_method"),
		AddPasskey: c.Req.Method() == "POST" && a.Get("add_passkey") == "true",
	}, Password: a.Exact("password")}
	if a.Err != nil {
		return w, nil, a.Err
	}
	rejection, err = CheckRequest(c, &w)
	return w, rejection, err
}

// CheckRequest validates an authorization request and sets w.Target if the redirect URI is
// allowed. It returns an error page if the request is invalid.
func CheckRequest(c *accounts.Call, w *accounts.Authorization) (rejection *wire.Response, err error) {
	if requestError := requestError(c, w); requestError != nil {
		return accounts.Page(c.Pages.AuthorizeFailed(requestError)), nil
	}
	allow, err := redirects(c)
	if err != nil {
		return nil, err
	}
	if target, err := redirect.Parse(w.RedirectURI, allow); err == nil {
		w.Target = target
	}
	return nil, nil
}

// maxRepeatedBytes limits the parameters that the sign-in form repeats for each provider.
const maxRepeatedBytes = 8 << 10

// requestError returns a message that describes why an authorization request is invalid, or nil if
// it is valid. At an application's endpoint, the client ID must belong to that application or to
// its organization.
func requestError(c *accounts.Call, w *accounts.Authorization) pages.Message {
	if c.Req.App != nil {
		owner, ownerID, _ := auth.ParseClientID(w.ClientID)
		isApplication := owner == auth.OwnerApplication && ownerID == c.Req.App.ID
		isOrganization := owner == auth.OwnerOrganization && ownerID == c.Req.App.Organization
		if !isApplication && !isOrganization {
			return pages.InvalidClientID
		}
	}
	switch {
	case len(w.ClientID)+len(w.RedirectURI)+len(w.Scope)+len(w.State) > maxRepeatedBytes:
		return pages.InvalidParameter.With("parameter", "client_id, redirect_uri, scope, state").WithDetail("client_id, redirect_uri, scope and state must be at most 8 KiB in total")
	case w.ResponseType != "" && w.ResponseType != "code":
		return pages.InvalidParameter.With("parameter", "response_type").WithDetail("response_type must be code")
	case w.CodeChallenge == "" && w.CodeChallengeMethod == "":
		return nil
	case w.CodeChallengeMethod != "S256": // An omitted method means "plain", which is not supported.
		return pages.InvalidParameter.With("parameter", "code_challenge_method").WithDetail("code_challenge_method must be S256")
	case !auth.IsCodeChallenge(w.CodeChallenge):
		return pages.InvalidParameter.With("parameter", "code_challenge").WithDetail("code_challenge must be a SHA-256 hash in unpadded base64url encoding")
	}
	return nil
}

// redirects returns the allowlist of redirect URIs that applies to the request.
func redirects(c *accounts.Call) (redirect.Allow, error) {
	if c.Req.App == nil {
		return c.Accounts.Config.Redirects, nil
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return redirect.Allow{}, err
	}
	return app.Redirects()
}

// serveAuthorizeForm serves the sign-in form, unless the request selects a sign-in method that
// starts elsewhere, such as an identity provider.
func serveAuthorizeForm(c *accounts.Call) (*wire.Response, error) {
	w, rejection, err := readAuthorization(c)
	if err != nil || rejection != nil {
		return rejection, err
	}
	if customURL := c.View("management.authorize", entity.ID{}); customURL != "" && c.Req.App == nil {
		return wire.Found(customURL), nil
	}
	w.Username = "" // Do not let a link prefill the form.
	if resp, err := c.StartPageMethod(&w); resp != nil || err != nil {
		return resp, err
	}
	return SignInForm(c, &w, nil)
}

// SignInForm renders the sign-in form with an optional error message.
func SignInForm(c *accounts.Call, w *accounts.Authorization, message pages.Message) (*wire.Response, error) {
	w.Message = message
	if err := c.OfferPageMethods(w); err != nil {
		return nil, err
	}
	return accounts.Page(c.Pages.SignIn(c.Visit(), w.SignIn)), nil
}

// serveAuthorize handles a submitted sign-in form. On success, it redirects to the client with an
// authorization code.
func serveAuthorize(c *accounts.Call) (*wire.Response, error) {
	w, rejection, err := readAuthorization(c)
	if err != nil || rejection != nil {
		return rejection, err
	}
	a := wire.Args{Req: c.Req}
	token := a.Get(pages.FormField)
	cancel := a.Get(pages.CancelField)
	if a.Err != nil {
		return nil, a.Err
	}
	if message, err := accounts.UserMessage(c.Pages.VerifyForm(c.Visit(), pages.ForSignIn, token)); err != nil {
		return nil, err
	} else if message != nil {
		return SignInForm(c, &w, message)
	}
	if cancel != "" && w.HasTarget() {
		return wire.Found(w.Target.Denied(w.State)), nil
	}
	if w.HasTarget() {
		if resp, err := c.SubmitPageMethod(&w); resp != nil || err != nil {
			return resp, err
		}
	}
	return signInWithPassword(c, &w)
}

// signInWithPassword continues an authorization request with the username and password in w.
func signInWithPassword(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	c.StartAttempt("password")
	who, err := c.Accounts.SignIn(c.Req.Context(), c.AppNumber(), w.Username, entity.CredentialPassword, w.Password)
	if message := SignInMessage(err); message != nil {
		return SignInForm(c, w, message)
	}
	if fault.Is(err, fault.TooManyRequests) && c.Req.App != nil && c.WantsPage() {
		c.Result = accounts.ResultThrottled
		w.Status = http.StatusTooManyRequests
		return SignInForm(c, w, pages.SignInThrottled)
	}
	if err != nil {
		return nil, err
	}
	if !w.HasTarget() {
		return accounts.Page(c.Pages.RedirectRejected(w.RedirectURI)), nil
	}
	return c.CompleteSignIn(who, accounts.Destination{Page: w})
}

// SignInMessage returns the message that the form displays for a rejected sign-in. It returns nil
// if err is nil or is a different kind of error.
func SignInMessage(err error) pages.Message {
	var o *wire.OAuthError
	if errors.As(err, &o) {
		if o.Description == pages.NotConfirmed.String() {
			return pages.NotConfirmed
		}
		return pages.ErrorMessage(err).WithDetail(o.Description)
	}
	var f *fault.Error
	switch {
	case !errors.As(err, &f):
		return nil
	case f.Code == fault.InvalidGrant && f.Message == pages.NotActivated.String():
		return pages.NotActivated
	case f.Code == fault.InvalidGrant && f.Message == pages.Disabled.String():
		return pages.Disabled
	case f.Code == fault.InvalidGrant:
		return pages.WrongPassword
	}
	return nil
}
