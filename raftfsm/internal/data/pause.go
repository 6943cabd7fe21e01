package data

import (
	"fmt"
	"hash/crc32"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file lets a mutation that keeps conflicting pause the writes to the data that it reads. Any
// caller of a mutation can cause a pause, so each is limited and is followed by an equal gap.

// maxPauseMillis is a third of a mutation's time limit, because its third run is the first that a
// pause can protect. The CPU limit is not enough, because a run on a busy node also waits.
const maxPauseMillis = 5000

// pauseSubject is an entity, all entities of a collection, or an entity's edges in one direction.
type pauseSubject struct {
	collection string
	id         entity.ID
	end        entity.End
	direction  byte
}

// hash returns the value for [entity.WritePause.Subjects]. A collision only delays a write.
func (s pauseSubject) hash() uint32 {
	return crc32.ChecksumIEEE(fmt.Appendf(nil, "%s %s %d %d %d", s.collection, s.id.String(), s.end.Collection, s.end.Seq, s.direction))
}

// pauseSubjects returns the hashes of the subjects whose writes can invalidate the reads.
func pauseSubjects(reads []command.Read) (hashes []uint32) {
	for i := range reads {
		r := &reads[i]
		subject := pauseSubject{collection: r.Collection}
		switch r.Kind {
		case command.ReadSettings:
			continue
		case command.ReadEdges:
			subject = pauseSubject{end: r.Source, direction: r.Direction}
		case command.ReadEntity:
			subject.id = r.ID // It is zero for a missing entity, which any write may create.
		default:
		}
		hashes = append(hashes, subject.hash())
	}
	slices.Sort(hashes)
	return slices.Compact(hashes)
}

// isWithin reports whether the command's time is in the interval of p. It allows for commands that
// were proposed shortly before, but not for an interval that a wrong clock has put in the future.
func isWithin(tx *Tx, p *entity.WritePause) bool {
	return tx.Time > p.From-2*maxPauseMillis && tx.Time < p.Until
}

func putPause(tx *Tx, p entity.WritePause) {
	tables.WritePause.In(tx.App).Put(tx.Unmetered, p)
	tx.ForgetDeployed()
}

// endPause starts the gap after a pause. The gap starts now, even if the pause expired earlier,
// because the pause has still held back the writes of nodes whose clocks are behind.
func endPause(tx *Tx, p *entity.WritePause) {
	length := 1 + max(0, min(tx.Time, p.Until)-p.From)
	putPause(tx, entity.WritePause{From: tx.Time, Until: tx.Time + length})
}

// pauseAfterConflict starts the pause that a commit has requested, if one may start now. It returns
// [command.ConflictPaused] if the commit then owns a pause, and otherwise the given cause.
func pauseAfterConflict(tx *Tx, op *command.Commit, cause command.ConflictCause) (command.ConflictCause, error) {
	last, err := tx.WritePause()
	if err != nil || op.PauseMillis == 0 {
		return cause, err
	}
	next := entity.WritePause{Request: tx.request, From: tx.Time, Until: tx.Time + min(op.PauseMillis, maxPauseMillis)}
	switch within, ended := isWithin(tx, last), len(last.Subjects) == 0; {
	case within && (ended || last.Request != tx.request):
		return cause, nil
	case within: // The mutation has read other data this time, which does not extend its pause.
		next = *last
	case !ended:
		endPause(tx, last)
		return cause, nil
	}
	next.Subjects = pauseSubjects(op.Reads)
	if len(next.Subjects) == 0 {
		return cause, nil
	}
	putPause(tx, next)
	return command.ConflictPaused, nil
}

// checkPause records that the command writes the subjects; see [Tx.PauseError]. It ends a pause
// that has expired or that belongs to the command.
func checkPause(tx *Tx, subjects ...pauseSubject) {
	if tx.App < entity.FirstApp || tx.pauseErr != nil {
		return
	}
	p, err := tx.WritePause()
	switch {
	case err != nil || len(p.Subjects) == 0:
		tx.pauseErr = err
	case p.Request == tx.request || !isWithin(tx, p):
		endPause(tx, p)
	default:
		for _, s := range subjects {
			if _, paused := slices.BinarySearch(p.Subjects, s.hash()); paused {
				tx.pauseErr = command.Rejection{Fault: command.ErrPaused}
			}
		}
	}
}

func checkEdgePause(tx *Tx, e *edge) {
	checkPause(tx, pauseSubject{end: e.source, direction: keys.Outbound}, pauseSubject{end: e.target, direction: keys.Inbound})
}

// PauseError returns a rejection if the command has written data that a mutation has paused. It
// must be called at the end of every command.
func (tx *Tx) PauseError() error { return tx.pauseErr }
