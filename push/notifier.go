package push

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/push/provider"
)

// ParseNotifier builds a notifier from its stored properties and secrets. The secrets are a JSON
// object keyed by property name, or nil if the notifier has no secrets.
func ParseNotifier(properties, secrets []byte) (*provider.Notifier, error) {
	if err := checkMembers("notifier", properties); err != nil {
		return nil, err
	}
	n := provider.Notifier{Secrets: provider.Secrets{}}
	if err := json.Unmarshal(properties, &n.Properties); err != nil {
		return nil, fmt.Errorf("push: stored notifier properties are malformed")
	}
	if len(secrets) > 0 {
		if err := json.Unmarshal(secrets, (*map[string]string)(&n.Secrets)); err != nil {
			return nil, fmt.Errorf("push: stored notifier secrets are malformed")
		}
	}
	return &n, nil
}

// CheckNotifier validates the notifier properties that a client submitted, after merging them with
// the stored notifier if there is one. It returns the properties and secrets to store, in the
// format that [ParseNotifier] accepts. It verifies the credentials with the push service according
// to Config.Verify. It returns an IllegalArgument or RequiredProperty error for invalid input, and
// a Connection error if strict verification rejects the credentials.
func (e *Engine) CheckNotifier(ctx context.Context, in provider.Input) (properties, secrets []byte, err error) {
	n, err := e.cfg.Providers.Check(in)
	if err != nil {
		return nil, nil, err
	}
	if err := notifier.CheckSizes(provider.Marshal(n.Properties)); err != nil {
		return nil, nil, err
	}
	if err := e.verify(ctx, n); err != nil {
		return nil, nil, err
	}
	properties = provider.Marshal(n.Properties)
	return properties, provider.Marshal(map[string]string(n.Secrets)), checkMembers("notifier", properties)
}

// verify checks the notifier's credentials with the push service, and records the result in the
// notifier's properties.
func (e *Engine) verify(ctx context.Context, n provider.Notifier) error {
	if e.cfg.Verify == VerifyOff {
		return nil
	}
	p, err := e.cfg.Providers.Of(n)
	if err != nil {
		return err
	}
	s, err := p.Open(n)
	if err != nil {
		return err
	}
	defer s.Close()
	ctx, cancel := context.WithTimeout(ctx, e.cfg.VerifyTimeout)
	defer cancel()
	verdict := s.Probe(ctx)
	switch verdict.State {
	case provider.Verified:
		n.Set("verified", true)
	case provider.Rejected:
		if e.cfg.Verify == VerifyStrict {
			return fault.New(fault.Connection, "push service rejected the credentials: %s", verdict.Message)
		}
		n.Set("verified", false)
		n.SetText("verifyMessage", verdict.Message)
	case provider.Unsupported:
		n.Set("verified", false)
		n.SetText("verifyMessage", verdict.Message)
	}
	return nil
}

// CheckPayload validates a payload for the notifier with the given stored properties. It returns an
// IllegalArgument error if the payload is invalid.
func (e *Engine) CheckPayload(notifier, payload []byte) error {
	n, p, err := e.notifierAndProvider(notifier)
	if err != nil {
		return err
	}
	_, err = p.Translate(*n, payload)
	return err
}

// CheckContent validates the properties of a notification without payloads. It returns an
// IllegalArgument error unless every provider can send them.
func (e *Engine) CheckContent(notification []byte) error {
	content, err := provider.ParseContent(notification)
	if err != nil {
		return err
	}
	// Only a Google notifier with a project accepts a complete message.
	n := provider.Notifier{Properties: map[string]json.RawMessage{"projectId": provider.Marshal("any")}}
	for _, kind := range slices.Sorted(maps.Keys(e.cfg.Providers)) {
		p := e.cfg.Providers[kind]
		if _, err := p.Translate(n, p.Compose(content)); err != nil {
			return fault.New(fault.IllegalArgument, "notification is too long: %s; shorten its title, body, url or data", fault.ClientError(err).Message)
		}
	}
	return nil
}

// CheckToken validates a device token for the given notifier. It returns an IllegalArgument error
// if the token is invalid.
func (e *Engine) CheckToken(notifier, value []byte) error {
	_, p, err := e.notifierAndProvider(notifier)
	if err != nil {
		return err
	}
	return p.ValidToken(value)
}

// HasToken reports whether value contains a nonempty device token for the given notifier.
func (e *Engine) HasToken(notifier, value []byte) bool {
	_, p, err := e.notifierAndProvider(notifier)
	if err != nil {
		return false
	}
	t, ok := p.Token(value)
	return ok && t.Text != ""
}

func (e *Engine) notifierAndProvider(properties []byte) (*provider.Notifier, provider.Provider, error) {
	n, err := ParseNotifier(properties, nil)
	if err != nil {
		return nil, nil, err
	}
	p, err := e.cfg.Providers.Of(*n)
	return n, p, err
}

// translate converts a notification's payload to the format of the notifier's push service.
func (e *Engine) translate(r *route, properties []byte, n *storedNotification) (provider.Payload, error) {
	payload := r.payloadOf(n)
	if payload == nil {
		return nil, fault.New(fault.IllegalArgument, "notification no longer has a payload for this notifier")
	}
	stored, err := ParseNotifier(properties, nil)
	if err != nil {
		return nil, err
	}
	return r.provider.Translate(*stored, payload)
}
