package wire

import (
	"bytes"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
)

// CheckBasicAuth records that the caller uses Basic authentication. It returns a ForbiddenOperation
// error for JSONP requests and for requests that may come from an untrusted origin. This prevents
// cross-site request forgery, because browsers attach cached Basic credentials automatically.
func (r *Request) CheckBasicAuth() error {
	r.basic = true
	if r.callback != "" {
		return fault.New(fault.ForbiddenOperation, "JSONP is not allowed with Basic authentication; use an access token")
	}
	// A tenant chooses the URL of the logo on this server's hosted pages.
	if r.isCrossOrigin() || (r.Header("Sec-Fetch-Dest") == "image" && !r.isAllowedOrigin()) {
		return fault.New(fault.ForbiddenOperation, "Basic authentication is not allowed from this origin; use an access token or add the origin to allowed-origins")
	}
	return nil
}

// MayBeForged reports whether a page of an untrusted origin sent a request with an unsafe method.
// The credentials that a browser adds by itself must not authorize such a request.
func (r *Request) MayBeForged() bool {
	return r.method != "GET" && !r.fh.IsOptions() && r.Header("Sec-Fetch-Site") != "same-origin" && r.isCrossOrigin()
}

// isCrossOrigin reports whether the request may come from a web page whose origin is neither this
// server nor an allowed origin. It relies on headers that only browsers send.
func (r *Request) isCrossOrigin() bool {
	if r.isAllowedOrigin() {
		return false
	}
	h := &r.fh.Request.Header
	if origin := h.Peek("Origin"); len(origin) > 0 && !r.isOwnOrigin(origin) {
		return true
	}
	site := string(h.Peek("Sec-Fetch-Site"))
	return site == "cross-site" || site == "same-site"
}

// isOwnOrigin reports whether origin is the origin of this server.
func (r *Request) isOwnOrigin(origin []byte) bool {
	return bytes.EqualFold(origin, r.appendOrigin(nil)) || bytes.EqualFold(origin, originOf([]byte(r.limits.BaseURL)))
}

// isAllowedOrigin reports whether the request's Origin header is listed in Limits.Origins.
func (r *Request) isAllowedOrigin() bool {
	return slices.Contains(r.limits.Origins, string(r.fh.Request.Header.Peek("Origin")))
}

// HasForeignOrigin reports whether the request comes from a web page that is not served by this
// server, by this machine or by an allowed origin. It returns false if there is no Origin header,
// except for cross-site JSONP, whose response the page can read.
func (r *Request) HasForeignOrigin() bool {
	origin := r.fh.Request.Header.Peek("Origin")
	if len(origin) == 0 && r.callback != "" && r.mayBeCrossSite() {
		origin = originOf(r.fh.Request.Header.Referer())
		if len(origin) == 0 {
			return true
		}
	}
	if len(origin) == 0 || slices.Contains(r.limits.Origins, string(origin)) || r.isOwnOrigin(origin) {
		return false
	}
	if string(origin) == "null" { // The referrer policy of the server's own pages hides their origin.
		return r.Header("Sec-Fetch-Site") != "same-origin"
	}
	u, err := url.Parse(string(origin))
	return err != nil || (!isLocalhost(u.Hostname()) && !net.ParseIP(u.Hostname()).IsLoopback())
}

// IsFromThisMachine reports whether the server is a loopback server, and the request shows no sign
// of a proxy, a tunnel or DNS rebinding. A page of any origin may still have sent it.
func (r *Request) IsFromThisMachine() bool {
	mayBeRemote := r.limits.MayBeRemote
	if mayBeRemote == nil || mayBeRemote(&r.fh.Request.Header) {
		return false
	}
	return r.Address().IsLoopback() && !IsRebindable(string(r.fh.Host()))
}

// IsLocal reports whether a program or a page on the machine of a loopback server has sent the
// request. The origin "null" is never local, because any page can create a frame with it.
func (r *Request) IsLocal() bool {
	return r.IsFromThisMachine() && string(r.fh.Request.Header.Peek("Origin")) != "null" && !r.HasForeignOrigin()
}

// mayBeCrossSite reports whether a browser may have sent the request for another site. Browsers
// omit Sec-Fetch-Site for an insecure URL such as http://0.0.0.0, which can still reach this
// machine.
func (r *Request) mayBeCrossSite() bool {
	site := r.Header("Sec-Fetch-Site")
	return site == "cross-site" || (site == "" && strings.HasPrefix(r.Header("User-Agent"), "Mozilla/"))
}

// IsRebindable reports whether a Host header contains a name that is resolved by DNS. The owner of
// such a name can point it at this machine, and so give a page the same origin as this server.
func IsRebindable(header string) bool {
	name := (&url.URL{Host: header}).Hostname()
	if name == "" || isLocalhost(name) {
		return false
	}
	_, err := netip.ParseAddr(name)
	return err != nil
}

// isLocalhost reports whether a name is reserved for the loopback address (RFC 6761, section 6.3).
func isLocalhost(name string) bool {
	name = strings.ToLower(strings.TrimSuffix(name, "."))
	return name == "localhost" || strings.HasSuffix(name, ".localhost")
}
