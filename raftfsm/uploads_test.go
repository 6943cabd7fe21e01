package raftfsm

import (
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func newUpload(n int, length uint64) command.CreateUpload {
	return command.CreateUpload{ID: idOf(n), Collection: thingRules.Collection, Length: length, Chunk: 3, Expires: 1 << 50}
}

func attachUpload(n int) command.AttachBlob {
	return command.AttachBlob{Blob: idOf(n), Change: command.UpdateEntity{Rules: thingRules, Create: newThing(1<<20+n, `{}`)}}
}

func (f *usageFixture) upload(n int) (entity.Upload, bool) {
	v := f.state.View(f.machine.cfg.Partition)
	defer v.Close()
	u, found, err := tables.Uploads.In(16).Get(v, idOf(n))
	if err != nil {
		f.t.Fatal(err)
	}
	return u, found
}

func TestUploadAcceptsOnlyItsNewestWriter(t *testing.T) {
	f, id, server := newUpgradedUsageFixture(t), idOf(7), entity.ID{}
	advance := func(writer, offset uint64, data string) command.Op {
		return command.AdvanceUpload{ID: id, Writer: writer, Offset: offset, Size: uint64(len(data)), Data: []byte(data)}
	}
	f.want(fault.EntityNotFound, server, command.ClaimUpload{ID: id})
	f.ok(newUpload(7, 8))
	f.want(fault.Conflict, server, newUpload(7, 8))
	f.ok(command.ClaimUpload{ID: id})
	f.want(fault.Conflict, server, command.ClaimUpload{ID: id})
	f.ok(advance(1, 0, "abcd"))
	f.ok(command.ClaimUpload{ID: id, Writer: 1, Offset: 4})
	for _, op := range []command.Op{
		advance(1, 4, "x"), advance(2, 3, "x"), command.DeleteUpload{ID: id, Writer: 1}, attachUpload(7),
		command.DropBlob{Blob: id}, command.MarkBlobForDeletion{Blob: id}, command.AppendBlob{Blob: id, Offset: 4}, command.PutChunk{Blob: id},
	} {
		f.want(fault.Conflict, server, op)
	}
	f.want(fault.IllegalArgument, server, advance(2, 4, "efghi"))
	f.want(fault.IllegalArgument, server, command.AdvanceUpload{ID: id, Writer: 2, Offset: 4, Size: 4})
	f.ok(advance(2, 4, "efgh"))
	f.want(fault.Conflict, server, command.DeploySite{Blob: id, ManifestSize: 1})
	f.ok(attachUpload(7))
	f.want(fault.Conflict, server, attachUpload(7))
	f.want(fault.Conflict, server, command.DeleteUpload{ID: id, Writer: 2})
	f.ok(command.DeleteUpload{ID: id})
	if got := string(f.chunksOf(id)); got != "abcdefgh" {
		t.Errorf("file is %q", got)
	}
	f.mustVerify()
}

// TestUploadsOfAClientAreBounded also checks that the largest uploads use little of the budget.
func TestUploadsOfAClientAreBounded(t *testing.T) {
	f := newUpgradedUsageFixture(t)
	cheap := func(op command.Op) {
		t.Helper()
		out := f.apply(command.Command{App: 16, Protocol: protocol.Newest, Budget: command.DefaultBudget, Op: op})[0]
		if out.Fault != nil || out.Work > command.ThrottledWork(command.DefaultBudget) {
			t.Fatalf("%T: got %v and %d work units", op, out.Fault, out.Work)
		}
	}
	large := newUpload(1, 1<<30)
	large.Chunk, large.Metadata = 63<<10, strings.Repeat("x", entity.MaxUploadMetadata)
	cheap(large)
	cheap(command.AdvanceUpload{ID: idOf(1), Size: entity.MaxBlobChunk, Data: make([]byte, entity.MaxBlobChunk)})
	for n := 2; n <= entity.MaxUploads+1; n++ {
		cheap(newUpload(n, 0))
		cheap(attachUpload(n))
	}
	remembered := 0
	for n := 2; n <= entity.MaxUploads+1; n++ {
		if _, found := f.upload(n); found {
			remembered++
		}
	}
	if _, found := f.upload(1); !found || remembered != entity.MaxUploads-1 {
		t.Errorf("unfinished upload exists: %t; got %d finished uploads", found, remembered)
	}
	cheap(command.DeleteUpload{ID: idOf(1)})
	f.mustVerify()
}

func TestRemovedUploadsCountUntilTheirTasksEnd(t *testing.T) {
	f, server := newUpgradedUsageFixture(t), entity.ID{}
	remote := func(n int) command.CreateUpload {
		create := newUpload(n, 1)
		create.Object = idOf(n).String()
		return create
	}
	for n := 1; n <= entity.MaxUnfinishedUploads; n++ {
		f.ok(remote(n))
		f.ok(command.ClaimUpload{ID: idOf(n)})
		f.ok(command.AdvanceUpload{ID: idOf(n), Writer: 1, Size: 1, Part: "etag"})
		f.ok(command.DeleteUpload{ID: idOf(n)})
		f.ok(command.DeleteUpload{ID: idOf(n)})
	}
	f.want(fault.EntityNotFound, server, command.ClaimUpload{ID: idOf(1)})
	f.mustVerify()
	f.want(fault.TooManyRequests, server, remote(200))
	f.ok(command.StepTask{ID: entity.CleanUploadTask(remote(1).Object), Finish: true})
	f.want(fault.TooManyRequests, server, remote(200))
	f.ok(command.StepTask{ID: entity.DropBlobTask(16, idOf(1)), Effect: command.DropBlob{Blob: idOf(1)}, Finish: true})
	f.ok(remote(200))
	f.ok(command.StepTask{ID: entity.ExpireUploadsTask(16), Effect: command.DeleteUpload{ID: idOf(2)}})
	for n := 1; n <= 2; n++ {
		if _, found := f.upload(n); found {
			t.Errorf("upload %d still has a record", n)
		}
	}
	f.mustVerify()
}

func TestForgettingRemovedUploadsFitsTheBudget(t *testing.T) {
	f := newUpgradedUsageFixture(t)
	for n := 1; n <= entity.MaxUploads; n++ {
		create := newUpload(n, 0)
		create.Object = idOf(n).String()
		f.ok(create)
		f.ok(command.ClaimUpload{ID: idOf(n)})
		f.ok(attachUpload(n))
	}
	for n := 1; n <= entity.MaxUploads; n++ {
		f.ok(command.DeleteUpload{ID: idOf(n)})
		f.ok(command.StepTask{ID: entity.CleanUploadTask(idOf(n).String()), Finish: true})
	}
	out := f.apply(command.Command{App: 16, Protocol: protocol.Newest, Budget: command.DefaultBudget, Op: newUpload(5000, 1)})[0]
	if out.Fault != nil || out.Work > command.ThrottledWork(command.DefaultBudget) {
		t.Errorf("got %v and %d work units", out.Fault, out.Work)
	}
}

// TestUploadUsageMatchesARecount applies random commands while counting starts and quotas change.
func TestUploadUsageMatchesARecount(t *testing.T) {
	for seed := range uint64(testscale.Pick(3, 50)) {
		f, rng := newUpgradedUsageFixture(t), rand.New(rand.NewPCG(seed, 1))
		t.Logf("seed %d", seed)
		for step := range 300 {
			n := 1 + step/100*5 + rng.IntN(5)
			u, _ := f.upload(n)
			user := []entity.ID{{}, idOf(21), idOf(22)}[n%3]
			switch choice := rng.IntN(12); {
			case choice == 0 && step > 30:
				f.ok(command.SetQuota{Bytes: new(rng.Int64N(2) * 5000), UserBytes: new(rng.Int64N(3) * 700)})
			case choice < 3:
				create := newUpload(n, rng.Uint64N(500))
				create.User, create.Metadata, create.Object = user, strings.Repeat("m", n%4), strings.Repeat("o", n%2)
				f.as(entity.ID{}, create)
			case choice < 9:
				advance := command.AdvanceUpload{ID: idOf(n), Offset: u.Offset, Size: min(u.Length-u.Offset, rng.Uint64N(300)), Part: u.Object}
				if u.Object == "" {
					advance.Data = make([]byte, advance.Size)
				}
				f.as(entity.ID{}, advance)
			case choice < 11:
				f.as(user, attachUpload(n))
			default:
				f.ok(command.DeleteUpload{ID: idOf(n)})
			}
			if step%20 == 19 {
				f.mustVerify()
			}
		}
	}
}
