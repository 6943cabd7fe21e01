package tasks

import (
	"errors"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// movePollInterval is the interval at which a task checks whether a move that it awaits has ended.
const movePollInterval = 5 * time.Second

// residences holds the residence records of a view. Tasks and sweeps must ignore an application
// that is not active, because its copy may be incomplete, obsolete or deleted.
type residences map[entity.AppID]entity.Residence

func readResidences(v *storage.View) (residences, error) {
	all := residences{}
	return all, tables.Each(v, tables.Residences, func(app entity.AppID, r entity.Residence) { all[app] = r })
}

func (j *Job) residences() (residences, error) {
	v, err := j.View()
	if err != nil {
		return nil, err
	}
	all, err := readResidences(v)
	return all, errors.Join(err, v.Close())
}

// lastChange returns the log index at which an application last entered or left the partition, or
// started to. A scan that must not miss an application starts again when the result changes.
func (all residences) lastChange() (index uint64) {
	for _, r := range all {
		index = max(index, r.Index)
	}
	return index
}

// hasInactiveCopy reports whether the partition has skipped data that may become active.
func (all residences) hasInactiveCopy() bool {
	for _, r := range all {
		if r.State == entity.ResidenceIncoming || r.State == entity.ResidenceFenced {
			return true
		}
	}
	return false
}

// activeView returns a view of partition p, or [command.ErrMoved] if app is not active in it.
func activeView(host Host, p entity.Partition, app entity.AppID) (*storage.View, error) {
	v, err := host.View(p)
	if err != nil {
		return v, err
	}
	if app < entity.FirstApp {
		return v, nil
	}
	r, _, err := tables.Residences.Get(v, app)
	if err != nil {
		return nil, errors.Join(err, v.Close())
	}
	if !r.IsActive() {
		return nil, errors.Join(command.ErrMoved, v.Close())
	}
	return v, nil
}
