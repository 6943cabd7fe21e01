package main

import (
	"errors"
	"go/build"
	"go/parser"
	"go/token"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/trellisdb/trellis/"

// layers maps each package in this module to the module's packages that it may import. A name that
// ends in "/..." matches a package and all of its subpackages. The test fails for a package without
// an entry, so every new package must be added here.
//
//	api, push, node, bench   never import each other; cmd connects them
//	query, raftfsm           neither imports the other; both evaluate the rules of query/rule
//	index
//	storage
//	storage/entity, storage/fault, storage/record   base packages that import no other layer
var layers = map[string][]string{
	"storage/fault":   {},
	"storage/record":  {},
	"storage/work":    {},
	"storage/metrics": {},
	"storage/entity":  {"storage/fault", "storage/record"},

	// The following packages perform only computation: they do not use the disk, the clock or
	// goroutines.
	"storage/keys":            basePackages(),
	"storage/jsontext":        basePackages("storage/keys"),
	"storage/archive":         basePackages(),
	"storage/seal":            basePackages(),
	"storage/objects":         basePackages(),
	"query/ql":                basePackages("storage/keys"),
	"query/cursor":            basePackages(),
	"query/rule":              basePackages("index", "query/ql", "storage/jsontext", "storage/keys"),
	"query/model":             basePackages("index", "query/ql", "query/rule", "storage/jsontext", "storage/keys"),
	"raftfsm/command":         basePackages("storage/jsontext"),
	"node/internal/placement": basePackages(),
	"api/internal/inflect":    basePackages(),
	"api/internal/auth":       basePackages("api/internal/inflect", "api/schema"),
	"api/schema":              basePackages("api/internal/inflect", "query/model", "query/rule", "raftfsm/command", "storage/jsontext", "storage/keys"),
	"api/internal/document":   basePackages("api/internal/auth", "api/schema", "api/internal/wire", "raftfsm/command", "storage/jsontext", "storage/keys"),

	"storage/backoff":    {},
	"storage/legacyhash": basePackages(),
	"storage/transfer":   basePackages("storage/jsontext", "storage/legacyhash"),

	"storage": {"storage/..."},
	"index":   {"storage/..."},
	"query":   {"query/...", "index", "storage/..."},

	"raftfsm":                   {"query/model", "query/rule", "raftfsm/command", "raftfsm/internal/catalog", "raftfsm/internal/counters", "raftfsm/internal/dedup", "raftfsm/internal/usage", "raftfsm/raftlog", "raftfsm/readset", "index", "storage/..."},
	"raftfsm/internal/catalog":  {"query/model", "query/rule", "index", "storage/..."},
	"raftfsm/internal/counters": {"raftfsm/command", "storage/..."},
	"raftfsm/internal/dedup":    {"raftfsm/command", "storage/..."},
	"raftfsm/internal/usage":    {"raftfsm/command", "storage/..."},
	"raftfsm/raftlog":           {"raftfsm/command", "storage/..."},
	"raftfsm/readset":           {"query/ql", "query/rule", "raftfsm/command", "storage/..."},
	"raftfsm/verify":            {"query/model", "raftfsm/command", "raftfsm/internal/usage", "index", "storage/..."},
	"node/internal/transport":   basePackages(),

	"node":                   {"node/...", "raftfsm/...", "query/...", "storage/..."},
	"node/internal/peer":     {"node/reload", "storage/backoff", "storage/entity", "storage/fault"},
	"node/reload":            {},
	"node/nodetest":          {},
	"node/internal/gossip":   basePackages(),
	"node/internal/replica":  {"node/internal/peer", "node/internal/placement", "node/internal/rpc", "node/internal/transport", "raftfsm/...", "storage/..."},
	"node/internal/archiver": {"node/backup", "node/internal/replica", "node/tasks", "raftfsm/command", "storage/..."},
	"node/internal/rpc":      {"raftfsm/command", "storage/entity", "storage/fault"},
	"node/tasks":             {"raftfsm/command", "query/...", "storage/..."},
	"node/recovery":          {"node/backup", "raftfsm", "raftfsm/command", "raftfsm/raftlog", "storage/..."},

	"api/internal/functions": handlerPackages("api/internal/batches", "api/internal/directory", "api/internal/document", "api/internal/email", "storage/backoff", "api/internal/entities", "api/internal/fairshare",
		"api/client", "push/egress", "raftfsm/readset", "api/internal/functions/sandbox", "api/internal/teams", "api/internal/validation"),
	"api/internal/functions/sandbox":       basePackages("api/internal/fairshare", "api/internal/functions/sandbox/meter"),
	"api/internal/functions/sandbox/meter": {},

	"api/internal/fairshare":  basePackages(),
	"api/internal/thumbnail":  basePackages(),
	"api/internal/wire":       basePackages("api/internal/auth", "api/internal/inflect", "api/internal/fairshare", "storage/jsontext", "storage/metrics"),
	"api/openapi":             basePackages("api/internal/wire"),
	"api/internal/validation": basePackages("query/model", "api/internal/document", "api/internal/wire", "api/internal/auth", "api/internal/cluster", "api/schema", "api/internal/fairshare", "raftfsm/command", "storage/jsontext", "storage/keys", "storage/metrics"),
	"api/internal/cluster":    basePackages("api/internal/tracing", "raftfsm/command", "storage", "storage/keys"),
	"api/internal/tracing":    {},
	"api/internal/requestlog": basePackages("api/internal/auth", "api/internal/wire"),
	"api/internal/directory":  handlerPackages("api/internal/accounts/password", "api/internal/accounts/pages/redirect", "api/internal/fairshare"),
	"api":                     handlerPackages("api/..."),
	"api/internal/appconfig":  handlerPackages("api/internal/accounts", "api/internal/directory", "api/internal/document", "api/internal/validation", "api/internal/webhooks"),
	"api/internal/teams":      handlerPackages("api/internal/document", "api/internal/entities", "api/internal/roles"),
	"api/internal/audit":      handlerPackages("api/internal/directory"),
	"api/internal/sites":      handlerPackages("api/internal/assets", "api/internal/directory"),
	"api/internal/management": handlerPackages("api/internal/audit", "api/internal/functions", "api/internal/sites", "api/internal/appconfig", "api/internal/entities", "api/internal/validation", "api/internal/accounts/...", "api/internal/directory", "api/internal/transfer", "api/internal/transfer/rows", "api/internal/webhooks"),
	"api/internal/entities":   handlerPackages("index", "api/internal/document", "api/internal/projection"),
	"api/internal/projection": basePackages("api/internal/wire", "query/ql", "storage/jsontext", "storage/keys"),
	"api/internal/batches":    handlerPackages("api/internal/entities"),
	"api/internal/changes":    handlerPackages("api/internal/directory", "api/internal/entities", "api/internal/fairshare", "api/internal/teams"),
	"api/internal/webhooks":   handlerPackages("push/egress", "api/internal/changes", "api/internal/directory", "api/internal/fairshare"),

	// These packages implement parts of the data API on top of the entities package.
	"api/internal/connections": handlerPackages("api/internal/entities", "api/internal/document"),
	"api/internal/collections": handlerPackages("api/internal/entities", "api/internal/directory", "api/internal/document", "api/internal/validation", "api/openapi", "storage/work"),
	"api/internal/roles":       handlerPackages("api/internal/entities", "api/internal/connections", "api/internal/document"),

	// These packages implement special collections, such as assets and activities. Each registers
	// its entity types with the application's HTTP handlers.
	"api/internal/assets":            handlerPackages("api/internal/entities", "api/internal/document", "api/internal/fairshare", "api/internal/thumbnail", "storage/objects"),
	"api/internal/activities":        handlerPackages("api/internal/entities", "api/internal/document"),
	"api/internal/counters":          handlerPackages("api/internal/entities", "api/internal/counters/requests", "api/internal/document"),
	"api/internal/counters/requests": handlerPackages(),
	"api/internal/notifications":     handlerPackages("api/internal/entities", "api/internal/document"),

	"api/internal/transfer":        handlerPackages("api/internal/document", "api/internal/entities", "api/internal/validation", "api/internal/fairshare", "api/internal/transfer/export", "api/internal/transfer/rows", "storage/objects"),
	"api/internal/transfer/rows":   basePackages("api/internal/wire", "storage/jsontext", "storage/keys"),
	"api/internal/transfer/export": basePackages("api/schema", "storage", "storage/jsontext", "storage/keys", "storage/transfer"),

	// These packages implement account management and the password verification that it depends on.
	"api/internal/accounts":          handlerPackages("api/internal/accounts/...", "api/internal/directory", "api/internal/document", "api/internal/entities", "api/internal/fairshare", "api/internal/email"),
	"api/internal/accounts/password": basePackages("api/internal/auth", "api/internal/fairshare", "api/internal/accounts/throttle", "storage/legacyhash"),
	"api/internal/accounts/throttle": basePackages("api/internal/auth", "api/internal/fairshare"),

	// These packages contain the embedded static files and the pages that are built from them.
	"api/internal/static": {"api/internal/wire"},
	"api/client":          {"api/internal/static", "api/internal/wire"},
	"api/internal/portal": {"api/internal/static", "api/internal/wire"},

	// The packages that render HTML pages and protect their forms must not depend on request
	// routing.
	"api/internal/accounts/pages":           basePackages("api/internal/auth", "api/internal/accounts/pages/..."),
	"api/internal/accounts/pages/challenge": basePackages("api/internal/auth"),
	"api/internal/accounts/pages/redirect":  basePackages(),

	"push":                      {"push/...", "raftfsm/command", "storage/..."},
	"api/internal/email":        basePackages(),
	"api/internal/accounts/idp": basePackages("push/egress"),

	// These packages contain the push service clients and their shared types.
	"push/egress":           {},
	"push/provider":         basePackages("push/egress", "storage/jsontext"),
	"push/internal/apns":    basePackages("push/egress", "push/provider"),
	"push/internal/fcm":     basePackages("push/egress", "push/provider"),
	"push/internal/wns":     basePackages("push/egress", "push/provider"),
	"push/internal/webpush": basePackages("push/egress", "push/provider"),
	"push/internal/noop":    basePackages("push/egress", "push/provider"),

	// The benchmark harness uses only HTTP and shares no code with the server that it measures.
	"bench":                   {"bench/..."},
	"bench/internal/apns":     {},
	"bench/internal/client":   {"bench/..."},
	"bench/internal/cluster":  {"bench/..."},
	"bench/internal/data":     {"bench/..."},
	"bench/internal/history":  {"bench/..."},
	"bench/internal/ledger":   {"bench/..."},
	"bench/internal/limit":    {"bench/..."},
	"bench/internal/load":     {"bench/..."},
	"bench/internal/mesh":     {},
	"bench/internal/plan":     {"bench/..."},
	"bench/internal/report":   {"bench/..."},
	"bench/internal/server":   {"bench/..."},
	"bench/internal/workload": {"bench/..."},
	"bench/internal/fake":     {"bench/..."},

	// These packages import data from other systems.
	"cmd/trellis/internal/importer":            basePackages("api/schema", "storage/keys", "storage/transfer"),
	"cmd/trellis/internal/importer/usergrid":   basePackages("api/schema", "cmd/trellis/internal/importer", "storage/legacyhash", "storage/transfer"),
	"cmd/trellis/internal/importer/parse":      basePackages("api/schema", "cmd/trellis/internal/importer", "storage/transfer"),
	"cmd/trellis/internal/importer/pocketbase": basePackages("api/schema", "cmd/trellis/internal/importer", "storage/transfer"),

	"cmd/trellis/internal/bundle": {"api/client"},

	"api/internal/certificates": handlerPackages(),

	"node/backup": basePackages("storage", "storage/archive", "storage/objects"),

	// The server package wires all components together, and the trellis command configures it.
	"api/server":  {"api/...", "node", "node/backup", "node/reload", "node/tasks", "push", "push/egress", "push/provider", "query/...", "raftfsm/command", "storage/..."},
	".":           {"api/server"},
	"cmd/trellis": {".", "cmd/trellis/internal/...", "api/...", "index", "node/...", "query/...", "raftfsm/...", "storage/..."},
}

// libraryUsers maps each restricted third-party library to the packages that may import it. Any
// package may import a library that is not listed.
var libraryUsers = map[string][]string{
	"github.com/cockroachdb/pebble/":  {"storage", "bench/internal/limit"},
	"github.com/hashicorp/raft":       {"raftfsm", "raftfsm/raftlog", "node/internal/transport", "node", "node/backup", "node/recovery", "node/internal/replica", "node/internal/archiver", "bench/internal/limit"},
	"github.com/fasthttp/router":      {"node/internal/rpc", "api"},
	"github.com/hashicorp/memberlist": {"node/internal/gossip"},
	"github.com/valyala/fasthttp":     {"api", "api/internal/wire", "node/internal/rpc", "bench/..."},
	"github.com/wneessen/go-mail":     {"api/internal/email"},
	"github.com/coreos/go-oidc":       {"api/internal/accounts/idp"},
	"github.com/go-jose/go-jose":      {"push/provider", "api/internal/accounts/idp", "bench/internal/apns"},
	"github.com/minio/minio-go":       {"storage/objects"},
	"software.sslmate.com/src":        {"push/internal/apns"},
	"github.com/mholt/acmez":          {"api/internal/certificates"},
	"github.com/letsencrypt/pebble":   {}, // only for test helpers
	"github.com/robfig/cron":          {"api/internal/functions"},
	"github.com/tetratelabs/wazero":   {"api/internal/functions/sandbox"},
	"github.com/evanw/esbuild":        {"cmd/trellis/internal/bundle"},
	"golang.org/x/image":              {"api/internal/thumbnail"},
	"github.com/gabriel-vasile":       {"api/internal/assets"},
	"go.mongodb.org/mongo-driver":     {"cmd/trellis/internal/importer/parse"},
	"modernc.org/sqlite":              {"cmd/trellis/internal/importer/pocketbase", "cmd/trellis/internal/importer/importertest"},
}

// basePackages returns the low-level packages that even I/O-free packages may import, followed by
// the given extra packages.
func basePackages(extra ...string) []string {
	return append([]string{"storage/backoff", "storage/entity", "storage/fault", "storage/record", "storage/work"}, extra...)
}

// handlerPackages returns the packages that any HTTP handler package may import, followed by the
// extra packages.
func handlerPackages(extra ...string) []string {
	return append([]string{
		"api/internal/wire", "api/internal/auth", "api/internal/cluster", "api/internal/inflect", "api/schema",
		"query/...", "raftfsm/command", "storage", "storage/backoff", "storage/entity", "storage/fault", "storage/jsontext", "storage/keys", "storage/legacyhash", "storage/metrics", "storage/record", "storage/seal", "storage/transfer",
	}, extra...)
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
	return strings.HasSuffix(path.Base(name), "test") || name == "storage/testscale"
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
	allowed, ok := layers[p.name]
	if !ok {
		return []string{p.name + " has no row in the table of layers"}
	}
	var wrong []string
	for _, imported := range p.imports {
		internal, isInternal := relative(imported), strings.HasPrefix(imported+"/", module)
		switch {
		case isInternal && isTestHelper(internal):
			wrong = append(wrong, p.name+" imports the test helper "+internal)
		case isInternal && !matches(allowed, internal):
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

// TestLayersRejectForbiddenImports verifies that the import check used by TestLayers reports
// forbidden imports.
func TestLayersRejectForbiddenImports(t *testing.T) {
	for _, p := range []pkg{
		{name: "storage/brandnew"},
		{name: "storage", imports: []string{module + "raftfsm/command"}},
		{name: "query", imports: []string{module + "raftfsm"}},
		{name: "raftfsm", imports: []string{module + "query"}},
		{name: "api", imports: []string{module + "node"}},
		{name: "api/server", imports: []string{module + "cmd/trellis/internal/importer"}},
		{name: "api/server", imports: []string{strings.TrimSuffix(module, "/")}},
		{name: "node", imports: []string{module + "api/internal/wire"}},
		{name: "bench", imports: []string{module + "storage/entity"}},
		{name: "storage", imports: []string{module + "storage/storagetest"}},
		{name: "index", imports: []string{"github.com/cockroachdb/pebble/v2/vfs"}},
		{name: "api/internal/entities", imports: []string{"github.com/valyala/fasthttp"}},
	} {
		if len(importViolations(p)) == 0 {
			t.Errorf("%s importing %v is accepted", p.name, p.imports)
		}
	}
	for _, p := range []pkg{
		{name: "storage", imports: []string{"github.com/cockroachdb/pebble/v2/vfs", module + "storage/keys"}},
		{name: "api", imports: []string{module + "api/internal/management", "github.com/valyala/fasthttp"}},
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
