package wire

import (
	"crypto/tls"
	"net"
	"testing"

	"github.com/valyala/fasthttp"
)

// fixedListener returns the same connection from every call to Accept.
type fixedListener struct {
	net.Listener
	conn net.Conn
}

func (l fixedListener) Accept() (net.Conn, error) { return l.conn, nil }

// TestLingerListenerPreservesTLS verifies that a wrapped TLS connection is still recognized as TLS,
// because URLs and cookies depend on it.
func TestLingerListenerPreservesTLS(t *testing.T) {
	plain := &net.TCPConn{}
	for want, conn := range map[bool]net.Conn{false: plain, true: tls.Server(plain, nil)} {
		wrapped, err := LingerListener(fixedListener{conn: conn}).Accept()
		if err != nil {
			t.Fatal(err)
		}
		var fh fasthttp.RequestCtx
		fh.Init2(wrapped, nil, false)
		if got := fh.IsTLS(); got != want {
			t.Errorf("%T: IsTLS() = %v, want %v", conn, got, want)
		}
	}
}
