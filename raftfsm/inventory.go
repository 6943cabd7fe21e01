package raftfsm

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/moves"
	"github.com/trellisdb/trellis/raftfsm/internal/registry"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// ErrNoCopy reports that no partition of an [Inventory] has all data of an application.
var ErrNoCopy = errors.New("no partition has a complete copy")

// Orphan identifies the data of an application that the system partition has no route for.
type Orphan struct {
	Partition entity.Partition
	App       entity.AppID
}

// Copy describes an application in one partition.
type Copy struct {
	entity.Residence
	Partition entity.Partition
	hasData   bool
}

// recency orders complete copies by when they last served their application. An attempt
// first fences the source, then activates the target, and lifts the fence if it is reverted.
func (c Copy) recency() uint64 {
	switch start := 3 * uint64(c.Attempt); {
	case !c.IsActive():
		return start
	case c.Activated == c.Attempt:
		return start + 1
	default:
		return start + 2
	}
}

// Inventory lists the applications in partitions that were captured at different times, so that a
// route may name an incomplete copy. The zero value is empty. See
// docs/design/backups.md#restoring-a-cluster.
type Inventory struct {
	partitions  []entity.Partition
	copies      map[entity.AppID][]Copy
	lastApp     entity.AppID
	lastAttempt uint32
}

// Add lists the applications of an application partition, which the caller may then drop.
func (inv *Inventory) Add(state *storage.State, p entity.Partition) error {
	view := state.View(p)
	found := map[entity.AppID]Copy{}
	err := errors.Join(
		tables.Each(view, tables.Purged, func(app entity.AppID, _ struct{}) { inv.lastApp = max(inv.lastApp, app) }),
		tables.Each(view, tables.Residences, func(app entity.AppID, r entity.Residence) { found[app] = Copy{r, p, false} }),
		eachApplication(view, p, func(app entity.AppID) { found[app] = Copy{found[app].Residence, p, true} }),
		view.Close())
	if err != nil {
		return fmt.Errorf("list applications of partition %d: %w", p, err)
	}
	inv.partitions = append(inv.partitions, p)
	if inv.copies == nil {
		inv.copies = map[entity.AppID][]Copy{}
	}
	for app, c := range found {
		inv.copies[app] = append(inv.copies[app], c)
		inv.lastApp = max(inv.lastApp, app)
		inv.lastAttempt = max(inv.lastAttempt, c.Attempt)
	}
	return nil
}

// eachApplication calls visit for each application that has data in a view of partition p.
func eachApplication(view *storage.View, p entity.Partition, visit func(entity.AppID)) error {
	lower, _ := keys.AppRange(p, entity.FirstApp)
	_, upper := keys.PartitionRange(p)
	it, err := view.Scan(lower, upper)
	if err != nil {
		return err
	}
	for ok := it.First(); ok; ok = it.SeekGE(lower) {
		app, _ := keys.AppOf(it.Key())
		visit(app)
		_, lower = keys.AppRange(p, app)
	}
	return errors.Join(it.Err(), it.Close())
}

// Choose returns the complete copy that served an application last. latest is the application's
// latest move, or the zero value.
func (inv *Inventory) Choose(app entity.AppID, route tables.Route, latest entity.Move) (best Copy, found bool) {
	origin := route.Partition
	if route.Attempt != 0 {
		origin = latest.From
		if latest.Previous != 0 {
			origin = entity.System // The partition in which the application was created is unknown.
		}
	}
	// An application has neither keys nor a record until its first write or its first fence.
	best, found = Copy{Partition: origin}, slices.Contains(inv.partitions, origin)
	if slices.ContainsFunc(inv.copies[app], func(c Copy) bool { return c.Partition == origin }) {
		found = false
	}
	for _, c := range inv.copies[app] {
		complete := c.IsActive() || c.State == entity.ResidenceFenced
		if !complete {
			continue
		}
		winsTie := c.recency() == best.recency() && c.Partition == route.Partition
		if !found || c.recency() > best.recency() || winsTie {
			best, found = c, true
		}
	}
	return best, found
}

// Lost returns the sorted names of the applications that have a route in state, but no complete
// copy in the inventory.
func (inv *Inventory) Lost(state *storage.State) (names []string, err error) {
	view := state.View(entity.System)
	l, err := ReadLocations(view)
	err = errors.Join(err, tables.Each(view, tables.Routes, func(app entity.AppID, route tables.Route) {
		if _, found := inv.Choose(app, route, l.Moves[app]); !found {
			names = append(names, describeRoute(view, route))
		}
	}), view.Close())
	slices.Sort(names)
	return names, err
}

// Reconcile routes each application to the copy that [Inventory.Choose] returns, lifts its fence,
// deletes all other data and ends all moves. It also prevents the reuse of application and attempt
// numbers. [Inventory.Lost] must return no application. The state must contain the system
// partition; partitions that it lacks are skipped.
//
// Like [ReplaceTopology], Reconcile bypasses the Raft log, and the caller must flush the state.
func (inv *Inventory) Reconcile(state *storage.State) (orphans []Orphan, err error) {
	view := state.View(entity.System)
	routes := map[entity.AppID]tables.Route{}
	defer func() { err = errors.Join(err, view.Close()) }()
	l, err := ReadLocations(view)
	routesErr := tables.Each(view, tables.Routes, func(app entity.AppID, r tables.Route) { routes[app] = r })
	if err := cmp.Or(err, routesErr); err != nil {
		return nil, err
	}
	chosen := map[entity.AppID]Copy{}
	for app, route := range routes {
		chosen[app], _ = inv.Choose(app, route, l.Moves[app])
	}
	for _, app := range slices.Sorted(maps.Keys(inv.copies)) {
		kept, routed := chosen[app]
		for _, c := range inv.copies[app] {
			orphaned := c.hasData && (!routed || (c.Attempt == 0 && kept.Attempt == 0 && c.Partition != kept.Partition))
			if orphaned {
				orphans = append(orphans, Orphan{c.Partition, app})
			}
			if err := c.reconcile(state, app, kept, orphaned); err != nil {
				return nil, fmt.Errorf("reconcile application %d in partition %d: %w", app, c.Partition, err)
			}
		}
	}
	return orphans, inv.updateSystem(state, routes, l.Moves, chosen)
}

// describeRoute names an application for an error message. It omits a name that it cannot read.
func describeRoute(system *storage.View, route tables.Route) string {
	c, _, _ := storage.ReadCollectionID(system, entity.Management, command.Applications().Collection)
	e, _, _ := storage.ReadEntityByID(system, entity.Management, c, route.ID)
	for m := range jsontext.Members(e.JSON) {
		if name, _ := m.Text(); m.Is("name") {
			return fmt.Sprintf("%s (%s)", name, route.ID)
		}
	}
	return route.ID.String()
}

// reconcile activates c if it is in the partition of kept, and deletes it otherwise.
func (c Copy) reconcile(state *storage.State, app entity.AppID, kept Copy, orphaned bool) error {
	var steps []entity.Residence
	attempt := max(c.Attempt, kept.Attempt)
	if c != kept && c.State != entity.ResidenceGone && attempt != 0 {
		steps = append(steps, entity.Residence{State: entity.ResidenceGone, Attempt: attempt})
	}
	if c.Partition == kept.Partition && !c.IsActive() {
		steps = append(steps, entity.Residence{Attempt: attempt, Activated: kept.Activated, Offset: kept.Offset})
	}
	if len(steps) == 0 && !orphaned {
		return nil
	}
	r, err := OpenReplayer(state, c.Partition)
	if err != nil {
		return err
	}
	defer r.Close()
	if r.Applied() == 0 {
		return nil // The partition has been dropped.
	}
	for _, step := range steps {
		if err := r.PutResidence(app, step); err != nil {
			return err
		}
	}
	if !orphaned {
		return nil
	}
	return r.purge(app)
}

// purge deletes all data of an application without the log.
func (r *Replayer) purge(app entity.AppID) error {
	r.machine.tx.Begin(&command.Command{App: app, Op: command.PurgeApplication{}})
	if _, err := dispatch(r.machine.tx, command.PurgeApplication{}); err != nil {
		return err
	}
	return r.machine.commit()
}

func (inv *Inventory) updateSystem(state *storage.State, routes map[entity.AppID]tables.Route, latest map[entity.AppID]entity.Move, chosen map[entity.AppID]Copy) error {
	system, err := OpenReplayer(state, entity.System)
	if err != nil {
		return err
	}
	defer system.Close()
	for app, c := range chosen {
		if route := routes[app]; route.Partition != c.Partition || route.Attempt != c.Activated {
			if err := system.SetRoute(app, c); err != nil {
				return err
			}
		}
	}
	b := system.machine.tx.Unmetered
	for app, m := range latest {
		if m.IsFinished() {
			continue
		}
		m.State = entity.MoveAborted
		m.Error = "the cluster was restored"
		m.Changed = time.Now().UnixMilli()
		if chosen[app].Partition == m.To {
			m.State = entity.MoveDone
			m.Error = ""
			m.Percent = 100
		}
		tables.Moves.Put(b, m.ID, m)
	}
	next, err := registry.NextApp(system.machine.tx)
	attempt, _, readErr := tables.LastAttempt.Get(b)
	if err = cmp.Or(err, readErr); err != nil {
		return err
	}
	if inv.lastApp >= next {
		tables.NextApp.Put(b, uint64(inv.lastApp+1))
	}
	if inv.lastAttempt > attempt {
		tables.LastAttempt.Put(b, inv.lastAttempt)
	}
	return system.machine.commit()
}

// SetRoute routes an application to a copy without the log. r must belong to the system partition.
func (r *Replayer) SetRoute(app entity.AppID, to Copy) error {
	r.machine.tx.Begin(&command.Command{App: entity.Management, Time: time.Now().UnixMilli(), Op: command.SetMove{}})
	if err := moves.SetRoute(r.machine.tx, app, to.Partition, to.Activated); err != nil {
		return fmt.Errorf("route application %d to partition %d: %w", app, to.Partition, err)
	}
	return r.machine.commit()
}
