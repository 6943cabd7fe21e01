package app

import (
	"encoding/json"
	"maps"
	"os"
	"testing"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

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

func TestLocalSecrets(t *testing.T) {
	t.Chdir(t.TempDir())
	writeFile(t, client.ProjectFileName, "secrets: [PLAIN]\naccess: ${env:PLAIN}\nsite: {dir: a}\nteams: {site: 1}")
	writeFile(t, client.LocalSecretsFile, "# comment\nPLAIN = a=b#c # comment\r\nexport DOUBLE=\"a\\nb\"\nSINGLE='a\\n #'")
	p := &client.Project{Dir: "."}
	if got, err := p.LocalSecrets(); !maps.Equal(got, map[string]string{"PLAIN": "a=b#c", "DOUBLE": "a\nb", "SINGLE": `a\n #`}) {
		t.Errorf("got %q, %v", got, err)
	}
	if got, err := projectSettings(p, client.LocalEnvironment, true); err != nil || string(got.json) != `{"access":"a=b#c","teams":{"site":1}}` {
		t.Errorf("got %v, %v", got, err)
	}
	if _, err := projectSettings(p, client.LocalEnvironment, false); err == nil {
		t.Error("a local secret was used for another environment")
	}
}

func writeFile(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
