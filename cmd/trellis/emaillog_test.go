package main

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestOnlyLoopbackServerLogsResetLinks(t *testing.T) {
	for file, wantLink := range map[string]bool{"": true, "base-url: https://api.example.org": false} {
		dir := t.TempDir()
		cfg, err := loadSettings(t, file+"\npartitions: 1\ncache-mb: 8\npublic-registration: true", "TRELLIS_DATA_DIR="+dir)
		if err != nil {
			t.Fatal(err)
		}
		var log apitest.LogBuffer
		resolved, err := cfg.Resolve(slog.New(slog.NewTextHandler(&log, nil)))
		if err != nil {
			t.Fatal(err)
		}
		s, err := apitest.OpenWith(dir, apitest.Options{Empty: true, Config: func(c *server.Config) {
			resolved.Addr = c.Addr
			resolved.Accounts.BcryptCost = c.Accounts.BcryptCost
			resolved.Node.StallLimit = c.Node.StallLimit
			*c = resolved
		}})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() {
			if err := s.Close(); err != nil {
				t.Error(err)
			}
		})
		w := &apitest.World{T: t, Server: s}
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{
			"organization": "acme", "username": "dana", "email": "dana@example.org", "password": apitest.Password,
		}})
		w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": "dana@example.org"}})
		waittest.Until(t, "the email is logged", func() bool { return strings.Contains(log.String(), "mail=admin-password-reset") }, &log)
		if got := strings.Contains(log.String(), "resetpw?token="); got != wantLink {
			t.Errorf("with %q, the log has the link: %t, want %t\n%s", file, got, wantLink, &log)
		}
	}
}
