package pages

import (
	"net/http"
	"net/url"
	"path"

	"github.com/trellisdb/trellis/api/internal/base/redirect"
)

// These messages appear on the sign-in page. Clients depend on their exact wording.
const (
	WrongPassword   = "Username or password do not match"
	NotActivated    = "user not activated"
	Disabled        = "user disabled"
	InvalidClientID = "Unable to authenticate (OAuth). Invalid client_id"
)

// CancelField is the form field that is submitted when the user clicks Cancel.
const CancelField = "cancel"

// SignIn holds the data for the OAuth sign-in form. The fields from ResponseType through
// CodeChallengeMethod are untrusted request parameters, which the form sends back in hidden inputs.
type SignIn struct {
	ResponseType, ClientID, RedirectURI, Scope, State string
	CodeChallenge, CodeChallengeMethod                string

	Username  string          // previously entered username
	Message   string          // optional alert text
	Target    redirect.Target // RedirectURI after validation; zero if the URI is not allowed
	Providers []Provider      // identity providers offered as alternatives to a password
	// AtCallback is true if the page is served at the callback URL for an identity provider. That
	// URL has one more path segment than the URL that the form must post to.
	AtCallback bool
	Status     int // HTTP status; 0 means 200

	EmailCode      bool   // whether to offer sign-in by emailed code
	PasskeyOptions string // WebAuthn options as JSON; empty if passkeys are not offered
	AddPasskey     bool   // whether the user chose to create a passkey after signing in
}

// ProviderField is the authorization request parameter that selects an identity provider.
const ProviderField = "provider"

// Provider describes an identity provider's button on the sign-in form.
type Provider struct {
	Key   string // value of the ProviderField parameter
	Title string // display name, such as "Google"
}

// Action returns the relative URL that the form posts to. The URL has no query string.
func (d SignIn) Action() string {
	if d.AtCallback {
		return "../authorize"
	}
	return ""
}

// ProviderURL returns the URL that starts a sign-in with the given provider for the same
// authorization request.
func (d SignIn) ProviderURL(provider string) string {
	query := url.Values{ProviderField: {provider}}
	for name, value := range map[string]string{
		"response_type": d.ResponseType, "client_id": d.ClientID, "redirect_uri": d.RedirectURI, "scope": d.Scope, "state": d.State,
		"code_challenge": d.CodeChallenge, "code_challenge_method": d.CodeChallengeMethod,
	} {
		if value != "" {
			query.Set(name, value)
		}
	}
	return d.Action() + "?" + query.Encode()
}

// SignIn renders the sign-in form, which has the fields "username" and "password". Identity
// providers are offered as links rather than forms. With forms, the form-action directive of the
// content security policy would have to list every site that a provider redirects to.
func (s *Site) SignIn(v Visit, d SignIn) Page {
	if d.AtCallback {
		v.Path = path.Dir(v.Path)
	}
	return s.render(v, pageSpec{
		template: "signin", status: d.Status, title: "Sign In", message: d.Message,
		purpose: ForSignIn, redirectScheme: d.Target.Scheme(), hasScript: d.PasskeyOptions != "", data: d,
	})
}

// AuthorizeFailed renders the error page for an invalid authorization request, with status 400 and
// a message such as [InvalidClientID]. The page has no links.
func (s *Site) AuthorizeFailed(message string) Page {
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: "Sign In", message: message,
		data: notice{Text: "The application that sent you here made an invalid sign-in request. Please return to the application."},
	})
}

// InvalidCallback renders an error page with status 400 for a provider callback that matches no
// sign-in in progress. The browser cannot be redirected, because the client application is unknown.
func (s *Site) InvalidCallback() Page {
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: "Sign In", message: "You are not signed in",
		data: notice{Text: "This sign-in has expired, was started in a different browser, or failed because cookies are disabled. Please return to the application and sign in again."},
	})
}

// RedirectRejected renders the error page for a redirect_uri that is missing or not allowed, with
// status 400. The URI is displayed as plain text rather than a link, because it may be malicious.
func (s *Site) RedirectRejected(address string) Page {
	text := "The application that sent you here did not specify a redirect URI."
	if address != "" {
		text = "The application that sent you here requested a redirect to " + address + ", which is not an allowed redirect URI."
	}
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: "Sign In", message: "You are not signed in",
		data: notice{Text: text},
	})
}
