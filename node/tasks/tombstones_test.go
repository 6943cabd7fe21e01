package tasks

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// keep is the retention period in these tests, and therefore also the interval between sweeps. It
// is short because each simulated day costs seconds of CPU time.
const keep = 2 * time.Minute

// filesFixture is a host with one application, whose number is someApp, and a bucket.
type filesFixture struct {
	*fakeHost
	store    *fakeObjectStore
	cfg      FilesConfig
	org, app entity.ID
	paused   atomic.Bool
	stop     func()
}

// withFiles runs test with simulated time.
func withFiles(t *testing.T, test func(t *testing.T, f *filesFixture)) {
	synctest.Test(t, func(t *testing.T) {
		f := &filesFixture{fakeHost: newFakeHost(t, entity.System, appPartition), store: newFakeObjectStore(), org: entity.NewID(), app: entity.NewID()}
		defer f.Close()
		defer func() { f.stop() }()
		f.cfg = FilesConfig{Objects: f.store, NewObjects: true, Cluster: entity.NewID(), Keep: keep, View: func(_ context.Context, app entity.AppID) (*storage.View, error) {
			if app == entity.Management {
				return f.View(entity.System)
			}
			return f.View(appPartition)
		}}
		f.do(entity.System, entity.Management, command.CreateOrganization{
			Name: "acme", Organization: command.NewEntity{ID: f.org, JSON: []byte(`{"name":"acme"}`)},
			Owner: &command.NewEntity{ID: entity.NewID(), JSON: []byte(`{"username":"ada","email":"a@b.cd"}`)},
		})
		f.do(entity.System, entity.Management, command.CreateApplication{Organization: f.org,
			Application: command.NewApplication{ID: f.app, Name: "shop", Partition: appPartition, Secret: "s"}})
		test(t, f)
	})
}

func (f *filesFixture) start() {
	files := NewFiles(f.cfg)
	_, f.stop = f.run(func(c *Config) { c.Poll, c.Paused = time.Minute, f.paused.Load },
		DropBlob(files), PurgeApplication(files), ExpireObjects(files), MoveFiles(files))
}

// attach creates an entity that has the same ID as its blob.
func (f *filesFixture) attach(op command.AttachBlob) {
	op.Change = command.UpdateEntity{Rules: command.Rules{Collection: "items"}, Create: &command.NewEntity{ID: op.Blob, JSON: []byte("{}")}}
	f.do(appPartition, someApp, op)
}

// addObject creates an entity whose file is in the bucket.
func (f *filesFixture) addObject() (id entity.ID, name string) {
	id = entity.NewID()
	name = f.app.String() + "/" + id.String()
	f.putObject(name)
	f.do(appPartition, someApp, command.BeginBlob{Blob: id, Object: name, Expires: time.Now().Add(time.Hour).UnixMilli()})
	f.attach(command.AttachBlob{Blob: id})
	return id, name
}

func (f *filesFixture) putObject(key string) {
	if err := f.store.Put(f.t.Context(), key, strings.NewReader(""), 0); err != nil {
		f.t.Fatal(err)
	}
}

func (f *filesFixture) deleteEntity(id entity.ID) {
	f.do(appPartition, someApp, command.DeleteEntity{Collection: "items", Target: command.Target{ID: id}})
}

// tombstone returns the key of a tombstone that is written today.
func (f *filesFixture) tombstone(p entity.Partition, name string) string {
	return fmt.Sprintf("deleted/%s/%d/%s/%s", f.cfg.Cluster, p, time.Now().UTC().Format(time.DateOnly), name)
}

// wantAfter lets time pass, and checks the bucket's contents.
func (f *filesFixture) wantAfter(d time.Duration, want ...string) {
	f.t.Helper()
	waittest.Pass(d)
	if got := f.store.keys(); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		f.t.Errorf("after %v, the bucket has %q, want %q", d, got, want)
	}
}

func TestObjectOutlivesRetentionAndBackups(t *testing.T) {
	withFiles(t, func(_ *testing.T, f *filesFixture) {
		var oldest atomic.Pointer[time.Time]
		f.cfg.OldestBackup = func(context.Context) (time.Time, error) {
			if at := oldest.Load(); at != nil {
				return *at, nil
			}
			return time.Now(), errors.New("the backup store is down")
		}
		setOldest := func(at time.Time) { oldest.Store(&at) }
		f.start()
		_, kept := f.addObject()
		id, name := f.addObject()
		deleted, tombstone := time.Now(), f.tombstone(appPartition, name)
		f.deleteEntity(id)
		setOldest(deleted.Add(time.Hour))
		f.wantAfter(keep-time.Second, kept, name, tombstone)
		setOldest(deleted.Add(-time.Hour))
		f.wantAfter(2*keep, kept, name, tombstone)
		setOldest(time.Time{})
		f.wantAfter(keep, kept, name, tombstone)
		oldest.Store(nil)
		f.wantAfter(keep, kept, name, tombstone)
		setOldest(deleted.Add(time.Hour))
		f.wantAfter(3*keep, kept)
	})
}

func TestSweepDeletesOnlyUnusedObjectsOfThisCluster(t *testing.T) {
	withFiles(t, func(_ *testing.T, f *filesFixture) {
		// The first two tombstones are left by a node that was rolled back.
		id, used := f.addObject()
		f.putObject(f.tombstone(appPartition, used))
		f.putObject(f.tombstone(entity.System, f.app.String()))
		foreign := f.app.String() + "/" + entity.NewID().String()
		ignored := []string{
			used, foreign, "notes", f.tombstone(appPartition, "notes"), f.tombstone(entity.System, ""), f.tombstone(appPartition, f.app.String()),
			strings.Replace(f.tombstone(appPartition, foreign), f.cfg.Cluster.String(), entity.NewID().String(), 1),
		}
		for _, key := range ignored {
			f.putObject(key)
		}
		var unused []string // earlier objects of the same blob, on more than one page
		for i := range tombstonesPerStep + 1 {
			name := fmt.Sprintf("%s/%s-%d", f.app, id, i)
			unused = append(unused, name, f.tombstone(appPartition, name))
		}
		for _, key := range unused {
			f.putObject(key)
		}
		f.start()
		f.wantAfter(time.Minute, slices.Concat(ignored, unused)...)
		f.wantAfter(3*keep, ignored...)
	})
}

func TestObjectsOutlivePurgedApplication(t *testing.T) {
	withFiles(t, func(t *testing.T, f *filesFixture) {
		f.start()
		_, a := f.addObject()
		_, b := f.addObject()
		f.putObject("other/1")
		f.do(entity.System, entity.Management, command.DeleteApplication{Organization: f.org, Application: f.app, PurgeAt: time.Now().UnixMilli()})
		f.wantAfter(objectPurgeDelay+keep/2, a, b, "other/1", f.tombstone(entity.System, f.app.String()))
		if _, exists := f.task(entity.System, f.app); exists {
			t.Error("the purge waits for the objects, which blocks the application's name")
		}
		f.wantAfter(2*keep, "other/1")
	})
}

func TestPausedClusterDeletesNoObjects(t *testing.T) {
	withFiles(t, func(t *testing.T, f *filesFixture) {
		f.paused.Store(true)
		f.cfg.Keep = 0
		f.start()
		_, kept := f.addObject()
		id, name := f.addObject()
		f.deleteEntity(id)
		f.do(entity.System, entity.Management, command.DeleteApplication{Organization: f.org, Application: f.app, PurgeAt: time.Now().UnixMilli()})
		f.wantAfter(2*keep, kept, name, f.tombstone(appPartition, name))
		if purge, _ := f.task(entity.System, f.app); purge.State != entity.TaskReady || purge.Revision != 0 {
			t.Errorf("the purge has started: %+v", purge)
		}
		f.paused.Store(false)
		f.wantAfter(objectPurgeDelay + 2*keep)
	})
}

func TestPeriodicTaskWaitsForItsProtocol(t *testing.T) {
	withFiles(t, func(t *testing.T, f *filesFixture) {
		var used atomic.Uint32
		used.Store(protocol.Newest)
		kind := ExpireObjects(NewFiles(f.cfg))
		kind.Needs = protocol.Newest + 1
		_, f.stop = f.run(func(c *Config) { c.Poll, c.Protocol = time.Minute, used.Load }, kind)
		waittest.Pass(time.Minute)
		for _, want := range []bool{false, true} {
			if _, exists := f.task(appPartition, PeriodicTaskID(entity.TaskExpireObjects)); exists != want {
				t.Errorf("with protocol %d, the task exists: %t", used.Load(), exists)
			}
			used.Store(uint32(kind.Needs))
			waittest.Pass(2 * time.Minute)
		}
	})
}

// TestMoveFilesLeavesNoUnknownObjects moves more than one batch of files. The response to one
// upload is lost, and another file is deleted just after its upload.
func TestMoveFilesLeavesNoUnknownObjects(t *testing.T) {
	withFiles(t, func(t *testing.T, f *filesFixture) {
		var ids []entity.ID
		for range filesPerMoveStep + 3 {
			id := entity.NewID()
			ids = append(ids, id)
			f.attach(command.AttachBlob{Blob: id, Whole: true, Data: []byte(id.String())})
		}
		open := entity.NewID()
		f.do(appPartition, someApp, command.BeginBlob{Blob: open, Size: 1, Chunk: 1, Expires: time.Now().Add(time.Hour).UnixMilli()})
		lost, deleted := false, false
		f.store.afterPut = func(key string) error {
			switch {
			case !deleted && strings.Contains(key, ids[0].String()):
				deleted = true
				f.deleteEntity(ids[0])
			case !lost && strings.Contains(key, ids[5].String()):
				lost = true
				return errors.New("the response was lost")
			}
			return nil
		}
		f.start()
		f.do(appPartition, entity.NoApp, command.PutTask{Task: MoveFilesTask()})
		waittest.Pass(time.Minute)
		if task, exists := f.task(appPartition, MoveFilesTask().ID); exists || !lost || !deleted {
			t.Fatalf("the move has not finished: %+v", task)
		}
		v := f.Machines.View(appPartition)
		var want []string
		for _, id := range ids[1:] {
			b, _, err := tables.Blobs.In(someApp).Get(v, id)
			_, hasChunk, errChunk := v.CopyChunk(nil, someApp, id, 0, 0)
			f.store.mu.Lock()
			data := f.store.objects[b.Object].data
			f.store.mu.Unlock()
			if err != nil || errChunk != nil || hasChunk || data != id.String() {
				t.Errorf("file %s is %+v with contents %q; has a chunk: %t (%v, %v)", id, b, data, hasChunk, err, errChunk)
			}
			want = append(want, b.Object)
		}
		if err := v.Close(); err != nil {
			t.Error(err)
		}
		f.wantAfter(2*keep, want...)
	})
}

func FuzzParseTombstone(f *testing.F) {
	id := entity.NewID().String()
	f.Add("2027-01-05/" + id + "/" + id + "-abc")
	f.Add("2027-01-05/" + id)
	f.Fuzz(func(t *testing.T, key string) {
		if got, ok := parseTombstone("p/"+key, "p/"); ok && (got.name == "" || got.blob.IsZero() == strings.Contains(got.name, "/")) {
			t.Errorf("got %+v", got)
		}
	})
}
