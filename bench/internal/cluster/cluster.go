package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/mesh"
	"github.com/trellisdb/trellis/bench/internal/server"
)

// MaxNodes is the maximum number of nodes in a cluster.
const MaxNodes = 6

// maxBootstrapNodes is the limit of --bootstrap-expect. Further nodes join the cluster afterward.
const maxBootstrapNodes = 5

// stopTimeout is the time that a node is given to exit after SIGTERM.
const stopTimeout = 30 * time.Second

// Config configures a cluster.
type Config struct {
	Nodes       int
	Growing     bool // whether node 0 starts as a single-node cluster that the other nodes join later
	Binary      string
	Dir         string // parent directory of the nodes' data directories and logs
	Superuser   string
	Password    string
	Secret      string        // cluster secret shared by all nodes
	Args        []string      // extra arguments for "serve"
	TLS         bool          // whether Args enable TLS for the REST API
	Env         []string      // extra environment variables for each node
	Ready       time.Duration // timeout for a node to become ready
	Network     bool          // whether each node runs in its own network namespace
	Disks       bool          // whether each node has its own file system
	MemoryBytes int64         // if not 0, each node runs in its own cgroup with this memory limit
	CPUs        float64       // if not 0, each node runs in its own cgroup with this CPU quota, in cores
	Seed        uint64        // seed for simulated packet loss
}

// Cluster is a set of server processes, numbered from 0. It is not safe for concurrent use.
type Cluster struct {
	cfg   Config
	mesh  *mesh.Mesh // nil if the nodes listen on loopback
	nodes []*node
}

// node is a member of the cluster, which may be running or stopped.
type node struct {
	http, peers, gossip string          // listen addresses
	process             *server.Process // nil if the node is stopped
	paused              bool
	disk                *disk    // nil unless the node has its own file system
	cgroups             []string // directories of the node's cgroups
	clock               int      // wall clock offset, in seconds
}

// New allocates the nodes' addresses and creates their network and disks, if configured. It does
// not start any node.
func New(ctx context.Context, cfg Config) (*Cluster, error) {
	if cfg.Nodes < 1 || cfg.Nodes > MaxNodes {
		return nil, fmt.Errorf("cluster: node count must be between 1 and %d (got %d)", MaxNodes, cfg.Nodes)
	}
	c := &Cluster{cfg: cfg}
	if cfg.Network {
		m, err := mesh.Open(ctx, cfg.Nodes, cfg.Seed)
		if err != nil {
			return nil, err
		}
		c.mesh = m
		for i := range cfg.Nodes {
			host := m.Host(i)
			c.nodes = append(c.nodes, &node{http: host + ":8080", peers: host + ":8081", gossip: host + ":8082"})
		}
	} else {
		addrs, err := FreeAddrs(3 * cfg.Nodes)
		if err != nil {
			return nil, fmt.Errorf("cluster: allocate ports: %w", err)
		}
		for a := range slices.Chunk(addrs, 3) {
			c.nodes = append(c.nodes, &node{http: a[0], peers: a[1], gossip: a[2]})
		}
	}
	for i, n := range c.nodes {
		if !cfg.Disks {
			break
		}
		var err error
		if n.disk, err = openDisk(filepath.Dir(c.LogFile(i))); err != nil {
			return nil, errors.Join(err, c.Close())
		}
	}
	return c, nil
}

// FreeAddrs returns n unused loopback addresses. The ports are below the kernel's ephemeral range,
// so that an outgoing connection cannot take a node's port while the node is down. They are
// above the range of package nodetest, whose tests can run concurrently.
func FreeAddrs(n int) ([]string, error) {
	var addrs []string
	const lowest, highest = 26_000, 32_000
	// Start the search at a port derived from the process ID, so that concurrent harness processes
	// are unlikely to choose the same ports.
	const stride = 31
	at := lowest + os.Getpid()*stride%(highest-lowest)
	for attempts := 0; len(addrs) < n; attempts++ {
		if attempts > highest-lowest {
			return nil, fmt.Errorf("not enough free ports between %d and %d", lowest, highest)
		}
		at++
		if at > highest {
			at = lowest
		}
		addr := net.JoinHostPort("127.0.0.1", strconv.Itoa(at))
		if isFree(addr) {
			addrs = append(addrs, addr)
		}
	}
	return addrs, nil
}

// isFree reports whether addr is available for both TCP and UDP, because gossip uses both.
func isFree(addr string) bool {
	l, err := net.Listen("tcp", addr)
	if err != nil {
		return false
	}
	u, err := net.ListenPacket("udp", addr)
	if err != nil {
		_ = l.Close() // The listener was never used.
		return false
	}
	return errors.Join(l.Close(), u.Close()) == nil
}

// Resize appends stopped nodes, which join the cluster when they start, or drops the last nodes,
// which must be stopped. The existing nodes must be running, so that their ports are not allocated
// again. Resize does not support network namespaces.
func (c *Cluster) Resize(nodes int) error {
	switch {
	case c.mesh != nil:
		return errors.New("cluster: cannot resize a cluster with network namespaces")
	case nodes < c.cfg.Nodes || nodes > MaxNodes:
		return fmt.Errorf("cluster: node count must be between %d and %d (got %d)", c.cfg.Nodes, MaxNodes, nodes)
	case nodes <= len(c.nodes):
		var err error
		for _, n := range c.nodes[nodes:] {
			err = errors.Join(err, n.removeCgroups())
		}
		c.nodes = c.nodes[:nodes]
		return err
	}
	addrs, err := FreeAddrs(3 * (nodes - len(c.nodes)))
	if err != nil {
		return fmt.Errorf("cluster: allocate ports: %w", err)
	}
	for a := range slices.Chunk(addrs, 3) {
		c.nodes = append(c.nodes, &node{http: a[0], peers: a[1], gossip: a[2]})
	}
	return nil
}

// Nodes returns the number of nodes.
func (c *Cluster) Nodes() int { return len(c.nodes) }

// Addr returns the address of node i's REST API.
func (c *Cluster) Addr(i int) string {
	if c.cfg.TLS {
		return client.TLSAddr(c.nodes[i].http)
	}
	return c.nodes[i].http
}

// Addrs returns the REST API addresses of all nodes.
func (c *Cluster) Addrs() []string {
	var all []string
	for i := range c.nodes {
		all = append(all, c.Addr(i))
	}
	return all
}

// DataDir returns the data directory of node i.
func (c *Cluster) DataDir(i int) string {
	if d := c.nodes[i].disk; d != nil {
		return filepath.Join(d.mount, "data")
	}
	return filepath.Join(c.cfg.Dir, fmt.Sprintf("node%d", i), "data")
}

// LogFile returns the path of node i's log file, which is appended to across restarts.
func (c *Cluster) LogFile(i int) string {
	return filepath.Join(c.cfg.Dir, fmt.Sprintf("node%d", i), "log")
}

// SetClock offsets the wall clock of node i by the given number of seconds. The offset takes effect
// when the node next starts. The binary must have been built by [server.BuildClock].
func (c *Cluster) SetClock(i, seconds int) { c.nodes[i].clock = seconds }

// SetBinary sets the server binary used for all subsequent node starts.
func (c *Cluster) SetBinary(path string) { c.cfg.Binary = path }

// Reap marks node i as stopped if it has exited unexpectedly, so that it can be started again.
func (c *Cluster) Reap(i int) error {
	if !c.Died(i) {
		return nil
	}
	return c.Kill(i)
}

// Died reports whether node i has exited without being stopped or killed by the harness.
func (c *Cluster) Died(i int) bool {
	p := c.nodes[i].process
	return p != nil && p.Exited()
}

// config returns the process configuration of node i. A single node bootstraps a cluster by
// default, so it needs no --join flag.
func (c *Cluster) config(i int) server.Config {
	n := c.nodes[i]
	args := []string{"--node-id", fmt.Sprintf("node%d", i), "--cluster-addr", n.peers, "--gossip-addr", n.gossip}
	if len(c.nodes) > 1 && (!c.cfg.Growing || i > 0) {
		var others []string
		for j, o := range c.nodes {
			if j != i {
				others = append(others, o.gossip)
			}
		}
		args = append(args, "--join", strings.Join(others, ","))
		if initial := min(c.cfg.Nodes, maxBootstrapNodes); !c.cfg.Growing && i < initial {
			args = append(args, "--bootstrap-expect", strconv.Itoa(initial))
		}
	}
	cfg := server.Config{TLS: c.cfg.TLS,
		Binary: c.cfg.Binary, DataDir: c.DataDir(i), Addr: n.http, Args: append(args, c.cfg.Args...), LogFile: c.LogFile(i),
		Env: []string{"TRELLIS_SUPERUSER_NAME=" + c.cfg.Superuser, "TRELLIS_SUPERUSER_PASSWORD=" + c.cfg.Password,
			"TRELLIS_CLUSTER_SECRET=" + c.cfg.Secret, fmt.Sprintf("%s=%d", server.ClockVariable, n.clock),
			// Restore Usergrid's permissive defaults, which the test scenarios need. A node that
			// has a base URL or a non-loopback address would otherwise use stricter security
			// settings.
			"TRELLIS_PUBLIC_REGISTRATION=true", "TRELLIS_NEW_APPLICATIONS=open", "TRELLIS_ADMIN_PASSWORD_MIN_LENGTH=4"},
	}
	cfg.Env = append(cfg.Env, c.cfg.Env...)
	cfg.Wrap = n.cgroupWrapper()
	if c.mesh != nil {
		cfg.Wrap = append(cfg.Wrap, c.mesh.Wrap(i)...)
	}
	return cfg
}

// Start starts node i without waiting for it to become ready. It returns an error if the node is
// already running.
func (c *Cluster) Start(i int) error {
	n := c.nodes[i]
	if n.process != nil {
		return fmt.Errorf("node %d is already running", i)
	}
	if err := os.MkdirAll(filepath.Dir(c.LogFile(i)), 0o755); err != nil {
		return fmt.Errorf("create log directory of node %d: %w", i, err)
	}
	if err := n.createCgroups(c.cfg); err != nil {
		return errors.Join(fmt.Errorf("create cgroup of node %d: %w", i, err), n.removeCgroups())
	}
	p, err := server.Launch(c.config(i))
	if err != nil {
		return fmt.Errorf("launch node %d: %w", i, err)
	}
	n.process, n.paused = p, false
	return nil
}

// StartAll starts every stopped node without waiting for it to become ready.
func (c *Cluster) StartAll() error {
	for i := range c.nodes {
		if c.nodes[i].process == nil {
			if err := c.Start(i); err != nil {
				return err
			}
		}
	}
	return nil
}

// Usage returns the resource usage of node i, which must be running. If metricsPath is not empty,
// Usage also reads the allocation count from that endpoint.
func (c *Cluster) Usage(i int, metricsPath string) (server.Usage, error) {
	p := c.nodes[i].process
	if p == nil {
		return server.Usage{}, fmt.Errorf("node %d is not running", i)
	}
	return server.Read(p.PID(), p.Addr(), metricsPath, client.Basic(c.cfg.Superuser, c.cfg.Password))
}

// WaitReady waits until node i responds to GET /status with 200.
func (c *Cluster) WaitReady(ctx context.Context, i int) error {
	p := c.nodes[i].process
	if p == nil {
		return fmt.Errorf("node %d is not running", i)
	}
	if err := p.WaitReady(ctx, c.cfg.Ready); err != nil {
		return fmt.Errorf("wait for node %d: %w; log tail: %s", i, err, c.LogTail(i))
	}
	return nil
}

// WaitAllReady waits until all nodes are ready.
func (c *Cluster) WaitAllReady(ctx context.Context) error {
	return c.forEachNode(func(i int) error { return c.WaitReady(ctx, i) })
}

// forEachNode calls do for all nodes concurrently and joins the errors.
func (c *Cluster) forEachNode(do func(i int) error) error {
	errs := make([]error, len(c.nodes))
	var done sync.WaitGroup
	for i := range c.nodes {
		done.Go(func() { errs[i] = do(i) })
	}
	done.Wait()
	return errors.Join(errs...)
}

// LogTail returns the last 1,500 bytes of node i's log.
func (c *Cluster) LogTail(i int) string {
	const maxBytes = 1500
	log, err := os.ReadFile(c.LogFile(i))
	if err != nil {
		return err.Error()
	}
	return strings.ToValidUTF8(strings.TrimSpace(string(log[max(0, len(log)-maxBytes):])), "?")
}

// Kill simulates a crash of node i by sending SIGKILL. It does nothing if the node is not running.
func (c *Cluster) Kill(i int) error {
	n := c.nodes[i]
	p := n.process
	if p == nil {
		return nil
	}
	n.process = nil
	return p.Kill()
}

// KillAll kills all nodes concurrently.
func (c *Cluster) KillAll() error { return c.forEachNode(c.Kill) }

// Stop shuts down node i gracefully and waits for it to exit.
func (c *Cluster) Stop(i int) error {
	n := c.nodes[i]
	if n.process == nil {
		return nil
	}
	if err := c.Resume(i); err != nil {
		return err
	}
	p := n.process
	n.process = nil
	if err := p.Stop(stopTimeout); err != nil {
		return fmt.Errorf("stop node %d: %w; log tail: %s", i, err, c.LogTail(i))
	}
	return nil
}

// StopAll shuts down all nodes gracefully and concurrently.
func (c *Cluster) StopAll() error { return c.forEachNode(c.Stop) }

// Pause suspends the process of node i to simulate a stalled machine.
func (c *Cluster) Pause(i int) error {
	n := c.nodes[i]
	if n.process == nil || n.paused {
		return nil
	}
	n.paused = true
	return n.process.Pause()
}

// Resume resumes node i if it is paused.
func (c *Cluster) Resume(i int) error {
	n := c.nodes[i]
	if n.process == nil || !n.paused {
		return nil
	}
	n.paused = false
	return n.process.Resume()
}

// Wipe deletes the data directory of node i, which must be stopped.
func (c *Cluster) Wipe(i int) error {
	if c.nodes[i].process != nil {
		return fmt.Errorf("cannot wipe data of node %d while it is running", i)
	}
	return os.RemoveAll(c.DataDir(i))
}

// Check runs "trellis check" on the data directory of node i, which must be stopped.
func (c *Cluster) Check(ctx context.Context, i int) (server.CheckReport, error) {
	if c.nodes[i].process != nil {
		return server.CheckReport{}, fmt.Errorf("cannot check data of node %d while it is running", i)
	}
	return server.Check(ctx, c.cfg.Binary, c.DataDir(i))
}

// Close kills all running nodes and removes the cluster's cgroups, network and disks.
func (c *Cluster) Close() error {
	err := c.KillAll()
	for _, n := range c.nodes {
		err = errors.Join(err, n.removeCgroups())
	}
	if c.mesh != nil {
		err = errors.Join(err, c.mesh.Close())
		c.mesh = nil
	}
	return errors.Join(err, c.closeDisks())
}
