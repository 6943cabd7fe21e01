package email

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"time"

	"golang.org/x/oauth2"
	"golang.org/x/oauth2/clientcredentials"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/internal/fault"
)

// OAuthConfig configures SMTP authentication with XOAUTH2. The sender obtains its access tokens
// with the client credentials grant (RFC 6749, section 4.4).
type OAuthConfig struct {
	TokenURL     string `key:"smtp-oauth-token-url,noflag" requires:"smtp-host" help:"the token endpoint for SMTP authentication with XOAUTH2"`
	ClientID     string `key:"smtp-oauth-client-id,noflag" requires:"smtp-host" help:"the OAuth client ID"`
	ClientSecret string `key:"smtp-oauth-client-secret,noflag" requires:"smtp-host" help:"the OAuth client secret"`
	Scope        string `key:"smtp-oauth-scope,noflag" default:"https://outlook.office365.com/.default" requires:"smtp-oauth-token-url" help:"the scope of the tokens"`
}

func (c *SMTPConfig) checkOAuth() error {
	o := &c.OAuth
	if o.TokenURL == "" && o.ClientID == "" && o.ClientSecret == "" {
		return nil
	}
	switch {
	case o.TokenURL == "" || o.ClientID == "" || o.ClientSecret == "":
		return errors.New("smtp-oauth-token-url, smtp-oauth-client-id and smtp-oauth-client-secret must be set together")
	case c.Username == "":
		return errors.New("smtp-username must name the mailbox when smtp-oauth-token-url is set")
	case c.Password != "":
		return errors.New("smtp-password and smtp-oauth-token-url must not both be set")
	case c.Security != StartTLS && c.Security != ImplicitTLS:
		// The mail library would send a token over an unencrypted connection.
		return fmt.Errorf("smtp-security must be starttls or tls when smtp-oauth-token-url is set (got %q)", c.Security)
	}
	if _, err := egress.ParseURL(o.TokenURL); err != nil {
		return fmt.Errorf("invalid smtp-oauth-token-url: %w", err)
	}
	return nil
}

// tokenRenewalMargin is the remaining lifetime below which a token is replaced.
const tokenRenewalMargin = 2 * time.Minute

// tokenCache obtains access tokens and reuses them. It is safe for concurrent use. Unlike with
// [oauth2.ReuseTokenSource], each caller has its own context, and can discard a rejected token.
type tokenCache struct {
	grant    clientcredentials.Config
	outbound egress.Config
	current  atomic.Pointer[oauth2.Token]
	// busy is a lock that limits the token requests to one at a time.
	busy chan struct{}
}

func newTokenCache(cfg *SMTPConfig) *tokenCache {
	return &tokenCache{
		grant: clientcredentials.Config{
			TokenURL: cfg.OAuth.TokenURL, ClientID: cfg.OAuth.ClientID, ClientSecret: cfg.OAuth.ClientSecret,
			Scopes: strings.Fields(cfg.OAuth.Scope), AuthStyle: oauth2.AuthStyleInParams,
		},
		outbound: egress.Config{Timeout: cfg.Timeout, RootCAs: cfg.RootCAs},
		busy:     make(chan struct{}, 1),
	}
}

// get returns the cached token, or requests one if that is missing or about to expire.
func (c *tokenCache) get(ctx context.Context) (*oauth2.Token, error) {
	ctx, cancel := context.WithTimeout(ctx, c.outbound.Timeout)
	defer cancel()
	select {
	case c.busy <- struct{}{}:
		defer func() { <-c.busy }()
	case <-ctx.Done():
		return nil, fmt.Errorf("wait for OAuth token: %w", ctx.Err())
	}
	// A token without an expiry is never reused, because the zero time is in the past.
	token := c.current.Load()
	if token != nil && time.Until(token.Expiry) > tokenRenewalMargin {
		return token, nil
	}
	token, err := c.request(ctx)
	if err != nil {
		return nil, fmt.Errorf("request OAuth token: %w", err)
	}
	c.current.Store(token)
	return token, nil
}

// discard removes a token from the cache, unless it has already been replaced.
func (c *tokenCache) discard(token *oauth2.Token) { c.current.CompareAndSwap(token, nil) }

// request obtains a new token. It follows no redirect, which would pass on the client secret.
func (c *tokenCache) request(ctx context.Context) (*oauth2.Token, error) {
	transport := egress.NewClient(c.outbound, egress.ClientOptions{Connections: 1})
	defer transport.Close()
	client := &http.Client{
		Transport:     transport,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
	token, err := c.grant.Token(context.WithValue(ctx, oauth2.HTTPClient, client))
	rejected, ok := errors.AsType[*oauth2.RetrieveError](err)
	if !ok {
		return token, err
	}
	// The library's error can contain the whole response, which may repeat the request.
	reason := strings.TrimSpace(rejected.ErrorCode + " " + rejected.ErrorDescription)
	reason = strings.ReplaceAll(reason, c.grant.ClientSecret, "[redacted]")
	return nil, fmt.Errorf("unexpected status %d: %q", rejected.Response.StatusCode, fault.Ellipsize(reason, 300))
}
