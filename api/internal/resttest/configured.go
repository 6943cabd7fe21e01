package resttest

import (
	"maps"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// PublicSettings are the settings of a server behind a reverse proxy on the same machine.
var PublicSettings = map[string]any{"base-url": "https://" + APIName, "trusted-proxies": "127.0.0.1"}

// StartConfigured starts a server on dir with the defaults of "trellis serve" and the given
// settings. It replaces only the port, the superuser, the mailbox, and the costs and timeouts that
// tests cannot afford. The server is closed when the test ends, or earlier by the caller.
func StartConfigured(t *testing.T, dir string, settings map[string]any) *apitest.World {
	t.Helper()
	values := map[string]any{"data-dir": dir, "cache-mb": "8", "partitions": "2"}
	maps.Copy(values, settings)
	parsed, err := server.ParseSettings(values)
	if err != nil {
		t.Fatal(err)
	}
	w := &apitest.World{T: t, Log: new(apitest.LogBuffer)}
	w.Server, err = apitest.OpenWith(dir, apitest.Options{Empty: true, Direct: true, Log: w.Log, Config: func(c *server.Config) {
		resolved, err := parsed.Resolve(c.Log)
		if err != nil {
			t.Fatal(err)
		}
		resolved.Addr, resolved.TLS, resolved.EmailSender = c.Addr, c.TLS, c.EmailSender
		resolved.Accounts.SuperuserName, resolved.SuperuserPassword = c.Accounts.SuperuserName, c.SuperuserPassword
		resolved.Accounts.BcryptCost, resolved.Identity.Services = c.Accounts.BcryptCost, c.Identity.Services
		resolved.Node.StallLimit, resolved.Node.Speedup, resolved.Node.Storage.FS = c.Node.StallLimit, c.Node.Speedup, c.Node.Storage.FS
		*c = resolved
	}})
	if err != nil {
		t.Fatal(err)
	}
	apitest.Cleanup(t, func() { _ = w.Close() })
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	return w
}
