package main

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sync/atomic"
	"time"

	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/load"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// featureWorkloads lists the workloads in execution order. The writes come last, so that their
// background work is not attributed to reads.
var featureWorkloads = []string{"list", "total", "expand", "count", "sum", "sum-shared", "search", "search-shared", "function", "create", "fan-out"}

// featureBench implements the features command, which measures the requests of a typical
// application on Trellis and, optionally, on PocketBase.
type featureBench struct {
	driver
	pocketBase                    string // path of the binary
	entities, rounds, subscribers int
	workloads                     []string

	shop   *shop
	serial atomic.Int64 // number of the most recently created review or message
}

// shopBackend is a server that stores a [shop].
type shopBackend struct {
	name     string
	users    []client.Target // signed-in users
	userIDs  []string
	usage    func() []server.Usage
	path     func(collection string) string
	reads    func(q shopQuery) map[string][]byte                      // returns the request of each supported read workload
	totalKey string                                                   // name of the total in a list response
	listen   func(context.Context, client.Target) (*sseStream, error) // subscribes to the collection "messages"
}

func (b *featureBench) flags(f *pflag.FlagSet) {
	b.measureFlags(f, 1500*time.Millisecond, 300*time.Millisecond, 16)
	f.StringVar(&b.pocketBase, "pocketbase", "", "PocketBase binary to compare against (default: measure only Trellis)")
	f.IntVar(&b.entities, "entities", 100_000, "number of orders; there are a tenth as many products")
	f.IntVar(&b.rounds, "rounds", 3, "number of times each workload is measured on each server")
	f.IntVar(&b.subscribers, "subscribers", 100, "number of live queries in the fan-out workload")
	f.StringSliceVar(&b.workloads, "workloads", featureWorkloads, "workloads to run")
	f.Uint64Var(&b.operations, "operations", 0, "maximum number of requests in each measurement (default: no limit)")
}

func (b *featureBench) prepare(context.Context) error {
	for _, name := range b.workloads {
		if !slices.Contains(featureWorkloads, name) {
			return fmt.Errorf("invalid workload %q; must be one of %v", name, featureWorkloads)
		}
	}
	return b.validate(atLeast("entities", b.entities, shopUsers), atLeast("rounds", b.rounds, 1), atLeast("subscribers", b.subscribers, 1))
}

func (b *featureBench) run(ctx context.Context) error {
	b.shop = newShop(b.seed, b.entities)
	trellis, err := b.loadTrellis(ctx)
	if err != nil {
		return fmt.Errorf("load Trellis: %w", err)
	}
	backends := []*shopBackend{trellis}
	if b.pocketBase != "" {
		pocketBase, err := b.loadPocketBase(ctx)
		if err != nil {
			return fmt.Errorf("load PocketBase: %w", err)
		}
		backends = append(backends, pocketBase)
	}
	r := &report.Features{Title: "Application features", Peer: "PocketBase"}
	r.Head = b.head("orders", b.entities, "products", len(b.shop.products), "users", shopUsers, "rounds", b.rounds, "subscribers", b.subscribers)
	for _, name := range b.workloads {
		for _, connections := range b.connections {
			for round := range b.rounds {
				rows, err := rotate(round, backends, func(s *shopBackend) (report.Row, error) { return b.measureFeature(ctx, s, name, connections) })
				if err != nil {
					return fmt.Errorf("measure %s: %w", name, err)
				}
				r.AddRound(rows)
			}
		}
	}
	return b.writeReport(r)
}

// measureFeature measures a workload once. It returns an error if any response is wrong.
func (b *featureBench) measureFeature(ctx context.Context, s *shopBackend, name string, connections int) (report.Row, error) {
	var worker func(connection int) load.Worker
	switch name {
	case "create":
		worker = func(i int) load.Worker { return b.createWorker(s, i%shopUsers, "reviews", nil) }
	case "fan-out":
		f, err := newFanOut(ctx, s, b.subscribers)
		if err != nil {
			return report.Row{}, fmt.Errorf("subscribe on %s: %w", s.name, err)
		}
		defer f.close()
		worker = func(i int) load.Worker { return b.createWorker(s, i%shopUsers, "messages", f) }
	default:
		var requests [][]byte
		var expected []expectedValues
		for _, q := range b.shop.queries {
			requests, expected = append(requests, s.reads(q)[name]), append(expected, b.shop.expected(name, q, s.totalKey))
		}
		worker = func(connection int) load.Worker {
			i := connection * len(requests) / connections
			return workload.NewWorker(s.users[0].Addr, func() []byte {
				i = (i + 1) % len(requests)
				return requests[i]
			}, func(resp []byte) error { return expected[i].check(resp) })
		}
	}
	return b.measureStrictly(ctx, measurement{name: name, label: s.name, plan: b.plan(connections), worker: worker, usage: s.usage})
}

// createWorker returns a worker that creates entities as the given user. If f is not nil, an
// operation lasts until all subscribers have received the entity.
func (b *featureBench) createWorker(s *shopBackend, user int, collection string, f *fanOut) load.Worker {
	var number int64
	return workload.NewWorker(s.users[user].Addr, func() []byte {
		if number = b.serial.Add(1); f != nil {
			f.expect(number)
		}
		return s.users[user].Request(http.MethodPost, s.path(collection), reviewBody(s.userIDs[user], number, 5))
	}, func(resp []byte) error {
		if err := (expectedValues{"number": {float64(number)}}).check(resp); err != nil || f == nil {
			return err
		}
		return f.wait(number)
	})
}

func reviewBody(owner string, number int64, stars int) []byte {
	return fmt.Appendf(nil, `{"owner":%q,"number":%d,"stars":%d,"note":%q}`, owner, number, stars, shopNote)
}

// checkConstraints verifies that the server enforces the schema and the unique key of reviews.
func (s *shopBackend) checkConstraints() error {
	conn := client.NewConn(s.users[0].Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	for _, c := range []struct {
		kind          string
		stars, status int
	}{{"invalid", 6, http.StatusBadRequest}, {"valid", 5, http.StatusOK}, {"duplicate", 5, http.StatusBadRequest}} {
		status, body, err := conn.Do(s.users[0].Request(http.MethodPost, s.path("reviews"), reviewBody(s.userIDs[0], -1, c.stars)))
		if err != nil {
			return err
		}
		if status != c.status {
			return fmt.Errorf("%s review returned status %d, want %d: %s", c.kind, status, c.status, body)
		}
	}
	return nil
}
