package apns

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/entity"
)

// payload is the request body together with the APNs headers specified by the client.
type payload struct {
	body       []byte
	pushType   string
	priority   string // apns-priority header; if empty, it is derived from the message's priority
	collapseID string
	// apns-topic header; if empty, the notifier's topic is used, with a suffix that depends on the
	// push type
	topic string
	id    string // apns-id header; if empty, the message ID is used
}

// Receipt returns the payload as it appears in delivery receipts: the APNs request body, which is
// always a JSON object.
func (p *payload) Receipt() json.RawMessage { return p.body }

// topicSuffixes maps each push type to its topic suffix.
var topicSuffixes = map[string]string{
	"alert": "", "background": "", "mdm": "", "voip": ".voip", "complication": ".complication",
	"fileprovider": ".pushkit.fileprovider", "location": ".location-query",
	"liveactivity": ".push-type.liveactivity", "pushtotalk": ".voip-ptt",
	"controls": ".push-type.controls", "widgets": ".push-type.widgets",
}

// Compose returns an alert with the default sound. The app's data is stored beside "aps".
func (p *Provider) Compose(c *provider.Content) json.RawMessage {
	aps := provider.Marshal(map[string]any{"alert": c.Text(), "sound": "default"})
	return provider.Object(append(jsontext.Fields{{Name: "aps", Value: aps}}, c.AppData()...))
}

// Translate builds an APNs payload from a JSON object or a string. A string is either an alert
// message or a complete payload encoded as JSON.
func (p *Provider) Translate(_ provider.Notifier, raw json.RawMessage) (provider.Payload, error) {
	if err := provider.CheckRawPayload(raw); err != nil {
		return nil, err
	}
	members, err := payloadMembers(raw)
	if err != nil {
		return nil, err
	}
	out := &payload{pushType: pushType(members)}
	if options := members.Get("_apns"); options != nil {
		members = slices.DeleteFunc(members, func(m jsontext.Field) bool { return m.Name == "_apns" })
		if err := out.applyOptions(options); err != nil {
			return nil, err
		}
	}
	out.body = provider.Object(members)
	limit := p.cfg.APNSMaxPayload
	if out.pushType == "voip" {
		limit += limit / 4
	}
	if len(out.body) > limit {
		return nil, fault.New(fault.IllegalArgument, "apple payload is %d bytes, which exceeds the limit of %d", len(out.body), limit)
	}
	return out, nil
}

// payloadMembers converts a client's payload value to the top-level JSON fields of an APNs payload.
func payloadMembers(raw json.RawMessage) (jsontext.Fields, error) {
	text, isText := provider.JSONString(raw)
	switch {
	case isText && strings.HasPrefix(text, "{"):
		members, err := provider.Members(json.RawMessage(text))
		if err != nil {
			return nil, fault.New(fault.IllegalArgument, "apple payload starts with { but is not a valid JSON object")
		}
		return members, nil
	case isText:
		aps := provider.Marshal(map[string]string{"alert": unescaped(text)})
		return jsontext.Fields{{Name: "aps", Value: aps}}, nil
	case !provider.IsObject(raw):
		return nil, fault.New(fault.IllegalArgument, "apple payload must be a string or an object")
	}
	members, err := provider.Members(raw)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "apple payload is not a valid JSON object")
	}
	return members, nil
}

// unescaped removes one level of JSON escaping from text if text contains a backslash-escaped
// quote. Some clients escape the quotes in an alert themselves, because older servers inserted the
// alert into the JSON payload without escaping it.
func unescaped(text string) string {
	if !strings.Contains(text, `\"`) {
		return text
	}
	var once string
	if err := json.Unmarshal([]byte(`"`+text+`"`), &once); err != nil {
		return text
	}
	return once
}

// pushType returns "background" for a payload that sets content-available and has no alert, badge
// or sound. Otherwise it returns "alert".
func pushType(members jsontext.Fields) string {
	aps, err := provider.Members(members.Get("aps"))
	if err != nil {
		return "alert"
	}
	if string(aps.Get("content-available")) != "1" {
		return "alert"
	}
	for _, key := range []string{"alert", "badge", "sound"} {
		if aps.Get(key) != nil {
			return "alert"
		}
	}
	return "background"
}

// applyOptions sets the headers specified in the payload's _apns member.
func (p *payload) applyOptions(options json.RawMessage) error {
	members, err := provider.Members(options)
	if err != nil {
		return fault.New(fault.IllegalArgument, "_apns must be an object")
	}
	for _, m := range members {
		text, ok := provider.JSONString(m.Value)
		switch m.Name {
		case "push-type":
			_, ok = topicSuffixes[text]
			p.pushType = text
		case "priority":
			if !ok {
				text = string(m.Value)
			}
			ok = slices.Contains([]string{"1", "5", "10"}, text)
			p.priority = text
		case "collapse-id":
			ok = ok && text != "" && len(text) <= 64 && !strings.ContainsFunc(text, func(r rune) bool { return r < ' ' || r == 0x7f })
			p.collapseID = text
		case "topic":
			ok = ok && isTopic(text)
			p.topic = text
		case "id":
			id, isID := entity.ParseID(text)
			ok = ok && isID
			p.id = id.String()
		default:
			return fault.New(fault.IllegalArgument, "unknown _apns option %q", m.Name)
		}
		if !ok {
			return fault.New(fault.IllegalArgument, "invalid value for _apns.%s", m.Name)
		}
	}
	return nil
}
