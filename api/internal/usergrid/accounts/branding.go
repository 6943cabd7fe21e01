package accounts

import (
	"context"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage/entity"
)

// Branding holds the settings with which the emails to an application's users, and the hosted
// pages, name the application and lead back to it.
type Branding struct {
	DisplayName  string                          `json:"displayName,omitempty"`
	ReturnURL    string                          `json:"returnUrl,omitempty"`
	LogoURL      string                          `json:"logoUrl,omitempty"`
	Color        string                          `json:"color,omitempty" doc:"color of buttons, as #rrggbb"`
	Templates    map[email.Key]email.AppTemplate `json:"templates,omitempty" doc:"emails in the default language"`
	Links        map[email.Key]string            `json:"links,omitempty" doc:"redirect URI to which the link of an email leads"`
	Language     string                          `json:"language,omitempty" doc:"default language, as a BCP 47 tag; absent means en"`
	Translations map[string]Translation          `json:"translations,omitempty" doc:"by BCP 47 tag"`
}

// Translation holds an application's text in one language.
type Translation struct {
	Templates map[email.Key]email.AppTemplate `json:"templates,omitempty"`
	Messages  map[string]string               `json:"messages,omitempty" doc:"text of the hosted pages, by key"`
}

// Locale selects one of the application's languages: by preferred, which is a user's
// [directory.Account.Language] or empty, then by the request's Accept-Language header, and then the
// default. It returns the zero Locale for a request without an application.
func (c *Call) Locale(preferred string) (locale.Locale, error) {
	if c.Req.App == nil {
		return locale.Locale{}, nil
	}
	return c.Accounts.localeOf(c.Req.Context(), c.Req.App.ID, preferred, c.Req.Header("Accept-Language"))
}

// localeOf selects one of an application's languages; see [locale.Catalog.Select].
func (s *Accounts) localeOf(ctx context.Context, id entity.ID, preferences ...string) (locale.Locale, error) {
	app, err := s.Directory.ApplicationByID(ctx, id)
	if err != nil {
		return locale.Locale{}, err
	}
	catalog, err := app.Catalog()
	if err != nil {
		return locale.Locale{}, err
	}
	return catalog.Select(preferences...), nil
}

// BrandingOf returns the stored branding of an application.
func BrandingOf(app *directory.Application) (Branding, error) {
	b := Branding{DisplayName: app.Branding.Name, ReturnURL: app.BrandingProperty(directory.ReturnURL), LogoURL: app.Branding.LogoURL, Color: app.Branding.Color}
	b.Language = app.BrandingProperty(directory.Language)
	messages, err := app.TranslatedMessages()
	if err != nil {
		return b, err
	}
	if len(messages) > 0 {
		b.Translations = map[string]Translation{}
	}
	for tag := range messages {
		b.Translations[tag] = Translation{Messages: messages[tag]}
	}
	err = b.addEmails(app)
	return b, err
}

// MayUseTemplates reports whether the operator lets the application's organization choose the
// content of emails, which are sent from the operator's address.
func (s *Accounts) MayUseTemplates(ctx context.Context, app *wire.Application) (bool, error) {
	return s.Directory.IsApproved(ctx, s.Config.TemplateOrganizations, app)
}
