package email

import (
	"crypto/rand"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/emersion/go-sasl"
	gosmtp "github.com/emersion/go-smtp"
)

const (
	tenantMailbox = "noreply@acme.test"
	tenantClient  = "acme-client"
	tenantSecret  = "cl1ent~s3cret"
)

// microsoftTenant mocks the token endpoint and the SMTP authentication of Microsoft 365; see:
//
//	https://learn.microsoft.com/exchange/client-developer/legacy-protocols/how-to-authenticate-an-imap-pop-smtp-application-by-using-oauth
type microsoftTenant struct {
	smtp     *testServer
	tokenURL string
	lifetime atomic.Int64 // lifetime of new tokens, in seconds
	issued   atomic.Int64
	valid    sync.Map // set of the tokens that have not been revoked
}

func startMicrosoftTenant(t *testing.T) *microsoftTenant {
	t.Helper()
	m := new(microsoftTenant)
	m.lifetime.Store(3599)
	m.smtp = startServer(t, func(p *testServer, _ *gosmtp.Server) { p.microsoft = m }, false)
	m.useEndpoint(t, m.issueToken)
	return m
}

// useEndpoint starts the token endpoint for the senders that are created afterward.
func (m *microsoftTenant) useEndpoint(t *testing.T, handler http.HandlerFunc) {
	endpoint := httptest.NewTLSServer(handler)
	t.Cleanup(endpoint.Close)
	m.smtp.roots.AddCert(endpoint.Certificate())
	m.tokenURL = endpoint.URL + "/acme/oauth2/v2.0/token"
}

// configure sets the credentials of the tenant.
func (m *microsoftTenant) configure(c *SMTPConfig) {
	c.Security = StartTLS
	c.Username = tenantMailbox
	c.OAuth.TokenURL = m.tokenURL
	c.OAuth.ClientID = tenantClient
	c.OAuth.ClientSecret = tenantSecret
}

func (m *microsoftTenant) issueToken(w http.ResponseWriter, r *http.Request) {
	respond := func(status int, body map[string]any) {
		w.Header().Set("Content-Type", "application/json")
		w.WriteHeader(status)
		_ = json.NewEncoder(w).Encode(body) // The client may have disconnected.
	}
	secret := r.PostFormValue("client_secret")
	switch {
	case r.PostFormValue("grant_type") != "client_credentials":
		respond(http.StatusBadRequest, map[string]any{"error": "unsupported_grant_type"})
	case r.PostFormValue("client_id") != tenantClient || secret != tenantSecret:
		respond(http.StatusUnauthorized, map[string]any{"error": "invalid_client", "error_description": "invalid secret " + secret})
	case r.PostFormValue("scope") != "https://outlook.office365.com/.default":
		respond(http.StatusBadRequest, map[string]any{"error": "invalid_scope"})
	default:
		token := strings.Repeat(rand.Text(), 80) // Real tokens have about 2,000 characters.
		m.valid.Store(token, true)
		m.issued.Add(1)
		respond(http.StatusOK, map[string]any{"token_type": "Bearer", "access_token": token, "expires_in": m.lifetime.Load()})
	}
}

// authenticate handles AUTH. The server offers LOGIN, but rejects every password by default.
func (m *microsoftTenant) authenticate(session *serverSession, mechanism string) (sasl.Server, error) {
	if mechanism != "XOAUTH2" {
		return nil, smtpError(535, gosmtp.EnhancedCode{5, 7, 139}, "basic authentication is disabled")
	}
	return xoauth2Server{tenant: m, session: session}, nil
}

type xoauth2Server struct {
	tenant  *microsoftTenant
	session *serverSession
}

// Next implements [sasl.Server].
func (x xoauth2Server) Next(response []byte) (challenge []byte, done bool, err error) {
	rest, hasUser := strings.CutPrefix(string(response), "user="+tenantMailbox+"\x01auth=Bearer ")
	token, hasEnd := strings.CutSuffix(rest, "\x01\x01")
	_, isValid := x.tenant.valid.Load(token)
	if !hasUser || !hasEnd || !isValid {
		return nil, true, smtpError(535, gosmtp.EnhancedCode{5, 7, 3}, "authentication unsuccessful")
	}
	x.session.user = tenantMailbox
	return nil, true, nil
}
