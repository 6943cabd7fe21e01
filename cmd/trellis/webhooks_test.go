package main

import (
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"sync"
	"syscall"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// TestWebhookSurvivesLeaderKill kills the node that delivers a webhook while clients write. The
// receiver sometimes fails, even after it has processed a message. It must eventually receive every
// acknowledged write, and must never see an entity revert to an older version.
func TestWebhookSurvivesLeaderKill(t *testing.T) {
	t.Parallel()
	var mu sync.Mutex
	calls, counts := 0, map[string]float64{}
	receiver := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		body, err := io.ReadAll(req.Body)
		if err != nil {
			return // Reading the body fails if the test has killed the sending node.
		}
		var m struct {
			Reset   bool
			Changes []struct{ Set map[string]any }
		}
		if err := json.Unmarshal(body, &m); err != nil || m.Reset {
			t.Errorf("%v, reset is %t: %s", err, m.Reset, body)
		}
		mu.Lock()
		defer mu.Unlock()
		if calls++; calls == 3 {
			w.WriteHeader(http.StatusBadGateway)
			return
		}
		for _, c := range m.Changes {
			name, n := fmt.Sprint(c.Set["name"]), c.Set["n"].(float64)
			if n < counts[name] {
				t.Errorf("%s goes back from %v to %v", name, counts[name], n)
			}
			counts[name] = n
		}
		if calls == 6 || calls == 12 {
			panic(http.ErrAbortHandler) // Abort the connection without sending a response.
		}
	}))
	defer receiver.Close()
	trusted := filepath.Join(t.TempDir(), "ca.pem")
	if err := os.WriteFile(trusted, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: receiver.Certificate().Raw}), 0o600); err != nil {
		t.Fatal(err)
	}
	c := startTestCluster(t, "TRELLIS_PUSH_CA_FILE="+trusted, "TRELLIS_PUSH_WEBHOOK_ALLOW_PRIVATE=true")
	client := newClient()
	defer client.CloseIdleConnections()
	c.createOrganization(client)
	status, respBody := c.send(client, 0, "", "POST", "/management/token", `{"grant_type":"password","username":"dana","password":"s3same"}`)
	var token struct {
		Value string `json:"access_token"`
	}
	if err := json.Unmarshal([]byte(respBody), &token); err != nil || status != 200 {
		t.Fatalf("%v, %d %s", err, status, respBody)
	}
	write := func(n int) {
		t.Helper()
		name := fmt.Sprintf("c%d", n%10)
		if status, respBody := c.send(client, n, fmt.Sprint("write", n), "PUT", "/acme/sandbox/counts/"+name, fmt.Sprintf(`{"n":%d}`, n)); status != 200 {
			t.Fatalf("%d %s", status, respBody)
		}
	}
	write(0)
	status, respBody = c.send(client, 1, "hook", "POST", "/management/orgs/acme/apps/sandbox/webhooks?access_token="+token.Value,
		fmt.Sprintf(`{"url":%q,"collection":"counts"}`, receiver.URL))
	if status != 200 {
		t.Fatalf("%d %s", status, respBody)
	}
	const writes = 100
	for n := 1; n <= writes; n++ {
		write(n)
		if n == writes/2 {
			_ = c.running[c.leader(1)].stop(syscall.SIGKILL)
		}
	}
	waittest.Until(t, "the receiver has all acknowledged writes", func() bool {
		mu.Lock()
		defer mu.Unlock()
		for n := writes - 9; n <= writes; n++ {
			if counts[fmt.Sprintf("c%d", n%10)] != float64(n) {
				return false
			}
		}
		return true
	}, &counts)
}
