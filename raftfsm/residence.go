package raftfsm

import (
	"errors"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/moves"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Residences returns the partition's residence records, which are at least as recent as
// [Machine.Applied]. The result is immutable. It is safe for concurrent use.
func (m *Machine) Residences() map[entity.AppID]entity.Residence { return m.residences.All() }

// ResidenceIn returns an application's residence in a view of the machine's partition. It needs no
// read for an application that has never moved. It is safe for concurrent use.
func (m *Machine) ResidenceIn(v *storage.View, app entity.AppID) (r entity.Residence, err error) {
	// Records are never deleted, and only a snapshot can store one before it is in memory.
	if m.restoring.Load() || m.Residences()[app] != r {
		r, _, err = tables.Residences.Get(v, app)
	}
	return r, err
}

// Observe calls f with each storage batch after it has been committed and before [Machine.Applied]
// reflects it, until stop is called. It does not report [Machine.Restore]. f must return quickly,
// and must neither retain the batch nor call stop.
//
// Observers are independent, because a canceled attempt of a move can overlap the next one.
func (m *Machine) Observe(f func(*storage.Batch)) (stop func()) {
	o := &m.observers
	o.Lock()
	defer o.Unlock()
	o.list = append(o.list, &f)
	return func() {
		o.Lock()
		defer o.Unlock()
		o.list = slices.DeleteFunc(o.list, func(other *func(*storage.Batch)) bool { return other == &f })
	}
}

func (m *Machine) notifyObservers() {
	m.observers.Lock()
	defer m.observers.Unlock()
	for _, observe := range m.observers.list {
		(*observe)(m.tx.Unmetered)
	}
}

// applyToCopy applies a command that manages an inactive copy of an application. Such a command is
// idempotent, and must not fill the caches with the copy's incomplete data.
func (m *Machine) applyToCopy(cmd *command.Command) (command.Outcome, error) {
	if err := m.cfg.AwaitDurable(); err != nil { // [Machine.Residences] includes uncommitted records.
		return command.Outcome{}, err
	}
	res, err := m.tx.Finish(dispatch(m.tx, cmd.Op))
	return res.Outcome, err
}

// PutResidence replaces an application's residence without the log. For the states incoming and
// gone, it deletes the partition's copy. The caller must flush the state afterward.
func (r *Replayer) PutResidence(app entity.AppID, residence entity.Residence) error {
	r.machine.tx.Begin(&command.Command{App: app, Op: command.SetResidence{}})
	if err := moves.Put(r.machine.tx.Tx, residence); err != nil {
		return err
	}
	return r.machine.commit()
}

// Locations describes where the applications that have been part of a move belong, according to the
// system partition.
type Locations struct {
	Routes map[entity.AppID]tables.Route
	Moves  map[entity.AppID]entity.Move // latest move of each application, if it is still recorded
	Exists map[entity.AppID]bool        // all applications that have a route, including unmoved ones
}

// ReadLocations reads the routes and moves from a view of the system partition.
func ReadLocations(system *storage.View) (Locations, error) {
	l := Locations{map[entity.AppID]tables.Route{}, map[entity.AppID]entity.Move{}, map[entity.AppID]bool{}}
	if err := tables.Each(system, tables.Moves, func(_ uint32, m entity.Move) { l.Moves[m.App] = m }); err != nil {
		return l, err
	}
	return l, tables.Each(system, tables.Routes, func(app entity.AppID, route tables.Route) {
		l.Exists[app] = true
		if route.Attempt != 0 || l.Moves[app].Attempt != 0 {
			l.Routes[app] = route
		}
	})
}

// ReconcileResidences corrects a partition that a repair has rebuilt without its last log entries,
// which may have fenced, activated or purged an application. Like [SkipTo], it bypasses the log.
func ReconcileResidences(state *storage.State, p entity.Partition, l Locations) error {
	r, err := OpenReplayer(state, p)
	if err != nil {
		return err
	}
	defer r.Close()
	for app := range l.Routes {
		for _, step := range l.corrections(p, app, r.machine.Residences()[app], r.Applied()) {
			if err := r.PutResidence(app, step); err != nil {
				return err
			}
		}
	}
	var stored []entity.AppID
	view := state.View(p)
	err = errors.Join(eachApplication(view, p, func(app entity.AppID) { stored = append(stored, app) }), view.Close())
	if err != nil {
		return err
	}
	for _, app := range stored {
		if l.Exists[app] {
			continue
		}
		if err := r.purge(app); err != nil {
			return err
		}
	}
	return nil
}

// corrections returns the records that must replace an application's residence in p, in order.
func (l Locations) corrections(p entity.Partition, app entity.AppID, r entity.Residence, applied uint64) []entity.Residence {
	route, m := l.Routes[app], l.Moves[app]
	gone := entity.Residence{State: entity.ResidenceGone, Attempt: max(r.Attempt, route.Attempt)}
	switch routed, moved := route.Partition == p, m.State == entity.MoveMoved; {
	case moved && m.From == p:
		r.State = entity.ResidenceFenced
		r.Attempt = m.Attempt
		r.Activated = m.Previous
		return []entity.Residence{r}
	case routed && r.Activated >= route.Attempt, !routed && !r.IsActive():
		return nil // The leader lifts obsolete fences and deletes obsolete copies.
	case routed && r.State == entity.ResidenceIncoming && r.Attempt == m.Attempt && r.Sequence == m.Sequence:
		return []entity.Residence{{Attempt: m.Attempt, Activated: m.Attempt, Offset: m.Index - applied}}
	case !routed, moved: // If the target has lost part of its copy, the source takes over again.
		return []entity.Residence{gone}
	}
	// A move is done only when all replicas have the activation, so no replica has survived.
	return []entity.Residence{gone, {Attempt: gone.Attempt, Activated: route.Attempt}}
}
