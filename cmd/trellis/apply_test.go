package main

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func TestPullDiffAndApply(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	t.Setenv("APP_URL", "https://app.example.org")
	file := filepath.Join(t.TempDir(), "app.yaml")
	run := func(name, config string, args ...string) (string, error) {
		if config != "" {
			if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
				t.Fatal(err)
			}
			args = append(args, file)
		}
		var out bytes.Buffer
		cmd := newRoot()
		cmd.SetOut(&out)
		cmd.SetErr(new(bytes.Buffer))
		cmd.SetIn(strings.NewReader("yes\n"))
		cmd.SetArgs(append([]string{name, "--url", s.URL, "--org", "acme", "--app", "sandbox"}, args...))
		err := cmd.Execute()
		return out.String(), err
	}
	if a, err := s.Do("POST", s.App+"/items", s.Admin, `[{"sku":"a"},{"sku":"a"}]`); err != nil || a.Status != 200 {
		t.Fatalf("%v %s", err, a.Body)
	}
	const config = `version: 1
access: owner
teams: {invitationUrl: "${env:APP_URL}/join"}
collections:
  items:
    rules: {read: "true"}
    defaults: {count: 1, label: "007", literal: "$${env:UNSET}"}
    hidden: [cost]
`
	if out, err := run("diff", config); !errors.Is(err, client.ErrReported) || !strings.Contains(out, `~ access: "open" -> "owner"`) {
		t.Errorf("diff: %v\n%s", err, out)
	}
	// Making the names of existing entities ordinary is destructive.
	if _, err := run("apply", config); err == nil || !strings.Contains(err.Error(), "--yes") {
		t.Errorf("apply without a terminal: %v", err)
	}
	if out, err := run("apply", config, "--yes"); err != nil {
		t.Fatalf("apply: %v\n%s", err, out)
	}
	if _, err := run("apply", config, "--app", "fresh"); err == nil || !strings.Contains(err.Error(), "--create") {
		t.Errorf("apply to a missing application: %v", err)
	}
	for _, creates := range []bool{true, false} {
		if out, err := run("apply", config, "--app", "fresh", "--create"); err != nil || strings.Contains(out, "Created application") != creates {
			t.Errorf("apply --create: %v\n%s", err, out)
		}
	}
	pulled, err := run("pull", "")
	if err != nil || !strings.Contains(pulled, "invitationUrl: https://app.example.org/join") {
		t.Fatalf("pull: %v\n%s", err, pulled)
	}
	for _, same := range []string{config, pulled} {
		if out, err := run("diff", same); err != nil || !strings.HasPrefix(out, "collection  sampled") {
			t.Errorf("diff after apply: %v\n%s", err, out)
		}
	}
	for broken, want := range map[string]string{
		config + "    hiden: [a]\n":             "app.yaml:9: collections.items: ",
		config + "    sequences: {cost: {}}\n":  "app.yaml:5: collections.items: hidden property",
		config + "rolez: {}\n":                  "app.yaml:9: rolez: unknown",
		config + "groups: [\"${env:UNSET}\"]\n": "app.yaml:9: environment variable UNSET is not set",
		config + "    unique: [[sku]]\n":        "failed, and nothing was changed",
	} {
		if _, err := run("apply", broken); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}
