package node_test

import (
	"context"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// requestContext returns a context that requires reads to include all writes acknowledged before
// now, as the context of a new API request does.
func requestContext(ctx context.Context) context.Context {
	return entity.WithFreshness(ctx, entity.Freshness{Since: time.Now()})
}

// version returns the registry version that node i would use to authorize a request arriving now.
func (c *cluster) version(i int) entity.Version {
	c.t.Helper()
	v, err := c.nodes[i].Version(requestContext(c.t.Context()), entity.Management)
	if err != nil {
		c.t.Fatal(err)
	}
	return v
}

// revoke creates and then revokes a token through node i.
func (c *cluster) revoke(i int) {
	c.t.Helper()
	for _, op := range []command.Op{command.PutToken{Token: entity.Token{Kind: entity.PrincipalAdmin}}, command.RevokeToken{}} {
		if out, err := c.nodes[i].Propose(c.t.Context(), entity.Management, command.Command{Op: op}); err != nil || out.Fault != nil {
			c.t.Fatalf("%T through node %d: %v %v", op, i+1, err, out.Fault)
		}
	}
}

// TestRegistryChangesAreVisibleOnAllNodes verifies that every node observes an acknowledged
// registry change, even though nodes do not contact the leader for each request.
func TestRegistryChangesAreVisibleOnAllNodes(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.start(3, 0, 1, 2)
		app := c.app(0, "acme")

		for round := range testscale.Pick(15, 100) {
			through := round % 3
			var before [3]entity.Version
			for i := range before {
				before[i] = c.version(i)
			}
			c.revoke(through)
			for i := range before {
				if c.version(i) == before[i] {
					t.Fatalf("round %d: node %d did not observe the revocation made through node %d", round, i+1, through+1)
				}
			}
		}

		// Verify that each read causes at most one read index request. Allow a few extra requests,
		// because nodes also send them in the background.
		const reads = 600
		countRounds := func() (sum uint64) {
			for _, n := range c.nodes {
				sum += n.ReadIndexRounds()
			}
			return sum
		}
		before, startTime := countRounds(), time.Now()
		for i := range reads {
			n, ctx := c.nodes[i%3], requestContext(t.Context())
			for range 3 { // Simulate an API request, which looks up a token, an organization and an application.
				if _, err := n.Version(ctx, entity.Management); err != nil {
					t.Fatal(err)
				}
			}
			view, err := n.View(ctx, app)
			if err != nil {
				t.Fatal(err)
			}
			if err := view.Close(); err != nil {
				t.Error(err)
			}
		}
		background := uint64(time.Since(startTime)/(25*time.Millisecond)+1) * 3
		if rounds := countRounds() - before; rounds > reads+background {
			t.Errorf("got %d read index rounds for %d reads, with at most %d background rounds", rounds, reads, background)
		}

		// While one node is stopped, the leader cannot confirm that the node has seen a change to the
		// registry (the management application). The change must therefore not be acknowledged until
		// publishTimeout expires.
		c.stop(2)
		startTime = time.Now()
		c.revoke(0)
		if took := time.Since(startTime); took < replica.RecentAge {
			t.Errorf("change was acknowledged after %v, while an unresponsive node could still use its stale registry", took)
		}
	})
}
