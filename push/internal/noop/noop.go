// Package noop implements a push provider for tests and experiments. It sends nothing and reports
// success, unless the device token requests another result; see provider.Simulate.
package noop

import (
	"context"
	"encoding/json"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/push/provider"
)

// Provider implements provider.Provider without a push service. It is safe for concurrent use.
type Provider struct{}

// Check accepts every notifier and discards its secrets.
func (Provider) Check(_ *provider.Input, n *provider.Notifier) error {
	clear(n.Secrets)
	return nil
}

type payload json.RawMessage

// Receipt returns the submitted payload for use in delivery receipts, wrapped in a JSON object if
// necessary.
func (p payload) Receipt() json.RawMessage { return provider.ReceiptPayload(json.RawMessage(p)) }

// Compose returns the content as JSON.
func (Provider) Compose(c *provider.Content) json.RawMessage { return provider.Marshal(c) }

// Translate accepts any valid JSON value.
func (Provider) Translate(_ provider.Notifier, raw json.RawMessage) (provider.Payload, error) {
	if !json.Valid(raw) {
		return nil, fault.New(fault.IllegalArgument, "payload is not valid JSON")
	}
	return payload(append(json.RawMessage(nil), raw...)), nil
}

// Token parses a device token, which must be a JSON string.
func (Provider) Token(value json.RawMessage) (provider.Token, bool) { return provider.TextToken(value) }

// ValidToken always returns nil, because any token can be registered with this provider.
func (Provider) ValidToken(json.RawMessage) error { return nil }

// Open returns a sender that simulates deliveries.
func (Provider) Open(provider.Notifier) (provider.Sender, error) {
	return &sender{life: provider.NewLifecycle()}, nil
}

type sender struct{ life *provider.Lifecycle }

// Send simulates a delivery with provider.Simulate.
func (s *sender) Send(ctx context.Context, m provider.Message) provider.Result {
	if _, ok := m.Payload.(payload); !ok {
		return provider.Fail(provider.CodeBadPayload, "the payload is not for a noop notifier")
	}
	ctx, done := s.life.Track(ctx)
	defer done()
	return provider.Simulate(ctx, m)
}

// Probe returns an Untested verdict.
func (s *sender) Probe(context.Context) provider.Verdict { return provider.Verdict{} }

// Close cancels in-flight sends.
func (s *sender) Close() { s.life.Close() }
