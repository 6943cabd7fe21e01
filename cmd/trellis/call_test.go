package main

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestFunctionCommandsExplainErrors(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		status, body := http.StatusUnauthorized, `{"error":"unauthorized"}`
		switch filepath.Base(r.URL.Path) {
		case "token":
			status, body = http.StatusOK, `{"access_token":"user"}`
		case "broken":
			status, body = http.StatusInternalServerError, `{"error":"function_failed","run":"b"}`
		case "logs":
			if r.Header.Get("Authorization") == "Bearer admin" {
				status, body = http.StatusOK, `{"data":[{"id":"a","error":"other"},{"id":"b","error":"TypeError: \u001boops"}]}`
			}
		}
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body)
	}))
	defer server.Close()
	t.Setenv("TRELLIS_TOKEN", "admin")
	file := filepath.Join(t.TempDir(), "index.ts")
	if err := os.WriteFile(file, []byte(`export * from 'missing-package'`), 0o600); err != nil {
		t.Fatal(err)
	}
	for want, args := range map[string][]string{
		"cause: TypeError":   {"call", "broken", "--as", "ana"},
		"allow option":       {"call", "private", "--as", "ana"},
		"pass the directory": {"deploy", file},
		"npm install":        {"deploy", filepath.Dir(file)},
	} {
		cmd := newRoot()
		cmd.SetOut(io.Discard)
		cmd.SetErr(io.Discard)
		cmd.SetArgs(append(args, "--url", server.URL, "--org", "acme", "--app", "shop"))
		if err := cmd.ExecuteContext(t.Context()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "\x1b") {
			t.Errorf("%v: got %v, want %q", args, err, want)
		}
	}
}
