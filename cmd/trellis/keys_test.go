package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestKeysCommands(t *testing.T) {
	s := apitest.Start(t)
	run := func(name, token, args string) (string, error) {
		t.Setenv("TRELLIS_TOKEN", token)
		var out bytes.Buffer
		cmd := newRoot()
		cmd.SetOut(&out)
		cmd.SetErr(&out)
		cmd.SetArgs(append(strings.Fields(name+" "+args), "--url", s.URL, "--org", "acme"))
		err := cmd.Execute()
		return strings.TrimSpace(out.String()), err
	}
	must := func(name, token, args string) string {
		t.Helper()
		out, err := run(name, token, args)
		if err != nil {
			t.Fatalf("%s: %v", args, err)
		}
		return out
	}
	for _, owner := range []string{"", " --app sandbox"} {
		key := must("keys", s.Admin, "create ci --full-access --expires-in 30d"+owner)
		must("types", key, "--app sandbox")
		must("secrets", key, "list --app sandbox")
		_, call := startMCP(t, s, key)
		if text, failed := call("collections", map[string]any{}); failed {
			t.Errorf("MCP with a key: %s", text)
		}
		_, row, _ := strings.Cut(must("keys", s.Admin, "list"+owner), "\n")
		must("keys", s.Admin, "revoke "+strings.Fields(row)[0]+owner)
		if _, err := run("types", key, "--app sandbox"); err == nil {
			t.Error("a revoked key was accepted")
		}
	}
	limited := must("keys", s.Admin, "create reports --app sandbox --permission get:/orders")
	if _, err := run("pull", limited, "--app sandbox"); err == nil || !strings.Contains(err.Error(), "has full access") {
		t.Errorf("pull with a limited key: %v", err)
	}
	_, row, _ := strings.Cut(must("keys", s.Admin, "list --app sandbox"), "\n")
	id := strings.Fields(row)[0]
	if _, err := run("keys", s.Admin, "revoke "+id); err == nil || !strings.Contains(err.Error(), "specify --app") {
		t.Errorf("revoke without --app: %v", err)
	}
	must("keys", s.Admin, "revoke --app sandbox "+id)
	events := must("audit", s.Admin, "--app sandbox --since 7d")
	if strings.Count(events, `target="`+id+`" detail="reports: get:/orders"`) != 2 || !strings.Contains(events, "signin success by=api_key") {
		t.Errorf("events of the key:\n%s", events)
	}
	if _, err := run("keys", s.Admin, "create all --permission get:/orders"); err == nil || !strings.Contains(err.Error(), "--bypass-rules=false") {
		t.Errorf("a key that can reach rules, without a choice: %v", err)
	}
	must("keys", s.Admin, "create guest --permission get:/a --bypass-rules=false")
	must("keys", s.Admin, "create server --permission get:/b --bypass-rules")
	if list := must("keys", s.Admin, "list"); strings.Count(list, "bypasses rules") != 1 || !strings.Contains(list, "get:/b; bypasses rules") {
		t.Errorf("keys:\n%s", list)
	}
	if _, err := run("keys", s.Admin, "create ci --full-access --app="); err == nil {
		t.Error("an empty --app was accepted")
	}
}
