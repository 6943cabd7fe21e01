package webhooks

import (
	"encoding/json"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// hook is the stored state of a webhook, which is the body of its task. Times are in milliseconds
// since the Unix epoch.
type hook struct {
	Application entity.ID `json:"application"`
	Name        string    `json:"name,omitempty"` // empty means the UUID
	URL         string    `json:"url"`
	Collection  string    `json:"collection"`
	Condition   string    `json:"condition,omitempty"`
	Paused      bool      `json:"paused,omitempty"`
	MaxChanges  int       `json:"maxChanges,omitempty"` // maximum number of changes per message; zero selects the default
	Edits       uint64    `json:"edits,omitempty"`      // number of times that the settings have been saved again

	Headers     []byte   `json:"headers,omitempty"` // encrypted JSON encoding of the custom [Headers]
	HeaderNames []string `json:"headerNames,omitempty"`

	SizeLimit    int `json:"sizeLimit,omitempty"`    // reduced message size in bytes, learned from failures; zero if not reduced
	FullMessages int `json:"fullMessages,omitempty"` // number of full messages accepted since SizeLimit last changed

	// Position is the webhook's position in the change feed; the next message contains the changes
	// after it. If Position is empty, the next message contains the entire query result. The Run
	// field counts how many times a settings update has reset Position.
	Position        string `json:"position"`
	Run             uint64 `json:"run"`
	PositionSavedAt int64  `json:"noted"`          // time at which Position was last written
	Partial         bool   `json:"half,omitempty"` // whether the last message indicated that more changes follow

	Secret          uint64 `json:"secret"`                // version number of the current secret, starting at 1
	OldSecretExpiry int64  `json:"formerUntil,omitempty"` // time until which messages are also signed with the previous secret
	// SealedSecret and SealedOldSecret are nil for a secret from release 0.2 or earlier, which is
	// derived from the master key and its version number.
	SealedSecret    []byte `json:"sealedSecret,omitempty"`
	SealedOldSecret []byte `json:"sealedOldSecret,omitempty"`

	Delivered    int64  `json:"delivered,omitempty"` // time of the last successful delivery
	Failures     int    `json:"failures,omitempty"`  // number of failures since the last successful delivery
	FailingSince int64  `json:"failing,omitempty"`   // time of the first failure since the last successful delivery
	Abandoned    bool   `json:"givenUp,omitempty"`   // whether delivery has stopped until the webhook is updated
	LastError    string `json:"lastError,omitempty"` // error of the most recent failure; not cleared by later successes
}

func decodeHook(t *entity.Task) (h hook, err error) {
	if err := json.Unmarshal(t.Body, &h); err != nil {
		return h, fault.Wrap(err, fault.Corrupt, "decode settings of webhook %s", t.ID)
	}
	return h, nil
}

// stopped reports whether the webhook delivers no messages until it is updated.
func (h *hook) stopped() bool { return h.Paused || h.Abandoned }

// dueTime returns the time of the next step, given the time at which a running webhook would take
// it.
func (h *hook) dueTime(running int64) int64 {
	if h.stopped() {
		return never
	}
	return running
}

// Webhook states, as reported by the API.
const (
	stateActive   = "active"
	stateRetrying = "retrying" // the last delivery attempt failed
	statePaused   = "paused"   // paused by an administrator
	stateFailed   = "failed"   // delivery has stopped after persistent failures
)

// Webhook is the API representation of a webhook. Times are in milliseconds since the Unix epoch.
type Webhook struct {
	UUID         string   `json:"uuid"`
	Name         string   `json:"name,omitempty" doc:"identifies the webhook in a configuration; if empty, the UUID does"`
	URL          string   `json:"url"`
	Collection   string   `json:"collection"`
	Condition    string   `json:"ql"`
	MaxChanges   int      `json:"maxChanges,omitempty" doc:"zero for the default"`
	HeaderNames  []string `json:"headerNames,omitempty" doc:"names of the custom headers; their values are never returned"`
	SizeLimit    int      `json:"sizeLimit,omitempty" doc:"approximate size of a message in bytes, while it is reduced"`
	State        string   `json:"state"`
	Created      int64    `json:"created" doc:"Unix milliseconds"`
	Position     string   `json:"position"`
	Deliveries   uint64   `json:"deliveries"`
	LastDelivery int64    `json:"lastDelivery,omitempty" doc:"Unix milliseconds"`
	Failures     int      `json:"failures" doc:"number of failures since the last successful delivery"`
	LastError    string   `json:"lastError,omitempty"`
	NextAttempt  int64    `json:"nextAttempt,omitempty" doc:"Unix milliseconds"`
	Secret       string   `json:"secret,omitempty" doc:"signing secret; set only when it has just been generated"`

	// Version changes whenever the settings are saved, even if they stay the same.
	Version string `json:"-"`
}

func newWebhook(t *entity.Task, h *hook) *Webhook {
	s := &Webhook{
		UUID: t.ID.String(), Name: h.Name, URL: h.URL, Collection: h.Collection, Condition: h.Condition, State: stateActive, Created: t.Created, Position: h.Position,
		Deliveries: t.Done, LastDelivery: h.Delivered, Failures: h.Failures, LastError: h.LastError,
		MaxChanges: h.MaxChanges, HeaderNames: h.HeaderNames, SizeLimit: h.SizeLimit, Version: fmt.Sprintf("%s/%d", t.ID, h.Edits),
	}
	switch {
	case h.Paused:
		s.State = statePaused
	case h.Abandoned:
		s.State = stateFailed
	case h.Failures > 0:
		s.State, s.NextAttempt = stateRetrying, t.NotBefore
	}
	return s
}
