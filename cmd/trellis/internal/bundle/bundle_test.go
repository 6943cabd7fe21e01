package bundle

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func writeFiles(t *testing.T, dir string, files map[string]string) string {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		os.MkdirAll(filepath.Dir(path), 0o755)
		if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

func TestBuild(t *testing.T) {
	dir := writeFiles(t, t.TempDir(), map[string]string{
		"index.ts":                    "import {query} from 'trellis'; import p from 'p'; function longName(): string { return p() }; export const q = query(longName)",
		"node_modules/p/package.json": `{"exports":{"node":"./n.js","worker":"./w.js"}}`,
		"node_modules/p/w.js":         "export default () => 'worker'",
	})
	if err := WriteTypes(dir, ""); err != nil {
		t.Fatal(err)
	}
	b, err := Build(dir)
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(b.Code, `from"trellis"`) || !strings.Contains(b.Code, "function longName(") {
		t.Errorf("code: %s", b.Code)
	}
	var m struct{ Sources, SourcesContent []string }
	json.Unmarshal([]byte(b.SourceMap), &m)
	if slices.Sort(m.Sources); !slices.Equal(m.Sources, []string{"index.ts", "node_modules/p/w.js"}) || m.SourcesContent != nil {
		t.Errorf("source map: %s", b.SourceMap)
	}
}

func TestBuildErrors(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"either index.ts or index.js": {},
		"but not both":                {"index.ts": "", "index.js": ""},
		"lib/a.ts:2:9: Unexpected":    {"index.ts": "import './lib/a'", "lib/a.ts": "\nlet é = ;"},
		`"fs": functions cannot`:      {"index.js": "import 'fs'"},
		`"node:fs": functions cannot`: {"index.js": "import 'node:fs'"},
		"index.js:1:8: cannot import": {"index.js": "import 'https://example.com/a.js'"},
		"with an import statement":    {"index.js": "require('trellis')"},
		"cannot import CSS":           {"index.js": "import './a.css'", "a.css": "a{color:red}"},
		"big.txt":                     {"index.js": "export {default} from './big.txt'", "big.txt": strings.Repeat("x", maxCodeBytes)},
	} {
		if _, err := Build(writeFiles(t, t.TempDir(), files)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
