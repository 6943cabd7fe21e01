package apitest

import (
	"bytes"
	"context"
	"encoding/json"
	"strings"

	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

// Providers is a fake [notifications.Push] that contacts no external service. The noop provider
// accepts any device token, and the webpush provider accepts only subscriptions that have an
// endpoint. Payloads must be strings or objects. The notifier properties apiKey and authKey and the
// uploaded file p12Certificate are treated as secrets.
type Providers struct{}

// CheckNotifier implements notifications.Push.
func (Providers) CheckNotifier(_ context.Context, in notifications.NotifierInput) (properties, secrets []byte, err error) {
	all := map[string]json.RawMessage{}
	hidden := map[string]string{}
	if in.Stored != nil {
		if err := json.Unmarshal(in.Stored, &all); err != nil {
			return nil, nil, err
		}
		if err := json.Unmarshal(in.StoredSecrets, &hidden); err != nil {
			return nil, nil, err
		}
	}
	for _, m := range in.Members {
		switch m.Name {
		case "certInfo":
			return nil, nil, fault.New(fault.IllegalArgument, "property certInfo is read-only")
		case "apiKey", "authKey", "certificatePassword":
			hidden[m.Name] = string(m.Value)
		default:
			all[m.Name] = m.Value
		}
	}
	for _, f := range in.Files {
		hidden[f.Part] = string(f.Content)
		all["certInfo"] = json.RawMessage(`{"filename":` + quoted(f.Name) + `}`)
	}
	var provider string
	if raw, ok := all["provider"]; !ok {
		return nil, nil, fault.New(fault.RequiredProperty, "notifier is missing the required property provider")
	} else if json.Unmarshal(raw, &provider) != nil {
		provider = ""
	}
	switch strings.ToLower(provider) {
	case "noop", "webpush":
	case "google":
		if hidden["apiKey"] == "" {
			return nil, nil, fault.New(fault.RequiredProperty, "google notifier is missing the required property apiKey")
		}
	case "apple":
		if hidden["p12Certificate"] == "" && in.Form {
			return nil, nil, fault.New(fault.IllegalArgument, "form is missing the certificate file")
		}
	default:
		return nil, nil, fault.New(fault.IllegalArgument, "unknown provider %q", provider)
	}
	if properties, err = json.Marshal(all); err == nil {
		secrets, err = json.Marshal(hidden)
	}
	return properties, secrets, err
}

func quoted(s string) string {
	text, err := json.Marshal(s)
	if err != nil {
		return `""`
	}
	return string(text)
}

// CheckPayload implements notifications.Push.
func (Providers) CheckPayload(_, payload []byte) error {
	if payload[0] == '"' || payload[0] == '{' {
		return nil
	}
	return fault.New(fault.IllegalArgument, "payload must be a string or an object")
}

// CheckContent implements notifications.Push.
func (Providers) CheckContent(content []byte) error {
	_, err := provider.ParseContent(content)
	return err
}

// CheckToken implements notifications.Push.
func (Providers) CheckToken(notifier, value []byte) error {
	if bytes.Contains(notifier, []byte(`"webpush"`)) && !bytes.Contains(value, []byte("endpoint")) {
		return fault.New(fault.IllegalArgument, "subscription has no endpoint")
	}
	return nil
}

// HasToken implements notifications.Push.
func (Providers) HasToken(_, value []byte) bool {
	return len(value) > 2 && (value[0] == '"' || value[0] == '{')
}
