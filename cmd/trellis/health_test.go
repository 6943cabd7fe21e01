package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
)

func TestHealthFollowsTheNodeSettings(t *testing.T) {
	enterProject(t, "")
	var unavailable atomic.Bool
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if unavailable.Load() || r.URL.Path != "/status" || r.Header.Get("Authorization") != "" {
			w.WriteHeader(http.StatusServiceUnavailable)
		}
	})
	plain, secure := httptest.NewServer(handler), httptest.NewTLSServer(handler)
	defer plain.Close()
	defer secure.Close()

	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", testPassword)
	t.Setenv("TRELLIS_HTTP_ADDR", strings.TrimPrefix(plain.URL, "http://127.0.0.1"))
	expectCommand(t, "", "health", plain.URL+" is ready")
	plain.Close()
	expectCommand(t, "", "health", "!set TRELLIS_HTTP_ADDR")

	saveFile(t, "node.yaml", "tls-cert: cert.pem\nhttp-addr: "+secure.Listener.Addr().String())
	t.Setenv("TRELLIS_HTTP_ADDR", "")
	t.Setenv("TRELLIS_CONFIG", "node.yaml")
	expectCommand(t, "", "health", secure.URL+" is ready")
	unavailable.Store(true)
	expectCommand(t, "", "health", "!503")
}
