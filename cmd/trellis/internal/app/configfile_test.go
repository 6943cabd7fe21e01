package app

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"strings"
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

func TestConfigFileMergesMappings(t *testing.T) {
	const text = `
x-owned: &owned {read: r, update: u}
collections:
  notes:
    rules: {<<: *owned, update: mine}
  todos:
    rules:
      1: one
      <<: [{read: first}, *owned]
`
	const want = `{"collections":{"notes":{"rules":{"read":"r","update":"mine"}},"todos":{"rules":{"update":"u","1":"one","read":"first"}}}}`
	file, err := parseConfigFile("trellis.yaml", []byte(text), nil)
	if err != nil || string(file.json) != want {
		t.Errorf("got %+v, %v; want %s", file, err, want)
	}
	for _, invalid := range []string{"a: {<<: 1}", "a: &a {<<: *a}", "a: {~: 1}", "a: 1\na: 2"} {
		if _, err := parseConfigFile("trellis.yaml", []byte(invalid), nil); err == nil {
			t.Errorf("%q was accepted", invalid)
		}
	}
}

func TestLocalSecretsAcceptDotenvSyntax(t *testing.T) {
	t.Chdir(t.TempDir())
	t.Setenv("TRELLIS_TOKEN", "credential")
	p := &client.Project{Dir: "."}
	for text, want := range map[string]string{
		`KEY="pk-123" # for staging`:       "pk-123",
		"\ufeffKEY=a\r\n":                  "a",
		"KEY=\"BEGIN\r\nab==\r\nEND\"\r\n": "BEGIN\nab==\nEND",
		`KEY="say \"hi\""`:                 `say "hi"`,
		"HOST_1=h\nKEY=${HOST_1}/path":     "h/path",
		`KEY='pa$WORD'`:                    "pa$WORD",
		`KEY="a\$WORD $$WORD"`:             "a$WORD $WORD",
		"A=1\nKEY=${A:-$WORD}${WORD-b}$A":  "1b1",
		"KEY=${TRELLIS_TOKEN:-hidden}":     "hidden",
	} {
		writeFile(t, client.LocalSecretsFile, text)
		if got, err := p.LocalSecrets(); err != nil || got["KEY"] != want {
			t.Errorf("%q: got %q, %v; want %q", text, got, err, want)
		}
	}
	for _, text := range []string{`KEY="sesame`, "A=1\nsesame!", "KEY=${sesame", "sesame", "sesame\nA=1", "=sesame"} {
		writeFile(t, client.LocalSecretsFile, text)
		if _, err := p.LocalSecrets(); err == nil || strings.Contains(err.Error(), "sesame") {
			t.Errorf("%q: got %v, want an error without the value", text, err)
		}
	}
}

func TestLocalSecretsRejectUnsetVariables(t *testing.T) {
	t.Chdir(t.TempDir())
	p := &client.Project{Dir: "."}
	for _, value := range []string{`"pa$sesame"`, "${sesame}", `a\$sesame`, "${WORD:-a}$sesame", "${WORD:-$sesame}"} {
		writeFile(t, client.LocalSecretsFile, "A='$b'\nPW="+value)
		const want = ".env.local: PW: value refers to a variable that is not set; put a value that contains $ in single quotes"
		if _, err := p.LocalSecrets(); err == nil || err.Error() != want {
			t.Errorf("%s: got %v, want %q", value, err, want)
		}
	}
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

func TestConfigFileRejectsAmbiguousNumbers(t *testing.T) {
	for _, value := range []string{"01067", "08", "+4930123", "0x1F", "0o17", "12_34", "-007", "01.5", "[1, 010]"} {
		_, err := parseConfigFile("trellis.yaml", []byte("a: 1\nb: "+value), nil)
		if err == nil || !strings.Contains(err.Error(), "trellis.yaml:2: value") {
			t.Errorf("%s: got %v, want an error with the line", value, err)
		}
	}
	file, err := parseConfigFile("trellis.yaml", []byte("a: ['01067', 0, .5, 1_000, 1.10, 2026-01-15]"), nil)
	if want := `{"a":["01067",0,0.5,1000,1.10,"2026-01-15"]}`; err != nil || string(file.json) != want {
		t.Errorf("got %s, %v; want %s", file.json, err, want)
	}
}

func TestProjectFilesAreUnicode(t *testing.T) {
	t.Chdir(t.TempDir())
	p := &client.Project{Dir: "."}
	for file, want := range map[string]string{
		"A=G\xe4rtnerei\r\n":                     ".env.local:1: text is not valid UTF-8",
		"\xff\xfeA\x00=\x00\xe4\x00\r\x00\n\x00": "map[A:ä]",
		"\ufeffA=ä\rB=b":                         "map[A:ä B:b]",
	} {
		writeFile(t, client.LocalSecretsFile, file)
		if got := fmt.Sprint(p.LocalSecrets()); !strings.Contains(got, want) {
			t.Errorf("%q: got %s, want %s", file, got, want)
		}
	}
	writeFile(t, client.ProjectFileName, "version: 1\n# G\xe4rtnerei\n")
	if _, err := client.LoadProject("."); err == nil || !strings.Contains(err.Error(), "trellis.yaml:2: text is not valid UTF-8") {
		t.Errorf("got %v, want an error with the line and the encoding", err)
	}
}
