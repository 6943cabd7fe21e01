package raftfsm

import (
	"crypto/sha256"
	"encoding/binary"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func keyOf(n int) command.RequestID {
	sum := sha256.Sum256(binary.BigEndian.AppendUint64(nil, uint64(n)))
	return command.RequestID(sum[:16])
}

// TestRecordsAreFoundUntilEvicted verifies that a record remains available until it is evicted,
// even if the store's cache is reset.
func TestRecordsAreFoundUntilEvicted(t *testing.T) {
	const apps, requests, most = 3, 4000, 1500
	store := storagetest.Open(t, storagetest.NewDisk())
	batch := store.State().NewBatch(3)
	a := dedup.NewIdempotencyStore(batch, func(entity.AppID) error { return nil })
	a.MaxRecords = most
	known := func(app entity.AppID, n int) bool {
		_, found, _, err := a.Find(app, keyOf(-n), &command.Idempotent{Key: keyOf(n)})
		if err != nil {
			t.Fatal(err)
		}
		return found
	}
	first := [apps]int{}
	for n := 1; n <= requests; n++ {
		app := entity.AppID(n % apps)
		if known(16+app, n) {
			t.Fatalf("found a record for request %d before it was added", n)
		}
		_, _, as, err := a.Find(16+app, keyOf(-n), &command.Idempotent{Key: keyOf(n)})
		if err != nil {
			t.Fatal(err)
		}
		stored := command.IdempotencyRecord{Command: keyOf(-n), Record: command.Record{App: 16 + app}}
		if err := a.Remember(as, &stored, int64(n), 0); err != nil {
			t.Fatal(err)
		}
		switch {
		case n%1000 == 0:
			if err := batch.Commit(); err != nil {
				t.Fatal(err)
			}
			batch.Reset()
			a.Reset()
		case n%1000 == 500:
			if err := a.Forget(16+app, int64(n-700), requests); err != nil {
				t.Fatal(err)
			}
			first[app] = max(first[app], n-700)
		case n%7 > 0:
			continue
		}
		if back := n - n*31%min(n, 600); !known(16+entity.AppID(back%apps), back) {
			t.Fatalf("record for request %d not found after request %d", back, n)
		}
	}
	for n := 1; n <= requests; n++ {
		if app := n % apps; known(16+entity.AppID(app), n) != (n >= first[app]) {
			t.Fatalf("request %d was wrongly retained or evicted; the oldest retained request should be %d", n, first[app])
		}
	}
	for app := range entity.AppID(apps) {
		if err := a.Forget(16+app, requests+1, requests); err != nil {
			t.Fatal(err)
		}
	}
	for n := 1; n <= requests; n++ {
		if known(16+entity.AppID(n%apps), n) {
			t.Fatalf("found a record for request %d after all records expired", n)
		}
	}
	if err := batch.Close(); err != nil {
		t.Error(err)
	}
}
