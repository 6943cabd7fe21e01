package accounts

import (
	"cmp"
	"context"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
)

// brand adapts an email to the request's application and to its first recipient. It does not change
// emails to administrators and to the operator.
func (o *Outbox) brand(m *Mail) error {
	c := o.Call
	key := email.Key(m.Key)
	if c.Req.App == nil || !key.ForAppUsers() {
		return nil
	}
	app, err := c.Directory.ApplicationByID(c.Req.Context(), c.Req.App.ID)
	if err != nil {
		return err
	}
	if !app.HasEmails {
		m.Branding, err = c.Accounts.embeddedBranding(c.Req.Context(), app, key)
		return err
	}
	catalog, err := app.Catalog()
	if err != nil {
		return err
	}
	m.Audience.App = app.ID
	preferences := make([]string, 0, 2)
	if user := m.To[0].user; user != nil {
		preferences = append(preferences, user.Language)
		if m.To[0].greeted {
			m.Audience.UserName = displayName(user)
		}
	}
	// The browser of an administrator does not reveal the language of the recipient.
	if !o.byAdministrator && c.AdminEvidence() == 0 {
		preferences = append(preferences, c.Req.Header("Accept-Language"))
	}
	m.Audience.Language = catalog.Select(preferences...).Tag()
	return nil
}

// embeddedBranding returns the branding that is stored in the task of an email, for an application
// without the property [directory.Emails]. It has the templates that release 0.4 stored.
func (s *Accounts) embeddedBranding(ctx context.Context, app *directory.Application, key email.Key) (email.Branding, error) {
	b := email.Branding{Name: app.Branding.Name}
	var templates map[email.Key]email.AppTemplate
	if err := decodeProperty(app, directory.EmailTemplates, &templates); err != nil {
		return b, err
	}
	t, customized := templates[key]
	if !customized {
		return b, nil
	}
	allowed, err := s.mayStillCustomize(ctx, app, key)
	if allowed {
		b.ReturnURL = app.BrandingProperty(directory.ReturnURL)
		b.Template = t
	}
	return b, err
}

// mayStillCustomize is like [Accounts.MayUseTemplates], but logs a denial. The operator may have
// withdrawn the permission after a template was stored.
func (s *Accounts) mayStillCustomize(ctx context.Context, app *directory.Application, key email.Key) (bool, error) {
	allowed, err := s.MayUseTemplates(ctx, &app.Application)
	if err != nil {
		return false, err
	}
	if !allowed {
		s.Log.Warn("organization is not in mail-template-orgs; using the server's email template", "application", app.ID, "mail", key)
	}
	return allowed, nil
}

// DeliveryBranding returns the branding for a queued email that has an [email.Audience]. It uses
// the application's current settings, so a token is never sent to a redirect URI that was removed
// while the email waited. The branding of a deleted application is zero.
func (s *Accounts) DeliveryBranding(ctx context.Context, m *email.Message) (email.Branding, error) {
	app, err := s.Directory.ApplicationByID(ctx, m.Audience.App)
	if fault.Is(err, fault.OrganizationApplicationNotFound) {
		return email.Branding{}, nil
	}
	if err != nil {
		return email.Branding{}, err
	}
	b := email.Branding{Name: app.Branding.Name}
	var stored storedEmails
	if err := decodeProperty(app, directory.Emails, &stored); err != nil {
		return b, err
	}
	template, tag, err := selectTemplate(app, &stored, m)
	if err != nil {
		return b, err
	}
	if template == nil && stored.Links[m.Key] == "" {
		return b, nil
	}
	allowed, err := s.mayStillCustomize(ctx, app, m.Key)
	if err != nil {
		return b, err
	}
	if !allowed {
		return b, nil
	}
	b.LinkURL, err = s.registeredLink(app, m.Key, stored.Links[m.Key])
	if err != nil {
		return b, err
	}
	if template == nil {
		return b, nil
	}
	b.ReturnURL = app.BrandingProperty(directory.ReturnURL)
	b.Language = tag
	if change := m.Variables[email.ChangeVariable]; change != "" {
		catalog, err := app.Catalog()
		if err != nil {
			return b, err
		}
		b.Change = pages.TranslateChange(catalog.Select(tag), change)
	}
	b.Template, err = decompressTemplate(template)
	return b, err
}

// selectTemplate returns the compressed template for an email and the tag of its language, or nil.
func selectTemplate(app *directory.Application, stored *storedEmails, m *email.Message) (template []byte, tag string, err error) {
	catalog, err := app.Catalog()
	if err != nil {
		return nil, "", err
	}
	defaultTag := cmp.Or(app.BrandingProperty(directory.Language), locale.BuiltIn)
	for _, tag := range catalog.Select(m.Audience.Language).Fallbacks() {
		template = stored.Templates[tag][m.Key]
		if template == nil && tag == defaultTag {
			template = stored.Templates[""][m.Key]
		}
		if template != nil {
			return template, tag, nil
		}
	}
	return nil, "", nil
}

// registeredLink returns uri if it is one of the application's redirect URIs, and otherwise "".
func (s *Accounts) registeredLink(app *directory.Application, key email.Key, uri string) (string, error) {
	if uri == "" {
		return "", nil
	}
	allow, err := app.Redirects()
	if err != nil {
		return "", err
	}
	if _, err := redirect.Parse(uri, allow); err != nil {
		s.Log.Warn("email link is no longer a redirect URI; using the default link", "application", app.ID, "mail", key, "error", err)
		uri = ""
	}
	return uri, nil
}
