package functions

import (
	"context"
	"sync"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	applyShare      = 4                      // queued calls may use 1/applyShare of the apply time
	applyBurst      = 200 * time.Millisecond // idle time that an organization can save up
	commandOverhead = 50 * time.Microsecond  // charged for each command in addition to its work
)

// applyBudget limits the share of a partition's apply time that one organization's queued calls
// use. The cost of a call is known only after it has been applied, so an exhausted budget delays
// later calls.
type applyBudget struct {
	mu     sync.Mutex
	bucket fairshare.Bucket
}

func (b *applyBudget) charge(now time.Time, used time.Duration) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.bucket = b.bucket.Charged(now, applyShare*used)
}

// delay returns the time until more calls may start. It is not positive if they may start now.
func (b *applyBudget) delay(now time.Time) time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.bucket.Debt(now) - applyBurst
}

// budgetKey is the context key of the [applyBudget] of a queued call.
type budgetKey struct{}

// Meter returns a proposer that charges the commands of queued calls to their budget, including the
// commands that their requests to ctx.app cause.
func Meter(p cluster.Proposer) cluster.Proposer { return meteredProposer{p} }

type meteredProposer struct{ next cluster.Proposer }

// Propose implements [cluster.Proposer]. One work unit is about one nanosecond.
func (p meteredProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	out, err := p.next.Propose(ctx, app, cmd)
	if b, ok := ctx.Value(budgetKey{}).(*applyBudget); ok {
		b.charge(time.Now(), commandOverhead+time.Duration(out.Work))
	}
	return out, err
}
