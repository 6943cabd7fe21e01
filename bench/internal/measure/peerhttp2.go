package measure

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/report"
)

// tlsTickets is small and fixed, because the cost of a protocol does not depend on the data's size.
const tlsTickets = 1000

// openHTTP2 returns a user's requests over HTTP/2, and over HTTP/1.1 with TLS. They go to a second
// server, because a server's port is either encrypted or not.
func (b *peerBench) openHTTP2(ctx context.Context) (map[string]peerWorkload, error) {
	args, err := b.tlsArguments()
	if err != nil {
		return nil, err
	}
	secure := peerBench{entities: tlsTickets}
	secure.table = report.Report{Head: b.head()} // The report omits this server's notes.
	secure.TestCluster, err = b.StartSibling(ctx, "tls", func(c *harness.TestCluster) { c.TLS, c.Args = true, slices.Concat(c.Args, args) })
	if err != nil {
		return nil, err
	}
	h, err := secure.loadHelpdesk(ctx)
	if err != nil {
		return nil, err
	}
	overBoth := func(requests peerRequests) peerWorkload {
		w := peerWorkload{trellis: requests, server: &peerServer{addr: client.HTTP2Addr(h.user.Addr), usage: secure.FirstNodeUsage}}
		if b.against == "" {
			w.peers = []peerSide{{peerServer: peerServer{"HTTP/1.1 with TLS", h.user.Addr, secure.FirstNodeUsage}, requests: requests}}
		}
		return w
	}
	return map[string]peerWorkload{
		"http2-get": overBoth(func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			n := h.randomTicket(rng)
			return h.user.Request(http.MethodGet, h.user.Path("tickets", h.stored[n].UUID), nil), expectedValues{"number": {float64(n)}}
		}),
		"http2-page": overBoth(constantRequests(queryRequest(h.user, "tickets", latestTickets, fmt.Sprint("limit=", issuePage)), h.latestPage())),
	}, nil
}
