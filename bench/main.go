// Command bench drives Trellis servers over HTTP and reports how fast they
// are, what that costs, and whether they keep their promises when faults strike.
//
//	go run ./bench run      the workloads, beside the limits of the machine
//	go run ./bench compare  two builds in turns, with how sure the difference is
//	go run ./bench query    shapes of queries by size, and what indexes cost
//	go run ./bench app      activities, feeds, counters and binary data beside entities and files
//	go run ./bench live     what writes cost while clients follow queries, and how soon these are told
//	go run ./bench attack   worst-case requests, and their effect on the nodes and on another tenant
//	go run ./bench soak     faults strike a cluster under load, every promise is checked
//	go run ./bench survive  the leader is killed during background work, whose end must be right
//	go run ./bench upgrade  an older version's cluster is upgraded under load, with data of every kind
//	go run ./bench planned  a cluster grows, shrinks and restarts under load: no request may fail
//	go run ./bench damage   a flipped byte or a torn tail must be noticed
//
// It speaks HTTP and imports nothing of the server. README.md beside it says
// how to read what it prints.
package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := root().ExecuteContext(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
		os.Exit(1)
	}
}

// command is what sets one command apart from the others: the servers it needs,
// and what it does with them.
type command struct {
	name, does string
	bed        bed
	job        func(*bed) job
}

// job is what a command does with the servers under test.
type job interface {
	flags(f *pflag.FlagSet)
	prepare(ctx context.Context) error // looks at the flags, and does what comes before the servers start
	run(ctx context.Context) error
}

// commands lists all but the limits, which run starts.
func commands() []command {
	drawn := uint64(time.Now().UnixNano())
	return []command{
		{"run", "Run the workloads and compare them with the limits of the machine",
			bed{nodes: 1, seed: 1, running: true}, func(b *bed) job { return &runner{meter: meter{bed: b}} }},
		{"compare", "Compare two builds by the same work in turns, with how sure the difference is",
			bed{nodes: 1, seed: 1}, func(b *bed) job { return &comparer{runner: runner{meter: meter{bed: b}}} }},
		{"query", "Measure shapes of queries by the size of the collection, and what indexes cost",
			bed{nodes: 1, seed: 1, running: true}, func(b *bed) job { return &queries{meter: meter{bed: b}} }},
		{"app", "Measure activities, feeds, counters and binary data beside entities and files",
			bed{nodes: 1, seed: 1}, func(b *bed) job { return &features{meter: meter{bed: b}} }},
		{"live", "Measure writes while clients follow the results of queries, and how soon these are told",
			bed{nodes: 1, seed: 1, running: true}, func(b *bed) job { return &live{meter: meter{bed: b}} }},
		{"attack", "Send worst-case requests, and check that the nodes and another tenant are unaffected",
			bed{nodes: 3, seed: 1}, func(b *bed) job { return &attack{bed: b} }},
		{"failover", "Let faults strike a cluster at given times, and measure how long clients wait",
			bed{nodes: 3, seed: 1, stricken: true}, func(b *bed) job { return &failover{runner: runner{meter: meter{bed: b}}} }},
		{"soak", "Let faults strike a cluster under load, and look whether it kept every promise",
			bed{nodes: 3, seed: drawn, stricken: true}, func(b *bed) job { return &soaker{bed: b} }},
		{"survive", "Kill the leader again and again during background work: is its end exactly right?",
			bed{nodes: 3, seed: drawn, stricken: true, wanted: 3}, func(b *bed) job { return &survive{bed: b} }},
		{"upgrade", "Upgrade the cluster of an older version node by node: is all of its data there?",
			bed{nodes: 3, seed: drawn, wanted: 3}, func(b *bed) job { return &upgrader{soaker: soaker{bed: b}} }},
		{"planned", "Grow, shrink, replace and restart the nodes of a cluster under load: no request may fail",
			bed{nodes: 5, seed: 1, growing: true, wanted: 3}, func(b *bed) job { return &plannedChanges{bed: b} }},
		{"damage", "Flip a byte or cut a tail in the data of a killed server: it must be noticed, never served",
			bed{nodes: 1, seed: drawn}, func(b *bed) job { return &damager{bed: b} }},
	}
}

// root makes the command tree.
func root() *cobra.Command {
	c := &cobra.Command{
		Use:           "bench",
		Short:         "Measure and torment Trellis servers over HTTP",
		SilenceUsage:  true,
		SilenceErrors: true,
	}
	for _, each := range commands() {
		c.AddCommand(each.cobra())
	}
	c.AddCommand(limitCommand(), attackerCommand())
	return c
}

// cobra makes the command: it prepares, opens the servers, does the job and
// closes them.
func (c command) cobra() *cobra.Command {
	b := &c.bed
	j := c.job(b)
	made := &cobra.Command{Use: c.name, Short: c.does, Args: cobra.NoArgs}
	made.RunE = func(*cobra.Command, []string) (err error) {
		ctx := made.Context()
		b.out = made.OutOrStdout()
		if err := b.makeScratch(); err != nil {
			return err
		}
		defer func() { err = errors.Join(err, b.close(err != nil)) }()
		if err := j.prepare(ctx); err != nil {
			return err
		}
		if err := b.open(ctx); err != nil {
			return err
		}
		return j.run(ctx)
	}
	b.flags(made.Flags())
	j.flags(made.Flags())
	return made
}
