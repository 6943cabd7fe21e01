package main

import (
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// configure loads the serve configuration from a file with the given contents and from the given
// environment variables.
func configure(t *testing.T, text string, environment ...string) (serveConfig, error) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "trellis.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, e := range environment {
		name, value, _ := strings.Cut(e, "=")
		t.Setenv(name, value)
	}
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	addServeFlags(fs)
	if err := fs.Parse([]string{"--config", path}); err != nil {
		t.Fatal(err)
	}
	return loadConfig(fs)
}

func TestAccountsConfig(t *testing.T) {
	cfg, err := configure(t, "confirm-admins: true\npassword-min-length: 9\nviews: [management.users.user.activate=https://x.example/a]\n",
		"TRELLIS_APPROVE_ORGANIZATIONS=true", "TRELLIS_PUBLIC_REGISTRATION=false", "TRELLIS_OPERATOR_EMAIL=ops@example.org",
		"TRELLIS_ALLOW_REDIRECTS=a.example,b.example")
	if err != nil {
		t.Fatal(err)
	}
	a, r := cfg.Accounts, cfg.Accounts.Registration
	if !r.ConfirmAdmins || !r.ApproveOrganizations || a.PublicRegistration || r.Operator != "ops@example.org" || a.Policy.MinLength != 9 || a.AdminPolicy.MinLength != 4 {
		t.Errorf("%+v, %v", a, err)
	}
	want := a.Redirects
	if err := want.ParseList([]string{"a.example", "b.example"}); err != nil {
		t.Fatal(err)
	}
	if !reflect.DeepEqual(a.Redirects, want) || cfg.Email.Port != 587 || r.ApproveAdmins {
		t.Errorf("%+v", a)
	}
	if sc, err := cfg.Resolve(slog.New(slog.DiscardHandler)); err != nil || sc.Accounts.Views["management.users.user.activate"] != "https://x.example/a" {
		t.Errorf("%v, %v", sc.Accounts.Views, err)
	}
	for _, text := range []string{
		"views: [x]", "views: ['x=javascript:y']", "login-url: x\nviews: ['=https://x.example']", "password-min-length: -1", "recaptcha-public-key: x",
		"smtp-host: mail.example", "mail-from: a@b.example\nsmtp-host: mail.example", "smtp-host: mail.example\nmail-spool: /x\nmail-from: a@b.example\nbase-url: https://x",
		"confirm-admin: true", "foursquare-url: https://x.example", "pingident-url: https://x.example",
	} {
		if _, err := configure(t, text, "TRELLIS_ALLOW_REDIRECTS="); err == nil {
			t.Errorf("invalid setting %q was accepted", text)
		}
	}
	if _, err := configure(t, "foursquare-url: https://x.example\naccept-foreign-tokens: true"); err != nil {
		t.Error(err)
	}
}
