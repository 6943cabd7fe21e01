package fcm

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"time"

	"github.com/trellisdb/trellis/push/egress"
	"github.com/trellisdb/trellis/push/provider"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// maxBatch is the maximum number of devices in one legacy API request.
const maxBatch = 1000

// legacySender sends messages with the legacy FCM API, to an endpoint configured by the operator.
type legacySender struct {
	cfg    provider.Config
	key    string
	client *egress.Client
	life   *provider.Lifecycle
}

func openLegacy(cfg provider.Config, key string) *legacySender {
	return &legacySender{
		cfg: cfg, key: key, life: provider.NewLifecycle(),
		client: egress.NewClient(cfg.Egress(), egress.ClientOptions{Connections: maxConnsPerHost}),
	}
}

// MaxBatch returns the maximum number of messages that SendBatch accepts.
func (s *legacySender) MaxBatch() int { return maxBatch }

// Send sends a single message.
func (s *legacySender) Send(ctx context.Context, m provider.Message) provider.Result {
	return s.SendBatch(ctx, []provider.Message{m})[0]
}

// SendBatch sends messages in a single request.
func (s *legacySender) SendBatch(ctx context.Context, messages []provider.Message) []provider.Result {
	if len(messages) == 0 {
		return nil
	}
	p, ok := messages[0].Payload.(*payload)
	switch {
	case !ok || p.message != nil:
		return repeatResult(len(messages), provider.Fail(provider.CodeBadPayload, "the payload is not for a google notifier with apiKey only"))
	case len(messages) > maxBatch:
		return repeatResult(len(messages), provider.Fail(provider.CodeBadPayload, "too many messages in batch"))
	case s.cfg.GCM == "":
		return repeatResult(len(messages), provider.FailNotifier(provider.CodeLegacy, legacyUnsupportedMessage))
	}
	var tokens []string
	at := map[string]int{}
	for _, m := range messages {
		if _, ok := at[m.Token]; !ok {
			at[m.Token] = len(tokens)
			tokens = append(tokens, m.Token)
		}
	}
	results := s.post(ctx, s.body(messages[0], p, tokens, false), tokens)
	out := make([]provider.Result, len(messages))
	for i, m := range messages {
		out[i] = results[at[m.Token]]
	}
	return out
}

const legacyUnsupportedMessage = "Google no longer accepts messages sent with an apiKey; add a serviceAccount to the notifier, or configure the server with a legacy endpoint"

func repeatResult(n int, r provider.Result) []provider.Result {
	out := make([]provider.Result, n)
	for i := range out {
		out[i] = r
	}
	return out
}

func (s *legacySender) body(m provider.Message, p *payload, tokens []string, dryRun bool) []byte {
	request := jsontext.Fields{{Name: "registration_ids", Value: provider.Marshal(tokens)}}
	if p.isNotification {
		body := provider.Object(jsontext.Fields{{Name: "body", Value: provider.Marshal(p.notification)}})
		request = append(request, jsontext.Field{Name: "notification", Value: body})
	} else {
		request = append(request, jsontext.Field{Name: "data", Value: provider.Object(p.data)})
	}
	if seconds := ttl(&s.cfg, m, p); seconds >= 0 {
		request = append(request, jsontext.Field{Name: "time_to_live", Value: provider.Marshal(seconds)})
	}
	request = append(request, jsontext.Field{Name: "priority", Value: provider.Marshal(priority(m, p))})
	if p.collapseKey != "" {
		request = append(request, jsontext.Field{Name: "collapse_key", Value: provider.Marshal(p.collapseKey)})
	}
	if dryRun {
		request = append(request, jsontext.Field{Name: "dry_run", Value: []byte("true")})
	}
	return provider.Object(request)
}

// post sends a request to the legacy API and returns one result for each device token.
func (s *legacySender) post(ctx context.Context, body []byte, tokens []string) []provider.Result {
	ctx, done := s.life.Track(ctx)
	defer done()
	resp, err := s.client.Post(ctx, egress.Request{
		URL:    s.cfg.GCM,
		Header: http.Header{"Authorization": {"key=" + s.key}, "Content-Type": {"application/json"}},
		Body:   body,
		Limit:  egress.MaxBatchResponseBytes,
	})
	if err != nil {
		return repeatResult(len(tokens), provider.NetResult(ctx, err))
	}
	results := s.results(resp, len(tokens))
	for i := range results {
		results[i] = results[i].Scrub(s.key, tokens[i])
	}
	return results
}

// legacyResponse is the response body of the legacy API.
type legacyResponse struct {
	Results []struct {
		MessageID any    `json:"message_id"`
		Canonical string `json:"registration_id"`
		Error     string `json:"error"`
	} `json:"results"`
}

// results converts a response to one result for each of the n tokens in the request.
func (s *legacySender) results(a egress.Response, n int) []provider.Result {
	wait := provider.RetryAfter(a.Header, s.cfg.Now())
	switch {
	case a.Status == http.StatusUnauthorized:
		return repeatResult(n, provider.FailNotifier("InvalidRegistration", "401 from GCM: the apiKey was rejected"))
	case a.Status == http.StatusTooManyRequests:
		r := provider.Transient(provider.NotifierLevel, "DeviceMessageRateExceeded", "429 from GCM")
		r.RetryAfter, r.Backoff, r.SlowDown = wait, quotaBackoff, true
		return repeatResult(n, r)
	case a.Status >= 500:
		r := provider.Transient(provider.NotifierLevel, "Unavailable", fmt.Sprintf("%d from GCM", a.Status))
		r.RetryAfter = wait
		return repeatResult(n, r)
	case a.Status != http.StatusOK:
		return repeatResult(n, provider.FailNotifier(provider.CodeBadResponse, fmt.Sprintf("%d from GCM", a.Status)))
	}
	var parsed legacyResponse
	if egress.CountValues(a.Body) > egress.MaxValues || json.Unmarshal(a.Body, &parsed) != nil || len(parsed.Results) != n {
		return repeatResult(n, provider.Transient(provider.NotifierLevel, provider.CodeBadResponse, "GCM returned status 200 without a result for each device"))
	}
	out := make([]provider.Result, n)
	for i, r := range parsed.Results {
		if r.Error == "" {
			out[i] = provider.Result{NewToken: newToken(r.Canonical), ProviderID: provider.ClipID(fmt.Sprint(r.MessageID))}
			continue
		}
		out[i] = legacyFailure(r.Error, wait)
	}
	return out
}

// newToken validates a replacement (canonical) device token supplied by the push service. It
// returns the token, or "" if the token is too long.
func newToken(token string) string {
	if len(token) > 4096 {
		return ""
	}
	return token
}

func legacyFailure(name string, wait time.Duration) provider.Result {
	if len(name) > 64 {
		name = provider.CodeBadResponse
	}
	text := name + " from GCM"
	switch name {
	case "NotRegistered", "InvalidRegistration":
		return provider.FailInvalidToken(name, text, time.Time{})
	case "Unavailable", "InternalServerError":
		r := provider.Transient(provider.NotifierLevel, name, text)
		r.RetryAfter = wait
		return r
	case "DeviceMessageRateExceeded":
		r := provider.Transient(provider.TokenLevel, name, text)
		r.RetryAfter = wait
		return r
	case "MismatchSenderId", "InvalidPackageName":
		return provider.FailNotifier(name, text)
	}
	return provider.Fail(name, text)
}

// Probe verifies the API key with a dry run to a nonexistent device.
func (s *legacySender) Probe(ctx context.Context) provider.Verdict {
	if s.cfg.GCM == "" {
		return provider.Verdict{State: provider.Unsupported, Code: provider.CodeLegacy, Message: legacyUnsupportedMessage}
	}
	tokens := []string{"trellis-probe"}
	p := &payload{ttl: -1}
	r := s.post(ctx, s.body(provider.Message{}, p, tokens, true), tokens)[0]
	switch {
	case r.Outcome == provider.Failed && r.Level == provider.NotifierLevel && r.Code == "InvalidRegistration":
		return provider.Verdict{State: provider.Rejected, Code: r.Code, Message: "the service rejected the apiKey or the registration IDs"}
	case r.Outcome == provider.Sent, r.Outcome == provider.Failed && r.Level == provider.TokenLevel:
		return provider.Verdict{State: provider.Verified}
	}
	return provider.Verdict{Code: r.Code, Message: r.Message}
}

// Close cancels in-flight sends and closes the connections.
func (s *legacySender) Close() {
	s.life.Close()
	s.client.Close()
}
