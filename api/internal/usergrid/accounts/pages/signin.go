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
	Message   string          // optional alert text
	Notice    string          // optional text that reports a success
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
		template: "signin", status: d.Status, title: "Sign In", message: d.Message,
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
	Type        string   // JSON Schema type, such as "boolean"; may be empty
	Choices     []string // allowed values, if the schema lists them
	Value       string   // previously entered value
}

// SignUp renders the sign-up form, which has the fields "username", "email" and "password", and a
// field "profile.NAME" for each further property.
func (s *Site) SignUp(v Visit, d SignUp) Page {
	return s.render(v, pageSpec{
		template: "signup", status: d.Status, title: "Create Account", message: d.Message,
		purpose: ForSignIn, redirectScheme: d.Target.Scheme(), data: d,
	})
}

// ForgotPassword renders the form that requests a password reset during an authorization request.
// It has the field "username" and a CAPTCHA.
func (s *Site) ForgotPassword(v Visit, d SignIn) Page {
	return s.render(v, pageSpec{template: "forgot", title: "Reset Password", message: d.Message, purpose: ForSignIn, hasChallenge: true, data: d})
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
