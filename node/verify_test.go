package node_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func (c *cluster) mustSucceed(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func plantedKey(p entity.Partition) []byte { return keys.AppendChunk(nil, p, 999, entity.ID{1}, 0) }

// plantValue durably writes a value of the given size to one replica, bypassing the log.
func (c *cluster) plantValue(i int, p entity.Partition, size int) {
	state, value := c.nodes[i].Store().State(), make([]byte, size)
	rand.NewChaCha8([32]byte{}).Read(value)
	b := state.NewBatch(p)
	b.Set(plantedKey(p), value)
	c.mustSucceed(errors.Join(b.Commit(), state.Flush()))
}

// plantFile gives all replicas a large value in a file with the given suffix, and returns node i's.
func (c *cluster) plantFile(i int, p entity.Partition, suffix string) storagetest.File {
	for j := range c.nodes {
		c.plantValue(j, p, map[string]int{".sst": 30 << 10, ".blob": 60 << 10}[suffix])
	}
	waittest.Pass(time.Second)
	return c.largestStateFile(i, suffix)
}

func (c *cluster) largestStateFile(i int, suffix string) (largest storagetest.File) {
	for _, f := range storagetest.Files(c.t, c.machines[i].disk) {
		if strings.Contains(f.Path, "state") && strings.HasSuffix(f.Path, suffix) && f.Size > largest.Size {
			largest = f
		}
	}
	return largest
}

func (c *cluster) verification(through int, p entity.Partition) entity.Verification {
	s, err := c.nodes[through].ClusterStatus(c.t.Context())
	c.mustSucceed(err)
	return s.Verifications[p]
}

// writeSteadily writes through node i until the returned function is called, which returns the
// number of writes.
func (c *cluster) writeSteadily(i int, app entity.AppID, delay time.Duration) func() uint64 {
	var stop atomic.Bool
	var written atomic.Uint64
	var writers sync.WaitGroup
	for range 3 {
		writers.Go(func() {
			for ; !stop.Load(); time.Sleep(rand.N(delay)) {
				if _, err := c.nodes[i].Propose(context.Background(), app, create(fmt.Sprint("steady", written.Add(1)))); err != nil {
					c.t.Errorf("write: %v", err)
				}
			}
		})
	}
	finish := func() uint64 { stop.Store(true); writers.Wait(); return written.Load() }
	c.t.Cleanup(func() { finish() })
	return finish
}

// awaitRebuilt waits until node i has a healthy replacement of its first replica of partition 1.
func (c *cluster) awaitRebuilt(i int) {
	c.t.Helper()
	waittest.Until(c.t, "the replica is replaced", func() bool { number, _ := c.nodes[i].Store().Replica(1); return number > 3 })
	c.healthy(i)
}

func verifyOften(_ int, cfg *node.Config) { cfg.VerifyEvery = 4 * time.Second }

func TestVerifyAgreesDuringWrites(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, nil)
		c.writeSteadily(0, app, time.Millisecond)
		var verifying sync.WaitGroup
		for _, n := range c.nodes {
			verifying.Go(func() {
				for range 5 {
					if digests, agree, err := n.Verifier().Verify(t.Context(), 1); !agree {
						t.Errorf("got %+v and error %v, want agreement", digests, err)
					}
				}
			})
		}
		verifying.Wait()
	})
}

func TestVerificationScheduleSurvivesRestarts(t *testing.T) {
	if testing.Short() {
		t.Skip("restarts a cluster repeatedly")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, _ := startWithApp(t, 3, func(_ int, cfg *node.Config) { cfg.VerifyEvery = 20 * time.Second })
		for start := time.Now(); time.Since(start) < 30*time.Second; waittest.Pass(6 * time.Second) {
			for i := range 3 {
				c.stop(i)
			}
			c.start(3, 0, 1, 2)
		}
		if v := c.verification(0, 1); v.Version != 1 {
			t.Errorf("got %+v, want exactly one verification", v)
		}
	})
}

func TestChangedLeaderIsReplaced(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, verifyOften)
		bad := c.leaderOf(1)
		n, stop, start := c.nodes[bad], c.writeSteadily((bad+1)%3, app, 300*time.Millisecond), time.Now()
		c.plantValue(bad, 1, 1)
		c.awaitRebuilt(bad)
		if took := time.Since(start); took > 15*time.Second {
			t.Errorf("the replacement took %v", took)
		}
		if want, got := stop()+3, count(t, n, app); got != want {
			t.Errorf("got %d entities, want %d", got, want)
		}
		c.verifyReplicas(bad, 1)
		if v := c.verification(bad, 1); v.Mismatches != 1 {
			t.Errorf("got %+v, want one mismatch", v)
		}
	})
}

func TestCopyOfChangedLeaderDoesNotOutvoteCorrectReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("repairs a replica from a snapshot")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, func(_ int, cfg *node.Config) {
			cfg.MarkerInterval, cfg.MarkerMaxAge, cfg.TrailingEntries = time.Second, time.Second, 2
		})
		bad := c.leaderOf(1)
		good, copied := (bad+1)%3, (bad+2)%3
		c.plantValue(bad, 1, 1)
		c.stop(copied)
		for i := range 10 {
			c.write(bad, app, fmt.Sprint("missed", i))
		}
		waittest.Pass(3 * time.Second)
		c.start(3, copied)
		waittest.Until(t, "the snapshot causes a verification", func() bool { return c.verification(good, 1).Mismatches > 0 })
		c.stop(copied)
		c.start(3, copied)
		_, _, err := c.nodes[good].Verifier().Verify(t.Context(), 1)
		c.mustSucceed(err)
		if v := c.verification(good, 1); !v.NoMajority || len(v.Rejected) > 0 {
			t.Fatalf("got %+v, want no majority", v)
		}
		wantObstacle(t, c.nodes[good], accept, "--keep")
		stop := c.writeSteadily(bad, app, 20*time.Millisecond)
		mustRepair(t, c.nodes[bad], node.RepairOptions{AcceptDataLoss: true, Keep: c.nodes[good].ID().Name()})
		c.wantRedundant(good, app, stop()+13)
		waittest.Until(t, "the record shows a majority", func() bool { return !c.verification(good, 1).NoMajority })
		if c.hasPlantedValue(bad, 1) {
			t.Error("the changed state has survived")
		}
	})
}

func (c *cluster) hasPlantedValue(i int, p entity.Partition) bool {
	view := c.nodes[i].Store().State().View(p)
	defer view.Close()
	_, found, _ := view.Get(nil, plantedKey(p))
	return found
}

func TestDisputedReplicaIsNeitherMovedNorReplaced(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 4, func(_ int, cfg *node.Config) { cfg.Partitions, cfg.ReplaceAfter = 1, time.Second })
		c.start(3, 0, 1, 2)
		c.plantValue(1, 1, 1)
		c.plantValue(2, 1, 2)
		n, correct := c.nodes[1], c.nodes[0].ID()
		_, _, err := n.Verifier().Verify(t.Context(), 1)
		c.mustSucceed(errors.Join(err, n.SetMemberState(t.Context(), correct, entity.Draining, false)))
		c.start(1, 3)
		c.stop(0)
		waittest.Pass(20 * time.Second)
		if !slices.Contains(c.replicaNodes(1, 1), correct) {
			t.Fatal("the only correct replica was replaced")
		}
		c.start(3, 0)
		mustRepair(t, n, node.RepairOptions{AcceptDataLoss: true, Keep: string(correct)})
		waittest.Until(t, "the replica has moved", func() bool { return !c.nodes[0].Hosts(1) })
		if c.hasPlantedValue(3, 1) {
			t.Error("a changed state has spread")
		}
	})
}

func TestCorruptReplicaIsRebuilt(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		suffix  string
		restart bool // corrupt the first block, which the replica needs to start
	}{{".sst", false}, {".blob", false}, {".sst", true}} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				c, app := startWithApp(t, 3, verifyOften)
				bad := c.leaderOf(1)
				file, disk := c.plantFile(bad, 1, test.suffix), c.machines[bad].disk
				if test.restart {
					c.stop(bad)
					file = c.largestStateFile(bad, test.suffix)
					storagetest.Flip(t, disk, file.Path, 0, 0)
					c.start(3, bad)
				} else {
					storagetest.Flip(t, disk, file.Path, 100, 0)
				}
				c.awaitRebuilt(bad)
				waittest.Until(t, "the file is deleted", func() bool { return !slices.Contains(storagetest.Files(t, disk), file) })
				if got, corrupt := count(t, c.nodes[bad], app), c.nodes[bad].Report().Corrupt; got != 3 || len(corrupt) > 0 {
					t.Errorf("got %d entities and corruption %v, want 3 and none", got, corrupt)
				}
			})
		})
	}
}

func TestCorruptReplicaWaitsForHealthyMajority(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, verifyOften)
		file := c.plantFile(0, 1, ".blob")
		c.stop(2)
		storagetest.Flip(t, c.machines[0].disk, file.Path, 100, 0)
		waittest.Until(t, "the corruption is found", func() bool { return c.nodes[0].Report().Corrupt[1] != "" })
		waittest.Pass(3 * time.Second)
		c.write(0, app, "still available")
		c.start(3, 2)
		c.awaitRebuilt(0)
	})
}

func TestBadSystemReplicaRejectsTheDataDirectory(t *testing.T) {
	t.Parallel()
	for _, cause := range []string{"differs", "checksum"} {
		t.Run(cause, func(t *testing.T) {
			simtest.Run(t, func(t *testing.T) {
				var halted [3]atomic.Bool
				c, app := startWithApp(t, 3, func(i int, cfg *node.Config) {
					verifyOften(i, cfg)
					cfg.Halt = func(error) { halted[i].Store(true) }
				})
				bad := c.leaderOf(entity.System)
				id := c.nodes[bad].ID()
				if cause == "differs" {
					c.plantValue(bad, entity.System, 1)
				} else {
					storagetest.Flip(t, c.machines[bad].disk, c.plantFile(bad, entity.System, ".blob").Path, 100, 0)
				}
				waittest.Until(t, "the node halts", halted[bad].Load)
				c.stop(bad)
				c.waitForDiskFault((bad+1)%3, id, node.Corrupt)
				c.wantRejected(bad, cause)
				c.write((bad+1)%3, app, "after")
			})
		})
	}
}

func TestCorruptLeaderLetsAnotherReplicaSendASnapshot(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c, app := startWithApp(t, 3, func(_ int, cfg *node.Config) {
			cfg.MarkerInterval, cfg.MarkerMaxAge, cfg.TrailingEntries = time.Second, time.Second, 2
		})
		waittest.Pass(11 * time.Second) // Let the preferred leader take over.
		bad := c.leaderOf(1)
		file, lagging := c.plantFile(bad, 1, ".blob"), (bad+1)%3
		c.stop(lagging)
		for i := range 10 {
			c.write(bad, app, fmt.Sprint("missed", i))
		}
		waittest.Pass(3 * time.Second)
		storagetest.Flip(t, c.machines[bad].disk, file.Path, 100, 0)
		c.start(3, lagging)
		c.awaitRebuilt(bad)
	})
}
