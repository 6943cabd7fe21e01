package pages

import (
	"cmp"
	"net/http"
)

// Subject specifies whether an activation or confirmation link is for a user or an organization.
type Subject string

// These constants are the valid values of [Subject].
const (
	User         Subject = "user"
	Organization Subject = "organization"
)

// Messages for links that are expired, already used or incomplete.
const (
	BadActivationToken   = "Activation token invalid or expired"
	BadConfirmationToken = "Confirmation token invalid or expired"
)

// notice is a page with a message and no form.
type notice struct {
	Title, Text    string
	Link, LinkText string
}

func (s *Site) notice(n notice) Page {
	return s.render(Visit{}, pageSpec{template: "notice", title: n.Title, data: s.withReturnLink(n)})
}

// withReturnLink replaces the link of a notice with the application's return URL, if it has one.
// The URL of the page may contain a token, so the link is never followed with a Referer header.
func (s *Site) withReturnLink(n notice) notice {
	if s.branding.HomeURL != "" {
		n.Link, n.LinkText = s.branding.HomeURL, "Return to "+cmp.Or(s.branding.Name, "the application")
	}
	return n
}

// Activated renders the page that confirms the activation of an organization, or of the account
// with the given name. Its reader is the approver.
func (s *Site) Activated(subject Subject, account string) Page {
	if subject == Organization {
		return s.notice(notice{Title: "Organization Activated", Text: "The organization has been activated. Its members can now sign in."})
	}
	return s.notice(notice{Title: "Account Activated", Text: "The account " + account + " has been activated. Its user can now sign in."})
}

// Confirmed renders the page for a successful confirmation of an email address or organization.
func (s *Site) Confirmed(subject Subject) Page {
	if subject == Organization {
		return s.notice(notice{Title: "Organization Confirmed", Text: "The organization has been confirmed."})
	}
	return s.notice(notice{Title: "Account Confirmed", Text: "Your email address has been confirmed. You can now sign in."})
}

// AwaitingActivation renders the page for an account or organization that is confirmed but still
// needs approval.
func (s *Site) AwaitingActivation(subject Subject) Page {
	if subject == Organization {
		return s.notice(notice{Title: "Organization Confirmed", Text: "The organization has been confirmed and is awaiting activation by an administrator. You will receive an email when it is active."})
	}
	return s.notice(notice{Title: "Account Confirmed", Text: "Your email address has been confirmed, and your account is awaiting activation by an administrator. You will receive an email when it is active."})
}

// BadActivation renders the error page for an invalid activation link, with status 400.
func (s *Site) BadActivation(subject Subject) Page {
	return s.badLink(subject, "Activation", BadActivationToken)
}

// BadConfirmation renders the error page for an invalid confirmation link, with status 400.
func (s *Site) BadConfirmation(subject Subject) Page {
	return s.badLink(subject, "Confirmation", BadConfirmationToken)
}

func (s *Site) badLink(subject Subject, what, message string) Page {
	title := "Account " + what
	text := "Please use the link in the most recent email, or request a new one."
	if subject == Organization {
		title = "Organization " + what
	}
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: title, message: message, data: s.withReturnLink(notice{Text: text}),
	})
}
