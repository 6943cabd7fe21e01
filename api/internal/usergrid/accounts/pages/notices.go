package pages

import (
	"net/http"
)

// Subject specifies whether an activation or confirmation link is for a user or an organization.
type Subject string

// These constants are the valid values of [Subject].
const (
	User         Subject = "user"
	Organization Subject = "organization"
)

// notice is a page with a message and no form.
type notice struct {
	Title    string // key in the catalog
	Text     Message
	Link     string
	LinkText Message
}

func (s *Site) notice(n notice) Page {
	return s.render(Visit{}, pageSpec{template: "notice", title: n.Title, data: s.withReturnLink(n)})
}

// withReturnLink replaces the link of a notice with the application's return URL, if it has one.
// The URL of the page may contain a token, so the link is never followed with a Referer header.
func (s *Site) withReturnLink(n notice) notice {
	if s.branding.HomeURL == "" {
		return n
	}
	n.Link = s.branding.HomeURL
	n.LinkText = newMessage("page.return")
	if s.branding.Name != "" {
		n.LinkText = newMessage("page.returnTo").With("app_name", s.branding.Name)
	}
	return n
}

// Activated renders the page that confirms the activation of an organization, or of the account
// with the given name. Its reader is the approver.
func (s *Site) Activated(subject Subject, account string) Page {
	if subject == Organization {
		return s.notice(notice{Title: "organization.activatedTitle", Text: newMessage("organization.activated")})
	}
	return s.notice(notice{Title: "activate.doneTitle", Text: newMessage("activate.done").With("account", account)})
}

// Confirmed renders the page for a successful confirmation of an email address or organization.
func (s *Site) Confirmed(subject Subject) Page {
	if subject == Organization {
		return s.notice(notice{Title: "organization.confirmedTitle", Text: newMessage("organization.confirmed")})
	}
	return s.notice(notice{Title: "confirm.doneTitle", Text: newMessage("confirm.done")})
}

// AwaitingActivation renders the page for an account or organization that is confirmed but still
// needs approval.
func (s *Site) AwaitingActivation(subject Subject) Page {
	if subject == Organization {
		return s.notice(notice{Title: "organization.confirmedTitle", Text: newMessage("organization.awaitingActivation")})
	}
	return s.notice(notice{Title: "confirm.doneTitle", Text: newMessage("confirm.awaitingActivation")})
}

// TemporaryFailure renders the page for a request that has failed with status 429 or 503.
func (s *Site) TemporaryFailure(status int) Page {
	text := newMessage("error.unavailable")
	if status == http.StatusTooManyRequests {
		text = newMessage("error.tooManyRequests")
	}
	return s.render(Visit{}, pageSpec{template: "notice", status: status, title: "error.title", data: s.withReturnLink(notice{Text: text})})
}

// BadActivation renders the error page for an invalid activation link, with status 400.
func (s *Site) BadActivation(subject Subject) Page {
	title := "activate.failedTitle"
	if subject == Organization {
		title = "organization.activateFailedTitle"
	}
	return s.badLink(title, newMessage("activate.invalidLink"))
}

// BadConfirmation renders the error page for an invalid confirmation link, with status 400.
func (s *Site) BadConfirmation(subject Subject) Page {
	title := "confirm.failedTitle"
	if subject == Organization {
		title = "organization.confirmFailedTitle"
	}
	return s.badLink(title, newMessage("confirm.invalidLink"))
}

func (s *Site) badLink(title string, message Message) Page {
	text := newMessage("link.useLatest")
	return s.render(Visit{}, pageSpec{
		template: "notice", status: http.StatusBadRequest, title: title, message: message, data: s.withReturnLink(notice{Text: text}),
	})
}
