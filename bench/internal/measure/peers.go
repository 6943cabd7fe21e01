package measure

import (
	"bytes"
	"cmp"
	"context"
	cryptorand "crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/pocketbase"
	"github.com/trellisdb/trellis/bench/internal/postgres"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// peerSets lists the data sets with their workloads. The open function loads the data if necessary.
var peerSets = []struct {
	name      string
	workloads []string
	open      func(*peerBench, context.Context) (map[string]peerWorkload, error)
}{
	{"items", itemWorkloads, (*peerBench).openItems},
	{"owned", ownedWorkloads, (*peerBench).openOwned},
	{"issues", []string{"null", "max", "week", "offset", "search-letter", "search-word", "order", "count", "team-list", "team-sorted"}, (*peerBench).openIssues},
	{"tickets", ticketWorkloads, (*peerBench).openTickets},
	{"documents", []string{"update-text"}, (*peerBench).openDocuments},
	{"blog", []string{"feed-few", "feed-many", "action"}, (*peerBench).openBlog},
	{"chat", []string{"room-few", "room-many", "post-few", "post-many", "live-post", "live-join"}, (*peerBench).openChat},
	{"records", []string{"list", "range", "sorted", "intersection", "union", "pattern", "function", "mutation", "stream", "window"}, (*peerBench).openRecords},
	{"vectors", []string{"near-team", "near-all"}, (*peerBench).openVectors},
	{"embeddings", []string{"near-scan", "near-hnsw"}, (*peerBench).openEmbeddings},
	{"functions", functionWorkloads, (*peerBench).openFunctions},
	{"http2", []string{"http2-get", "http2-page"}, (*peerBench).openHTTP2},
	{"sdk", []string{"sdk-get", "sdk-page", "sdk-create"}, (*peerBench).openSDK},
	{"cli", []string{"cli-call", "cli-export"}, (*peerBench).openCLI},
	{"live", []string{"live-page", "live-aggregate"}, (*peerBench).openLive},
	{"backups", []string{"backup"}, (*peerBench).openBackup},
	{"bulk", bulkWorkloads, (*peerBench).openBulk},
	{"migrations", []string{"migrate-set", "migrate-handler"}, (*peerBench).openMigrations},
	{"cards", cardWorkloads, (*peerBench).openCards},
	{"feeds", []string{"feed-read", "feed-post"}, (*peerBench).openFeeds},
	{"counters", []string{"counter-read", "counter-add"}, (*peerBench).openCounters},
	{"accounts", []string{"sign-in"}, (*peerBench).openSignIn},
	{"files", []string{"download", "upload"}, (*peerBench).openFiles},
}

// allPeerSets is the value of --workloads that selects every data set.
const allPeerSets = "all"

// maxWarmingRound is the maximum duration of the unmeasured round that warms the caches.
const maxWarmingRound = 10 * time.Second

// peerBench implements the peers command, which measures large collections on Trellis and,
// optionally, on PostgreSQL and PocketBase.
type peerBench struct {
	driver
	postgresBin      string
	pocketBaseBin    string
	against          string
	entities, rounds int
	workloads        []string
	settle           time.Duration
	writes           float64

	postgres   *postgres.Server   // nil without --postgres
	pocketBase *pocketbase.Server // nil without --pocketbase
	session    *postgres.Session  // for serial workloads that bypass the handler; nil without --postgres
	other      *peerBench         // nil without --against

	superuserToken string // see [peerBench.signInSuperuser]
	// tlsArguments creates one certificate for all servers, because a process loads its roots once.
	tlsArguments func() ([]string, error)

	// Several data sets share these applications. They are opened once, because each sign-in hashes
	// a password.
	tracker   *issueTracker
	community *community
	helpdesk  *helpdesk
}

// peerWorkload is a workload of Trellis and its baseline. The baseline requests go to PostgreSQL if
// sql is set, and otherwise to Trellis. They may be nil.
type peerWorkload struct {
	trellis, baseline peerLoad
	peers             []peerSide // baselines on servers that are already running
	sql               string
	description       string      // describes a baseline that is not PostgreSQL
	rate              float64     // requests per second; 0 for a closed loop
	excludesHandler   bool        // whether the CPU time of PostgreSQL omits that of its HTTP handler
	changes           peerChanges // requests for --writes, if the workload supports it
	server            *peerServer // replaces the first node as the measured server, if not nil
	serial            bool        // whether the workload uses one connection, regardless of --connections
	// operations, if not 0, makes the workload a serial job. A measurement then has this number of
	// operations, and its CPU time includes the background work that follows them.
	operations uint64
	// around, if not nil, prepares each measurement, calls measure and cleans up.
	around func(ctx context.Context, isBaseline bool, measure func() error) error
}

// peerServer is a running system that the command measures.
type peerServer struct {
	label, addr string
	usage       func() []server.Usage // nil selects the first node of Trellis
}

// peerSide is one of the systems in a comparison, with its requests for the workload.
type peerSide struct {
	peerServer
	requests peerLoad
	changes  peerRequests // nil if the workload does not support --writes
}

// peerRequests returns a request and the expected response. Its argument previous is the last
// response on the same connection, or nil.
type peerRequests func(rng *rand.Rand, previous []byte) ([]byte, expectedValues)

func (b *peerBench) Flags(f *pflag.FlagSet) {
	var sets []string
	for _, set := range peerSets {
		sets = append(sets, set.name)
	}
	b.measureFlags(f, 3*time.Second, time.Second, 64)
	f.StringVar(&b.postgresBin, "postgres", "", "directory that contains the programs initdb and postgres (default: measure only Trellis)")
	f.StringVar(&b.pocketBaseBin, "pocketbase", "", "PocketBase binary to measure on the data set owned")
	f.StringVar(&b.against, "against", "", "server binary that replaces the baseline of every workload")
	f.IntVar(&b.entities, "entities", 100_000, "number of entities in each large collection")
	f.IntVar(&b.rounds, "rounds", 3, "number of measured rounds, which follow one round that warms the caches; 0 only loads the data")
	f.StringSliceVar(&b.workloads, "workloads", []string{"items"}, "workloads or data sets to run, or all; the data sets are "+strings.Join(sets, ", "))
	f.Float64Var(&b.writes, "writes", 0, "random tickets to change per second while the data set tickets is measured; their CPU time is subtracted")
	f.DurationVar(&b.settle, "settle", 2*time.Minute, "maximum time to wait until the servers are idle, before each measurement")
	f.Uint64Var(&b.operations, "operations", 0, "maximum number of requests in each measurement (default: no limit)")
}

func (b *peerBench) Prepare(context.Context) error {
	names := []string{allPeerSets}
	for _, set := range peerSets {
		names = append(append(names, set.name), set.workloads...)
	}
	err := b.validate(between("entities", b.entities, 1000, itemScores), atLeast("rounds", b.rounds, 0),
		checkFlag("writes", b.writes, b.writes == 0 || (b.writes >= 1 && b.writes <= 10_000), "0, or between 1 and 10000"),
		checkFlag("against", b.against, b.against == "" || b.postgresBin+b.pocketBaseBin == "", "empty with --postgres or --pocketbase"),
		checkFlag("pocketbase", b.pocketBaseBin, b.pocketBaseBin == "" || slices.ContainsFunc(b.workloads, selectsOwned), "empty unless --workloads selects from the data set owned"))
	for _, name := range b.workloads {
		err = errors.Join(err, checkFlag("workloads", name, slices.Contains(names, name), fmt.Sprint("one of ", names)))
	}
	if err != nil {
		return err
	}
	b.Password, err = loadOnce(b, "password", func() (string, error) { return cryptorand.Text(), nil })
	return err
}

// loadOnce returns the result of a setup step. It saves the result in the data directory, so that
// later runs skip the step.
func loadOnce[T any](b *peerBench, name string, step func() (T, error)) (result T, err error) {
	file := filepath.Join(b.Scratch, name+".json")
	saved, err := os.ReadFile(file)
	if err == nil {
		err = json.Unmarshal(saved, &result)
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return result, err
	}
	if result, err = step(); err != nil {
		return result, err
	}
	if saved, err = json.Marshal(result); err != nil {
		return result, err
	}
	return result, os.WriteFile(file, saved, 0o600)
}

func (b *peerBench) Run(ctx context.Context) (err error) {
	b.table.Head = b.head("entities", b.entities, "rounds", b.rounds, "seed", b.Seed)
	version, err := harness.ToolOutput(ctx, b.Binary, nil, "version")
	if err != nil {
		return err
	}
	b.note("Trellis", "%s; syncs its Raft log before it acknowledges a write, which no setting changes", bytes.TrimSpace(version))
	if b.postgresBin != "" {
		if b.postgres, err = postgres.Start(ctx, b.postgresBin, filepath.Join(b.Scratch, "postgres"), b.Ready); err != nil {
			return fmt.Errorf("start PostgreSQL: %w", err)
		}
		defer b.postgres.Stop()
		b.session, err = b.postgres.Connect(ctx)
		if err != nil {
			return err
		}
		defer b.session.Close(ctx) //nolint:errcheck // no transaction is open
		b.note("PostgreSQL", "%s; %s; behind a minimal HTTP handler", b.postgres.Version, b.postgres.Durability)
	}
	if b.pocketBaseBin != "" {
		b.pocketBase, err = b.startPocketBase(ctx)
		if err != nil {
			return fmt.Errorf("start PocketBase: %w", err)
		}
		defer b.pocketBase.Stop()
		b.note("PocketBase", "%s; request log disabled; %s", b.pocketBase.Version, b.pocketBase.Durability)
	}
	b.tlsArguments = sync.OnceValues(b.TLSArguments)
	if b.against != "" {
		other := *b
		if other.TestCluster, err = b.StartSibling(ctx, "against", func(c *harness.TestCluster) { c.Binary = b.against }); err != nil {
			return err
		}
		b.other = &other
		b.note("baseline", "%s", b.against)
	}
	r := &report.Peers{}
	r.Head = b.table.Head
	if b.other == nil {
		r.Targets = peerTargets
	}
	var failures error
	for _, set := range peerSets {
		var workloads, others map[string]peerWorkload
		for _, name := range set.workloads {
			if ctx.Err() != nil || !slices.ContainsFunc(b.workloads, func(s string) bool { return s == name || s == set.name || s == allPeerSets }) {
				continue
			}
			if workloads == nil {
				if workloads, err = set.open(b, ctx); err == nil && b.other != nil {
					others, err = set.open(b.other, ctx)
				}
				if err != nil {
					return fmt.Errorf("open %s: %w", set.name, err)
				}
			}
			// Continue after a failure, because a query can exceed the limits of an older server.
			if err := b.compare(ctx, r, name, workloads[name], others[name]); err != nil {
				b.note(name+" failed", "%v", err)
				failures = errors.Join(failures, fmt.Errorf("measure %s: %w", name, err))
			}
		}
	}
	return errors.Join(failures, ctx.Err(), b.writeReport(r))
}

func (b *peerBench) startPocketBase(ctx context.Context) (*pocketbase.Server, error) {
	addrs, err := cluster.FreeAddrs(1)
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(b.Scratch, "pocketbase")
	return pocketbase.Start(ctx, pocketbase.Config{Binary: b.pocketBaseBin, Dir: dir, Addr: addrs[0], Password: b.Password, Ready: b.Ready})
}

// sqlHandler is a process that runs [postgres.Serve]. Its resource usage includes PostgreSQL's.
type sqlHandler struct {
	peerServer
	stop func()
}

// startSQLHandler starts a handler for the statements. The caller must call its stop function.
func (b *peerBench) startSQLHandler(ctx context.Context, label, sql, secret string) (sqlHandler, error) {
	addr, pid, stop, err := startHandler(ctx, "postgres", b.postgres.Dir, sql, secret)
	if err != nil {
		return sqlHandler{}, err
	}
	return sqlHandler{peerServer{label, addr, treeUsage(pid, b.postgres.PID())}, stop}, nil
}

// treeUsage returns a function that reads the total CPU time of processes and their descendants.
func treeUsage(pids ...int) func() []server.Usage {
	return func() []server.Usage {
		total := server.Usage{ResidentBytes: -1, Mallocs: -1}
		for _, pid := range pids {
			total.CPU += server.TreeCPUTime(pid)
		}
		return []server.Usage{total}
	}
}

// workers returns a constructor for workers that send the requests and check every response.
func (next peerRequests) workers(addr string, seed uint64) func(int) load.Worker {
	return func(connection int) load.Worker {
		rng := rand.New(rand.NewPCG(seed, uint64(connection)))
		var request, previous []byte
		var want expectedValues
		return workload.NewWorker(addr, func() []byte {
			request, want = next(rng, previous)
			previous = nil
			return request
		}, func(resp []byte) error {
			previous = resp
			return want.check(resp)
		})
	}
}

// waitUntilIdle waits for at most --settle until the servers use less than a tenth of a core, so
// that the compaction or vacuum of one does not slow down the other.
func (b *peerBench) waitUntilIdle(ctx context.Context) error {
	const interval = 400 * time.Millisecond
	cpuTime := func() time.Duration { return server.TreeCPUTime(os.Getpid()) - server.SelfCPUTime() }
	for end := time.Now().Add(b.settle); time.Now().Before(end); {
		before := cpuTime()
		if err := client.Sleep(ctx, interval); err != nil {
			return err
		}
		if cpuTime()-before < interval/10 {
			return nil
		}
	}
	return nil
}

// storedEntity holds the properties that Trellis assigned to an entity. PostgreSQL gets the same.
type storedEntity struct {
	UUID    string
	Created int64
}

// peerCollection describes the data of a collection and of the equivalent tables.
type peerCollection struct {
	name, settings string // without settings, the collection keeps its defaults
	path           string // where entities are posted, if that differs from the name
	count          int
	connections    int // number of concurrent loaders; 0 creates the entities in order
	entity         func(dst []byte, n uint64) []byte
	tables         []peerTable                    // equivalents in PostgreSQL, if any
	row            func(dst []byte, n int) []byte // appends the CSV columns after uuid, created and modified
}

// peerTable describes a table in PostgreSQL.
type peerTable struct {
	name, script string // see [postgres.Server.Load]
	indexesFirst bool   // whether the script creates the indexes before it copies the rows
}

// load stores a collection in each system that does not have it from an earlier run.
func (b *peerBench) load(ctx context.Context, app client.Application, c peerCollection) ([]storedEntity, error) {
	stored, err := loadOnce(b, c.name, func() (stored []storedEntity, err error) {
		method := fmt.Sprintf("arrays of %d over %d HTTP connection(s), with the indexes in place and without a final flush", c.batchSize(), cmp.Or(c.connections, 1))
		err = b.measureLoad(ctx, c.name, c.count, peerServer{label: b.Binary, usage: b.FirstNodeUsage}, method, func() (err error) {
			stored, err = c.fill(ctx, app)
			return err
		})
		return stored, err
	})
	if err != nil {
		return stored, err
	}
	if len(stored) != c.count {
		return stored, fmt.Errorf("--entities must be %d, as in the run that loaded --data-dir (got %d)", len(stored), c.count)
	}
	if b.postgres == nil {
		return stored, nil
	}
	for _, table := range c.tables {
		_, err := loadOnce(b, table.name+"-postgres", func() (bool, error) { return true, b.loadTable(ctx, c, table, stored) })
		if err != nil {
			return stored, err
		}
	}
	return stored, nil
}

func (b *peerBench) loadTable(ctx context.Context, c peerCollection, table peerTable, stored []storedEntity) error {
	var rows []byte
	for n, e := range stored {
		rows = append(c.row(fmt.Appendf(rows, "%s,%d,%[2]d,", e.UUID, e.Created), n), '\n')
	}
	method := "one COPY, followed by building the indexes, a vacuum and a checkpoint"
	if table.indexesFirst {
		method = "one COPY with the indexes in place, followed by a vacuum and a checkpoint"
	}
	system := peerServer{label: "PostgreSQL", usage: treeUsage(b.postgres.PID())}
	return b.measureLoad(ctx, table.name, c.count, system, method, func() error {
		return b.postgres.Load(ctx, table.name, table.script, bytes.NewReader(rows))
	})
}

// measureLoad calls fill, which stores count entities in a system, and adds the rate, the CPU time
// and the method to the report. The CPU time includes background work until the servers are idle.
func (b *peerBench) measureLoad(ctx context.Context, name string, count int, system peerServer, method string, fill func() error) error {
	if err := b.waitUntilIdle(ctx); err != nil {
		return err
	}
	fmt.Fprintf(os.Stderr, "loading %d %s into %s\n", count, name, system.label)
	before, start := system.usage(), time.Now()
	if err := fill(); err != nil {
		return err
	}
	rate := float64(count) / time.Since(start).Seconds()
	if err := b.waitUntilIdle(ctx); err != nil {
		return err
	}
	after := system.usage()
	if len(before) == 0 || len(after) == 0 {
		return fmt.Errorf("cannot read the CPU time of %s", system.label)
	}
	cpuTime := after[0].CPU - before[0].CPU
	b.note("loading "+name+" into "+system.label, "%.0f per second, %.1f s of CPU time; %s", rate, cpuTime.Seconds(), method)
	return nil
}

// batchSize returns the number of entities that [peerCollection.fill] creates in one request.
func (c peerCollection) batchSize() int { return min(250, 100_000/len(c.entity(nil, 0))) }

// fill creates the collection and its entities in Trellis.
func (c peerCollection) fill(ctx context.Context, app client.Application) ([]storedEntity, error) {
	var existing client.Page
	if c.settings != "" {
		if err := harness.Send(ctx, app, http.MethodPut, c.name+"/_settings", c.settings, nil); err != nil {
			return nil, err
		}
	}
	if err := harness.Send(ctx, app, http.MethodGet, c.name, "", &existing); err != nil {
		return nil, err
	}
	if len(existing.Entities) > 0 {
		return nil, errors.New("an earlier load was interrupted; use an empty --data-dir")
	}
	batch := c.batchSize()
	stored, loaders := make([]storedEntity, c.count), cmp.Or(c.connections, 1)
	return stored, app.Each(ctx, loaders, func(ctx context.Context, caller *client.Caller, loader int) error {
		for first := loader * batch; first < c.count && ctx.Err() == nil; first += loaders * batch {
			last := min(first+batch, c.count)
			var created struct {
				Entities []storedEntity
				Errors   json.RawMessage
			}
			body := workload.Entities{Append: c.entity}.AppendBatch(nil, uint64(first), uint64(last))
			if err := caller.Call(ctx, http.MethodPost, app.Path()+"/"+cmp.Or(c.path, c.name), body, cryptorand.Text(), &created); err != nil {
				return err
			}
			if copy(stored[first:last], created.Entities) != last-first {
				return fmt.Errorf("created %d of %d entities: %.300s", len(created.Entities), last-first, created.Errors)
			}
		}
		return nil
	})
}

// sqlRequest returns a request for [postgres.Serve].
func sqlRequest(body []byte, params ...string) []byte {
	method := http.MethodGet
	if body != nil {
		method = http.MethodPost
	}
	return client.AppendRequest(nil, method, "/"+strings.Join(params, "/"), "localhost", "", body)
}

// sqlList returns a statement that encodes the rows of a query as a JSON array.
func sqlList(query string) string { return "select coalesce(json_agg(t), '[]') from (" + query + ") t" }
