package faults

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/server"
)

const (
	reopenRounds = 5
	reopenBatch  = 500
	// reopenSearch matches one entity in each batch.
	reopenSearch = "?limit=1&ql=search('item7',title)"
)

// reopener implements the reopen command. It fills a collection that has a search index with an
// older version. It then times the first start of the newer version on copies of that directory,
// and ordinary restarts after the conversions have finished.
type reopener struct {
	*harness.TestCluster
	from, to string
	entities int
}

func (r *reopener) Flags(f *pflag.FlagSet) {
	f.StringVar(&r.from, "from", "", "binary of the older version; --server is the newer one")
	f.IntVar(&r.entities, "entities", 1_000_000, "number of entities")
}

func (r *reopener) Prepare(ctx context.Context) (err error) {
	if r.from == "" {
		return errors.New("missing --from, the binary of the older version")
	}
	r.to = r.Binary
	if r.to == "" {
		r.to, err = server.Find(ctx, r.Scratch)
	}
	r.Binary = r.from
	// A new cluster with a secret waits a second at each start, which would hide any difference.
	r.Env = append(r.Env, "TRELLIS_CLUSTER_SECRET=")
	return err
}

func (r *reopener) Run(ctx context.Context) error {
	if err := r.fill(ctx); err != nil {
		return fmt.Errorf("fill the older version: %w", err)
	}
	dir := r.Cluster.DataDir(0)
	original := dir + ".original"
	if err := errors.Join(r.Cluster.Stop(0), os.Rename(dir, original)); err != nil {
		return err
	}
	r.Cluster.SetBinary(r.to)
	first, err := r.timeStarts(ctx, func() error {
		defer syscall.Sync() // The node's first syncs would otherwise wait for the copy.
		return errors.Join(os.RemoveAll(dir), os.CopyFS(dir, os.DirFS(original)))
	})
	if err != nil {
		return err
	}
	started := time.Now()
	if err := r.awaitConversions(ctx); err != nil {
		return err
	}
	converted := time.Since(started)
	ordinary, err := r.timeStarts(ctx, func() error { return nil })
	if err != nil {
		return err
	}
	fmt.Fprintf(r.Out, "first starts: %v\nordinary restarts: %v\n", first, ordinary)
	fmt.Fprintf(r.Out, "%d entities: the median first start takes %.2f times as long; the conversions took %s in the background\n",
		r.entities, first[reopenRounds/2].Seconds()/ordinary[reopenRounds/2].Seconds(), converted.Round(time.Second))
	_, err = r.CheckStopped(ctx)
	return err
}

func (r *reopener) fill(ctx context.Context) error {
	app := r.Application(0)
	if err := r.OperatorCall(http.MethodPut, app.Path("items", "_settings"), map[string]any{"search": []string{"title"}}, nil); err != nil {
		return err
	}
	batch := "[" + harness.NumberedJSON(`{"title":"A C# guide to item%[1]d","price":%[1]d,"kind":"book"}`, reopenBatch) + "]"
	return app.Each(ctx, r.entities/reopenBatch, func(ctx context.Context, _ *client.Caller, _ int) error {
		return harness.Send(ctx, app, http.MethodPost, "/items", batch, nil)
	})
}

// timeStarts returns the sorted times from the launch of the node until it has served a search and
// a write. It calls prepare while the node is stopped, and leaves the node running.
func (r *reopener) timeStarts(ctx context.Context, prepare func() error) (times []time.Duration, err error) {
	app := r.Application(0)
	for range reopenRounds {
		if err := errors.Join(r.Cluster.Stop(0), prepare()); err != nil {
			return nil, err
		}
		started := time.Now()
		if err := r.Start(ctx); err != nil {
			return nil, err
		}
		var page client.Page
		if err := harness.Send(ctx, app, http.MethodGet, "/items"+reopenSearch, "", &page); err != nil {
			return nil, err
		}
		if len(page.Entities) != 1 {
			return nil, errors.New("the search has found nothing")
		}
		if err := harness.Send(ctx, app, http.MethodPost, "/items", `{"title":"new"}`, nil); err != nil {
			return nil, err
		}
		times = append(times, time.Since(started).Round(time.Millisecond))
	}
	slices.Sort(times)
	return times, nil
}

// awaitConversions waits until a reindex of the collection has begun and finished.
func (r *reopener) awaitConversions(ctx context.Context) error {
	return client.Retry(ctx, time.Hour, func() error {
		var job struct{ Status string }
		if err := r.OperatorCall(http.MethodGet, r.Apps[0].Path("items", "_reindex"), nil, &job); err != nil {
			return err
		}
		if job.Status != "COMPLETE" {
			return fmt.Errorf("reindex is %s", job.Status)
		}
		return nil
	})
}
