package directory

import (
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// These properties of an application record hold its branding. They are server properties, so they
// are neither returned with the application entity nor writable through it.
const (
	DisplayName    = serverPrefix + "branding.name"
	ReturnURL      = serverPrefix + "branding.url"
	LogoURL        = serverPrefix + "branding.logo"
	Color          = serverPrefix + "branding.color"
	EmailTemplates = serverPrefix + "branding.templates" // a string that contains a JSON object
)

// BrandingProperty returns the value of one of these properties, or "" if it is not set.
func (a *Application) BrandingProperty(name string) string {
	text, _ := jsontext.FindText(a.Record.JSON, name)
	return text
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
