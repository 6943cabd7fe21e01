package query

import (
	"bytes"
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// walk yields entities in the order of an index.
type walk interface {
	// next returns the next entity. newGroup is true if the entity's index values differ from those
	// of the previous entity, which means that the previous group of ties is complete.
	next() (seq entity.Seq, newGroup, ok bool)
	// used returns statistics for the query plan: whether the walk runs backward, and the number of
	// keys that it has examined.
	used() (back bool, examined int)
}

// classes lists the value classes in sort order.
var classes = [...]byte{keys.ClassNumber, keys.ClassString, keys.ClassBool, keys.ClassMissing}

// valueWalk iterates over the ordered index of a property or over part of a composite index. In
// both directions, entities with equal values are returned newest first.
//
// A forward walk is a single scan. A backward walk finds the last key of each group of equal values
// and then reads that group forward from its first key. It scans each value class (number, string
// and so on) separately, because descending order does not reverse the order of the classes.
type valueWalk struct {
	search *search
	index  string
	scan   *scan
	prefix []byte
	desc   []bool // for each sort key, whether the index stores it in descending order
	back   bool
	mask   byte     // flag bits that must be set in an index entry for the walk to return it
	bounds keyRange // key range of the walk

	group   []byte // key prefix of the current group, including its values
	seq     entity.Seq
	flags   byte
	key     []byte
	done    bool
	unread  bool // whether the iterator is at an entry that has not been returned yet
	started bool
	inRun   bool // whether a backward walk is in the middle of a group of equal values, which it reads in key order
	parked  bool // whether a backward walk has left its iterator on the key that precedes the current group of equal values
}

// walkStart is the position at which an index traversal resumes. It consists of the sort values,
// and a rank that identifies one entity among those that have these values.
type walkStart struct {
	encodedKeys [][]byte
	rank        uint64
	// whether to resume after the entity identified by rank, instead of at the first entity that
	// has these sort values
	afterRank bool
}

// start positions the walk. If at is nil, the walk starts at its first entry.
func (w *valueWalk) start(at *walkStart) {
	w.scan = w.search.scan(w.bounds.lower, w.bounds.upper)
	if at == nil || w.search.err != nil {
		return
	}
	w.started = true
	w.group = append(w.group[:0], w.prefix...)
	for i, encoded := range at.encodedKeys[:len(w.desc)] {
		n := len(w.group)
		w.group = append(w.group, encoded...)
		if w.desc[i] {
			invert(w.group[n+1:])
		}
	}
	w.key = append(w.key[:0], w.group...)
	if at.afterRank {
		w.key = keys.Successor(binary.BigEndian.AppendUint64(w.key, at.rank))
	}
	w.unread = w.scan.seek(w.key)
	if w.back {
		w.unread = w.unread && bytes.HasPrefix(w.scan.key(), w.group)
		w.inRun = w.unread
	} else {
		w.done = !w.unread
	}
}

// next implements [walk].
func (w *valueWalk) next() (seq entity.Seq, newGroup, ok bool) {
	for !w.done && w.search.err == nil {
		var startsGroup bool
		if w.back {
			startsGroup = w.stepBack()
		} else {
			startsGroup = w.step()
		}
		newGroup = newGroup || startsGroup
		if !w.done && w.search.err == nil && w.flags&w.mask == w.mask {
			return w.seq, newGroup, true
		}
	}
	return 0, false, false
}

// load decodes the entry at the iterator's position.
func (w *valueWalk) load() {
	value := w.scan.value()
	if len(value) == 0 {
		w.corrupt()
		return
	}
	w.seq = keys.Tail(w.scan.key())
	w.flags = value[0]
}

func (w *valueWalk) corrupt() {
	w.search.fail(fault.New(fault.Corrupt, "partition %d: malformed entry %x in index %s", w.search.view.Partition(), w.scan.key(), w.index))
}

// step advances the walk and reports whether the entry starts a new group.
func (w *valueWalk) step() bool {
	moved := true
	switch {
	case w.unread:
		w.unread = false
	case !w.started:
		moved = w.scan.first()
	default:
		moved = w.scan.next()
	}
	w.started = true
	if !moved {
		w.done = true
		return false
	}
	w.load()
	key := w.scan.key()
	end := w.valuesEnd(key, len(w.desc))
	if end < 0 || bytes.Equal(key[:end], w.group) {
		return false
	}
	w.group = append(w.group[:0], key[:end]...)
	return true
}

// valuesEnd returns the offset in key just past the given number of sort values, or -1 if the key
// is corrupt.
func (w *valueWalk) valuesEnd(key []byte, values int) int {
	at := len(w.prefix)
	for _, desc := range w.desc[:values] {
		n := keys.ValueEnd(key[at:], desc)
		if n < 0 {
			w.corrupt()
			return -1
		}
		at += n
	}
	return at
}

// stepBack moves to the next entry in the current group of equal values or, if there is none, to
// the first entry of the preceding group. It reports whether the entry starts a new group.
func (w *valueWalk) stepBack() bool {
	if w.unread {
		w.unread = false
		w.load()
		return false
	}
	if w.inRun {
		if w.scan.next() && bytes.HasPrefix(w.scan.key(), w.group) {
			w.load()
			return false
		}
		w.inRun, w.parked = false, false
	}
	if w.search.err != nil || !w.prevGroup() {
		w.done = true
		return false
	}
	w.load()
	w.parked = w.scan.prev()
	if w.parked && bytes.HasPrefix(w.scan.key(), w.group) {
		w.parked, w.inRun = false, w.scan.seek(w.group)
		w.load()
	}
	return true
}

// prevGroup moves a backward walk to the preceding group of entries with equal values, and
// positions the iterator at the group's last key.
func (w *valueWalk) prevGroup() bool {
	if !w.started {
		w.started = true
		w.group = append(w.group, w.prefix...)
		return w.descend(0)
	}
	last := len(w.desc) - 1
	for level := last; level >= 0; level-- {
		base := w.valuesEnd(w.group, level)
		class := w.group[base]
		if !w.parked || level < last {
			w.key = append(w.key[:0], w.group[:w.valuesEnd(w.group, level+1)]...)
			w.parked = w.scan.seekBefore(w.key)
		}
		if w.parked && w.inClass(base, class) {
			return w.enterGroup(level)
		}
		for _, other := range classes {
			if other > class && w.seekLastInClass(base, other) {
				return w.enterGroup(level)
			}
		}
	}
	return false
}

// inClass reports whether the current key consists of w.group[:base] followed by a value of the
// given class.
func (w *valueWalk) inClass(base int, class byte) bool {
	key := w.scan.key()
	return len(key) > base && bytes.Equal(key[:base], w.group[:base]) && key[base] == class
}

// seekLastInClass moves to the last key that consists of w.group[:base] followed by a value of the
// given class.
func (w *valueWalk) seekLastInClass(base int, class byte) bool {
	w.key = append(append(w.key[:0], w.group[:base]...), class+1)
	return w.scan.seekBefore(w.key) && w.inClass(base, class)
}

// enterGroup copies the first level+1 sort values of the current index key into w.group. If there
// are further sort keys, it calls descend to choose their values.
func (w *valueWalk) enterGroup(level int) bool {
	key := w.scan.key()
	end := w.valuesEnd(key, level+1)
	if end < 0 {
		return false
	}
	w.group = append(w.group[:0], key[:end]...)
	return level == len(w.desc)-1 || w.descend(level+1)
}

// descend chooses the value at which a backward walk starts for the sort key with the given index,
// and appends that value to w.group. It finds the first value class (number, string and so on) that
// has index entries, and chooses the last value in that class.
func (w *valueWalk) descend(level int) bool {
	base := len(w.group)
	for _, class := range classes {
		if w.seekLastInClass(base, class) {
			return w.enterGroup(level)
		}
	}
	return false
}

// used implements [walk].
func (w *valueWalk) used() (back bool, examined int) { return w.back, w.scan.examined() }

// plainWalk iterates over an index that has no ties and can therefore be scanned directly in either
// direction. It is used for timestamps and UUIDs.
type plainWalk struct {
	search *search
	index  string
	scan   *scan
	back   bool
	bounds keyRange
	// seq returns the sequence number of the entity that an index entry refers to, or 0 if the
	// entry should be skipped.
	seq       func(key, value []byte) (entity.Seq, bool)
	after     []byte // key prefix after which the walk starts; nil starts at the first key
	started   bool
	maxSkips  int  // remaining number of keys that the walk may skip
	abandoned bool // whether the walk stopped early because it skipped too many keys
}

// next implements [walk].
func (w *plainWalk) next() (seq entity.Seq, newGroup, ok bool) {
	for w.step() {
		if seq, ok = w.seq(w.scan.key(), w.scan.value()); !ok {
			w.search.fail(fault.New(fault.Corrupt, "partition %d: malformed entry %x in index %s", w.search.view.Partition(), w.scan.key(), w.index))
		}
		if seq != 0 || !ok {
			return seq, true, ok
		}
		w.maxSkips--
		if w.maxSkips < 0 {
			w.abandoned = true
			break
		}
	}
	return 0, false, false
}

// step moves to the next key.
func (w *plainWalk) step() bool {
	switch {
	case !w.started:
		w.started = true
		w.scan = w.search.scan(w.bounds.lower, w.bounds.upper)
		switch {
		case w.after == nil && w.back:
			return w.scan.last()
		case w.after == nil:
			return w.scan.first()
		case w.back:
			return w.scan.seekBefore(w.after)
		}
		return w.scan.seek(keys.Successor(w.after))
	case w.back:
		return w.scan.prev()
	}
	return w.scan.next()
}

// used implements [walk].
func (w *plainWalk) used() (back bool, examined int) { return w.back, w.scan.examined() }
