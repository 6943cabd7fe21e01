package egress

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/http/httptrace"
	"sync"
)

// dialOwner is the request for which connections are being established. An http.Transport lets a
// dial and its handshake outlive the request, so a limit on concurrent requests alone does not
// limit the number of sockets.
type dialOwner struct {
	ctx    context.Context
	secure bool

	mu         sync.Mutex
	handshakes []func() bool // each keeps a connection from being closed when ctx is canceled
}

type dialOwnerKey struct{}

// ownDials returns a copy of req whose cancellation also ends its dials and handshakes.
func ownDials(req *http.Request) *http.Request {
	o := &dialOwner{ctx: req.Context(), secure: req.URL.Scheme == "https"}
	trace := &httptrace.ClientTrace{TLSHandshakeDone: func(tls.ConnectionState, error) {
		o.mu.Lock()
		defer o.mu.Unlock()
		for _, keep := range o.handshakes {
			keep()
		}
	}}
	return req.WithContext(httptrace.WithClientTrace(context.WithValue(req.Context(), dialOwnerKey{}, o), trace))
}

// dialForRequest returns a dial function that implements [ownDials].
func dialForRequest(dialer *net.Dialer) func(ctx context.Context, network, address string) (net.Conn, error) {
	return func(ctx context.Context, network, address string) (net.Conn, error) {
		o, ok := ctx.Value(dialOwnerKey{}).(*dialOwner)
		if !ok {
			return dialer.DialContext(ctx, network, address)
		}
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(o.ctx, cancel)()
		conn, err := dialer.DialContext(ctx, network, address)
		if err != nil {
			return conn, err
		}
		if o.secure {
			o.mu.Lock()
			defer o.mu.Unlock()
			o.handshakes = append(o.handshakes, context.AfterFunc(o.ctx, func() { _ = conn.Close() }))
		}
		return conn, nil
	}
}
