package directory

import "github.com/trellisdb/trellis/internal/jsontext"

// These properties of an application record hold its branding. They are server properties, so they
// are neither returned with the application entity nor writable through it.
const (
	DisplayName    = serverPrefix + "branding.name"
	ReturnURL      = serverPrefix + "branding.url"
	EmailTemplates = serverPrefix + "branding.templates" // a string that contains a JSON object
)

// EmailTemplates returns the JSON object with the application's email templates, or "" if it has
// none.
func (a *Application) EmailTemplates() string {
	text, _ := jsontext.FindText(a.Record.JSON, EmailTemplates)
	return text
}
