package notifications

import (
	"context"
)

// Push provides the provider-specific validation that the handlers need. Implementations must be
// safe for concurrent use.
type Push interface {
	// CheckNotifier validates a notifier built from the client's input and the stored properties,
	// and may contact the provider to do so. It returns two JSON objects: the non-secret properties
	// to store, and the secrets, keyed by property name. Validation errors, such as IllegalArgument
	// and RequiredProperty, can be returned to the client as is.
	CheckNotifier(ctx context.Context, in NotifierInput) (properties, secrets []byte, err error)
	// CheckPayload returns an IllegalArgument error if payload cannot be sent through a notifier.
	// The notifier argument contains the notifier's stored properties.
	CheckPayload(notifier, payload []byte) error
	// CheckContent returns an IllegalArgument error unless every provider can send the title, body,
	// url and data of a JSON object.
	CheckContent(content []byte) error
	// CheckToken returns an IllegalArgument error if value is not a valid push token for the
	// notifier, of which only the name and provider properties are given.
	CheckToken(notifier, value []byte) error
	// HasToken reports whether value contains a push token for a notifier as for CheckToken.
	HasToken(notifier, value []byte) bool
}

// NotifierInput is a request to create or update a notifier.
type NotifierInput struct {
	// Members contains the members of the JSON object, or the text parts of a form as JSON strings,
	// in request order. Names are unique, ignoring case.
	Members []NotifierMember
	Files   []NotifierFile
	Form    bool // true if the request body was a multipart form
	// Stored and StoredSecrets are the current properties and secrets of the notifier being
	// updated, as previously returned by CheckNotifier. They are nil for a new notifier.
	Stored, StoredSecrets []byte
	Force                 bool // true to allow changes that make registered devices unreachable

	secrets []string // names of the secret properties
}

// NotifierMember is a notifier property as supplied by the client.
type NotifierMember struct {
	Name  string
	Value []byte // JSON-encoded value
}

// NotifierFile is a file uploaded in a notifier form.
type NotifierFile struct {
	Part, Name string // name of the form part, and file name supplied by the client
	Content    []byte
}
