package email

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/textproto"
	"strconv"
	"strings"
	"time"

	gomail "github.com/wneessen/go-mail"
	"github.com/wneessen/go-mail/smtp"

	"github.com/trellisdb/trellis/internal/setting"
)

// Security specifies how the connection to the SMTP server is encrypted.
type Security string

// Encryption modes. A password is never sent over an unencrypted connection, except to localhost or
// in hashed form with SCRAM or CRAM-MD5.
const (
	ImplicitTLS   Security = "tls"           // TLS from the start of the connection, usually on port 465
	StartTLS      Security = "starttls"      // mandatory STARTTLS, usually on port 587
	Opportunistic Security = "opportunistic" // STARTTLS if the server offers it; vulnerable to downgrade attacks
	Plain         Security = "none"
)

// SMTPConfig configures the connection to an SMTP server. Use [DefaultSMTPConfig] for the defaults.
type SMTPConfig struct {
	Host     string   `key:"smtp-host,noflag" help:"the host name of the SMTP server"`
	Port     int      `key:"smtp-port,noflag" default:"587" range:"1,65535" requires:"smtp-host" help:"the port of the SMTP server"`
	Security Security `key:"smtp-security,noflag" default:"starttls" choices:"tls,starttls,opportunistic,none" requires:"smtp-host" help:"the encryption of SMTP connections: tls, starttls, opportunistic or none"`
	Username string   `key:"smtp-username,noflag" requires:"smtp-host" help:"the username for SMTP authentication"`
	Password string   `key:"smtp-password,noflag" requires:"smtp-host" help:"the password for SMTP authentication"`
	Hello    string   `key:"smtp-hello,noflag" requires:"smtp-host" help:"the host name sent in the SMTP EHLO command (default: the host of base-url)"`
	From     string   `key:"mail-from,noflag" help:"the sender address of emails"`

	OAuth OAuthConfig

	// Timeout applies separately to a token request, to the connection setup and to each email.
	Timeout time.Duration
	RootCAs *x509.CertPool // trusted certificate authorities; nil means the system roots
}

// DefaultSMTPConfig returns the default configuration. The caller must set Host and From.
func DefaultSMTPConfig() SMTPConfig {
	return setting.WithDefaults(SMTPConfig{Timeout: 20 * time.Second})
}

func (c *SMTPConfig) check() error {
	badName := func(s string) bool {
		return s == "" || strings.ContainsFunc(s, func(r rune) bool { return r <= ' ' || r > '~' })
	}
	switch {
	case badName(c.Host):
		return fmt.Errorf("email: invalid SMTP host %q", c.Host)
	case c.Hello != "" && badName(c.Hello):
		return fmt.Errorf("email: invalid HELO name %q", c.Hello)
	case c.Timeout <= 0:
		return fmt.Errorf("email: SMTP timeout must be positive (got %s)", c.Timeout)
	case c.Username == "" && c.Password != "":
		return fmt.Errorf("email: SMTP password requires a username")
	}
	if err := c.checkOAuth(); err != nil {
		return err
	}
	return setting.Of(c).Check()
}

// SMTP is a [Sender] that delivers through an SMTP server. Each call to Send opens a new
// connection.
type SMTP struct {
	cfg       SMTPConfig
	from      author
	templates *Templates
	tokens    *tokenCache // nil without OAuth
}

// NewSMTP validates cfg and returns an SMTP sender. It does not connect to the server.
func NewSMTP(cfg SMTPConfig, t *Templates) (*SMTP, error) {
	if err := cfg.check(); err != nil {
		return nil, err
	}
	from, err := newAuthor(cfg.From)
	if err != nil {
		return nil, err
	}
	s := &SMTP{cfg: cfg, from: from, templates: t}
	if cfg.OAuth.TokenURL != "" {
		s.tokens = newTokenCache(&cfg)
	}
	return s, nil
}

// Send implements [Sender]. A 5xx response to an RCPT or DATA command is a permanent failure. All
// other failures are temporary. This includes rejected credentials and a rejected sender address,
// which affect every email and can be fixed by the operator.
func (s *SMTP) Send(ctx context.Context, m *Message) error {
	if err := m.Check(); err != nil {
		return err
	}
	text, err := s.templates.Render(m)
	if err != nil {
		return err
	}
	session, err := s.connect(ctx)
	if err != nil {
		return undelivered(failAll(m.Recipients, withContextCause(ctx, fmt.Errorf("connect to SMTP server %s: %w", s.address(), err))))
	}
	defer session.close()
	var failures []Failure
	for _, to := range m.Recipients {
		if f, failed := s.deliver(ctx, session, s.from.compose(m, text, to, time.Now()), to); failed {
			failures = append(failures, f)
		}
	}
	session.quit()
	return undelivered(failures)
}

// deliver sends one email. If the delivery fails, it returns a description of the failure and true.
func (s *SMTP) deliver(ctx context.Context, c *session, msg *gomail.Msg, to Recipient) (Failure, bool) {
	err := c.client.SendWithSMTPClient(c.conn, msg)
	if err == nil || msg.IsDelivered() {
		return Failure{}, false // An error that occurs after the server has accepted the email is not a delivery failure.
	}
	f := Failure{Recipient: to, Permanent: isPermanent(err), Cause: withContextCause(ctx, maskRecipient(err, to))}
	if ctx.Err() == nil {
		// Reset the transaction so that the rejected email does not affect the next one. An error
		// here means that the connection is lost, and the next delivery will report it.
		_ = c.client.ResetWithSMTPClient(c.conn)
	}
	return f, true
}

// isPermanent reports whether the server rejected the email permanently.
func isPermanent(err error) bool {
	var sent *gomail.SendError
	if !errors.As(err, &sent) {
		return false
	}
	switch sent.Reason {
	case gomail.ErrSMTPRcptTo, gomail.ErrSMTPData, gomail.ErrSMTPDataClose:
	default:
		return false
	}
	switch sent.EnhancedStatusCode() {
	case "5.2.252", "5.7.60": // Microsoft 365 rejects the sender address only after DATA.
		return false
	}
	switch code := sent.ErrorCode(); code {
	case 530, 534, 535, 538: // These are authentication errors, which the operator can fix.
		return false
	default:
		return code >= 500 && code < 600
	}
}

// maskRecipient masks the recipient's address in err, so that the error is safe to log and to store
// in a task.
func maskRecipient(err error, to Recipient) error {
	return errors.New(strings.ReplaceAll(err.Error(), to.Address, Mask(to.Address)))
}

// withContextCause returns err unchanged unless ctx is canceled, in which case it wraps err
// together with the cause of the cancellation.
func withContextCause(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", context.Cause(ctx), err)
	}
	return err
}

// failAll returns a temporary failure for each recipient.
func failAll(to []Recipient, cause error) []Failure {
	failures := make([]Failure, 0, len(to))
	for _, r := range to {
		failures = append(failures, Failure{Recipient: r, Cause: cause})
	}
	return failures
}

func (s *SMTP) address() string { return net.JoinHostPort(s.cfg.Host, strconv.Itoa(s.cfg.Port)) }

// session is a connection to the SMTP server.
type session struct {
	client            *gomail.Client
	conn              *smtp.Client
	raw               net.Conn
	stopCloseOnCancel func() bool // unregisters the function that closes raw when ctx is canceled
}

// connect opens a session with the password or with an access token.
func (s *SMTP) connect(ctx context.Context) (*session, error) {
	if s.tokens == nil {
		return s.dial(ctx, s.cfg.Password)
	}
	token, err := s.tokens.get(ctx)
	if err != nil {
		return nil, err
	}
	c, err := s.dial(ctx, token.AccessToken)
	if isRejectedCredential(err) {
		s.tokens.discard(token) // It may have been revoked, or lack a permission that was granted later.
	}
	return c, err
}

// isRejectedCredential reports whether the server has rejected the AUTH command (RFC 4954).
func isRejectedCredential(err error) bool {
	response, ok := errors.AsType[*textproto.Error](err)
	return ok && response.Code == 535
}

// dial connects to the server, negotiates TLS and authenticates with a password or token. The
// go-mail library honors ctx only while dialing, and leaks the connection if the greeting or
// authentication fails. The session therefore keeps the raw connection, so that it can be closed on
// cancellation or failure.
func (s *SMTP) dial(ctx context.Context, credential string) (*session, error) {
	tlsConfig := &tls.Config{ServerName: s.cfg.Host, RootCAs: s.cfg.RootCAs, MinVersion: tls.VersionTLS12}
	c := &session{stopCloseOnCancel: func() bool { return true }}
	client, err := gomail.NewClient(s.cfg.Host, s.options(tlsConfig, credential, func(dialCtx context.Context, network, _ string) (net.Conn, error) {
		raw, err := (&net.Dialer{}).DialContext(dialCtx, network, s.address())
		if err != nil {
			return nil, err
		}
		c.raw = raw
		c.stopCloseOnCancel = context.AfterFunc(ctx, func() { raw.Close() })
		if s.cfg.Security != ImplicitTLS {
			return raw, nil
		}
		encrypted := tls.Client(raw, tlsConfig)
		return encrypted, encrypted.HandshakeContext(dialCtx)
	})...)
	if err != nil {
		return nil, err
	}
	c.client = client
	if c.conn, err = client.DialToSMTPClientWithContext(ctx); err != nil {
		c.close()
		return nil, err
	}
	return c, nil
}

func (s *SMTP) options(tlsConfig *tls.Config, credential string, dial gomail.DialContextFunc) []gomail.Option {
	policy := map[Security]gomail.TLSPolicy{
		StartTLS: gomail.TLSMandatory, Opportunistic: gomail.TLSOpportunistic, Plain: gomail.NoTLS, ImplicitTLS: gomail.NoTLS,
	}[s.cfg.Security]
	options := []gomail.Option{
		gomail.WithPort(s.cfg.Port),
		gomail.WithHELO(cmp.Or(s.cfg.Hello, "localhost")),
		gomail.WithoutNoop(), // Do not send NOOP commands, because the per-email timeout does not apply to them.
		gomail.WithTimeout(s.cfg.Timeout),
		gomail.WithTLSConfig(tlsConfig),
		gomail.WithTLSPolicy(policy),
		gomail.WithDialContextFunc(dial),
	}
	if s.cfg.Username == "" {
		return options
	}
	options = append(options, gomail.WithUsername(s.cfg.Username), gomail.WithPassword(credential))
	if s.tokens != nil {
		return append(options, gomail.WithSMTPAuth(gomail.SMTPAuthXOAUTH2))
	}
	return append(options, gomail.WithOpportunisticSMTPAuth(
		gomail.SMTPAuthSCRAMSHA256, gomail.SMTPAuthSCRAMSHA1, gomail.SMTPAuthCramMD5, gomail.SMTPAuthPlain, gomail.SMTPAuthLogin))
}

// quit sends QUIT. Its error is ignored because the outcome of every email is already known.
func (c *session) quit() { _ = c.client.CloseWithSMTPClient(c.conn) }

func (c *session) close() {
	c.stopCloseOnCancel()
	if c.raw != nil {
		c.raw.Close()
	}
}
