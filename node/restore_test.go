package node_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/verify"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/storagetest"
)

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) takeBackup() []byte {
	c.t.Helper()
	r, err := c.nodes[0].Backup(c.t.Context())
	c.must(err)
	file, err := io.ReadAll(r)
	c.must(errors.Join(err, r.Close()))
	return file
}

// spliceBackups returns a backup that has partition p of files[p].
func (c *cluster) spliceBackups(files ...[]byte) []byte {
	first, err := archive.NewReader(bytes.NewReader(files[0]))
	c.must(err)
	file, err := io.ReadAll(archive.NewWriter(first.Manifest, func(p entity.Partition) (archive.Section, error) {
		in, _ := archive.NewReader(bytes.NewReader(files[p]))
		for next, _ := in.Next(); next != p; {
			next, _ = in.Next()
		}
		data, err := io.ReadAll(in)
		return archive.Section{ReadCloser: io.NopCloser(bytes.NewReader(data)), Size: int64(len(data))}, err
	}))
	c.must(err)
	return file
}

func (c *cluster) recoveryConfig(i int, share recovery.Share) recovery.Config {
	cfg := c.config(i, 1)
	cfg.Storage.NodeName, cfg.Storage.Log, cfg.Storage.Halt = cfg.Name, cfg.Log, cfg.Halt
	return recovery.Config{Storage: cfg.Storage, Share: share}
}

// restoreSource restores one state of a cluster.
type restoreSource func(recovery.Config) (recovery.Restored, error)

func fromFile(file []byte) restoreSource {
	return func(cfg recovery.Config) (recovery.Restored, error) {
		return recovery.Restore(context.Background(), cfg, bytes.NewReader(file))
	}
}

func fromArchive(a *backup.Archive, at time.Time) restoreSource {
	return func(cfg recovery.Config) (recovery.Restored, error) {
		return recovery.RestoreArchive(context.Background(), cfg, a, at, func(recovery.Loaded) {})
	}
}

// restoreOnto replaces the disk of node i with a restored one, and returns its checked partitions.
func (c *cluster) restoreOnto(i int, share recovery.Share, from restoreSource) []entity.Partition {
	c.t.Helper()
	c.machines[i].disk = storagetest.NewDisk()
	cfg := c.recoveryConfig(i, share)
	done, err := from(cfg)
	if c.must(err); len(done.Orphans) > 0 {
		c.t.Errorf("the restore reported the orphans %v", done.Orphans)
	}
	store, err := storage.Open(cfg.Storage)
	c.must(err)
	defer store.Close()
	partitions, err := store.Partitions()
	c.must(err)
	for _, p := range partitions {
		view := store.State().View(p)
		report, err := verify.Partition(c.t.Context(), view)
		if view.Close(); err != nil || report.Found > 0 {
			c.t.Fatalf("check of partition %d: %v %v", p, err, report.Problems)
		}
	}
	return partitions
}

// wantOnlyCopy starts node 0, and checks that it has one writable copy of app, which can be moved.
func (c *cluster) wantOnlyCopy(app entity.AppID, home entity.Partition, entities uint64) {
	c.t.Helper()
	c.startFirst()
	defer c.stop(0)
	c.write(0, app, "restored")
	if got, others := count(c.t, c.nodes[0], app)-1, len(movingKeys(c.nodes[0], 3-home, app)); got != entities || others > 0 {
		c.t.Fatalf("got %d entities and %d keys outside partition %d, want %d and 0", got, others, home, entities)
	}
	if c.nodes[0].Cluster().Partitions == 1 {
		return
	}
	c.startMove(app, 3-home)
	waittest.Until(c.t, "the next move has switched", func() bool {
		list, err := c.nodes[0].Moves(c.t.Context())
		return err == nil && list[len(list)-1].State == entity.MoveMoved
	})
	c.write(0, app, "moved")
}

func TestRestoreAtEachStepOfScalingOut(t *testing.T) {
	if testing.Short() {
		t.Skip("restores the cluster at each step of a move")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		store, reached, resume := backup.Dir(t.TempDir()), make(chan node.MoveStep), make(chan struct{})
		c, app := startWithApp(t, 1, func(_ int, cfg *node.Config) {
			cfg.Archive = &node.ArchiveConfig{Store: store, Interval: time.Second, HoldBytes: 1 << 30}
			cfg.BeforeMoveStep = func(ctx context.Context, _ entity.Move, step node.MoveStep) {
				reached <- step
				select {
				case <-resume:
				case <-ctx.Done():
				}
			}
		})
		id := c.nodes[0].Cluster().ID
		c.mustApply(app, command.KeepChanges{Collection: items.Collection, Until: 1 << 60})
		time.Sleep(5 * time.Second)
		_, err := (&backup.Schedule{Store: store, Keep: 1}).Run(t.Context(), id, c.nodes[0].Backup)
		c.must(err)

		type point struct {
			at       time.Time
			file     []byte
			home     entity.Partition
			entities uint64
		}
		points, written := map[node.MoveStep]point{}, uint64(1)
		capture := func(step node.MoveStep, home entity.Partition) {
			if step != "switch" && step != "activate" {
				c.write(0, app, string(step))
				written++
			}
			at := time.Now()
			points[step] = point{at, c.takeBackup(), home, written}
			time.Sleep(time.Millisecond)
		}
		capture("one partition", 1)
		interrupted, err := c.nodes[0].Backup(t.Context())
		c.must(errors.Join(err, c.nodes[0].SetPartitions(t.Context(), 2)))
		if _, err := io.ReadAll(interrupted); !fault.Is(err, fault.Conflict) {
			t.Errorf("a backup without the new partition returned %v, want a conflict", err)
		}
		interrupted.Close()
		capture("added", 1)
		c.startMove(app, 2)
		for step := node.MoveStep(""); step != "clean up"; resume <- struct{}{} {
			if step = <-reached; step == "clean up" {
				capture(step, 2)
			} else if points[step].file == nil {
				capture(step, 1)
			}
		}
		c.awaitMove()
		capture("done", 2)
		c.stop(0)

		a, err := backup.OpenArchive(t.Context(), store, id, func(err error) { t.Error(err) })
		c.must(err)
		if r, err := a.Ranges(t.Context()); err != nil || len(r) != 1 || r[0].From.After(points["one partition"].at) {
			t.Errorf("got ranges %v and error %v, want one that starts before the new partition", r, err)
		}
		c.change = nil
		for step, p := range points {
			t.Log("restoring step", step)
			if got, warnings := c.exportArchive(a, p.at); got != p.home || warnings != nil {
				t.Errorf("an export reads partition %d, want %d; warnings: %v", got, p.home, warnings)
			}
			for _, from := range []restoreSource{fromFile(p.file), fromArchive(a, p.at)} {
				c.restoreOnto(0, recovery.Share{}, from)
				c.wantOnlyCopy(app, p.home, p.entities)
			}
		}
		for _, tc := range []struct{ system, source, target, want node.MoveStep }{
			{"added", "done", "done", "done"},
			{"added", "switch", "copy", "switch"},
			{"done", "added", "added", "added"},
			{"copy", "start", "clean up", "clean up"},
			{"done", "done", "activate", ""},
		} {
			t.Logf("restoring %+v", tc)
			file := c.spliceBackups(points[tc.system].file, points[tc.source].file, points[tc.target].file)
			want := points[tc.want]
			if got, err := c.exportedPartition(file); got != want.home {
				t.Errorf("an export reads partition %d, want %d; error %v", got, want.home, err)
			}
			if tc.want != "" {
				c.restoreOnto(0, recovery.Share{}, fromFile(file))
				c.wantOnlyCopy(app, want.home, want.entities)
				continue
			}
			c.machines[0].disk = storagetest.NewDisk()
			if _, err := fromFile(file)(c.recoveryConfig(0, recovery.Share{})); !errors.Is(err, raftfsm.ErrNoCopy) || !strings.Contains(err.Error(), "acme/") {
				t.Errorf("got error %v, want one that names the application", err)
			}
		}

		// Only the target's records show that the source's fenced copy is obsolete.
		shared := newCluster(t, 2, nil)
		for i := range 2 {
			shared.restoreOnto(i, recovery.Share{Number: uint32(i + 1), Count: 2}, fromArchive(a, points["clean up"].at))
		}
		shared.start(1, 0, 1)
		if got := count(t, shared.nodes[1], app); got != points["clean up"].entities || len(movingKeys(shared.nodes[0], 1, app)) > 0 {
			t.Errorf("the shares have %d entities, or a second copy", got)
		}
	})
}

// exportedPartition returns the partition from which "trellis export" reads the first application.
func (c *cluster) exportedPartition(file []byte) (entity.Partition, error) {
	cfg := c.recoveryConfig(0, recovery.Share{})
	cfg.Storage.Dir = c.t.TempDir()
	s, err := recovery.OpenScratch(cfg)
	c.must(err)
	defer s.Close()
	load := func(p entity.Partition) error {
		_, err := s.LoadBackup(c.t.Context(), bytes.NewReader(file), p)
		return err
	}
	c.must(load(entity.System))
	return s.LoadApplication(c.t.Context(), recovery.Application{Application: command.Application{Number: entity.FirstApp, Partition: 1}}, 0, load)
}

func TestBackupFailsIfACleanupOvertakesIt(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 1, nil)
		c.startFirst()
		app := newAppIn(t, c.nodes[0], "acme", 2)
		r, err := c.nodes[0].Backup(t.Context())
		c.must(err)
		defer r.Close()
		c.startMove(app, 1)
		time.Sleep(5 * time.Second)
		c.mustApply(entity.Management, command.SetMove{Action: command.MoveFinish, Move: entity.Move{ID: 1, Attempt: 1}})
		if _, err := io.ReadAll(r); !fault.Is(err, fault.Conflict) {
			t.Errorf("got error %v, want a conflict", err)
		}
	})
}

func TestRestoreOntoSeveralMachines(t *testing.T) {
	if testing.Short() {
		t.Skip("restores a cluster onto five machines")
	}
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		const shares, spare = 5, 5
		c := newCluster(t, shares+1, func(_ int, cfg *node.Config) { cfg.Partitions, cfg.NameWait = shares, time.Second })
		c.startFirst()
		older := c.takeBackup()
		var apps []entity.AppID
		for i := range shares {
			apps = append(apps, newAppIn(t, c.nodes[0], fmt.Sprint("org", i), entity.Partition(i+1)))
			c.write(0, apps[i], "before")
		}
		file := c.takeBackup()
		c.stop(0)
		for i := range shares {
			got := c.restoreOnto(i, recovery.Share{Number: uint32(i + 1), Count: shares}, fromFile(file))
			if want := []entity.Partition{0, entity.Partition(i + 1)}[min(i, 1):]; !slices.Equal(got, want) {
				t.Fatalf("share %d has partitions %v, want %v", i+1, got, want)
			}
		}
		wantRejected := func(number, count uint32, file []byte, message string) {
			t.Helper()
			c.restoreOnto(spare, recovery.Share{Number: number, Count: count}, fromFile(file))
			if err := c.launch(spare, c.config(spare, 1)); err == nil || !strings.Contains(err.Error(), message) {
				t.Errorf("share %d/%d: got error %v, want %q", number, count, err, message)
			}
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := node.Start(ctx, c.config(0, 1)); err == nil || !strings.Contains(err.Error(), "shares [2 3 4 5] of 5") {
			t.Fatalf("share 1 without the others: got error %v", err)
		}
		var starting sync.WaitGroup
		starting.Go(func() { c.start(3, 0, 1, 2, 3) })
		c.waitForLog(0, "shares [5] of 5")
		wantRejected(5, 5, older, "does not match")
		wantRejected(4, 4, file, "does not match")
		wantRejected(2, 5, file, "already has share 2/5")
		c.start(1, 4)
		starting.Wait()
		waittest.Until(t, "every partition has three voters", func() bool {
			voters := 0
			for i, n := range c.nodes[:shares] {
				list := n.Partitions()[1:]
				if len(list) == shares {
					t.Fatalf("node %d has all partitions", i+1)
				}
				for _, s := range list {
					if s.Ready && s.Role != "nonvoter" {
						voters++
					}
				}
			}
			return voters >= 3*shares
		})
		wantRejected(2, 5, file, c.nodes[0].Cluster().ID.String()+" was formed without it; check that join")
		c.stop(0)
		c.start(1, 0)
		for i, app := range apps {
			c.write(i, app, "after")
			if got := count(t, c.nodes[c.leaderOf(entity.Partition(i+1))], app); got != 2 || !c.nodes[i].Paused() {
				t.Errorf("application %d has %d entities, want 2 in a paused cluster", app, got)
			}
		}
	})
}

// exportArchive is like exportedPartition, but reads an archive.
func (c *cluster) exportArchive(a *backup.Archive, at time.Time) (_ entity.Partition, warnings []error) {
	c.t.Helper()
	ctx, cfg := c.t.Context(), c.recoveryConfig(0, recovery.Share{})
	cfg.Storage.Dir = c.t.TempDir()
	s, err := recovery.OpenScratch(cfg)
	c.must(err)
	defer s.Close()
	plan, err := a.Plan(ctx, entity.System, at)
	c.must(err)
	system, err := s.Load(ctx, plan)
	c.must(err)
	app := recovery.Application{Application: command.Application{Number: entity.FirstApp, Partition: 1}}
	loaded, err := s.LoadArchivedApplication(ctx, app, a, at, &system, func(err error) { warnings = append(warnings, err) })
	c.must(err)
	return loaded.Partition, warnings
}

func TestExportFromIncompleteArchives(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		var gate moveGate
		dir := t.TempDir()
		c, app := startWithApp(t, 1, func(i int, cfg *node.Config) {
			gate.install(i, cfg)
			cfg.Archive = &node.ArchiveConfig{Store: backup.Dir(dir), Interval: time.Second, HoldBytes: 1 << 30}
		})
		id := c.nodes[0].Cluster().ID
		open := func() *backup.Archive {
			a, err := backup.OpenArchive(t.Context(), backup.Dir(dir), id, func(err error) { t.Error(err) })
			c.must(err)
			return a
		}
		// An Archive caches its listings, so the logs of the system partition and the source end here.
		truncated := func() *backup.Archive {
			time.Sleep(3 * time.Second)
			a := open()
			for p := range entity.Partition(2) {
				_, err := a.Plan(t.Context(), p, time.Time{})
				c.must(err)
			}
			a.Partitions = 3
			return a
		}
		before := truncated()
		resume := c.moveUntil(&gate, app, node.NewPartition, "fence")
		during, unreadable, copying := truncated(), truncated(), time.Now()
		time.Sleep(time.Millisecond)
		resume()
		time.Sleep(5 * time.Second)
		c.stop(0)
		for i, a := range []*backup.Archive{before, during} {
			if got, warnings := c.exportArchive(a, time.Time{}); got != 3 || warnings != nil {
				t.Errorf("archive %d: the export reads partition %d, want 3; warnings: %v", i, got, warnings)
			}
		}

		c.change = nil
		c.restoreOnto(0, recovery.Share{}, fromArchive(open(), time.Time{}))
		c.startFirst()
		if all, err := c.nodes[0].Restrictions(); err != nil || all[3] != (node.Restriction{DedicatedTo: app}) {
			t.Errorf("got restrictions %v and error %v after a restore, want a dedicated partition 3", all, err)
		}
		c.stop(0)

		var base string
		for _, p := range []entity.Partition{2, 3} {
			plan, err := open().Plan(t.Context(), p, copying)
			c.must(err)
			base = filepath.Join(dir, plan.Base.Name)
			c.must(os.Remove(base))
		}
		if got, warnings := c.exportArchive(unreadable, copying); got != 1 || len(warnings) != 2 {
			t.Errorf("got partition %d and warnings %v, want the source and two warnings", got, warnings)
		}
		for _, target := range []string{"a gap", "no files"} {
			if got, warnings := c.exportArchive(open(), copying); got != 1 || warnings != nil {
				t.Errorf("target with %s: got partition %d and warnings %v, want the source", target, got, warnings)
			}
			c.must(os.RemoveAll(filepath.Dir(base)))
		}
	})
}

func TestTwoNodesWithTheFirstShare(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		c := newCluster(t, 3, nil)
		c.startFirst()
		file := c.takeBackup()
		c.stop(0)
		for i, number := range []uint32{1, 1, 2} {
			c.restoreOnto(i, recovery.Share{Number: number, Count: 2}, fromFile(file))
		}
		ctx, cancel := context.WithCancel(t.Context())
		var waiting sync.WaitGroup
		for i := range 2 {
			waiting.Go(func() { c.nodes[i], _ = node.Start(ctx, c.config(i, 1)) })
			c.waitForLog(i, "shares [2] of 2")
		}
		err := c.launch(2, c.config(2, 1))
		cancel()
		if waiting.Wait(); err == nil || !strings.Contains(err.Error(), "only one node may have share 1/2") || c.nodes[0] != nil || c.nodes[1] != nil {
			t.Fatalf("got error %v, want a rejection and no running node", err)
		}
		c.start(1, 0, 2)
	})
}
