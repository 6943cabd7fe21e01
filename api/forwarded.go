package api

import (
	"net/netip"
	"strings"

	"github.com/valyala/fasthttp"
)

// hop is the information that one proxy reports about its caller. Fields that the proxy omits are
// zero.
type hop struct {
	addr        netip.Addr
	proto, host string
}

// parseHops returns one hop for each proxy that a request passed through, in order.
//
// It reads X-Forwarded-For, X-Forwarded-Proto and X-Forwarded-Host, and uses the Forwarded header
// (RFC 7239) only if all three are absent. Most proxies set the X-Forwarded-* headers and pass a
// client's Forwarded header through unchanged, so Forwarded cannot be trusted if a request has both
// kinds. If a proxy overwrites X-Forwarded-Proto or X-Forwarded-Host instead of appending to it,
// that value applies to all hops.
func parseHops(h *fasthttp.RequestHeader) []hop {
	protos := splitHeader(h, "X-Forwarded-Proto")
	hosts := splitHeader(h, "X-Forwarded-Host")
	callers := splitHeader(h, "X-Forwarded-For")
	if len(callers)+len(protos)+len(hosts) == 0 {
		elements := splitQuoted(joinHeader(h, "Forwarded"), ',')
		hops := make([]hop, len(elements))
		for i, element := range elements {
			hops[i] = parseForwarded(element)
		}
		return hops
	}
	hops := make([]hop, max(len(callers), min(1, len(protos)+len(hosts))))
	for i := range hops {
		fromEnd := len(hops) - 1 - i
		if at := len(callers) - 1 - fromEnd; at >= 0 {
			hops[i].addr = parseNode(callers[at])
		}
		if len(protos) > 0 {
			hops[i].proto = protos[max(0, len(protos)-1-fromEnd)]
		}
		if len(hosts) > 0 {
			hops[i].host = hosts[max(0, len(hosts)-1-fromEnd)]
		}
	}
	return hops
}

// joinHeader returns all values of a repeatable header as one comma-separated list.
func joinHeader(h *fasthttp.RequestHeader, name string) string {
	var b strings.Builder
	for i, value := range h.PeekAll(name) {
		if i > 0 {
			b.WriteByte(',')
		}
		b.Write(value)
	}
	return b.String()
}

func splitHeader(h *fasthttp.RequestHeader, name string) []string {
	text := joinHeader(h, name)
	if strings.TrimSpace(text) == "" {
		return nil
	}
	list := strings.Split(text, ",")
	for i := range list {
		list[i] = strings.TrimSpace(list[i])
	}
	return list
}

// parseForwarded parses one element of a Forwarded header, such as
// for=192.0.2.1;proto=https;host="a.example:8443".
func parseForwarded(element string) (h hop) {
	for _, pair := range splitQuoted(element, ';') {
		name, value, _ := strings.Cut(pair, "=")
		value = unquote(strings.TrimSpace(value))
		switch strings.ToLower(strings.TrimSpace(name)) {
		case "for":
			h.addr = parseNode(value)
		case "proto":
			h.proto = value
		case "host":
			h.host = value
		}
	}
	return h
}

// parseNode parses an RFC 7239 node identifier, such as 192.0.2.1, 192.0.2.1:4711 or
// [2001:db8::1]:4711. It returns the zero Addr for "unknown" and for obfuscated identifiers.
func parseNode(text string) netip.Addr {
	if addr, err := netip.ParseAddr(strings.Trim(text, "[]")); err == nil {
		return addr.Unmap()
	}
	port, err := netip.ParseAddrPort(text)
	if err != nil {
		return netip.Addr{}
	}
	return port.Addr().Unmap()
}

// splitQuoted splits a string at each separator that is not inside double quotes. It returns nil
// for a blank string.
func splitQuoted(text string, at byte) (parts []string) {
	if strings.TrimSpace(text) == "" {
		return nil
	}
	quoted, from := false, 0
	for i := 0; i < len(text); i++ {
		switch c := text[i]; {
		case c == '"':
			quoted = !quoted
		case quoted && c == '\\':
			i++
		case !quoted && c == at:
			parts = append(parts, text[from:i])
			from = i + 1
		}
	}
	return append(parts, text[from:])
}

func unquote(text string) string {
	if len(text) < 2 || text[0] != '"' || text[len(text)-1] != '"' {
		return text
	}
	return strings.NewReplacer(`\\`, `\`, `\`, ``).Replace(text[1 : len(text)-1])
}

// validHost reports whether host is acceptable as the host part of a URL.
func validHost(host string) bool {
	if host == "" || len(host) > 255 {
		return false
	}
	for i := 0; i < len(host); i++ {
		c := host[i]
		if !((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || strings.IndexByte(".-_:[]", c) >= 0) {
			return false
		}
	}
	return true
}
