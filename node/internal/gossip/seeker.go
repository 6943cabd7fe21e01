package gossip

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
)

// These constants bound the backoff between attempts to contact a gossip address that has no known
// live peer.
const (
	minSeekDelay = time.Second
	maxSeekDelay = 15 * time.Second
	// seekConcurrency is the number of addresses contacted concurrently. An attempt to reach a dead
	// host blocks for memberlist's full timeout.
	seekConcurrency = 8
	// seekWarnRounds is the number of failed attempts to contact an address after which the address
	// is logged as unreachable. The attempts take about half a minute, which gives the other nodes
	// time to start.
	seekWarnRounds = 5
)

// seeker repeatedly contacts the gossip addresses at which no live peer is known. This connects
// nodes that started separately, and reconnects the cluster after a network partition. As long as a
// live peer is known at every address, the seeker generates no network traffic.
type seeker struct {
	seeds []string
	known func() []string
	self  *roster
	join  func(at string) error // exchanges state with the node at the given address
	log   *slog.Logger

	resolved map[string][]netip.AddrPort // most recent resolution of each address
	// failedRounds counts the failed attempts to find a peer at each address.
	failedRounds map[string]int
}

// run contacts addresses that have no live peer until ctx is canceled.
func (s *seeker) run(ctx context.Context, afterRound func()) {
	retries := 0
	for {
		// Keep polling even if a live peer is known at every address, because s.known can return
		// new addresses at any time.
		delay := maxSeekDelay
		if missing := s.missing(); len(missing) > 0 {
			s.round(ctx, missing)
			delay = jitter(backoff.Delay(minSeekDelay, maxSeekDelay, retries))
			retries++
		} else {
			retries = 0
		}
		afterRound()
		select {
		case <-ctx.Done():
			return
		case <-time.After(delay):
			continue
		case <-s.self.peerLost:
		}
		// Enforce a minimum delay between rounds of join attempts, even if nodes join and leave
		// rapidly.
		retries = 0
		select {
		case <-ctx.Done():
			return
		case <-time.After(jitter(minSeekDelay)):
		}
	}
}

// jitter randomizes d by up to 12.5% in either direction, so that nodes that started together do
// not retry in lockstep.
func jitter(d time.Duration) time.Duration {
	return d - d/8 + rand.N(d/4)
}

// missing returns the addresses at which no live peer is known.
func (s *seeker) missing() []string {
	wanted := slices.Clone(s.seeds)
	if s.known != nil {
		wanted = append(wanted, s.known()...)
	}
	slices.Sort(wanted)
	wanted = slices.Compact(wanted)

	names, resolved := s.self.addresses()
	maps.DeleteFunc(s.resolved, func(address string, _ []netip.AddrPort) bool { return !slices.Contains(wanted, address) })
	missing := slices.DeleteFunc(wanted, func(address string) bool {
		return names[address] || allHavePeers(s.resolvedAddrs(address), resolved)
	})
	maps.DeleteFunc(s.failedRounds, func(address string, _ int) bool { return !slices.Contains(missing, address) })
	return missing
}

// resolvedAddrs returns the IP addresses for address without a DNS lookup. It parses an IP literal,
// and uses the most recent resolution for a host name.
func (s *seeker) resolvedAddrs(address string) []netip.AddrPort {
	if at, err := netip.ParseAddrPort(address); err == nil {
		return []netip.AddrPort{netip.AddrPortFrom(at.Addr().Unmap(), at.Port())}
	}
	return s.resolved[address]
}

// allHavePeers reports whether a live peer is known at every IP address that a host name resolved
// to. A single peer is not enough, because one name may resolve to several nodes on different sides
// of a network partition.
func allHavePeers(resolved []netip.AddrPort, taken map[netip.AddrPort]bool) bool {
	return len(resolved) > 0 && !slices.ContainsFunc(resolved, func(at netip.AddrPort) bool { return !taken[at] })
}

// round makes one join attempt for each address. It resolves host names again, because their IP
// addresses may have changed.
func (s *seeker) round(ctx context.Context, addresses []string) {
	var (
		wg       sync.WaitGroup
		slots    = make(chan struct{}, seekConcurrency)
		resolved = make([][]netip.AddrPort, len(addresses))
		errs     = make([]error, len(addresses))
	)
	for i, address := range addresses {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			resolved[i], errs[i] = s.joinAddress(ctx, address)
		})
	}
	wg.Wait()

	for i, address := range addresses {
		s.resolved[address] = resolved[i]
		s.failedRounds[address]++
		s.log.Debug("joined", "address", address, "err", errs[i])
		if s.failedRounds[address] == seekWarnRounds && ctx.Err() == nil {
			why := cmp.Or(errs[i], errors.New("no other node responded"))
			s.log.Warn("no peer found at gossip address; retrying", "address", address, "err", why)
		}
	}
}

// joinAddress resolves address and contacts each resulting IP address that has no known peer. It
// returns the resolved addresses.
func (s *seeker) joinAddress(ctx context.Context, address string) ([]netip.AddrPort, error) {
	host, port, err := splitHostPort(address)
	if err != nil {
		return nil, err
	}
	ips, err := resolveHost(ctx, host)
	if err != nil {
		return nil, err
	}
	_, taken := s.self.addresses()
	resolved := make([]netip.AddrPort, 0, len(ips))
	for _, ip := range ips {
		at := netip.AddrPortFrom(ip, port)
		resolved = append(resolved, at)
		if ctx.Err() == nil && !taken[at] {
			if e := s.join(at.String()); e != nil {
				err = e
			}
		}
	}
	return resolved, err
}
