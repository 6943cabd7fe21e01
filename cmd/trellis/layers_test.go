package main

import (
	"go/parser"
	"go/token"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const module = "github.com/trellisdb/trellis/"

// layers says, for each package of ours, what of ours it may import. A name
// that ends in "/..." stands for the package and all below it. A package
// without a row fails the test: a new package begins with a new row.
//
//	api, push, node, bench   never import one another; cmd introduces them
//	query, raftfsm           neither imports the other; both evaluate the rules of query/rule
//	index
//	storage
//	storage/entity, storage/fault, storage/record   the vocabulary: nothing else of ours
var layers = map[string][]string{
	"storage/fault":  {},
	"storage/record": {},
	"storage/work":   {},
	"storage/entity": {"storage/fault", "storage/record"},

	// Pure: functions of their arguments, no disk, no clock, no goroutine.
	"storage/keys":     vocabulary(),
	"storage/jsontext": vocabulary("storage/keys"),
	"storage/archive":  vocabulary(),
	"storage/latency":  {},
	"storage/seal":     vocabulary(),
	"storage/objects":  vocabulary(),
	"query/ql":         vocabulary("storage/keys"),
	"query/cursor":     vocabulary(),
	"query/rule":       vocabulary("index", "query/ql", "storage/jsontext", "storage/keys"),
	"raftfsm/command":  vocabulary("storage/jsontext"),
	"node/placement":   vocabulary(),
	"api/inflect":      vocabulary(),
	"api/auth":         vocabulary("api/inflect", "api/schema"),
	"api/schema":       vocabulary("api/inflect", "query/rule", "raftfsm/command", "storage/jsontext", "storage/keys"),
	"api/document":     vocabulary("api/auth", "api/schema", "api/wire", "raftfsm/command", "storage/jsontext", "storage/keys"),

	"storage/oldhash":  vocabulary(),
	"storage/transfer": vocabulary("storage/jsontext", "storage/oldhash"),

	"storage": {"storage/..."},
	"index":   {"storage/..."},
	"query":   {"query/...", "index", "storage/..."},

	"raftfsm":           {"query/rule", "raftfsm/command", "raftfsm/catalog", "raftfsm/counters", "raftfsm/dedup", "raftfsm/raftlog", "index", "storage/..."},
	"raftfsm/catalog":   {"query/rule", "index", "storage/..."},
	"raftfsm/counters":  {"raftfsm/command", "storage/..."},
	"raftfsm/dedup":     {"raftfsm/command", "storage/..."},
	"raftfsm/raftlog":   {"raftfsm/command", "storage/..."},
	"raftfsm/verify":    {"raftfsm/command", "index", "storage/..."},
	"raftfsm/transport": vocabulary(),

	"node":          {"node/...", "raftfsm/...", "query/...", "storage/..."},
	"node/peer":     {"node/renewed", "storage/entity", "storage/fault"},
	"node/renewed":  {},
	"node/nodetest": {},
	"node/gossip":   vocabulary(),
	"node/replica":  {"node/peer", "node/placement", "node/rpc", "raftfsm/...", "storage/..."},
	"node/rpc":      {"raftfsm/command", "storage/entity", "storage/fault"},
	"node/tasks":    {"raftfsm/command", "query/...", "storage/..."},
	"node/rescue":   {"raftfsm", "raftfsm/raftlog", "storage/..."},

	"api/share":      vocabulary(),
	"api/wire":       vocabulary("api/auth", "api/inflect", "api/share", "storage/jsontext", "storage/latency"),
	"api/openapi":    vocabulary("api/wire", "storage/jsontext"),
	"api/fit":        vocabulary("api/auth", "api/cluster", "api/schema", "api/share", "raftfsm/command", "storage/jsontext", "storage/keys"),
	"api/cluster":    vocabulary("api/tracing", "raftfsm/command", "storage", "storage/keys"),
	"api/tracing":    {},
	"api/directory":  front("api/accounts/password", "api/pages/redirect", "api/share"),
	"api":            front("api/..."),
	"api/management": front("api/accounts/...", "api/directory", "api/transfer", "api/transfer/rows", "api/webhooks"),
	"api/entities":   front("api/directory", "api/document", "api/fit", "api/openapi", "api/projection"),
	"api/projection": vocabulary("api/wire", "query/ql", "storage/jsontext", "storage/keys"),
	"api/batches":    front("api/entities"),
	"api/changes":    front("api/directory", "api/entities", "api/share"),
	"api/webhooks":   front("api/changes", "api/directory", "api/share"),

	// Special collections: each gives its kinds to the handlers of applications.
	"api/assets":         front("api/entities", "api/document", "api/share", "storage/objects"),
	"api/activities":     front("api/entities", "api/document"),
	"api/counters":       front("api/entities", "api/counters/tally", "api/document"),
	"api/counters/tally": front(),
	"api/notifications":  front("api/entities", "api/document"),

	"api/transfer":        front("api/document", "api/entities", "api/fit", "api/share", "api/transfer/export", "api/transfer/rows", "storage/objects"),
	"api/transfer/rows":   vocabulary("api/wire", "storage/jsontext"),
	"api/transfer/export": vocabulary("api/schema", "storage", "storage/jsontext", "storage/keys", "storage/transfer"),

	// People: their accounts, on top of what is compared with passwords.
	"api/accounts":          front("api/accounts/...", "api/directory", "api/document", "api/entities", "api/pages/...", "api/share"),
	"api/accounts/password": vocabulary("api/auth", "api/share", "api/accounts/throttle", "storage/oldhash"),
	"api/accounts/throttle": vocabulary("api/auth", "api/share"),

	// Files that the program has inside, and the pages made of them.
	"api/static": {"api/wire"},
	"api/client": {"api/static", "api/wire"},
	"api/portal": {"api/static", "api/wire"},

	// HTML: what a page says and how its form is kept safe, without routes.
	"api/pages":           vocabulary("api/auth", "api/pages/..."),
	"api/pages/challenge": vocabulary("api/auth"),
	"api/pages/redirect":  vocabulary(),

	"push":        {"push/...", "raftfsm/command", "storage/..."},
	"push/mail":   vocabulary(),
	"push/signin": vocabulary("push/provider"),

	// Clients of push services, and the nouns they share.
	"push/provider":  vocabulary("storage/jsontext"),
	"push/apns":      vocabulary("push/provider"),
	"push/fcm":       vocabulary("push/provider"),
	"push/wns":       vocabulary("push/provider"),
	"push/webpush":   vocabulary("push/provider"),
	"push/noop":      vocabulary("push/provider"),
	"push/webhook":   vocabulary("push/provider"),
	"push/providers": {"push/provider", "push/apns", "push/fcm", "push/wns", "push/webpush", "push/noop"},

	// The harness speaks HTTP and shares no code with what it measures.
	"bench":          {"bench/..."},
	"bench/apns":     {},
	"bench/client":   {"bench/..."},
	"bench/cluster":  {"bench/..."},
	"bench/data":     {"bench/..."},
	"bench/history":  {"bench/..."},
	"bench/limit":    {"bench/..."},
	"bench/load":     {"bench/..."},
	"bench/mesh":     {},
	"bench/plan":     {"bench/..."},
	"bench/report":   {"bench/..."},
	"bench/server":   {"bench/..."},
	"bench/workload": {"bench/..."},
	"bench/fake":     {"bench/..."},

	// What other systems wrote, for an import.
	"cmd/trellis/sources":            vocabulary("api/schema", "storage/keys", "storage/transfer"),
	"cmd/trellis/sources/usergrid":   vocabulary("api/schema", "cmd/trellis/sources", "storage/oldhash", "storage/transfer"),
	"cmd/trellis/sources/parse":      vocabulary("cmd/trellis/sources", "storage/transfer"),
	"cmd/trellis/sources/pocketbase": vocabulary("api/schema", "cmd/trellis/sources", "storage/transfer"),

	"cmd/trellis/backups": vocabulary("storage", "storage/archive", "storage/objects"),
	"cmd/trellis/version": {},
	"cmd/trellis/release": {"cmd/trellis/version"},

	// The server introduces the parts to one another; the command configures it.
	"cmd/trellis/server": {"api/...", "cmd/trellis/backups", "cmd/trellis/version", "node", "node/tasks", "push/...", "query/...", "raftfsm/command", "storage/..."},
	"cmd/trellis":        {"cmd/trellis/backups", "cmd/trellis/server", "cmd/trellis/sources/...", "cmd/trellis/version", "api/...", "bench/...", "index", "node/...", "push/...", "query/...", "raftfsm/...", "storage/..."},
}

// owners has the packages that may import a certain library. All packages may
// import other libraries.
var owners = map[string][]string{
	"github.com/cockroachdb/pebble/":  {"storage", "bench/limit"},
	"github.com/hashicorp/raft":       {"raftfsm", "raftfsm/raftlog", "raftfsm/transport", "node", "node/replica", "bench/limit"},
	"github.com/fasthttp/router":      {"node/rpc", "api"},
	"github.com/hashicorp/memberlist": {"node/gossip"},
	"github.com/valyala/fasthttp":     {"api", "api/wire", "node/rpc", "bench/..."},
	"github.com/wneessen/go-mail":     {"push/mail"},
	"github.com/coreos/go-oidc":       {"push/signin"},
	"github.com/go-jose/go-jose":      {"push/provider", "push/signin", "bench/apns"},
	"github.com/minio/minio-go":       {"storage/objects"},
	"software.sslmate.com/src":        {"push/apns"},
	"github.com/gabriel-vasile":       {"api/assets"},
	"modernc.org/sqlite":              {"cmd/trellis/sources/pocketbase", "cmd/trellis/sources/sourcestest"},
}

// vocabulary is what a pure package may use, and extra.
func vocabulary(extra ...string) []string {
	return append([]string{"storage/entity", "storage/fault", "storage/record", "storage/work"}, extra...)
}

// front is what the packages behind a route may use, and extra.
func front(extra ...string) []string {
	return append([]string{
		"api/wire", "api/auth", "api/cluster", "api/inflect", "api/schema",
		"query/...", "raftfsm/command", "storage", "storage/entity", "storage/fault", "storage/jsontext", "storage/keys", "storage/oldhash", "storage/record", "storage/seal", "storage/transfer",
	}, extra...)
}

// pkg is a package of ours as the go tool lists it.
type pkg struct {
	name    string // without the module
	dir     string
	imports []string // of the product code: tests may look upwards
}

func packages(t *testing.T) []pkg {
	t.Helper()
	cmd := exec.Command("go", "list", "-f", `{{.ImportPath}}|{{.Dir}}|{{join .Imports " "}}`, "./...")
	cmd.Dir = filepath.Join("..", "..")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all []pkg
	for line := range strings.Lines(string(out)) {
		parts := strings.Split(strings.TrimSpace(line), "|")
		if len(parts) != 3 {
			t.Fatalf("go list answered %q", line)
		}
		all = append(all, pkg{
			name:    strings.TrimPrefix(parts[0], module),
			dir:     parts[1],
			imports: strings.Fields(parts[2]),
		})
	}
	if len(all) < 5 {
		t.Fatalf("go list names %d packages only", len(all))
	}
	return all
}

// isTestHelper tells a package that exists for tests: storage/storagetest,
// node/nodetest. It may look upwards, since no product code imports it.
func isTestHelper(name string) bool {
	return strings.HasSuffix(path.Base(name), "test")
}

// matches tells whether name is one of the allowed ones.
func matches(allowed []string, name string) bool {
	return slices.ContainsFunc(allowed, func(a string) bool {
		if root, ok := strings.CutSuffix(a, "/..."); ok {
			return name == root || strings.HasPrefix(name, root+"/")
		}
		return name == a
	})
}

// complaints lists what is wrong with the imports of p.
func complaints(p pkg) []string {
	if isTestHelper(p.name) {
		return nil
	}
	allowed, ok := layers[p.name]
	if !ok {
		return []string{p.name + " has no row in the table of layers"}
	}
	var wrong []string
	for _, imported := range p.imports {
		ours, isOurs := strings.CutPrefix(imported, module)
		switch {
		case isOurs && isTestHelper(ours):
			wrong = append(wrong, p.name+" imports the test helper "+ours)
		case isOurs && !matches(allowed, ours):
			wrong = append(wrong, p.name+" may not import "+ours)
		}
		for library, by := range owners {
			if strings.HasPrefix(imported+"/", strings.TrimSuffix(library, "/")+"/") && !matches(by, p.name) {
				wrong = append(wrong, p.name+" may not import "+imported+", which belongs to "+strings.Join(by, ", "))
			}
		}
	}
	return wrong
}

// TestLayers keeps the one direction of the imports.
func TestLayers(t *testing.T) {
	for _, p := range packages(t) {
		for _, wrong := range complaints(p) {
			t.Error(wrong)
		}
	}
}

// TestLayersRefuse shows that the check of TestLayers can fail.
func TestLayersRefuse(t *testing.T) {
	for _, p := range []pkg{
		{name: "storage/brandnew"},
		{name: "storage", imports: []string{module + "raftfsm/command"}},
		{name: "query", imports: []string{module + "raftfsm"}},
		{name: "raftfsm", imports: []string{module + "query"}},
		{name: "api", imports: []string{module + "node"}},
		{name: "node", imports: []string{module + "api/wire"}},
		{name: "bench", imports: []string{module + "storage/entity"}},
		{name: "storage", imports: []string{module + "storage/storagetest"}},
		{name: "index", imports: []string{"github.com/cockroachdb/pebble/v2/vfs"}},
		{name: "api/entities", imports: []string{"github.com/valyala/fasthttp"}},
	} {
		if len(complaints(p)) == 0 {
			t.Errorf("%s importing %v is accepted", p.name, p.imports)
		}
	}
	for _, p := range []pkg{
		{name: "storage", imports: []string{"github.com/cockroachdb/pebble/v2/vfs", module + "storage/keys"}},
		{name: "api", imports: []string{module + "api/management", "github.com/valyala/fasthttp"}},
		{name: "storage/storagetest", imports: []string{module + "raftfsm"}},
	} {
		if wrong := complaints(p); len(wrong) > 0 {
			t.Errorf("%s importing %v: %v", p.name, p.imports, wrong)
		}
	}
}

// TestPackageComments wants a package comment from every package, test helpers
// included.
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
