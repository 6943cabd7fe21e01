package pages

import (
	"net/http"
	"net/url"
)

// LinkForm holds the data for the form that an activation or confirmation link opens.
type LinkForm struct {
	Subject    Subject
	Account    string  // name of the account that an approver activates
	Confirm    bool    // true for a confirmation link, false for an activation link
	OfferProof bool    // whether the form has an optional password field
	Token      string  // token from the email link, sent back in a hidden field
	Redirect   string  // URL to which a successful submission redirects, if any
	Message    Message // reason for which a submission was rejected, if any
}

// LinkForm renders the form that activates an account or organization, or confirms an address.
func (s *Site) LinkForm(v Visit, d LinkForm) Page {
	title := "activate.title"
	text := newMessage("activate.intro").With("account", d.Account)
	button := "activate.submit"
	switch {
	case d.Subject == Organization:
		title = "organization.activateTitle"
		text = newMessage("organization.activateIntro")
	case d.Confirm:
		title = "confirm.title"
		text = newMessage("confirm.intro")
		button = "confirm.submit"
	}
	spec := pageSpec{template: "link", title: title, message: d.Message, purpose: ForLink, data: struct {
		LinkForm

		Intro  Message
		Button string // key in the catalog
	}{d, text, button}}
	if d.Message != nil {
		spec.status = http.StatusBadRequest
	}
	if u, err := url.Parse(d.Redirect); err == nil {
		spec.redirectScheme = u.Scheme
	}
	return s.render(v, spec)
}
