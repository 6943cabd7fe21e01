package branding

import (
	"context"
	"encoding/json"
	"maps"
	"regexp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// MaxBytes is the maximum size of a branding as JSON.
const MaxBytes = 3 << 20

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

// at adds the path of a setting to a client error.
func at(path string, err error) error {
	return fault.New(fault.IllegalArgument, "branding.%.150s: %s", path, fault.ClientError(err).Message)
}

// check validates b. The message of an error starts with the path of the invalid setting.
func check(b *accounts.Branding) error {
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
	return checkTemplates(b)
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

// Patch validates b, except as [CheckLinks] does, and returns the patch that replaces the branding
// in an application's record. It returns an IllegalArgument error if b is invalid, and a
// ForbiddenOperation error if b has templates or links but the organization may not use any.
func Patch(ctx context.Context, s *accounts.Accounts, app *directory.Application, b *accounts.Branding) (directory.Fields, error) {
	if err := check(b); err != nil {
		return nil, err
	}
	values, err := encodeEmails(ctx, s, app, b)
	if err != nil {
		return nil, err
	}
	messages, err := encodeMessages(b)
	if err != nil {
		return nil, err
	}
	maps.Copy(values, map[string]string{
		directory.DisplayName: b.DisplayName, directory.ReturnURL: b.ReturnURL, directory.LogoURL: b.LogoURL, directory.Color: b.Color,
		directory.Language: b.Language, directory.Messages: messages,
	})
	patch := directory.Fields{}
	for name, value := range values {
		patch[name] = json.RawMessage("null")
		if value != "" {
			patch[name] = jsontext.AppendString(nil, value)
		}
	}
	return patch, nil
}
