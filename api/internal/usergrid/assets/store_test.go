package assets

import (
	"context"
	"io"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

// conflictingCluster reads from a state, and rejects every command with a conflict.
type conflictingCluster struct {
	Cluster
	state *storage.State
}

func (conflictingCluster) Propose(context.Context, entity.AppID, command.Command) (command.Outcome, error) {
	return command.Outcome{Fault: fault.New(fault.Conflict, "file exists")}, nil
}

func (c conflictingCluster) View(context.Context, entity.AppID) (*storage.View, error) {
	return c.state.View(1), nil
}

// sizeRecorder records the size of each stored object.
type sizeRecorder struct {
	Objects
	sizes map[string]int64
}

func (r sizeRecorder) Put(_ context.Context, key string, _ io.Reader, size int64) error {
	r.sizes[key] = size
	return nil
}

// The quota counts the size with which a blob was started, so a repeated import must not change it.
func TestRepeatedImportKeepsTheSizeOfAnObject(t *testing.T) {
	state, id := storagetest.Open(t, storagetest.NewDisk()).State(), entity.NewID()
	batch := state.NewBatch(1)
	tables.Blobs.In(entity.FirstApp).Put(batch, id, entity.Blob{State: entity.BlobOpen, Size: 1, Chunk: chunkBytes, Object: "first"})
	if err := batch.Commit(); err != nil {
		t.Fatal(err)
	}
	bucket := sizeRecorder{sizes: map[string]int64{}}
	s := &Store{cluster: conflictingCluster{state: state}, objects: bucket}
	put := func(content string) error {
		return s.putObject(t.Context(), entity.FirstApp, newBlob{id: id, size: int64(len(content)), object: "second", ttl: time.Hour}, strings.NewReader(content))
	}
	if err := put("a"); err != nil {
		t.Errorf("same size: %v", err)
	}
	if err := put("larger"); !fault.Is(err, fault.Conflict) {
		t.Errorf("larger size: got %v, want a conflict", err)
	}
	if len(bucket.sizes) != 1 || bucket.sizes["first"] != 1 {
		t.Errorf("stored objects: %v", bucket.sizes)
	}
}

func TestOneClientCannotBlockOtherUploads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, resources := New(nil, &Spool{capacity: fairshare.NewPool(1)}, nil), fairshare.NewResources(256<<20, nil)
		start := func(address string) error {
			_, err := s.start(t.Context(), resources.NewBudget(fairshare.Address(netip.MustParseAddr(address))), 1<<30)
			return err
		}
		for n := 0; start("192.0.2.1") == nil; n++ {
			if n == 32 {
				t.Fatal("one client stores too many files concurrently")
			}
		}
		if err := start("192.0.2.2"); err != nil {
			t.Errorf("another client cannot store a file: %v", err)
		}
	})
}
