package pages

import "path"

// Passwordless holds the data of the form that asks for an emailed code, or of the form that
// creates a passkey. Exactly one of the tokens is set.
type Passwordless struct {
	SignIn

	EmailToken   string // identifies the request for a code
	PasskeyToken string // challenge of the passkey registration
}

// Passwordless renders the form that asks for an emailed code or creates a passkey.
func (s *Site) Passwordless(v Visit, d Passwordless) Page {
	if d.AtCallback {
		v.Path = path.Dir(v.Path)
	}
	title := "signIn.title"
	if d.PasskeyToken != "" {
		title = "passkey.title"
	}
	return s.render(v, pageSpec{
		template: "passwordless", title: title, message: d.Message,
		purpose: ForSignIn, redirectScheme: d.Target.Scheme(), hasScript: d.PasskeyOptions != "", data: d,
	})
}
