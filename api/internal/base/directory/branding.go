package directory

import (
	"encoding/json"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/locale"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// These properties of an application record hold its branding. They are server properties, so they
// are neither returned with the application entity nor writable through it.
const (
	DisplayName    = serverPrefix + "branding.name"
	ReturnURL      = serverPrefix + "branding.url"
	LogoURL        = serverPrefix + "branding.logo"
	Color          = serverPrefix + "branding.color"
	EmailTemplates = serverPrefix + "branding.templates" // templates that release 0.4 stored; a string that contains a JSON object
	Emails         = serverPrefix + "branding.emails"    // templates and links since protocol 14; likewise
	Language       = serverPrefix + "branding.language"
	Messages       = serverPrefix + "branding.messages" // a string that contains a JSON object with a member for each translation
)

// BrandingProperty returns the value of one of these properties, or "" if it is not set.
func (a *Application) BrandingProperty(name string) string {
	if a.properties == nil {
		return ""
	}
	return text(a.properties, name)
}

// TranslatedMessages decodes the text of the hosted pages, by language and key. The result has an
// entry for each translation, even if that has no messages.
func (a *Application) TranslatedMessages() (map[string]map[string]string, error) {
	text := a.BrandingProperty(Messages)
	if text == "" {
		return nil, nil
	}
	var messages map[string]map[string]string
	if err := json.Unmarshal([]byte(text), &messages); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "decode translations of application %s", a.ID)
	}
	return messages, nil
}

// lazyCatalog returns the value for [Application.Catalog].
func lazyCatalog(a *Application) func() (*locale.Catalog, error) {
	return sync.OnceValues(func() (*locale.Catalog, error) {
		messages, err := a.TranslatedMessages()
		if err != nil {
			return nil, err
		}
		return locale.NewCatalog(a.BrandingProperty(Language), messages), nil
	})
}

// brandingOf returns the branding of the hosted pages. Without a return URL, they lead back to the
// site of a redirect URI.
func brandingOf(v *record) wire.Branding {
	b := wire.Branding{Name: text(v, DisplayName), HomeURL: text(v, ReturnURL), LogoURL: text(v, LogoURL), Color: text(v, Color)}
	if list := lookup(v, RedirectURIs); b.HomeURL == "" && list != nil {
		allow, _ := ParseRedirects(list) // An invalid list has no site.
		b.HomeURL = allow.Site()
	}
	return b
}
