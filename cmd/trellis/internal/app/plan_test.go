package app

import (
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func TestOnlyLoopbackServerIsLocal(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, client.ProjectFileName, "version: 1\naccess: open\ncollections:\n  listings:\n    schema: {title: '${env:LOCAL_TITLE}'}\n")
	writeFile(t, client.LocalSecretsFile, "LOCAL_TITLE=draft")
	for address, want := range map[string]bool{"http://localhost:8080": true, "https://api.example.org": false} {
		d := newDeployment(nil, new(functionsClient))
		d.URL, d.Env = address, client.LocalEnvironment
		if err := d.addProject(&client.Project{Dir: "."}, false); d.create != want || (err == nil) != want {
			t.Errorf("%s: got create = %t and error %v", address, d.create, err)
		}
	}
}

// TestConfirmation answers the question that the commands ask on a terminal.
func TestConfirmation(t *testing.T) {
	s := apitest.Start(t)
	request := func(method, path, body string) {
		if a, err := s.Do(method, s.App+path, s.Admin, body); err != nil || a.Status != 200 {
			t.Fatalf("%s %s: %v %s", method, path, err, a.Body)
		}
	}
	request("POST", "/items", `{"price":1}`)
	request("PUT", "/items/_settings", `{"hidden":["cost"]}`)
	yes, no := func() bool { return true }, func() bool { return false }
	answers := 0
	for _, step := range []struct {
		settings string
		answer   func() bool
		dryRuns  int // total number of dry runs that have built
		want     string
	}{
		// The failed build already has everything to show.
		{"{hidden: [cost], schema: {required: [a]}}", no, 0, `^\+ [^\n]*schema[^\n]*\n! 1 of 1 entities.*\?\n.*not confirmed.*data migration`},
		{"{hidden: [cost], schema: {required: [price]}}", no, 0, `^[^?]*up to date`},
		// The server rejects a destructive change before it examines the entities.
		{"{schema: {required: [a]}}", no, 1, `^[^\n]*hidden[^\n]*destructive.*! 1 of 1 entities.*\?\n.*not confirmed`},
		// Revealing a property needs a second answer.
		{"{}", func() bool { answers++; return answers == 1 }, 1, `\?\n\?\n.*not confirmed.*--allow-widening`},
		{"{}", func() bool { request("PUT", "/items/_settings", `{"hidden":["cost","tax"]}`); return true }, 1, `\?\n.*changed concurrently`},
		{"{schema: {required: [a]}}", yes, 2, `! 1 of 1 entities[^?]*\?\n\?\nDeployment \d+ of acme/sandbox is active`},
	} {
		var out strings.Builder
		cmd := new(cobra.Command)
		cmd.SetOut(&out)
		cmd.SetErr(io.Discard)
		d := newDeployment(cmd, new(functionsClient))
		d.URL, d.Org, d.App, d.UserToken, d.ContentType = s.URL, "acme", "sandbox", strings.TrimPrefix(s.Admin, "Bearer "), "application/json"
		d.confirm = func(string) bool { out.WriteString("?\n"); return step.answer() }
		var err error
		d.settings, err = parseConfigFile("app.yaml", []byte("{version: 1, access: open, autoCreateCollections: true, collections: {items: "+step.settings+"}}"), nil)
		if err == nil {
			err = d.run(t.Context())
		}
		if got := fmt.Sprint(out.String(), err); !regexp.MustCompile("(?s)" + step.want).MatchString(got) {
			t.Errorf("%s: want %s, got:\n%s", step.settings, step.want, got)
		}
		a, _ := s.Do("GET", d.AppPath("/deployments"), s.Admin, "")
		if got := strings.Count(a.Body, `"dryRun":true`); got != step.dryRuns {
			t.Errorf("%s: got %d dry runs, want %d", step.settings, got, step.dryRuns)
		}
	}
}

func TestChangeIsPrintedWithoutHTMLEscapes(t *testing.T) {
	change := configChange{Path: "read", From: []byte(`"a \u003e 1 \u0026 b \u003c 2"`), To: []byte(`"\\u003e\u001b"`)}
	const want = `~ read: "a > 1 & b < 2" -> "\\u003e\u001b"`
	if got := change.String(); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
