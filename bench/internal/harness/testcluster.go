package main

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/server"
)

const metricsPath = "/metrics"

// testCluster holds the servers under test and their applications. It is either a cluster of one or
// more nodes that the harness starts and stops, or a single server that is already running.
type testCluster struct {
	nodes         int
	numApps       int    // number of applications to create
	seed          uint64 // seed for all random choices
	allowExternal bool   // whether the command can use a server that is already running
	injectsFaults bool   // whether the command accepts the fault injection flags
	skipsMetrics  bool   // whether usage omits the allocations, because reporting them costs CPU time
	growing       bool   // whether only the first node is started initially; see cluster.Config.Growing

	binary   string
	args     []string
	env      []string // extra environment variables for each node
	ready    time.Duration
	dataDir  string
	url      string
	pid      int
	org, app string
	token    string
	netns    bool
	disks    bool
	clock    bool
	tls      bool  // whether args enable TLS
	memoryMB int64 // memory limit of each node's cgroup, in MiB; 0 for none

	verifyEvery time.Duration // verify-every of the nodes; 0 keeps their default

	out       io.Writer
	scratch   string
	clusters  int // number of clusters created so far
	superuser string
	password  string
	cluster   *cluster.Cluster // nil when using a server that is already running
	apps      []client.Target
	operator  client.Target   // see operatorCall
	checked   []server.Digest // replicas of all nodes, as of the last call of checkStopped
	cleanups  []func()        // additional cleanup functions that close runs
	siblings  []*testCluster  // further clusters that close stops
}

// flags registers the flags that configure the servers under test.
func (b *testCluster) flags(f *pflag.FlagSet) {
	f.StringVar(&b.binary, "server", "", "server binary (default: build ./cmd/trellis, or use \"trellis\" from PATH outside the source tree)")
	f.StringArrayVar(&b.args, "server-arg", nil, "extra argument for \"serve\"; may be repeated")
	f.DurationVar(&b.ready, "ready", 30*time.Second, "timeout for a started server to become ready")
	f.StringVar(&b.dataDir, "data-dir", "", "directory for server data and logs (default: a temporary directory, removed unless the run fails)")
	f.Uint64Var(&b.seed, "seed", b.seed, "seed for all random choices")
	b.org, b.app = "bench", "load"
	if b.allowExternal {
		f.StringVar(&b.org, "org", b.org, "organization")
		f.StringVar(&b.app, "app", b.app, "application")
		f.StringVar(&b.url, "url", "", "use the server running at this URL instead of starting one; requires --token or TRELLIS_SUPERUSER_PASSWORD")
		f.IntVar(&b.pid, "pid", 0, "process ID of the server at --url, if it is local; enables CPU and memory measurements")
		f.StringVar(&b.token, "token", "", "bearer token for --org and --app (default: create both as the superuser and request a token)")
	}
	if b.injectsFaults {
		f.IntVar(&b.nodes, "nodes", b.nodes, fmt.Sprintf("number of nodes, 1 to %d", cluster.MaxNodes))
		f.BoolVar(&b.netns, "netns", false, "run each node in its own network namespace to enable network faults (requires root, iproute2 and /dev/net/tun)")
		f.BoolVar(&b.disks, "disks", false, "give each node its own file system to enable disk faults (requires root, loop devices, e2fsprogs and util-linux)")
		f.BoolVar(&b.clock, "clock", false, "build the server with an adjustable wall clock to enable clock faults (recompiles the standard library)")
	}
}

// open connects to the server at --url, or builds the server and starts a cluster. It then creates
// the applications.
func (b *testCluster) open(ctx context.Context) error {
	b.superuser = cmp.Or(os.Getenv("TRELLIS_SUPERUSER_NAME"), "superuser")
	b.password = cmp.Or(b.password, os.Getenv("TRELLIS_SUPERUSER_PASSWORD"))
	if b.url != "" {
		return b.useExternalServer(ctx)
	}
	b.password = cmp.Or(b.password, rand.Text())
	var err error
	switch {
	case b.clock && b.binary != "":
		return errors.New("--clock cannot be combined with --server")
	case b.clock:
		b.binary, err = server.BuildClock(ctx, b.scratch)
	case b.binary == "":
		b.binary, err = server.Find(ctx, b.scratch)
	}
	if err != nil {
		return err
	}
	return b.recreateCluster(ctx)
}

// createScratchDir creates the directory for all files that the run writes.
func (b *testCluster) createScratchDir() (err error) {
	if b.scratch = b.dataDir; b.scratch != "" {
		err = os.MkdirAll(b.scratch, 0o755)
	} else {
		b.scratch, err = os.MkdirTemp("", "trellis-bench-")
	}
	if err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	return nil
}

// useExternalServer prepares the applications on the server that is already running at --url.
func (b *testCluster) useExternalServer(ctx context.Context) error {
	addr, err := client.AddrOf(b.url)
	if err != nil {
		return err
	}
	if b.token != "" {
		b.apps = []client.Target{{Addr: addr, Org: b.org, App: b.app, Token: b.token}}
		return nil
	}
	if b.password == "" {
		return errors.New("--url requires --token or the TRELLIS_SUPERUSER_PASSWORD environment variable")
	}
	return b.createApps(ctx, addr)
}

// recreateCluster closes the current cluster, if any, starts a new one and creates the
// applications.
func (b *testCluster) recreateCluster(ctx context.Context) error {
	if b.cluster != nil {
		if err := b.cluster.Close(); err != nil {
			return err
		}
	}
	b.clusters++
	var err error
	if b.cluster, err = cluster.New(ctx, b.config()); err != nil && b.netns {
		fmt.Fprintf(b.out, "\nNETWORK FAULTS DISABLED: %v\nContinuing without them.\n\n", err)
		b.netns = false
		b.cluster, err = cluster.New(ctx, b.config())
	}
	if err != nil {
		return err
	}
	if b.growing {
		err = errors.Join(b.cluster.Start(0), b.cluster.WaitReady(ctx, 0))
	} else {
		err = b.start(ctx)
	}
	if err != nil {
		return err
	}
	b.operator = client.Target{Addr: b.cluster.Addr(0)}
	return b.createApps(ctx, b.cluster.Addr(0))
}

// startSibling starts another cluster in a subdirectory. It has the configuration of b, as changed
// by configure, and is closed together with b. All other clusters must be running, because the new
// one could otherwise take their ports.
func (b *testCluster) startSibling(ctx context.Context, dir string, configure func(*testCluster)) (*testCluster, error) {
	s := *b
	s.cluster, s.cleanups, s.siblings, s.dataDir = nil, nil, nil, filepath.Join(b.scratch, dir)
	configure(&s)
	b.siblings = append(b.siblings, &s)
	if err := s.createScratchDir(); err != nil {
		return nil, err
	}
	return &s, s.recreateCluster(ctx)
}

// dir returns the directory that holds the current cluster's data and logs.
func (b *testCluster) dir() string {
	return filepath.Join(b.scratch, fmt.Sprintf("cluster%d", b.clusters))
}

func (b *testCluster) config() cluster.Config {
	env := b.env
	// Disable the shutdown delay, because there is no load balancer to wait for. An explicit
	// --shutdown-delay flag takes precedence over this environment variable.
	if server.HasFlag(b.binary, "--shutdown-delay") {
		env = append([]string{"TRELLIS_SHUTDOWN_DELAY=0s"}, env...)
	}
	if b.verifyEvery > 0 && server.HasFlag(b.binary, "--verify-every") {
		env = append([]string{"TRELLIS_VERIFY_EVERY=" + b.verifyEvery.String()}, env...)
	}
	return cluster.Config{Nodes: b.nodes, Growing: b.growing, Binary: b.binary, Dir: b.dir(), Superuser: b.superuser, Password: b.password,
		Secret: b.secret(), Args: b.args, TLS: b.tls, Env: env, Ready: b.ready, Network: b.netns, Disks: b.disks, MemoryBytes: b.memoryMB << 20, Seed: b.seed}
}

// secret returns the cluster secret. It is derived from the password, so that a later run can reuse
// the same --data-dir.
func (b *testCluster) secret() string {
	return "the secret of the harness, whose password is " + b.password
}

// start starts all stopped nodes and waits until every node is ready.
func (b *testCluster) start(ctx context.Context) error {
	if err := b.cluster.StartAll(); err != nil {
		return err
	}
	return b.cluster.WaitAllReady(ctx)
}

// createApps creates the applications. It retries on status 503, which a newly formed cluster may
// return.
func (b *testCluster) createApps(ctx context.Context, addr string) error {
	b.apps = make([]client.Target, max(1, b.numApps))
	for i := range b.apps {
		name := b.app
		if i > 0 {
			name += strconv.Itoa(i)
		}
		var permanentErr error
		err := client.Retry(ctx, b.ready, func() (err error) {
			b.apps[i], err = client.Prepare(client.Setup{Addr: addr, Org: b.org, App: name, Superuser: b.superuser, Password: b.password})
			if client.StatusOf(err) != http.StatusServiceUnavailable {
				permanentErr, err = err, nil
			}
			return err
		})
		if err := errors.Join(err, permanentErr); err != nil {
			return err
		}
	}
	return nil
}

// application returns the i'th application with the addresses of all nodes.
func (b *testCluster) application(i int) client.Application {
	a := client.Application{Target: b.apps[i], Nodes: []string{b.apps[i].Addr}}
	if b.cluster != nil {
		a.Nodes = b.cluster.Addrs()
	}
	return a
}

// usage returns the resource usage of the given nodes, or nil if it is unavailable for any of them.
func (b *testCluster) usage(nodes ...int) []server.Usage {
	var all []server.Usage
	for _, i := range nodes {
		var u server.Usage
		err := errors.New("server process ID is unknown")
		if b.skipsMetrics {
			u, err = b.cluster.Usage(i, "")
		} else if b.cluster != nil {
			u, err = b.cluster.Usage(i, metricsPath)
		} else if b.pid != 0 {
			u, err = server.Read(b.pid, b.apps[0].Addr, metricsPath, client.Basic(b.superuser, b.password))
		}
		if err != nil {
			return nil
		}
		all = append(all, u)
	}
	return all
}

// allNodes returns the indexes of all nodes.
func (b *testCluster) allNodes() []int {
	nodes := make([]int, b.nodes)
	for i := range nodes {
		nodes[i] = i
	}
	return nodes
}

// firstNodeUsage returns the resource usage of node 0, or nil if it is unavailable.
func (b *testCluster) firstNodeUsage() []server.Usage { return b.usage(0) }

// diskBytes returns the disk space used by the first node's data directory, or -1 if it is unknown.
func (b *testCluster) diskBytes() int64 {
	if b.cluster == nil {
		return -1
	}
	n, err := server.DiskBytes(b.cluster.DataDir(0))
	if err != nil {
		return -1
	}
	return n
}

// exitError returns an error that lists the nodes that exited unexpectedly, or nil if there are
// none.
func (b *testCluster) exitError() error {
	var err error
	for i := range b.nodes {
		if b.cluster.Died(i) {
			err = errors.Join(err, fmt.Errorf("node %d exited unexpectedly; log tail: %s", i, b.cluster.LogTail(i)))
		}
	}
	return err
}

// checkStopped compares all replicas, stops all nodes and runs "trellis check" on their data. It
// returns the number of replica pairs compared. The caller must ensure that no writes are in
// progress.
func (b *testCluster) checkStopped(ctx context.Context) (pairs int, err error) {
	// Retry, because the nodes also write in the background. Replicas that differ never converge.
	if err := client.Retry(ctx, time.Minute, func() (err error) { pairs, err = b.compareReplicas(); return err }); err != nil {
		return pairs, err
	}
	if err := errors.Join(b.checkNoMismatch(), b.cluster.StopAll()); err != nil {
		return pairs, err
	}
	digests := make([][]server.Digest, b.nodes)
	for i := range b.nodes {
		r, checkErr := b.cluster.Check(ctx, i)
		if checkErr == nil && !r.Clean {
			checkErr = fmt.Errorf("check of node %d failed: %s", i, r.Output)
		}
		err = errors.Join(err, checkErr)
		digests[i] = r.Digests
	}
	b.checked = slices.Concat(digests...)
	differences, compared := server.CompareDigests(digests)
	if len(differences) > 0 {
		err = errors.Join(err, errors.New("replicas differ: "+strings.Join(differences, "; ")))
	}
	return pairs + compared, err
}

// compareReplicas requests a comparison of the state hashes of each partition's replicas. It
// returns the number of comparisons, where a partition with n replicas counts as n-1 comparisons.
func (b *testCluster) compareReplicas() (compared int, err error) {
	conn := client.NewConn(b.cluster.Addr(0), client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	superuser := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(b.superuser+":"+b.password))
	for p := 0; ; p++ {
		var result struct {
			Data struct {
				Agree    bool
				Replicas []struct {
					Node    string
					Applied uint64
					Sum     string
					Error   string
				}
			}
		}
		err := client.Target{Addr: b.cluster.Addr(0)}.CallWith(conn, http.MethodGet, fmt.Sprintf("/system/cluster/verify/%d", p), nil, &result, superuser)
		switch {
		case client.StatusOf(err) == http.StatusNotFound:
			return compared, nil // All partitions have been compared.
		case err != nil:
			return compared, fmt.Errorf("compare replicas: %w", err)
		case !result.Data.Agree:
			return compared, fmt.Errorf("replicas of partition %d differ: %+v", p, result.Data.Replicas)
		}
		compared += len(result.Data.Replicas) - 1
	}
}

// findPartition returns the partition that stores an application. It writes to the application and
// observes which partition's applied index grows the most.
func (b *testCluster) findPartition(app client.Target) (int, error) {
	conn := client.NewConn(app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	before := b.cluster.Replicas()
	const writes = 40
	for i := range writes {
		if err := app.Call(conn, http.MethodPut, app.Path("probes", "probe"), map[string]int{"n": i}, nil); err != nil {
			return 0, err
		}
	}
	if p, known := cluster.BusiestPartition(before, b.cluster.Replicas()); known {
		return p, nil
	}
	return cluster.AnyPartition, nil
}

// close stops the servers and removes their data. The data is kept if --data-dir was set or the run
// failed.
func (b *testCluster) close(failed bool) error {
	var err error
	if b.cluster != nil {
		err = b.cluster.Close()
	}
	for _, s := range b.siblings {
		err = errors.Join(err, s.close(failed))
	}
	for _, cleanup := range b.cleanups {
		cleanup()
	}
	if b.scratch == "" || b.dataDir != "" {
		return err
	}
	if b.cluster != nil && (failed || err != nil) {
		fmt.Fprintln(os.Stderr, "bench: data and logs kept in", b.scratch)
		return err
	}
	return os.RemoveAll(b.scratch)
}

// functions returns the management interface for the functions of an application.
func (b *testCluster) functions(app client.Target) client.Functions {
	return client.Functions{App: app, Authorization: client.Basic(b.superuser, b.password)}
}

// checkNoMismatch returns an error if a verification has ever found different replicas. A later
// comparison would not reveal that, because the cluster replaces such replicas.
func (b *testCluster) checkNoMismatch() error {
	view, err := b.clusterView()
	if client.StatusOf(err) == http.StatusNotFound {
		return nil // The server has no cluster API; see compareReplicas.
	}
	for _, p := range view.Partitions {
		if p.Verification.Mismatches > 0 {
			err = errors.Join(err, fmt.Errorf(`partition %d had %d mismatches; search the logs for "replicas differ"`, p.Partition, p.Verification.Mismatches))
		}
	}
	return err
}
