package changes

import (
	"cmp"
	"errors"

	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage/entity"
)

// errReferenced ends the search for an entity that refers to a target.
var errReferenced = errors.New("target is referenced")

// affectsReferrers reports whether a change creates or deletes a target that the given entities
// refer to. index is the log index of the change.
func (s *watchScan) affectsReferrers(by query.Referrers, index uint64, former, current *entity.Entity) (bool, error) {
	if (former == nil) == (current == nil) || by.Collection == 0 {
		return false, nil
	}
	if s.worker.shared { // One result serves all subscribers.
		by.Where = nil
	}
	referenced, known := s.referenced[by]
	if known {
		return referenced, nil
	}
	if current == nil {
		index = notWritten // A deletion also affects the versions that were written after it.
	}
	err := s.findReferrer(by, cmp.Or(former, current).ID, index)
	referenced = errors.Is(err, errReferenced)
	if err != nil && !referenced {
		return false, err
	}
	s.referenced[by] = referenced
	return referenced, nil
}

// findReferrer returns errReferenced if a version that was written up to the given log index may
// refer to a target. It includes replaced versions, because a client can still have them.
func (s *watchScan) findReferrer(by query.Referrers, target entity.ID, until uint64) error {
	condition := rule.Widen(by.Where)
	newer := map[entity.Seq]bool{}
	check := func(e *entity.Entity) error {
		refers := false
		err := cond.EachID(nil, e, by.Property, func(id entity.ID, _ bool) bool {
			refers = id == target
			return !refers
		})
		if err != nil {
			return err
		}
		if !refers || newer[e.Seq] {
			return nil
		}
		matches, err := condition.Matches(&rule.Caller{}, e, rule.Stored)
		if matches {
			return errReferenced
		}
		return err
	}
	complete, err := s.eachChange(by.Collection, cmp.Or(s.since.received, s.since.index), func(index uint64, r *entity.JournalEntry) error {
		if len(r.Former) > 0 {
			e, err := entity.DecodeRecord(r.Former)
			if err == nil {
				err = check(&e)
			}
			if err != nil {
				return err
			}
		}
		if index > until && len(newer) < maxNewer {
			newer[r.Seq] = true
		}
		return s.pace(len(r.Former))
	})
	if !complete {
		return cmp.Or(err, errReferenced)
	}
	value := entity.Value{Class: entity.StringClass, String: target.String()}
	return query.Span{Property: by.Property, Low: value, High: value}.Each(s.view, s.app, by.Collection, s.pace, check)
}

// maxNewer limits the memory of [watchScan.findReferrer]. Further entities can cause a needless
// reset.
const maxNewer = 4096
