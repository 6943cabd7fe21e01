package email

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"io"
	"log"
	"math/big"
	"net"
	netmail "net/mail"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"
	"unicode"

	"github.com/emersion/go-sasl"
	gosmtp "github.com/emersion/go-smtp"
)

// receivedEmail is an email that the test server has accepted.
type receivedEmail struct {
	from, body string
	to         []string
	encrypted  bool
	user       string
}

// testServer is a configurable SMTP server on a loopback address. It rejects what the standards and
// large providers reject.
type testServer struct {
	host  string
	port  int
	roots *x509.CertPool

	rcpt func(to string) error // handles RCPT commands; nil accepts every recipient
	data func(n int, body string) error
	// microsoft, if not nil, makes the server require its tokens, as Microsoft 365 does.
	microsoft *microsoftTenant

	mu struct {
		sync.Mutex
		emails   []receivedEmail
		tried    int
		commands []string
	}
}

// startServer starts an SMTP server that is configured by the edit callback.
func startServer(t *testing.T, edit func(*testServer, *gosmtp.Server), implicit bool) *testServer {
	t.Helper()
	p := &testServer{host: "127.0.0.1"}
	certificate, roots := newCertificate(t)
	p.roots = roots
	server := gosmtp.NewServer(gosmtp.BackendFunc(p.newSession))
	server.Domain = "post.test"
	server.TLSConfig = &tls.Config{Certificates: []tls.Certificate{certificate}}
	server.ErrorLog = log.New(io.Discard, "", 0)
	server.MaxRecipients = 10
	server.MaxLineLength = 12288 // the limit of an AUTH command (RFC 4954, section 4)
	if edit != nil {
		edit(p, server)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p.port = l.Addr().(*net.TCPAddr).Port
	if implicit {
		l = tls.NewListener(l, server.TLSConfig)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		_ = server.Serve(l)
	}()
	t.Cleanup(func() {
		server.Close()
		<-done
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		_ = server.Shutdown(ctx)
	})
	return p
}

func smtpError(code int, enhanced gosmtp.EnhancedCode, message string) error {
	return &gosmtp.SMTPError{Code: code, EnhancedCode: enhanced, Message: message}
}

// newSession handles EHLO. Google's relay rejects the name localhost; see
// https://support.google.com/a/answer/2956491 and https://github.com/kopia/kopia/issues/5652.
func (p *testServer) newSession(c *gosmtp.Conn) (gosmtp.Session, error) {
	if c.Hostname() == "localhost" {
		return nil, smtpError(421, gosmtp.EnhancedCode{4, 7, 0}, "try again later")
	}
	return &serverSession{testServer: p, conn: c}, nil
}

// checkFormat rejects an email that violates https://www.rfc-editor.org/rfc/rfc5322.
func checkFormat(body string) error {
	malformed := func(reason string) error { return smtpError(550, gosmtp.EnhancedCode{5, 6, 0}, reason) }
	for line := range strings.SplitSeq(body, "\r\n") {
		switch {
		case len(line) > 998: // section 2.1.1
			return malformed("line is too long")
		case strings.ContainsAny(line, "\r\n"): // section 2.3
			return malformed("bare CR or LF")
		case strings.ContainsFunc(line, func(r rune) bool { return r == 0 || r > unicode.MaxASCII }): // section 2.1
			return malformed("character is not ASCII")
		}
	}
	parsed, err := netmail.ReadMessage(strings.NewReader(body))
	if err != nil {
		return malformed("malformed header")
	}
	for _, name := range []string{"Date", "From", "Message-Id"} { // section 3.6
		if len(parsed.Header[name]) != 1 {
			return malformed("header must have one " + name)
		}
	}
	return nil
}

func (p *testServer) emails() []receivedEmail {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.mu.emails)
}

// sender returns a sender for the test server. Encryption is off unless the edit callback enables
// it.
func (p *testServer) sender(t *testing.T, edit func(*SMTPConfig)) *SMTP {
	t.Helper()
	cfg := DefaultSMTPConfig()
	cfg.Host, cfg.Port, cfg.RootCAs = p.host, p.port, p.roots
	cfg.Security, cfg.From, cfg.Timeout = Plain, "Acme <noreply@acme.test>", time.Minute
	cfg.Hello = "api.acme.test"
	if edit != nil {
		edit(&cfg)
	}
	s, err := NewSMTP(cfg, templates(t))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// serverSession is the server side of one SMTP connection.
type serverSession struct {
	testServer *testServer
	conn       *gosmtp.Conn
	user       string
	receivedEmail
}

func (v *serverSession) Reset()        { v.receivedEmail = receivedEmail{} }
func (v *serverSession) Logout() error { return nil }

func (v *serverSession) Mail(from string, _ *gosmtp.MailOptions) error {
	if v.testServer.microsoft != nil && v.user == "" {
		return smtpError(530, gosmtp.EnhancedCode{5, 7, 57}, "client not authenticated to send mail")
	}
	v.from = from
	return nil
}

func (v *serverSession) Rcpt(to string, _ *gosmtp.RcptOptions) error {
	if v.testServer.rcpt != nil {
		if err := v.testServer.rcpt(to); err != nil {
			return err
		}
	}
	v.to = append(v.to, to)
	return nil
}

func (v *serverSession) Data(r io.Reader) error {
	body, err := io.ReadAll(r)
	if err != nil {
		return err
	}
	if err := checkFormat(string(body)); err != nil {
		return err
	}
	if v.testServer.microsoft != nil && v.from != v.user {
		return smtpError(554, gosmtp.EnhancedCode{5, 2, 252}, "SendAsDenied")
	}
	v.testServer.mu.Lock()
	v.testServer.mu.tried++
	n := v.testServer.mu.tried
	v.testServer.mu.Unlock()
	if v.testServer.data != nil {
		if err := v.testServer.data(n, string(body)); err != nil {
			return err
		}
	}
	v.body = string(body)
	_, v.encrypted = v.conn.TLSConnectionState()
	v.receivedEmail.user = v.user
	v.testServer.mu.Lock()
	defer v.testServer.mu.Unlock()
	v.testServer.mu.emails = append(v.testServer.mu.emails, v.receivedEmail)
	return nil
}

func (v *serverSession) AuthMechanisms() []string {
	if v.testServer.microsoft != nil {
		return []string{sasl.Login, "XOAUTH2"}
	}
	return []string{sasl.Plain}
}

func (v *serverSession) Auth(mechanism string) (sasl.Server, error) {
	if v.testServer.microsoft != nil {
		return v.testServer.microsoft.authenticate(v, mechanism)
	}
	return sasl.NewPlainServer(func(_, username, password string) error {
		if username != "acme" || password != "s3same" {
			return gosmtp.ErrAuthFailed
		}
		v.user = username
		return nil
	}), nil
}

// newCertificate returns a certificate for 127.0.0.1 and a pool that trusts it.
func newCertificate(t *testing.T) (tls.Certificate, *x509.CertPool) {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), Subject: pkix.Name{CommonName: "post.test"},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour),
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign, IsCA: true, BasicConstraintsValid: true,
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		t.Fatal(err)
	}
	parsed, err := x509.ParseCertificate(der)
	if err != nil {
		t.Fatal(err)
	}
	roots := x509.NewCertPool()
	roots.AddCert(parsed)
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key}, roots
}
