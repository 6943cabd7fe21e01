package egress

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"syscall"
)

// ErrForbidden is returned for a loopback, private or otherwise non-public address.
var ErrForbidden = errors.New("address is on this machine or a private network")

// Guard is a net.Dialer Control function that rejects non-public addresses. Use it when clients or
// tenants supply the host. It checks each resolved address immediately before connecting, so DNS
// rebinding cannot bypass it.
func Guard(_, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return fmt.Errorf("%w: cannot parse address", ErrForbidden)
	}
	if !isPublic(at.Addr()) {
		return ErrForbidden
	}
	return nil
}

// Exceptions lists the destinations to which [Guard] does not apply. An entry is either "true", for
// all, or a host and port as a URL spells them. Another name for the same address does not match.
type Exceptions []string

// ParseList implements setting.ListParser. A boolean entry replaces the entries before it.
func (e *Exceptions) ParseList(entries []string) error {
	*e = nil
	for _, entry := range entries {
		entry = strings.TrimSpace(entry)
		all, notBool := strconv.ParseBool(entry)
		host, port, _ := net.SplitHostPort(entry) // Both are empty if the entry is malformed.
		number, err := strconv.ParseUint(port, 10, 16)
		switch {
		case all:
			*e = Exceptions{"true"}
		case notBool == nil:
			*e = nil
		case err != nil || number == 0 || host == "" || strings.ContainsAny(host, "/*@ "):
			return fmt.Errorf("each entry must be host:port, true or false (got %q)", entry)
		default:
			*e = append(*e, entry)
		}
	}
	return nil
}

func (e Exceptions) allows(address string) bool {
	return slices.ContainsFunc(e, func(entry string) bool { return entry == "true" || strings.EqualFold(entry, address) })
}

var errNotLoopback = errors.New("address is not a loopback address")

// onlyLoopback is a net.Dialer Control function that rejects all addresses of other machines.
func onlyLoopback(_, address string, _ syscall.RawConn) error {
	at, err := netip.ParseAddrPort(address)
	if err != nil {
		return errNotLoopback
	}
	if !at.Addr().IsLoopback() {
		return errNotLoopback
	}
	return nil
}

// GuardHost returns ErrForbidden if Guard would reject every address of host, which may be a name
// or an IP literal. It accepts a name that cannot currently be resolved.
func GuardHost(ctx context.Context, host string) error {
	if at, err := netip.ParseAddr(host); err == nil {
		if !isPublic(at) {
			return ErrForbidden
		}
		return nil
	}
	all, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err == nil && !slices.ContainsFunc(all, isPublic) {
		return ErrForbidden
	}
	return nil
}

// specialRanges lists the special-purpose ranges (RFC 6890 and its successors) that package netip
// does not classify, and the addresses of cloud metadata services.
var specialRanges = prefixes(
	"0.0.0.0/8", "100.64.0.0/10", "192.0.0.0/24", "192.0.2.0/24", "192.88.99.0/24", "198.18.0.0/15",
	"198.51.100.0/24", "203.0.113.0/24", "240.0.0.0/4", "168.63.129.16/32",
	"::/96", "64:ff9b:1::/48", "100::/64", "2001::/23", "2001:db8::/32", "3fff::/20", "5f00::/16", "fec0::/10",
)

// ipv4EmbeddingRanges lists the IPv6 ranges that embed an IPv4 address, with the byte offset of
// that address.
var ipv4EmbeddingRanges = []struct {
	prefix netip.Prefix
	at     int
}{
	{netip.MustParsePrefix("64:ff9b::/96"), 12}, // NAT64
	{netip.MustParsePrefix("2002::/16"), 2},     // 6to4
}

func prefixes(cidrs ...string) []netip.Prefix {
	out := make([]netip.Prefix, len(cidrs))
	for i, text := range cidrs {
		out[i] = netip.MustParsePrefix(text)
	}
	return out
}

// isPublic reports whether a is a publicly routable address.
func isPublic(a netip.Addr) bool {
	a = a.WithZone("").Unmap()
	// IsGlobalUnicast excludes loopback, link-local, multicast and unspecified addresses.
	if !a.IsGlobalUnicast() || a.IsPrivate() {
		return false
	}
	for _, p := range specialRanges {
		if p.Contains(a) {
			return false
		}
	}
	for _, e := range ipv4EmbeddingRanges {
		if e.prefix.Contains(a) {
			b := a.As16()
			return isPublic(netip.AddrFrom4([4]byte(b[e.at : e.at+4])))
		}
	}
	return true
}

// ParseURL parses the URL of a service. The URL must use https, have a host, and contain no
// IPv6 zone, user information or fragment. Errors never include any part of the URL.
func ParseURL(text string) (*url.URL, error) {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Hostname() == "" || u.Opaque != "":
		return nil, fmt.Errorf("invalid URL")
	case u.Scheme != "https":
		return nil, fmt.Errorf("URL must use https (got scheme %.40q)", u.Scheme)
	case strings.Contains(u.Host, "%"): // A zone can end like an allowed host name.
		return nil, fmt.Errorf("URL must not contain an IPv6 zone")
	case u.User != nil:
		return nil, fmt.Errorf("URL must not contain user information")
	case u.Fragment != "":
		return nil, fmt.Errorf("URL must not contain a fragment")
	}
	return u, nil
}
