package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestConfirmationEmailIsDelivered registers an administrator on a server that requires email
// confirmation, and follows the link in the resulting email. An email that cannot be written to the
// spool directory must stay queued, even across a restart.
func TestConfirmationEmailIsDelivered(t *testing.T) {
	t.Parallel()
	dir, spool := t.TempDir(), filepath.Join(t.TempDir(), "spool")
	if err := os.Mkdir(spool, 0o700); err != nil {
		t.Fatal(err)
	}
	environment := []string{
		"TRELLIS_PUBLIC_REGISTRATION=true", "TRELLIS_CONFIRM_ADMINS=true",
		"TRELLIS_MAIL_SPOOL=" + spool, "TRELLIS_MAIL_FROM=Acme <noreply@example.org>", "TRELLIS_BASE_URL=https://api.example.org",
	}
	p := launch(t, dir, environment...)
	if err := os.Rename(spool, spool+"-gone"); err != nil {
		t.Fatal(err)
	}
	body := `{"organization":"acme","username":"dana","email":"dana@example.org","password":"pw4dana-long"}`
	req, err := http.NewRequest("POST", p.url+"/management/orgs", strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	var made struct {
		Data struct {
			Owner struct {
				Activated bool `json:"activated"`
			} `json:"owner"`
		} `json:"data"`
	}
	if decode(t, req, &made); made.Data.Owner.Activated {
		t.Error("account is active before confirmation")
	}
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Fatalf("stop: %v\n%s", err, p.out)
	}
	if file := findFileContaining(t, dir, "ZW0t"); file != "" {
		t.Errorf("found a token in %s", file)
	}
	if err := os.Rename(spool+"-gone", spool); err != nil {
		t.Fatal(err)
	}
	p = launch(t, dir, environment...)
	link := ""
	waittest.Until(t, "the email is delivered", func() bool {
		names, err := filepath.Glob(filepath.Join(spool, "*.eml"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range names {
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			plain := strings.ReplaceAll(strings.ReplaceAll(strings.ReplaceAll(string(text), "=\r\n", ""), "=3D", "="), "=\n", "")
			if _, after, ok := strings.Cut(plain, "https://api.example.org/management/users/"); ok {
				link, _, _ = strings.Cut(after, "\r")
				link = strings.Fields(link)[0]
			}
		}
		return link != ""
	}, p.out)
	resp, err := http.Get(p.url + "/management/users/" + strings.Replace(link, "/_confirm?", "/confirm?", 1))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	var a map[string]any
	if err := json.NewDecoder(resp.Body).Decode(&a); err != nil || resp.StatusCode != 200 || fmt.Sprint(a["action"]) != "confirm user" {
		t.Errorf("%d %v, %v", resp.StatusCode, a, err)
	}
	req, err = http.NewRequest("POST", p.url+"/management/token", strings.NewReader(`{"grant_type":"password","username":"dana","password":"pw4dana-long"}`))
	if err != nil {
		t.Fatal(err)
	}
	var signed struct {
		Token string `json:"access_token"`
	}
	if decode(t, req, &signed); len(signed.Token) != 63 {
		t.Errorf("no token: %+v", signed)
	}
	if err := p.stop(syscall.SIGTERM); err != nil {
		t.Errorf("stop: %v\n%s", err, p.out)
	}
}
