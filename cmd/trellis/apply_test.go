package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestPullDiffAndApply(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_TOKEN", s.Admin)
	t.Setenv("APP_URL", "https://app.example.org")
	file := filepath.Join(t.TempDir(), "app.yaml")
	run := func(cmd *cobra.Command, config string, args ...string) (string, error) {
		if config != "" {
			if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
				t.Fatal(err)
			}
			args = append(args, file)
		}
		var out bytes.Buffer
		cmd.SetOut(&out)
		cmd.SetErr(new(bytes.Buffer))
		cmd.SetIn(strings.NewReader("yes\n"))
		cmd.SilenceUsage = true
		cmd.SetArgs(append([]string{"--url", s.URL, "--org", "acme", "--app", "sandbox"}, args...))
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
	if out, err := run(newDiff(), config); !errors.Is(err, errReported) || !strings.Contains(out, `~ access: "open" -> "owner"`) {
		t.Errorf("diff: %v\n%s", err, out)
	}
	// Making the names of existing entities ordinary is destructive.
	if _, err := run(newApply(), config); err == nil || !strings.Contains(err.Error(), "--yes") {
		t.Errorf("apply without a terminal: %v", err)
	}
	if out, err := run(newApply(), config, "--yes"); err != nil {
		t.Fatalf("apply: %v\n%s", err, out)
	}
	if _, err := run(newApply(), config, "--app", "fresh"); err == nil || !strings.Contains(err.Error(), "--create") {
		t.Errorf("apply to a missing application: %v", err)
	}
	for _, creates := range []bool{true, false} {
		if out, err := run(newApply(), config, "--app", "fresh", "--create"); err != nil || strings.Contains(out, "Created application") != creates {
			t.Errorf("apply --create: %v\n%s", err, out)
		}
	}
	pulled, err := run(newPull(), "")
	if err != nil || !strings.Contains(pulled, "invitationUrl: https://app.example.org/join") {
		t.Fatalf("pull: %v\n%s", err, pulled)
	}
	for _, same := range []string{config, pulled} {
		if out, err := run(newDiff(), same); err != nil || out != "" {
			t.Errorf("diff after apply: %v\n%s", err, out)
		}
	}
	for broken, want := range map[string]string{
		config + "    hiden: [a]\n":             "app.yaml:9: collections.items: ",
		config + "    unique: [[cost]]\n":       "app.yaml:5: collections.items: hidden property",
		config + "rolez: {}\n":                  "app.yaml:9: rolez: unknown",
		config + "groups: [\"${env:UNSET}\"]\n": "app.yaml:9: environment variable UNSET is not set",
		config + "    unique: [[sku]]\n":        "collection items has duplicates",
	} {
		if _, err := run(newApply(), broken); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got error %v, want %q", err, want)
		}
	}
}

func FuzzConfigFile(f *testing.F) {
	for _, seed := range []string{"version: 1\nx: [a, {b: ~}, 0x1f, 1e3]", "a: &a [*a]", `{"a": "${env:A}"}`, "a: .inf", "<<: {a: 1}", "", "a: 1\n---\nb: 2"} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, text []byte) {
		file, err := parseConfigFile("fuzz.yaml", text, func(string) (string, bool) { return `"`, true })
		if err == nil && !json.Valid(file.json) {
			t.Errorf("%q was converted to invalid JSON: %s", text, file.json)
		}
	})
}
