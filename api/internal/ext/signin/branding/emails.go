package branding

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
)

// Limits on the combined size of the email templates of an application.
const (
	maxTemplatesBytes = 2 << 20
	maxStoredBytes    = 1 << 20 // after compression
)

// checkTemplates validates the templates of all languages.
func checkTemplates(b *accounts.Branding) error {
	all := b.TemplatesByLanguage()
	size := 0
	for _, tag := range slices.Sorted(maps.Keys(all)) {
		for _, key := range slices.Sorted(maps.Keys(all[tag])) {
			path := "templates." + string(key)
			if tag != "" {
				path = "translations." + tag + "." + path
			}
			t := all[tag][key]
			size += len(t.Subject) + len(t.Text) + len(t.HTML)
			if size > maxTemplatesBytes {
				return at(path, accounts.BadRequest("the templates of all languages must be at most %d bytes long in total", maxTemplatesBytes))
			}
			branding := email.Branding{Name: b.DisplayName, ReturnURL: b.ReturnURL, Template: t, LinkURL: b.Links[key]}
			if err := branding.Check(key); err != nil {
				return at(path, err)
			}
			if t == (email.AppTemplate{}) {
				return at(path, accounts.BadRequest("subject and text are required"))
			}
			_, hasDefault := b.Templates[key]
			if hasDefault && tag == cmp.Or(b.Language, locale.BuiltIn) {
				return at(path, accounts.BadRequest("branding.templates already has this email in the default language; remove one of them, or change branding.language"))
			}
		}
	}
	return nil
}

// CheckLinks returns an IllegalArgument error unless allow permits each of the links of b.
func CheckLinks(b *accounts.Branding, allow redirect.Allow) error {
	for _, key := range slices.Sorted(maps.Keys(b.Links)) {
		path := "links." + string(key)
		if err := email.CheckLinkKey(key); err != nil {
			return at(path, err)
		}
		if _, err := redirect.Parse(b.Links[key], allow); err != nil {
			problem := strings.TrimPrefix(fault.ClientError(err).Message, "redirect_uri ")
			return at(path, accounts.BadRequest("must be one of the application's redirect URIs (auth.redirectUris): the URI %s", problem))
		}
	}
	return nil
}

// encodeEmails returns the properties that store the templates and links of b.
func encodeEmails(ctx context.Context, s *accounts.Accounts, app *directory.Application, b *accounts.Branding) (map[string]string, error) {
	text, err := b.EncodeEmails()
	if err != nil {
		return nil, err
	}
	if len(text) > maxStoredBytes {
		return nil, accounts.BadRequest("branding.templates: must be at most %d bytes long in total after compression (got %d); link to images instead of embedding them", maxStoredBytes, len(text))
	}
	if text != "" {
		allowed, err := s.MayUseTemplates(ctx, &app.Application)
		if err != nil {
			return nil, err
		}
		if !allowed {
			return nil, fault.New(fault.ForbiddenOperation, "branding.templates: organization %s may not use its own email templates or links; the operator must add it to the setting mail-template-orgs", app.OrganizationName)
		}
	}
	return map[string]string{directory.Emails: text, directory.EmailTemplates: ""}, nil
}
