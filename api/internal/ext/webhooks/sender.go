package webhooks

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/x509"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptrace"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/setting"
)

const (
	// maxResponseBytes is the maximum number of bytes read from a receiver's response. The body is
	// discarded.
	maxResponseBytes = 4 << 10
	// maxConnsPerHost exceeds the number of deliveries that a tenant has memory for, so that its slow
	// receivers cannot block those of other tenants on a shared host.
	maxConnsPerHost = 1 << 16
)

// Message is a webhook message.
type Message struct {
	URL     string
	ID      string // message ID, which stays the same across retries
	Body    []byte // JSON payload
	Secrets []string
	Headers Headers
}

// Config holds the operator's settings for webhooks.
type Config struct {
	AllowLocalhost bool `key:"webhooks-allow-localhost" help:"allow webhook URLs on this machine, such as http://localhost:3000; use it only for development, because it applies to every organization"`
	AllowPrivate   bool `key:"push-webhook-allow-private,noflag" help:"allows webhook URLs on private networks"`

	Timeout time.Duration  // timeout for each request
	RootCAs *x509.CertPool // trusted certificate authorities; nil selects the system's
}

// defaultTimeout is within the 15 to 30 seconds that Standard Webhooks recommends.
const defaultTimeout = 20 * time.Second

// DefaultConfig returns the default configuration, which blocks private addresses.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{Timeout: defaultTimeout})
}

// Sender posts messages that are signed as specified by https://www.standardwebhooks.com. It blocks
// private addresses unless its configuration allows them. It is safe for concurrent use.
type Sender struct {
	cfg           Config
	remote, local *egress.Client
}

// NewSender creates a Sender. The caller must call [Sender.Close] when done.
func NewSender(cfg Config) *Sender {
	outbound := egress.Config{Timeout: cfg.Timeout, RootCAs: cfg.RootCAs, AllowPrivate: cfg.AllowPrivate}
	return &Sender{
		cfg:    cfg,
		remote: egress.NewClient(outbound, egress.ClientOptions{Guarded: true, Connections: maxConnsPerHost}),
		local:  egress.NewClient(outbound, egress.ClientOptions{Loopback: true, Connections: maxConnsPerHost}),
	}
}

// Close closes the sender's connections. It must not be called while a message is in flight.
func (s *Sender) Close() {
	s.remote.Close()
	s.local.Close()
}

// route validates a URL and returns its host and the client that may connect to it.
func (s *Sender) route(text string) (client *egress.Client, host string, err error) {
	u, err := url.Parse(text)
	if err != nil {
		return nil, "", errors.New("invalid URL") // The parser's error contains the URL.
	}
	client, host = s.remote, u.Hostname()
	if address, _ := netip.ParseAddr(host); address.IsLoopback() || strings.EqualFold(host, "localhost") {
		switch {
		case s.cfg.AllowLocalhost:
			client = s.local
			if u.Scheme == "http" {
				u.Scheme = "https" // Apply the remaining checks.
			}
		case u.Scheme == "http" || !s.cfg.AllowPrivate:
			return nil, "", fmt.Errorf("%w; on a development server, allow it with --webhooks-allow-localhost", egress.ErrForbidden)
		}
	}
	_, err = egress.ParseURL(u.String())
	return client, host, err
}

// Check returns an error if the scheme or the host of a URL is not allowed. A host name that does
// not currently resolve is accepted, because every connection is checked again.
func (s *Sender) Check(ctx context.Context, text string) error {
	client, host, err := s.route(text)
	if err != nil {
		return err
	}
	if client == s.local || s.cfg.AllowPrivate {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, s.cfg.Timeout)
	defer cancel()
	return egress.GuardHost(ctx, host)
}

// statusError is a response whose status is not 2xx.
type statusError struct {
	status     int
	retryAfter time.Duration // delay that the receiver has requested, or 0
}

func (e statusError) Error() string {
	if e.status >= 300 && e.status < 400 {
		return fmt.Sprintf("receiver returned status %d; redirects are not followed", e.status)
	}
	return fmt.Sprintf("receiver returned status %d", e.status)
}

// statusOf returns the response status in an error from [Sender.Send], or 0 if there is none.
func statusOf(err error) int {
	e, _ := errors.AsType[statusError](err)
	return e.status
}

// retryAfterOf returns the delay that the receiver has requested in an error from [Sender.Send].
func retryAfterOf(err error) time.Duration {
	e, _ := errors.AsType[statusError](err)
	return e.retryAfter
}

// noResponseError means that the receiver accepted the connection, but then closed it or did not
// respond in time.
type noResponseError string

func (e noResponseError) Error() string { return string(e) }

// Send makes one attempt to post a message. It returns a nil error if the receiver responds with a
// 2xx status. Error messages are safe to show to the webhook's owner.
func (s *Sender) Send(ctx context.Context, m Message) error {
	// Check the URL again, because the server's settings may have changed since it was stored.
	client, _, err := s.route(m.URL)
	if err != nil {
		return err
	}
	header := http.Header{"Content-Type": {"application/json"}, "User-Agent": {"Trellis"}}
	for name, value := range m.Headers {
		header.Set(name, value)
	}
	at := strconv.FormatInt(time.Now().Unix(), 10)
	header.Set("webhook-id", m.ID)
	header.Set("webhook-timestamp", at)
	signature, err := sign(m.Secrets, m.ID, at, m.Body)
	if err != nil {
		return err
	}
	header.Set("webhook-signature", signature)
	var connected atomic.Bool
	ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }})
	resp, err := client.Post(ctx, egress.Request{URL: m.URL, Header: header, Body: m.Body, Limit: maxResponseBytes, IgnoreBody: true})
	switch {
	case err != nil && connected.Load():
		return noResponseError(egress.Describe(err))
	case err != nil:
		return errors.New(egress.Describe(err))
	case resp.Status < 200 || resp.Status >= 300:
		return statusError{resp.Status, egress.RetryAfter(resp.Header, time.Now())}
	}
	return nil
}

// secretPrefix is the prefix of every secret. The remainder is the base64-encoded key.
const secretPrefix = "whsec_"

// sign returns the value of the webhook-signature header, which contains one signature per secret.
func sign(secrets []string, id, timestamp string, body []byte) (string, error) {
	signatures := make([]string, len(secrets))
	for i, secret := range secrets {
		key, err := base64.StdEncoding.DecodeString(strings.TrimPrefix(secret, secretPrefix))
		if err != nil {
			return "", errors.New("malformed webhook secret")
		}
		mac := hmac.New(sha256.New, key)
		_, _ = fmt.Fprintf(mac, "%s.%s.", id, timestamp) // Writing to a hash never returns an error.
		_, _ = mac.Write(body)
		signatures[i] = "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
	}
	return strings.Join(signatures, " "), nil
}
