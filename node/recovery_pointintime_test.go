package node_test

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/command/commandtest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// archiveCommands starts a timeline after the first command, and archives each of the other
// commands in its own segment. Entry i is appended i times 10 seconds after start.
func archiveCommands(t *testing.T, l backup.Log, start time.Time, cmds ...command.Command) {
	t.Helper()
	store := storagetest.Open(t, storagetest.NewDisk())
	entry := func(i int) []*raft.Log {
		data := commandtest.EntryAt(cmp.Or(cmds[i-1].Protocol, protocol.Newest), cmds[i-1])
		return []*raft.Log{{Index: uint64(i), Term: 1, AppendedAt: start.Add(time.Duration(i) * 10 * time.Second), Data: data}}
	}
	r, err := raftfsm.OpenReplayer(store.State(), l.Partition)
	must(t, err)
	defer r.Close()
	must(t, r.Apply(entry(1)))
	spool, err := store.State().Spool(t.Context(), l.Partition, store.FS().PathJoin(store.SpoolDir(), "test"))
	must(t, err)
	snapshot, err := spool.Open()
	must(t, err)
	timeline, err := l.StartTimeline(t.Context(), snapshot, 0, time.Time{}, nil)
	must(t, errors.Join(err, snapshot.Close()))
	for i := 2; i <= len(cmds); i++ {
		_, err := l.Append(t.Context(), timeline.Name, &backup.Segment{Protocol: protocol.Newest, Entries: entry(i)})
		must(t, err)
	}
}

func createItem(app entity.AppID) command.Command {
	return command.Command{App: app, Time: 1000, Op: command.CreateEntities{
		Rules: command.Rules{Collection: "items", Type: "item"}, Items: []command.NewEntity{{ID: entity.NewID(), JSON: []byte(`{}`)}},
	}}
}

// newArchive returns the directory and the archive of a cluster whose system partition has only the
// application entity.FirstApp. Its other partition also has data of the next application, and has
// purged the one after that.
func newArchive(t *testing.T, start time.Time) (string, *backup.Archive) {
	dir, cluster := t.TempDir(), entity.NewID()
	archiveCommands(t, backup.Log{Store: backup.Dir(dir), Cluster: cluster}, start,
		command.Command{App: entity.Management, Time: 1000, Op: command.InitCluster{Cluster: entity.Cluster{ID: cluster, Partitions: 1}}},
		command.Command{App: entity.Management, Time: 1000, Op: command.CreateOrganization{
			Name: "acme", Organization: command.NewEntity{ID: entity.NewID(), JSON: []byte(`{"name":"acme"}`)},
			Owner:       &command.NewEntity{ID: entity.NewID(), JSON: []byte(`{"username":"ada","email":"ada@example.test"}`)},
			Application: &command.NewApplication{ID: entity.NewID(), Name: "shop", Partition: 1},
		}})
	archiveCommands(t, backup.Log{Store: backup.Dir(dir), Cluster: cluster, Partition: 1}, start,
		createItem(entity.FirstApp), createItem(entity.FirstApp), createItem(entity.FirstApp+1), createItem(entity.FirstApp),
		command.Command{App: entity.FirstApp + 2, Op: command.PurgeApplication{}})
	a, err := backup.OpenArchive(t.Context(), backup.Dir(dir), cluster, func(err error) { t.Error(err) })
	must(t, err)
	return dir, a
}

// wantState checks the number of items of each of the first two applications, and the next
// application number. Zero means that the application has no data.
func wantState(t *testing.T, dir string, items [2]uint64, next entity.AppID) {
	t.Helper()
	store, err := storage.Open(config(dir).Storage)
	must(t, err)
	system, view := store.State().View(entity.System), store.State().View(1)
	defer func() { must(t, errors.Join(system.Close(), view.Close(), store.Close())) }()
	for i, want := range items {
		if c, _, err := storage.ReadCollection(view, entity.FirstApp+entity.AppID(i), "items"); err != nil || c.Count != want {
			t.Errorf("application %d has %d items, want %d; error %v", i, c.Count, want, err)
		}
	}
	if got, _, err := system.Get(nil, tables.NextApp.Key(entity.System)); err != nil || !slices.Equal(got, []byte{byte(next)}) {
		t.Errorf("next application number is %v, want %d; error %v", got, next, err)
	}
	if _, paused, err := system.Get(nil, tables.Paused.Key(entity.System)); err != nil || !paused {
		t.Errorf("cluster is not paused; error %v", err)
	}
}

func TestRestoreAndRecoverDeleteApplicationsWithoutRoute(t *testing.T) {
	t.Parallel()
	_, a := newArchive(t, time.Now())
	dir := filepath.Join(t.TempDir(), "restored")
	done, err := recovery.RestoreArchive(t.Context(), config(dir), a, time.Time{}, func(recovery.Loaded) {})
	must(t, err)
	if want := []raftfsm.Orphan{{Partition: 1, App: entity.FirstApp + 1}}; !slices.Equal(done.Orphans, want) {
		t.Errorf("restore deleted %v, want %v", done.Orphans, want)
	}
	wantState(t, dir, [2]uint64{3, 0}, entity.FirstApp+3)
}

func TestRestoreFromCorruptSegmentLeavesNoDirectory(t *testing.T) {
	t.Parallel()
	start := time.Now()
	store, a := newArchive(t, start)
	segments, err := filepath.Glob(filepath.Join(store, "log-*", "1", "*", "*3.log"))
	must(t, err)
	must(t, os.Truncate(segments[0], 100))
	dir, valid := filepath.Join(t.TempDir(), "restored"), start.Add(20*time.Second)
	_, err = recovery.RestoreArchive(t.Context(), config(dir), a, time.Time{}, func(recovery.Loaded) {})
	if err == nil || !strings.Contains(err.Error(), filepath.Base(segments[0])) || !strings.Contains(err.Error(), backup.FormatTime(valid)) {
		t.Errorf("got error %v, want the segment's name and the last valid time", err)
	}
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) {
		t.Fatalf("failed restore left a directory; error %v", err)
	}
	_, err = recovery.RestoreArchive(t.Context(), config(dir), a, valid, func(recovery.Loaded) {})
	must(t, err)
	wantState(t, dir, [2]uint64{2, 0}, entity.FirstApp+1)
}

func TestRestoreIntoMountedVolume(t *testing.T) {
	t.Parallel()
	start, dir := time.Now(), t.TempDir()
	store, a := newArchive(t, start)
	must(t, os.Mkdir(filepath.Join(dir, "lost+found"), 0o700))
	restore := func(at time.Time) error {
		_, err := recovery.RestoreArchive(t.Context(), config(dir), a, at, func(recovery.Loaded) {})
		return err
	}
	segments, err := filepath.Glob(filepath.Join(store, "log-*", "1", "*", "*3.log"))
	must(t, err)
	must(t, os.Truncate(segments[0], 100))
	if restore(time.Time{}) == nil {
		t.Fatal("restore from a corrupt segment succeeded")
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) != 1 || left[0].Name() != "lost+found" {
		t.Fatalf("failed restore left %v; error %v", left, err)
	}
	must(t, restore(start.Add(20*time.Second)))
	if err := restore(start.Add(20 * time.Second)); err == nil || !strings.Contains(err.Error(), "not empty") {
		t.Errorf("restore over a store: got error %v", err)
	}
	wantState(t, dir, [2]uint64{2, 0}, entity.FirstApp+1)
}

func TestRestorePointIgnoresEntriesThatAreArchivedLate(t *testing.T) {
	t.Parallel()
	start, cluster := time.Now(), entity.NewID()
	point := func(later ...command.Command) string {
		store := backup.Dir(t.TempDir())
		archiveCommands(t, backup.Log{Store: store, Cluster: cluster}, start, append([]command.Command{
			{App: entity.Management, Op: command.InitCluster{Cluster: entity.Cluster{ID: cluster, Partitions: 2}}},
		}, later...)...)
		archiveCommands(t, backup.Log{Store: store, Cluster: cluster, Partition: 1}, start, command.Command{Op: command.TermStart{}})
		a, err := backup.OpenArchive(t.Context(), store, cluster, func(err error) { t.Error(err) })
		must(t, err)
		cfg := config(filepath.Join(t.TempDir(), "restored"))
		cfg.Share = recovery.Share{Number: 1, Count: 2}
		done, err := recovery.RestoreArchive(t.Context(), cfg, a, time.Time{}, func(recovery.Loaded) {})
		must(t, err)
		return done.Share.Point
	}
	if base, step, write := point(), point(command.Command{Op: command.StepTask{}}), point(createItem(entity.Management)); step != base || write == base {
		t.Errorf("restore point %s became %s after a task step and %s after a write; only the write must change it", base, step, write)
	}
}

func TestArchiveWithCommandsOfProtocol12(t *testing.T) {
	t.Parallel()
	restore := func(t *testing.T, target string, version uint32) error {
		dir, cluster, start := t.TempDir(), entity.NewID(), time.Now()
		create := command.Command{App: entity.Management, Protocol: 12, Op: command.InitCluster{Cluster: entity.Cluster{ID: cluster, Partitions: 1}}}
		raise := command.Command{App: entity.Management, Protocol: 12, Op: command.SetProtocol{Version: 13}}
		write := createItem(entity.Management)
		write.Protocol = version
		archiveCommands(t, backup.Log{Store: backup.Dir(dir), Cluster: cluster}, start, create, raise, write)
		a, err := backup.OpenArchive(t.Context(), backup.Dir(dir), cluster, func(err error) { t.Error(err) })
		must(t, err)
		_, err = recovery.RestoreArchive(t.Context(), config(target), a, time.Time{}, func(recovery.Loaded) {})
		return err
	}
	t.Run("commands of a starting node of 0.4 are applied", func(t *testing.T) {
		must(t, restore(t, filepath.Join(t.TempDir(), "data"), 13))
	})
	t.Run("writes of 0.3 are rejected", func(t *testing.T) {
		target := filepath.Join(t.TempDir(), "data")
		err := restore(t, target, 12)
		if !errors.Is(err, protocol.ErrOldData) || !strings.Contains(err.Error(), "with Trellis 0.4") {
			t.Errorf("got %v, want an error that names the intermediate version", err)
		}
		if _, err := os.Stat(target); !errors.Is(err, os.ErrNotExist) {
			t.Errorf("the directory was not deleted: %v", err)
		}
	})
}

func TestAmbiguousTimeNamesEveryPartition(t *testing.T) {
	start := time.Now().Add(-24 * time.Hour)
	dir, a := newArchive(t, start)
	last := map[entity.Partition]uint64{}
	for p := range entity.Partition(2) {
		// Move the timeline's start before its entries, and add an entry from a clock that was behind.
		l := backup.Log{Store: backup.Dir(dir), Cluster: a.Cluster, Partition: p}
		timelines, err := l.Timelines(t.Context())
		must(t, err)
		timeline := timelines[0]
		timeline.Started = start
		text, err := json.Marshal(timeline)
		must(t, err)
		must(t, l.Store.Put(t.Context(), fmt.Sprintf("log-%s/%d/%s/timeline.json", a.Cluster, p, timeline.Name), text))
		end, err := l.End(t.Context(), timeline.Name)
		must(t, err)
		_, err = l.Append(t.Context(), timeline.Name, &backup.Segment{Protocol: protocol.Newest, Entries: []*raft.Log{
			{Index: end.Index + 1, Term: 1, Type: raft.LogNoop, AppendedAt: start},
		}})
		must(t, err)
		last[p] = end.Index
	}
	at, target := start.Add(time.Second), filepath.Join(t.TempDir(), "data")
	_, err := recovery.RestoreArchive(t.Context(), config(target), a, at, func(recovery.Loaded) {})
	if !errors.Is(err, backup.ErrAmbiguousTime) || !strings.Contains(err.Error(), "--last-entry 0:1 ") || !strings.Contains(err.Error(), "--last-entry 1:1 ") {
		t.Fatalf("got error %v, want the choices for both partitions", err)
	}
	a.LastEntries = last
	_, err = recovery.RestoreArchive(t.Context(), config(target), a, at, func(l recovery.Loaded) {
		if l.Applied != last[l.Partition] {
			t.Errorf("partition %d is at index %d, want %d", l.Partition, l.Applied, last[l.Partition])
		}
	})
	must(t, err)
}

func config(dir string) recovery.Config {
	c := recovery.Config{Storage: storage.DefaultConfig(dir)}
	c.Storage.Log = slog.New(slog.DiscardHandler)
	return c
}
