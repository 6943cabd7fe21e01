package email

import (
	"bufio"
	"context"
	"crypto/x509"
	"errors"
	"io"
	"mime"
	"net"
	"net/textproto"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	gosmtp "github.com/emersion/go-smtp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

func templates(t testing.TB) *Templates {
	t.Helper()
	all, err := NewTemplates(nil)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func someID() entity.ID { return entity.ID{15: 7} }

const someLink = "https://acme.test/management/users/0f/resetpw?token=YWMtabc_-123=="

// reset returns a password reset message for the given recipients.
func reset(to ...string) *Message {
	m := &Message{ID: someID(), Key: AdminPasswordReset, Variables: map[string]string{"reset_url": someLink}}
	for _, a := range to {
		m.Recipients = append(m.Recipients, Recipient{Address: a})
	}
	return m
}

// TestMailArrives verifies that each recipient receives a separate email whose text part ends with
// the link.
func TestMailArrives(t *testing.T) {
	p := startServer(t, nil, false)
	m := reset("ann@example.org", "bob@example.org")
	m.Recipients[0].Name = "Ann Müller"
	if err := p.sender(t, nil).Send(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	emails := p.emails()
	if len(emails) != 2 {
		t.Fatalf("received %d emails, want 2", len(emails))
	}
	for i, l := range emails {
		if l.from != "noreply@acme.test" || !slices.Equal(l.to, []string{m.Recipients[i].Address}) {
			t.Errorf("mail %d is from %s to %v", i, l.from, l.to)
		}
		got := open(t, l.body)
		if got.text[len(got.text)-len(someLink):] != someLink {
			t.Errorf("the text part ends with %q", got.text)
		}
		if _, after, _ := strings.Cut(got.text, "token="); after != "YWMtabc_-123==" {
			t.Errorf("text after token= is %q", after)
		}
		if !strings.Contains(got.html, `href="`+someLink+`"`) {
			t.Errorf("no link in the HTML part: %s", got.html)
		}
		if got.header.Get("Subject") != "Password Reset" || got.header.Get("Auto-Submitted") != "auto-generated" {
			t.Errorf("header %v", got.header)
		}
	}
	if to := open(t, emails[0].body).to; to.Name != "Ann Müller" {
		t.Errorf("the name arrives as %q", to.Name)
	}
}

// TestRetryHasTheSameMessageID verifies that a retry after a temporary failure keeps its
// Message-ID, and that each recipient has a different one.
func TestRetryHasTheSameMessageID(t *testing.T) {
	var ids []string
	p := startServer(t, func(p *testServer, _ *gosmtp.Server) {
		p.data = func(n int, body string) error {
			ids = append(ids, open(t, body).header.Get("Message-Id"))
			if n == 1 {
				return &gosmtp.SMTPError{Code: 451, EnhancedCode: gosmtp.EnhancedCode{4, 3, 0}, Message: "later"}
			}
			return nil
		}
	}, false)
	s := p.sender(t, nil)
	m := reset("ann@example.org", "bob@example.org")
	err := s.Send(t.Context(), m)
	rest, some := Remaining(m, err)
	if !some || len(rest.Recipients) != 1 || rest.Recipients[0].Address != "ann@example.org" {
		t.Fatalf("unexpected remaining recipients %v after error %v", rest.Recipients, err)
	}
	if err := s.Send(t.Context(), &rest); err != nil {
		t.Fatal(err)
	}
	if len(ids) != 3 || ids[0] != ids[2] || ids[0] == ids[1] || !strings.HasSuffix(ids[0], "@acme.test>") {
		t.Errorf("message ids %q", ids)
	}
}

// TestRejectedRecipients verifies that only temporarily rejected recipients are retried, and that
// the other recipients still receive the email.
func TestRejectedRecipients(t *testing.T) {
	p := startServer(t, func(p *testServer, _ *gosmtp.Server) {
		p.rcpt = func(to string) error {
			switch {
			case strings.HasPrefix(to, "gone"):
				return &gosmtp.SMTPError{Code: 550, EnhancedCode: gosmtp.EnhancedCode{5, 1, 1}, Message: "no such user " + to}
			case strings.HasPrefix(to, "full"):
				return &gosmtp.SMTPError{Code: 452, EnhancedCode: gosmtp.EnhancedCode{4, 2, 2}, Message: "mailbox full"}
			case strings.HasPrefix(to, "relay"):
				return &gosmtp.SMTPError{Code: 530, EnhancedCode: gosmtp.EnhancedCode{5, 7, 0}, Message: "sign in first"}
			}
			return nil
		}
	}, false)
	m := reset("gone@example.org", "ann@example.org", "full@example.org", "relay@example.org", "bob@example.org")
	err := p.sender(t, nil).Send(t.Context(), m)
	var u *Undelivered
	if !errors.As(err, &u) || len(u.Failures) != 3 {
		t.Fatalf("error %v", err)
	}
	for i, want := range []struct {
		to        string
		permanent bool
	}{{"gone@example.org", true}, {"full@example.org", false}, {"relay@example.org", false}} {
		if f := u.Failures[i]; f.Recipient.Address != want.to || f.Permanent != want.permanent {
			t.Errorf("failure %d: %+v", i, f)
		}
	}
	if strings.Contains(err.Error(), "gone@") || !strings.Contains(err.Error(), "g…@example.org") || !strings.Contains(err.Error(), "no such user") {
		t.Errorf("error %q", err)
	}
	if rest, some := Remaining(m, err); !some || len(rest.Recipients) != 2 {
		t.Errorf("remaining recipients = %v, want 2", rest.Recipients)
	}
	if n := len(p.emails()); n != 2 {
		t.Errorf("received %d emails, want 2", n)
	}
}

// TestPermanentRejectionAfterData verifies that an email whose content is rejected permanently is
// not retried.
func TestPermanentRejectionAfterData(t *testing.T) {
	p := startServer(t, func(p *testServer, _ *gosmtp.Server) {
		p.data = func(n int, _ string) error {
			if n == 1 {
				return &gosmtp.SMTPError{Code: 554, EnhancedCode: gosmtp.EnhancedCode{5, 7, 1}, Message: "not here"}
			}
			return nil
		}
	}, false)
	m := reset("ann@example.org", "bob@example.org")
	err := p.sender(t, nil).Send(t.Context(), m)
	if _, some := Remaining(m, err); err == nil || some {
		t.Errorf("got %v, want a permanent error with no recipients to retry", err)
	}
	if l := p.emails(); len(l) != 1 || l[0].to[0] != "bob@example.org" {
		t.Errorf("arrived: %+v", l)
	}
}

func TestTLSModesWithAuthentication(t *testing.T) {
	for _, security := range []Security{StartTLS, ImplicitTLS, Opportunistic} {
		t.Run(string(security), func(t *testing.T) {
			p := startServer(t, nil, security == ImplicitTLS)
			signedIn := func(password string) func(*SMTPConfig) {
				return func(c *SMTPConfig) { c.Security, c.Username, c.Password = security, "acme", password }
			}
			if err := p.sender(t, signedIn("s3same")).Send(t.Context(), reset("ann@example.org")); err != nil {
				t.Fatal(err)
			}
			if l := p.emails(); len(l) != 1 || !l[0].encrypted || l[0].user != "acme" {
				t.Errorf("arrived: %+v", l)
			}

			m := reset("ann@example.org")
			err := p.sender(t, signedIn("wr0ng-s3cret")).Send(t.Context(), m)
			if rest, some := Remaining(m, err); !some || len(rest.Recipients) != 1 {
				t.Errorf("a wrong password: %v", err)
			}
			if err != nil && strings.Contains(err.Error(), "wr0ng-s3cret") {
				t.Errorf("the password is in %q", err)
			}

			untrusted := p.sender(t, func(c *SMTPConfig) { c.Security, c.RootCAs = security, x509.NewCertPool() })
			var unknown x509.UnknownAuthorityError
			if err := untrusted.Send(t.Context(), m); !errors.As(err, &unknown) {
				t.Errorf("server with an untrusted certificate: %v", err)
			}
			if n := len(p.emails()); n != 1 {
				t.Errorf("received %d emails, want 1", n)
			}
		})
	}
}

// TestNoMailWithoutEncryption verifies that if STARTTLS is required, a server that lacks it
// receives neither the password nor the email.
func TestNoMailWithoutEncryption(t *testing.T) {
	p := startServer(t, func(_ *testServer, s *gosmtp.Server) { s.TLSConfig, s.AllowInsecureAuth = nil, true }, false)
	m := reset("ann@example.org")
	err := p.sender(t, func(c *SMTPConfig) { c.Security, c.Username, c.Password = StartTLS, "acme", "s3same" }).Send(t.Context(), m)
	if _, some := Remaining(m, err); !some {
		t.Errorf("error %v", err)
	}
	if n := len(p.emails()); n != 0 {
		t.Errorf("received %d emails", n)
	}
	if err := p.sender(t, func(c *SMTPConfig) { c.Security = Opportunistic }).Send(t.Context(), m); err != nil {
		t.Errorf("opportunistic: %v", err)
	}
}

// raw starts a TCP server that runs script on each connection, to simulate a misbehaving SMTP
// server.
func raw(t *testing.T, script func(net.Conn)) *testServer {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer c.Close()
				script(c)
			})
		}
	})
	t.Cleanup(func() {
		l.Close()
		running.Wait()
	})
	return &testServer{host: "127.0.0.1", port: l.Addr().(*net.TCPAddr).Port}
}

// untilData acts as an SMTP server on c, and returns after it has responded to the DATA command.
func untilData(c net.Conn) {
	buf := make([]byte, 4096)
	respond := "220 post.test\r\n"
	for {
		if _, err := io.WriteString(c, respond); err != nil || strings.HasPrefix(respond, "354") {
			return
		}
		n, err := c.Read(buf)
		if err != nil {
			return
		}
		respond = "250 ok\r\n"
		if strings.HasPrefix(string(buf[:n]), "DATA") {
			respond = "354 start mail input\r\n"
		}
	}
}

// scripted returns a connection handler for a fake SMTP server. The handler passes each command
// line to respond and sends the result to the client. After a 354 response, it passes the whole
// message instead of one line. If respond returns "", the handler closes the connection.
func scripted(respond func(line string) string) func(net.Conn) {
	return func(c net.Conn) {
		lines := textproto.NewReader(bufio.NewReader(c))
		next := "220 post.test"
		for next != "" {
			if _, err := io.WriteString(c, next+"\r\n"); err != nil {
				return
			}
			var line string
			var err error
			if strings.HasPrefix(next, "354") {
				var mail []byte
				mail, err = lines.ReadDotBytes()
				line = string(mail)
			} else {
				line, err = lines.ReadLine()
			}
			if err != nil {
				return
			}
			next = respond(line)
		}
	}
}

// TestTransactionIsResetAfterRejection verifies that a rejected DATA command does not affect the
// next email on the same connection.
func TestTransactionIsResetAfterRejection(t *testing.T) {
	started, mails := false, 0
	p := raw(t, scripted(func(line string) string {
		switch verb, _, _ := strings.Cut(line, " "); {
		case verb == "MAIL" && started:
			return "503 nested MAIL command"
		case verb == "MAIL":
			started = true
			mails++
		case verb == "RSET":
			started = false
		case verb == "DATA" && mails == 1:
			return "451 later"
		case verb == "DATA":
			return "354 start mail input"
		}
		return "250 ok"
	}))
	m := reset("ann@example.org", "bob@example.org")
	err := p.sender(t, nil).Send(t.Context(), m)
	if rest, some := Remaining(m, err); !some || len(rest.Recipients) != 1 || rest.Recipients[0].Address != "ann@example.org" {
		t.Errorf("unexpected remaining recipients %v after error %v", rest.Recipients, err)
	}
}

// TestAcceptedMailIsNotSentAgain verifies that a connection failure after the server has accepted
// an email does not cause a retry.
func TestAcceptedMailIsNotSentAgain(t *testing.T) {
	p := raw(t, scripted(func(line string) string {
		switch {
		case line == "DATA":
			return "354 start mail input"
		case line == "RSET":
			return ""
		}
		return "250 ok"
	}))
	if err := p.sender(t, nil).Send(t.Context(), reset("ann@example.org")); err != nil {
		t.Error(err)
	}
	m := reset("ann@example.org", "bob@example.org")
	err := p.sender(t, nil).Send(t.Context(), m)
	if rest, some := Remaining(m, err); !some || len(rest.Recipients) != 1 || rest.Recipients[0].Address != "bob@example.org" {
		t.Errorf("unexpected remaining recipients %v after error %v", rest.Recipients, err)
	}
}

// TestServerDiesInData verifies that an email is retried if the connection breaks before the server
// confirms it.
func TestServerDiesInData(t *testing.T) {
	for name, script := range map[string]func(net.Conn){
		"immediately": untilData,
		"after some bytes": func(c net.Conn) {
			untilData(c)
			_, _ = io.ReadFull(c, make([]byte, 20))
		},
		"after the end": func(c net.Conn) {
			untilData(c)
			var got []byte
			buf := make([]byte, 4096)
			for !strings.HasSuffix(string(got), "\r\n.\r\n") {
				n, err := c.Read(buf)
				if err != nil {
					return
				}
				got = append(got, buf[:n]...)
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			m := reset("ann@example.org", "bob@example.org")
			err := raw(t, script).sender(t, nil).Send(t.Context(), m)
			if rest, some := Remaining(m, err); !some || len(rest.Recipients) != 2 {
				t.Errorf("unexpected remaining recipients %v after error %v", rest.Recipients, err)
			}
		})
	}
}

// TestSilentServer verifies that the context's deadline and the configured timeout apply to a
// server that stops responding at any stage.
func TestSilentServer(t *testing.T) {
	silent := func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }
	for name, tc := range map[string]struct {
		security Security
		script   func(net.Conn)
	}{
		"no greeting":  {Plain, silent},
		"no handshake": {ImplicitTLS, silent},
		"nothing after DATA": {Plain, func(c net.Conn) {
			untilData(c)
			silent(c)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			p := raw(t, tc.script)
			m := reset("ann@example.org")
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			err := p.sender(t, func(c *SMTPConfig) { c.Security, c.Timeout = tc.security, time.Hour }).Send(ctx, m)
			if _, some := Remaining(m, err); !some || !errors.Is(err, context.DeadlineExceeded) {
				t.Errorf("the context's deadline: %v", err)
			}
			err = p.sender(t, func(c *SMTPConfig) { c.Security, c.Timeout = tc.security, 100*time.Millisecond }).Send(t.Context(), m)
			if _, some := Remaining(m, err); !some {
				t.Errorf("timeout: %v", err)
			}
		})
	}
}

// TestNoServer verifies that a connection failure is temporary.
func TestNoServer(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	p := &testServer{host: "127.0.0.1", port: l.Addr().(*net.TCPAddr).Port}
	l.Close()
	m := reset("ann@example.org", "bob@example.org")
	err = p.sender(t, nil).Send(t.Context(), m)
	if rest, some := Remaining(m, err); !some || len(rest.Recipients) != 2 {
		t.Errorf("unexpected remaining recipients %v after error %v", rest.Recipients, err)
	}
}

// TestInjection verifies that names and values cannot inject headers or recipients.
func TestInjection(t *testing.T) {
	p := startServer(t, nil, false)
	s := p.sender(t, nil)
	const evil = "x\r\nBcc: victim@example.org\r\n\r\n.\r\nMAIL FROM:<a@b.c>\n\x00\u2028</p><script>"
	m := &Message{ID: someID(), Key: OrganizationActivated, Variables: map[string]string{"organization_name": evil},
		Recipients: []Recipient{{Name: evil, Address: "ann@example.org"}}}
	if err := s.Send(t.Context(), m); err != nil {
		t.Fatal(err)
	}
	emails := p.emails()
	if len(emails) != 1 || !slices.Equal(emails[0].to, []string{"ann@example.org"}) {
		t.Fatalf("arrived: %+v", emails)
	}
	got := open(t, emails[0].body)
	if strings.ContainsAny(got.to.Name, "\r\n\x00\u2028") {
		t.Errorf("the name is %q", got.to.Name)
	}
	if got.header.Get("Bcc") != "" || strings.ContainsAny(got.header.Get("Subject"), "\r\n") {
		t.Errorf("header %v", got.header)
	}
	if strings.Contains(got.html, "<script") {
		t.Errorf("HTML part %s", got.html)
	}
	for _, address := range []string{
		"a@example.org>\r\nRCPT TO:<victim@example.org", "a@example.org\nBcc: victim@example.org", "Ann <a@example.org>",
		"a@example.org, victim@example.org", "", "a", "@", "a b@example.org", "a@example.org ", "a@exam\x00ple.org", "a@\xff",
		"<a@example.org>", strings.Repeat("a", 300) + "@example.org",
	} {
		if err := s.Send(t.Context(), reset(address)); !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("address %q: %v", address, err)
		}
	}
	if n := len(p.emails()); n != 1 {
		t.Errorf("received %d emails, want 1", n)
	}
}

func TestRelayRejectsLocalhost(t *testing.T) {
	m := reset("ann@example.org")
	err := startServer(t, nil, false).sender(t, func(c *SMTPConfig) { c.Hello = "localhost" }).Send(t.Context(), m)
	if _, some := Remaining(m, err); !some {
		t.Errorf("got %v, want a temporary error", err)
	}
}

// TestLongestFieldsArrive relies on the server to reject long lines and headers that are not ASCII.
func TestLongestFieldsArrive(t *testing.T) {
	for _, unit := range []string{"x", "ü", "x "} {
		p := startServer(t, nil, false)
		fill := func(size int) string { return strings.TrimSpace(strings.Repeat(unit, size/len(unit))) }
		m := &Message{
			ID: someID(), Recipients: []Recipient{{Name: fill(MaxNameBytes), Address: "ann@example.org"}},
			Custom: &Custom{Subject: fill(maxSubjectBytes), Text: fill(3000) + "\n.\rend", HTML: fill(3000)},
		}
		if err := p.sender(t, nil).Send(t.Context(), m); err != nil {
			t.Errorf("%q: %v", unit, err)
			continue
		}
		subject, err := new(mime.WordDecoder).DecodeHeader(open(t, p.emails()[0].body).header.Get("Subject"))
		if err != nil {
			t.Fatal(err)
		}
		if subject != m.Custom.Subject {
			t.Errorf("%q: got the subject %q", unit, subject)
		}
	}
}

func TestConcurrentSends(t *testing.T) {
	p := startServer(t, nil, false)
	s := p.sender(t, func(c *SMTPConfig) { c.Security, c.Username, c.Password = StartTLS, "acme", "s3same" })
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if err := s.Send(t.Context(), reset("ann@example.org")); err != nil {
				t.Error(err)
			}
		})
	}
	all.Wait()
	if n := len(p.emails()); n != 8 {
		t.Errorf("received %d emails, want 8", n)
	}
}

func TestInvalidSMTPConfig(t *testing.T) {
	for name, edit := range map[string]func(*SMTPConfig){
		"no host": func(c *SMTPConfig) { c.Host = "" }, "host of two lines": func(c *SMTPConfig) { c.Host = "a\r\nb" },
		"port": func(c *SMTPConfig) { c.Port = 70000 }, "security": func(c *SMTPConfig) { c.Security = "ssl" },
		"from": func(c *SMTPConfig) { c.From = "noreply" }, "hello": func(c *SMTPConfig) { c.Hello = "a b" },
		"time-out": func(c *SMTPConfig) { c.Timeout = 0 }, "password without username": func(c *SMTPConfig) { c.Password = "x" },
	} {
		cfg := DefaultSMTPConfig()
		cfg.Host, cfg.From = "mail.example.org", "noreply@example.org"
		if _, err := NewSMTP(cfg, templates(t)); err != nil {
			t.Fatal(err)
		}
		edit(&cfg)
		if _, err := NewSMTP(cfg, templates(t)); err == nil {
			t.Errorf("%s: no error", name)
		}
	}
}
