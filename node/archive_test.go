package node_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const archiveInterval = 20 * time.Millisecond

// initCompression writes and reads a segment. It must run outside a synctest bubble, because the
// first segment creates channels in a compressor that the whole process shares.
func initCompression() error {
	dir, err := os.MkdirTemp("", "segment")
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	log, segment := backup.Log{Store: backup.Dir(dir)}, &backup.Segment{Entries: []*raft.Log{{Index: 1}}}
	if err := os.MkdirAll(filepath.Join(dir, "log-"+log.Cluster.String(), "0", "first"), 0o700); err != nil {
		return err
	}
	if _, err = log.Append(context.Background(), "first", segment); err == nil {
		_, err = log.ReadSegment(context.Background(), "first", segment.Range())
	}
	return err
}

// faultyStore is a directory whose writes can be made to fail or hang.
type faultyStore struct {
	backup.Dir
	down, hung atomic.Bool
	attempts   atomic.Int64 // number of failed or hung writes
}

func (s *faultyStore) fault(ctx context.Context) error {
	switch {
	case s.hung.Load():
		s.attempts.Add(1)
		<-ctx.Done()
		return ctx.Err()
	case s.down.Load():
		s.attempts.Add(1)
		return errors.New("store is down")
	}
	return nil
}

func (s *faultyStore) Put(ctx context.Context, name string, data []byte) error {
	if err := s.fault(ctx); err != nil {
		return err
	}
	return s.Dir.Put(ctx, name, data)
}

func (s *faultyStore) Write(ctx context.Context, name string, expectedBytes int64, write func(io.Writer) error) error {
	if err := s.fault(ctx); err != nil {
		return err
	}
	return s.Dir.Write(ctx, name, expectedBytes, write)
}

// archiveTo configures a node with one application partition that archives its logs to store and
// truncates them eagerly.
func archiveTo(store backup.Store, cfg *node.Config) {
	cfg.Partitions = 1
	cfg.Archive = &node.ArchiveConfig{Store: store, Interval: archiveInterval, HoldBytes: 1 << 30}
	cfg.MarkerInterval, cfg.MarkerMaxAge, cfg.TrailingEntries = 50*time.Millisecond, 50*time.Millisecond, 1
	cfg.SpaceInterval, cfg.MinFreeBytes = archiveInterval, 1
}

// archivingNode is a standalone node whose logs are archived.
type archivingNode struct {
	*node.Node
	t     *testing.T
	dir   string
	store *faultyStore
	app   entity.AppID
}

// startArchiving starts a node with one application, and waits until its logs are archived.
func startArchiving(t *testing.T, change func(*node.Config)) *archivingNode {
	t.Helper()
	n := &archivingNode{t: t, dir: t.TempDir(), store: &faultyStore{Dir: backup.Dir(t.TempDir())}}
	n.start(change)
	n.app = newApp(t, n.Node, "acme")
	n.awaitArchived()
	// The status reports a timeline before the task has recorded it, and a restart at that point
	// can start a second timeline. Once a later write is archived, the record exists.
	n.write("initial")
	n.awaitArchived()
	return n
}

func (n *archivingNode) start(change func(*node.Config)) {
	n.t.Helper()
	cfg := testConfig(n.t, n.dir)
	archiveTo(n.store, &cfg)
	if change != nil {
		change(&cfg)
	}
	started, err := node.Start(n.t.Context(), cfg)
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { stop(n.t, started) })
	if err := started.RunTasks(nil); err != nil {
		n.t.Fatal(err)
	}
	n.Node = started
}

func (n *archivingNode) write(names ...string) {
	n.t.Helper()
	for _, name := range names {
		if out, err := n.Propose(n.t.Context(), n.app, create(name)); err != nil || out.Fault != nil {
			n.t.Fatalf("create %s: %v %v", name, err, out.Fault)
		}
	}
}

func (n *archivingNode) awaitArchived() {
	n.t.Helper()
	waittest.Until(n.t, "both partitions are archived", func() bool {
		list := n.Report().Archive
		return len(list) == 2 && !slices.ContainsFunc(list, func(s node.ArchiveStatus) bool { return s.Lag > 0 || s.Error != "" })
	})
}

// awaitMarker waits until Raft has tried to truncate the log of the application partition.
func awaitMarker(t *testing.T, n *node.Node) {
	t.Helper()
	applied := n.Partitions()[1].Applied
	waittest.Until(t, "the log has a new marker", func() bool { return n.Partitions()[1].Marker >= applied })
}

// archivedTimeline is a timeline of the application partition, with its entries.
type archivedTimeline struct {
	backup.Timeline
	entries []*raft.Log
}

// has reports whether the timeline's entries create the entity with the given name.
func (a *archivedTimeline) has(name string) bool {
	return slices.ContainsFunc(a.entries, func(e *raft.Log) bool { return strings.Contains(string(e.Data), fmt.Sprintf(`"name":%q`, name)) })
}

// readArchive reads the archive of the application partition. It fails the test unless there are
// want timelines, and each is a chain of consecutive entries.
func readArchive(t *testing.T, store backup.Store, cluster entity.ID, want int) []archivedTimeline {
	t.Helper()
	log := backup.Log{Store: store, Cluster: cluster, Partition: 1}
	timelines, err := log.Timelines(t.Context())
	if err != nil || len(timelines) != want {
		t.Fatalf("got timelines %+v and error %v, want %d timelines", timelines, err, want)
	}
	all := make([]archivedTimeline, want)
	for i, timeline := range timelines {
		if all[i].Timeline = timeline; timeline.Hash == (backup.Hash{}) {
			t.Errorf("timeline %s has no hash", timeline.Name)
		}
		ranges, err := log.Segments(t.Context(), timeline.Name)
		if err != nil {
			t.Fatal(err)
		}
		hashes := map[uint64]backup.Hash{timeline.Index: timeline.Hash}
		for _, r := range ranges {
			segment, err := log.ReadSegment(t.Context(), timeline.Name, r)
			if err != nil {
				t.Fatal(err)
			}
			if previous, ok := hashes[r.First-1]; !ok || previous != segment.Previous {
				t.Fatalf("segment %v does not continue timeline %s", r, timeline.Name)
			}
			for _, e := range segment.Entries {
				hashes[e.Index] = backup.HashEntry(e)
			}
			all[i].entries = append(all[i].entries, segment.Entries...)
		}
	}
	return all
}

func (n *archivingNode) archive(timelines int) []archivedTimeline {
	n.t.Helper()
	return readArchive(n.t, n.store, n.Cluster().ID, timelines)
}

func TestArchiveSurvivesAnOutageAndStaysIdle(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, nil)
		n.store.down.Store(true)
		n.write("a", "b", "c", "d")
		awaitMarker(t, n.Node)
		waittest.Until(t, "the status reports the outage", func() bool {
			s := n.Report().Archive[1]
			return s.Lag > 0 && strings.Contains(s.Error, "store is down")
		})
		applied, attempts := n.Partitions()[1].Applied, n.store.attempts.Load()
		waittest.Until(t, "uploads are retried", func() bool { return n.store.attempts.Load() > attempts+5 })
		if now := n.Partitions()[1].Applied; now != applied {
			t.Errorf("failed uploads advanced the log from index %d to %d", applied, now)
		}

		n.store.down.Store(false)
		n.awaitArchived()
		before := n.archive(1)[0]
		if !before.has("a") || !before.has("d") {
			t.Error("the writes during the outage are not archived")
		}
		time.Sleep(10 * archiveInterval) // An idle archiver has no event to wait for.
		if after := n.archive(1)[0]; len(after.entries) != len(before.entries) || n.Partitions()[1].Applied > applied+1 {
			t.Errorf("an idle partition grew from %d to %d archived entries, and from index %d to %d",
				len(before.entries), len(after.entries), applied, n.Partitions()[1].Applied)
		}
	})
}

func TestExceedingTheHoldLimitCausesAGap(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, func(cfg *node.Config) { cfg.Archive.HoldBytes = 32 << 10 })
		n.store.down.Store(true)
		lastGood := time.Now()
		n.write("a")
		firstLost := time.Now()
		large := create("large")
		large.Op.(command.CreateEntities).Items[0].JSON = fmt.Appendf(nil, `{"padding":%q}`, strings.Repeat("x", 64<<10))
		if out, err := n.Propose(t.Context(), n.app, large); err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
		exceeding := n.Partitions()[1].Applied
		n.write("b", "c")
		waittest.Until(t, "the log is truncated", func() bool { return n.FirstLogIndex(1) > exceeding })
		n.store.down.Store(false)
		n.awaitArchived()
		n.write("e")
		n.awaitArchived()
		all := n.archive(2)
		if since := all[1].GapSince; since.IsZero() || since.After(firstLost) || all[0].has("a") || !all[1].has("e") {
			t.Errorf("gap starts at %v, but the first lost write was between %v and %v", since, lastGood, firstLost)
		}
	})
}

func TestShutdownArchivesTheLogAndRollbackStartsATimeline(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		rarely := func(cfg *node.Config) { cfg.Archive.Interval = time.Hour }
		n := startArchiving(t, nil)
		stop(t, n.Node)
		copied := filepath.Join(t.TempDir(), "copy")
		if err := os.CopyFS(copied, os.DirFS(n.dir)); err != nil {
			t.Fatal(err)
		}
		n.start(rarely)
		waittest.Until(t, "the first upload is done", func() bool { return n.Report().Archive[1].Lag == 0 })
		n.write("original")
		stop(t, n.Node)
		if !n.archive(1)[0].has("original") {
			t.Fatal("the last write was not archived at shutdown")
		}
		n.start(nil) // The store is ahead of the task, but agrees with the log.
		n.awaitArchived()
		stop(t, n.Node)
		end := n.archive(1)[0]

		// Let the copy reuse all archived indexes before it archives, so that only a hash differs.
		rolledBack := time.Now()
		time.Sleep(time.Second)
		n.dir = copied
		n.start(func(cfg *node.Config) { cfg.Archive, cfg.TrailingEntries = nil, 1000 })
		for i := range len(end.entries) {
			n.write(fmt.Sprint("filler", i))
		}
		stop(t, n.Node)
		n.start(func(cfg *node.Config) { cfg.TrailingEntries = 1000 })
		n.awaitArchived()
		n.write("copy")
		n.awaitArchived()
		all := n.archive(2)
		if len(all[0].entries) != len(end.entries) || !all[1].has("copy") {
			t.Error("the two histories are not in separate timelines")
		}
		if all[1].GapSince.Before(rolledBack) {
			t.Errorf("gap starts at %v, before the copy started at %v", all[1].GapSince, rolledBack)
		}
	})
}

// TestBackupThatWasRolledBackIsNotABase rolls a node back to a copy that has all archived entries,
// so that the copy continues the timeline, but not all entries of the last backup.
func TestBackupThatWasRolledBackIsNotABase(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, nil)
		stop(t, n.Node)
		copied := filepath.Join(t.TempDir(), "copy")
		if err := os.CopyFS(copied, os.DirFS(n.dir)); err != nil {
			t.Fatal(err)
		}
		n.store.down.Store(true)
		n.start(nil)
		n.write("abandoned")
		schedule := backup.Schedule{Store: n.store.Dir, Keep: 2, EntryTime: n.EntryTime}
		// An older backup without an index keeps the timeline's snapshot from being deleted.
		if err := n.store.Dir.Put(t.Context(), "trellis-"+n.Cluster().ID.String()+"-19990101T000000Z.tar", nil); err != nil {
			t.Fatal(err)
		}
		stored, err := schedule.Run(t.Context(), n.Cluster().ID, n.Backup)
		if err != nil {
			t.Fatal(err)
		}
		base := func() string {
			t.Helper()
			archive, err := backup.OpenArchive(t.Context(), n.store, n.Cluster().ID, func(err error) { t.Error(err) })
			if err != nil {
				t.Fatal(err)
			}
			plan, err := archive.Plan(t.Context(), 1, time.Time{})
			if err != nil {
				t.Fatal(err)
			}
			return plan.Base.Name
		}
		if got := base(); got != stored.Name {
			t.Errorf("before the rollback, the base is %s, want %s", got, stored.Name)
		}
		stop(t, n.Node)

		n.dir = copied
		n.store.down.Store(false)
		n.start(nil)
		n.write("copy")
		n.awaitArchived()
		if !n.archive(1)[0].has("copy") || base() == stored.Name {
			t.Errorf("after the rollback, the base is %s, want the snapshot of the continued timeline", base())
		}
	})
}

func TestStoreOnTheSameDiskIsNotWrittenWhileSpaceIsLow(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		dir := t.TempDir()
		low := true
		guard := backup.SpaceGuard{Store: backup.Dir(filepath.Join(dir, "not", "created")), DataDir: dir, Low: func() bool { return low }}
		if guard.Check(t.Context()) == nil {
			t.Error("a store on the same file system is writable while space is low")
		}
		low = false
		r := guard.Reader(t.Context(), io.NopCloser(strings.NewReader("ab")))
		if _, err := r.Read(make([]byte, 1)); err != nil || guard.Check(t.Context()) != nil {
			t.Errorf("the store is not writable while space is available: %v", err)
		}
		low = true
		if _, err := r.Read(make([]byte, 1)); err == nil {
			t.Error("a copy continues after space has become low")
		}

		n := startArchiving(t, nil)
		free := n.DiskSpace().Free
		stop(t, n.Node)
		if free == math.MaxInt64 {
			t.Fatal("free space was not measured")
		}
		n.start(func(cfg *node.Config) { cfg.Archive.Store, cfg.MinFreeBytes = n.store.Dir, free/4*3 })
		waittest.Until(t, "free space is low", func() bool { return n.DiskSpace().Low() })
		n.write("a")
		waittest.Until(t, "the status reports the low space", func() bool { return strings.Contains(n.Report().Archive[1].Error, "min-free-mb") })
		if n.archive(1)[0].has("a") {
			t.Error("a segment was written while space was low")
		}
	})
}

// restartWithReserve restarts the node with a reserve of the given percentage of its free space.
func (n *archivingNode) restartWithReserve(percent uint64, change func(*node.ArchiveConfig)) {
	n.t.Helper()
	free := n.DiskSpace().Free
	stop(n.t, n.Node)
	n.start(func(cfg *node.Config) {
		cfg.MinFreeBytes = free / 100 * percent
		change(cfg.Archive)
	})
	waittest.Until(n.t, "free space is low", func() bool { return n.DiskSpace().Low() })
}

// writeLarge writes more than a stalled archive may keep while space is low.
func (n *archivingNode) writeLarge(prefix string) {
	n.t.Helper()
	for i := range 6 {
		name := fmt.Sprint(prefix, i)
		large := create(name)
		large.Op.(command.CreateEntities).Items[0].JSON = fmt.Appendf(nil, `{"name":%q,"padding":"%s"}`, name, strings.Repeat("x", 900<<10))
		if out, err := n.Propose(n.t.Context(), n.app, large); err != nil || out.Fault != nil {
			n.t.Fatal(err, out.Fault)
		}
	}
	n.write(prefix+"-a", prefix+"-b")
}

func TestLowSpaceDropsTheLogOnlyIfTheArchiveIsStalled(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, nil)
		n.restartWithReserve(75, func(cfg *node.ArchiveConfig) { cfg.Interval, cfg.StallTimeout = time.Hour, time.Hour })
		n.write("first")
		n.store.down.Store(true) // A short outage lets the held entries exceed the limit for stalled archives.
		first := n.Partitions()[1].Applied + 1
		n.writeLarge("kept")
		awaitMarker(t, n.Node)
		time.Sleep(5 * archiveInterval) // Keeping the log has no event to wait for.
		n.store.down.Store(false)
		waittest.Until(t, "the log is truncated", func() bool { return n.FirstLogIndex(1) > first })
		n.write("early")
		early := n.Partitions()[1].Applied
		n.write("b", "c", "d")
		waittest.Until(t, "a write is archived before the interval ends", func() bool { return n.Report().Archive[1].Index >= early })
		if all := n.archive(1)[0]; !all.has("kept0") || !all.has("early") {
			t.Error("the writes on a disk with little space are not archived")
		}

		n.restartWithReserve(75, func(cfg *node.ArchiveConfig) { cfg.StallTimeout = archiveInterval })
		n.awaitArchived()
		n.store.down.Store(true)
		first = n.Partitions()[1].Applied + 1
		n.writeLarge("lost")
		waittest.Until(t, "the stalled log is dropped", func() bool { return n.FirstLogIndex(1) > first })

		// The next timeline starts although free space is below the reserve.
		n.restartWithReserve(125, func(*node.ArchiveConfig) {})
		n.store.down.Store(false)
		n.awaitArchived()
		if all := n.archive(2); !n.DiskFull() || all[1].GapSince.IsZero() {
			t.Errorf("disk full: %t, gap since %v; want a full disk and a gap", n.DiskFull(), all[1].GapSince)
		}
	})
}

// TestArchivingKeepsTheDueTime checks that an upload does not store the leader's clock in the task.
// A later leader would archive nothing until its own clock has reached that time.
func TestArchivingKeepsTheDueTime(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, nil)
		read := func() entity.Task {
			view, err := n.LocalView(1)
			if err != nil {
				t.Fatal(err)
			}
			task, _, err := tables.Tasks.Get(view, tasks.PeriodicTaskID(entity.TaskArchiveLog))
			if err = errors.Join(err, view.Close()); err != nil {
				t.Fatal(err)
			}
			return task
		}
		before := read()
		n.write("a")
		waittest.Until(t, "the upload is recorded", func() bool { return read().Step > before.Step })
		if got := read().NotBefore; got != before.NotBefore {
			t.Errorf("due time changed from %d to %d", before.NotBefore, got)
		}
	})
}

func TestHungStoreBlocksNeitherWritesNorShutdown(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startArchiving(t, nil)
		n.store.hung.Store(true)
		n.write("a")
		waittest.Until(t, "an upload hangs", func() bool { return n.store.attempts.Load() > 0 })
		n.write("b", "c", "d")
		awaitMarker(t, n.Node)
		stop(t, n.Node)

		n.store.hung.Store(false)
		n.start(nil)
		n.awaitArchived()
		if timeline := n.archive(1)[0]; !timeline.has("a") || !timeline.has("d") {
			t.Error("the entries that were held across the restart are not archived")
		}
	})
}

// TestLeaderRequestsEntriesFromAnotherReplica makes one node drop its unarchived entries while the
// others hold them. That node then becomes the leader, and only it can write to the store.
func TestLeaderRequestsEntriesFromAnotherReplica(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		dir := backup.Dir(t.TempDir())
		stores := []*faultyStore{{Dir: dir}, {Dir: dir}, {Dir: dir}}
		c := newCluster(t, 3, func(i int, cfg *node.Config) {
			archiveTo(stores[i], cfg)
			if i == 2 {
				cfg.Archive.HoldBytes = 1
			}
		})
		stores[1].down.Store(true)
		stores[2].down.Store(true)
		c.start(3, 0, 1, 2)
		app := c.app(0, "acme")
		archivedBy := func(leader int) {
			t.Helper()
			waittest.Until(t, fmt.Sprintf("node %d has archived the partition", leader+1), func() bool {
				for i, n := range c.nodes {
					if i != leader && n.Leads(1) {
						to := raft.ServerID(c.nodes[leader].Partitions()[1].Server)
						_ = n.Raft(1).LeadershipTransferToServer(to, raft.ServerAddress(to)).Error() // The next poll retries.
					}
				}
				for _, s := range c.nodes[leader].Report().Archive {
					if s.Partition == 1 {
						return s.Lag == 0 && s.Error == ""
					}
				}
				return false
			})
		}
		archivedBy(0)
		c.write(0, app, "before")
		archivedBy(0)
		stores[0].down.Store(true)
		for i := range 10 {
			c.write(0, app, fmt.Sprint("held", i))
		}
		applied := c.nodes[0].Partitions()[1].Applied
		waittest.Until(t, "node 3 has dropped the entries", func() bool { return c.nodes[2].FirstLogIndex(1) >= applied })
		stores[2].down.Store(false)
		archivedBy(2)
		if timeline := readArchive(t, dir, c.nodes[0].Cluster().ID, 1)[0]; !timeline.has("held0") || !timeline.has("held9") {
			t.Error("the entries that only other replicas had are not archived")
		}
	})
}
