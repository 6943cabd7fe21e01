package fcm

import (
	"encoding/json"
	"math"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
)

const (
	maxPayload = 4096
	maxTTL     = 2_419_200 // four weeks, in seconds
)

// payload is a notification payload translated for FCM. If the client supplied a complete v1 API
// message, only the receipt and message fields are used.
type payload struct {
	receipt json.RawMessage

	message jsontext.Fields // complete v1 API message, without the device token

	// notification is the text to display to the user. It is set only for an FCM notification
	// message, not for a data message.
	notification   string
	isNotification bool
	data           jsontext.Fields // key-value pairs of the client's data object, with the values unconverted
	// time to live, in seconds; -1 means that it is derived from the message's expiration time
	ttl         int64
	priority    string // "high" or "normal"; if empty, derived from the message's priority
	collapseKey string
}

// Receipt returns the payload as submitted by the client, in the form of a JSON object.
func (p *payload) Receipt() json.RawMessage { return p.receipt }

// Compose returns a notification message, which the Firebase SDK shows on Android, on iOS and in a
// browser.
func (p *Provider) Compose(c *provider.Content) json.RawMessage {
	message := jsontext.Fields{{Name: "notification", Value: c.Text()}}
	if data := c.AppData(); len(data) > 0 {
		message = append(message, jsontext.Field{Name: "data", Value: provider.Object(asStrings(data))})
	}
	message = withDefault(message, []string{"apns", "payload", "aps", "sound"}, provider.Marshal("default"))
	if strings.HasPrefix(c.URL, "https://") { // FCM rejects any other link.
		message = withDefault(message, []string{"webpush", "fcm_options", "link"}, provider.Marshal(c.URL))
	}
	return provider.Object(jsontext.Fields{{Name: "message", Value: provider.Object(message)}})
}

// Translate builds an FCM payload from a string, a data object, or a complete v1 API message.
func (p *Provider) Translate(n provider.Notifier, raw json.RawMessage) (provider.Payload, error) {
	if err := provider.CheckRawPayload(raw); err != nil {
		return nil, err
	}
	if text, ok := provider.JSONString(raw); ok {
		return fromText(text, n.Text("stringPayloadAs") == "notification")
	}
	if !provider.IsObject(raw) {
		return nil, fault.New(fault.IllegalArgument, "google payload must be a string or an object")
	}
	members, err := provider.Members(raw)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "google payload is not a valid JSON object")
	}
	out := &payload{receipt: provider.Object(members), ttl: -1}
	if err := checkSize(out.receipt); err != nil {
		return nil, err
	}
	isRawMessage := len(members) == 1 && members[0].Name == "message" && provider.IsObject(members[0].Value)
	if isRawMessage && n.Text("projectId") != "" {
		return out, out.setRawMessage(members[0].Value)
	}
	for _, m := range members {
		if err := out.addMember(m); err != nil {
			return nil, err
		}
	}
	return out, nil
}

func checkSize(body json.RawMessage) error {
	if len(body) > maxPayload {
		return fault.New(fault.IllegalArgument, "google payload is %d bytes, which exceeds the limit of %d", len(body), maxPayload)
	}
	return nil
}

func fromText(text string, notification bool) (provider.Payload, error) {
	out := &payload{ttl: -1}
	quoted := provider.Marshal(text)
	if notification {
		out.isNotification, out.notification = true, text
		body := provider.Object(jsontext.Fields{{Name: "body", Value: quoted}})
		out.receipt = provider.Object(jsontext.Fields{{Name: "notification", Value: body}})
	} else {
		out.data = jsontext.Fields{{Name: "data", Value: quoted}}
		out.receipt = provider.Object(out.data)
	}
	return out, checkSize(out.receipt)
}

// setRawMessage uses a complete v1 API message as the payload, discarding any device in it.
func (p *payload) setRawMessage(message json.RawMessage) error {
	members, err := provider.Members(message)
	if err != nil {
		return fault.New(fault.IllegalArgument, "message in google payload is not a valid JSON object")
	}
	for _, m := range members {
		switch m.Name {
		case "topic", "condition":
			return fault.New(fault.IllegalArgument, "message in google payload must not specify a %s", m.Name)
		case "token", "fid":
		default:
			p.message = append(p.message, m)
		}
	}
	return nil
}

// addMember adds a key and value from the client's data object to the payload. If the key names a
// delivery option, such as time_to_live, addMember sets that option instead of adding the key to
// the data.
func (p *payload) addMember(m jsontext.Field) error {
	switch m.Name {
	case "time_to_live":
		seconds, ok := wholeNumber(m.Value)
		if !ok {
			return fault.New(fault.IllegalArgument, "time_to_live in google payload must be a non-negative whole number of seconds")
		}
		p.ttl = min(seconds, maxTTL)
	case "priority":
		text, ok := provider.JSONString(m.Value)
		if !ok {
			return fault.New(fault.IllegalArgument, "priority in google payload must be high or normal")
		}
		p.priority = "normal"
		if strings.EqualFold(text, "high") {
			p.priority = "high"
		}
	case "collapse_key":
		text, ok := provider.JSONString(m.Value)
		if !ok {
			return fault.New(fault.IllegalArgument, "collapse_key in google payload must be a string")
		}
		p.collapseKey = text
	default:
		if isReservedKey(m.Name) {
			return fault.New(fault.IllegalArgument, "google payload must not contain the key %q, which is reserved by FCM", m.Name)
		}
		p.data = append(p.data, m)
	}
	return nil
}

// isReservedKey reports whether FCM forbids name as a data key.
func isReservedKey(name string) bool {
	return name == "from" || name == "message_type" || name == "gcm" || strings.HasPrefix(name, "google.") || strings.HasPrefix(name, "gcm.")
}

// wholeNumber parses a non-negative integer from a JSON number or string.
func wholeNumber(raw json.RawMessage) (int64, bool) {
	text, ok := provider.JSONString(raw)
	if !ok {
		text = string(raw)
	}
	var n float64
	if err := json.Unmarshal([]byte(text), &n); err != nil {
		return 0, false
	}
	if n < 0 || n != math.Trunc(n) {
		return 0, false
	}
	return int64(min(n, 1<<40)), true
}

// asStrings returns data with all values converted to strings, as the v1 API requires.
func asStrings(data jsontext.Fields) jsontext.Fields {
	out := make(jsontext.Fields, len(data))
	for i, m := range data {
		out[i] = m
		if _, ok := provider.JSONString(m.Value); !ok {
			out[i].Value = provider.Marshal(string(m.Value))
		}
	}
	return out
}
