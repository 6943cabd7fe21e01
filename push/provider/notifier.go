package provider

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// MaxSecretBytes is the maximum size of each of a notifier's secrets.
const MaxSecretBytes = 64 << 10

// secretNames lists the properties that are stored encrypted and never returned, regardless of the
// notifier's provider.
var secretNames = []string{"p12Certificate", "certificatePassword", "authKey", "apiKey", "serviceAccount", "clientSecret", "vapidPrivateKey"}

// providerProperties lists the non-secret properties that are specific to a provider or derived by
// the server.
var providerProperties = []string{
	"environment", "certInfo", "keyId", "teamId", "bundleId", "topic", "projectId", "stringPayloadAs", "sid", "logging",
	"tenantId", "clientId", "vapidPublicKey", "subject", "defaultTtl", "verified", "verifyMessage",
}

// IsSecret reports whether a notifier property is a secret. Secrets are stored encrypted, and are
// never returned, indexed or exported.
func IsSecret(property string) bool { return slices.Contains(secretNames, property) }

// Secrets maps a notifier's secret properties to their values. Formatting or logging a Secrets
// value reveals only the property names.
type Secrets map[string]string

// Format implements [fmt.Formatter]. It prints only the property names.
func (s Secrets) Format(f fmt.State, _ rune) {
	_, _ = io.WriteString(f, fmt.Sprint(slices.Sorted(maps.Keys(s))))
}

// LogValue implements [slog.LogValuer]. It returns only the property names.
func (s Secrets) LogValue() slog.Value { return slog.AnyValue(slices.Sorted(maps.Keys(s))) }

// MarshalJSON always returns an error, to prevent secrets from being serialized accidentally
// without encryption.
func (s Secrets) MarshalJSON() ([]byte, error) {
	return nil, fmt.Errorf("notifier secrets must not be marshaled as JSON")
}

// Notifier holds a notifier's non-secret properties and its secrets. It must not be modified after
// validation.
type Notifier struct {
	Properties map[string]json.RawMessage
	Secrets    Secrets
}

// Text returns the value of a string property, or "" if the property is absent or not a string.
func (n Notifier) Text(property string) string {
	text, _ := JSONString(n.Properties[property])
	return text
}

// Provider returns the name of the notifier's provider.
func (n Notifier) Provider() string { return n.Text("provider") }

// Set sets a non-secret property.
func (n Notifier) Set(property string, value any) {
	n.Properties[property] = Marshal(value)
}

// SetText sets a non-secret property, or removes it if text is empty.
func (n Notifier) SetText(property, text string) {
	if text == "" {
		delete(n.Properties, property)
		return
	}
	n.Properties[property] = Marshal(text)
}

// SetSecret sets a secret, or removes it if text is empty.
func (n Notifier) SetSecret(property, text string) {
	if text == "" {
		delete(n.Secrets, property)
		return
	}
	n.Secrets[property] = text
}

// File is a file uploaded in a multipart form.
type File struct {
	Name    string
	Content []byte
}

// Input is a client's request to create or update a notifier.
type Input struct {
	// Members contains the top-level fields of the request's JSON body. If the request is a form,
	// Members contains the form's text fields, encoded as JSON strings.
	Members map[string]json.RawMessage
	// Files contains the uploaded files, keyed by form field name.
	Files map[string]File
	// Form is true if the request was a multipart form.
	Form bool
	// Stored is the notifier being updated, or nil if a notifier is being created.
	Stored *Notifier
	// Force allows an update to the notifier even if the update makes registered devices
	// unreachable.
	Force bool
}

// Has reports whether the client submitted a value for a property, other than null or an empty
// string.
func (in *Input) Has(property string) bool {
	if file, ok := in.Files[property]; ok && len(file.Content) > 0 {
		return true
	}
	value, ok := in.Members[property]
	if !ok || string(value) == "null" {
		return false
	}
	text, isText := JSONString(value)
	return !isText || strings.TrimSpace(text) != ""
}

// Text returns the submitted value of a string property with surrounding whitespace removed, or ""
// if it is absent or null. It returns an IllegalArgument error if the value is not a string or
// exceeds limit bytes.
func (in *Input) Text(property string, limit int) (string, error) {
	value, ok := in.Members[property]
	if !ok || string(value) == "null" {
		return "", nil
	}
	text, isText := JSONString(value)
	if !isText {
		return "", fault.New(fault.IllegalArgument, "%s must be a string", property)
	}
	text = strings.TrimSpace(text)
	if len(text) > limit {
		return "", fault.New(fault.IllegalArgument, "%s must not be longer than %d bytes (got %d)", property, limit, len(text))
	}
	return text, nil
}

// Secret returns the submitted value of a secret, which may be a string or a file. If no value was
// submitted, it returns the stored secret, or "" if there is no stored secret.
func (in *Input) Secret(property string) (string, error) {
	if file, ok := in.Files[property]; ok && len(file.Content) > 0 {
		if len(file.Content) > MaxSecretBytes {
			return "", fault.New(fault.IllegalArgument, "%s must not be longer than %d bytes (got %d)", property, MaxSecretBytes, len(file.Content))
		}
		return string(file.Content), nil
	}
	text, err := in.Text(property, MaxSecretBytes)
	if err != nil {
		return "", err
	}
	if text == "" && in.Stored != nil {
		text = in.Stored.Secrets[property]
	}
	return text, nil
}

// Bytes returns the binary content of a property that was submitted as a file or a base64 string,
// and the file name if there is one. The content is nil if the property is absent.
func (in *Input) Bytes(property string) (content []byte, filename string, err error) {
	if file, ok := in.Files[property]; ok && len(file.Content) > 0 {
		if len(file.Content) > MaxSecretBytes {
			return nil, "", fault.New(fault.IllegalArgument, "%s must not be longer than %d bytes (got %d)", property, MaxSecretBytes, len(file.Content))
		}
		return file.Content, file.Name, nil
	}
	text, err := in.Text(property, MaxSecretBytes*4/3+4)
	if err != nil {
		return nil, "", err
	}
	if text == "" {
		return nil, "", nil
	}
	content, err = DecodeBase64(text)
	if err != nil {
		return nil, "", fault.New(fault.IllegalArgument, "%s is not valid base64", property)
	}
	return content, "", nil
}

// DecodeBase64 decodes standard or URL-safe base64, with or without padding. It ignores whitespace.
func DecodeBase64(text string) ([]byte, error) {
	text = strings.Map(func(r rune) rune {
		switch r {
		case ' ', '\n', '\r', '\t':
			return -1
		case '-':
			return '+'
		case '_':
			return '/'
		}
		return r
	}, text)
	return base64.RawStdEncoding.DecodeString(strings.TrimRight(text, "="))
}
