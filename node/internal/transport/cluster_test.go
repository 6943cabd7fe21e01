package transport

import (
	"context"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/node/simtest"
)

func TestMain(m *testing.M) {
	leaktest.Exit(m.Run())
}

// directory maps each node to its current address on a simulated host.
type directory struct {
	host *simtest.Host
	mu   struct {
		sync.Mutex
		addresses map[raft.ServerID]string
	}
}

func newDirectory() *directory { return &directory{host: simtest.NewNetwork(0).Host("127.0.0.1")} }

func (d *directory) set(id raft.ServerID, address string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.mu.addresses == nil {
		d.mu.addresses = make(map[raft.ServerID]string)
	}
	d.mu.addresses[id] = address
}

func (d *directory) resolve(_ context.Context, id raft.ServerID) (string, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	address, ok := d.mu.addresses[id]
	if !ok {
		return "", fmt.Errorf("node %s is unknown", id)
	}
	return address, nil
}

// faultyLayer is a stream layer that can be disconnected. While it is disconnected, existing
// connections are closed and new connections fail.
type faultyLayer struct {
	net.Listener
	host *simtest.Host
	mu   struct {
		sync.Mutex
		out  bool
		open []net.Conn
	}
}

func (c *faultyLayer) setDisconnected(out bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.out = out
	if out {
		for _, conn := range c.mu.open {
			_ = conn.Close()
		}
		c.mu.open = nil
	}
}

func (c *faultyLayer) add(conn net.Conn) net.Conn {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.out {
		_ = conn.Close()
	} else {
		c.mu.open = append(c.mu.open, conn)
	}
	return conn
}

func (c *faultyLayer) Dial(address raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	conn, err := c.host.DialContext(ctx, "tcp", string(address))
	if err != nil {
		return nil, err
	}
	return c.add(conn), nil
}

func (c *faultyLayer) Accept() (net.Conn, error) {
	conn, err := c.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return c.add(conn), nil
}

// machine is a state machine that records applied commands so that tests can wait for them.
type machine struct {
	mu      sync.Mutex
	changed *sync.Cond
	applied []string
}

func newMachine() *machine {
	m := &machine{}
	m.changed = sync.NewCond(&m.mu)
	return m
}

func (m *machine) Apply(l *raft.Log) any {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.applied = append(m.applied, string(l.Data))
	m.changed.Broadcast()
	return nil
}

// await blocks until the last applied command is want.
func (m *machine) await(want string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for len(m.applied) == 0 || m.applied[len(m.applied)-1] != want {
		m.changed.Wait()
	}
}

func (m *machine) Snapshot() (raft.FSMSnapshot, error) {
	return nil, fmt.Errorf("snapshots are not supported")
}
func (m *machine) Restore(r io.ReadCloser) error { return r.Close() }

// member is a test node, consisting of a Raft instance, a transport and a faultyLayer.
type member struct {
	id          raft.ServerID
	faultyLayer *faultyLayer
	transport   *Transport
	raft        *raft.Raft
	machine     *machine
	logs        *raft.InmemStore
}

func raftConfig(id raft.ServerID) *raft.Config {
	c := raft.DefaultConfig()
	c.LocalID = id
	c.CommitTimeout = 20 * time.Millisecond
	c.SnapshotThreshold = ^uint64(0)
	c.NoLegacyTelemetry = true
	c.Logger = hclog.NewNullLogger()
	return c
}

func (d *directory) listen(t *testing.T) *faultyLayer {
	t.Helper()
	l, err := d.host.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	return &faultyLayer{Listener: l, host: d.host}
}

func startTransport(t *testing.T, id raft.ServerID, c *faultyLayer, d *directory) *Transport {
	t.Helper()
	cfg := DefaultConfig(id)
	cfg.Stream, cfg.Resolve = c, d.resolve
	tr, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return tr
}

// start starts the member's Raft instance on a new port, keeping its existing log.
func (m *member) start(t *testing.T, d *directory) {
	t.Helper()
	m.faultyLayer = d.listen(t)
	m.transport = startTransport(t, m.id, m.faultyLayer, d)
	d.set(m.id, m.faultyLayer.Addr().String())
	var err error
	m.machine = newMachine()
	m.raft, err = raft.NewRaft(raftConfig(m.id), m.machine, m.logs, m.logs, raft.NewDiscardSnapshotStore(), m.transport)
	if err != nil {
		t.Fatal(err)
	}
	m.transport.Attach(m.raft)
}

func (m *member) stop(t *testing.T) {
	t.Helper()
	if err := m.raft.Shutdown().Error(); err != nil {
		t.Errorf("shut down %s: %v", m.id, err)
	}
}

// startCluster starts n members and waits for a leader. The leader is first in the result.
func startCluster(t *testing.T, n int) ([]*member, *directory) {
	t.Helper()
	d := newDirectory()
	members := make([]*member, n)
	var conf raft.Configuration
	for i := range members {
		id := raft.ServerID(fmt.Sprintf("node-%d", i))
		members[i] = &member{id: id, logs: raft.NewInmemStore()}
		conf.Servers = append(conf.Servers, raft.Server{ID: id, Address: raft.ServerAddress(id)})
	}
	for _, m := range members {
		err := raft.BootstrapCluster(raftConfig(m.id), m.logs, m.logs, raft.NewDiscardSnapshotStore(),
			bootstrapTransport{id: m.id}, conf)
		if err != nil {
			t.Fatal(err)
		}
		m.start(t, d)
	}
	t.Cleanup(func() {
		for _, m := range members {
			m.stop(t)
		}
	})
	leader := awaitLeader(t, members)
	for i, m := range members {
		if m == leader {
			members[0], members[i] = members[i], members[0]
		}
	}
	return members, d
}

// bootstrapTransport implements only the transport methods needed for bootstrapping.
type bootstrapTransport struct {
	raft.Transport
	id raft.ServerID
}

func (s bootstrapTransport) LocalAddr() raft.ServerAddress { return raft.ServerAddress(s.id) }

func awaitLeader(t *testing.T, members []*member) *member {
	t.Helper()
	deadline := time.NewTimer(time.Minute)
	defer deadline.Stop()
	poll := time.NewTicker(5 * time.Millisecond)
	defer poll.Stop()
	for {
		for _, m := range members {
			if m.raft.State() == raft.Leader {
				return m
			}
		}
		select {
		case <-poll.C:
		case <-deadline.C:
			t.Fatal("no leader")
		}
	}
}

// propose commits data through the leader.
func propose(t *testing.T, members []*member, data string) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); ; {
		err := awaitLeader(t, members).raft.Apply([]byte(data), 5*time.Second).Error()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("propose %s: %v", data, err)
		}
	}
}
