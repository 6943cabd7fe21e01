package fcm

import (
	"context"
	"net/http"
	"net/url"
	"regexp"
	"strings"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/push/provider"
)

// maxConnsPerHost is the maximum number of connections per host. Each HTTP/2 connection carries up
// to 100 concurrent requests.
const maxConnsPerHost = 8

// v1Sender sends messages using the HTTP v1 API.
type v1Sender struct {
	cfg         provider.Config
	account     *account
	client      *egress.Client
	tokenClient *egress.Client // separate client for the token endpoint, whose URL may be supplied by a tenant
	tokenSource *provider.TokenSource
	life        *provider.Lifecycle
	url         string
}

func openV1(cfg provider.Config, a *account) *v1Sender {
	s := &v1Sender{
		cfg: cfg, account: a, life: provider.NewLifecycle(),
		client:      egress.NewClient(cfg.Egress(), egress.ClientOptions{Connections: maxConnsPerHost}),
		tokenClient: egress.NewClient(cfg.Egress(), egress.ClientOptions{Connections: 1, Guarded: !a.operatorEndpoint}),
		url:         strings.TrimSuffix(cfg.FCM, "/") + "/v1/projects/" + url.PathEscape(a.project) + "/messages:send",
	}
	s.tokenSource = provider.NewTokenSource(cfg.Now, func(ctx context.Context) (provider.Grant, provider.Result) {
		return a.grant(ctx, s.tokenClient, &s.cfg)
	})
	return s
}

// Send sends a single message.
func (s *v1Sender) Send(ctx context.Context, m provider.Message) provider.Result {
	p, ok := m.Payload.(*payload)
	if !ok {
		return provider.Fail(provider.CodeBadPayload, "the payload is not for a google notifier")
	}
	return s.send(ctx, s.body(m, p, false), m.Token)
}

// send posts a request body. If the access token is rejected, it fetches a new token and retries
// once.
func (s *v1Sender) send(ctx context.Context, body []byte, token string) provider.Result {
	ctx, done := s.life.Track(ctx)
	defer done()
	for retried := false; ; retried = true {
		bearer, failure := s.tokenSource.Get(ctx)
		if failure.Outcome != provider.Sent {
			return failure
		}
		resp, err := s.client.Post(ctx, egress.Request{
			URL:    s.url,
			Header: http.Header{"Authorization": {"Bearer " + bearer}, "Content-Type": {"application/json"}},
			Body:   body,
		})
		if err != nil {
			return provider.NetResult(ctx, err)
		}
		if resp.Status == http.StatusUnauthorized && parseError(resp.Body).code == "UNAUTHENTICATED" && !retried {
			s.tokenSource.Invalidate(bearer)
			continue
		}
		return v1Result(resp, s.cfg.Now()).Scrub(bearer, token)
	}
}

// body builds the request body for a message.
func (s *v1Sender) body(m provider.Message, p *payload, validateOnly bool) []byte {
	message := withDeliveryOptions(p.content(), deliveryOptions(&s.cfg, m, p))
	message = append(message, jsontext.Field{Name: targetField(m.Token), Value: provider.Marshal(m.Token)})
	request := jsontext.Fields{{Name: "message", Value: provider.Object(message)}}
	if validateOnly {
		request = append(request, jsontext.Field{Name: "validate_only", Value: []byte("true")})
	}
	return provider.Object(request)
}

// installationID matches a Firebase installation ID. A registration token is much longer.
var installationID = regexp.MustCompile(`^[c-f][\w-]{21}$`)

// targetField returns the field of a message that addresses a device with the given token.
func targetField(token string) string {
	if installationID.MatchString(token) {
		return "fid"
	}
	return "token"
}

// Probe verifies the credentials. It fetches an access token, and then requests that FCM validate a
// message addressed to a nonexistent device.
func (s *v1Sender) Probe(ctx context.Context) provider.Verdict {
	p := &payload{ttl: -1}
	r := s.send(ctx, s.body(provider.Message{Token: "trellis-probe"}, p, true), "")
	switch {
	case r.Outcome == provider.Sent, r.Code == "UNREGISTERED", r.Code == "INVALID_ARGUMENT":
		return provider.Verdict{State: provider.Verified}
	case r.Outcome == provider.Blocked, r.Level == provider.NotifierLevel && r.Outcome == provider.Failed:
		return provider.Verdict{State: provider.Rejected, Code: r.Code, Message: provider.Clip("Google rejected the credentials: " + r.Message)}
	}
	return provider.Verdict{Code: r.Code, Message: r.Message}
}

// Close cancels in-flight sends and closes the connections.
func (s *v1Sender) Close() {
	s.life.Close()
	s.client.Close()
	s.tokenClient.Close()
}
