package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestAuditCommand(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	for _, name := range []string{"one", "two", "three"} {
		if a, err := s.Do("POST", s.App+"/roles", s.Admin, `{"name":"`+name+`"}`); err != nil || a.Status != 200 {
			t.Fatalf("%v %s", err, a.Body)
		}
	}
	run := func(args ...string) (string, error) {
		var out bytes.Buffer
		cmd := newRoot()
		cmd.SetOut(&out)
		cmd.SetErr(new(bytes.Buffer))
		cmd.SetArgs(append([]string{"audit", "--url", s.URL}, args...))
		err := cmd.Execute()
		return out.String(), err
	}
	if out, err := run("--org", "acme", "--action", "role", "--since", "24h", "--limit", "2"); err != nil || strings.Count(out, `role.create success by=admin actor="dana"`) != 2 {
		t.Errorf("got %q, %v", out, err)
	}
	if out, err := run("--org", "acme", "--action", "role", "--limit", "0", "--json"); err != nil || strings.Count(out, "}\n") != 3 {
		t.Errorf("got %q, %v", out, err)
	}
	if out, err := run("--org", "acme", "--app", "sandbox", "--action", "role"); err != nil || !strings.Contains(out, `detail="three"`) {
		t.Errorf("got %q, %v", out, err)
	}
	if out, err := run("--org", "acme", "--app", "sandbox", "--action", "webhook"); err != nil || out != "" {
		t.Errorf("got %q, %v", out, err)
	}
	for _, args := range [][]string{nil, {"--org", "acme", "--since", "yesterday"}, {"--org", "acme", "--app", "sandbx"}} {
		if out, err := run(args...); err == nil {
			t.Errorf("%v: got %q, want an error", args, out)
		}
	}
}
