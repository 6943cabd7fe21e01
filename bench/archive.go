package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"
	"github.com/spf13/pflag"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/cluster"
	"github.com/trellisdb/trellis/bench/internal/report"
	"github.com/trellisdb/trellis/bench/internal/server"
	"github.com/trellisdb/trellis/bench/internal/workload"
)

// heldLogMetric is the size of the log that a node retains only because it is not archived.
const heldLogMetric = "trellis_archive_held_bytes"

// archiveBench implements the archive command. It measures creates without archiving, with
// archiving, and with a store that hangs. Each measurement has a new cluster, because archiving
// continues after the load ends and would slow the next measurement.
type archiveBench struct {
	driver
	rounds   int
	logEvery time.Duration
	holdMB   int

	serverArgs []string // the values of --server-arg
	findings   []string // lines that are printed after the report
}

func (a *archiveBench) flags(f *pflag.FlagSet) {
	a.measureFlags(f, 22*time.Second, 2*time.Second, 64)
	f.IntVar(&a.rounds, "rounds", 6, "number of times each configuration is measured; a confidence interval requires at least 6")
	f.IntVar(&a.nodes, "nodes", 1, fmt.Sprintf("number of nodes, at most %d; clients are distributed across them", cluster.MaxNodes))
	f.DurationVar(&a.logEvery, "log-every", 10*time.Second, "backup-log-every of the nodes; --duration should be at least twice as long")
	f.IntVar(&a.holdMB, "hold-mb", 1024, "backup-log-hold-mb of the nodes; lower it to reach the limit while the store hangs")
}

func (a *archiveBench) prepare(context.Context) error {
	a.serverArgs = a.args
	return a.validate(atLeast("rounds", a.rounds, 1))
}

func (a *archiveBench) run(ctx context.Context) error {
	r := &report.Comparison{Head: a.head("against", "no backup-to", "rounds", a.rounds, "nodes", a.nodes,
		"backup-log-every", a.logEvery, "backup-log-hold-mb", a.holdMB)}
	type variant func(ctx context.Context, connections int) (report.Row, error)
	variants := []variant{a.measurePlain, a.measureArchiving, a.measureHanging}
	for round := range a.rounds {
		for _, connections := range a.connections {
			rows, err := rotate(round, variants, func(v variant) (report.Row, error) { return v(ctx, connections) })
			if err != nil {
				return fmt.Errorf("run round %d: %w", round+1, err)
			}
			r.Add(rows[1], rows[0])
			r.Add(rows[2], rows[0])
		}
	}
	if err := a.writeReport(r); err != nil {
		return err
	}
	fmt.Fprintln(a.out)
	slices.Sort(a.findings)
	for _, line := range a.findings {
		fmt.Fprintln(a.out, "-", line)
	}
	return nil
}

// replaceCluster deletes the current cluster and its store, and starts a cluster with the given
// additional arguments.
func (a *archiveBench) replaceCluster(ctx context.Context, args ...string) error {
	if err := errors.Join(a.cluster.KillAll(), os.RemoveAll(a.dir()), os.RemoveAll(a.storeDir())); err != nil {
		return err
	}
	a.args = slices.Concat(args, a.serverArgs)
	return a.recreateCluster(ctx)
}

// archiveArgs returns the arguments that make a node archive its logs to the given store.
func (a *archiveBench) archiveArgs(store string) []string {
	return []string{"--backup-to=" + store, "--backup-log-every=" + a.logEvery.String(), "--backup-log-hold-mb=" + strconv.Itoa(a.holdMB)}
}

// measureCreates measures the create workload on the current cluster.
func (a *archiveBench) measureCreates(ctx context.Context, name string, connections int) (report.Row, error) {
	set, err := workload.Prepare(ctx, a.application(0), workload.Config{Seed: a.seed, Entities: 2, PageSize: 1})
	if err != nil {
		return report.Row{}, err
	}
	m := measurement{name: name, plan: a.plan(connections), worker: workers(set, workload.Create, a.cluster.Addrs()...)}
	row, err := a.measureNodes(ctx, m, a.testCluster, a.allNodes())
	return row.Row, errors.Join(err, a.exitError())
}

func (a *archiveBench) measurePlain(ctx context.Context, connections int) (report.Row, error) {
	if err := a.replaceCluster(ctx); err != nil {
		return report.Row{}, err
	}
	return a.measureCreates(ctx, "create", connections)
}

// measureArchiving measures creates while the logs are archived to a directory. It then kills all
// nodes, restores the archive, and records the lost writes and the speed of the restore.
func (a *archiveBench) measureArchiving(ctx context.Context, connections int) (report.Row, error) {
	if err := a.replaceCluster(ctx, a.archiveArgs(a.storeDir())...); err != nil {
		return report.Row{}, err
	}
	if err := a.waitForTimelines(ctx, a.storedTimelines); err != nil {
		return report.Row{}, err
	}
	row, err := a.measureCreates(ctx, "create, archiving", connections)
	if err != nil {
		return row, err
	}
	created, err := countEntities(a.apps[0])
	if err = errors.Join(err, a.cluster.KillAll()); err != nil {
		return row, err
	}
	start := time.Now()
	node, err := a.restoreNode(ctx, a.binary, filepath.Join(a.dir(), "restored"), "--from", a.storeDir())
	if err != nil {
		return row, err
	}
	elapsed := time.Since(start)
	if err := errors.Join(node.Start(0), node.WaitReady(ctx, 0)); err != nil {
		return row, errors.Join(err, node.Close())
	}
	restored, err := countEntities(a.apps[0].At(node.Addr(0)))
	a.findings = append(a.findings, fmt.Sprintf("Restore: %.2f times as fast as the live writes (%d entities in %s). The kill lost %.1f s of writes.",
		float64(restored)/elapsed.Seconds()/row.Throughput, restored, elapsed.Round(10*time.Millisecond), float64(created-restored)/row.Throughput))
	return row, errors.Join(err, node.Close())
}

// countEntities returns the number of entities in an application.
func countEntities(app client.Target) (total int, err error) {
	conn := client.NewConn(app.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	counts, err := app.Counts(conn)
	for _, n := range counts {
		total += n
	}
	return total, err
}

// measureHanging measures creates while an object store, which worked at first, does not respond.
// It records the largest held log of any node.
func (a *archiveBench) measureHanging(ctx context.Context, connections int) (report.Row, error) {
	store, err := startHangingStore()
	if err != nil {
		return report.Row{}, err
	}
	defer store.close()
	a.env = []string{"TRELLIS_BACKUP_S3_ACCESS_KEY=bench", "TRELLIS_BACKUP_S3_SECRET_KEY=bench"}
	defer func() { a.env = nil }()
	if err := a.replaceCluster(ctx, append(a.archiveArgs("s3://"+hangingBucket),
		"--backup-s3-endpoint="+store.server.URL, "--backup-s3-region=us-east-1", "--backup-s3-path-style")...); err != nil {
		return report.Row{}, err
	}
	if err := a.waitForTimelines(ctx, store.keys); err != nil {
		return report.Row{}, err
	}
	store.hanging.Store(true)
	sampling, stop := context.WithCancel(ctx)
	peak := make(chan float64)
	go func() { peak <- a.peakHeldLog(sampling) }()
	row, err := a.measureCreates(ctx, "create, store hangs", connections)
	stop()
	held := <-peak
	if held < 0 {
		err = errors.Join(err, fmt.Errorf("no node reported the metric %s", heldLogMetric))
	}
	a.findings = append(a.findings, fmt.Sprintf("Hanging store: a node held at most %.0f of %d MiB of log, and %d requests hung.", held/(1<<20), a.holdMB, store.hung.Load()))
	return row, err
}

// peakHeldLog reads heldLogMetric from every node once per second until ctx is canceled. It returns
// the largest value, or -1 if no node reported one.
func (a *archiveBench) peakHeldLog(ctx context.Context) float64 {
	peak := -1.0
	for ok := true; ok; ok = client.Sleep(ctx, time.Second) == nil {
		for _, addr := range a.cluster.Addrs() {
			peak = max(peak, server.ReadMetric(addr, metricsPath, heldLogMetric, client.Basic(a.superuser, a.password)))
		}
	}
	return peak
}

const hangingBucket = "backups"

// hangingStore is an in-memory S3 server that can stop responding.
type hangingStore struct {
	server  *httptest.Server
	backend *s3mem.Backend
	hanging atomic.Bool
	hung    atomic.Int64  // number of requests that got no response
	closed  chan struct{} // releases the hung requests
}

func startHangingStore() (*hangingStore, error) {
	s := &hangingStore{backend: s3mem.New(), closed: make(chan struct{})}
	if err := s.backend.CreateBucket(hangingBucket); err != nil {
		return nil, fmt.Errorf("create bucket: %w", err)
	}
	handler := gofakes3.New(s.backend, gofakes3.WithoutVersioning()).Server()
	s.server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if s.hanging.Load() {
			s.hung.Add(1)
			<-s.closed
			panic(http.ErrAbortHandler)
		}
		handler.ServeHTTP(w, r)
	}))
	return s, nil
}

// keys returns the names of all objects.
func (s *hangingStore) keys() (keys []string, err error) {
	list, err := s.backend.ListBucket(hangingBucket, nil, gofakes3.ListBucketPage{})
	if err != nil {
		return nil, fmt.Errorf("list bucket: %w", err)
	}
	for _, object := range list.Contents {
		keys = append(keys, object.Key)
	}
	return keys, nil
}

func (s *hangingStore) close() {
	close(s.closed)
	s.server.Close()
}
