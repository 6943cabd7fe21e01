package storage_test

import (
	"encoding/binary"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

// openAs opens a store with the given node name and returns its node ID.
func openAs(disk *storagetest.Disk, name string) (entity.NodeID, error) {
	cfg, halts := storagetest.Config(disk)
	cfg.NodeName = name
	store, err := storage.Open(cfg)
	if err != nil {
		return "", err
	}
	id := store.Identity().NodeID
	return id, errors.Join(store.Close(), halts.Err())
}

// TestNodeID verifies that a data directory keeps its node ID permanently, and that two directories
// with the same node name get different IDs.
func TestNodeID(t *testing.T) {
	for _, name := range []string{"", "a", "eu-west.node_7", strings.Repeat("x", entity.MaxNodeName)} {
		disk := storagetest.NewDisk()
		id, err := openAs(disk, name)
		if err != nil {
			t.Errorf("%q: %v", name, err)
			continue
		}
		form := regexp.QuoteMeta(name)
		if name == "" {
			form = "node-[0-9a-f]{6}"
		}
		if !regexp.MustCompile("^"+form+"~[0-9a-f]{8}$").MatchString(string(id)) || (name != "" && id.Name() != name) {
			t.Errorf("a node called %q has id %s", name, id)
		}
		for _, again := range []string{"", id.Name()} {
			if got, err := openAs(disk, again); got != id || err != nil {
				t.Errorf("opened again as %q: %s, %v; was %s", again, got, err, id)
			}
		}
		for _, other := range []string{"other", string(id)} {
			if _, err := openAs(disk, other); err == nil {
				t.Errorf("store of node %s was opened under the name %q", id, other)
			}
		}
		if got, err := openAs(storagetest.NewDisk(), name); got == id || err != nil {
			t.Errorf("empty disk: got ID %s for name %q (error: %v), want a new ID", got, name, err)
		}
	}
	for _, name := range []string{"a~b", "a b", "a#1", "\n", "ä", strings.Repeat("x", entity.MaxNodeName+1)} {
		disk := storagetest.NewDisk()
		if _, err := openAs(disk, name); err == nil || !strings.Contains(err.Error(), "invalid node name") {
			t.Errorf("name %q: got %v, want an invalid node name error", name, err)
		}
		if names, err := disk.List(storagetest.Dir); err == nil && len(names) > 0 {
			t.Errorf("name %q was rejected but left files behind: %v", name, names)
		}
	}
}

func TestMalformedIdentityIsRejected(t *testing.T) {
	cluster := entity.NewID()
	for _, id := range []entity.NodeID{"", "n", "n~", "~0123abcd", "n~0123abc", "n~0123abcde", "n~0123ABCD", "n~0123abc~", "n#~0123abcd", "n~0123abcd\n"} {
		if got, err := storage.DecodeIdentity(storage.AppendIdentity(nil, storage.Identity{NodeID: id, Cluster: cluster})); err == nil {
			t.Errorf("%q: %+v", id, got)
		}
	}
	want := storage.Identity{NodeID: "n~0123abcd", Cluster: cluster}
	if got, err := storage.DecodeIdentity(storage.AppendIdentity(nil, want)); got != want || err != nil {
		t.Errorf("%+v, %v; want %s", got, err, fmt.Sprint(want))
	}
}

// TestOpenRejectsOtherFormatVersion verifies that the error explains how to migrate the data.
func TestOpenRejectsOtherFormatVersion(t *testing.T) {
	disk := storagetest.NewDisk()
	if err := storagetest.Open(t, disk).Close(); err != nil {
		t.Fatal(err)
	}
	path := disk.PathJoin(storagetest.Dir, "identity")
	f, err := disk.OpenReadWrite(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := f.WriteAt([]byte("trellis store 1"), 0); err != nil {
		t.Fatal(err)
	}
	if err := f.Close(); err != nil {
		t.Fatal(err)
	}
	cfg, _ := storagetest.Config(disk)
	if _, err := storage.Open(cfg); !fault.Is(err, fault.Conflict) || !strings.Contains(err.Error(), "trellis export") {
		t.Errorf("a directory of an older format: %v", err)
	}
}

// TestOpenRejectsUnsupportedProtocol verifies that a binary does not open the data of a cluster
// whose protocol is too new or too old.
func TestOpenRejectsUnsupportedProtocol(t *testing.T) {
	for unsupported, want := range map[uint64]string{
		protocol.Newest + 1:      "upgrade this node",
		protocol.OldestState - 1: "trellis export",
	} {
		disk := storagetest.NewDisk()
		for _, used := range []uint64{protocol.Oldest, protocol.Newest, unsupported} {
			store := storagetest.Open(t, disk)
			b := store.State().NewBatch(entity.System)
			b.Set(tables.Protocol.Key(entity.System), binary.AppendUvarint(nil, used))
			if err := errors.Join(b.Commit(), b.Close(), store.State().Flush(), store.Close()); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := openAs(disk, ""); !fault.Is(err, fault.Conflict) || !strings.Contains(err.Error(), want) {
			t.Errorf("protocol %d: got %v, want a Conflict error with upgrade instructions", unsupported, err)
		}
	}
}
