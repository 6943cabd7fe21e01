package trellis_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"os"
	"runtime"
	"runtime/debug"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }

// start starts a server that is closed when the test ends.
func start(ctx context.Context, t *testing.T, cfg trellis.Config) *trellis.Server {
	t.Helper()
	cfg.HTTPAddr, cfg.Logger = "127.0.0.1:0", slog.New(slog.DiscardHandler)
	srv, err := trellis.Start(ctx, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := srv.Close(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return srv
}

// status sends a GET request as the superuser and returns the status code.
func status(t *testing.T, url, password string) int {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	req.SetBasicAuth("superuser", password)
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	return resp.StatusCode
}

func TestLifecycleWithDefaults(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("TRELLIS_PARTITIONS", "invalid") // Start must ignore environment variables.
	procs, memoryLimit := runtime.GOMAXPROCS(0), debug.SetMemoryLimit(-1)
	ctx, cancel := context.WithCancel(t.Context())
	srv := start(ctx, t, trellis.Config{})
	cancel() // Canceling the context after Start has returned must not stop the server.

	password, err := os.ReadFile("trellis-data/superuser-password")
	if err != nil || srv.PasswordFile() != "trellis-data/superuser-password" {
		t.Fatalf("PasswordFile() = %q; reading the file: %v", srv.PasswordFile(), err)
	}
	if got := status(t, srv.URL()+"/metrics", strings.TrimSpace(string(password))); got != http.StatusOK {
		t.Errorf("GET /metrics with the generated password: status %d", got)
	}
	if link, err := srv.SetupURL(t.Context()); err != nil || !strings.HasPrefix(link, srv.URL()+"/portal/#setup?code=") {
		t.Errorf("SetupURL() = %q, %v", link, err)
	}
	if runtime.GOMAXPROCS(0) != procs || debug.SetMemoryLimit(-1) != memoryLimit {
		t.Error("Start changed GOMAXPROCS or the memory limit")
	}
	if _, err := trellis.Start(t.Context(), trellis.Config{HTTPAddr: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)}); err == nil {
		t.Error("a second server started with the same data directory")
	}
	if err := srv.Err(); err != nil {
		t.Errorf("Err() = %v while the server runs", err)
	}

	if err := srv.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	<-srv.Done()
	if err := srv.Err(); !errors.Is(err, trellis.ErrClosed) {
		t.Errorf("Err() = %v after Close, want ErrClosed", err)
	}
}

func TestServersInOneProcessAreIndependent(t *testing.T) {
	var servers []*trellis.Server
	for _, password := range []string{"first-password", "second-password"} {
		servers = append(servers, start(t.Context(), t, trellis.Config{
			DataDir: t.TempDir(), SuperuserPassword: password,
			Settings: map[string]any{"partitions": "1", "slow-query": 2 * time.Second, "portal": false, "allowed-origins": "https://a.example,https://b.example"},
		}))
	}
	for i, want := range []int{http.StatusOK, http.StatusUnauthorized} {
		if got := status(t, servers[i].URL()+"/metrics", "first-password"); got != want {
			t.Errorf("server %d: status %d, want %d", i, got, want)
		}
	}
	if link, err := servers[0].SetupURL(t.Context()); link != "" || err != nil {
		t.Errorf("SetupURL() = %q, %v without the portal", link, err)
	}
}

func TestStartRejectsInvalidConfig(t *testing.T) {
	for want, settings := range map[string]map[string]any{
		`unknown setting "partitons"`: {"partitons": 2},
		`unknown setting "log-level"`: {"log-level": "debug"},
		"must not both be set":        {"data-dir": "other"},
		"partitions":                  {"partitions": 0},
		"cache-mb":                    {"cache-mb": "many"},
	} {
		_, err := trellis.Start(t.Context(), trellis.Config{DataDir: t.TempDir(), HTTPAddr: "127.0.0.1:0", Settings: settings})
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("Start with %v: error %v, want %q", settings, err, want)
		}
	}
}
