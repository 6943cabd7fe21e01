package wns

import (
	"context"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/push/provider"
)

// maxConnsPerHost is the maximum number of connections per host.
const maxConnsPerHost = 20

// maxChannelLen is the maximum length of a channel URL, in bytes.
const maxChannelLen = 2048

type sender struct {
	cfg         provider.Config
	client      *egress.Client // blocks private addresses, because clients supply the channel URLs
	tokenClient *egress.Client
	tokenSource *provider.TokenSource
	life        *provider.Lifecycle
}

// Open returns a sender for the notifier.
func (p *Provider) Open(n provider.Notifier) (provider.Sender, error) {
	s := &sender{
		cfg: p.cfg, life: provider.NewLifecycle(),
		client:      egress.NewClient(p.cfg.Egress(), egress.ClientOptions{Guarded: true, Connections: maxConnsPerHost}),
		tokenClient: egress.NewClient(p.cfg.Egress(), egress.ClientOptions{Connections: 1}),
	}
	c := credentialsOf(&p.cfg, n)
	s.tokenSource = provider.NewTokenSource(p.cfg.Now, func(ctx context.Context) (provider.Grant, provider.Result) {
		return provider.FetchGrant(ctx, s.tokenClient, p.cfg.Now, c.endpoint, c.form, c.secret)
	})
	return s, nil
}

// Send sends the parts of a message sequentially, skipping any that an earlier attempt delivered.
func (s *sender) Send(ctx context.Context, m provider.Message) provider.Result {
	p, ok := m.Payload.(*payload)
	switch {
	case !ok:
		return provider.Fail(provider.CodeBadPayload, "the payload is not for a windows notifier")
	case p.badRaw:
		return provider.Fail(provider.CodeBadPayload, "raw in windows payload must be a string")
	case !s.isChannel(m.Token):
		return provider.Fail(provider.CodeBadToken, "channel must be an https URL on a WNS host")
	}
	ctx, done := s.life.Track(ctx)
	defer done()
	var last provider.Result
	for i, part := range p.parts {
		if i < m.Accepted {
			continue
		}
		last = s.post(ctx, m, part)
		if last.Outcome != provider.Sent {
			last.Accepted = i
			return last
		}
	}
	last.Accepted = len(p.parts)
	return last
}

// isChannel reports whether token is an https URL on an allowed WNS host.
func (s *sender) isChannel(token string) bool {
	u, err := egress.ParseURL(token)
	if err != nil {
		return false
	}
	if len(token) > maxChannelLen {
		return false
	}
	host := casefold.Host(u.Hostname())
	for _, known := range s.cfg.WNSHosts {
		if host == known || (strings.HasPrefix(known, ".") && strings.HasSuffix(host, known)) {
			return true
		}
	}
	return false
}

// post sends one part. If the access token is rejected, it fetches a new token and retries once.
func (s *sender) post(ctx context.Context, m provider.Message, part part) provider.Result {
	for retried := false; ; retried = true {
		bearer, failure := s.tokenSource.Get(ctx)
		if failure.Outcome != provider.Sent {
			return failure
		}
		resp, err := s.client.Post(ctx, egress.Request{URL: m.Token, Header: s.header(bearer, m, part), Body: part.body})
		if err != nil {
			return provider.NetResult(ctx, err)
		}
		if resp.Status == http.StatusUnauthorized && !retried {
			s.tokenSource.Invalidate(bearer)
			continue
		}
		return result(resp, s.cfg.Now()).Scrub(bearer, m.Token)
	}
}

func (s *sender) header(bearer string, m provider.Message, part part) http.Header {
	h := http.Header{}
	h.Set("Authorization", "Bearer "+bearer)
	h.Set("X-WNS-Type", "wns/"+part.kind)
	h.Set("X-WNS-RequestForStatus", "true")
	h.Set("Content-Type", "text/xml")
	if part.kind == "raw" {
		h.Set("Content-Type", "application/octet-stream")
		h.Set("X-WNS-Cache-Policy", "cache")
	}
	if !m.Expires.IsZero() {
		h.Set("X-WNS-TTL", strconv.FormatInt(max(int64(m.Expires.Sub(s.cfg.Now()).Seconds()), 0), 10))
	}
	return h
}

// result converts a WNS response to a provider.Result.
func result(a egress.Response, now time.Time) provider.Result {
	code := strconv.Itoa(a.Status)
	text := code + " from WNS"
	if description := a.Header.Get("X-WNS-Error-Description"); description != "" {
		text += ": " + description
	}
	var r provider.Result
	switch {
	case a.Status == http.StatusOK:
		r = statusResult(a.Header)
	case a.Status == http.StatusUnauthorized:
		r = provider.Block(code, text)
	case a.Status == http.StatusForbidden:
		r = provider.FailNotifier(code, text)
	case a.Status == http.StatusNotFound, a.Status == http.StatusGone:
		r = provider.FailInvalidToken(code, text, time.Time{})
	case a.Status == http.StatusNotAcceptable, a.Status == http.StatusTooManyRequests: // The limit is the sender's.
		r = provider.Transient(provider.NotifierLevel, code, text)
		r.SlowDown = true
	case a.Status >= 500:
		r = provider.Transient(provider.NotifierLevel, code, text)
	default:
		r = provider.Fail(code, text)
	}
	if r.Outcome == provider.Retry {
		r.RetryAfter = egress.RetryAfter(a.Header, now)
	}
	r.ProviderID = provider.ClipID(a.Header.Get("X-WNS-Msg-ID"))
	return r
}

// statusResult returns the result for a 200 response, which depends on the WNS status header.
func statusResult(h http.Header) provider.Result {
	status := h.Get("X-WNS-Status")
	if status == "" {
		status = h.Get("X-WNS-NotificationStatus")
	}
	switch status {
	case "dropped":
		return provider.Fail(status, "WNS dropped the notification")
	case "channelthrottled":
		return provider.Transient(provider.TokenLevel, status, "WNS throttled the channel")
	}
	return provider.Result{}
}

// Probe verifies the credentials by fetching an access token.
func (s *sender) Probe(ctx context.Context) provider.Verdict {
	ctx, done := s.life.Track(ctx)
	defer done()
	_, r := s.tokenSource.Get(ctx)
	switch r.Outcome {
	case provider.Sent:
		return provider.Verdict{State: provider.Verified}
	case provider.Blocked:
		return provider.Verdict{State: provider.Rejected, Code: r.Code, Message: provider.Clip("Microsoft rejected the credentials: " + r.Message)}
	}
	return provider.Verdict{Code: r.Code, Message: r.Message}
}

// Close cancels in-flight sends and closes the connections.
func (s *sender) Close() {
	s.life.Close()
	s.client.Close()
	s.tokenClient.Close()
}
