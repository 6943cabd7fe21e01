package gossip

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log"
	"log/slog"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMain(m *testing.M) {
	leaktest.Exit(m.Run())
}

const testTimeout = 60 * time.Second

// logBuffer collects log lines.
type logBuffer struct {
	mu struct {
		sync.Mutex
		bytes.Buffer
	}
}

func (l *logBuffer) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.mu.Write(b)
}

// times returns the number of log lines that contain text.
func (l *logBuffer) times(text string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.mu.String(), text)
}

func (l *logBuffer) logger() *slog.Logger { return slog.New(slog.NewTextHandler(l, nil)) }

func config(id entity.NodeID, seeds ...string) Config {
	return Config{
		Bind:   "127.0.0.1:0",
		Self:   Peer{ID: id, ClusterAddr: "127.0.0.1:1", HTTPAddr: "127.0.0.1:2", Zone: "z", Version: "test", Protocol: 1, Expect: 3},
		Secret: []byte("a secret that only the tests know"),
		Seeds:  seeds,
		Log:    slog.New(slog.DiscardHandler),
	}
}

// testSecret derives a secret that is specific to the test. Parallel tests use the same node IDs,
// so their clusters could otherwise merge when one of them reuses a port that another has released.
func testSecret(t *testing.T, cfg Config) []byte {
	return slices.Concat(cfg.Secret, []byte(t.Name()))
}

// newHost returns the sockets of a simulated machine, on which all nodes of a test run.
func newHost() *simtest.Host { return simtest.NewNetwork(0).Host("127.0.0.1") }

// mustStart starts a node. It uses real sockets if host is nil.
func mustStart(t *testing.T, host Sockets, cfg Config) *Gossip {
	t.Helper()
	cfg.Secret, cfg.Sockets = testSecret(t, cfg), host
	g, err := Start(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		closed, cancel := context.WithCancel(context.Background())
		cancel() // A canceled context makes Close skip announcing that the node is leaving.
		if err := g.Close(closed); err != nil {
			t.Errorf("close %s: %v", cfg.Self.ID, err)
		}
	})
	return g
}

// kill simulates a crash of the node.
func (g *Gossip) kill(t *testing.T) {
	t.Helper()
	closed, cancel := context.WithCancel(t.Context())
	cancel()
	if err := g.Close(closed); err != nil {
		t.Fatal(err)
	}
}

// sees reports whether the IDs of g's peers are exactly the given IDs.
func sees(g *Gossip, ids ...entity.NodeID) bool {
	return slices.EqualFunc(g.Peers(), ids, func(p Peer, id entity.NodeID) bool { return p.ID == id })
}

func awaitAll(t *testing.T, nodes []*Gossip, ids ...entity.NodeID) {
	t.Helper()
	for _, g := range nodes {
		waittest.Until(t, fmt.Sprintf("%s sees %v", g.self().ID, ids), func() bool { return sees(g, ids...) })
	}
}

// startThree starts nodes a, b and c, with a as the seed.
func startThree(t *testing.T, host Sockets) []*Gossip {
	t.Helper()
	a := mustStart(t, host, config("a~01"))
	nodes := []*Gossip{a, mustStart(t, host, config("b~02", a.Addr())), mustStart(t, host, config("c~03", a.Addr()))}
	awaitAll(t, nodes, "a~01", "b~02", "c~03")
	return nodes
}

func TestThreeNodesDiscoverEachOther(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		nodes := startThree(t, host)
		for _, g := range nodes {
			for _, other := range nodes {
				got, ok := g.Peer(other.self().ID)
				if !ok || got != other.self() {
					t.Errorf("%s sees peer %+v, want %+v", g.self().ID, got, other.self())
				}
				if !g.Alive(other.self().ID) || g.Suspects(other.self().ID) {
					t.Errorf("%s suspects %s", g.self().ID, other.self().ID)
				}
			}
		}
		if nodes[0].Alive("d~04") || nodes[0].Suspects("d~04") {
			t.Error("unknown node is reported as alive or suspected")
		}
	})
}

func TestUpdatePropagates(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		nodes := startThree(t, host)
		for drained := false; !drained; {
			select {
			case <-nodes[2].Changed():
			default:
				drained = true
			}
		}
		cluster := entity.NewID()
		err := nodes[0].Update(func(p *Peer) { p.Cluster, p.Expect, p.ID, p.GossipAddr = cluster, 0, "z", "elsewhere:1" })
		if err != nil {
			t.Fatal(err)
		}
		want := nodes[0].self()
		if want.Cluster != cluster || want.ID != "a~01" || want.GossipAddr != nodes[0].Addr() {
			t.Errorf("unexpected metadata after the update: %+v", want)
		}
		select {
		case <-nodes[2].Changed():
		case <-time.After(testTimeout):
			t.Fatal("the watcher is not woken")
		}
		for _, g := range nodes {
			waittest.Until(t, "the update", func() bool { p, _ := g.Peer("a~01"); return p == want })
		}
	})
}

// TestUpdatesSurviveRefutations verifies that no metadata update is lost while a node is refuting
// outdated gossip about itself.
func TestUpdatesSurviveRefutations(t *testing.T) {
	t.Parallel()
	a := mustStart(t, nil, config("a~01"))
	b := mustStart(t, nil, config("b~02", a.Addr()))
	awaitAll(t, []*Gossip{a, b}, "a~01", "b~02")

	slanderer := mustCreate(t, nil, "a~01", netip.MustParseAddrPort(a.Addr()), &rawMetaDelegate{meta: []byte("slander")})
	stop := make(chan struct{})
	var slander sync.WaitGroup
	for range 4 {
		slander.Go(func() {
			for {
				select {
				case <-stop:
					return
				default:
					slanderer.Join([]string{a.Addr()})
				}
			}
		})
	}
	for i := range 5000 {
		version := fmt.Sprint(i)
		if err := a.Update(func(p *Peer) { p.Version = version }); err != nil {
			t.Fatal(err)
		}
		if got, err := decodePeer("a~01", a.list.LocalNode().Meta); err != nil || got.Version != version {
			t.Errorf("memberlist has version %q, %v after an update to %q", got.Version, err, version)
		}
	}
	close(stop)
	slander.Wait()
	if err := slanderer.Shutdown(); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the last version", func() bool { p, _ := b.Peer("a~01"); return p.Version == "4999" })
}

func TestKilledNodeDisappears(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		nodes := startThree(t, host)
		killed := time.Now()
		nodes[1].kill(t)
		for _, g := range []*Gossip{nodes[0], nodes[2]} {
			waittest.Until(t, "b is no longer a peer", func() bool { return sees(g, "a~01", "c~03") })
			if !g.Suspects("b~02") || g.Alive("b~02") {
				t.Error("b is not suspected")
			}
		}
		if took := time.Since(killed); took > 5*time.Second {
			t.Errorf("failure detected after %v, want at most 5s", took)
		}
	})
}

func TestLeaveIsDetectedImmediately(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		nodes := startThree(t, host)
		closed := time.Now()
		ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
		defer cancel()
		if err := nodes[1].Close(ctx); err != nil {
			t.Fatal(err)
		}
		awaitAll(t, []*Gossip{nodes[0], nodes[2]}, "a~01", "c~03")
		if took := time.Since(closed); took >= suspicionMult*probeInterval {
			t.Errorf("departure detected after %v, which is no faster than a failure", took)
		}
		if err := nodes[1].Close(ctx); err != nil {
			t.Errorf("second close: %v", err)
		}
		if err := nodes[1].Update(func(p *Peer) { p.Zone = "later" }); err != nil {
			t.Errorf("update after close: %v", err)
		}
	})
}

// TestRejoinAtSameAddress verifies that peers accept a restarted node and its new metadata, even
// though they remember a higher incarnation number for it.
func TestRejoinAtSameAddress(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		nodes := startThree(t, host)
		for i := range 5 {
			if err := nodes[1].Update(func(p *Peer) { p.Version = fmt.Sprint(i) }); err != nil {
				t.Fatal(err)
			}
		}
		waittest.Until(t, "the last update", func() bool { p, _ := nodes[0].Peer("b~02"); return p.Version == "4" })
		nodes[1].kill(t)
		cfg := config("b~02", nodes[0].Addr())
		cfg.Bind, cfg.Self.Version = nodes[1].Addr(), "new"
		mustStart(t, host, cfg)
		for _, g := range []*Gossip{nodes[0], nodes[2]} {
			waittest.Until(t, "b is back", func() bool { p, ok := g.Peer("b~02"); return ok && p.Version == "new" })
		}
	})
}

func TestDuplicateNodeID(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		var l logBuffer
		cfg := config("a~01")
		cfg.Log = l.logger()
		a := mustStart(t, host, cfg)
		b := mustStart(t, host, config("b~02", a.Addr()))
		awaitAll(t, []*Gossip{a, b}, "a~01", "b~02")
		clone := mustStart(t, host, config("b~02", a.Addr()))

		waittest.Until(t, "several conflicts", func() bool {
			a.roster.mu.RLock()
			defer a.roster.mu.RUnlock()
			return a.roster.mu.logged["conflict b~02 "+clone.Addr()] >= 3
		})
		if p, _ := a.Peer("b~02"); p.GossipAddr != b.Addr() {
			t.Errorf("address of b = %s, want its original address %s", p.GossipAddr, b.Addr())
		}
		if n := l.times("claimed at a second address"); n != 1 {
			t.Errorf("the conflict is logged %d times", n)
		}
	})
}

func TestSameName(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		a := mustStart(t, host, config("a~01"))
		twin := mustStart(t, host, config("a~99", a.Addr()))
		awaitAll(t, []*Gossip{a, twin}, "a~01", "a~99")
		if got := twin.SameName("a~99"); len(got) != 1 || got[0].ID != "a~01" {
			t.Errorf("SameName returned %+v", got)
		}
		if got := twin.SameName("b~01"); len(got) != 0 {
			t.Errorf("SameName returned %+v", got)
		}
	})
}

func TestSplitClusterMergesWhenSeedStarts(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		seed := "127.0.0.1:8082"
		a1 := mustStart(t, host, config("a~01"))
		a2 := mustStart(t, host, config("a~02", a1.Addr(), seed))
		b1 := mustStart(t, host, config("b~01"))
		b2 := mustStart(t, host, config("b~02", b1.Addr(), seed))
		awaitAll(t, []*Gossip{a1, a2}, "a~01", "a~02")
		awaitAll(t, []*Gossip{b1, b2}, "b~01", "b~02")

		cfg := config("s~01")
		cfg.Bind = seed
		s := mustStart(t, host, cfg)
		awaitAll(t, []*Gossip{a1, a2, b1, b2, s}, "a~01", "a~02", "b~01", "b~02", "s~01")
	})
}

func TestKnownAddresses(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		a := mustStart(t, host, config("a~01"))
		cfg := config("b~02")
		cfg.Known = func() []string { return []string{"no address", a.Addr()} }
		awaitAll(t, []*Gossip{a, mustStart(t, host, cfg)}, "a~01", "b~02")
	})
}

func TestHostNames(t *testing.T) {
	if _, err := resolveHost(t.Context(), "localhost"); err != nil {
		t.Skip(err)
	}
	cfg := config("a~01")
	cfg.Bind, cfg.Advertise = "127.0.0.1:0", "localhost:0"
	a := mustStart(t, nil, cfg)
	if !strings.HasPrefix(a.Addr(), "localhost:") || strings.HasSuffix(a.Addr(), ":0") {
		t.Errorf("address is %s", a.Addr())
	}
	b := mustStart(t, nil, config("b~02", a.Addr()))
	awaitAll(t, []*Gossip{a, b}, "a~01", "b~02")
}

func TestIPv6(t *testing.T) {
	cfg := config("a~01")
	cfg.Bind = "[::1]:0"
	cfg.Secret = testSecret(t, cfg)
	a, err := Start(cfg)
	if err != nil {
		t.Skip(err) // The machine does not support IPv6.
	}
	defer a.kill(t)
	cfg = config("b~02", a.Addr())
	cfg.Bind = "[::1]:0"
	awaitAll(t, []*Gossip{a, mustStart(t, nil, cfg)}, "a~01", "b~02")
}

func TestOtherClusterIsIgnored(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		ours, theirs := entity.NewID(), entity.NewID()
		var l logBuffer
		cfg := config("a~01")
		cfg.Self.Cluster, cfg.Log = ours, l.logger()
		a := mustStart(t, host, cfg)
		cfg = config("x~09", a.Addr())
		cfg.Self.Cluster = theirs
		x := mustStart(t, host, cfg)
		waittest.Until(t, "refusal", func() bool { return l.times("node ignored") > 0 })

		// A node that has not joined a cluster sees the members of both clusters. Gossip through that
		// node must not make the members of one cluster visible to the other cluster.
		free := mustStart(t, host, config("f~05", a.Addr(), x.Addr()))
		awaitAll(t, []*Gossip{free}, "a~01", "f~05", "x~09")
		awaitAll(t, []*Gossip{a}, "a~01", "f~05")
		awaitAll(t, []*Gossip{x}, "f~05", "x~09")

		// After the node joins a cluster, it is a peer only of that cluster's members.
		if err := free.Update(func(p *Peer) { p.Cluster = theirs }); err != nil {
			t.Fatal(err)
		}
		awaitAll(t, []*Gossip{free, x}, "f~05", "x~09")
		awaitAll(t, []*Gossip{a}, "a~01")
		if a.Alive("f~05") || a.Alive("x~09") {
			t.Error("a node of another cluster is alive")
		}
		if n := l.times("node ignored"); n != 2 {
			t.Errorf("got %d log entries for ignored nodes, want 2", n)
		}
		if err := free.Update(func(p *Peer) { p.Cluster = ours }); err != nil {
			t.Fatal(err)
		}
		awaitAll(t, []*Gossip{free, a}, "a~01", "f~05")
	})
}

// rawMetaDelegate simulates a node that has the cluster secret but announces arbitrary metadata.
type rawMetaDelegate struct{ meta []byte }

func (m *rawMetaDelegate) NodeMeta(int) []byte             { return m.meta }
func (m *rawMetaDelegate) NotifyMsg([]byte)                {}
func (m *rawMetaDelegate) GetBroadcasts(_, _ int) [][]byte { return nil }
func (m *rawMetaDelegate) LocalState(bool) []byte          { return nil }
func (m *rawMetaDelegate) MergeRemoteState([]byte, bool)   {}

// mustCreate starts a plain memberlist instance with the test secret. The instance advertises the
// given address if it is nonzero.
func mustCreate(t *testing.T, host Sockets, name string, at netip.AddrPort, delegate *rawMetaDelegate) *memberlist.Memberlist {
	t.Helper()
	key, err := deriveKey(testSecret(t, config("a~01")))
	if err != nil {
		t.Fatal(err)
	}
	if host == nil {
		host = &systemSockets{logger: log.New(io.Discard, "", 0)}
	}
	tr, err := listen(host, netip.MustParseAddr("127.0.0.1"), 0)
	if err != nil {
		t.Fatal(err)
	}
	if !at.IsValid() {
		at = tr.address
	}
	cfg := memberlist.DefaultLANConfig()
	cfg.Name, cfg.Transport, cfg.Delegate = name, tr, delegate
	cfg.AdvertiseAddr, cfg.AdvertisePort = at.Addr().String(), int(at.Port())
	cfg.Label, cfg.SecretKey, cfg.LogOutput = label, key, io.Discard
	list, err := memberlist.Create(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { list.Shutdown() })
	return list
}

func TestUnreadableMetadataIsIgnored(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		a := mustStart(t, host, config("a~01"))
		m := &rawMetaDelegate{meta: []byte("\x02of tomorrow")}
		list := mustCreate(t, host, "m~07", netip.AddrPort{}, m)
		join := func() {
			t.Helper()
			if _, err := list.Join([]string{a.Addr()}); err != nil {
				t.Fatal(err)
			}
		}
		join()
		waittest.Until(t, "an announcement that is ignored", func() bool { return a.Ignored() > 0 })
		if !sees(a, "a~01") {
			t.Errorf("peers: %v", a.Peers())
		}

		readable := Peer{ID: "m~07", Version: "readable"}
		m.meta = appendPeer(nil, &readable)
		if err := list.UpdateNode(testTimeout); err != nil {
			t.Fatal(err)
		}
		join()
		awaitAll(t, []*Gossip{a}, "a~01", "m~07")

		m.meta = nil
		if err := list.UpdateNode(testTimeout); err != nil {
			t.Fatal(err)
		}
		awaitAll(t, []*Gossip{a}, "a~01")
	})
}

// TestGarbageIsHarmless sends random bytes to the UDP and TCP ports, in some cases with a valid
// memberlist prefix.
func TestGarbageIsHarmless(t *testing.T) {
	var l logBuffer
	cfg := config("a~01")
	cfg.Log = l.logger()
	a := mustStart(t, nil, cfg)
	rng := rand.NewChaCha8([32]byte{7})
	garbage := make([]byte, 1<<20)
	beginnings := [][]byte{nil, []byte("\xf4\x07" + label), []byte("\xf4\x07" + label + "\x0a\x00\x0f\x00\x00"), {0xf4}, {0xf4, 255}, {0x0a, 0xff, 0xff, 0xff, 0xff}}
	var dialer net.Dialer
	for i := range 12 {
		rng.Read(garbage)
		conn, err := dialer.DialContext(t.Context(), "tcp", a.Addr())
		if err != nil {
			t.Fatal(err)
		}
		_, _ = conn.Write(beginnings[i%len(beginnings)])
		_, _ = conn.Write(garbage) // Ignore the error, because the node may close the connection on receiving invalid data.
		conn.Close()
	}
	packets, err := dialer.DialContext(t.Context(), "udp", a.Addr())
	if err != nil {
		t.Fatal(err)
	}
	defer packets.Close()
	for i := range 2000 {
		n := copy(garbage, beginnings[i%len(beginnings)])
		_, _ = packets.Write(garbage[:n+1+i%1300])
	}
	b := mustStart(t, nil, config("b~02", a.Addr()))
	awaitAll(t, []*Gossip{a, b}, "a~01", "b~02")
	if n := l.times("WARN"); n != 1 {
		t.Errorf("got %d warnings, want 1", n)
	}
}

// TestIdleStreamsAreBounded verifies that the number of open streams that send no data is limited.
func TestIdleStreamsAreBounded(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		a := mustStart(t, host, config("a~01"))
		for range 3 * maxStreamsPerHost {
			conn, err := host.DialContext(t.Context(), "tcp", a.Addr())
			if err != nil {
				t.Fatal(err)
			}
			defer conn.Close()
		}
		taken := func() int {
			a.transport.mu.Lock()
			defer a.transport.mu.Unlock()
			return a.transport.mu.inbound
		}
		waittest.Until(t, "the limit", func() bool { return taken() == maxStreamsPerHost })
		waittest.Until(t, "the end of all of them", func() bool { return taken() == 0 })
		awaitAll(t, []*Gossip{a, mustStart(t, host, config("b~02", a.Addr()))}, "a~01", "b~02")
	})
}

func TestOversizedStreamIsAborted(t *testing.T) {
	ours, theirs := net.Pipe()
	defer theirs.Close()
	s := &stream{Conn: ours, remaining: 1000, release: func() {}}
	defer s.Close()
	go theirs.Write(make([]byte, 2000))
	n, err := io.Copy(io.Discard, s)
	if n != 1000 || !errors.Is(err, errStreamTooLong) {
		t.Errorf("read %d bytes with error %v, want 1000 and errStreamTooLong", n, err)
	}
}

func TestMetadataLimit(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		a := mustStart(t, host, config("a~01"))
		cfg := config("b~02", a.Addr())
		// Assume a five-digit port when computing the metadata size, because the OS may assign the node
		// a port number of that length.
		cfg.Self.GossipAddr = "127.0.0.1:65535"
		for len(appendPeer(nil, &cfg.Self)) < memberlist.MetaMaxSize {
			cfg.Self.Zone += "z"
		}
		b := mustStart(t, host, cfg)
		waittest.Until(t, "the long zone", func() bool { p, _ := a.Peer("b~02"); return p.Zone == cfg.Self.Zone })

		before := b.self()
		if err := b.Update(func(p *Peer) { p.Version += strings.Repeat("v", 10) }); err == nil {
			t.Error("Update accepted oversized metadata")
		}
		if b.self() != before {
			t.Error("an update that failed has changed the node")
		}
		cfg.Self.ID, cfg.Self.Zone = "c~03", cfg.Self.Zone+strings.Repeat("z", 10)
		cfg.Sockets = host
		if g, err := Start(cfg); err == nil {
			g.kill(t)
			t.Error("Start accepted an oversized zone")
		}
	})
}

func TestStartRejectsInvalidConfig(t *testing.T) {
	for name, change := range map[string]func(*Config){
		"no secret":               func(c *Config) { c.Secret = nil },
		"no port":                 func(c *Config) { c.Bind = "127.0.0.1" },
		"port by name":            func(c *Config) { c.Bind = "127.0.0.1:http" },
		"every address":           func(c *Config) { c.Bind = "0.0.0.0:0" },
		"every address, IPv6":     func(c *Config) { c.Bind = "[::]:0" },
		"no host":                 func(c *Config) { c.Bind = ":0" },
		"advertise every address": func(c *Config) { c.Advertise = "0.0.0.0:1" },
		"advertise no host":       func(c *Config) { c.Advertise = ":1" },
		"zone":                    func(c *Config) { c.Bind = "[fe80::1%lo]:0" },
		"seed":                    func(c *Config) { c.Seeds = []string{"127.0.0.1"} },
		"id":                      func(c *Config) { c.Self.ID = "not a name" },
		"not ours":                func(c *Config) { c.Bind = "192.0.2.1:0" },
	} {
		cfg := config("a~01")
		change(&cfg)
		if g, err := Start(cfg); err == nil {
			g.kill(t)
			t.Errorf("%s: Start accepted an invalid config", name)
		}
	}
	cfg := config("a~01")
	cfg.Bind, cfg.Advertise = "0.0.0.0:0", "127.0.0.1:0"
	mustStart(t, nil, cfg)
}

// TestSeekerSkipsAddressesWithPeers verifies that peer discovery contacts only addresses that have
// no known peer.
func TestSeekerSkipsAddressesWithPeers(t *testing.T) {
	r := newRoster(Peer{ID: "a~01", GossipAddr: "self:1"}, nil, netip.MustParseAddrPort("10.0.0.1:1"), slog.New(slog.DiscardHandler))
	b := Peer{ID: "b~02", GossipAddr: "b.example:1"}
	r.NotifyJoin(&memberlist.Node{Name: "b~02", Addr: net.IP{10, 0, 0, 2}, Port: 1, Meta: appendPeer(nil, &b)})
	var joined []string
	s := &seeker{
		seeds:        []string{"self:1", "10.0.0.1:1", "b.example:1", "[::ffff:10.0.0.2]:1"},
		self:         r,
		join:         func(at string) error { joined = append(joined, at); return nil },
		log:          slog.New(slog.DiscardHandler),
		resolved:     make(map[string][]netip.AddrPort),
		failedRounds: make(map[string]int),
	}
	if missing := s.missing(); len(missing) > 0 {
		t.Errorf("missing: %v", missing)
	}
	// If a host name resolves to two nodes, discovery keeps contacting it until both nodes are
	// peers.
	s.seeds = []string{"nodes.example:1"}
	if missing := s.missing(); len(missing) != 1 {
		t.Errorf("missing: %v", missing)
	}
	s.resolved["nodes.example:1"] = []netip.AddrPort{netip.MustParseAddrPort("10.0.0.2:1"), netip.MustParseAddrPort("10.0.0.3:1")}
	if missing := s.missing(); len(missing) != 1 {
		t.Errorf("missing: %v", missing)
	}
	s.resolved["nodes.example:1"] = s.resolved["nodes.example:1"][:1]
	if missing := s.missing(); len(missing) != 0 {
		t.Errorf("missing: %v", missing)
	}
	s.seeds = []string{"10.0.0.3:1", "10.0.0.2:1"}
	s.round(t.Context(), s.missing())
	if !slices.Equal(joined, []string{"10.0.0.3:1"}) {
		t.Errorf("joined: %v", joined)
	}
	r.NotifyLeave(&memberlist.Node{Name: "b~02"})
	if missing := s.missing(); len(missing) != 2 {
		t.Errorf("missing addresses after a peer left = %v, want 2", missing)
	}
}

func TestNodeWithWrongSecretCannotJoin(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		var aLog, outsiderLog logBuffer
		cfg := config("a~01")
		cfg.Log = aLog.logger()
		a := mustStart(t, host, cfg)
		cfg = config("evil~02", a.Addr())
		cfg.Secret, cfg.Log = []byte("another secret, which others know"), outsiderLog.logger()
		outsider := mustStart(t, host, cfg)

		waittest.Until(t, "refusal", func() bool { return aLog.times(msgUnauthenticated) > 0 })
		waittest.Until(t, "warning from the node with the wrong secret", func() bool { return outsiderLog.times("no peer found at gossip address") > 0 })
		if !sees(a, "a~01") || !sees(outsider, "evil~02") {
			t.Errorf("peers = %v and %v, want each node to see only itself", a.Peers(), outsider.Peers())
		}
		if n := aLog.times(msgUnauthenticated); n != 1 {
			t.Errorf("rejection was logged %d times", n)
		}
		if a.Ignored() == 0 {
			t.Error("rejection was not counted")
		}
	})
}

func TestStalledStreamIsNotRejectedAsUnauthenticated(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		var log logBuffer
		cfg := config("a~01")
		cfg.Log = log.logger()
		a := mustStart(t, host, cfg)
		for _, silence := range []time.Duration{0, 2 * streamTimeout} {
			conn, err := host.DialContext(t.Context(), "tcp", a.Addr())
			if err != nil {
				t.Fatal(err)
			}
			waittest.Pass(silence)
			conn.Close()
		}
		if log.times("gossip rejected") != 0 || a.Ignored() != 0 {
			t.Error("a timeout was reported as a rejected message")
		}
	})
}

func TestRejoinAtDifferentAddress(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		host := newHost()
		nodes := startThree(t, host)
		nodes[1].kill(t)
		killed := time.Now()
		back := mustStart(t, host, config("b~02", nodes[0].Addr())) // Restart node b before any peer declares it dead.
		if back.Addr() == nodes[1].Addr() {
			t.Fatal("the system chose the same port")
		}
		for _, g := range []*Gossip{nodes[0], nodes[2]} {
			waittest.Until(t, "b at its new address", func() bool {
				p, ok := g.Peer("b~02")
				return ok && p.GossipAddr == back.Addr()
			})
			if g.Suspects("b~02") {
				t.Error("b is still suspected after rejoining")
			}
		}
		awaitAll(t, []*Gossip{nodes[0], nodes[2], back}, "a~01", "b~02", "c~03")
		t.Logf("b is back after %v", time.Since(killed))
	})
}
