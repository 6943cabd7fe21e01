package wns

import (
	"bytes"
	"encoding/json"
	"encoding/xml"
	"errors"
	"io"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
)

// maxPartSize is the maximum size of one part of a payload, in bytes.
const maxPartSize = 5000

// glyphs lists the valid non-numeric badge values.
var glyphs = []string{
	"none", "activity", "alarm", "alert", "attention", "available", "away", "busy", "error", "newMessage", "paused", "playing", "unavailable",
}

// part is a single WNS notification within a payload.
type part struct {
	kind string // "toast", "badge", "tile" or "raw"
	body []byte
}

type payload struct {
	receipt json.RawMessage
	parts   []part
	// badRaw is set if the payload has a "raw" property whose value is not a string. Sending such a
	// payload always fails.
	badRaw bool
}

// Receipt returns the payload as submitted by the client, in the form of a JSON object.
func (p *payload) Receipt() json.RawMessage { return p.receipt }

// Compose returns a toast. The app receives its data as a JSON object in the launch argument.
func (p *Provider) Compose(c *provider.Content) json.RawMessage {
	var text strings.Builder
	text.WriteString("<toast")
	if data := c.AppData(); len(data) > 0 {
		text.WriteString(` launch="` + escapeXML(string(provider.Object(data))) + `"`)
	}
	text.WriteString(`><visual><binding template="ToastGeneric">`)
	for _, line := range []string{c.Title, c.Body} {
		if line != "" {
			text.WriteString("<text>" + escapeXML(line) + "</text>")
		}
	}
	text.WriteString("</binding></visual></toast>")
	return provider.Marshal(map[string]string{"toast": text.String()})
}

// Translate builds a WNS payload from a string, which is sent as a toast, or from an object with
// toast, badge, tile or raw members.
func (p *Provider) Translate(_ provider.Notifier, raw json.RawMessage) (provider.Payload, error) {
	if err := provider.CheckRawPayload(raw); err != nil {
		return nil, err
	}
	var members jsontext.Fields
	if _, ok := provider.JSONString(raw); ok {
		members = jsontext.Fields{{Name: "toast", Value: bytes.TrimSpace(raw)}}
	} else if !provider.IsObject(raw) {
		return nil, fault.New(fault.IllegalArgument, "windows payload must be a string or an object")
	} else {
		var err error
		if members, err = provider.Members(raw); err != nil {
			return nil, fault.New(fault.IllegalArgument, "windows payload is not a valid JSON object")
		}
	}
	out := &payload{receipt: provider.Object(members)}
	for _, known := range []struct {
		kind string
		make func(json.RawMessage) ([]byte, error)
	}{{"toast", toast}, {"badge", badge}, {"tile", tile}, {"raw", rawText}} {
		value := members.Get(known.kind)
		if value == nil || string(value) == "null" {
			continue
		}
		if _, ok := provider.JSONString(value); known.kind == "raw" && !ok {
			out.badRaw = true
			continue
		}
		body, err := known.make(value)
		if err != nil {
			return nil, err
		}
		if len(body) > maxPartSize {
			return nil, fault.New(fault.IllegalArgument, "%s in windows payload is %d bytes, which exceeds the limit of %d", known.kind, len(body), maxPartSize)
		}
		out.parts = append(out.parts, part{known.kind, body})
	}
	if len(out.parts) == 0 && !out.badRaw {
		return nil, fault.New(fault.IllegalArgument, "windows payload must contain toast, badge, tile or raw")
	}
	return out, nil
}

func toast(value json.RawMessage) ([]byte, error) {
	text, ok := provider.JSONString(value)
	if !ok {
		return nil, fault.New(fault.IllegalArgument, "toast in windows payload must be a string")
	}
	if strings.HasPrefix(text, "<") {
		return validateXML(text, "toast")
	}
	return []byte(`<toast><visual><binding template="ToastText01"><text id="1">` + escapeXML(text) + `</text></binding></visual></toast>`), nil
}

func badge(value json.RawMessage) ([]byte, error) {
	text, ok := provider.JSONString(value)
	if !ok {
		text = string(value)
	}
	if n, err := strconv.ParseUint(text, 10, 31); err == nil {
		text = strconv.FormatUint(n, 10)
	} else if !ok || !slices.Contains(glyphs, text) {
		return nil, fault.New(fault.IllegalArgument, "badge in windows payload must be a non-negative number or one of %s", strings.Join(glyphs, ", "))
	}
	return []byte(`<badge value="` + text + `"/>`), nil
}

func tile(value json.RawMessage) ([]byte, error) {
	text, ok := provider.JSONString(value)
	if !ok {
		return nil, fault.New(fault.IllegalArgument, "tile in windows payload must be an XML string")
	}
	return validateXML(text, "tile")
}

func rawText(value json.RawMessage) ([]byte, error) {
	text, _ := provider.JSONString(value)
	return []byte(text), nil
}

// escapeXML escapes text for use in XML, replacing characters that XML does not allow.
func escapeXML(text string) string {
	var out strings.Builder
	_ = xml.EscapeText(&out, []byte(text)) // Writes to a strings.Builder never fail.
	return out.String()
}

// validateXML checks that text is a single well-formed XML element with the given name, and returns
// it as bytes.
func validateXML(text, name string) ([]byte, error) {
	errInvalid := fault.New(fault.IllegalArgument, "%s in windows payload must be a well-formed <%s> XML element", name, name)
	if len(text) > maxPartSize {
		return []byte(text), nil // Do not parse oversized XML. The caller rejects it because of its size.
	}
	d := xml.NewDecoder(strings.NewReader(text))
	depth, roots := 0, 0
	for {
		token, err := d.Token()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, errInvalid
		}
		switch t := token.(type) {
		case xml.StartElement:
			if depth == 0 {
				roots++
				if roots > 1 || t.Name.Local != name {
					return nil, errInvalid
				}
			}
			depth++
		case xml.EndElement:
			depth--
		case xml.Directive:
			return nil, errInvalid
		}
	}
	if roots != 1 {
		return nil, errInvalid
	}
	return []byte(text), nil
}
