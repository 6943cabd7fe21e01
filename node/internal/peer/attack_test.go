package peer

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"errors"
	"io"
	"log/slog"
	"math/rand/v2"
	"net"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node/simtest"
)

// impostor starts a TCP server that handles every connection with the given function, and returns
// its address.
func impostor(t testing.TB, response func(net.Conn)) string {
	t.Helper()
	l, err := listenConfig().Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	running.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			running.Go(func() {
				defer c.Close()
				response(c)
			})
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		running.Wait()
	})
	return l.Addr().String()
}

// connect opens a plain TCP connection to n without performing a handshake.
func connect(t *testing.T, n *Network) net.Conn {
	t.Helper()
	dial := new(net.Dialer).DialContext
	if host, ok := n.cfg.Sockets.(*simtest.Host); ok {
		dial = host.DialContext
	}
	c, err := dial(t.Context(), "tcp", n.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = c.Close() })
	if err := c.SetDeadline(time.Now().Add(time.Minute)); err != nil {
		t.Fatal(err)
	}
	return c
}

// expectClosed verifies that the remote side closes c, and returns the data received before the
// close.
func expectClosed(t *testing.T, c net.Conn) string {
	t.Helper()
	sent, err := io.ReadAll(c)
	var timeout net.Error
	if errors.As(err, &timeout) && timeout.Timeout() {
		t.Error("the connection is still open")
	}
	return string(sent)
}

// TestCertificateVerification verifies that invalid certificates are rejected and a valid
// certificate is accepted.
func TestCertificateVerification(t *testing.T) {
	b := start(t, config("b"))
	register(t, b, StreamRPC)
	other := config("a")
	other.Secret = []byte("a guess")
	forged, forgedKey := (&operator{dir: t.TempDir()}).sign(t, "node", &x509.Certificate{Subject: pkix.Name{CommonName: authorityName}})
	for _, tc := range []struct {
		name      string
		presented []tls.Certificate
		reason    Reason
	}{
		{"cluster certificate", b.tls.Get().Certificates, ""},
		{"of another secret", network(t, other).tls.Get().Certificates, WrongSecret},
		{"none", nil, TLSFailed},
		{"cluster certificate without its key", []tls.Certificate{{
			Certificate: b.tls.Get().Certificates[0].Certificate, PrivateKey: network(t, config("a")).tls.Get().Certificates[0].PrivateKey,
		}}, TLSFailed},
		{"different authority with the same name", []tls.Certificate{{
			Certificate: [][]byte{forged.Raw}, PrivateKey: forgedKey,
		}}, WrongSecret},
	} {
		t.Run(tc.name, func(t *testing.T) {
			before := b.Stats().Rejected[tc.reason]
			c := tls.Client(connect(t, b), &tls.Config{InsecureSkipVerify: true, NextProtos: []string{protocol}, GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				if len(tc.presented) == 0 {
					return &tls.Certificate{}, nil
				}
				return &tc.presented[0], nil
			}})
			_, _ = c.Write(appendGreeting(nil, &greeting{subject: uint64(StreamRPC), id: "a"}))
			if tc.reason == "" {
				if a, err := readGreeting(c); err != nil || a.subject != uint64(statusOK) {
					t.Errorf("response: %v, %v", a, err)
				}
				return
			}
			if sent := expectClosed(t, c); sent != "" {
				t.Errorf("unauthenticated client received %q", sent)
			}
			awaitRejected(t, b, tc.reason, before+1)
		})
	}
	if got := b.Stats().Accepted; got != 1 {
		t.Errorf("accepted %d connections, want only the valid one", got)
	}
}

// wiretap proxies a connection and records the bytes sent by each side.
func wiretap(t *testing.T, to *Network) (addr string, sent func() (dialer, acceptor []byte)) {
	t.Helper()
	var out, back bytes.Buffer
	var finished sync.WaitGroup
	finished.Add(1)
	addr = impostor(t, func(c net.Conn) {
		defer finished.Done()
		through, err := net.Dial("tcp", to.Addr().String())
		if err != nil {
			t.Error(err)
			return
		}
		defer through.Close()
		var returning sync.WaitGroup
		returning.Go(func() { _, _ = io.Copy(io.MultiWriter(c, &back), through) })
		_, _ = io.Copy(io.MultiWriter(through, &out), c)
		_ = through.Close()
		returning.Wait()
	})
	return addr, func() ([]byte, []byte) {
		finished.Wait()
		return out.Bytes(), back.Bytes()
	}
}

// TestReplay replays a recorded successful handshake to each side and verifies that it fails.
func TestReplay(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	register(t, b, StreamRPC)
	addr, recorded := wiretap(t, b)
	c, err := a.Dial(t.Context(), addr, StreamRPC)
	if err != nil {
		t.Fatal(err)
	}
	_ = c.Close()
	fromDialer, fromAcceptor := recorded()

	again := connect(t, b)
	if _, err := again.Write(fromDialer); err != nil {
		t.Fatal(err)
	}
	expectClosed(t, again)
	awaitRejected(t, b, TLSFailed, 1)

	addr = impostor(t, func(c net.Conn) {
		_, _ = c.Write(fromAcceptor)
		_, _ = io.Copy(io.Discard, c)
	})
	if c, err := a.Dial(t.Context(), addr, StreamRPC); err == nil {
		_ = c.Close()
		t.Error("Dial accepted a replayed handshake")
	}
}

// TestImpostor verifies that the dialer detects a server without the cluster secret before
// revealing its own certificate, its ID or the requested stream.
func TestImpostor(t *testing.T) {
	a := start(t, config("a"))
	other := config("b")
	other.Secret = []byte("a guess")
	presented := network(t, other).tls.Get().Clone()
	presented.ClientAuth = tls.RequestClientCert
	addr := impostor(t, func(raw net.Conn) {
		c := tls.Server(raw, presented)
		if sent, err := io.ReadAll(c); err == nil || len(sent) > 0 || len(c.ConnectionState().PeerCertificates) > 0 {
			t.Errorf("impostor received %x, %v", sent, err)
		}
	})
	expectDialError(t, a, addr, StreamRPC, errSecret)
}

// TestOtherProtocols verifies that Dial returns a descriptive error when the server uses another
// protocol.
func TestOtherProtocols(t *testing.T) {
	a := start(t, config("a"))
	for greeting, want := range map[string]string{
		"220 mail.example ESMTP\r\n": "does not look like a TLS handshake",
	} {
		addr := impostor(t, func(c net.Conn) {
			_, _ = io.WriteString(c, greeting)
			_, _ = io.Copy(io.Discard, c)
		})
		if _, err := a.Dial(t.Context(), addr, StreamRPC); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("dial: %v, want %s", err, want)
		}
	}
}

// TestProtocolVersionMismatch verifies that both sides report a protocol version mismatch.
func TestProtocolVersionMismatch(t *testing.T) {
	const other = protocol + "0"
	var log bytes.Buffer
	cfg := config("b")
	cfg.Log = slog.New(slog.NewTextHandler(&log, nil))
	a, b := network(t, config("a")), start(t, cfg)
	a.tls.Get().NextProtos = []string{other}
	if _, err := a.Dial(t.Context(), b.Addr().String(), StreamRPC); err == nil || !strings.Contains(err.Error(), "no application protocol") {
		t.Errorf("dial: %v", err)
	}
	awaitRejected(t, b, TLSFailed, 1)
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	if !strings.Contains(log.String(), other) {
		t.Errorf("log:\n%s", &log)
	}
}

// clientHello is the start of a TLS handshake. It consists of the header of a 512-byte record,
// followed by the header of the 508-byte message in that record.
var clientHello = []byte{22, 3, 1, 2, 0, 1, 0, 1, 252}

// TestGarbage sends 10 MB of random bytes over a series of connections. It verifies that each
// connection is closed, memory usage does not grow, and a legitimate node can still connect.
func TestGarbage(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	echo(t, b, StreamRPC)
	garbage := make([]byte, 10<<20)
	_, _ = rand.NewChaCha8([32]byte{1}).Read(garbage)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	const connections = 20
	for i := range connections {
		c := connect(t, b)
		if i%2 == 1 { // Prefix the data with a valid TLS handshake header.
			if _, err := c.Write(clientHello); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := c.Write(garbage); err == nil && i%2 == 0 {
			t.Error("peer read all the garbage instead of closing the connection")
		}
		_ = c.Close()
		if _, err := exchange(t.Context(), a, b, StreamRPC, "text"); err != nil {
			t.Error(err)
		}
	}
	waittest.Until(t, "no handshake is left", func() bool { return b.Stats().Handshakes == 0 })
	if grown := heap() - before; grown > 1<<20 {
		t.Errorf("the heap has grown by %d bytes", grown)
	}
	rejected := b.Stats().Rejected
	// Allow more rejections than this test caused, because another test process that previously
	// used this port may still be dialing it.
	if n := rejected[Malformed] + rejected[TLSFailed]; n < connections {
		t.Errorf("%d of %d connections rejected as malformed: %v", n, connections, rejected)
	}
}

// TestStalledHandshakeTimesOut verifies that a client that sends no data or an incomplete handshake
// is disconnected at the deadline.
func TestStalledHandshakeTimesOut(t *testing.T) {
	simtest.Run(t, func(t *testing.T) {
		config := simulatedConfig()
		b := start(t, config("b"))
		for i, part := range [][]byte{nil, clientHello, clientHello[:4]} {
			c := connect(t, b)
			if _, err := c.Write(part); err != nil {
				t.Fatal(err)
			}
			if sent := expectClosed(t, c); sent != "" {
				t.Errorf("stalled client received %q", sent)
			}
			awaitRejected(t, b, Timeout, uint64(i+1))
		}
	})
}

// TestConcurrentHandshakeLimit verifies that connections beyond the handshake limit are closed
// immediately, and that new connections are accepted once earlier handshakes finish.
func TestConcurrentHandshakeLimit(t *testing.T) {
	a, b := start(t, config("a")), start(t, config("b"))
	echo(t, b, StreamRPC)
	conns := make([]net.Conn, maxHandshakes)
	for i := range conns {
		conns[i] = connect(t, b)
	}
	waittest.Until(t, "all handshake slots are in use", func() bool { return b.Stats().Handshakes == maxHandshakes })
	if sent := expectClosed(t, connect(t, b)); sent != "" {
		t.Errorf("connection over the limit received %q", sent)
	}
	awaitRejected(t, b, TooManyHandshakes, 1)
	for _, c := range conns {
		_ = c.Close()
	}
	awaitRejected(t, b, Broken, maxHandshakes)
	if _, err := exchange(t.Context(), a, b, StreamRPC, "text"); err != nil {
		t.Error(err)
	}
}

// TestCloseDuringHandshakes verifies that Close does not wait for stalled handshakes.
func TestCloseDuringHandshakes(t *testing.T) {
	b := start(t, config("b"))
	conns := make([]net.Conn, 50)
	for i := range conns {
		conns[i] = connect(t, b)
	}
	waittest.Until(t, "all are in their handshake", func() bool { return b.Stats().Handshakes == len(conns) })
	started := time.Now()
	if err := b.Close(); err != nil {
		t.Error(err)
	}
	if took := time.Since(started); took > config("b").HandshakeTimeout/2 {
		t.Errorf("close took %v", took)
	}
	for _, c := range conns {
		expectClosed(t, c)
	}
}
