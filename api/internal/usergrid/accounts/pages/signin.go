package pages

import (
	"net/http"
	"net/url"
	"path"

	"github.com/trellisdb/trellis/api/internal/base/redirect"
)

// These fields select an action other than signing in.
const (
	CancelField         = "cancel"
	SignUpField         = "sign_up"         // also selects its form in a query string
	ForgotPasswordField = "forgot_password" // also selects its form in a query string
)

// SignIn holds the data for the OAuth sign-in form. The fields from ResponseType through
// CodeChallengeMethod are untrusted request parameters, which the form sends back in hidden inputs.
type SignIn struct {
	ResponseType, ClientID, RedirectURI, Scope, State string
	CodeChallenge, CodeChallengeMethod                string

	Username  string          // previously entered username
	Message   Message         // optional alert text
	Notice    Message         // optional text that reports a success
	Target    redirect.Target // RedirectURI after validation; zero if the URI is not allowed
	Providers []Provider      // identity providers offered as alternatives to a password
	// AtCallback is true if the page is served at the callback URL for an identity provider. That
	// URL has one more path segment than the URL that the form must post to.
	AtCallback bool
	Status     int // HTTP status; 0 means 200

	SignUp         bool   // whether to offer creating an account
	ForgotPassword bool   // whether to offer a password reset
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

// URL returns the relative URL of the same authorization request. Unless choice is empty, the URL
// also has the parameter field, which selects a provider or another form.
func (d SignIn) URL(field, choice string) string {
	query := url.Values{}
	for name, value := range map[string]string{
		"response_type": d.ResponseType, "client_id": d.ClientID, "redirect_uri": d.RedirectURI, "scope": d.Scope, "state": d.State,
		"code_challenge": d.CodeChallenge, "code_challenge_method": d.CodeChallengeMethod, field: choice,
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
		template: "signin", status: d.Status, title: "signIn.title", message: d.Message,
		purpose: ForSignIn, redirectScheme: d.Target.Scheme(), hasScript: d.PasskeyOptions != "", data: d,
	})
}

// SignUp holds the data for the form that creates an account during an authorization request.
type SignUp struct {
	SignIn

	Email   string // previously entered email address
	Profile []ProfileField
}

// ProfileField describes the input for a property that the schema of users requires.
type ProfileField struct {
	Name, Label string
	IsBoolean   bool     // whether the input is a checkbox
	IsText      bool     // whether input that matches no choice is a string even if it is valid JSON
	Choices     []Choice // allowed values, if the schema lists them
	Value       string   // previously entered value
}

// Choice is one of the allowed values of a [ProfileField].
type Choice struct {
	Text string // value of the form field
	JSON []byte // value of the property
}

// SignUp renders the sign-up form, which has the fields "username", "email" and "password", and a
// field "profile.NAME" for each further property.
func (s *Site) SignUp(v Visit, d SignUp) Page {
	return s.render(v, pageSpec{
		template: "signup", status: d.Status, title: "signUp.title", message: d.Message, profile: d.Profile,
		purpose: ForSignIn, redirectScheme: d.Target.Scheme(), data: d,
	})
}

// ForgotPassword renders the form that requests a password reset during an authorization request.
// It has the field "username" and the CAPTCHA, if one is configured.
func (s *Site) ForgotPassword(v Visit, d SignIn) Page {
	return s.render(v, pageSpec{template: "forgot", title: "reset.title", message: d.Message, purpose: ForSignIn, hasChallenge: true, data: d})
}

// AuthorizeFailed renders the error page for an invalid authorization request, with status 400 and
// a message such as [InvalidClientID]. The page has no links.
func (s *Site) AuthorizeFailed(message Message) Page {
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: "signIn.title", message: message,
		data: notice{Text: newMessage("authorize.invalidRequest")},
	})
}

// InvalidCallback renders an error page with status 400 for a provider callback that matches no
// sign-in in progress. The browser cannot be redirected, because the client application is unknown.
func (s *Site) InvalidCallback() Page {
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: "signIn.title", message: newMessage("authorize.notSignedIn"),
		data: notice{Text: newMessage("authorize.invalidCallback")},
	})
}

// RedirectRejected renders the error page for a redirect_uri that is missing or not allowed, with
// status 400. The URI is displayed as plain text rather than a link, because it may be malicious.
func (s *Site) RedirectRejected(address string) Page {
	text := newMessage("authorize.noRedirect")
	if address != "" {
		text = newMessage("authorize.redirectNotAllowed").With("uri", address)
	}
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: "signIn.title", message: newMessage("authorize.notSignedIn"),
		data: notice{Text: text},
	})
}
