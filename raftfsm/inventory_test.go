package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

func TestChooseReturnsTheCopyThatServedLast(t *testing.T) {
	in := func(p entity.Partition, state entity.ResidenceState, attempt, activated uint32) Copy {
		return Copy{Partition: p, Residence: entity.Residence{State: state, Attempt: attempt, Activated: activated}}
	}
	const active, fenced = entity.ResidenceActive, entity.ResidenceFenced
	for name, tc := range map[string]struct {
		copies   []Copy
		previous uint32
		want     entity.Partition
	}{
		"activated":                  {[]Copy{in(1, fenced, 5, 0), in(2, active, 5, 5)}, 0, 2},
		"reverted":                   {[]Copy{in(1, active, 5, 0), in(2, active, 5, 5)}, 0, 1},
		"reverted and fenced again":  {[]Copy{in(1, fenced, 6, 0), in(2, active, 5, 5)}, 0, 1},
		"earlier attempt aborted":    {[]Copy{in(1, active, 4, 0), in(2, active, 5, 5)}, 0, 2},
		"no keys yet":                {[]Copy{in(2, entity.ResidenceIncoming, 5, 0)}, 0, 1},
		"source lacks an activation": {nil, 3, 0},
		"source deleted":             {[]Copy{in(1, entity.ResidenceGone, 5, 0)}, 0, 0},
	} {
		inv := Inventory{partitions: []entity.Partition{1, 2}, copies: map[entity.AppID][]Copy{entity.FirstApp: tc.copies}}
		got, found := inv.Choose(entity.FirstApp, tables.Route{Partition: 2, Attempt: 5}, entity.Move{From: 1, To: 2, Previous: tc.previous})
		if found != (tc.want != 0) || found && got.Partition != tc.want {
			t.Errorf("%s: got %+v, %v; want partition %d", name, got, found, tc.want)
		}
	}
}
