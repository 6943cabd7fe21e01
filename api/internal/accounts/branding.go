package accounts

import (
	"context"
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/email"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

// MaxBrandingBytes is the maximum combined size of the email templates of an application.
const MaxBrandingBytes = 96 << 10

// Branding holds the settings with which the emails to an application's users, and the hosted
// pages, name the application and lead back to it.
type Branding struct {
	DisplayName string                          `json:"displayName,omitempty"`
	ReturnURL   string                          `json:"returnUrl,omitempty"`
	Templates   map[email.Key]email.AppTemplate `json:"templates,omitempty"`
}

// BrandingOf returns the stored branding of an application.
func BrandingOf(app *directory.Application) (Branding, error) {
	b := Branding{DisplayName: app.DisplayName, ReturnURL: app.ReturnURL}
	if text := app.EmailTemplates(); text != "" {
		if err := json.Unmarshal([]byte(text), &b.Templates); err != nil {
			return b, fault.Wrap(err, fault.Corrupt, "decode email templates of application %s", app.ID)
		}
	}
	return b, nil
}

// check validates b. The message of an error starts with the path of the invalid setting.
func (b *Branding) check() error {
	at := func(path string, err error) error {
		return fault.New(fault.IllegalArgument, "branding.%.100s: %s", path, fault.ClientError(err).Message)
	}
	if err := email.CheckDisplayName(b.DisplayName); err != nil {
		return at("displayName", err)
	}
	if err := email.CheckReturnURL(b.ReturnURL); err != nil {
		return at("returnUrl", err)
	}
	size := 0
	for _, key := range slices.Sorted(maps.Keys(b.Templates)) {
		t := b.Templates[key]
		err := (&email.Branding{Name: b.DisplayName, ReturnURL: b.ReturnURL, Template: t}).Check(key)
		if err == nil && t == (email.AppTemplate{}) {
			err = fault.New(fault.IllegalArgument, "subject and text are required")
		}
		if err != nil {
			return at("templates."+string(key), err)
		}
		size += len(t.Subject) + len(t.Text) + len(t.HTML)
	}
	if size > MaxBrandingBytes {
		return fault.New(fault.IllegalArgument, "branding.templates: must be at most %d bytes long in total (got %d)", MaxBrandingBytes, size)
	}
	return nil
}

// BrandingPatch validates b and returns the patch that replaces the branding in an application's
// record. It returns an IllegalArgument error if b is invalid, and a ForbiddenOperation error if b
// has templates but the organization may not use any.
func (s *Accounts) BrandingPatch(ctx context.Context, app *wire.Application, b *Branding) (directory.Fields, error) {
	if err := b.check(); err != nil {
		return nil, err
	}
	var templates strings.Builder
	if len(b.Templates) > 0 {
		allowed, err := s.mayUseTemplates(ctx, app)
		if err != nil {
			return nil, err
		}
		if !allowed {
			return nil, fault.New(fault.ForbiddenOperation, "branding.templates: organization %s may not use its own email templates; the operator must add it to the setting mail-template-orgs", app.OrganizationName)
		}
		encoder := json.NewEncoder(&templates)
		encoder.SetEscapeHTML(false)
		if err := encoder.Encode(b.Templates); err != nil {
			return nil, err
		}
	}
	patch := directory.Fields{}
	for name, value := range map[string]string{directory.DisplayName: b.DisplayName, directory.ReturnURL: b.ReturnURL, directory.EmailTemplates: templates.String()} {
		if patch[name] = json.RawMessage("null"); value != "" {
			patch[name] = jsontext.AppendString(nil, value)
		}
	}
	return patch, nil
}

// mayUseTemplates reports whether the operator lets the application's organization choose the
// content of emails, which are sent from the operator's address.
func (s *Accounts) mayUseTemplates(ctx context.Context, app *wire.Application) (bool, error) {
	if len(s.Config.TemplateOrganizations) == 0 {
		first, err := s.dir.FirstOrganization(ctx)
		return first == app.Organization, err
	}
	return slices.ContainsFunc(s.Config.TemplateOrganizations, func(org string) bool {
		return org == "*" || keys.SameFold(org, app.OrganizationName) || strings.EqualFold(org, app.Organization.String())
	}), nil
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
	t, customized := b.Templates[key]
	if err != nil || !customized {
		return email.Branding{Name: b.DisplayName}, err
	}
	// The operator may have withdrawn the permission after the template was stored.
	allowed, err := c.accounts.mayUseTemplates(c.Req.Context(), c.Req.App)
	if err != nil {
		return email.Branding{}, err
	}
	if !allowed {
		c.accounts.log.Warn("organization is not in mail-template-orgs; using the server's email template", "application", app.ID, "mail", key)
		return email.Branding{Name: b.DisplayName}, nil
	}
	return email.Branding{Name: b.DisplayName, ReturnURL: b.ReturnURL, Template: t}, nil
}
