package pages

import "path"

// SecondFactor holds the data of the forms that follow the first factor of a sign-in. The form asks
// for a code, unless RecoveryCodes is set.
type SecondFactor struct {
	SignIn

	Pending       string         // token that identifies the sign-in
	Setup         *Authenticator // authenticator to set up, or nil
	RecoveryCodes []string       // new recovery codes to display
}

// Authenticator holds the data with which a user sets up an authenticator app.
type Authenticator struct {
	Secret, URI string
	Size        int    // width and height of the QR code
	Path        string // SVG path data of the QR code
}

// SecondFactor renders a form for the second step of a sign-in.
func (s *Site) SecondFactor(v Visit, d SecondFactor) Page {
	if d.AtCallback {
		v.Path = path.Dir(v.Path)
	}
	return s.render(v, pageSpec{
		template: "mfa", status: d.Status, title: "mfa.title", message: d.Message,
		purpose: ForSignIn, redirectScheme: d.Target.Scheme(), data: d,
	})
}
