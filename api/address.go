package api

import (
	"net"
	"net/netip"
	"strings"

	"github.com/valyala/fasthttp"
)

// clientAddress returns the IP address of a request's client and reports whether the client uses
// TLS. It uses the headers set by trusted proxies, and otherwise the connection itself. If a
// trusted proxy reports the original host, clientAddress also sets that host on the request.
func (s *Server) clientAddress(fh *fasthttp.RequestCtx) (addr netip.Addr, secure bool) {
	h := &fh.Request.Header
	remote, ok := fh.RemoteAddr().(*net.TCPAddr)
	if !ok {
		return netip.Addr{}, fh.IsTLS() // in-memory listener used by tests
	}
	addr, secure = remote.AddrPort().Addr().Unmap(), fh.IsTLS()
	if len(s.cfg.TrustedProxies) == 0 || !s.trusted(addr) {
		return addr, secure
	}
	// Each proxy appends the address of its own caller to the list of hops. The client is therefore
	// the last hop that is not a trusted proxy. That hop also records the protocol and host that
	// the client used.
	hops := parseHops(h)
	for i := len(hops) - 1; i >= 0; i-- {
		hop := &hops[i]
		if hop.proto != "" {
			secure = strings.EqualFold(hop.proto, "https")
		}
		if validHost(hop.host) {
			h.SetHost(hop.host)
			fh.URI().SetHost(hop.host) // The URI was parsed with the old host, so update it as well.
		}
		if !hop.addr.IsValid() {
			break
		}
		addr = hop.addr
		if !s.trusted(addr) {
			break
		}
	}
	return addr, secure
}

func (s *Server) trusted(addr netip.Addr) bool {
	for _, p := range s.cfg.TrustedProxies {
		if p.Contains(addr) {
			return true
		}
	}
	return false
}
