package peer

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMain(m *testing.M) {
	leaktest.Exit(m.Run())
}

// config returns a node configuration for the shared test cluster, with a handshake timeout long
// enough for a busy machine.
func config(id entity.NodeID) Config {
	return Config{
		ID:               id,
		Cluster:          func() entity.ID { return entity.ID{15: 1} },
		Secret:           []byte("the secret of the cluster of the tests"),
		HandshakeTimeout: 30 * time.Second,
	}
}

// simulatedConfig returns a replacement for config whose nodes share a simulated network and have
// the default handshake timeout.
func simulatedConfig() func(entity.NodeID) Config {
	host := simtest.NewNetwork(0).Host("127.0.0.1")
	return func(id entity.NodeID) Config {
		cfg := config(id)
		cfg.Sockets, cfg.HandshakeTimeout = host, 0
		return cfg
	}
}

func start(t testing.TB, cfg Config) *Network {
	t.Helper()
	n, err := Listen(t.Context(), "127.0.0.1:0", cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Close(); err != nil {
			t.Errorf("close: %v", err)
		}
	})
	return n
}

// network returns a Network that can dial but does not listen.
func network(t testing.TB, cfg Config) *Network {
	t.Helper()
	n, err := newNetwork(cfg)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func register(t testing.TB, n *Network, l StreamID) net.Listener {
	t.Helper()
	listener, err := n.Register(l)
	if err != nil {
		t.Fatal(err)
	}
	return listener
}

// echo serves a stream until its listener is closed. On each connection, it writes the stream's
// name and then echoes the data that it receives.
func echo(t testing.TB, n *Network, l StreamID) {
	t.Helper()
	listener := register(t, n, l)
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := listener.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer c.Close()
				fmt.Fprintf(c, "%s ", l)
				_, _ = io.Copy(c, c)
			})
		}
	})
	t.Cleanup(func() {
		_ = listener.Close()
		running.Wait()
	})
}

// exchange sends text on a stream and returns the response.
func exchange(ctx context.Context, from, to *Network, l StreamID, text string) (string, error) {
	c, err := from.Dial(ctx, to.Addr().String(), l)
	if err != nil {
		return "", err
	}
	defer c.Close()
	if _, err := io.WriteString(c, text); err != nil {
		return "", err
	}
	back := make([]byte, len(l.String())+1+len(text))
	_, err = io.ReadFull(c, back)
	return string(back), err
}

// expectDialError verifies that Dial fails with the given error.
func expectDialError(t *testing.T, from *Network, addr string, l StreamID, want error) {
	t.Helper()
	c, err := from.Dial(t.Context(), addr, l)
	if err == nil {
		_ = c.Close()
	}
	if !errors.Is(err, want) {
		t.Errorf("dial: %v, want %v", err, want)
	}
}

func awaitRejected(t *testing.T, n *Network, r Reason, count uint64) {
	t.Helper()
	waittest.Until(t, fmt.Sprintf("%d rejections with reason %s", count, r), func() bool { return n.Stats().Rejected[r] == count })
}

// TestConcurrentStreams runs the RPC stream and several Raft streams concurrently over one port.
func TestConcurrentStreams(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	streams := []StreamID{StreamRPC, RaftStream(entity.System, 1), RaftStream(1, 1), RaftStream(2, 1), RaftStream(8, 1)}
	for _, l := range streams {
		echo(t, b, l)
	}
	var running sync.WaitGroup
	for _, l := range streams {
		for i := range 8 {
			running.Go(func() {
				text := strings.Repeat(fmt.Sprint(i), 100_000)
				if got, err := exchange(t.Context(), a, b, l, text); err != nil || got != l.String()+" "+text {
					t.Errorf("stream %s: got %.20q, %v", l, got, err)
				}
			})
		}
	}
	running.Wait()
	if s := b.Stats(); s.Accepted != 40 {
		t.Errorf("accepted %d, want 40", s.Accepted)
	}
	if s := a.Stats(); s.Dialed != 40 {
		t.Errorf("dialed %d, want 40", s.Dialed)
	}
}

// TestRemoteID verifies that each side learns the other's node ID.
func TestRemoteID(t *testing.T) {
	longest := entity.NodeID(strings.Repeat("b", maxIDLen))
	a, b := start(t, config("a~01")), start(t, config(longest))
	l := register(t, b, StreamRPC)
	out, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	in, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	if id, ok := RemoteID(out); id != longest || !ok {
		t.Errorf("dialed %q, %v", id, ok)
	}
	if id, ok := RemoteID(in); id != "a~01" || !ok {
		t.Errorf("accepted %q, %v", id, ok)
	}
	if id, ok := RemoteID(in.(*conn).Conn); ok {
		t.Errorf("RemoteID of an unrelated connection = %q", id)
	}
}

// TestWrongSecret verifies that nodes with different secrets cannot connect in either direction.
func TestWrongSecret(t *testing.T) {
	other := config("b")
	other.Secret = []byte("the secret of another cluster")
	a, b := start(t, config("a")), start(t, other)
	for _, pair := range [][2]*Network{{a, b}, {b, a}} {
		from, to := pair[0], pair[1]
		echo(t, to, StreamRPC)
		expectDialError(t, from, to.Addr().String(), StreamRPC, errSecret)
		awaitRejected(t, to, WrongSecret, 1)
		if s := to.Stats(); s.Accepted != 0 {
			t.Errorf("accepted %d", s.Accepted)
		}
	}
}

func TestClusterIDCompatibility(t *testing.T) {
	one, two, none := entity.ID{1}, entity.ID{2}, entity.ID{}
	for _, tc := range []struct {
		name     string
		from, to entity.ID
		want     error
	}{
		{"the same", one, one, nil},
		{"dialer has no cluster yet", none, one, nil},
		{"none yet at the acceptor", one, none, nil},
		{"none yet at both", none, none, nil},
		{"different", one, two, errOtherCluster},
	} {
		t.Run(tc.name, func(t *testing.T) {
			ca, cb := config("a"), config("b")
			ca.Cluster = func() entity.ID { return tc.from }
			cb.Cluster = func() entity.ID { return tc.to }
			a, b := start(t, ca), start(t, cb)
			echo(t, b, StreamRPC)
			if _, err := exchange(t.Context(), a, b, StreamRPC, "text"); !errors.Is(err, tc.want) {
				t.Errorf("dial: %v, want %v", err, tc.want)
			}
			if tc.want != nil {
				awaitRejected(t, b, OtherCluster, 1)
			}
		})
	}
}

// TestDialerChecksCluster verifies that the dialing node performs its own check of the cluster ID.
// It must reject a node of another cluster even if that node accepted the connection. Such a node
// may have skipped the check, or may have joined its cluster only after accepting.
func TestDialerChecksCluster(t *testing.T) {
	a := start(t, config("a"))
	addr := impostor(t, func(raw net.Conn) {
		c := tls.Server(raw, a.tls.Get())
		if _, err := readGreeting(c); err != nil {
			t.Error(err)
		}
		_, _ = c.Write(appendGreeting(nil, &greeting{id: "b", cluster: entity.ID{7}}))
	})
	expectDialError(t, a, addr, StreamRPC, errOtherCluster)
}

// TestUnregisteredStreamIsRejected verifies that dials fail before a stream is registered and after
// its listener is closed, and succeed once it is registered again.
func TestUnregisteredStreamIsRejected(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	l := RaftStream(3, 1)
	refuse := func(count uint64) {
		t.Helper()
		expectDialError(t, a, b.Addr().String(), l, errNoStream)
		awaitRejected(t, b, NoStream, count)
	}
	refuse(1)
	for i := range uint64(3) {
		listener := register(t, b, l)
		if _, err := b.Register(l); err == nil {
			t.Error("stream was registered twice")
		}
		out, err := a.Dial(t.Context(), b.Addr().String(), l)
		if err != nil {
			t.Fatal(err)
		}
		in, err := listener.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if err := listener.Close(); err != nil {
			t.Error(err)
		}
		refuse(i + 2)
		// Closing the listener must not close connections that it has already accepted.
		if _, err := io.WriteString(out, "x"); err != nil {
			t.Error(err)
		}
		if _, err := io.ReadFull(in, make([]byte, 1)); err != nil {
			t.Error(err)
		}
		_, _ = in.Close(), out.Close()
	}
}

// TestCloseStreamListener verifies that closing a listener unblocks Accept and closes queued
// connections, and that a second Close does not affect a newer listener for the same stream.
func TestCloseStreamListener(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	first := register(t, b, StreamRPC)
	waiting, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC)
	if err != nil {
		t.Fatal(err)
	}
	defer waiting.Close()
	waittest.Until(t, "a connection in the queue", func() bool { return b.Stats().Accepted == 1 })
	_ = first.Close()
	if _, err := waiting.Read(make([]byte, 1)); err == nil {
		t.Error("read succeeded on a connection that was never accepted")
	}
	if _, err := first.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept: %v", err)
	}
	echo(t, b, StreamRPC)
	_ = first.Close()
	if _, err := exchange(t.Context(), a, b, StreamRPC, "text"); err != nil {
		t.Error(err)
	}
}

// TestSlowStreamDoesNotBlockOthers verifies that a stream with a full accept queue rejects new
// connections without affecting other streams.
func TestSlowStreamDoesNotBlockOthers(t *testing.T) {
	t.Parallel()
	a, b := start(t, config("a")), start(t, config("b"))
	slow := register(t, b, RaftStream(1, 1))
	echo(t, b, RaftStream(2, 1))
	addr := b.Addr().String()
	for range streamQueueSize {
		c, err := a.Dial(t.Context(), addr, RaftStream(1, 1))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
	}
	expectDialError(t, a, addr, RaftStream(1, 1), errBusy)
	awaitRejected(t, b, Busy, 1)
	for range 10 {
		if _, err := exchange(t.Context(), a, b, RaftStream(2, 1), "text"); err != nil {
			t.Error(err)
		}
	}
	in, err := slow.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	c, err := a.Dial(t.Context(), addr, RaftStream(1, 1))
	if err != nil {
		t.Fatalf("dial failed after a queue slot was freed: %v", err)
	}
	defer c.Close()
}

// TestStalledDialIsAborted covers each way to abort a dial to a server that never responds.
func TestStalledDialIsAborted(t *testing.T) {
	silent := impostor(t, func(c net.Conn) { _, _ = io.Copy(io.Discard, c) })
	for _, tc := range []struct {
		name    string
		timeout time.Duration
		end     func(context.CancelFunc, *Network)
		want    error
	}{
		{"the context is canceled", 0, func(cancel context.CancelFunc, _ *Network) { cancel() }, context.Canceled},
		{"the network is closed", 0, func(_ context.CancelFunc, n *Network) { _ = n.Close() }, net.ErrClosed},
		{"the handshake's time is up", 50 * time.Millisecond, func(context.CancelFunc, *Network) {}, nil},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cfg := config("a")
			if tc.timeout > 0 {
				cfg.HandshakeTimeout = tc.timeout
			}
			a := start(t, cfg)
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			done := make(chan error)
			go func() {
				_, err := a.Dial(ctx, silent, StreamRPC)
				done <- err
			}()
			// Wait until the dial is in progress. Skip the wait in test cases that use a timeout,
			// because the dial may already have timed out.
			if tc.timeout == 0 {
				waittest.Until(t, "a dial is in progress", func() bool { return a.pendingDials() == 1 })
			}
			tc.end(cancel, a)
			err := <-done
			var timeout net.Error
			if tc.want != nil && !errors.Is(err, tc.want) || tc.want == nil && (!errors.As(err, &timeout) || !timeout.Timeout()) {
				t.Errorf("dial: %v, want %v", err, tc.want)
			}
		})
	}
}

func (n *Network) pendingDials() int {
	n.mu.Lock()
	defer n.mu.Unlock()
	return len(n.mu.handshakes)
}

func TestClosedNetworkRejectsOperations(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	l := register(t, b, StreamRPC)
	addr := b.Addr().String()
	for range 2 {
		if err := b.Close(); err != nil {
			t.Error(err)
		}
	}
	if _, err := l.Accept(); !errors.Is(err, net.ErrClosed) {
		t.Errorf("accept: %v", err)
	}
	if _, err := b.Register(RaftStream(1, 1)); !errors.Is(err, net.ErrClosed) {
		t.Errorf("register: %v", err)
	}
	if _, err := b.Dial(t.Context(), a.Addr().String(), StreamRPC); !errors.Is(err, net.ErrClosed) {
		t.Errorf("Dial on a closed network: got %v, want net.ErrClosed", err)
	}
	if _, err := a.Dial(t.Context(), addr, StreamRPC); err == nil {
		t.Error("dial to a closed network succeeded")
	}
}

// TestConnectionsOutliveTheNetwork verifies that Close leaves established connections open.
func TestConnectionsOutliveTheNetwork(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	l := register(t, b, StreamRPC)
	out, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC)
	if err != nil {
		t.Fatal(err)
	}
	defer out.Close()
	in, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer in.Close()
	_, _ = a.Close(), b.Close()
	if _, err := io.WriteString(out, "x"); err != nil {
		t.Error(err)
	}
	if _, err := io.ReadFull(in, make([]byte, 1)); err != nil {
		t.Error(err)
	}
}

func TestConnectionOutlivesHandshakeTimeout(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		config := simulatedConfig()
		a, b := start(t, config("a")), start(t, config("b"))
		echo(t, b, StreamRPC)
		c, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		// Sleep past the handshake timeout, to verify that it no longer applies to an established
		// connection.
		time.Sleep(2 * defaultHandshakeTimeout)
		if _, err := io.WriteString(c, "text"); err != nil {
			t.Error(err)
		}
		if _, err := io.ReadFull(c, make([]byte, len("rpc text"))); err != nil {
			t.Error(err)
		}
	})
}

func TestListenRejectsInvalidConfig(t *testing.T) {
	for _, tc := range []struct {
		name   string
		change func(*Config)
	}{
		{"no id", func(c *Config) { c.ID = "" }},
		{"an id of 256 bytes", func(c *Config) { c.ID = entity.NodeID(strings.Repeat("x", 256)) }},
		{"no secret", func(c *Config) { c.Secret = nil }},
		{"a negative timeout", func(c *Config) { c.HandshakeTimeout = -1 }},
		{"no certificate", func(c *Config) { c.TLS = &TLSFiles{} }},
	} {
		t.Run(tc.name, func(t *testing.T) {
			cfg := config("a")
			tc.change(&cfg)
			if n, err := Listen(t.Context(), "127.0.0.1:0", cfg); err == nil {
				_ = n.Close()
				t.Error("Listen accepted an invalid config")
			}
		})
	}
}

// failingListener fails a fixed number of Accept calls, as a listener does when the process has run
// out of file descriptors.
type failingListener struct {
	net.Listener
	left int // remaining failures; accessed only by the accept loop
}

func (l *failingListener) Accept() (net.Conn, error) {
	if l.left > 0 {
		l.left--
		return nil, errors.New("too many open files")
	}
	return l.Listener.Accept()
}

func TestAcceptRetriesTransientErrors(t *testing.T) {
	var log bytes.Buffer
	cfg := config("b")
	cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	b, err := newNetwork(cfg)
	if err != nil {
		t.Fatal(err)
	}
	l, err := listenConfig().Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	b.serve(&failingListener{Listener: l, left: 4})
	echo(t, b, StreamRPC)
	if _, err := exchange(t.Context(), start(t, config("a")), b, StreamRPC, "text"); err != nil {
		t.Error(err)
	}
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	if lines := strings.Count(log.String(), "\n"); lines != 1 {
		t.Errorf("%d lines in the log:\n%s", lines, &log)
	}
}

// TestSecretIsNotLogged verifies that the secret appears in neither logs nor errors, and that
// unauthenticated clients cannot flood the log.
func TestSecretIsNotLogged(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		config := simulatedConfig()
		var log bytes.Buffer
		cfg, other := config("b"), config("a")
		cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
		other.Secret = []byte("the secret of another cluster")
		a := start(t, other)
		b, err := Listen(t.Context(), "127.0.0.1:0", cfg)
		if err != nil {
			t.Fatal(err)
		}
		for range 20 {
			_, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC)
			if err == nil || strings.Contains(err.Error(), "the secret of") {
				t.Errorf("dial: %v", err)
			}
		}
		awaitRejected(t, b, WrongSecret, 20)
		if err := b.Close(); err != nil {
			t.Error(err)
		}
		if text := log.String(); strings.Count(text, "\n") != 1 || strings.Contains(text, "the secret of") {
			t.Errorf("log:\n%s", text)
		}
	})
}

func TestVerifyRejectsAConnection(t *testing.T) {
	cfg, rejected := config("new"), errors.New("rejected")
	cfg.Verify = func(io.ReadWriter, entity.NodeID) error { return rejected }
	current := start(t, cfg)
	echo(t, current, StreamRPC)
	expectDialError(t, current, current.Addr().String(), StreamRPC, rejected)
	awaitRejected(t, current, Broken, 1)
}

func TestQueuedDialsAreLimitedPerAddress(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		sim := simtest.NewNetwork(0)
		sim.Cut(simtest.Cut{})
		cfg := config("a")
		cfg.Sockets = sim.Host("127.0.0.1")
		n := network(t, cfg)
		var dials sync.WaitGroup
		defer dials.Wait()
		dial := func(addr string) { dials.Go(func() { n.DialQueued(t.Context(), addr, StreamRPC, time.Second) }) }
		expect := func(after time.Duration, want int) {
			t.Helper()
			if waittest.Pass(after); n.pendingDials() != want {
				t.Errorf("got %d handshakes, want %d", n.pendingDials(), want)
			}
		}
		for range maxQueuedDials {
			dial("10.0.0.2:1")
		}
		expect(100*time.Millisecond, maxQueuedDials)
		dial("10.0.0.2:1")
		dial("10.0.0.3:1")
		expect(100*time.Millisecond, maxQueuedDials+1)
		expect(1500*time.Millisecond, 1) // The dial that waited has its full timeout.
	})
}

func TestDialResumesAbandonedHandshake(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		host := simtest.NewNetwork(300 * time.Millisecond).Host("127.0.0.1")
		cfg := config("a")
		cfg.Sockets = host
		a, b := start(t, cfg), start(t, cfg)
		echo(t, b, StreamRPC)
		// Connecting takes 0.6 s, TLS ends after 1.2 s, and the response arrives after 1.8 s.
		dial := func(timeout time.Duration) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			return a.Dial(ctx, b.Addr().String(), StreamRPC)
		}
		for i, timeout := range []time.Duration{time.Second, 400 * time.Millisecond, 100 * time.Millisecond} {
			if _, err := dial(timeout); !errors.Is(err, context.DeadlineExceeded) || IsSlow(err) != (i == 1) {
				t.Fatalf("dial %d: %v", i, err)
			}
		}
		waittest.Pass(time.Second)
		c, err := dial(time.Millisecond)
		if err != nil {
			t.Fatalf("dial after the end of the handshake: %v", err)
		}
		defer c.Close()

		dial(time.Second)
		waittest.Pass(cfg.HandshakeTimeout)
		if n := a.pendingDials(); n != 0 {
			t.Errorf("%d handshakes that no dial resumed are still open", n)
		}
	})
}
