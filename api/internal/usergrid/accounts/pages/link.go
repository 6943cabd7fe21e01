package pages

import (
	"net/http"
	"net/url"
)

// LinkForm holds the data for the form that an activation or confirmation link opens.
type LinkForm struct {
	Subject    Subject
	Account    string // name of the account that an approver activates
	Confirm    bool   // true for a confirmation link, false for an activation link
	OfferProof bool   // whether the form has an optional password field
	Token      string // token from the email link, sent back in a hidden field
	Redirect   string // URL to which a successful submission redirects, if any
	Message    string // reason for which a submission was rejected, if any
}

// LinkForm renders the form that activates an account or organization, or confirms an address.
func (s *Site) LinkForm(v Visit, d LinkForm) Page {
	title := "Activate Account"
	text := "Activate the account " + d.Account + ", so that its user can sign in."
	button := "Activate"
	switch {
	case d.Subject == Organization:
		title = "Activate Organization"
		text = "Activate the organization that is named in the email."
	case d.Confirm:
		title = "Confirm Email Address"
		text = "An account was created with your email address. If you did not expect this, close this page."
		button = "Confirm"
	}
	spec := pageSpec{template: "link", title: title, message: d.Message, purpose: ForLink, data: struct {
		LinkForm

		Text, Button string
	}{d, text, button}}
	if d.Message != "" {
		spec.status = http.StatusBadRequest
	}
	if u, err := url.Parse(d.Redirect); err == nil {
		spec.redirectScheme = u.Scheme
	}
	return s.render(v, spec)
}
