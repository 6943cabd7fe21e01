package notifications

import (
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/storage/entity"
)

// registrationSuffix is the name suffix of the device properties that record when each push token
// was registered. If the token is a Web Push subscription, the property also records the
// subscription's endpoint URL, so that the device can be found regardless of how the subscription's
// JSON is formatted. For the same reason, it records the canonical form of a padded token, such as
// "<ab12 cd34>".
const registrationSuffix = ".notifier.registration"

// registrationProperty takes the name of a device property that holds a push token, and returns the
// name of the property that records when the token was registered. It preserves the case of the
// notifier name where possible.
func registrationProperty(property string) string {
	if start := len(property) - len(entity.TokenSuffix); start > 0 && casefold.String(property[start:]) == entity.TokenSuffix {
		return property[:start] + registrationSuffix
	}
	name, _ := notifierOfToken(property)
	return name + registrationSuffix
}

// recordRegistrations sets the registration time for each push token in a document, and clears it
// for removed tokens. It ignores registration values supplied by the client.
func recordRegistrations(doc *document.Document, now int64) error {
	type registration struct {
		name  string
		value []byte
	}
	var list []registration
	for i := range doc.Properties {
		p := &doc.Properties[i]
		if strings.HasSuffix(casefold.String(p.Key), registrationSuffix) {
			p.Value = nil
			continue
		}
		if _, ok := notifierOfToken(p.Key); !ok || p.Value == nil {
			continue
		}
		n := registration{name: registrationProperty(p.Key), value: []byte("null")}
		if !p.Empty {
			var b jsontext.Builder
			b.Name("at").Int(now)
			if endpoint, ok := endpointOf(p.Value); ok && p.Value[0] == '"' {
				b.Name("endpoint").Text(endpoint)
			}
			if token, ok := unpaddedToken(p.Value); ok {
				b.Name("token").Text(token)
			}
			n.value = b.Finish()
		}
		list = append(list, n)
	}
	for _, n := range list {
		doc.SetAs(n.name, n.value)
	}
	return nil
}

// unpaddedToken returns the canonical form of a token, if that is shorter than the token.
func unpaddedToken(value []byte) (string, bool) {
	if _, isSubscription := endpointOf(value); isSubscription || value[0] != '"' {
		return "", false
	}
	text := jsontext.Unquote(value)
	token := notifier.CanonicalToken(text)
	return token, len(token) < len(text)
}

// endpointOf returns the endpoint of a push subscription, which is a JSON object or a string that
// contains one. It returns false if value is not a subscription.
func endpointOf(value []byte) (string, bool) {
	if value[0] == '"' {
		text := strings.TrimSpace(jsontext.Unquote(value))
		if !strings.HasPrefix(text, "{") {
			return "", false
		}
		value = []byte(text)
	}
	var subscription struct {
		Endpoint string `json:"endpoint"`
	}
	if value[0] != '{' || json.Unmarshal(value, &subscription) != nil || subscription.Endpoint == "" {
		return "", false
	}
	return subscription.Endpoint, true
}

// tokenIdentity returns the string that identifies a push token: the endpoint for a push
// subscription, and otherwise the canonical form of the token.
func tokenIdentity(value []byte) (string, bool) {
	if endpoint, ok := endpointOf(value); ok {
		return endpoint, true
	}
	if value[0] != '"' {
		return "", false
	}
	return notifier.CanonicalToken(jsontext.Unquote(value)), true
}
