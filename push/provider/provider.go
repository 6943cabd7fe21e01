package provider

import (
	"context"
	"encoding/json"
	"time"

	"github.com/trellisdb/trellis/storage/entity"
)

// Provider names, as used in a notifier's "provider" property.
const (
	Apple   = "apple"
	Google  = "google"
	Windows = "windows"
	WebPush = "webpush"
	Noop    = "noop"
)

// Provider represents one kind of push service. Implementations must be safe for concurrent use.
type Provider interface {
	// Check validates the notifier n and fills in its derived properties. On entry, n contains the
	// stored properties merged with the client's input. Implementations obtain secrets with
	// [Input.Secret]. Errors are safe to return to the client. Check does not contact the push
	// service.
	Check(in *Input, n *Notifier) error

	// Translate converts a notification's payload to the format that the push service expects for
	// notifier n. It returns an IllegalArgument error if the payload is invalid. Translate is a
	// pure function and does not read the notifier's secrets.
	Translate(n Notifier, payload json.RawMessage) (Payload, error)

	// Compose returns the payload, as Translate accepts it, that shows c on a device.
	Compose(c *Content) json.RawMessage

	// Token parses the token that a device stores for a notifier. It returns false if the value
	// contains no token. Token is a pure function. It accepts a malformed token, which causes an
	// error only when a message is sent to it.
	Token(value json.RawMessage) (Token, bool)

	// ValidToken returns an IllegalArgument error if a device cannot be registered with value. Only
	// Web Push rejects values, because the tokens of other services are opaque.
	ValidToken(value json.RawMessage) error

	// Open returns a Sender for a notifier that has passed Check. It does not contact the push
	// service. The caller must close the Sender.
	Open(n Notifier) (Sender, error)
}

// Sender sends messages using a notifier's settings as they were when it was opened. It is safe for
// concurrent use.
type Sender interface {
	// Send sends a message to the push service and returns the result.
	Send(ctx context.Context, m Message) Result

	// Probe verifies the credentials with the push service without delivering a message to any
	// device.
	Probe(ctx context.Context) Verdict

	// Close cancels in-flight sends, waits for them to return, and closes the connections. Canceled
	// sends return Retry with CodeClosed, although the service may have received their messages; to
	// avoid this, wait for all sends before closing. Later calls to Send return the same result
	// immediately.
	Close()
}

// Payload is the immutable result of Provider.Translate. A Sender accepts only payloads from its
// own provider.
type Payload interface {
	// Receipt returns the JSON object that represents the payload in receipts. The caller must not
	// modify it.
	Receipt() json.RawMessage
}

// Token is a device's registration with a push service.
type Token struct {
	Text string // full token, as passed in Message.Token
	// Display is the form of the token that appears in receipts and is used to compare tokens. For
	// Web Push, it is the subscription's endpoint URL.
	Display string
}

// Priority is the delivery priority that the client requested for a notification.
type Priority int

// Priority values. PriorityUnset means that the client specified no priority, which some services
// treat differently from PriorityNormal.
const (
	PriorityUnset Priority = iota
	PriorityNormal
	PriorityHigh
)

// Message is a payload addressed to one device.
type Message struct {
	// ID identifies the message. It is unique to the pair of notification and device, and is the
	// same for every attempt. It is sent to APNs in the apns-id header.
	ID       entity.ID
	Token    string    // the device's Token.Text
	Payload  Payload   // must come from the sender's provider
	Expires  time.Time // time after which the service may discard the message; zero if unspecified
	Priority Priority
	Attempt  int // attempt number, starting at 1; includes attempts made by other nodes
	// Accepted is the number of parts of a multipart message that the service has already accepted,
	// as reported by Result.Accepted for the previous attempt. It is 0 if the number is unknown.
	Accepted int
}

// State is the result of verifying a notifier's credentials.
type State int

// Possible states of a Verdict.
const (
	Untested    State = iota // the credentials cannot be checked with this service, or the check was inconclusive
	Verified                 // the service accepted the credentials
	Rejected                 // the service rejected the credentials
	Unsupported              // this server cannot send with this kind of credentials
)

// Verdict is the result of checking a notifier's credentials with Sender.Probe. The states Verified
// and Rejected are based on a response from the push service. The state Unsupported is determined
// without contacting the service, and must not prevent the notifier from being stored. If the state
// is Untested and Message is not empty, Message explains why the service could not be reached.
type Verdict struct {
	State   State
	Code    string
	Message string // explanation, at most MaxMessageBytes long
}
