package main

import (
	"errors"
	"go/build"
	"go/parser"
	"go/token"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/trellisdb/trellis/"

// layers maps a directory to the packages outside it that it may import. A package follows the row
// of its nearest directory, so a new package needs no row. A name that ends in "/..." matches a
// package and all of its subpackages. Every package but those of bench may also import the
// top-level internal.
var layers = map[string][]string{
	"cmd/trellis-import": {"cmd/internal/...", "api/schema", "storage/..."},
	"cmd/internal":       {"api/schema", "storage/..."},
	"cmd/trellis":        {".", "cmd/internal/...", "api/...", "node/...", "push/...", "raftfsm/...", "query/...", "index", "storage/...", "sdk"},
	".":                  {"api/server"},
	"api/server":         {"api/...", "node/...", "push/...", "query/...", "raftfsm/command", "storage/..."},
	// Within the API, imports point from ext to usergrid to base.
	"api/internal/ext":      below("api/sitefile", "api/internal/usergrid/...", "api/internal/base/...", "sdk", "web"),
	"api":                   below("api/internal/usergrid/...", "api/internal/base/..."),
	"api/internal/usergrid": below("api/openapi", "api/internal/base/..."),
	"api/internal/base":     below(),
	"push":                  {"raftfsm/command", "storage/..."},
	"node":                  {"raftfsm/...", "query/...", "storage/..."},
	// The state machine must not use the query planner, because plans may change between releases.
	"raftfsm":  {"query/cond", "query/rule", "query/model", "query/ql", "index", "storage/..."},
	"query":    {"index", "storage/..."},
	"index":    {"storage/..."},
	"storage":  {},
	"internal": {},
	"sdk":      {},
	"web":      {},
	// The benchmark harness uses only HTTP and shares no code with the server that it measures.
	"bench": {},
	// The examples of generated clients are a separate module.
	"examples/clients": {},
}

// below returns the given packages and those that all handlers may import. Handlers reach the node
// and the push engine only through interfaces.
func below(packages ...string) []string {
	return append(packages, "api/schema", "query/...", "index", "raftfsm/account/...", "raftfsm/command", "raftfsm/readset", "raftfsm/revision", "storage/...")
}

// layerOf returns the key of a package's row in layers, or "" if there is none.
func layerOf(name string) string {
	for {
		if _, ok := layers[name]; ok {
			return name
		}
		if name = path.Dir(name); name == "." {
			return ""
		}
	}
}

// libraryUsers maps each restricted third-party library to the packages that may import it. Any
// package may import a library that is not listed.
var libraryUsers = map[string][]string{
	"github.com/cockroachdb/pebble/":  {"storage", "bench/internal/limit"},
	"github.com/hashicorp/raft":       {"raftfsm/...", "node/...", "bench/internal/limit"},
	"github.com/fasthttp/router":      {"node/internal/rpc", "api"},
	"github.com/hashicorp/memberlist": {"node/internal/gossip"},
	"github.com/valyala/fasthttp":     {"api", "api/internal/base/wire", "node/internal/rpc", "bench/..."},
	"github.com/jackc":                {"bench/internal/postgres"},
	"github.com/wneessen/go-mail":     {"api/internal/base/email"},
	"github.com/coreos/go-oidc":       {"api/internal/ext/signin/idp"},
	"github.com/go-jose/go-jose":      {"push/provider", "api/internal/ext/signin/idp", "api/internal/ext/functions/sandbox/webcrypto", "bench/internal/apns"},
	"github.com/minio/minio-go":       {"internal/objects"},
	"software.sslmate.com/src":        {"push/internal/apns"},
	"github.com/mholt/acmez":          {"api/internal/ext/certificates"},
	"github.com/letsencrypt/pebble":   {}, // only for test helpers
	"github.com/dlclark/regexp2":      {"api/internal/ext/validation/regex"},
	"github.com/tetratelabs/wazero":   {"api/internal/ext/functions/sandbox"},
	"github.com/evanw/esbuild":        {"cmd/trellis/internal/bundle"},
	"github.com/yuin/goldmark/v2":     {"api/internal/ext/docsite"},
	"golang.org/x/image":              {"api/internal/ext/thumbnail"},
	"github.com/gabriel-vasile":       {"api/internal/usergrid/assets", "api/internal/ext/sites"},
	"go.mongodb.org/mongo-driver":     {"cmd/trellis-import/internal/parse"},
	"modernc.org/sqlite":              {"cmd/trellis-import/internal/pocketbase"},
	"github.com/ganigeorgiev/fexpr":   {"cmd/trellis-import/internal/pocketbase"},
}

// pkg describes a package in this module.
type pkg struct {
	name    string // import path relative to the module
	dir     string
	imports []string // packages imported by non-test files; imports in tests are not checked
}

func packages(t *testing.T) []pkg {
	t.Helper()
	var all []pkg
	seen := map[string]bool{}
	for _, file := range repositoryFiles(t, ".go") {
		name := path.Dir(file)
		if seen[name] {
			continue
		}
		seen[name] = true
		p, err := build.ImportDir(filepath.Join(repositoryRoot, name), 0)
		if _, excluded := errors.AsType[*build.NoGoError](err); excluded {
			continue
		}
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, pkg{name: name, dir: p.Dir, imports: p.Imports})
	}
	if len(all) < 5 {
		t.Fatalf("found only %d packages", len(all))
	}
	return all
}

// relative returns an import path without the module's path, or "." for the root package.
func relative(importPath string) string {
	if importPath+"/" == module {
		return "."
	}
	return strings.TrimPrefix(importPath, module)
}

// isTestHelper reports whether a package exists only for tests, such as storage/storagetest. Such a
// package may import higher layers, because production code never imports it.
func isTestHelper(name string) bool {
	return strings.HasSuffix(path.Base(name), "test") || strings.HasPrefix(name, "internal/testutil/")
}

// matches reports whether name matches one of the allowed patterns.
func matches(allowed []string, name string) bool {
	return slices.ContainsFunc(allowed, func(a string) bool {
		if root, ok := strings.CutSuffix(a, "/..."); ok {
			return name == root || strings.HasPrefix(name, root+"/")
		}
		return name == a
	})
}

// importViolations returns a message for each layering rule that p violates.
func importViolations(p pkg) []string {
	if isTestHelper(p.name) {
		return nil
	}
	layer := layerOf(p.name)
	if layer == "" {
		return []string{p.name + " is outside the directories in the table of layers"}
	}
	var wrong []string
	for _, imported := range p.imports {
		internal, isInternal := relative(imported), strings.HasPrefix(imported+"/", module)
		switch {
		case isInternal && isTestHelper(internal):
			wrong = append(wrong, p.name+" imports the test helper "+internal)
		case isInternal && layerOf(internal) == "internal" && layer != "bench":
		case isInternal && layerOf(internal) != layer && !matches(layers[layer], internal):
			wrong = append(wrong, p.name+" may not import "+internal)
		}
		for library, by := range libraryUsers {
			if strings.HasPrefix(imported+"/", strings.TrimSuffix(library, "/")+"/") && !matches(by, p.name) {
				wrong = append(wrong, p.name+" may not import "+imported+", which belongs to "+strings.Join(by, ", "))
			}
		}
	}
	return wrong
}

// TestLayers verifies that packages import only the packages that the layers table allows.
func TestLayers(t *testing.T) {
	for _, p := range packages(t) {
		for _, wrong := range importViolations(p) {
			t.Error(wrong)
		}
	}
}

// TestLayersKeepConvertersOutOfServer verifies that neither trellis nor its test binary depends on
// a library that only trellis-import needs, even through another library.
func TestLayersKeepConvertersOutOfServer(t *testing.T) {
	var stderr strings.Builder
	cmd := exec.CommandContext(t.Context(), "go", "list", "-deps", "-test", ".")
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v\n%s", err, &stderr)
	}
	forbidden := []string{module + "cmd/trellis-import/...", "modernc.org/...", "go.mongodb.org/...", "github.com/ganigeorgiev/fexpr/..."}
	for _, name := range strings.Fields(string(out)) {
		if matches(forbidden, name) {
			t.Errorf("cmd/trellis or its tests depend on %s", name)
		}
	}
}

// TestLayersRejectForbiddenImports verifies that the import check used by TestLayers reports
// forbidden imports.
func TestLayersRejectForbiddenImports(t *testing.T) {
	for _, p := range []pkg{
		{name: "util/brandnew"},
		{name: "api", imports: []string{module + "api/internal/ext/sites"}},
		{name: "api/internal/base/wire", imports: []string{module + "api/internal/usergrid/entities"}},
		{name: "api/internal/usergrid/assets", imports: []string{module + "api/internal/ext/thumbnail"}},
		{name: "internal/jsontext", imports: []string{module + "storage/keys"}},
		{name: "bench", imports: []string{module + "internal/fault"}},
		{name: "api/internal/brandnew", imports: []string{module + "push"}},
		{name: "api/internal/brandnew", imports: []string{module + "api/server"}},
		{name: "storage", imports: []string{module + "raftfsm/command"}},
		{name: "query", imports: []string{module + "raftfsm"}},
		{name: "raftfsm", imports: []string{module + "query"}},
		{name: "api", imports: []string{module + "node"}},
		{name: "api/server", imports: []string{module + "cmd/internal/importer"}},
		{name: "api/server", imports: []string{strings.TrimSuffix(module, "/")}},
		{name: "cmd/trellis", imports: []string{module + "cmd/trellis-import/internal/parse"}},
		{name: "cmd/trellis-import", imports: []string{module + "api/server"}},
		{name: "cmd/internal/importer", imports: []string{"modernc.org/sqlite"}},
		{name: "node", imports: []string{module + "api/internal/base/wire"}},
		{name: "bench", imports: []string{module + "storage/entity"}},
		{name: "storage", imports: []string{module + "storage/storagetest"}},
		{name: "index", imports: []string{"github.com/cockroachdb/pebble/v2/vfs"}},
		{name: "api/internal/usergrid/entities", imports: []string{"github.com/valyala/fasthttp"}},
	} {
		if len(importViolations(p)) == 0 {
			t.Errorf("%s importing %v is accepted", p.name, p.imports)
		}
	}
	for _, p := range []pkg{
		{name: "storage", imports: []string{"github.com/cockroachdb/pebble/v2/vfs", module + "storage/keys"}},
		{name: "api", imports: []string{module + "api/internal/usergrid/management", "github.com/valyala/fasthttp"}},
		{name: "api/internal/brandnew", imports: []string{module + "api/internal/base/wire", module + "storage"}},
		{name: "storage/storagetest", imports: []string{module + "raftfsm"}},
	} {
		if wrong := importViolations(p); len(wrong) > 0 {
			t.Errorf("%s importing %v: %v", p.name, p.imports, wrong)
		}
	}
}

// TestPackageComments verifies that every package, including test helpers, has a package comment.
func TestPackageComments(t *testing.T) {
	for _, p := range packages(t) {
		files, err := filepath.Glob(filepath.Join(p.dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		product, documented := false, false
		for _, file := range files {
			if strings.HasSuffix(file, "_test.go") {
				continue
			}
			product = true
			parsed, err := parser.ParseFile(token.NewFileSet(), file, nil, parser.PackageClauseOnly|parser.ParseComments)
			if err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			documented = documented || parsed.Doc != nil
		}
		if product && !documented {
			t.Errorf("%s has no package comment", p.name)
		}
	}
}
