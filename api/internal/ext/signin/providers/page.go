package providers

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/signin/idp"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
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

// offerOnPage lists identity providers on the sign-in form: the application's providers that have a
// button label and that the caller may use.
func (h *handlers) offerOnPage(c *accounts.Call, w *accounts.Authorization) error {
	if c.Req.App == nil || h.client == nil {
		return nil
	}
	settings, _, err := ProviderSettings(c.Req.Context(), c.Accounts, c.Req.App.ID)
	if err != nil {
		return err
	}
	var list []pages.Provider
	for name, text := range settings {
		p, err := ReadProvider(name, text)
		if err != nil {
			return err
		}
		if h.offers(c, p, name) {
			list = append(list, labelOf(name, p))
		}
	}
	slices.SortFunc(list, func(a, b pages.Provider) int { return strings.Compare(a.Title+"\x00"+a.Key, b.Title+"\x00"+b.Key) })
	w.Providers = list
	return nil
}

// offers reports whether the sign-in form offers the given identity provider to the caller. The
// caller needs permission for /auth/{name}, the endpoint that accepts the provider's tokens.
func (h *handlers) offers(c *accounts.Call, p *Provider, name string) bool {
	return p != nil && p.Active && p.Button != "" && h.client != nil && c.Req.Access.May(auth.Get, []string{"auth", name})
}

// redirectToProvider starts a sign-in by redirecting the browser to one of the application's
// identity providers. It returns nil and no error if the request does not select a provider.
func (h *handlers) redirectToProvider(c *accounts.Call, w *accounts.Authorization) (*wire.Response, error) {
	name := strings.ToLower(c.Req.Query(pages.ProviderField))
	if name == "" || c.Req.App == nil {
		return nil, nil
	}
	p, err := findProvider(c, name)
	if err != nil {
		return nil, err
	}
	switch {
	case !h.offers(c, p, name):
		return authorize.SignInForm(c, w, pages.UnknownProvider)
	case !w.HasTarget():
		return accounts.Page(c.Pages.RedirectRejected(w.RedirectURI)), nil
	}
	link := c.Req.Query("link") == "true"
	if link && w.CodeChallenge == "" {
		return accounts.Page(c.Pages.AuthorizeFailed(pages.InvalidParameter.With("parameter", "code_challenge").WithDetail("code_challenge is required for linking a provider"))), nil
	}
	pending, err := json.Marshal(signInState{Link: link, ClientID: w.ClientID, RedirectURI: w.RedirectURI, Scope: w.Scope, State: w.State, CodeChallenge: w.CodeChallenge})
	if err != nil {
		return nil, err
	}
	callback := callbackURL(c, name)
	authRequest, cookie, err := c.Pages.StartAuthRequest(c.Visit(), callback, pending)
	if err != nil {
		return authorize.SignInForm(c, w, pages.InvalidParameter.With("parameter", "state").WithDetail(fault.ClientError(err).Message))
	}
	to, err := h.client.Address(c.Req.Context(), p, callback, &authRequest)
	if fault.Is(err, fault.InvalidRequest) {
		return authorize.SignInForm(c, w, pages.ProviderUnavailable.WithProvider(labelOf(name, p)))
	}
	if err != nil {
		return nil, err
	}
	return wire.Found(to).Header(cookie.Name, cookie.Value).Header("Referrer-Policy", "no-referrer"), nil
}

// labelOf returns the name under which the hosted pages display a provider.
func labelOf(name string, p *Provider) pages.Provider {
	return pages.Provider{Key: name, Title: p.Button}
}

// serveReturn handles the callback from an identity provider. If the user authenticated, it
// redirects to the client as after a password sign-in. Otherwise it renders the sign-in form again.
func (h *handlers) serveReturn(c *accounts.Call) (*wire.Response, error) {
	name := c.Segment("provider")
	c.StartAttempt("provider")
	a := wire.Args{Req: c.Req}
	state := a.Get("state")
	code := a.Get("code")
	iss := a.Get("iss")
	providerError := a.Get("error")
	if a.Err != nil {
		return nil, a.Err
	}
	name = strings.ToLower(name)
	callback := callbackURL(c, name)
	text, authRequest, ok := c.Pages.FinishAuthRequest(c.Visit(), callback, state)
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
	if resp, err := authorize.CheckRequest(c, &w); err != nil || resp != nil {
		return resp, err
	}
	p, err := findProvider(c, name)
	if err != nil {
		return nil, err
	}
	switch {
	case !h.offers(c, p, name):
		return authorize.SignInForm(c, &w, pages.UnknownProvider)
	case !w.HasTarget():
		return accounts.Page(c.Pages.RedirectRejected(w.RedirectURI)), nil
	case providerError == "access_denied" || providerError == "user_cancelled_authorize": // The latter is Apple's.
		if pending.Link {
			return wire.Found(w.Target.Denied(w.State)), nil
		}
		return authorize.SignInForm(c, &w, pages.ProviderCanceled.WithProvider(labelOf(name, p)))
	case providerError != "":
		c.Accounts.Log.Warn("identity provider rejected sign-in", "application", c.Req.App.ID, "provider", name, "error", fault.Ellipsize(providerError, 100))
		return authorize.SignInForm(c, &w, pages.ProviderUnavailable.WithProvider(labelOf(name, p)))
	}
	c.Req.AddExternalEffect() // The provider accepts a code only once.
	person, err := h.client.Exchange(c.Req.Context(), p, callback, &authRequest, code, iss)
	if err == nil {
		if p.Type == providerApple && person.Name == "" {
			person.Name = idp.SanitizeName(c.Req.Query(appleNameField))
		}
		if err := identify(c, &person, name, h.applicationService(p)); err != nil {
			return nil, err
		}
		if err := h.storeGrant(c, &person); err != nil {
			return nil, err
		}
		if pending.Link {
			return redirectWithLinkCode(c, &w, &person)
		}
		return completeProviderSignIn(c, &w, labelOf(name, p), &person)
	}
	var f *fault.Error
	switch {
	case !errors.As(err, &f) || f.Code != fault.InvalidRequest:
		return nil, err
	case f.Message == "": // An InvalidRequest error without a message means that the provider is unavailable.
		return authorize.SignInForm(c, &w, pages.ProviderUnavailable.WithProvider(labelOf(name, p)))
	}
	return authorize.SignInForm(c, &w, pages.ProviderFailed.WithProvider(labelOf(name, p)))
}

// completeProviderSignIn signs in the user that an identity provider has authenticated, and
// redirects to the client.
func completeProviderSignIn(c *accounts.Call, w *accounts.Authorization, label pages.Provider, person *ExternalIdentity) (*wire.Response, error) {
	user, link, err := findOrCreateExternalUser(c, person)
	if fault.Is(err, fault.AccountExists) {
		return authorize.SignInForm(c, w, pages.ProviderAccountExists.WithProvider(label))
	}
	if err == nil {
		err = c.Accounts.CheckCanSignIn(user)
	}
	if fault.Is(err, fault.InvalidRequest) || fault.Is(err, fault.Unauthorized) {
		return authorize.SignInForm(c, w, pages.ProviderAccountRejected.WithProvider(label))
	}
	if message := authorize.SignInMessage(err); message != nil {
		return authorize.SignInForm(c, w, message)
	}
	if err != nil {
		return nil, err
	}
	return c.CompleteSignIn(user, accounts.Destination{Page: w, Link: link})
}
