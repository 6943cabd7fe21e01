package apns

import (
	"context"
	"net/http"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/push/provider"
)

// maxTokenLen is the maximum length of a device token, in hexadecimal digits. Tokens currently have
// 64 digits, but Apple may lengthen them.
const maxTokenLen = 256

// probeToken is a well-formed token that belongs to no device.
const probeToken = "0000000000000000000000000000000000000000000000000000000000000000"

type sender struct {
	cfg         provider.Config
	client      *egress.Client
	life        *provider.Lifecycle
	url         string // request URL without the trailing device token
	topic       string
	certificate bool
	signer      *signer // nil when authenticating with a certificate
	release     func()  // releases the signer; idempotent
}

// Send sends a message. If APNs reports that the provider token has expired, Send refreshes the
// token and retries once.
func (s *sender) Send(ctx context.Context, m provider.Message) provider.Result {
	p, ok := m.Payload.(*payload)
	if !ok {
		return provider.Fail(provider.CodeBadPayload, "the payload is not for an apple notifier")
	}
	token, ok := normalizeToken(m.Token)
	if !ok {
		r := provider.Fail("BadDeviceToken", "device token is not a valid hexadecimal string")
		r.TokenInvalid = s.cfg.APNSClearBadTokens
		return r
	}
	ctx, done := s.life.Track(ctx)
	defer done()
	for refreshed := false; ; refreshed = true {
		header := s.header(m, p)
		signed := ""
		if s.signer != nil {
			var err error
			if signed, err = s.signer.token(); err != nil {
				return provider.Block("InvalidProviderToken", "failed to sign the provider token")
			}
			header.Set("Authorization", "bearer "+signed)
		}
		resp, err := s.client.Post(ctx, egress.Request{URL: s.url + token, Header: header, Body: p.body})
		if err != nil {
			return s.errorResult(ctx, err)
		}
		result := s.result(resp).Scrub(signed, m.Token, token)
		mayRefresh := s.signer != nil && !refreshed
		if result.Code == "ExpiredProviderToken" && mayRefresh && s.signer.refreshExpired(signed) {
			continue
		}
		return result
	}
}

// errorResult converts the error from a failed HTTP request to a delivery result. A TLS alert that
// rejects the client certificate is reported as a credentials failure. If the connection closes
// before that alert is read, the service is reported as unreachable instead, and a later attempt
// reveals the real cause.
func (s *sender) errorResult(ctx context.Context, err error) provider.Result {
	if text := err.Error(); s.certificate && strings.Contains(text, "remote error: tls: ") && strings.Contains(text, "certificate") {
		return provider.Block("BadCertificate", "APNs rejected the certificate")
	}
	return provider.NetResult(ctx, err)
}

func (s *sender) header(m provider.Message, p *payload) http.Header {
	h := http.Header{}
	h["apns-push-type"] = []string{p.pushType}
	// Without this header, APNs stores a message for an offline device. 0 discards it.
	switch {
	case !m.Expires.IsZero():
		h["apns-expiration"] = []string{strconv.FormatInt(m.Expires.Unix(), 10)}
	case p.pushType == "voip" || p.pushType == "pushtotalk": // A late call must not ring.
		h["apns-expiration"] = []string{"0"}
	}
	if priority := priority(m, p); priority != "" {
		h["apns-priority"] = []string{priority}
	}
	switch {
	case p.topic != "":
		h["apns-topic"] = []string{p.topic}
	case s.topic != "":
		h["apns-topic"] = []string{withSuffix(s.topic, topicSuffixes[p.pushType])}
	}
	switch {
	case p.id != "":
		h["apns-id"] = []string{p.id}
	case !m.ID.IsZero():
		h["apns-id"] = []string{m.ID.String()}
	}
	if p.collapseID != "" {
		h["apns-collapse-id"] = []string{p.collapseID}
	}
	return h
}

// withSuffix appends suffix to topic unless the topic already ends with that suffix. For example, a
// topic read from a VoIP certificate already has its suffix.
func withSuffix(topic, suffix string) string {
	if strings.HasSuffix(topic, suffix) {
		return topic
	}
	return topic + suffix
}

// priority returns the value of the apns-priority header, or "" to use the APNs default.
func priority(m provider.Message, p *payload) string {
	switch {
	case p.priority != "":
		return p.priority
	case p.pushType == "background" || m.Priority == provider.PriorityNormal:
		return "5"
	case m.Priority == provider.PriorityHigh:
		return "10"
	}
	return ""
}

// normalizeToken lowercases a device token and removes the angle brackets and spaces that some
// clients include. It returns false if the token is invalid.
func normalizeToken(token string) (string, bool) {
	if !notifier.IsHexToken(token) {
		return "", false
	}
	token = notifier.CanonicalToken(token)
	return token, token != "" && len(token) <= maxTokenLen
}

// Probe verifies the credentials by sending to a nonexistent device. APNs checks the credentials
// before the device token.
func (s *sender) Probe(ctx context.Context) provider.Verdict {
	r := s.Send(ctx, provider.Message{Token: probeToken, Payload: &payload{body: []byte(`{"aps":{}}`), pushType: "alert"}})
	switch {
	case r.Outcome == provider.Sent, r.Code == "BadDeviceToken", r.TokenInvalid, r.Code == "DeviceTokenNotForTopic":
		return provider.Verdict{State: provider.Verified}
	case r.Outcome == provider.Blocked:
		return provider.Verdict{State: provider.Rejected, Code: r.Code, Message: provider.Clip("APNs rejected the credentials: " + r.Code)}
	}
	return provider.Verdict{Code: r.Code, Message: r.Message}
}

// Close cancels in-flight sends and closes the connection.
func (s *sender) Close() {
	s.life.Close()
	s.client.Close()
	if s.release != nil {
		s.release()
	}
}

// mockSender is the sender for the "mock" environment. It makes no network requests.
type mockSender struct{ life *provider.Lifecycle }

// Send simulates a delivery with provider.Simulate.
func (m *mockSender) Send(ctx context.Context, message provider.Message) provider.Result {
	if _, ok := message.Payload.(*payload); !ok {
		return provider.Fail(provider.CodeBadPayload, "the payload is not for an apple notifier")
	}
	ctx, done := m.life.Track(ctx)
	defer done()
	return provider.Simulate(ctx, message)
}

// Probe returns an Untested verdict.
func (m *mockSender) Probe(context.Context) provider.Verdict { return provider.Verdict{} }

// Close cancels in-flight sends.
func (m *mockSender) Close() { m.life.Close() }
