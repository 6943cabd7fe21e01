package provider

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strconv"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/egress"
)

// fetchRetryDelay is the minimum delay before contacting a token endpoint again after a failure.
const fetchRetryDelay = 2 * time.Second

// Grant is an OAuth access token and the time at which it should be replaced.
type Grant struct {
	Token   string
	Expires time.Time
}

// TokenSource caches an access token, and fetches a new token when the current one is about to
// expire or has been rejected. Only one goroutine fetches at a time, and concurrent callers share
// its result. Use NewTokenSource to create a TokenSource. It is safe for concurrent use.
type TokenSource struct {
	fetch     func(ctx context.Context) (Grant, Result)
	now       func() time.Time
	fetchLock chan struct{} // semaphore of capacity 1, held while fetching
	mu        struct {
		sync.Mutex
		grant    Grant
		failedAt time.Time // time of the last failed fetch
		failed   Result
	}
}

// NewTokenSource returns a TokenSource that obtains access tokens by calling fetch. If fetch cannot
// obtain a token, it must return a Result that describes the failure.
func NewTokenSource(now func() time.Time, fetch func(ctx context.Context) (Grant, Result)) *TokenSource {
	return &TokenSource{fetch: fetch, now: now, fetchLock: make(chan struct{}, 1)}
}

// Get returns an access token that has neither expired nor been invalidated. If no token can be
// obtained, the returned Result describes the failure and has an Outcome other than Sent.
func (b *TokenSource) Get(ctx context.Context) (string, Result) {
	if token, failed, ok := b.cached(); ok {
		return token, failed
	}
	select {
	case b.fetchLock <- struct{}{}:
		defer func() { <-b.fetchLock }()
	case <-ctx.Done():
		return "", NetResult(ctx, ctx.Err())
	}
	if token, failed, ok := b.cached(); ok { // Another goroutine completed a fetch while this one was waiting.
		return token, failed
	}
	grant, failed := b.fetch(ctx)
	if failed.Outcome != Sent && ctx.Err() != nil {
		return "", failed // Do not cache a failure caused by the caller's cancellation.
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if failed.Outcome != Sent {
		b.mu.failedAt = b.now()
		b.mu.failed = failed
		return "", failed
	}
	b.mu.grant = grant
	b.mu.failedAt = time.Time{}
	return grant.Token, Result{}
}

func (b *TokenSource) cached() (string, Result, bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := b.now()
	if b.mu.grant.Token != "" && now.Before(b.mu.grant.Expires) {
		return b.mu.grant.Token, Result{}, true
	}
	if !b.mu.failedAt.IsZero() && now.Sub(b.mu.failedAt) < fetchRetryDelay {
		return "", b.mu.failed, true
	}
	return "", Result{}, false
}

// Invalidate discards the cached token if it equals token. Call it when the push service rejects a
// token.
func (b *TokenSource) Invalidate(token string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.mu.grant.Token == token {
		b.mu.grant = Grant{}
	}
}

// FetchGrant requests an access token from an OAuth 2.0 token endpoint (RFC 6749). The given
// secrets are redacted from the result.
func FetchGrant(ctx context.Context, c *egress.Client, now func() time.Time, endpoint string, form url.Values, secrets ...string) (Grant, Result) {
	resp, err := c.Post(ctx, egress.Request{
		URL:    endpoint,
		Header: http.Header{"Content-Type": {"application/x-www-form-urlencoded"}, "Accept": {"application/json"}},
		Body:   []byte(form.Encode()),
	})
	if err != nil {
		return Grant{}, NetResult(ctx, err)
	}
	var parsed struct {
		Token       string `json:"access_token"`
		Expires     any    `json:"expires_in"`
		Error       string `json:"error"`
		Description string `json:"error_description"`
	}
	malformed := json.Unmarshal(resp.Body, &parsed) != nil
	switch {
	case resp.Status == http.StatusOK && !malformed && validAccessToken(parsed.Token):
		return Grant{Token: parsed.Token, Expires: expiry(now(), parsed.Expires)}, Result{}
	case resp.Status == http.StatusTooManyRequests || resp.Status >= 500:
		r := Transient(NotifierLevel, CodeUnreachable, "token endpoint returned "+http.StatusText(resp.Status))
		r.RetryAfter = egress.RetryAfter(resp.Header, now())
		return Grant{}, r
	case resp.Status == http.StatusBadRequest || resp.Status == http.StatusUnauthorized || resp.Status == http.StatusForbidden:
		code := clip(parsed.Error, 64)
		if malformed || code == "" {
			code = "invalid_client"
		}
		return Grant{}, Block(code, "token endpoint rejected the credentials: "+parsed.Description).Scrub(secrets...)
	}
	return Grant{}, Transient(NotifierLevel, CodeBadResponse, "token endpoint returned an unexpected response")
}

// validAccessToken reports whether token can be sent in an HTTP header.
func validAccessToken(token string) bool {
	if token == "" || len(token) > 16<<10 {
		return false
	}
	for i := range len(token) {
		if token[i] <= ' ' || token[i] > '~' {
			return false
		}
	}
	return true
}

// expiry returns the time at which to replace a token: one minute before it expires, or halfway
// through its lifetime if that is later. The expiresIn value may be a number or a string, because
// token endpoints use both.
func expiry(now time.Time, expiresIn any) time.Time {
	var seconds float64
	switch v := expiresIn.(type) {
	case float64:
		seconds = v
	case string:
		if n, err := strconv.ParseUint(v, 10, 64); err == nil {
			seconds = float64(n)
		}
	}
	lifetime := time.Duration(min(max(seconds, 0), 7*86400)) * time.Second
	if lifetime == 0 {
		lifetime = 5 * time.Minute // The endpoint gave no lifetime, so use a conservative default.
	}
	return now.Add(max(lifetime/2, lifetime-time.Minute))
}
