package accounts

import (
	"bytes"
	"compress/flate"
	"encoding/json"
	"io"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/internal/fault"
)

// storedEmails is the content of the property [directory.Emails]. Nodes often read and cache an
// application's record, so each template is compressed, and is decompressed only when it is needed.
type storedEmails struct {
	// Templates holds the JSON of each template in the DEFLATE format, by language and key. The
	// language of [Branding.Templates] is "".
	Templates map[string]map[email.Key][]byte `json:"templates,omitempty"`
	Links     map[email.Key]string            `json:"links,omitempty"`
}

// TemplatesByLanguage returns the templates of each translation that has any, and b.Templates under
// the tag "".
func (b *Branding) TemplatesByLanguage() map[string]map[email.Key]email.AppTemplate {
	all := map[string]map[email.Key]email.AppTemplate{}
	for tag, translation := range b.Translations {
		if len(translation.Templates) > 0 {
			all[tag] = translation.Templates
		}
	}
	if len(b.Templates) > 0 {
		all[""] = b.Templates
	}
	return all
}

// EncodeEmails returns the value of the property [directory.Emails]. It is "" if b has neither
// templates nor links.
func (b *Branding) EncodeEmails() (string, error) {
	stored := storedEmails{Templates: map[string]map[email.Key][]byte{}, Links: b.Links}
	w, err := flate.NewWriter(io.Discard, flate.DefaultCompression)
	if err != nil {
		return "", err
	}
	for tag, templates := range b.TemplatesByLanguage() {
		stored.Templates[tag] = map[email.Key][]byte{}
		for key, t := range templates {
			var compressed bytes.Buffer
			w.Reset(&compressed)
			if err := json.NewEncoder(w).Encode(t); err != nil {
				return "", err
			}
			if err := w.Close(); err != nil {
				return "", err
			}
			stored.Templates[tag][key] = compressed.Bytes()
		}
	}
	if len(stored.Templates)+len(stored.Links) == 0 {
		return "", nil
	}
	text, err := json.Marshal(stored)
	return string(text), err
}

// decodeProperty decodes a branding property that contains JSON into v, unless it is not set.
func decodeProperty(app *directory.Application, name string, v any) error {
	text := app.BrandingProperty(name)
	if text == "" {
		return nil
	}
	if err := json.Unmarshal([]byte(text), v); err != nil {
		return fault.Wrap(err, fault.Corrupt, "decode property %s of application %s", name, app.ID)
	}
	return nil
}

func decompressTemplate(compressed []byte) (t email.AppTemplate, err error) {
	const maxJSONBytes = 7 * email.MaxAppTemplateBytes // An escape sequence has up to 6 bytes.
	r := io.LimitReader(flate.NewReader(bytes.NewReader(compressed)), maxJSONBytes)
	if err := json.NewDecoder(r).Decode(&t); err != nil {
		return t, fault.Wrap(err, fault.Corrupt, "decode email template")
	}
	return t, nil
}

// addEmails adds the stored templates and links of app to b.
func (b *Branding) addEmails(app *directory.Application) error {
	if !app.HasEmails {
		return decodeProperty(app, directory.EmailTemplates, &b.Templates)
	}
	var stored storedEmails
	if err := decodeProperty(app, directory.Emails, &stored); err != nil {
		return err
	}
	b.Links = stored.Links
	for tag, compressed := range stored.Templates {
		templates := map[email.Key]email.AppTemplate{}
		for key := range compressed {
			t, err := decompressTemplate(compressed[key])
			if err != nil {
				return err
			}
			templates[key] = t
		}
		if tag == "" {
			b.Templates = templates
		} else if translation, exists := b.Translations[tag]; exists {
			translation.Templates = templates
			b.Translations[tag] = translation
		}
	}
	return nil
}
