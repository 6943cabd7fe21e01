package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/internal/archiver"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/archive"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Loaded describes a partition that was restored from an archive.
type Loaded struct {
	backup.Replayed
	Partition entity.Partition
	Base      backup.Base
	Applied   uint64 // applied index of the restored state
	// lastChange is like Applied, but ignores trailing bookkeeping entries. They are archived only
	// with the next write, so two restores of the same time can differ in them.
	lastChange uint64
}

// RestoreArchive is like [Restore], but restores the cluster to the given time, or to the end of
// its archive if the time is zero. It calls report after each partition.
func RestoreArchive(ctx context.Context, cfg Config, a *backup.Archive, at time.Time, report func(Loaded)) (Restored, error) {
	// Plan all partitions first, so that an invalid time is rejected before any long replay.
	plans := map[entity.Partition]*backup.Plan{}
	var last entity.Partition
	for p := range a.Partitions + 1 {
		if plan, err := a.Plan(ctx, p, at); err == nil {
			plans[p], last = plan, p
		} else if p == entity.System || !backup.IsBeforeFirstBase(err) {
			return Restored{}, err
		}
	}
	return create(ctx, &cfg, archive.Manifest{Cluster: a.Cluster.String()}, func(r *restorer) error {
		add := func(p entity.Partition) error {
			var loaded Loaded
			err := r.add(ctx, p, func(state *storage.State) (err error) {
				if loaded, err = load(ctx, state, plans[p], nil); err == nil {
					report(loaded)
				}
				return err
			})
			r.applied[p] = loaded.lastChange
			if errors.Is(err, backup.ErrAmbiguousTime) {
				err = errors.Join(err, findAmbiguous(ctx, plans, p))
			}
			return err
		}
		if err := add(entity.System); err != nil {
			return err
		}
		count, err := validateSystem(r.store, r.Manifest.Cluster)
		// A partition without a base is created empty, unless it has applications.
		view := r.store.State().View(entity.System)
		readErr := tables.Each(view, tables.Routes, func(_ entity.AppID, route tables.Route) {
			if err == nil && plans[route.Partition] == nil {
				_, err = a.Plan(ctx, route.Partition, at)
			}
		})
		closeErr := view.Close()
		sharesErr := r.setPartitions(max(count, last))
		if err := cmp.Or(err, readErr, closeErr, sharesErr); err != nil {
			return err
		}
		for _, kept := range []bool{false, true} { // Read other shares while the disk is still empty.
			for p := entity.Partition(1); p <= last; p++ {
				if plans[p] == nil || r.Share.has(p) != kept {
					continue
				}
				if err := add(p); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// findAmbiguous returns the errors of all plans whose time is ambiguous, except that of the given
// partition. A wrong clock usually affects several partitions, and each attempt can take long.
func findAmbiguous(ctx context.Context, plans map[entity.Partition]*backup.Plan, except entity.Partition) (all error) {
	for _, p := range slices.Sorted(maps.Keys(plans)) {
		if p == except {
			continue
		}
		_, err := plans[p].Replay(ctx, func([]*raft.Log) error { return nil })
		if errors.Is(err, backup.ErrAmbiguousTime) {
			all = errors.Join(all, err)
		}
	}
	return all
}

// load restores a partition into a state that does not contain it yet. If observe is not nil,
// load calls it before and after each entry that may create, move or delete an application.
func load(ctx context.Context, state *storage.State, plan *backup.Plan, observe func() error) (done Loaded, err error) {
	done = Loaded{Partition: plan.Partition(), Base: plan.Base, lastChange: plan.Base.Applied}
	base, err := plan.OpenBase(ctx)
	if err == nil {
		err = errors.Join(state.Restore(ctx, done.Partition, base), base.Close())
	}
	if err != nil {
		return done, fmt.Errorf("read %s: %w", plan.Base.Name, err)
	}
	r, err := raftfsm.OpenReplayer(state, done.Partition)
	if err != nil {
		return done, err
	}
	defer r.Close()
	if r.Applied() != plan.Base.Applied {
		return done, fault.New(fault.Corrupt, "%s contains partition %d at index %d, want index %d", plan.Base.Name, done.Partition, r.Applied(), plan.Base.Applied)
	}
	done.Replayed, err = plan.Replay(ctx, func(entries []*raft.Log) error {
		for _, e := range slices.Backward(entries) {
			if e.Type == raft.LogCommand && !archiver.IsBookkeeping(e) {
				done.lastChange = max(done.lastChange, e.Index)
				break
			}
		}
		for observe != nil {
			i := slices.IndexFunc(entries, changesApplications)
			if i < 0 {
				break
			}
			for _, part := range [][]*raft.Log{entries[:i], entries[i : i+1]} {
				if err := r.Apply(part); err != nil {
					return err
				}
				if err := observe(); err != nil {
					return err
				}
			}
			entries = entries[i+1:]
		}
		return r.Apply(entries)
	})
	done.Applied = r.Applied()
	if err != nil {
		return done, explainOldCommand(err, state)
	}
	return done, raftfsm.DropOldSearch(state, done.Partition)
}

// explainOldCommand adds the remedy for an archive to an error that wraps [protocol.ErrOldData].
// The system partition is always loaded first.
func explainOldCommand(err error, state *storage.State) error {
	if !errors.Is(err, protocol.ErrOldData) {
		return err
	}
	view := state.View(entity.System)
	used, _, errRead := tables.Protocol.Get(view)
	// The next release also replays an archive that continues past the upgrade to it.
	err = fmt.Errorf("%w; run the same command with %s, whose result this version opens; see docs/operations/upgrade.md",
		err, protocol.Release(used+1))
	return errors.Join(err, errRead, view.Close())
}

// Scratch is a temporary state into which single partitions are restored in order to read them. No
// node runs on it, so it executes no tasks. Each partition can be loaded only once.
type Scratch struct {
	store *storage.Store
	dir   string
}

// OpenScratch creates a Scratch in a new subdirectory of cfg.Storage.Dir, or of the directory for
// temporary files if that is empty. The caller must call [Scratch.Close].
func OpenScratch(cfg Config) (*Scratch, error) {
	sc := cfg.Storage
	if sc.Dir != "" {
		if err := os.MkdirAll(sc.Dir, 0o700); err != nil {
			return nil, fmt.Errorf("create scratch directory: %w", err)
		}
	}
	dir, err := os.MkdirTemp(sc.Dir, "trellis-scratch-")
	if err != nil {
		return nil, fmt.Errorf("create scratch directory: %w", err)
	}
	sc.Dir, sc.New = filepath.Join(dir, "data"), &storage.Work{Name: workRestore, Cluster: entity.NewID()}
	store, err := storage.Open(sc)
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	return &Scratch{store: store, dir: dir}, nil
}

// Close deletes the state and its directory.
func (s *Scratch) Close() error { return errors.Join(s.store.Close(), os.RemoveAll(s.dir)) }

// State returns the state that contains the loaded partitions.
func (s *Scratch) State() *storage.State { return s.store.State() }

// Load restores a partition from an archive.
func (s *Scratch) Load(ctx context.Context, plan *backup.Plan) (Loaded, error) {
	return load(ctx, s.State(), plan, nil)
}

// Snapshot returns a snapshot stream of a loaded partition. The caller must close it.
func (s *Scratch) Snapshot(ctx context.Context, p entity.Partition) (io.ReadCloser, error) {
	spool, err := s.State().Spool(ctx, p, filepath.Join(s.dir, "snapshot")) // Close deletes it.
	if err != nil {
		return nil, err
	}
	return spool.Open()
}

// LoadBackup restores a partition from a backup file. The system partition is stored last, so
// loading it also verifies the checksum of the whole file.
func (s *Scratch) LoadBackup(ctx context.Context, file io.Reader, p entity.Partition) (archive.Manifest, error) {
	in, err := archive.NewReader(file)
	for err == nil {
		var next entity.Partition
		if next, err = in.Next(); err == nil {
			err = ctx.Err()
		}
		if err == nil && next == p {
			if err := restoreSection(ctx, s.State(), p, in); err != nil {
				return in.Manifest, err
			}
			if p != entity.System {
				return in.Manifest, nil
			}
		}
	}
	if errors.Is(err, io.EOF) && p == entity.System {
		err = validateBackup(s.store, in.Manifest)
	}
	return in.Manifest, err
}

// LoadApplication routes an application to the copy that a restore of a backup would choose, and
// returns its partition. The system partition must be loaded. It calls load for the routed
// partition, and for others only if a move may have replaced that copy. If only is not 0, no other
// partition is loaded.
func (s *Scratch) LoadApplication(ctx context.Context, app Application, only entity.Partition, load func(entity.Partition) error) (entity.Partition, error) {
	// A backup captures the system partition last, so it records every move.
	mayReplace := func(_ raftfsm.Copy, _ entity.Partition, isTarget bool) bool { return isTarget }
	return s.search(ctx, app, copySearch{only: only, load: load, mayReplace: mayReplace})
}

// LoadArchivedApplication is like [Scratch.LoadApplication], but reads an archive, from which the
// system partition has been loaded with the same time. If it has found the copy that the system
// partition names, but cannot check another partition for a newer one, it calls warn and continues.
func (s *Scratch) LoadArchivedApplication(ctx context.Context, app Application, a *backup.Archive, at time.Time, system *Loaded, warn func(error)) (Loaded, error) {
	all := map[entity.Partition]Loaded{}
	load := func(p entity.Partition) error {
		plan, err := a.Plan(ctx, p, at)
		if err == nil {
			all[p], err = s.Load(ctx, plan)
		}
		return err
	}
	mayReplace := func(best raftfsm.Copy, p entity.Partition, isTarget bool) bool {
		// A move first changes the source and the system partition, so either can rule it out.
		isCurrent := !system.Exhausted || (best.IsActive() && !all[best.Partition].Exhausted)
		if isCurrent && !isTarget {
			return false
		}
		plan, err := a.Plan(ctx, p, at)
		if err == nil {
			if plan.Base.Time.After(system.Last) && plan.Base.Time.After(system.Base.Time) && !isCurrent {
				return true
			}
			// If the time is ambiguous, loading the partition reports that.
			err = findActivation(ctx, plan, app.Number, warn)
			if errors.Is(err, errActivated) || errors.Is(err, backup.ErrAmbiguousTime) {
				return true
			}
		}
		if err != nil && !isCurrent && !backup.IsBeforeFirstBase(err) {
			warn(fmt.Errorf("cannot check whether the application was moved to partition %d: %w", p, err))
		}
		return false
	}
	chosen, err := s.search(ctx, app, copySearch{partitions: a.Partitions, load: load, mayReplace: mayReplace})
	if err != nil {
		return all[chosen], err
	}
	return all[chosen], ctx.Err()
}

var errActivated = errors.New("log activates a copy of the application")

// findActivation reads the log of a plan without applying it, and returns errActivated if an entry
// activates a copy of app. Otherwise, it passes the warnings of the replay to warn.
func findActivation(ctx context.Context, plan *backup.Plan, app entity.AppID, warn func(error)) error {
	done, err := plan.Replay(ctx, func(entries []*raft.Log) error {
		for _, e := range entries {
			for _, op := range residenceChanges(e) {
				if op.App == app && op.State == entity.ResidenceActive {
					return errActivated
				}
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	for _, warning := range done.Warnings {
		warn(fmt.Errorf("partition %d, to which the application may have been moved: %s", plan.Partition(), warning))
	}
	return nil
}

// residenceChanges returns the [command.SetResidence] operations in a log entry.
func residenceChanges(e *raft.Log) (list []command.SetResidence) {
	if e.Type != raft.LogCommand {
		return nil
	}
	cmds, _ := command.DecodeEntry(e.Data) // A malformed entry changes no residence.
	for i := range cmds {
		if op, ok := cmds[i].Op.(command.SetResidence); ok {
			list = append(list, op)
		}
	}
	return list
}

// copySearch specifies where to search for the copies of an application.
type copySearch struct {
	only       entity.Partition // if not 0, the only partition to load
	partitions entity.Partition // highest number, if it may exceed that in the cluster record
	load       func(entity.Partition) error
	// mayReplace reports whether p must be loaded although best agrees with the system partition.
	// isTarget specifies whether p is the target of an unfinished move.
	mayReplace func(best raftfsm.Copy, p entity.Partition, isTarget bool) bool
}

func (s *Scratch) search(ctx context.Context, app Application, in copySearch) (entity.Partition, error) {
	view := s.State().View(entity.System)
	l, err := raftfsm.ReadLocations(view)
	cluster, _, readErr := tables.Cluster.Get(view)
	if err = errors.Join(err, readErr, view.Close()); err != nil {
		return 0, err
	}
	route := cmp.Or(l.Routes[app.Number], tables.Route{Partition: app.Partition})
	move := l.Moves[app.Number]
	order := []entity.Partition{route.Partition, move.To, move.From}
	for p := range max(in.partitions, entity.Partition(cluster.Partitions)) {
		order = append(order, p+1)
	}
	if in.only != 0 {
		order = []entity.Partition{in.only}
	}
	var inventory raftfsm.Inventory
	var best raftfsm.Copy
	var found, agrees bool
	moving := move.Attempt != 0 && !move.IsFinished()
	for i, p := range order {
		if p == entity.System || slices.Contains(order[:i], p) {
			continue
		}
		isTarget := moving && p == move.To
		if agrees && !in.mayReplace(best, p, isTarget) {
			continue
		}
		if err := in.load(p); i > 0 && backup.IsBeforeFirstBase(err) {
			continue
		} else if err != nil {
			return 0, err
		}
		if err := inventory.Add(s.State(), p); err != nil {
			return 0, err
		}
		best, found = inventory.Choose(app.Number, route, move)
		if !found || best.Partition != p {
			if err := s.store.Drop(ctx, p); err != nil {
				return 0, err
			}
		}
		agrees = found && route.IsServedBy(best.Residence)
		if moving {
			agrees = found && best.Activated >= move.Previous && best.Attempt <= move.Attempt
		}
	}
	switch {
	case !found && in.only != 0:
		return 0, fmt.Errorf("partition %d had no complete copy of application %s at that point; use --at instead", in.only, app.ID)
	case !found:
		return 0, fmt.Errorf("%w of application %s", raftfsm.ErrNoCopy, app.ID)
	case best.Partition == route.Partition:
		return best.Partition, nil
	}
	system, err := raftfsm.OpenReplayer(s.State(), entity.System)
	if err != nil {
		return 0, err
	}
	defer system.Close()
	return best.Partition, system.SetRoute(app.Number, best)
}

// Application describes an application in the system partition.
type Application struct {
	command.Application
	ID      entity.ID
	Deleted time.Time // time of the deletion; zero unless the application is waiting to be purged
	// Partitions lists the partitions that have stored the application, if the caller has tracked it.
	Partitions []entity.Partition
}

// FindApplication looks up an application by its name or UUID in the system partition, which must
// have been loaded. It prefers an existing application to a deleted one with the same name.
func (s *Scratch) FindApplication(org, name string) (app Application, found bool, err error) {
	view := s.State().View(entity.System)
	defer func() { err = errors.Join(err, view.Close()) }()
	for _, rules := range []command.Rules{command.Applications(), command.DeletedApplications()} {
		c, exists, err := storage.ReadCollectionID(view, entity.Management, rules.Collection)
		var e entity.Entity
		if id, isID := entity.ParseID(name); exists && isID {
			e, found, err = storage.ReadEntityByID(view, entity.Management, c, id)
		} else if exists {
			e, found, err = storage.ReadEntityByAlias(view, entity.Management, c, "name", casefold.String(org+"/"+name))
		}
		if err != nil {
			return app, false, err
		}
		if found {
			app.ID = e.ID
			if rules.Collection == command.DeletedApplications().Collection {
				app.Deleted = time.UnixMilli(e.Modified)
			}
			app.Application, err = command.ApplicationOf(&e)
			return app, err == nil, err
		}
	}
	return app, false, nil
}

// TrackApplication loads the system partition, and passes visit each application that has the given
// name or UUID at some point of the replay. It may pass an application repeatedly; the last call
// has its latest state.
func (s *Scratch) TrackApplication(ctx context.Context, plan *backup.Plan, org, name string, visit func(Application)) error {
	observe := func() error {
		app, found, err := s.FindApplication(org, name)
		if found {
			visit(app)
		}
		return err
	}
	_, err := load(ctx, s.State(), plan, observe)
	return errors.Join(err, observe()) // The state before a corrupt segment is still valid.
}

// changesApplications reports whether a log entry may create, move, delete, restore or forget an
// application.
func changesApplications(e *raft.Log) bool {
	if e.Type != raft.LogCommand {
		return false
	}
	cmds, err := command.DecodeEntry(e.Data)
	return err == nil && slices.ContainsFunc(cmds, func(c command.Command) bool {
		for op := range command.All(c.Op) {
			switch op.(type) {
			case command.SetMove, command.CreateApplication, command.DeleteApplication, command.RestoreApplication, command.ForgetApplication,
				command.CreateOrganization, command.DeleteOrganization, command.RestoreOrganization, command.ForgetOrganization:
				return true
			}
		}
		return false
	})
}
