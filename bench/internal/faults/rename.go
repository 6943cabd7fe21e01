package faults

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// renameCode is not idempotent, so that a repeated step is detected. It copies the counter that
// the clients increment into the result, so that a stale read could overwrite their writes.
const renameCode = `import { migration } from 'trellis'
export const renamePrice = migration({ collection: 'listings' }, (ctx, { price, ...listing }) =>
  ({ ...listing, amount: price, stats: { ...listing.stats, runs: listing.stats.runs + 1 } }))`

const (
	renameWriters = 6 // Half of the writers, one per node, update the same entity.
	renameKills   = 2
	renameDelay   = 20 * time.Millisecond
)

// renameWork renames a required property while clients update the entities. One deployment has both
// the data migration and the new schema.
type renameWork struct {
	client.Application
	testCluster *harness.TestCluster
	entities    int
	views       []atomic.Int32 // acknowledged increments of each entity
	// milestones schedules the kills by progress. A fixed interval could prevent all progress,
	// because a restarted node must first compile the JavaScript engine.
	milestones chan time.Time
}

// listingSettings returns settings whose schema requires the given property for the price.
func listingSettings(property string) json.RawMessage {
	return fmt.Appendf(nil, `{"schema":{"required":[%q],"additionalProperties":false,
		"properties":{%[1]q:{"type":"integer"},"name":{},"stats":{}}}}`, property)
}

func (w *renameWork) functions(node int) client.Functions {
	return w.testCluster.Functions(w.At(w.Nodes[node%len(w.Nodes)]))
}

func (w *renameWork) prepare(ctx context.Context) error {
	w.views = make([]atomic.Int32, w.entities)
	listings := workload.Entities{Collection: "listings", Append: func(dst []byte, n uint64) []byte {
		return fmt.Appendf(dst, `{"name":"l%d","price":%[1]d,"stats":{"views":0,"runs":0}}`, n)
	}}
	if err := listings.Fill(ctx, w.Application, w.entities, nil); err != nil {
		return err
	}
	q := w.Caller(0)
	if err := errors.Join(q.Call(ctx, "PUT", w.Path("listings", "_settings"), []byte(listingSettings("price")), "", nil), q.Close()); err != nil {
		return err
	}
	// Start the JavaScript engine on all nodes, so that the job does not measure that.
	for node := range w.Nodes {
		if err := w.functions(node).Deploy(ctx, `import { query } from 'trellis'; export const idle = query(() => 0)`, time.Minute); err != nil {
			return err
		}
	}
	return nil
}

func (w *renameWork) run(ctx context.Context) error {
	var finished atomic.Bool
	var writers sync.WaitGroup
	errs := make([]error, renameWriters)
	for number := range errs {
		writers.Go(func() { errs[number] = w.write(ctx, number, &finished) })
	}
	err := w.deploy(ctx)
	finished.Store(true)
	writers.Wait()
	return errors.Join(append(errs, err)...)
}

// deploy submits the deployment, and waits until it is active.
func (w *renameWork) deploy(ctx context.Context) error {
	d, err := client.Deployments(w.functions(0)).Submit(renameCode, map[string]any{"listings": listingSettings("amount")})
	if err != nil {
		return err
	}
	reported := time.Now()
	for node, kills := 0, 0; d.State == "building"; node++ {
		if kills < renameKills && d.Progress.Scanned > w.entities*(2*kills+1)/(2*renameKills+1) {
			w.milestones <- time.Now()
			kills++
		}
		if time.Since(reported) > 10*time.Second {
			reported = time.Now()
			fmt.Fprintf(w.testCluster.Out, "rename: %d entities migrated\n", d.Progress.Scanned)
		}
		if stopped := client.Sleep(ctx, 500*time.Millisecond); stopped != nil {
			return errors.Join(stopped, err)
		}
		var latest client.Deployment
		latest, err = client.Deployments(w.functions(node)).Get(d.ID)
		if err == nil { // The node may be down.
			d = latest
		}
	}
	if d.State != "active" {
		return fmt.Errorf("deployment failed: %s", d.Error)
	}
	return nil
}

func (w *renameWork) write(ctx context.Context, number int, finished *atomic.Bool) (err error) {
	q := w.Caller(number)
	for i := 0; err == nil && !finished.Load(); i++ {
		n, start := w.entities/2, time.Now()
		if number >= renameWriters/2 {
			n = rand.N(w.entities)
		}
		body := fmt.Appendf(nil, `{"operations":[{"method":"PUT","path":"/listings/l%d","add":{"stats.views":1}}]}`, n)
		if err = q.Call(ctx, "POST", w.Path("_batch"), body, fmt.Sprintf("view-%d-%d", number, i), nil); err == nil {
			w.views[n].Add(1)
			err = client.Sleep(ctx, min(time.Second, renameDelay+3*time.Since(start))) // Do not saturate a slow machine.
		}
	}
	return errors.Join(err, q.Close())
}

func (w *renameWork) verify(ctx context.Context) error {
	q := w.Caller(0)
	count := 0
	writes := 0
	err := q.Walk(ctx, "listings", 1000, func(raw json.RawMessage) error {
		var e struct {
			Name          string
			Price, Amount *int
			Stats         struct{ Views, Runs int32 }
		}
		if err := json.Unmarshal(raw, &e); err != nil {
			return err
		}
		isRenamed := e.Price == nil && e.Amount != nil && e.Name == fmt.Sprint("l", *e.Amount)
		if !isRenamed || e.Stats.Runs != 1 {
			return fmt.Errorf("entity was not migrated exactly once: %s", raw)
		}
		if want := w.views[*e.Amount].Load(); e.Stats.Views != want {
			return fmt.Errorf("entity must have %d views: %s", want, raw)
		}
		count++
		writes += int(e.Stats.Views)
		return nil
	})
	if err := errors.Join(err, q.Close()); err != nil {
		return err
	}
	fmt.Fprintf(w.testCluster.Out, "rename: checked %d entities and %d concurrent writes\n", count, writes)
	return checkCount(w.Target, "listings", count, w.entities)
}
