package branding

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// MaxBrandingBytes is the maximum combined size of the email templates of an application.
const MaxBrandingBytes = 96 << 10

// Limits on the translations of an application.
const (
	maxLanguages     = 50
	maxMessagesBytes = 256 << 10 // encoded size of the messages of all languages
)

var (
	// logoOrigin matches a URL whose origin is safe to insert into a content security policy.
	logoOrigin = regexp.MustCompile(`^https?://[a-zA-Z0-9.-]+(:\d+)?/`)
	hexColor   = regexp.MustCompile(`^#[0-9a-fA-F]{6}$`)
)

// check validates b. The message of an error starts with the path of the invalid setting.
func check(b *accounts.Branding) error {
	at := func(path string, err error) error {
		return fault.New(fault.IllegalArgument, "branding.%.100s: %s", path, fault.ClientError(err).Message)
	}
	if err := email.CheckDisplayName(b.DisplayName); err != nil {
		return at("displayName", err)
	}
	if err := email.CheckReturnURL(b.ReturnURL); err != nil {
		return at("returnUrl", err)
	}
	if b.LogoURL != "" && (email.CheckReturnURL(b.LogoURL) != nil || !logoOrigin.MatchString(b.LogoURL)) {
		return at("logoUrl", accounts.BadRequest("must be the https URL of an image, or an http URL on localhost, of at most %d ASCII characters", email.MaxReturnURLBytes))
	}
	if b.Color != "" && !hexColor.MatchString(b.Color) {
		return at("color", accounts.BadRequest("must have the form #rrggbb (got %.20q)", b.Color))
	}
	if b.Language != "" {
		if err := locale.CheckTag(b.Language); err != nil {
			return at("language", err)
		}
	}
	if len(b.Translations) > maxLanguages {
		return at("translations", accounts.BadRequest("must have at most %d languages", maxLanguages))
	}
	for _, tag := range slices.Sorted(maps.Keys(b.Translations)) {
		if err := locale.CheckTag(tag); err != nil {
			return at("translations."+tag, err)
		}
		if key, err := checkMessages(b.Translations[tag].Messages); err != nil {
			return at("translations."+tag+".messages."+key, err)
		}
	}
	size := 0
	for _, key := range slices.Sorted(maps.Keys(b.Templates)) {
		t := b.Templates[key]
		branding := email.Branding{Name: b.DisplayName, ReturnURL: b.ReturnURL, Template: t}
		if err := branding.Check(key); err != nil {
			return at("templates."+string(key), err)
		}
		if t == (email.AppTemplate{}) {
			return at("templates."+string(key), fault.New(fault.IllegalArgument, "subject and text are required"))
		}
		size += len(t.Subject) + len(t.Text) + len(t.HTML)
	}
	if size > MaxBrandingBytes {
		return fault.New(fault.IllegalArgument, "branding.templates: must be at most %d bytes long in total (got %d)", MaxBrandingBytes, size)
	}
	return nil
}

// encodeMessages returns the value of the property [directory.Messages].
func encodeMessages(b *accounts.Branding) (string, error) {
	if len(b.Translations) == 0 {
		return "", nil
	}
	messages := map[string]map[string]string{}
	for tag, translation := range b.Translations {
		messages[tag] = translation.Messages
	}
	text, err := json.Marshal(messages)
	if err != nil {
		return "", err
	}
	if len(text) > maxMessagesBytes {
		return "", accounts.BadRequest("branding.translations: messages must be at most %d bytes long in total (got %d)", maxMessagesBytes, len(text))
	}
	return string(text), nil
}

// Patch validates b and returns the patch that replaces the branding in an application's
// record. It returns an IllegalArgument error if b is invalid, and a ForbiddenOperation error if b
// has templates but the organization may not use any.
func Patch(ctx context.Context, s *accounts.Accounts, app *wire.Application, b *accounts.Branding) (directory.Fields, error) {
	if err := check(b); err != nil {
		return nil, err
	}
	var templates strings.Builder
	if len(b.Templates) > 0 {
		allowed, err := s.MayUseTemplates(ctx, app)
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
	messages, err := encodeMessages(b)
	if err != nil {
		return nil, err
	}
	patch := directory.Fields{}
	for name, value := range map[string]string{
		directory.DisplayName: b.DisplayName, directory.ReturnURL: b.ReturnURL, directory.LogoURL: b.LogoURL, directory.Color: b.Color,
		directory.EmailTemplates: templates.String(), directory.Language: b.Language, directory.Messages: messages,
	} {
		patch[name] = json.RawMessage("null")
		if value != "" {
			patch[name] = jsontext.AppendString(nil, value)
		}
	}
	return patch, nil
}
