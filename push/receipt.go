package push

import (
	"bytes"
	"encoding/json"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Receipt error codes that originate in the engine rather than in a push service.
const (
	codeNotifierDeleted = "NotifierDeleted"
	codeDeviceDeleted   = "DeviceDeleted"
	codeUnlinked        = "DeviceUnlinked"
	codeNotRegistered   = "NotRegistered"
	codeUnusable        = "InvalidNotifier"
)

// outcome is the final result of a delivery.
type outcome struct {
	state    entity.DeliveryState
	code     any // error code: a string or the number 0; nil on success
	message  string
	id       string // message ID assigned by the push service
	attempts int
}

// reason describes a failure.
func (o *outcome) reason() string { return fmt.Sprintf("%v: %s", o.code, o.message) }

func sentOutcome(r provider.Result, attempts int) outcome {
	return outcome{state: entity.DeliverySent, id: r.ProviderID, attempts: attempts}
}

// failedOutcome returns the outcome of a delivery whose last attempt failed with r.
func failedOutcome(r provider.Result, attempts int) outcome {
	o := outcome{state: entity.DeliveryFailed, code: r.Code, message: r.Message, id: r.ProviderID, attempts: attempts}
	if r.Level == provider.NotifierLevel {
		o.state = entity.DeliveryRejected
	}
	return o
}

// maxReceiptPayload is the size of the largest payload that a receipt repeats. It exceeds the
// limits of the push services.
const maxReceiptPayload = 64 << 10

// receiptPayloadBytes returns the space that a receipt needs for its two copies of a payload.
func receiptPayloadBytes(payload json.RawMessage) int {
	if len(payload) > maxReceiptPayload {
		return 0
	}
	var escaped bytes.Buffer
	json.HTMLEscape(&escaped, payload)
	return 2 * escaped.Len()
}

// newReceipt builds the receipt entity for a delivery.
func newReceipt(n *storedNotification, device entity.ID, r *route, token string, payload json.RawMessage, o *outcome, now time.Time) *command.NewEntity {
	if len(payload) > maxReceiptPayload {
		payload = nil
	}
	receipt := struct {
		Notification string          `json:"notificationUUID"`
		Device       string          `json:"deviceId,omitempty"`
		Token        string          `json:"notifierId,omitempty"`
		Notifier     string          `json:"notifier,omitempty"`
		Payload      json.RawMessage `json:"payload,omitempty"`
		Payloads     json.RawMessage `json:"payloads,omitempty"`
		Sent         int64           `json:"sent,omitempty"`
		Code         any             `json:"errorCode,omitempty"`
		Message      string          `json:"errorMessage,omitempty"`
		Attempts     int             `json:"attempts"`
		ProviderID   string          `json:"providerId,omitempty"`
	}{
		Notification: n.id.String(), Token: token, Payload: payload, Payloads: payload,
		Code: o.code, Message: o.message, Attempts: o.attempts, ProviderID: o.id,
	}
	if !device.IsZero() {
		receipt.Device = device.String()
	}
	if r != nil {
		receipt.Notifier = r.label()
	}
	if o.state == entity.DeliverySent {
		receipt.Sent = now.UnixMilli()
	}
	raw, err := json.Marshal(receipt)
	if err != nil { // The provider's payload is not valid JSON, so write the receipt without it.
		receipt.Payload, receipt.Payloads = nil, nil
		raw = provider.Marshal(receipt)
	}
	return &command.NewEntity{ID: entity.NewID(), Created: now.UnixMilli(), Modified: now.UnixMilli(), JSON: raw}
}
