package email

import (
	"context"
	"io"
	"net/http"
	"strings"
	"sync"
	"testing"
)

// wantRetry sends an email, and returns the text of the error, which must be temporary.
func wantRetry(ctx context.Context, t *testing.T, s *SMTP, reason string) string {
	t.Helper()
	m := reset("ann@example.org")
	err := s.Send(ctx, m)
	if _, some := Remaining(m, err); !some {
		t.Fatalf("got %v, want a temporary error", err)
	}
	if !strings.Contains(err.Error(), reason) {
		t.Errorf("got %v, want an error with %q", err, reason)
	}
	return err.Error()
}

func mustSend(t *testing.T, s *SMTP) {
	t.Helper()
	if err := s.Send(t.Context(), reset("ann@example.org")); err != nil {
		t.Error(err)
	}
}

func (m *microsoftTenant) wantCounts(t *testing.T, emails int, tokens int64) {
	t.Helper()
	if got := len(m.smtp.emails()); got != emails {
		t.Errorf("got %d emails, want %d", got, emails)
	}
	if got := m.issued.Load(); got != tokens {
		t.Errorf("got %d tokens, want %d", got, tokens)
	}
}

func TestConcurrentSendsShareAToken(t *testing.T) {
	tenant := startMicrosoftTenant(t)
	s := tenant.smtp.sender(t, tenant.configure)
	var all sync.WaitGroup
	for range 4 {
		all.Go(func() { mustSend(t, s) })
	}
	all.Wait()
	tenant.wantCounts(t, 4, 1)
}

func TestTokenIsRenewedBeforeItExpires(t *testing.T) {
	tenant := startMicrosoftTenant(t)
	tenant.lifetime.Store(60)
	s := tenant.smtp.sender(t, tenant.configure)
	mustSend(t, s)
	mustSend(t, s)
	tenant.wantCounts(t, 2, 2)
}

func TestRevokedTokenIsReplaced(t *testing.T) {
	tenant := startMicrosoftTenant(t)
	s := tenant.smtp.sender(t, tenant.configure)
	mustSend(t, s)
	tenant.valid.Clear()
	wantRetry(t.Context(), t, s, "5.7.3")
	mustSend(t, s)
	tenant.wantCounts(t, 2, 2)
}

// TestOperatorMistakesAreRetried verifies that no email is lost while a setting is wrong.
func TestOperatorMistakesAreRetried(t *testing.T) {
	const wrongSecret = "wr0ng-s3cret"
	for reason, edit := range map[string]func(*SMTPConfig){
		"invalid_client": func(c *SMTPConfig) { c.OAuth.ClientSecret = wrongSecret },
		"invalid_scope":  func(c *SMTPConfig) { c.OAuth.Scope = "https://graph.microsoft.com/.default" },
		"5.7.3":          func(c *SMTPConfig) { c.Username = "other@acme.test" },
		"SendAsDenied":   func(c *SMTPConfig) { c.From = "other@acme.test" },
		"5.7.139":        func(c *SMTPConfig) { c.OAuth, c.Password = OAuthConfig{}, wrongSecret },
		"5.7.57":         func(c *SMTPConfig) { c.OAuth, c.Username = OAuthConfig{}, "" },
	} {
		t.Run(reason, func(t *testing.T) {
			tenant := startMicrosoftTenant(t)
			s := tenant.smtp.sender(t, func(c *SMTPConfig) {
				tenant.configure(c)
				edit(c)
			})
			text := wantRetry(t.Context(), t, s, reason)
			if strings.Contains(text, wrongSecret) || strings.Contains(text, tenantSecret) {
				t.Errorf("the error contains a secret: %s", text)
			}
		})
	}
}

func TestTokenRequestIsNotRedirected(t *testing.T) {
	tenant := startMicrosoftTenant(t)
	tenant.useEndpoint(t, http.RedirectHandler(tenant.tokenURL, http.StatusTemporaryRedirect).ServeHTTP)
	wantRetry(t.Context(), t, tenant.smtp.sender(t, tenant.configure), "status 307")
	tenant.wantCounts(t, 0, 0)
}

func TestTokenRequestIsCanceled(t *testing.T) {
	tenant := startMicrosoftTenant(t)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	tenant.useEndpoint(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // The server notices a disconnect only after the body.
		cancel()
		<-r.Context().Done()
	})
	wantRetry(ctx, t, tenant.smtp.sender(t, tenant.configure), "context canceled")
}

func TestInvalidOAuthConfig(t *testing.T) {
	tenant := microsoftTenant{tokenURL: "https://login.example.org/token"}
	for name, edit := range map[string]func(*SMTPConfig){
		"no token URL":  func(c *SMTPConfig) { c.OAuth.TokenURL = "" },
		"no client":     func(c *SMTPConfig) { c.OAuth.ClientID = "" },
		"no secret":     func(c *SMTPConfig) { c.OAuth.ClientSecret = "" },
		"no mailbox":    func(c *SMTPConfig) { c.Username = "" },
		"password":      func(c *SMTPConfig) { c.Password = "x" },
		"http":          func(c *SMTPConfig) { c.OAuth.TokenURL = "http://login.example.org/token" },
		"opportunistic": func(c *SMTPConfig) { c.Security = Opportunistic },
		"unencrypted":   func(c *SMTPConfig) { c.Security = Plain },
	} {
		cfg := DefaultSMTPConfig()
		cfg.Host, cfg.From = "mail.example.org", tenantMailbox
		tenant.configure(&cfg)
		if err := cfg.check(); err != nil {
			t.Fatal(err)
		}
		edit(&cfg)
		if cfg.check() == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
