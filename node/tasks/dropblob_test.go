package tasks

import (
	"context"
	"errors"
	"io"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// fakeObjectStore is an in-memory object store that can simulate an outage.
type fakeObjectStore struct {
	mu      sync.Mutex
	objects map[string]fakeObject
	aborted []string // arguments of AbortUploads
	down    bool
	// afterPut, if not nil, is called after an object has been stored. Put returns its result.
	afterPut func(key string) error
}

type fakeObject struct {
	data     string
	modified time.Time
}

func newFakeObjectStore(keys ...string) *fakeObjectStore {
	b := &fakeObjectStore{objects: map[string]fakeObject{}}
	for _, key := range keys {
		b.objects[key] = fakeObject{modified: time.Now()}
	}
	return b
}

func (b *fakeObjectStore) Put(_ context.Context, key string, body io.Reader, _ int64) error {
	data, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	b.mu.Lock()
	b.objects[key] = fakeObject{string(data), time.Now()}
	b.mu.Unlock()
	if b.afterPut != nil {
		return b.afterPut(key)
	}
	return nil
}

func (b *fakeObjectStore) List(_ context.Context, prefix, after string, limit int) (list []objects.Object, _ error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, key := range slices.Sorted(maps.Keys(b.objects)) {
		if strings.HasPrefix(key, prefix) && key > after && len(list) < limit {
			list = append(list, objects.Object{Key: key, Modified: b.objects[key].modified})
		}
	}
	return list, nil
}

func (b *fakeObjectStore) Delete(_ context.Context, key string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.down {
		return errors.New("down")
	}
	delete(b.objects, key)
	return nil
}

// DeleteAll deletes one object per call.
func (b *fakeObjectStore) DeleteAll(_ context.Context, prefix string) (bool, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for key := range b.objects {
		if strings.HasPrefix(key, prefix) {
			delete(b.objects, key)
			return false, nil
		}
	}
	return true, nil
}

func (b *fakeObjectStore) AbortUploads(_ context.Context, prefix string) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.aborted = append(b.aborted, prefix)
	return nil
}

func (b *fakeObjectStore) set(down bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.down = down
}

func (b *fakeObjectStore) keys() []string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.Sorted(maps.Keys(b.objects))
}

func (w *fakeHost) blob(id entity.ID) (entity.BlobState, bool) {
	w.t.Helper()
	v := w.Machines.View(appPartition)
	defer v.Close()
	b, ok, err := tables.Blobs.In(someApp).Get(v, id)
	if err != nil {
		w.t.Fatal(err)
	}
	return b.State, ok
}

// TestUnattachedBlobsAreDeleted verifies that an uploaded blob is deleted only if it has not been
// attached to an entity by its deadline. For a blob in the object store, the order must be: prevent
// attachment, delete the object, and then delete the metadata.
func TestUnattachedBlobsAreDeleted(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, appPartition)
		store := newFakeObjectStore("o/lost", "o/kept")
		store.set(true)
		_, stop := w.run(nil, DropBlob(NewFiles(FilesConfig{Objects: store})))
		expires := time.Now().Add(time.Hour).UnixMilli()
		ids := map[string]entity.ID{}
		for _, name := range []string{"lost", "kept", "object lost", "object kept"} {
			ids[name] = entity.NewID()
			op := command.BeginBlob{Blob: ids[name], Size: 5, Chunk: 10, Expires: expires}
			if object, is := strings.CutPrefix(name, "object "); is {
				op.Object = "o/" + object
			}
			w.do(appPartition, someApp, op)
			if op.Object == "" {
				w.do(appPartition, someApp, command.PutChunk{Blob: op.Blob, Data: []byte("bytes")})
			}
			if strings.HasSuffix(name, "kept") {
				w.do(appPartition, someApp, command.AttachBlob{Blob: op.Blob, Change: command.UpdateEntity{
					Rules: command.Rules{Collection: "items"}, Create: &command.NewEntity{ID: entity.NewID(), JSON: []byte("{}")}}})
			}
		}
		waittest.Pass(time.Hour - time.Minute)
		if _, there := w.blob(ids["lost"]); !there {
			t.Error("unattached blob was deleted before it expired")
		}
		waittest.Pass(2 * time.Minute)
		if _, there := w.blob(ids["lost"]); there {
			t.Error("unattached blob was not deleted")
		}
		if state, there := w.blob(ids["object lost"]); !there || state != entity.BlobDeleting {
			t.Errorf("with the object store down: blob state = %v, exists = %v; want BlobDeleting", state, there)
		}
		store.set(false)
		waittest.Pass(time.Hour)
		if _, there := w.blob(ids["object lost"]); there || !slices.Equal(store.keys(), []string{"o/kept"}) {
			t.Errorf("objects %v", store.keys())
		}
		for _, name := range []string{"kept", "object kept"} {
			if state, there := w.blob(ids[name]); !there || state != entity.BlobAttached {
				t.Errorf("%s: %v %v", name, state, there)
			}
		}
		if list := w.tasks(appPartition, entity.TaskReady); len(list) != 0 {
			t.Errorf("tasks are left: %+v", list)
		}
		stop()
		w.Close()
	})
}

// TestPurgeDeletesApplicationObjects verifies that the objects of a purged application are deleted
// after a delay, and that the objects of other applications are retained.
func TestPurgeDeletesApplicationObjects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFakeHost(t, entity.System, appPartition)
		organization, app := entity.NewID(), entity.NewID()
		w.do(entity.System, entity.Management, command.CreateOrganization{
			Name: "acme", Organization: command.NewEntity{ID: organization, JSON: []byte(`{"name":"acme"}`)},
			Owner: &command.NewEntity{ID: entity.NewID(), JSON: []byte(`{"username":"ada","email":"a@b.cd"}`)},
		})
		w.do(entity.System, entity.Management, command.CreateApplication{Organization: organization,
			Application: command.NewApplication{ID: app, Name: "shop", Partition: appPartition, Secret: "s"}})
		store := newFakeObjectStore(app.String()+"/1", app.String()+"/2", "other/1")
		_, stop := w.run(nil, PurgeApplication(NewFiles(FilesConfig{Objects: store})))
		w.do(entity.System, entity.Management, command.DeleteApplication{Organization: organization, Application: app, PurgeAt: time.Now().UnixMilli()})
		waittest.Pass(time.Minute)
		if len(store.keys()) != 3 {
			t.Errorf("objects were deleted while uploads could still be in flight: %v", store.keys())
		}
		waittest.Pass(time.Hour)
		if !slices.Equal(store.keys(), []string{"other/1"}) || len(w.tasks(entity.System, entity.TaskReady)) != 0 {
			t.Errorf("%v, %v", store.keys(), w.tasks(entity.System, entity.TaskReady))
		}
		stop()
		if !slices.Contains(store.aborted, app.String()+"/") {
			t.Errorf("aborted the multipart uploads of %v, but not those of the application", store.aborted)
		}
		w.Close()
	})
}
