package gossip

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"strconv"
	"time"
)

// resolveTimeout is the timeout for resolving a host name.
const resolveTimeout = 5 * time.Second

// splitHostPort parses a HOST:PORT address. The host may be a name. An IPv6 address with a zone is
// rejected, because memberlist can neither bind to it nor advertise it.
func splitHostPort(address string) (host string, port uint16, err error) {
	host, text, err := net.SplitHostPort(address)
	if err != nil {
		return "", 0, fmt.Errorf("gossip: parse address %q as HOST:PORT: %w", address, err)
	}
	number, err := strconv.ParseUint(text, 10, 16)
	if err != nil {
		return "", 0, fmt.Errorf("gossip: invalid port in address %q: %w", address, err)
	}
	if ip, err := netip.ParseAddr(host); err == nil && ip.Zone() != "" {
		return "", 0, fmt.Errorf("gossip: address %q must not contain an IPv6 zone", address)
	}
	return host, uint16(number), nil
}

// resolveHost returns the IP addresses of host, which may be a name or an IP literal.
func resolveHost(ctx context.Context, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip.Unmap()}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, fmt.Errorf("gossip: look up %q: %w", host, err)
	}
	for i, ip := range ips {
		ips[i] = ip.Unmap().WithZone("")
	}
	return ips, nil
}

// resolveBindAddr resolves the address to listen on. A zero ip means all local addresses.
func resolveBindAddr(ctx context.Context, bind string) (ip netip.Addr, port uint16, err error) {
	host, port, err := splitHostPort(bind)
	if err != nil {
		return netip.Addr{}, port, err
	}
	if host == "" {
		return netip.Addr{}, port, nil
	}
	ips, err := resolveHost(ctx, host)
	if err != nil {
		return netip.Addr{}, 0, err
	}
	if ips[0] == netip.IPv6Unspecified() {
		return netip.Addr{}, port, nil // Return the zero address, so that the listener accepts IPv4 as well as IPv6.
	}
	return ips[0], port, nil
}

// resolveAdvertiseAddr returns the address to advertise to other nodes, both as a string and in
// resolved form. It uses the listener's port unless the configured advertise address has a nonzero
// port.
func resolveAdvertiseAddr(ctx context.Context, advertise, bind string, listen netip.Addr, port uint16) (name string, at netip.AddrPort, err error) {
	from := advertise
	if from == "" {
		from = bind
	}
	host, wanted, err := splitHostPort(from)
	if err != nil {
		return "", netip.AddrPort{}, err
	}
	if advertise != "" && wanted != 0 {
		port = wanted
	}
	if ip, err := netip.ParseAddr(host); host == "" || (err == nil && ip.Unmap().IsUnspecified()) {
		return "", netip.AddrPort{}, fmt.Errorf("gossip: address %q is not reachable from other nodes; specify an address to advertise", from)
	}
	ips, err := resolveHost(ctx, host)
	if err != nil {
		return "", netip.AddrPort{}, err
	}
	return net.JoinHostPort(host, strconv.Itoa(int(port))), netip.AddrPortFrom(sameFamily(ips, listen), port), nil
}

// sameFamily returns the first of the given IP addresses that is in the listener's address family
// (IPv4 or IPv6), or the first address if there is no match. The family matters because an IPv4
// listener cannot use an IPv6 address.
func sameFamily(ips []netip.Addr, listen netip.Addr) netip.Addr {
	for _, ip := range ips {
		if listen.IsValid() && ip.Is4() == listen.Is4() {
			return ip
		}
	}
	return ips[0]
}
