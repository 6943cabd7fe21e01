package webpush

import (
	"context"
	"crypto/ecdh"
	"crypto/rand"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/push/provider"
)

// maxConnsPerHost is the maximum number of connections per push service host.
const maxConnsPerHost = 20

type sender struct {
	cfg        provider.Config
	client     *egress.Client
	life       *provider.Lifecycle
	vapid      vapid
	ttl        int64 // default time to live, in seconds
	rejections rejectionTracker
}

// Open returns a sender for the notifier.
func (p *Provider) Open(n provider.Notifier) (provider.Sender, error) {
	key, err := parsePrivate(n.Secrets["vapidPrivateKey"])
	if err != nil {
		return nil, fmt.Errorf("open webpush notifier: %w", err)
	}
	s := &sender{
		cfg: p.cfg, life: provider.NewLifecycle(), ttl: defaultTTL,
		client: egress.NewClient(p.cfg.Egress(), egress.ClientOptions{Guarded: true, Connections: maxConnsPerHost}),
		vapid: vapid{
			key: key, public: encode(publicBytes(key)), subject: n.Text("subject"), now: p.cfg.Now,
			tokens: newOriginCache[signedToken](),
		},
		rejections: rejectionTracker{byOrigin: newOriginCache[endpointSet]()},
	}
	if ttl, ok := seconds(n.Properties["defaultTtl"]); ok {
		s.ttl = ttl
	}
	return s, nil
}

// Send encrypts a message and posts it to the subscription's endpoint.
func (s *sender) Send(ctx context.Context, m provider.Message) provider.Result {
	p, ok := m.Payload.(*payload)
	if !ok {
		return provider.Fail(provider.CodeBadPayload, "the payload is not for a webpush notifier")
	}
	sub, err := parseSubscription([]byte(m.Token))
	if err != nil {
		return provider.Fail(provider.CodeBadToken, "the device's push subscription is incomplete or invalid")
	}
	ctx, done := s.life.Track(ctx)
	defer done()
	body, err := encryptMessage(sub, p.plain)
	if err != nil {
		return provider.Fail(provider.CodeBadToken, "failed to encrypt the message for the push subscription")
	}
	header, err := s.header(sub, m, p)
	if err != nil {
		return provider.Block("401", "failed to sign with the VAPID key")
	}
	endpoint := sub.endpoint.String()
	resp, err := s.client.Post(ctx, egress.Request{URL: endpoint, Header: header, Body: body})
	if err != nil {
		return provider.NetResult(ctx, err)
	}
	return s.result(resp, sub.origin(), endpoint).Scrub(header.Get("Authorization"), endpoint)
}

// encryptMessage encrypts plain with a fresh ephemeral key and salt.
func encryptMessage(sub *subscription, plain []byte) ([]byte, error) {
	own, err := ecdh.P256().GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	salt := make([]byte, saltSize)
	if _, err := rand.Read(salt); err != nil {
		return nil, err
	}
	return encrypt(sub, own, salt, plain)
}

func (s *sender) header(sub *subscription, m provider.Message, p *payload) (http.Header, error) {
	authorization, err := s.vapid.authorization(sub.origin())
	if err != nil {
		return nil, err
	}
	h := http.Header{}
	h.Set("Authorization", authorization)
	h.Set("Content-Type", "application/octet-stream")
	h.Set("Content-Encoding", "aes128gcm")
	h.Set("TTL", strconv.FormatInt(s.timeToLive(m, p), 10))
	h.Set("Urgency", urgency(m, p))
	if p.topic != "" {
		h.Set("Topic", p.topic)
	}
	return h, nil
}

// timeToLive returns the number of seconds for which the push service may store the message.
func (s *sender) timeToLive(m provider.Message, p *payload) int64 {
	switch {
	case p.ttl >= 0:
		return p.ttl
	case m.Expires.IsZero():
		return s.ttl
	}
	return min(max(int64(m.Expires.Sub(s.cfg.Now()).Seconds()), 0), maxTTL)
}

func urgency(m provider.Message, p *payload) string {
	switch {
	case p.urgency != "":
		return p.urgency
	case m.Priority == provider.PriorityHigh:
		return "high"
	}
	return "normal"
}

// result converts a push service response to a provider.Result.
func (s *sender) result(a egress.Response, origin, endpoint string) provider.Result {
	code := strconv.Itoa(a.Status)
	text := code + " from the push service"
	if len(a.Body) > 0 {
		text += ": " + string(a.Body[:min(len(a.Body), provider.MaxMessageBytes)])
	}
	switch {
	case a.Status == http.StatusOK, a.Status == http.StatusCreated, a.Status == http.StatusAccepted:
		s.rejections.reset(origin)
		return provider.Result{ProviderID: provider.ClipID(a.Header.Get("Location"))}
	case a.Status == http.StatusUnauthorized, a.Status == http.StatusForbidden:
		if s.rejections.recordRejection(origin, endpoint) {
			return provider.FailNotifier(code, text)
		}
		return provider.Fail(code, text)
	case a.Status == http.StatusNotFound, a.Status == http.StatusGone:
		return provider.FailInvalidToken(code, text, time.Time{})
	case a.Status == http.StatusTooManyRequests, a.Status == http.StatusNotAcceptable: // Edge uses WNS, which throttles with 406.
		r := provider.Transient(provider.TokenLevel, code, text)
		r.RetryAfter = egress.RetryAfter(a.Header, s.cfg.Now())
		return r
	case a.Status >= 500:
		r := provider.Transient(provider.NotifierLevel, code, text)
		r.RetryAfter = egress.RetryAfter(a.Header, s.cfg.Now())
		return r
	}
	return provider.Fail(code, text)
}

// Probe returns an Untested verdict, because a push service cannot be contacted without a
// subscription.
func (s *sender) Probe(context.Context) provider.Verdict { return provider.Verdict{} }

// Close cancels in-flight sends and closes the connections.
func (s *sender) Close() {
	s.life.Close()
	s.client.Close()
}
