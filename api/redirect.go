package api

import (
	"cmp"
	"context"
	"net"
	"strings"

	"github.com/valyala/fasthttp"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
)

// challengePrefix is the path under which an ACME server requests HTTP-01 challenges (RFC 8555).
const challengePrefix = "/.well-known/acme-challenge/"

// Redirects configures a plain HTTP port that redirects to HTTPS. Host names are in lowercase and
// have no port.
type Redirects struct {
	// Origin returns the HTTPS origin for a host name, or "" if the name is unknown. isSite reports
	// whether the name belongs to a site instead of the API.
	Origin func(host string) (origin string, isSite bool)
	// Challenge returns the response to an ACME challenge, or "" if the token is unknown.
	Challenge func(ctx context.Context, host, token string) (string, error)
}

// redirectConn is a connection to the port that redirects to HTTPS.
type redirectConn struct {
	net.Conn
	redirects *Redirects
}

// NetConn returns the wrapped connection, which [wire.CloseUnread] needs.
func (c redirectConn) NetConn() net.Conn { return c.Conn }

type redirectListener struct {
	net.Listener
	redirects *Redirects
}

// Accept implements [net.Listener].
func (l redirectListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return redirectConn{conn, l.redirects}, nil
}

// ServeRedirects serves ACME challenges, health checks and redirects to HTTPS on ln until
// [Server.Shutdown] is called. The connections count toward the API's limits.
func (s *Server) ServeRedirects(ln net.Listener, redirects Redirects) error {
	return s.serveListener(redirectListener{wire.LingerListener(socketListener{ln, s, nil}), &redirects})
}

// serveRedirect responds to a request on the port that redirects to HTTPS. It returns false for
// requests on other ports and for health checks, which the caller must handle.
func (s *Server) serveRedirect(fh *fasthttp.RequestCtx) bool {
	conn, ok := fh.Conn().(redirectConn)
	if !ok {
		return false
	}
	host := hostName(string(fh.Host()))
	target := string(fh.Request.Header.RequestURI())
	path, _, _ := strings.Cut(target, "?")
	origin, isSite := conn.redirects.Origin(host)
	isRead := fh.IsGet() || fh.IsHead()
	switch token, isChallenge := strings.CutPrefix(path, challengePrefix); {
	case isRead && !isSite && (path == "/status" || path == "/lb-status"):
		return false
	case isRead && isChallenge:
		ctx, cancel := context.WithTimeout(s.ctx, s.cfg.RequestTimeout)
		defer cancel()
		response, err := conn.redirects.Challenge(ctx, host, token)
		if response == "" {
			wire.Fail(fh, cmp.Or(err, error(fault.New(fault.NotFound, "unknown ACME challenge"))))
			break
		}
		fh.SetContentType("text/plain")
		fh.SetBodyString(response)
	case origin == "":
		wire.Fail(fh, fault.New(fault.NotFound, "unknown host name; this port only redirects the server's host names to HTTPS"))
	default:
		// Any other form of target could change the host of the location.
		if !strings.HasPrefix(target, "/") {
			target = "/"
		}
		fh.SetStatusCode(fasthttp.StatusPermanentRedirect)
		fh.Response.Header.Set("Location", origin+target)
	}
	// The body is never read and the framing is not validated, so the connection cannot be reused.
	wire.CloseUnread(fh)
	s.counts[min(fh.Response.StatusCode()/100, 5)].Add(1)
	return true
}

// hostName returns the value of a Host header in lowercase, without a port or a trailing dot.
func hostName(header string) string {
	if host, _, err := net.SplitHostPort(header); err == nil {
		header = host
	}
	return strings.ToLower(strings.TrimSuffix(header, "."))
}
