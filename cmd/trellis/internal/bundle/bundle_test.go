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

func TestBundlesOnlyUsedNodeModules(t *testing.T) {
	for source, want := range map[string]string{
		"let Buffer = 'process'; export default [Buffer, process.env.NODE_ENV]": "",
		"export default global.Buffer.from('')":                                 "buffer",
		"globalThis.Buffer = Buffer; setImmediate ??= null":                     "buffer timers timers/promises",
		"import 'path'; import 'node:path'; import('net')":                      "events net path process",
		"import 'p'": "", // It has replaced the module.
	} {
		b, err := Build(writeFiles(t, t.TempDir(), map[string]string{
			"index.js":                    source,
			"node_modules/path/index.js":  "syntax error",
			"node_modules/p/package.json": `{"browser":{"crypto":false}}`,
			"node_modules/p/index.js":     "require('crypto')",
		}))
		if err != nil {
			t.Fatalf("%s: %v", source, err)
		}
		var m struct{ Sources []string }
		json.Unmarshal([]byte(b.SourceMap), &m)
		var modules []string
		for _, file := range m.Sources {
			if name, ok := strings.CutPrefix(file, "node:"); ok {
				modules = append(modules, name)
			}
		}
		slices.Sort(modules)
		if got := strings.Join(modules, " "); got != want || len(b.Inputs) != 1 || len(b.Warnings) != 0 {
			t.Errorf("%s: got modules %q, inputs %q and warnings %q; want modules %q", source, got, b.Inputs, b.Warnings, want)
		}
	}
}

func TestWarnsOfEnvironmentVariables(t *testing.T) {
	b, err := Build(writeFiles(t, t.TempDir(), map[string]string{"index.js": "export default process.env.KEY"}))
	if err != nil {
		t.Fatal(err)
	}
	if len(b.Warnings) != 1 || !strings.Contains(b.Warnings[0], "ctx.secrets.KEY") {
		t.Errorf("warnings: %q", b.Warnings)
	}
}

func TestBuildErrors(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"either index.ts or index.js": {},
		"but not both":                {"index.ts": "", "index.js": ""},
		"lib/a.ts:2:9: Unexpected":    {"index.ts": "import './lib/a'", "lib/a.ts": "\nlet é = ;"},
		`resolve "node:sqlite"`:       {"index.js": "import 'node:sqlite'"},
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
