package accounts

import (
	"encoding/json"
	"errors"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/accounts/idp"
	"github.com/trellisdb/trellis/api/internal/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/auth"
	"github.com/trellisdb/trellis/api/internal/redirect"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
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
func (c *Call) buttons() (list []pages.Provider, err error) {
	if c.Req.App == nil || c.accounts.providers == nil {
		return nil, nil
	}
	settings, _, err := c.accounts.ProviderSettings(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return nil, err
	}
	for name, text := range settings {
		p, err := ReadProvider(name, text)
		if err != nil {
			return nil, err
		}
		if c.offers(p, name) {
			list = append(list, pages.Provider{Key: name, Title: p.Button})
		}
	}
	slices.SortFunc(list, func(a, b pages.Provider) int { return strings.Compare(a.Title+"\x00"+a.Key, b.Title+"\x00"+b.Key) })
	return list, nil
}

// offers reports whether the sign-in form offers the given identity provider to the caller. The
// caller needs permission for /auth/{name}, the endpoint that accepts the provider's tokens.
func (c *Call) offers(p *Provider, name string) bool {
	return p != nil && p.Active && p.Button != "" && c.accounts.providers != nil && c.Req.Access.May(auth.Get, []string{"auth", name})
}

// ReturnAddress returns the callback URL to which an identity provider redirects the browser after
// sign-in. Each provider has a separate URL to prevent mix-up attacks, in which one provider's
// response is passed off as another's.
func ReturnAddress(base, organization, application, provider string) string {
	return base + "/" + url.PathEscape(organization) + "/" + url.PathEscape(application) + "/authorize/" + provider
}

func (c *Call) returnAddress(provider string) string {
	return ReturnAddress(c.Req.BaseURL(), c.Req.App.OrganizationName, c.Req.App.Name, provider)
}

// redirectToProvider starts a sign-in by redirecting the browser to one of the application's
// identity providers.
func (c *Call) redirectToProvider(w *authorization, name string) (*wire.Response, error) {
	name = strings.ToLower(name)
	p, err := c.provider(name)
	if err != nil {
		return nil, err
	}
	switch {
	case !c.offers(p, name):
		return c.signInForm(w, "This application does not support that sign-in method.")
	case w.Target == redirect.Target{}:
		return page(c.pages.RedirectRejected(w.RedirectURI)), nil
	}
	link := c.Req.Query("link") == "true"
	if link && w.CodeChallenge == "" {
		return page(c.pages.AuthorizeFailed("code_challenge is required for linking a provider")), nil
	}
	pending, err := json.Marshal(signInState{Link: link, ClientID: w.ClientID, RedirectURI: w.RedirectURI, Scope: w.Scope, State: w.State, CodeChallenge: w.CodeChallenge})
	if err != nil {
		return nil, err
	}
	callbackURL := c.returnAddress(name)
	authRequest, cookie, err := c.pages.StartAuthRequest(c.visit(), callbackURL, pending)
	if err != nil {
		return c.signInForm(w, fault.ClientError(err).Message)
	}
	to, err := c.accounts.providers.Address(c.Req.Context(), p, callbackURL, &authRequest)
	if fault.Is(err, fault.InvalidRequest) {
		return c.signInForm(w, unavailableMessage(p))
	}
	if err != nil {
		return nil, err
	}
	return wire.Found(to).Header(cookie.Name, cookie.Value).Header("Referrer-Policy", "no-referrer"), nil
}

func unavailableMessage(p *Provider) string {
	return p.Button + " is unavailable or does not recognize this application. Please try again later or use another sign-in method."
}

// serveReturn handles the callback from an identity provider. If the user authenticated, it
// redirects to the client as after a password sign-in. Otherwise it renders the sign-in form again.
func serveReturn(c *Call) (*wire.Response, error) {
	name := c.Segment("provider")
	c.startAttempt("provider")
	a := wire.Args{Req: c.Req}
	state, code, iss, providerError := a.Get("state"), a.Get("code"), a.Get("iss"), a.Get("error")
	if a.Err != nil {
		return nil, a.Err
	}
	name = strings.ToLower(name)
	callbackURL := c.returnAddress(name)
	text, authRequest, ok := c.pages.FinishAuthRequest(c.visit(), callbackURL, state)
	if !ok {
		return page(c.pages.InvalidCallback()), nil
	}
	var pending signInState
	if err := json.Unmarshal(text, &pending); err != nil {
		return nil, err
	}
	w := authorization{SignIn: pages.SignIn{
		ClientID: pending.ClientID, RedirectURI: pending.RedirectURI, Scope: pending.Scope, State: pending.State, CodeChallenge: pending.CodeChallenge, AtCallback: true,
	}}
	if pending.CodeChallenge != "" {
		w.CodeChallengeMethod = "S256"
	}
	// Validate the authorization request again, because the application's settings may have changed
	// while the user was signing in at the provider.
	if resp, err := c.checkAuthorization(&w); err != nil || resp != nil {
		return resp, err
	}
	p, err := c.provider(name)
	if err != nil {
		return nil, err
	}
	switch {
	case !c.offers(p, name):
		return c.signInForm(&w, "This application does not support that sign-in method.")
	case w.Target == redirect.Target{}:
		return page(c.pages.RedirectRejected(w.RedirectURI)), nil
	case providerError == "access_denied" || providerError == "user_cancelled_authorize": // The latter is Apple's.
		if pending.Link {
			return wire.Found(w.Target.Denied(w.State)), nil
		}
		return c.signInForm(&w, "You did not sign in with "+p.Button+".")
	case providerError != "":
		c.accounts.log.Warn("identity provider rejected sign-in", "application", c.Req.App.ID, "provider", name, "error", fault.Ellipsize(providerError, 100))
		return c.signInForm(&w, unavailableMessage(p))
	}
	person, err := c.accounts.providers.Exchange(c.Req.Context(), p, callbackURL, &authRequest, code, iss)
	if err == nil {
		if p.Type == ProviderApple && person.Name == "" {
			person.Name = idp.SanitizeName(c.Req.Query(appleNameField))
		}
		if err := c.identify(&person, name, c.accounts.applicationService(p)); err != nil {
			return nil, err
		}
		if pending.Link {
			return c.redirectWithLinkCode(&w, &person)
		}
		return c.completeProviderSignIn(&w, p, &person)
	}
	var f *fault.Error
	switch {
	case !errors.As(err, &f) || f.Code != fault.InvalidRequest:
		return nil, err
	case f.Message == "": // An InvalidRequest error without a message means that the provider is unavailable.
		return c.signInForm(&w, unavailableMessage(p))
	}
	return c.signInForm(&w, p.Button+" could not verify your identity. Please try again.")
}

// completeProviderSignIn signs in the user that an identity provider has authenticated, and
// redirects to the client.
func (c *Call) completeProviderSignIn(w *authorization, p *Provider, person *ExternalIdentity) (*wire.Response, error) {
	user, link, err := c.findOrCreateExternalUser(person)
	if fault.Is(err, fault.AccountExists) {
		return c.signInForm(w, "An account with this email address already exists. Sign in with another method or reset your password, and then link "+p.Button+".")
	}
	if err == nil {
		err = c.accounts.checkCanSignIn(user)
	}
	if fault.Is(err, fault.InvalidRequest) || fault.Is(err, fault.Unauthorized) {
		return c.signInForm(w, "This "+p.Button+" account cannot be used with this application.")
	}
	if message := signInMessage(err); message != "" {
		return c.signInForm(w, message)
	}
	if err != nil {
		return nil, err
	}
	return c.completeSignIn(user, destination{page: w, link: link})
}
