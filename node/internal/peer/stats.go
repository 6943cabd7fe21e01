package peer

import (
	"errors"
	"net"
	"sync"
	"time"
)

// Reason identifies why an inbound connection was rejected.
type Reason string

// Reasons for rejecting a connection.
const (
	// WrongSecret means that one side rejected the other's certificate, usually because the cluster
	// secrets differ.
	WrongSecret  Reason = "wrong_secret"
	OtherCluster Reason = "other_cluster" // the dialer belongs to another cluster
	NoStream     Reason = "no_lane"       // the requested stream is not registered
	Busy         Reason = "busy"          // the stream's accept queue is full
	Malformed    Reason = "malformed"     // the received data is not a peer handshake
	Timeout      Reason = "timeout"       // the handshake timed out
	// TLSFailed means that the TLS handshake failed for one of three reasons: the certificate is
	// missing, it is not signed by the authority given in --cluster-ca, or the nodes use different
	// protocol versions.
	TLSFailed         Reason = "tls"
	TooManyHandshakes Reason = "crowded" // too many handshakes were in progress
	Broken            Reason = "broken"  // the connection was closed during the handshake
)

// Reasons returns all possible rejection reasons.
func Reasons() []Reason {
	return []Reason{WrongSecret, OtherCluster, NoStream, Busy, Malformed, Timeout, TLSFailed, TooManyHandshakes, Broken}
}

// Stats contains a network's connection statistics since Listen.
type Stats struct {
	Accepted uint64 // number of connections passed to a stream listener
	Dialed   uint64 // number of successful Dial calls
	// Rejected counts rejected inbound connections and has an entry for every Reason. WrongSecret
	// and TLSFailed indicate an unauthorized client or a misconfigured node. Busy indicates that a
	// stream's consumer is not keeping up. TooManyHandshakes indicates that the port is being
	// flooded.
	Rejected map[Reason]uint64
	// Expires is the expiration time of the node's operator-supplied certificate, or zero if there
	// is no such certificate.
	Expires time.Time
	// Handshakes is the number of inbound handshakes in progress.
	Handshakes int
}

// rejectionLogInterval is the minimum interval between log lines for the same rejection reason. It
// prevents an unauthenticated client from flooding the log.
const rejectionLogInterval = 10 * time.Second

// counts holds the counters reported by Stats. The zero value is ready to use.
type counts struct {
	mu struct {
		sync.Mutex
		accepted, dialed uint64
		rejected         map[Reason]uint64
		logged           map[Reason]time.Time
	}
}

func (c *counts) accept() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.accepted++
}

func (c *counts) dial() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.mu.dialed++
}

// reject counts a rejection. It returns the total for that reason and whether the rejection should
// be logged.
func (c *counts) reject(r Reason, now time.Time) (total uint64, shouldLog bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.mu.rejected == nil {
		c.mu.rejected = make(map[Reason]uint64)
		c.mu.logged = make(map[Reason]time.Time)
	}
	c.mu.rejected[r]++
	if last, ok := c.mu.logged[r]; !ok || now.Sub(last) >= rejectionLogInterval {
		c.mu.logged[r] = now
		shouldLog = true
	}
	return c.mu.rejected[r], shouldLog
}

// Stats returns a snapshot of the network's statistics.
func (n *Network) Stats() Stats {
	c, expires := &n.counts, expiryOf(n.tls.Get())
	c.mu.Lock()
	defer c.mu.Unlock()
	s := Stats{
		Accepted:   c.mu.accepted,
		Dialed:     c.mu.dialed,
		Rejected:   make(map[Reason]uint64),
		Expires:    expires,
		Handshakes: len(n.slots),
	}
	for _, r := range Reasons() {
		s.Rejected[r] = c.mu.rejected[r]
	}
	return s
}

// recordRejection counts a rejected connection and logs it, subject to rate limiting.
func (n *Network) recordRejection(raw net.Conn, r Reason, err error) {
	total, shouldLog := n.counts.reject(r, time.Now())
	switch r {
	case NoStream, Broken:
		return // Do not log these rejections, because node restarts and port probes cause them routinely.
	}
	if !shouldLog {
		return
	}
	args := []any{"reason", r, "remote", raw.RemoteAddr(), "total", total}
	var rejection *rejectionError
	if errors.As(err, &rejection) {
		args = append(args, "node", rejection.dialer.id, "cluster", rejection.dialer.cluster, "lane", StreamID(rejection.dialer.subject))
	} else if err != nil {
		args = append(args, "err", err)
	}
	n.cfg.Log.Warn("peer rejected", args...)
}
