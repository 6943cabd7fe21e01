package provider

import (
	"encoding/json"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// maxContentValue is the maximum size of a property of a [Content] as submitted, in bytes. It
// leaves room for escapes in the largest payload that any push service accepts.
const maxContentValue = 32 << 10

// reservedDataKeys lists the keys that a push service would not pass to the app, in addition to
// those that start with one of reservedDataPrefixes.
var (
	reservedDataKeys     = []string{"", "aps", "_apns", "from", "gcm", "message_type", "notification", "collapse_key"}
	reservedDataPrefixes = []string{"google.", "gcm."}
)

// Content is a message that every provider can show. It has a title, a body or both.
type Content struct {
	Title string          `json:"title,omitempty"`
	Body  string          `json:"body,omitempty"`
	URL   string          `json:"url,omitempty"`  // absolute URL, or a path that starts with a slash
	Data  json.RawMessage `json:"data,omitempty"` // compact JSON object
}

// ParseContent returns the content in the properties of a notification, or an IllegalArgument
// error. The result does not alias the argument.
func ParseContent(notification []byte) (*Content, error) {
	c := &Content{}
	for _, field := range []struct {
		name string
		text *string
	}{{"title", &c.Title}, {"body", &c.Body}, {"url", &c.URL}} {
		value, err := contentValue(notification, field.name)
		if err != nil {
			return nil, err
		}
		text, isText := JSONString(value)
		if value != nil && !isText {
			return nil, fault.New(fault.IllegalArgument, "property %q must be a string", field.name).WithProperty(field.name)
		}
		*field.text = text
	}
	if strings.TrimSpace(c.Title+c.Body) == "" {
		return nil, fault.New(fault.IllegalArgument, `notification must have a "title" or a "body" that is not empty, or "payloads"`)
	}
	if err := checkURL(c.URL); err != nil {
		return nil, err
	}
	data, err := contentValue(notification, "data")
	if err != nil {
		return c, err
	}
	if data == nil {
		return c, nil
	}
	return c, c.setData(data)
}

// contentValue returns the value of a property, or nil if it is absent or null.
func contentValue(notification []byte, name string) ([]byte, error) {
	m, _ := jsontext.Find(notification, name)
	if len(m.Value) > maxContentValue {
		return nil, fault.New(fault.IllegalArgument, "property %q is too long for a push notification (got %d bytes)", name, len(m.Value)).WithProperty(name)
	}
	if string(m.Value) == "null" {
		return nil, nil
	}
	return m.Value, nil
}

// checkURL rejects a URL that an app cannot open, or that would run a script or open a local file.
func checkURL(text string) error {
	if text == "" {
		return nil
	}
	invalid := fault.New(fault.IllegalArgument, `property "url" must be a web address, a link to an app, or a path that starts with "/" (got %.100q)`, text).WithProperty("url")
	u, err := url.Parse(text)
	if err != nil {
		return invalid
	}
	if slices.Contains([]string{"javascript", "vbscript", "data", "blob", "file"}, u.Scheme) {
		return invalid
	}
	if u.Scheme != "" {
		return nil
	}
	// A browser reads "//host" and "/\host" as the address of another site.
	if text[0] != '/' || strings.HasPrefix(text, "//") || strings.HasPrefix(text, `/\`) {
		return invalid
	}
	return nil
}

func (c *Content) setData(data []byte) error {
	if !IsObject(data) {
		return fault.New(fault.IllegalArgument, `property "data" must be a JSON object`).WithProperty("data")
	}
	members, err := Members(data)
	if err != nil {
		return fault.Wrap(err, fault.IllegalArgument, `property "data" is not valid JSON`)
	}
	for _, m := range members {
		if m.Name == "url" {
			return fault.New(fault.IllegalArgument, `property "data" must not contain "url"; set the "url" of the notification instead`).WithProperty("data")
		}
		hasPrefix := func(prefix string) bool { return strings.HasPrefix(m.Name, prefix) }
		if slices.Contains(reservedDataKeys, m.Name) || slices.ContainsFunc(reservedDataPrefixes, hasPrefix) {
			return fault.New(fault.IllegalArgument, `property "data" must not contain %.100q, which a push service reserves; rename that key`, m.Name).WithProperty("data")
		}
	}
	if len(members) > 0 {
		c.Data = Object(members)
	}
	return nil
}

// Text returns the title and the body as a JSON object.
func (c *Content) Text() json.RawMessage { return Marshal(Content{Title: c.Title, Body: c.Body}) }

// AppData returns the members of the data and the URL, which a native app receives side by side.
func (c *Content) AppData() jsontext.Fields {
	members, _ := jsontext.ParseFields(c.Data) // There are none if there is no data.
	if c.URL != "" {
		members = append(members, jsontext.Field{Name: "url", Value: Marshal(c.URL)})
	}
	return members
}
