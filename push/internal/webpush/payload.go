package webpush

import (
	"crypto/sha256"
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
)

type payload struct {
	receipt json.RawMessage
	plain   []byte
	topic   string
	urgency string // Urgency header; if empty, it is derived from the message's priority
	ttl     int64  // time to live, in seconds; -1 means that it is derived from the message's expiration time
}

// Receipt returns the unencrypted payload for use in delivery receipts, wrapped in a JSON object if
// necessary.
func (p *payload) Receipt() json.RawMessage { return p.receipt }

// Compose returns the content as JSON, which the SDK's service worker shows.
func (p *Provider) Compose(c *provider.Content) json.RawMessage { return provider.Marshal(c) }

// Translate builds a payload from a string or a JSON object. The browser receives the value
// unchanged, except that the _webpush member is removed.
func (p *Provider) Translate(_ provider.Notifier, raw json.RawMessage) (provider.Payload, error) {
	if err := provider.CheckRawPayload(raw); err != nil {
		return nil, err
	}
	out := &payload{ttl: -1}
	if text, ok := provider.JSONString(raw); ok {
		out.plain = []byte(text)
		out.receipt = provider.ReceiptPayload(provider.Marshal(text))
	} else {
		if !provider.IsObject(raw) {
			return nil, fault.New(fault.IllegalArgument, "webpush payload must be a string or an object")
		}
		members, err := provider.Members(raw)
		if err != nil {
			return nil, fault.New(fault.IllegalArgument, "webpush payload is not a valid JSON object")
		}
		if options := members.Get("_webpush"); options != nil {
			members = slices.DeleteFunc(members, func(m jsontext.Field) bool { return m.Name == "_webpush" })
			if err := out.applyOptions(options); err != nil {
				return nil, err
			}
		}
		out.plain = provider.Object(members)
		out.receipt = out.plain
	}
	if len(out.plain) > maxPlaintext {
		return nil, fault.New(fault.IllegalArgument, "webpush payload is %d bytes, which exceeds the limit of %d", len(out.plain), maxPlaintext)
	}
	return out, nil
}

// applyOptions sets the headers specified in the payload's _webpush member.
func (p *payload) applyOptions(options json.RawMessage) error {
	members, err := provider.Members(options)
	if err != nil {
		return fault.New(fault.IllegalArgument, "_webpush must be an object")
	}
	for _, m := range members {
		text, ok := provider.JSONString(m.Value)
		switch m.Name {
		case "topic":
			ok = ok && text != "" && len(text) <= 32 && !strings.ContainsFunc(text, notBase64URL)
			p.topic = topicHeader(text)
		case "urgency":
			ok = slices.Contains([]string{"very-low", "low", "normal", "high"}, text)
			p.urgency = text
		case "ttl":
			p.ttl, ok = seconds(m.Value)
		default:
			return fault.New(fault.IllegalArgument, "unknown _webpush option %q", m.Name)
		}
		if !ok {
			return fault.New(fault.IllegalArgument, "invalid value for _webpush.%s", m.Name)
		}
	}
	return nil
}

// topicHeader returns a 32-character digest of a topic. Apple decodes the header as base64, and
// rejects the lengths that this encoding cannot have.
func topicHeader(topic string) string {
	sum := sha256.Sum256([]byte(topic))
	return encode(sum[:24])
}

func notBase64URL(r rune) bool {
	return (r < 'a' || r > 'z') && (r < 'A' || r > 'Z') && (r < '0' || r > '9') && r != '-' && r != '_'
}
