package storage

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	// gapAfter is how many new UUIDs of one period are looked up before a gap is worth its search.
	gapAfter = 16
	// maxGapIDs is how many UUIDs the gaps of a partition take in before all are forgotten.
	maxGapIDs = 4096
	// maxGaps is for how many applications of a partition there are gaps.
	maxGaps = 256
)

// gaps spare a create the search for its UUID in all memtables and levels. New UUIDs begin with
// their time, so they fall into a range of keys that was empty a moment ago. The batch that has
// written everything since knows what is in that range.
//
// Gaps change no answer, so replicas need not have the same ones.
type gaps struct {
	changes uint64 // of the partition, as statePart.commits, that the gaps know of
	of      map[entity.AppID]*gap
	written map[entity.ID]struct{} // in the period of their application's gap
}

// gap is a range of UUIDs of which none is stored but those that were written. It reaches to the
// end of its period.
type gap struct {
	period period
	misses int       // look-ups in the period that found nothing; from gapAfter on, from is set
	from   entity.ID // what is greater is in the gap
}

// period is the start of a UUID: 65 seconds of version 7.
type period [4]byte

// excludes reports whether a UUID is known not to be stored. changes is how many the partition has had.
func (g *gaps) excludes(app entity.AppID, id entity.ID, changes uint64) bool {
	if changes != g.changes || len(g.written) > maxGapIDs || len(g.of) > maxGaps {
		*g = gaps{changes: changes}
	}
	at := g.of[app]
	if at == nil || at.misses < gapAfter || at.period != period(id[:]) || bytes.Compare(id[:], at.from[:]) <= 0 {
		return false
	}
	_, written := g.written[id]
	return !written
}

// missed notes a look-up that found nothing. If there were enough, it looks where the gap begins.
func (g *gaps) missed(db *pebble.DB, p entity.Partition, app entity.AppID, id entity.ID) error {
	if g.of == nil {
		g.of, g.written = map[entity.AppID]*gap{}, map[entity.ID]struct{}{}
	}
	at := g.of[app]
	if at == nil || at.period != period(id[:]) {
		at = &gap{period: period(id[:])}
		g.of[app] = at
	}
	if at.misses++; at.misses != gapAfter {
		return nil
	}
	last := entity.ID(bytes.Repeat([]byte{0xff}, len(id)))
	copy(last[:], at.period[:])
	lower := keys.AppendWhere(nil, p, app, id)
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: lower, UpperBound: append(keys.AppendWhere(nil, p, app, last), 0)})
	if err == nil {
		if at.from = id; it.Last() {
			_, at.from, _ = uuidOf(it.Key())
		}
		err = errors.Join(it.Error(), it.Close())
	}
	if err != nil {
		delete(g.of, app)
		return readError(lower, err)
	}
	return nil
}

// wrote notes a key that is committed.
func (g *gaps) wrote(key []byte) {
	if app, id, ok := uuidOf(key); ok {
		if at := g.of[app]; at != nil && at.period == period(id[:]) {
			g.written[id] = struct{}{}
		}
	}
}

// uuidOf returns what a key of the index of UUIDs names; false for any other key.
func uuidOf(key []byte) (app entity.AppID, id entity.ID, ok bool) {
	if id, ok = keys.DecodeWhere(key); ok {
		app, ok = keys.AppOf(key)
	}
	return app, id, ok
}
