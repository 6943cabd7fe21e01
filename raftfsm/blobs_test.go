package raftfsm

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

var thingRules = command.Rules{Collection: "things", Type: "thing", Unique: []string{"name"}}

// do applies an operation and fails the test unless the outcome has the given error code.
func (f *fixture) do(op command.Op, want fault.Code) command.Outcome {
	f.t.Helper()
	out := f.apply(command.Command{Time: int64(f.index) * 10, App: 16, Op: op})[0]
	var code fault.Code
	if out.Fault != nil {
		code = out.Fault.Code
	}
	if code != want {
		f.t.Fatalf("%T: %v, want %q", op, out.Fault, want)
	}
	return out
}

// chunksOf returns the concatenated contents of a blob's stored chunks.
func (f *fixture) chunksOf(id entity.ID) (all []byte) {
	f.t.Helper()
	v := f.state.View(f.machine.cfg.Partition)
	it, err := v.Scan(keys.ChunkRange(f.machine.cfg.Partition, 16, id))
	if err != nil {
		f.t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		all = append(all, it.Value()...)
	}
	if err := it.Close(); err != nil {
		f.t.Fatal(err)
	}
	if err := v.Close(); err != nil {
		f.t.Fatal(err)
	}
	return all
}

func (f *fixture) blobs() map[entity.ID]entity.Blob {
	f.t.Helper()
	all := map[entity.ID]entity.Blob{}
	v := f.state.View(f.machine.cfg.Partition)
	it, err := v.Scan(tables.Blobs.In(16).Range(f.machine.cfg.Partition))
	if err != nil {
		f.t.Fatal(err)
	}
	for ok := it.First(); ok; ok = it.Next() {
		id, b, err := tables.Decode(tables.Blobs.In(16), it.Key(), it.Value())
		if err != nil {
			f.t.Fatal(err)
		}
		all[id] = b
	}
	if err := it.Close(); err != nil {
		f.t.Fatal(err)
	}
	if err := v.Close(); err != nil {
		f.t.Fatal(err)
	}
	return all
}

func newThing(n int, json string) *command.NewEntity {
	return &command.NewEntity{ID: idOf(n), Created: 1, Modified: 1, JSON: []byte(json)}
}

func patchThing(n int, patch string) command.UpdateEntity {
	return command.UpdateEntity{Rules: thingRules, Target: command.Target{ID: idOf(n)}, Patch: []byte(patch)}
}

// TestBlobGrows verifies that appends of any size produce the same chunks and that no data is
// appended twice.
func TestBlobGrows(t *testing.T) {
	f := newFixture(t, 3, 64)
	data := bytes.Repeat([]byte("0123456"), 70)
	f.do(command.AppendBlob{Blob: idOf(7)}, fault.EntityNotFound)
	f.do(command.BeginBlob{Blob: idOf(7), Chunk: 100, Expires: 5000}, "")
	at := uint64(0)
	for _, end := range []uint64{1, 99, 100, 200, 450, 490} {
		chunk := command.AppendBlob{Blob: idOf(7), Offset: at, Data: data[at:end]}
		f.do(chunk, "")
		f.do(chunk, fault.Conflict)
		f.do(command.AppendBlob{Blob: idOf(7), Offset: end}, "")
		if at = end; f.mustVerify().Blobs != 1 || !bytes.Equal(f.chunksOf(idOf(7)), data[:end]) {
			t.Fatalf("%d bytes: %q", end, f.chunksOf(idOf(7)))
		}
	}
	f.do(command.BeginBlob{Blob: idOf(8), Size: 5, Chunk: 100, Expires: 5000}, "")
	// The append is rejected because the blob is still missing a chunk.
	f.do(command.AppendBlob{Blob: idOf(8), Offset: 5, Data: data}, fault.Conflict)
	f.do(command.BeginBlob{Blob: idOf(9), Chunk: 1, Expires: 5000}, "")
	f.do(command.AppendBlob{Blob: idOf(9), Data: make([]byte, entity.MaxBlobChunks+1)}, fault.IllegalArgument)
}

// TestBlobIsWrittenAndAttached verifies that a blob is invisible until it is attached to an entity.
// The entity must then keep the blob and its metadata until another blob replaces it.
func TestBlobIsWrittenAndAttached(t *testing.T) {
	f := newFixture(t, 3, 64)
	f.do(command.CreateEntities{Rules: thingRules, Items: []command.NewEntity{*newThing(1, `{"name":"a"}`)}}, "")
	data := bytes.Repeat([]byte("0123456789"), 25)
	f.do(command.BeginBlob{Blob: idOf(7), Size: 250, Chunk: 100, Expires: 5000}, "")
	f.do(command.BeginBlob{Blob: idOf(7), Size: 250, Chunk: 100, Expires: 5000}, fault.Conflict)
	f.do(command.PutChunk{Blob: idOf(7), Number: 2, Data: data[200:]}, "")
	f.mustVerify()
	f.do(command.PutChunk{Blob: idOf(7), Number: 3, Data: data[:1]}, fault.IllegalArgument)
	f.do(command.PutChunk{Blob: idOf(7), Number: 1, Data: data[:99]}, fault.IllegalArgument)
	f.do(command.PutChunk{Blob: idOf(8), Number: 0, Data: data[:100]}, fault.EntityNotFound)
	f.do(command.PutChunk{Blob: idOf(7), Number: 0, Data: data[:100]}, "")
	// The blob cannot be attached while one of its chunks is missing.
	f.do(command.AttachBlob{Blob: idOf(7), Change: patchThing(1, `{}`)}, fault.Conflict)
	f.do(command.PutChunk{Blob: idOf(7), Number: 1, Data: data[100:200]}, "")
	f.do(command.PutChunk{Blob: idOf(7), Number: 1, Data: data[100:200]}, "") // Rewriting an existing chunk has no effect.
	f.do(command.AttachBlob{Blob: idOf(7), Change: patchThing(2, `{}`)}, fault.ServiceResourceNotFound)
	if rep := f.mustVerify(); rep.Tasks != 1 || rep.Blobs != 1 {
		t.Errorf("%d tasks, %d blobs", rep.Tasks, rep.Blobs)
	}
	out := f.do(command.AttachBlob{Blob: idOf(7), Change: patchThing(1, `{"n":1,"file-metadata":{"content-length":250}}`)}, "")
	if e := out.Entities[0]; e.Blob != idOf(7) || string(e.JSON) != `{"name":"a","n":1,"file-metadata":{"content-length":250}}` {
		t.Errorf("%+v %s", e, e.JSON)
	}
	if rep := f.mustVerify(); rep.Tasks != 0 || rep.Blobs != 1 || !bytes.Equal(f.chunksOf(idOf(7)), data) {
		t.Errorf("%d tasks, %d blobs, %q", rep.Tasks, rep.Blobs, f.chunksOf(idOf(7)))
	}
	f.do(command.AttachBlob{Blob: idOf(7), Change: patchThing(1, `{}`)}, fault.Conflict)
	f.do(command.DropBlob{Blob: idOf(7)}, fault.Conflict)
	f.do(command.MarkBlobForDeletion{Blob: idOf(7)}, fault.Conflict)
	// Neither a JSON update nor a rejected oversized upload removes the blob.
	out = f.do(patchThing(1, `{"n":2}`), "")
	if e := out.Entities[0]; e.Blob != idOf(7) {
		t.Errorf("%+v", e)
	}
	out = f.do(command.AttachBlob{Rejected: []byte(`{"error":"too large"}`), Change: patchThing(1, `{"n":3}`)}, "")
	if e := out.Entities[0]; e.Blob != idOf(7) || string(e.JSON) != `{"name":"a","n":3,"file-metadata":{"content-length":250,"error":"too large"}}` {
		t.Errorf("%+v %s", e, e.JSON)
	}
	f.mustVerify()
	// Attaching another blob replaces the first one immediately.
	f.do(command.AttachBlob{Blob: idOf(9), Whole: true, Data: []byte("small"), Change: patchThing(1, `{"file-metadata":{}}`)}, "")
	if rep := f.mustVerify(); rep.Blobs != 1 || string(f.chunksOf(idOf(9))) != "small" || f.chunksOf(idOf(7)) != nil {
		t.Errorf("%d blobs", rep.Blobs)
	}
	// The blob can be detached without deleting the entity.
	f.do(command.DetachBlob{Blob: idOf(7), Change: patchThing(1, `{}`)}, fault.Conflict)
	out = f.do(command.DetachBlob{Blob: idOf(9), Change: patchThing(1, `{"file-metadata":null}`)}, "")
	if e := out.Entities[0]; !e.Blob.IsZero() || string(e.JSON) != `{"name":"a","n":3}` || f.chunksOf(idOf(9)) != nil || f.mustVerify().Blobs != 0 {
		t.Errorf("%+v %s", e, e.JSON)
	}
	f.do(command.AttachBlob{Blob: idOf(9), Whole: true, Data: []byte("small"), Change: patchThing(1, `{"file-metadata":{}}`)}, "")
	f.do(command.DeleteEntity{Collection: "things", Target: command.Target{ID: idOf(1)}}, "")
	if rep := f.mustVerify(); rep.Blobs != 0 || f.chunksOf(idOf(9)) != nil {
		t.Error("blob still exists after its entity was deleted")
	}
}

// TestBlobIsDeletedWithItsEntity verifies that every operation that deletes an entity also deletes
// its blob, regardless of the number of chunks.
func TestBlobIsDeletedWithItsEntity(t *testing.T) {
	for _, chunks := range []int{0, 1, maxPointDeletes, maxPointDeletes + 1, 100} {
		for name, remove := range map[string]func(f *fixture){
			"one": func(f *fixture) {
				f.do(command.DeleteEntity{Collection: "things", Target: command.Target{ID: idOf(1)}}, "")
			},
			"many": func(f *fixture) { f.do(command.DeleteEntities{Collection: "things", IDs: []entity.ID{idOf(1)}}, "") },
			"step": func(f *fixture) { f.do(command.ClearStep{Collection: "things", Seqs: []entity.Seq{1}}, "") },
			"app":  func(f *fixture) { f.do(command.PurgeApplication{}, "") },
		} {
			t.Run(fmt.Sprint(name, chunks), func(t *testing.T) {
				f := newFixture(t, 3, 64)
				f.do(command.BeginBlob{Blob: idOf(7), Size: uint64(chunks * 10), Chunk: 10}, "")
				for i := range chunks {
					f.do(command.PutChunk{Blob: idOf(7), Number: uint32(i), Data: []byte("0123456789")}, "")
				}
				f.do(command.AttachBlob{Blob: idOf(7), Change: command.UpdateEntity{Rules: thingRules, Create: newThing(1, `{"name":"a"}`)}}, "")
				f.mustVerify()
				remove(f)
				if rep := f.mustVerify(); rep.Blobs != 0 || f.chunksOf(idOf(7)) != nil {
					t.Errorf("%d blobs left, %d bytes", rep.Blobs, len(f.chunksOf(idOf(7))))
				}
			})
		}
	}
}

// TestObjectIsMarkedBeforeDeletion deletes an entity whose blob is in the object store. It verifies
// that the blob is at first only marked for deletion, and that a task removes it later.
func TestObjectIsMarkedBeforeDeletion(t *testing.T) {
	f := newFixture(t, 3, 64)
	f.do(command.BeginBlob{Blob: idOf(7), Size: 1 << 40, Object: "app/7", Expires: 5000}, "")
	f.do(command.AttachBlob{Blob: idOf(7), Change: command.UpdateEntity{Rules: thingRules, Create: newThing(1, `{"name":"a"}`)}}, "")
	f.mustVerify()
	f.do(command.DeleteEntity{Collection: "things", Target: command.Target{ID: idOf(1)}}, "")
	if rep := f.mustVerify(); rep.Tasks != 1 || f.blobs()[idOf(7)].State != entity.BlobDeleting {
		t.Errorf("%+v", f.blobs())
	}
	f.do(command.AttachBlob{Blob: idOf(7), Change: command.UpdateEntity{Rules: thingRules, Create: newThing(1, `{"name":"a"}`)}}, fault.Conflict)
	f.do(command.DropBlob{Blob: idOf(7)}, "")
	if rep := f.mustVerify(); rep.Tasks != 0 || rep.Blobs != 0 {
		t.Errorf("%d tasks, %d blobs", rep.Tasks, rep.Blobs)
	}
	f.do(command.DropBlob{Blob: idOf(7)}, "") // Dropping a blob that no longer exists is not an error.
	f.do(command.MarkBlobForDeletion{Blob: idOf(7)}, "")
}

// TestAttachIsDeduplicated verifies that retrying an AttachBlob command returns the original
// outcome. If the retry refers to a different blob, that blob must not be attached; it is left for
// the cleanup task to remove.
func TestAttachIsDeduplicated(t *testing.T) {
	f := newFixture(t, 3, 64)
	attach := func(blob int) command.Outcome {
		return f.apply(command.Command{Request: requestOf(1), Time: 1, App: 16, Op: command.AttachBlob{
			Blob: idOf(blob), Whole: true, Data: []byte("x"),
			Change: command.UpdateEntity{Rules: thingRules, Create: newThing(1, `{"name":"a"}`)},
		}})[0]
	}
	first := attach(7)
	again := attach(8)
	if again.Fault != nil || again.Entities[0].Blob != first.Entities[0].Blob || string(again.Entities[0].JSON) != `{"name":"a"}` {
		t.Errorf("%+v", again)
	}
	f.do(patchThing(1, `{"name":"b"}`), "")
	if later := attach(7); !later.Entities[0].Truncated || later.Entities[0].Blob != idOf(7) {
		t.Errorf("%s", later.Entities[0].JSON)
	}
	if rep := f.mustVerify(); rep.Blobs != 1 {
		t.Errorf("%d blobs", rep.Blobs)
	}
}

// TestVerifyFindsLostData verifies that missing chunks and orphaned blobs are reported.
func TestVerifyFindsLostData(t *testing.T) {
	p := entity.Partition(3)
	for name, corrupt := range map[string]func(b *storage.Batch){
		"chunk missing": func(b *storage.Batch) { b.Delete(keys.AppendChunk(nil, p, 16, idOf(7), 1)) },
		"all chunks missing": func(b *storage.Batch) {
			b.Delete(keys.AppendChunk(nil, p, 16, idOf(7), 0))
			b.Delete(keys.AppendChunk(nil, p, 16, idOf(7), 1))
		},
		"chunk short":    func(b *storage.Batch) { b.Set(keys.AppendChunk(nil, p, 16, idOf(7), 1), []byte("x")) },
		"chunk too many": func(b *storage.Batch) { b.Set(keys.AppendChunk(nil, p, 16, idOf(7), 2), []byte("x")) },
		"record missing": func(b *storage.Batch) { tables.Blobs.In(16).Delete(b, idOf(7)) },
		"nobody's": func(b *storage.Batch) {
			tables.Blobs.In(16).Put(b, idOf(9), entity.Blob{State: entity.BlobOpen, Chunk: 1})
		},
		"another's": func(b *storage.Batch) {
			tables.Blobs.In(16).Put(b, idOf(9), entity.Blob{State: entity.BlobAttached, Chunk: 1, Owner: entity.End{Collection: 1, Seq: 1}})
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, p, 64)
			f.do(command.BeginBlob{Blob: idOf(7), Size: 20, Chunk: 10}, "")
			f.do(command.PutChunk{Blob: idOf(7), Number: 0, Data: []byte("0123456789")}, "")
			f.do(command.PutChunk{Blob: idOf(7), Number: 1, Data: []byte("0123456789")}, "")
			f.do(command.AttachBlob{Blob: idOf(7), Change: command.UpdateEntity{Rules: thingRules, Create: newThing(1, `{"name":"a"}`)}}, "")
			f.wantProblem("", corrupt)
		})
	}
}

// TestBlobsAgainstAModel applies random commands to a few entities and blobs, and compares each
// entity's blob with a reference map. The partition must pass verification after every command.
func TestBlobsAgainstAModel(t *testing.T) {
	for seed := range testscale.Pick[uint64](10, 60) {
		rng := rand.New(rand.NewPCG(seed, 50))
		f := newFixture(t, 3, 64)
		has := map[int]int{}
		for step := 0; step < 60 && !t.Failed(); step++ {
			e, b := 1+rng.IntN(3), 10+rng.IntN(5)
			text := strings.Repeat("x", rng.IntN(30))
			before := f.blobs()
			record, exists := before[idOf(b)]
			switch rng.IntN(7) {
			case 0:
				f.do(command.BeginBlob{Blob: idOf(b), Size: uint64(len(text)), Chunk: 10}, code(exists, fault.Conflict))
			case 1:
				n := uint32(rng.IntN(3))
				op := command.PutChunk{Blob: idOf(b), Number: n}
				want := fault.EntityNotFound
				switch {
				case exists && record.State != entity.BlobOpen:
					want = fault.Conflict
				case exists && uint64(n) >= record.Chunks():
					want = fault.IllegalArgument
				case exists:
					op.Data, want = bytes.Repeat([]byte{'a' + byte(b)}, int(record.ChunkSize(uint64(n)))), ""
				}
				f.do(op, want)
			case 2, 3:
				op := command.AttachBlob{Blob: idOf(b), Change: command.UpdateEntity{
					Rules: thingRules, Target: command.Target{ID: idOf(e)}, Patch: []byte(`{"n":1}`), Create: newThing(e, `{}`)}}
				if rng.IntN(2) == 0 {
					op.Whole, op.Data = true, []byte(text)
				}
				want := fault.Code("")
				switch {
				case op.Whole && exists, exists && (record.State != entity.BlobOpen || record.Written != record.Chunks()):
					want = fault.Conflict
				case !op.Whole && !exists:
					want = fault.EntityNotFound
				}
				if f.do(op, want); want == "" {
					has[e] = b
				}
			case 4:
				f.do(command.DropBlob{Blob: idOf(b)}, code(record.State == entity.BlobAttached, fault.Conflict))
			case 5:
				f.apply(command.Command{Time: 1, App: 16, Op: command.DeleteEntities{Collection: "things", IDs: []entity.ID{idOf(e)}}})
				delete(has, e)
			case 6:
				f.apply(command.Command{Time: 1, App: 16, Op: patchThing(e, `{"n":2}`)})
			}
			f.mustVerify()
			after := f.blobs()
			attached := 0
			for _, b := range after {
				if b.State == entity.BlobAttached {
					attached++
				}
			}
			for _, b := range has {
				if after[idOf(b)].State != entity.BlobAttached {
					t.Errorf("blob %d is lost", b)
				}
			}
			if attached != len(has) {
				t.Errorf("%d blobs are attached, want %d", attached, len(has))
			}
		}
		if t.Failed() {
			t.Fatalf("seed %d", seed)
		}
	}
}

func code(rejected bool, c fault.Code) fault.Code {
	if rejected {
		return c
	}
	return ""
}

func TestMovedBlobKeepsItsUsage(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	fileBytes := func() int64 {
		v := f.state.View(testPartition)
		defer v.Close()
		u, _, err := tables.Usage.In(16).Get(v)
		if err != nil {
			t.Fatal(err)
		}
		return u.FileBytes
	}
	f.do(command.SetQuota{}, "")
	id, open := idOf(100), idOf(101)
	move := command.MoveBlob{Blob: id, Size: 5, Object: "app/file"}
	f.do(move, fault.EntityNotFound)
	f.do(command.AttachBlob{Blob: id, Whole: true, Data: []byte("bytes"), Change: command.UpdateEntity{Rules: thingRules, Create: newThing(1, `{}`)}}, "")
	f.do(command.MoveBlob{Blob: id, Size: 5}, fault.IllegalArgument)
	f.do(command.MoveBlob{Blob: id, Size: 6, Object: move.Object}, fault.Conflict)
	for range 2 {
		f.do(move, "")
		if b := f.blobs()[id]; b.Object != move.Object || len(f.chunksOf(id)) != 0 || fileBytes() != 5 {
			t.Errorf("got %+v with the chunks %q and a usage of %d bytes", b, f.chunksOf(id), fileBytes())
		}
	}
	f.do(command.MoveBlob{Blob: id, Size: 5, Object: "app/other"}, fault.Conflict)
	f.do(command.BeginBlob{Blob: open, Size: 5, Chunk: 5}, "")
	f.do(command.MoveBlob{Blob: open, Size: 5, Object: "app/open"}, fault.Conflict)
	f.mustVerify()
}
