package app

import (
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func readBrandedProject(t *testing.T, changes map[string]string) (*configFile, error) {
	t.Helper()
	files := map[string]string{
		"trellis.yaml":                   "branding: {templates: emails, translations: ./translations}",
		"emails/user-pin.txt":            "${pin} ${env:HOME}",
		"emails/fr/user-pin.subject.txt": "Code\n",
		"emails/fr/user-pin.html":        "<p>${pin}",
		"emails/fr/user-pin.mjml":        "source",
		"translations/fr.yaml":           "a: {b: {c: un}}\nsite: deux",
	}
	maps.Copy(files, changes)
	tree := fstest.MapFS{}
	for name, text := range files {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, tree); err != nil {
		t.Fatal(err)
	}
	return readConfigFile(filepath.Join(dir, "trellis.yaml"), os.LookupEnv)
}

func TestBrandingIncludesFiles(t *testing.T) {
	f, err := readBrandedProject(t, nil)
	if err != nil {
		t.Fatal(err)
	}
	const want = `{"branding":{"templates":{"user-pin":{"text":"${pin} ${env:HOME}"}},"translations":{"fr":{` +
		`"messages":{"a.b.c":"un","site":"deux"},"templates":{"user-pin":{"html":"<p>${pin}","subject":"Code"}}}}}}`
	if string(f.json) != want || len(f.directories) != 2 {
		t.Errorf("got %s from %q", f.json, f.directories)
	}
	for setting, file := range map[string]string{"templates.user-pin": "user-pin.*: ", "messages.site": "fr.yaml:2: "} {
		err := f.locate(&client.RequestError{Description: "branding.translations.fr." + setting + ": invalid"})
		if !strings.Contains(err.Error(), file) {
			t.Errorf("got %v, want %q", err, file)
		}
	}
}

func TestInvalidBrandingFiles(t *testing.T) {
	for _, c := range []struct{ file, text, want string }{
		{"trellis.yaml", "branding: {templates: ../emails}", "a directory below"},
		{"trellis.yaml", "branding: {templates: missing}", "branding.templates: "},
		{"translations/fr.json", "{}", "already set"},
		{"translations/ar.yaml", "a.b: x\na:\n  b: y", `ar.yaml:3: message "a.b" must appear only once`},
		{"translations/ar.yaml", "a:\n  b: [x]", `ar.yaml:2: message "a.b" must be a string`},
		{"translations/ar.yaml", "a: &a {b: *a}", "exceeds 512 bytes"},
		{"translations/ar.yaml", "a: Attention : x", "line 1: mapping values are not allowed in this context; quote"},
		{"translations/ar.yaml", "a: b\nc: Attention : x", "line 2: mapping values are not allowed in this context; quote"},
		{"translations/fr.po", "", "LANGUAGE.yaml"},
		{"emails/user-pin.html", "\xff", "UTF-8"},
	} {
		_, err := readBrandedProject(t, map[string]string{c.file: c.text})
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: got %v, want %q", c.file, err, c.want)
		}
	}
}
