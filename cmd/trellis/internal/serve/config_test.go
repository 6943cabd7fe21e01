package serve

import (
	"log/slog"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/pflag"
)

// configure loads the serve configuration from a file with the given contents and from the given
// environment variables.
func configure(t *testing.T, text string, environment ...string) (Config, error) {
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

func TestPrivateAddressesOfFunctions(t *testing.T) {
	for value, want := range map[string]string{
		"true": "true", "false": "", "[model:80, '[::1]:8']": "model:80 [::1]:8", "a:1,b:2": "a:1 b:2", "model": "error", "http://model:80": "error",
	} {
		cfg, err := configure(t, "functions-allow-private: "+value)
		got := "error"
		if err == nil {
			got = strings.Join(cfg.Functions.AllowPrivate, " ")
		}
		if got != want {
			t.Errorf("%s: got %q and error %v, want %q", value, got, err, want)
		}
	}
	fs := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	addServeFlags(fs)
	if err := fs.Parse([]string{"--functions-allow-private"}); err != nil {
		t.Fatal(err)
	}
	if cfg, err := loadConfig(fs); err != nil || !slices.Equal(cfg.Functions.AllowPrivate, []string{"true"}) {
		t.Errorf("flag without a value: got %v and error %v", cfg.Functions.AllowPrivate, err)
	}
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

func TestSettingsWithoutEffectAreLogged(t *testing.T) {
	cfg, err := configure(t, "backup-keep: 3\nsmtp-port: 25\ntraces-to: http://127.0.0.1:4318\ntraces-share: 0.5")
	if err != nil {
		t.Fatal(err)
	}
	var log strings.Builder
	if _, err := cfg.Resolve(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))); err != nil {
		t.Fatal(err)
	}
	if got := log.String(); strings.Count(got, "\n") != 2 || !strings.Contains(got, "backup-keep") || !strings.Contains(got, "smtp-port") {
		t.Errorf("log:\n%s", got)
	}
}

func TestWildcardClusterAddressIsNotAdvertised(t *testing.T) {
	cfg, err := configure(t, "cluster-addr: 0.0.0.0:8081\ngossip-addr: ':8082'\ngossip-advertise: node-1:8082")
	if err != nil {
		t.Fatal(err)
	}
	sc, err := cfg.Resolve(slog.New(slog.DiscardHandler))
	if got := sc.Node.ClusterAdvertise; err != nil || got != "node-1:8081" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestLogArchivingSettings(t *testing.T) {
	for _, c := range []struct {
		settings, wantError string
		wantEnabled         bool
	}{
		{"", "", true},
		{"backup-log-every: 0s", "", false},
		{"backup-log-every: 0", "", false},
		{"backup-log-every: 999ms", "--backup-log-every must be at least 1s", false},
		{"backup-log-hold-mb: 0", "--backup-log-hold-mb must be between", false},
	} {
		settings, err := configure(t, "backup-to: backups\n"+c.settings)
		enabled := false
		if err == nil {
			cfg, configErr := settings.Resolve(slog.New(slog.DiscardHandler))
			enabled, err = cfg.Node.Archive != nil, configErr
		}
		if enabled != c.wantEnabled || (err != nil) != (c.wantError != "") || err != nil && !strings.Contains(err.Error(), c.wantError) {
			t.Errorf("%q: archiving is enabled: %v, error: %v", c.settings, enabled, err)
		}
	}
}

func TestExposedServerRequiresBaseURLForEmail(t *testing.T) {
	if _, err := configure(t, "http-addr: ':8080'\nmail-spool: .\nmail-from: a@example.org"); err == nil {
		t.Error("an exposed server spools emails without a base URL")
	}
}
