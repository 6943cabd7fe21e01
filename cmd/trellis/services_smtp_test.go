package main

import (
	"encoding/json"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

const (
	mailpitPassword = "mailpit-s3cret"
	mailpitBaseURL  = "https://api.example.org"
)

// mailpit is a running Mailpit, an SMTP server that requires encryption and authentication.
type mailpit struct {
	t   *testing.T
	api string
	env []string // settings with which a node can deliver email
}

// startMailpit starts a server for the given value of smtp-security.
func startMailpit(t *testing.T, security string) *mailpit {
	t.Helper()
	cert, key, _ := writeCertificate(t)
	dir, smtpAddr, httpAddr := t.TempDir(), nodetest.FreeAddr(t), nodetest.FreeAddr(t)
	host, port, err := net.SplitHostPort(smtpAddr)
	if err != nil {
		t.Fatal(err)
	}
	m := &mailpit{t: t, api: "http://" + httpAddr + "/api/v1", env: []string{
		"TRELLIS_SMTP_HOST=" + host, "TRELLIS_SMTP_PORT=" + port, "TRELLIS_SMTP_SECURITY=" + security,
		"TRELLIS_SMTP_USERNAME=trellis", "TRELLIS_SMTP_PASSWORD=" + mailpitPassword, "SSL_CERT_FILE=" + cert,
		"TRELLIS_MAIL_FROM=Acme <noreply@example.org>", "TRELLIS_BASE_URL=" + mailpitBaseURL,
	}}
	web := process{url: "http://" + httpAddr}
	startService(t, func() bool { return web.hasStatusOK("/readyz") }, "mailpit",
		"--smtp", smtpAddr, "--listen", httpAddr, "--database", filepath.Join(dir, "mailpit.db"),
		"--smtp-require-"+security, "--smtp-tls-cert", cert, "--smtp-tls-key", key,
		"--smtp-auth-file", writeServiceFile(t, dir, "users", "trellis:"+mailpitPassword+"\n"),
		"--smtp-strict-rfc-headers", "--smtp-disable-rdns", "--disable-version-check")
	return m
}

func (m *mailpit) get(path string, result any) {
	m.t.Helper()
	res, err := http.Get(m.api + path)
	if err != nil {
		m.t.Fatal(err)
	}
	defer res.Body.Close()
	if err := json.NewDecoder(res.Body).Decode(result); err != nil {
		m.t.Fatalf("GET %s: status %d: %v", path, res.StatusCode, err)
	}
}

// resetEmails returns the IDs of the password reset emails that have arrived.
func (m *mailpit) resetEmails() (ids []string) {
	m.t.Helper()
	var list struct {
		Messages []struct{ ID, Subject string }
	}
	m.get("/messages", &list)
	for _, message := range list.Messages {
		if message.Subject == "Password Reset" {
			ids = append(ids, message.ID)
		}
	}
	return ids
}

func (p *process) requestPasswordReset() {
	p.t.Helper()
	p.superuserCall("POST", "/management/users/resetpw", `{"email":"dana@example.org"}`, "Content-Type", "application/json")
}

// TestServiceMailpitDeliversPasswordReset changes a password with the link in the email.
func TestServiceMailpitDeliversPasswordReset(t *testing.T) {
	startServiceTest(t, "Mailpit")
	for _, security := range []string{"starttls", "tls"} {
		t.Run(security, func(t *testing.T) {
			m := startMailpit(t, security)
			p := startServiceClient(t, t.TempDir(), m.env...)
			p.requestPasswordReset()
			waittest.Until(t, "the email arrives", func() bool { return len(m.resetEmails()) > 0 })

			var email struct {
				From                 struct{ Name, Address string }
				To                   []struct{ Address string }
				Username, Text, HTML string
			}
			m.get("/message/"+m.resetEmails()[0], &email)
			const want = "{Acme noreply@example.org} [{dana@example.org}] trellis"
			if got := fmt.Sprintf("%v %v %s", email.From, email.To, email.Username); got != want {
				t.Errorf("got the sender, recipients and SMTP user %s, want %s", got, want)
			}
			_, target, _ := strings.Cut(strings.TrimSpace(email.Text), mailpitBaseURL)
			if !strings.Contains(email.HTML, `href="`+mailpitBaseURL+target+`"`) {
				t.Fatalf("the parts have different links:\n%s\n%s", email.Text, email.HTML)
			}
			link, err := url.Parse(target)
			if err != nil {
				t.Fatal(err)
			}
			const password = "a-new-passw0rd"
			form := url.Values{"token": {link.Query().Get("token")}, "password1": {password}, "password2": {password}}
			res, err := http.PostForm(p.url+link.Path, form)
			if err != nil {
				t.Fatal(err)
			}
			res.Body.Close()
			status, _, _, err := call(http.DefaultClient, "POST", p.url+"/management/token",
				`{"grant_type":"password","username":"dana","password":"`+password+`"}`)
			if err != nil {
				t.Fatal(err)
			}
			if status != http.StatusOK {
				t.Errorf("got status %d for the reset and %d for the sign-in", res.StatusCode, status)
			}
		})
	}
}

// TestServiceMailpitGetsEmailOnlyAfterCorrection verifies that the log explains a wrong setting,
// and that the email waits until the operator has corrected it.
func TestServiceMailpitGetsEmailOnlyAfterCorrection(t *testing.T) {
	startServiceTest(t, "Mailpit")
	otherCert, _, _ := writeCertificate(t)
	const wrongPassword = "wr0ng-s3cret"
	for name, tc := range map[string]struct{ setting, reason string }{
		"wrong password":        {"TRELLIS_SMTP_PASSWORD=" + wrongPassword, "SMTP AUTH failed: 535"},
		"untrusted certificate": {"SSL_CERT_FILE=" + otherCert, "certificate signed by unknown authority"},
	} {
		t.Run(name, func(t *testing.T) {
			m := startMailpit(t, "starttls")
			dir := t.TempDir()
			p := startServiceClient(t, dir, append(m.env, tc.setting)...)
			p.requestPasswordReset()
			waittest.Until(t, "the log explains the failure", func() bool { return strings.Contains(p.out.String(), tc.reason) })
			if err := p.stop(syscall.SIGTERM); err != nil {
				t.Fatal(err)
			}
			if ids := m.resetEmails(); len(ids) > 0 {
				t.Fatalf("got the emails %v, want none", ids)
			}
			if log := p.out.String(); strings.Contains(log, wrongPassword) || strings.Contains(log, mailpitPassword) {
				t.Error("the log contains the password")
			}

			startProcess(t, dir, m.env...)
			waittest.Until(t, "the email arrives", func() bool { return len(m.resetEmails()) > 0 })
		})
	}
}
