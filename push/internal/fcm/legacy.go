package fcm

import (
	"context"

	"github.com/trellisdb/trellis/push/provider"
)

const legacyUnsupportedMessage = "Google no longer accepts messages sent with an apiKey; add a serviceAccount to the notifier"

// legacySender is the sender of a notifier that has only an API key. It fails every message,
// because Google shut down the API for such keys in 2024.
type legacySender struct{}

// Send implements [provider.Sender].
func (legacySender) Send(context.Context, provider.Message) provider.Result {
	return provider.FailNotifier(provider.CodeLegacy, legacyUnsupportedMessage)
}

// Probe implements [provider.Sender].
func (legacySender) Probe(context.Context) provider.Verdict {
	return provider.Verdict{State: provider.Unsupported, Code: provider.CodeLegacy, Message: legacyUnsupportedMessage}
}

// Close implements [provider.Sender].
func (legacySender) Close() {}
