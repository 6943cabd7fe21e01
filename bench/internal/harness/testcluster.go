package harness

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

// TestCluster holds the servers under test and their applications. It is either a cluster of one or
// more nodes that the harness starts and stops, or a single server that is already running.
type TestCluster struct {
	Nodes         int    // number of nodes
	NumApps       int    // number of applications to create
	Seed          uint64 // seed for all random choices
	AllowExternal bool   // whether the command can use a server that is already running
	InjectsFaults bool   // whether the command accepts the fault injection flags
	SkipsMetrics  bool   // whether Usage omits the allocations, because reporting them costs CPU time
	Growing       bool   // whether only the first node is started initially; see cluster.Config.Growing

	Binary      string        // path of the server binary
	Args        []string      // extra arguments for "trellis serve"
	Env         []string      // extra environment variables for each node
	Ready       time.Duration // timeout for a started server to become ready
	URL         string        // URL of a server that is already running, or empty
	Org, App    string        // names of the organization and its first application
	Netns       bool          // whether each node has its own network namespace
	Disks       bool          // whether each node has its own file system
	Clock       bool          // whether the nodes have an adjustable wall clock
	TLS         bool          // whether Args enable TLS
	MemoryMB    int64         // memory limit of each node's cgroup, in MiB; 0 for none
	CPUs        float64       // CPU quota of each node's cgroup, in cores; 0 for none
	VerifyEvery time.Duration // verify-every of the nodes; 0 keeps their default

	Out       io.Writer        // receives the command's report
	Scratch   string           // directory for all files that the run writes
	Clusters  int              // number of clusters created so far
	Superuser string           // name of the superuser
	Password  string           // password of the superuser
	Cluster   *cluster.Cluster // nil when using a server that is already running
	Apps      []client.Target  // applications, with their tokens
	Checked   []server.Digest  // replicas of all nodes, as of the last call of CheckStopped
	Cleanups  []func()         // additional cleanup functions that Close runs

	dataDir  string         // value of --data-dir
	pid      int            // process ID of the server at URL, or 0
	token    string         // bearer token for the server at URL
	operator client.Target  // see OperatorCall
	siblings []*TestCluster // further clusters that Close stops
}

// flags registers the flags that configure the servers under test.
func (b *TestCluster) flags(f *pflag.FlagSet) {
	f.StringVar(&b.Binary, "server", "", "server binary (default: build ./cmd/trellis, or use \"trellis\" from PATH outside the source tree)")
	f.StringArrayVar(&b.Args, "server-arg", nil, "extra argument for \"serve\"; may be repeated")
	f.DurationVar(&b.Ready, "ready", 30*time.Second, "timeout for a started server to become ready")
	f.StringVar(&b.dataDir, "data-dir", "", "directory for server data and logs (default: a temporary directory, removed unless the run fails)")
	f.Uint64Var(&b.Seed, "seed", b.Seed, "seed for all random choices")
	b.Org, b.App = "bench", "load"
	if b.AllowExternal {
		f.StringVar(&b.Org, "org", b.Org, "organization")
		f.StringVar(&b.App, "app", b.App, "application")
		f.StringVar(&b.URL, "url", "", "use the server running at this URL instead of starting one; requires --token or TRELLIS_SUPERUSER_PASSWORD")
		f.IntVar(&b.pid, "pid", 0, "process ID of the server at --url, if it is local; enables CPU and memory measurements")
		f.StringVar(&b.token, "token", "", "bearer token for --org and --app (default: create both as the superuser and request a token)")
	}
	if b.InjectsFaults {
		f.IntVar(&b.Nodes, "nodes", b.Nodes, fmt.Sprintf("number of nodes, 1 to %d", cluster.MaxNodes))
		f.BoolVar(&b.Netns, "netns", false, "run each node in its own network namespace to enable network faults (requires root, iproute2 and /dev/net/tun)")
		f.BoolVar(&b.Disks, "disks", false, "give each node its own file system to enable disk faults (requires root, loop devices, e2fsprogs and util-linux)")
		f.BoolVar(&b.Clock, "clock", false, "build the server with an adjustable wall clock to enable clock faults (recompiles the standard library)")
	}
}

// Open connects to the server at --url, or builds the server and starts a cluster. It then creates
// the applications.
func (b *TestCluster) Open(ctx context.Context) error {
	b.Superuser = cmp.Or(os.Getenv("TRELLIS_SUPERUSER_NAME"), "superuser")
	b.Password = cmp.Or(b.Password, os.Getenv("TRELLIS_SUPERUSER_PASSWORD"))
	if b.URL != "" {
		return b.UseExternalServer(ctx)
	}
	b.Password = cmp.Or(b.Password, rand.Text())
	var err error
	switch {
	case b.Clock && b.Binary != "":
		return errors.New("--clock cannot be combined with --server")
	case b.Clock:
		b.Binary, err = server.BuildClock(ctx, b.Scratch)
	case b.Binary == "":
		b.Binary, err = server.Find(ctx, b.Scratch)
	}
	if err != nil {
		return err
	}
	return b.RecreateCluster(ctx)
}

// CreateScratchDir creates the directory for all files that the run writes.
func (b *TestCluster) CreateScratchDir() (err error) {
	b.Scratch = b.dataDir
	if b.Scratch != "" {
		err = os.MkdirAll(b.Scratch, 0o755)
	} else {
		b.Scratch, err = os.MkdirTemp("", "trellis-bench-")
	}
	if err != nil {
		return fmt.Errorf("create data directory: %w", err)
	}
	return nil
}

// UseExternalServer prepares the applications on the server that is already running at --url.
func (b *TestCluster) UseExternalServer(ctx context.Context) error {
	addr, err := client.AddrOf(b.URL)
	if err != nil {
		return err
	}
	if b.token != "" {
		b.Apps = []client.Target{{Addr: addr, Org: b.Org, App: b.App, Token: b.token}}
		return nil
	}
	if b.Password == "" {
		return errors.New("--url requires --token or the TRELLIS_SUPERUSER_PASSWORD environment variable")
	}
	return b.createApps(ctx, addr)
}

// RecreateCluster closes the current cluster, if any, starts a new one and creates the
// applications.
func (b *TestCluster) RecreateCluster(ctx context.Context) error {
	if b.Cluster != nil {
		if err := b.Cluster.Close(); err != nil {
			return err
		}
	}
	b.Clusters++
	var err error
	if b.Cluster, err = cluster.New(ctx, b.Config()); err != nil && b.Netns {
		fmt.Fprintf(b.Out, "\nNETWORK FAULTS DISABLED: %v\nContinuing without them.\n\n", err)
		b.Netns = false
		b.Cluster, err = cluster.New(ctx, b.Config())
	}
	if err != nil {
		return err
	}
	if b.Growing {
		err = errors.Join(b.Cluster.Start(0), b.Cluster.WaitReady(ctx, 0))
	} else {
		err = b.Start(ctx)
	}
	if err != nil {
		return err
	}
	b.operator = client.Target{Addr: b.Cluster.Addr(0)}
	return b.createApps(ctx, b.Cluster.Addr(0))
}

// StartSibling starts another cluster in a subdirectory. It has the configuration of b, as changed
// by configure, and is closed together with b. All other clusters must be running, because the new
// one could otherwise take their ports.
func (b *TestCluster) StartSibling(ctx context.Context, dir string, configure func(*TestCluster)) (*TestCluster, error) {
	s := *b
	s.Cluster = nil
	s.Cleanups = nil
	s.siblings = nil
	s.dataDir = filepath.Join(b.Scratch, dir)
	configure(&s)
	b.siblings = append(b.siblings, &s)
	if err := s.CreateScratchDir(); err != nil {
		return nil, err
	}
	return &s, s.RecreateCluster(ctx)
}

// Dir returns the directory that holds the current cluster's data and logs.
func (b *TestCluster) Dir() string {
	return filepath.Join(b.Scratch, fmt.Sprintf("cluster%d", b.Clusters))
}

// Config returns the configuration for starting the nodes that the flags select.
func (b *TestCluster) Config() cluster.Config {
	env := b.Env
	// Disable the shutdown delay, because there is no load balancer to wait for. An explicit
	// --shutdown-delay flag takes precedence over this environment variable.
	if server.HasFlag(b.Binary, "--shutdown-delay") {
		env = append([]string{"TRELLIS_SHUTDOWN_DELAY=0s"}, env...)
	}
	if server.HasFlag(b.Binary, "--functions-orgs") {
		env = append([]string{"TRELLIS_FUNCTIONS_ORGS=*"}, env...)
	}
	if b.VerifyEvery > 0 && server.HasFlag(b.Binary, "--verify-every") {
		env = append([]string{"TRELLIS_VERIFY_EVERY=" + b.VerifyEvery.String()}, env...)
	}
	return cluster.Config{Nodes: b.Nodes, Growing: b.Growing, Binary: b.Binary, Dir: b.Dir(), Superuser: b.Superuser, Password: b.Password,
		Secret: b.Secret(), Args: b.Args, TLS: b.TLS, Env: env, Ready: b.Ready, Network: b.Netns, Disks: b.Disks, MemoryBytes: b.MemoryMB << 20, CPUs: b.CPUs, Seed: b.Seed}
}

// Secret returns the cluster secret. It is derived from the password, so that a later run can reuse
// the same --data-dir.
func (b *TestCluster) Secret() string {
	return "the secret of the harness, whose password is " + b.Password
}

// Start starts all stopped nodes and waits until every node is ready.
func (b *TestCluster) Start(ctx context.Context) error {
	if err := b.Cluster.StartAll(); err != nil {
		return err
	}
	return b.Cluster.WaitAllReady(ctx)
}

// createApps creates the applications. It retries on status 503, which a newly formed cluster may
// return.
func (b *TestCluster) createApps(ctx context.Context, addr string) error {
	b.Apps = make([]client.Target, max(1, b.NumApps))
	for i := range b.Apps {
		name := b.App
		if i > 0 {
			name += strconv.Itoa(i)
		}
		var permanentErr error
		err := client.Retry(ctx, b.Ready, func() (err error) {
			b.Apps[i], err = client.Prepare(client.Setup{Addr: addr, Org: b.Org, App: name, Superuser: b.Superuser, Password: b.Password})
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

// Application returns the i'th application with the addresses of all nodes.
func (b *TestCluster) Application(i int) client.Application {
	a := client.Application{Target: b.Apps[i], Nodes: []string{b.Apps[i].Addr}}
	if b.Cluster != nil {
		a.Nodes = b.Cluster.Addrs()
	}
	return a
}

// Usage returns the resource usage of the given nodes, or nil if it is unavailable for any of them.
func (b *TestCluster) Usage(nodes ...int) []server.Usage {
	var all []server.Usage
	for _, i := range nodes {
		var u server.Usage
		err := errors.New("server process ID is unknown")
		if b.SkipsMetrics {
			u, err = b.Cluster.Usage(i, "")
		} else if b.Cluster != nil {
			u, err = b.Cluster.Usage(i, metricsPath)
		} else if b.pid != 0 {
			u, err = server.Read(b.pid, b.Apps[0].Addr, metricsPath, client.Basic(b.Superuser, b.Password))
		}
		if err != nil {
			return nil
		}
		all = append(all, u)
	}
	return all
}

// AllNodes returns the indexes of all nodes.
func (b *TestCluster) AllNodes() []int {
	nodes := make([]int, b.Nodes)
	for i := range nodes {
		nodes[i] = i
	}
	return nodes
}

// FirstNodeUsage returns the resource usage of node 0, or nil if it is unavailable.
func (b *TestCluster) FirstNodeUsage() []server.Usage { return b.Usage(0) }

// DiskBytes returns the disk space used by the first node's data directory, or -1 if it is unknown.
func (b *TestCluster) DiskBytes() int64 {
	if b.Cluster == nil {
		return -1
	}
	n, err := server.DiskBytes(b.Cluster.DataDir(0))
	if err != nil {
		return -1
	}
	return n
}

// ExitError returns an error that lists the nodes that exited unexpectedly, or nil if there are
// none.
func (b *TestCluster) ExitError() error {
	var err error
	for i := range b.Nodes {
		if b.Cluster.Died(i) {
			err = errors.Join(err, fmt.Errorf("node %d exited unexpectedly; log tail: %s", i, b.Cluster.LogTail(i)))
		}
	}
	return err
}

// CheckStopped compares all replicas, stops all nodes and runs "trellis check" on their data. It
// returns the number of replica pairs compared. The caller must ensure that no writes are in
// progress.
func (b *TestCluster) CheckStopped(ctx context.Context) (pairs int, err error) {
	// Retry, because the nodes also write in the background. Replicas that differ never converge.
	if err := client.Retry(ctx, time.Minute, func() (err error) { pairs, err = b.CompareReplicas(); return err }); err != nil {
		return pairs, err
	}
	if err := errors.Join(b.checkNoMismatch(), b.Cluster.StopAll()); err != nil {
		return pairs, err
	}
	digests := make([][]server.Digest, b.Nodes)
	for i := range b.Nodes {
		r, checkErr := b.Cluster.Check(ctx, i)
		if checkErr == nil && !r.Clean {
			checkErr = fmt.Errorf("check of node %d failed: %s", i, r.Output)
		}
		err = errors.Join(err, checkErr)
		digests[i] = r.Digests
	}
	b.Checked = slices.Concat(digests...)
	differences, compared := server.CompareDigests(digests)
	if len(differences) > 0 {
		err = errors.Join(err, errors.New("replicas differ: "+strings.Join(differences, "; ")))
	}
	return pairs + compared, err
}

// CompareReplicas requests a comparison of the state hashes of each partition's replicas. It
// returns the number of comparisons, where a partition with n replicas counts as n-1 comparisons.
func (b *TestCluster) CompareReplicas() (compared int, err error) {
	conn := client.NewConn(b.Cluster.Addr(0), client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	superuser := "Authorization: Basic " + base64.StdEncoding.EncodeToString([]byte(b.Superuser+":"+b.Password))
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
		err := client.Target{Addr: b.Cluster.Addr(0)}.CallWith(conn, http.MethodGet, fmt.Sprintf("/system/cluster/verify/%d", p), nil, &result, superuser)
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

// FindPartition returns the partition that stores an application. It writes to the application and
// observes which partition's applied index grows the most.
func (b *TestCluster) FindPartition(app client.Target) (int, error) {
	conn := client.NewConn(app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	before := b.Cluster.Replicas()
	const writes = 40
	for i := range writes {
		if err := app.Call(conn, http.MethodPut, app.Path("probes", "probe"), map[string]int{"n": i}, nil); err != nil {
			return 0, err
		}
	}
	if p, known := cluster.BusiestPartition(before, b.Cluster.Replicas()); known {
		return p, nil
	}
	return cluster.AnyPartition, nil
}

// Close stops the servers and removes their data. The data is kept if --data-dir was set or the run
// failed.
func (b *TestCluster) Close(failed bool) error {
	var err error
	if b.Cluster != nil {
		err = b.Cluster.Close()
	}
	for _, s := range b.siblings {
		err = errors.Join(err, s.Close(failed))
	}
	for _, cleanup := range b.Cleanups {
		cleanup()
	}
	if b.Scratch == "" || b.dataDir != "" {
		return err
	}
	if b.Cluster != nil && (failed || err != nil) {
		fmt.Fprintln(os.Stderr, "bench: data and logs kept in", b.Scratch)
		return err
	}
	return os.RemoveAll(b.Scratch)
}

// Functions returns the management interface for the functions of an application.
func (b *TestCluster) Functions(app client.Target) client.Functions {
	return client.Functions{App: app, Authorization: client.Basic(b.Superuser, b.Password)}
}

// checkNoMismatch returns an error if a verification has ever found different replicas. A later
// comparison would not reveal that, because the cluster replaces such replicas.
func (b *TestCluster) checkNoMismatch() error {
	view, err := b.ClusterView()
	if client.StatusOf(err) == http.StatusNotFound {
		return nil // The server has no cluster API; see CompareReplicas.
	}
	for _, p := range view.Partitions {
		if p.Verification.Mismatches > 0 {
			err = errors.Join(err, fmt.Errorf(`partition %d had %d mismatches; search the logs for "replicas differ"`, p.Partition, p.Verification.Mismatches))
		}
	}
	return err
}
