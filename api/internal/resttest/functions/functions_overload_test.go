package functions_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// gate calls a function before each command is proposed, and fails the proposal if it fails.
type gate struct {
	cluster.Proposer
	before func(context.Context, command.Command) error
}

func (g gate) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if err := g.before(ctx, cmd); err != nil {
		return command.Outcome{}, err
	}
	return g.Proposer.Propose(ctx, app, cmd)
}

func newGatedShop(t *testing.T, memory int64, code string, before func(context.Context, command.Command) error, configure ...func(*server.Config)) *resttest.Shop {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Direct: true, Config: func(c *server.Config) {
		c.MemoryBytes = memory
		c.Proposer = func(p cluster.Proposer) cluster.Proposer { return gate{p, before} }
		for _, edit := range configure {
			edit(c)
		}
	}}))
	s.Deploy(code)
	return s
}

func TestClusterOverloadIsNotAttributedToTheTenant(t *testing.T) {
	s := newGatedShop(t, 64<<20, resttest.Evaluators, func(_ context.Context, cmd command.Command) error {
		if _, ok := cmd.Op.(command.Commit); ok {
			return fault.New(fault.Overloaded, "the write queue is full")
		}
		return nil
	})
	if a := s.Fails("503 overloaded", "write queue", s.Eval("write", `await c('things').create({})`)); a.Header.Get(wire.RunHeader) != "" {
		t.Error("the cluster's overload does not count as a server error")
	}
	if a := s.Fails(resttest.FunctionFailed, "memory", s.Eval("read", `new Uint8Array(40 << 20)`)); a.Header.Get(wire.RunHeader) == "" {
		t.Error("the tenant's failure counts as a server error")
	}
}

// costlyWrites reports an hour of work for each write of the REST API.
type costlyWrites struct{ cluster.Proposer }

func (p costlyWrites) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	out, err := p.Proposer.Propose(ctx, app, cmd)
	switch cmd.Op.(type) {
	case command.Commit, command.ChangeCall: // These schedule and complete calls.
	default:
		out.Work = 3600e9
	}
	return out, err
}

func TestWritesOfScheduledActionsAreCharged(t *testing.T) {
	s := newQueueShop(t, "export const act = action(run);", func(c *server.Config) {
		c.Proposer = func(p cluster.Proposer) cluster.Proposer { return costlyWrites{p} }
	})
	s.OK(s.Eval("write", `await ctx.schedule(act, "await ctx.app.collection('things').create({n: 1})")`))
	s.WaitForQueue(0)
	s.OK(s.Eval("write", `await ctx.schedule(note, {name: 'delayed'})`))
	waittest.Until(t, "the next call is delayed", func() bool {
		if len(s.Queued("")) == 0 {
			t.Fatal("the write was not charged")
		}
		return shopMetric(s, "trellis_functions_queue_throttled_total") > 0
	})
}

func TestActionsThatWaitForTheClusterHoldNoCPUSlot(t *testing.T) {
	var waiting atomic.Int64
	proceed := make(chan struct{})
	s := newGatedShop(t, 4<<30, resttest.Actor, func(_ context.Context, cmd command.Command) error {
		if _, ok := cmd.Op.(command.QueueCalls); ok {
			waiting.Add(1)
			<-proceed
		}
		return nil
	})
	var wg sync.WaitGroup
	defer wg.Wait()
	defer close(proceed)
	slots := 2 * max(2, fairshare.NumCPU)
	for range slots {
		wg.Go(func() { _, _ = s.Try(s.Eval("act", `await ctx.schedule(write, '')`)) })
	}
	waittest.Until(t, "the actions to propose", func() bool { return waiting.Load() >= int64(slots) })
	s.Returns("1", s.Eval("read", "return 1"))
}

func TestParsedWritesOfMutationsAreCharged(t *testing.T) {
	if testing.Short() {
		t.Skip("runs mutations that exhaust their memory")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		const writes = 20
		var s *resttest.Shop
		var committing atomic.Int64
		s = resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.MemoryBytes = 80 << 20
			c.Proposer = func(p cluster.Proposer) cluster.Proposer {
				return gate{p, func(_ context.Context, cmd command.Command) error {
					if _, ok := cmd.Op.(command.Commit); !ok {
						return nil
					}
					committing.Store(int64(shopMetric(s, memoryGauge)))
					return fault.New(fault.Overloaded, "the write queue is full")
				}}
			}
		}}))
		s.Deploy(resttest.Evaluators)
		s.Fails("503 overloaded", "write queue", s.Eval("write", fmt.Sprintf(`let sums = {}
			for (let i = 0; i < 100; i++) sums['n' + i] = 1
			for (let i = 0; i < 15; i++) sums = {a: sums}
			for (let i = 0; i < %d; i++) await c('things').add('a', sums)`, writes)))
		// Each increment has 16 names, whose string headers alone take 256 bytes.
		if got, want := committing.Load()-int64(shopMetric(s, memoryGauge)), int64(writes*100*256); got < want {
			t.Errorf("the increments reserved %d bytes during the commit, want at least %d", got, want)
		}

		// The body has less than 2 MB, but its 300,000 properties exceed the budget.
		s.Fails(resttest.FunctionFailed, "memory", s.Eval("write", `const part = {}
			for (let i = 0; i < 10; i++) part[i] = 0
			await c('things').create({list: Array(30000).fill(part)})`))
	})
}
