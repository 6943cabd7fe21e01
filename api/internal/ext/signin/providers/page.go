package authorize

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// signInState holds the client's authorization request while the user signs in at an identity
// provider.
type signInState struct {
	ClientID      string `json:"c"`
	RedirectURI   string `json:"r"`
	Scope         string `json:"s,omitempty"`
	State         string `json:"t,omitempty"`
	CodeChallenge string `json:"p,omitempty"` // PKCE challenge, always using the S256 method
	Link          bool   `json:"l,omitempty"` // whether the result is a link_code instead of a sign-in
}

// buttons returns the identity providers to list on the sign-in form: the application's providers
// that have a button label and that the caller may use.
func buttons(c *accounts.Call) (list []pages.Provider, err error) {
	if c.Req.App == nil || c.Accounts.Providers == nil {
		return nil, nil
	}
	settings, _, err := providers.ProviderSettings(c.Req.Context(), c.Accounts, c.Req.App.ID)
	if err != nil {
		return nil, err
	}
	for name, text := range settings {
		p, err := providers.ReadProvider(name, text)
		if err != nil {
			return nil, err
		}
		if offers(c, p, name) {
			list = append(list, pages.Provider{Key: name, Title: p.Button})
		}
	}
	slices.SortFunc(list, func(a, b pages.Provider) int { return strings.Compare(a.Title+"\x00"+a.Key, b.Title+"\x00"+b.Key) })
	return list, nil
}

// offers reports whether the sign-in form offers the given identity provider to the caller. The
// caller needs permission for /auth/{name}, the endpoint that accepts the provider's tokens.
func offers(c *accounts.Call, p *accounts.Provider, name string) bool {
	return p != nil && p.Active && p.Button != "" && c.Accounts.Providers != nil && c.Req.Access.May(auth.Get, []string{"auth", name})
}

// redirectToProvider starts a sign-in by redirecting the browser to one of the application's
// identity providers.
func redirectToProvider(c *accounts.Call, w *accounts.Authorization, name string) (*wire.Response, error) {
	name = strings.ToLower(name)
	p, err := providers.Find(c, name)
	if err != nil {
		return nil, err
	}
	switch {
	case !offers(c, p, name):
		return signInForm(c, w, "This application does not support that sign-in method.")
	case w.Target == redirect.Target{}:
		return accounts.Page(c.Pages.RedirectRejected(w.RedirectURI)), nil
	}
	link := c.Req.Query("link") == "true"
	if link && w.CodeChallenge == "" {
		return accounts.Page(c.Pages.AuthorizeFailed("code_challenge is required for linking a provider")), nil
	}
	pending, err := json.Marshal(signInState{Link: link, ClientID: w.ClientID, RedirectURI: w.RedirectURI, Scope: w.Scope, State: w.State, CodeChallenge: w.CodeChallenge})
	if err != nil {
		return nil, err
	}
	callbackURL := providers.CallbackURL(c, name)
	authRequest, cookie, err := c.Pages.StartAuthRequest(c.Visit(), callbackURL, pending)
	if err != nil {
		return signInForm(c, w, fault.ClientError(err).Message)
	}
	to, err := c.Accounts.Providers.Address(c.Req.Context(), p, callbackURL, &authRequest)
	if fault.Is(err, fault.InvalidRequest) {
		return signInForm(c, w, unavailableMessage(p))
	}
	if err != nil {
		return nil, err
	}
	return wire.Found(to).Header(cookie.Name, cookie.Value).Header("Referrer-Policy", "no-referrer"), nil
}

func unavailableMessage(p *accounts.Provider) string {
	return p.Button + " is unavailable or does not recognize this application. Please try again later or use another sign-in method."
}

// serveReturn handles the callback from an identity provider. If the user authenticated, it
// redirects to the client as after a password sign-in. Otherwise it renders the sign-in form again.
func serveReturn(c *accounts.Call) (*wire.Response, error) {
	name := c.Segment("provider")
	c.StartAttempt("provider")
	a := wire.Args{Req: c.Req}
	state, code, iss, providerError := a.Get("state"), a.Get("code"), a.Get("iss"), a.Get("error")
	if a.Err != nil {
		return nil, a.Err
	}
	name = strings.ToLower(name)
	callbackURL := providers.CallbackURL(c, name)
	text, authRequest, ok := c.Pages.FinishAuthRequest(c.Visit(), callbackURL, state)
	if !ok {
		return accounts.Page(c.Pages.InvalidCallback()), nil
	}
	var pending signInState
	if err := json.Unmarshal(text, &pending); err != nil {
		return nil, err
	}
	w := accounts.Authorization{SignIn: pages.SignIn{
		ClientID: pending.ClientID, RedirectURI: pending.RedirectURI, Scope: pending.Scope, State: pending.State, CodeChallenge: pending.CodeChallenge, AtCallback: true,
	}}
	if pending.CodeChallenge != "" {
		w.CodeChallengeMethod = "S256"
	}
	// Validate the authorization request again, because the application's settings may have changed
	// while the user was signing in at the provider.
	if resp, err := checkAuthorization(c, &w); err != nil || resp != nil {
		return resp, err
	}
	p, err := providers.Find(c, name)
	if err != nil {
		return nil, err
	}
	switch {
	case !offers(c, p, name):
		return signInForm(c, &w, "This application does not support that sign-in method.")
	case w.Target == redirect.Target{}:
		return accounts.Page(c.Pages.RedirectRejected(w.RedirectURI)), nil
	case providerError == "access_denied" || providerError == "user_cancelled_authorize": // The latter is Apple's.
		if pending.Link {
			return wire.Found(w.Target.Denied(w.State)), nil
		}
		return signInForm(c, &w, "You did not sign in with "+p.Button+".")
	case providerError != "":
		c.Accounts.Log.Warn("identity provider rejected sign-in", "application", c.Req.App.ID, "provider", name, "error", fault.Ellipsize(providerError, 100))
		return signInForm(c, &w, unavailableMessage(p))
	}
	c.Req.AddExternalEffect() // The provider accepts a code only once.
	person, err := c.Accounts.Providers.Exchange(c.Req.Context(), p, callbackURL, &authRequest, code, iss)
	if err == nil {
		if p.Type == providers.ProviderApple && person.Name == "" {
			person.Name = idp.SanitizeName(c.Req.Query(providers.AppleNameField))
		}
		if err := providers.Identify(c, &person, name, providers.ApplicationService(c.Accounts, p)); err != nil {
			return nil, err
		}
		if pending.Link {
			return providers.RedirectWithLinkCode(c, &w, &person)
		}
		return completeProviderSignIn(c, &w, p, &person)
	}
	var f *fault.Error
	switch {
	case !errors.As(err, &f) || f.Code != fault.InvalidRequest:
		return nil, err
	case f.Message == "": // An InvalidRequest error without a message means that the provider is unavailable.
		return signInForm(c, &w, unavailableMessage(p))
	}
	return signInForm(c, &w, p.Button+" could not verify your identity. Please try again.")
}

// completeProviderSignIn signs in the user that an identity provider has authenticated, and
// redirects to the client.
func completeProviderSignIn(c *accounts.Call, w *accounts.Authorization, p *accounts.Provider, person *accounts.ExternalIdentity) (*wire.Response, error) {
	user, link, err := providers.FindOrCreateExternalUser(c, person)
	if fault.Is(err, fault.AccountExists) {
		return signInForm(c, w, "An account with this email address already exists. Sign in with another method or reset your password, and then link "+p.Button+".")
	}
	if err == nil {
		err = c.Accounts.CheckCanSignIn(user)
	}
	if fault.Is(err, fault.InvalidRequest) || fault.Is(err, fault.Unauthorized) {
		return signInForm(c, w, "This "+p.Button+" account cannot be used with this application.")
	}
	if message := signInMessage(err); message != "" {
		return signInForm(c, w, message)
	}
	if err != nil {
		return nil, err
	}
	return c.CompleteSignIn(user, accounts.Destination{Page: w, Link: link})
}
