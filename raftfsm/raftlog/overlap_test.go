package raftlog_test

import (
	"errors"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// TestOnlyCommandsOfALeaderOverlap verifies that only a leader's commands are written
// asynchronously. When any other write returns, that write and all earlier commands must be
// durable.
func TestOnlyCommandsOfALeaderOverlap(t *testing.T) {
	type step struct {
		name     string
		do       func(*raftlog.Store) error
		overlaps bool
	}
	store := func(entry raft.Log) func(*raftlog.Store) error {
		return func(s *raftlog.Store) error {
			entry.Index, entry.Term = 11, 2
			return s.StoreLogs([]*raft.Log{&entry})
		}
	}
	for _, leads := range []bool{true, false} {
		for _, now := range []step{
			{"a command", store(raft.Log{Data: []byte("x")}), leads},
			{"a large command", store(raft.Log{Data: make([]byte, 48<<10)}), false},
			{"a configuration", store(raft.Log{Type: raft.LogConfiguration}), false},
			{"a no-op", store(raft.Log{Type: raft.LogNoop}), false},
			{"a new term", func(s *raftlog.Store) error { return s.SetUint64([]byte("CurrentTerm"), 3) }, false},
			{"a vote", func(s *raftlog.Store) error {
				return errors.Join(s.SetUint64([]byte("LastVoteTerm"), 3), s.Set([]byte("LastVoteCand"), []byte("b")))
			}, false},
			{"a deletion", func(s *raftlog.Store) error { return s.DeleteRange(10, 10) }, false},
		} {
			disk := storagetest.NewDisk()
			_, log := open(t, disk)
			log.Overlap(func() bool { return leads })
			if err := log.StoreLogs(entries(1, 10, 1)); err != nil {
				t.Fatal(err)
			}
			if got, want := log.DurableIndex(10) == 10, !leads; got != want {
				t.Errorf("leader = %v: first commands reported as durable = %v", leads, got)
			}
			if err := now.do(log); err != nil {
				t.Fatalf("%s: %v", now.name, err)
			}
			last, _ := log.LastIndex()
			if got := log.DurableIndex(last) < last; got != now.overlaps {
				t.Errorf("leader = %v, %s: returned before the sync = %v", leads, now.name, got)
			}
			if err := log.WaitDurable(last); err != nil || log.DurableIndex(last) != last {
				t.Errorf("%s: after WaitDurable(%d), durable index = %d (error: %v)", now.name, last, log.DurableIndex(last), err)
			}
			_, after := open(t, powerLoss(disk))
			if found, _ := after.LastIndex(); found != last {
				t.Errorf("%s: the log ends at %d after a power loss, at %d before", now.name, found, last)
			}
		}
	}
}

// TestFailedSyncIsFinal injects a sync failure after StoreLogs has returned. The store must halt
// the node, and every later wait or write must fail.
func TestFailedSyncIsFinal(t *testing.T) {
	var broken atomic.Bool
	cfg, halts := storagetest.Config(storagetest.LogFailing(storagetest.NewDisk(), &broken))
	store, err := storage.Open(cfg) // The test does not close the store, because a halted store must not be closed.
	if err != nil {
		t.Fatal(err)
	}
	log, err := raftlog.Open(store, partition)
	if err != nil {
		t.Fatal(err)
	}
	log.Overlap(func() bool { return true })
	if err := errors.Join(log.StoreLogs(entries(1, 10, 1)), log.WaitDurable(10), halts.Err()); err != nil {
		t.Fatal(err)
	}
	broken.Store(true)
	if err := log.StoreLogs(entries(11, 11, 1)); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		if err := log.WaitDurable(11); err == nil || log.DurableIndex(11) != 10 {
			t.Errorf("after a failed sync: durable index = %d, error = %v; want 10 and an error", log.DurableIndex(11), err)
		}
		broken.Store(false)
	}
	if err := log.StoreLogs(entries(12, 12, 1)); err == nil {
		t.Error("StoreLogs succeeded after a failed sync")
	}
	if err := log.SetUint64([]byte("CurrentTerm"), 2); err == nil {
		t.Error("SetUint64 succeeded after a failed sync")
	}
	if halts.Err() == nil {
		t.Error("the node did not halt")
	}
}

// voter is a simulated replica with a real log store.
type voter struct {
	disk    *storagetest.Disk
	store   *storage.Store
	log     *raftlog.Store
	applied uint64
}

// start opens a simulated replica. Its disk syncs block while the given mutex is locked. The caller
// must call stop.
func start(t *testing.T, disk *storagetest.Disk, hold *sync.RWMutex) *voter {
	t.Helper()
	cfg, _ := storagetest.Config(storagetest.LogHeld(disk, hold))
	store, err := storage.Open(cfg)
	if err != nil {
		t.Fatal(err)
	}
	log, err := raftlog.Open(store, partition)
	if err != nil {
		t.Fatal(err)
	}
	return &voter{disk: disk, store: store, log: log}
}

func (v *voter) stop(t *testing.T) {
	t.Helper()
	if err := v.store.Close(); err != nil {
		t.Error(err)
	}
}

// lastOn opens the log on the given disk and returns its last index.
func lastOn(t *testing.T, disk *storagetest.Disk) uint64 {
	t.Helper()
	v := start(t, disk, new(sync.RWMutex))
	defer v.stop(t)
	last, _ := v.log.LastIndex()
	return last
}

// violations specifies which safety rules for asynchronous log writes the simulation breaks on
// purpose. Each field disables one rule.
type violations struct{ applyEarly, advertiseEarly, respondEarly, overlapConfiguration bool }

// simulatePowerLoss simulates a leader with slow syncs, one fully caught-up follower and one empty
// follower, and cuts the leader's power at the given step. It returns the number of entries that
// were applied on some replica without being durable on a majority. The second result is false if
// the simulation ended before that step.
func simulatePowerLoss(t *testing.T, at, percent int, wrong violations) (lost uint64, cut bool) {
	t.Helper()
	var slow, quick sync.RWMutex
	held := false
	hold := func(now bool) {
		if now != held {
			held = now
			if now {
				slow.Lock()
			} else {
				slow.Unlock()
			}
		}
	}
	leader, follower := start(t, storagetest.NewDisk(), &slow), start(t, storagetest.NewDisk(), &quick)
	defer leader.stop(t)
	defer follower.stop(t)
	defer hold(false)
	leader.log.Overlap(func() bool { return true })
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	step := func() bool {
		if at--; at == 0 {
			cut = true
			rng := rand.New(rand.NewPCG(uint64(percent), 1))
			both := min(lastOn(t, storagetest.CutPower(leader.disk, percent, rng)), lastOn(t, powerLoss(follower.disk)))
			if applied := max(leader.applied, follower.applied); applied > both {
				lost = applied - both
			}
		}
		return cut
	}
	// write stores an entry on the leader and the follower. They form a majority, so Raft then
	// considers the entry committed.
	write := func(entry *raft.Log) {
		must(leader.log.StoreLog(entry))
		if !step() {
			must(follower.log.StoreLog(entry))
			step()
		}
	}

	const last = 5
	for index := uint64(1); index <= last && !cut; index++ {
		entry := entries(index, index, 1)[0]
		if index == 2 {
			// Make entry 2 a configuration change, which Raft applies as soon as it is committed,
			// without waiting for the leader's disk.
			if hold(wrong.overlapConfiguration); !wrong.overlapConfiguration {
				entry.Type = raft.LogConfiguration
			}
			if write(entry); !cut {
				leader.applied = index
				step()
			}
			hold(false)
			must(leader.log.WaitDurable(index))
			continue
		}
		hold(true)
		write(entry)
		if !cut {
			advertised := leader.log.DurableIndex(index)
			if wrong.advertiseEarly {
				advertised = index
			}
			follower.applied = advertised
			if wrong.applyEarly {
				leader.applied = index
			}
			step()
		}
		if cut || index == last {
			break
		}
		hold(false)
		must(leader.log.WaitDurable(index))
		leader.applied = index
		step()
	}
	if !cut {
		// Simulate the follower becoming the leader of a new term and resending entries that the
		// old leader already has. Once the old leader acknowledges those entries, they are
		// committed, so they must be durable by then. The old leader persists the new term before
		// it responds, and that write also syncs the entries.
		if !wrong.respondEarly {
			hold(false)
			must(leader.log.SetUint64([]byte("CurrentTerm"), 2))
		}
		follower.applied = last
		step()
	}
	return lost, cut
}

// TestPowerLossOfALeader cuts the leader's power at every step between StoreLogs and the sync. No
// entry may have been applied, and thus acknowledged, unless it is durable on a majority. The test
// also verifies that the simulation detects the violation of each safety rule.
func TestPowerLossOfALeader(t *testing.T) {
	percents := testscale.Pick([]int{0}, []int{0, 50, 100})
	for name, tc := range map[string]struct {
		wrong violations
		loses bool
	}{
		"no violation":                                {},
		"applies before the sync":                     {violations{applyEarly: true}, true},
		"advertises the commit index before the sync": {violations{advertiseEarly: true}, true},
		"responds to a new leader before the sync":    {violations{respondEarly: true}, true},
		"configurations overlap like others":          {violations{overlapConfiguration: true}, true},
	} {
		lost, cuts := uint64(0), 0
		for _, percent := range percents {
			for at := 1; ; at++ {
				n, cut := simulatePowerLoss(t, at, percent, tc.wrong)
				if !cut {
					break
				}
				lost, cuts = lost+n, cuts+1
			}
		}
		if (lost > 0) != tc.loses || cuts < 50*len(percents)/3 {
			t.Errorf("%s: %d entries lost in %d power losses", name, lost, cuts)
		}
	}
}
