package extensions_test

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/nodetest"
)

// TestCancelDuringStartup starts a server whose cluster never forms. The server must report that it
// is starting, and must release all resources when startup is canceled.
func TestCancelDuringStartup(t *testing.T) {
	t.Parallel()
	cfg := server.DefaultConfig(t.TempDir())
	cfg.Addr, cfg.Log = nodetest.FreeAddr(t), slog.New(slog.DiscardHandler)
	cfg.Node.Halt = func(err error) { t.Error(err) }
	cfg.Node.Secret, cfg.Node.Expect, cfg.Node.ClusterAddr, cfg.Node.GossipAddr = []byte("a secret of at least 32 characters"), 3, nodetest.FreeAddr(t), nodetest.FreeAddr(t)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	started := make(chan error, 1)
	go func() {
		_, err := server.Start(ctx, cfg)
		started <- err
	}()
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: time.Minute}
	waittest.Until(t, "the port is open", func() bool {
		select {
		case err := <-started:
			t.Fatalf("Start returned early: %v", err)
		default:
		}
		res, err := client.Get("http://" + cfg.Addr + "/status")
		if err != nil {
			return false
		}
		body, err := io.ReadAll(res.Body)
		if closed := res.Body.Close(); err != nil || closed != nil || res.StatusCode != http.StatusServiceUnavailable {
			t.Errorf("%d %s, %v, %v", res.StatusCode, body, err, closed)
		}
		return true
	})
	stop()
	if err := <-started; err == nil {
		t.Error("server started although its cluster never formed")
	}
	if _, err := client.Get("http://" + cfg.Addr + "/status"); err == nil {
		t.Error("port is still open")
	}
}
