package accounts

import (
	"context"
	"encoding/json"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// Branding holds the settings with which the emails to an application's users, and the hosted
// pages, name the application and lead back to it.
type Branding struct {
	DisplayName  string                          `json:"displayName,omitempty"`
	ReturnURL    string                          `json:"returnUrl,omitempty"`
	LogoURL      string                          `json:"logoUrl,omitempty"`
	Color        string                          `json:"color,omitempty" doc:"color of buttons, as #rrggbb"`
	Templates    map[email.Key]email.AppTemplate `json:"templates,omitempty" doc:"emails in the default language"`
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
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return locale.Locale{}, err
	}
	catalog, err := app.Catalog()
	if err != nil {
		return locale.Locale{}, err
	}
	return catalog.Select(preferred, c.Req.Header("Accept-Language")), nil
}

// BrandingOf returns the stored branding of an application.
func BrandingOf(app *directory.Application) (Branding, error) {
	b := Branding{DisplayName: app.Branding.Name, ReturnURL: app.BrandingProperty(directory.ReturnURL), LogoURL: app.Branding.LogoURL, Color: app.Branding.Color}
	if text := app.BrandingProperty(directory.EmailTemplates); text != "" {
		if err := json.Unmarshal([]byte(text), &b.Templates); err != nil {
			return b, fault.Wrap(err, fault.Corrupt, "decode email templates of application %s", app.ID)
		}
	}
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
	return b, nil
}

// MayUseTemplates reports whether the operator lets the application's organization choose the
// content of emails, which are sent from the operator's address.
func (s *Accounts) MayUseTemplates(ctx context.Context, app *wire.Application) (bool, error) {
	return s.Directory.IsApproved(ctx, s.Config.TemplateOrganizations, app)
}

// emailBranding returns the branding for an email that the request causes. It is zero for emails to
// administrators and to the operator.
func (c *Call) emailBranding(key email.Key) (email.Branding, error) {
	if c.Req.App == nil || !key.ForAppUsers() {
		return email.Branding{}, nil
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return email.Branding{}, err
	}
	b, err := BrandingOf(app)
	if err != nil {
		return email.Branding{Name: b.DisplayName}, err
	}
	t, customized := b.Templates[key]
	if !customized {
		return email.Branding{Name: b.DisplayName}, nil
	}
	// The operator may have withdrawn the permission after the template was stored.
	allowed, err := c.Accounts.MayUseTemplates(c.Req.Context(), c.Req.App)
	if err != nil {
		return email.Branding{}, err
	}
	if !allowed {
		c.Accounts.Log.Warn("organization is not in mail-template-orgs; using the server's email template", "application", app.ID, "mail", key)
		return email.Branding{Name: b.DisplayName}, nil
	}
	return email.Branding{Name: b.DisplayName, ReturnURL: b.ReturnURL, Template: t}, nil
}
