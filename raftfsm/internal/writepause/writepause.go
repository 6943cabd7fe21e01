// Package writepause lets a mutation that keeps conflicting pause the writes to the data that it
// reads. Any caller of a mutation can cause a pause, so each is limited and is followed by an equal
// gap.
package writepause

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxMillis is a third of a mutation's time limit, because its third run is the first that a pause
// can protect. The CPU limit is not enough, because a run on a busy node also waits.
const maxMillis = 5000

// Guard tracks whether the command that is being applied writes paused data. It is not safe for
// concurrent use.
type Guard struct {
	tx  *txn.Tx
	err error
}

// New returns a Guard for the commands of tx.
func New(tx *txn.Tx) *Guard { return &Guard{tx: tx} }

// Reset discards the state of the previous command.
func (g *Guard) Reset() { g.err = nil }

// Err returns a rejection if the command has written data that a mutation has paused. It must be
// called at the end of every command.
func (g *Guard) Err() error { return g.err }

// Subject is an entity, all entities of a collection, or an entity's edges in one direction.
type Subject struct {
	Collection string
	ID         entity.ID

	End       entity.End
	Direction byte
}

// hash returns the value for [entity.WritePause.Subjects]. A collision only delays a write.
func (s Subject) hash() uint32 {
	return crc32.ChecksumIEEE(fmt.Appendf(nil, "%s %s %d %d %d", s.Collection, s.ID.String(), s.End.Collection, s.End.Seq, s.Direction))
}

// NoteWrite records that the command writes the subjects. It ends a pause that has expired or that
// belongs to the command.
func (g *Guard) NoteWrite(subjects ...Subject) {
	if g.tx.App < entity.FirstApp || g.err != nil {
		return
	}
	pause, err := g.tx.WritePause()
	if err != nil {
		g.err = err
		return
	}
	if len(pause.Subjects) == 0 {
		return
	}
	if g.owns(pause) || !g.isWithin(pause) {
		g.end(pause)
		return
	}
	for _, s := range subjects {
		if _, paused := slices.BinarySearch(pause.Subjects, s.hash()); paused {
			g.err = command.Rejection{Fault: command.ErrPaused}
		}
	}
}

// Request starts the pause that a conflicting commit has requested, if one may start now. It
// reports whether the commit then owns a pause.
func (g *Guard) Request(op *command.Commit) (bool, error) {
	tx := g.tx
	last, err := tx.WritePause()
	if err != nil {
		return false, err
	}
	if op.PauseMillis == 0 {
		return false, nil
	}
	next := entity.WritePause{Request: entity.ID(tx.Request), From: tx.Time, Until: tx.Time + min(op.PauseMillis, maxMillis)}
	isGap := len(last.Subjects) == 0
	switch within := g.isWithin(last); {
	case within && (isGap || !g.owns(last)):
		return false, nil
	case within: // The mutation has read other data this time, which does not extend its pause.
		next = *last
	case !isGap:
		g.end(last)
		return false, nil
	}
	next.Subjects = subjectsOf(op.Reads)
	if len(next.Subjects) == 0 {
		return false, nil
	}
	g.put(next)
	return true, nil
}

// subjectsOf returns the hashes of the subjects whose writes can invalidate the reads.
func subjectsOf(reads []command.Read) []uint32 {
	var hashes []uint32
	for i := range reads {
		r := &reads[i]
		subject := Subject{Collection: r.Collection}
		switch r.Kind {
		case command.ReadSettings:
			continue
		case command.ReadEdges:
			subject = Subject{End: r.Source, Direction: r.Direction}
		case command.ReadEntity:
			subject.ID = r.ID // It is zero for a missing entity, which any write may create.
		default:
		}
		hashes = append(hashes, subject.hash())
	}
	slices.Sort(hashes)
	return slices.Compact(hashes)
}

func (g *Guard) owns(p *entity.WritePause) bool { return p.Request == entity.ID(g.tx.Request) }

// isWithin reports whether the command's time is in the interval of p. It allows for commands that
// were proposed shortly before, but not for an interval that a wrong clock has put in the future.
func (g *Guard) isWithin(p *entity.WritePause) bool {
	return g.tx.Time > p.From-2*maxMillis && g.tx.Time < p.Until
}

// end starts the gap after a pause. The gap starts now, even if the pause expired earlier, because
// the pause has still held back the writes of nodes whose clocks are behind.
func (g *Guard) end(p *entity.WritePause) {
	now := g.tx.Time
	length := 1 + max(0, min(now, p.Until)-p.From)
	g.put(entity.WritePause{From: now, Until: now + length})
}

func (g *Guard) put(p entity.WritePause) {
	tables.WritePause.In(g.tx.App).Put(g.tx.Unmetered, p)
	g.tx.ForgetDeployed()
}
