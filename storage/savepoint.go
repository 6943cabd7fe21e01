package storage

// savepoint holds the information needed to roll a batch back to an earlier state.
type savepoint struct {
	open               bool
	ops, arena, ranges int       // lengths of the batch's slices at the savepoint
	changed            []changed // undo log, oldest first, of changes to operations that predate the savepoint
}

// changed is an undo record that holds the previous contents of an operation.
type changed struct {
	op       uint32 // index into Batch.ops
	previous operation
}

// Save sets a savepoint that [Batch.Rollback] can return to. The caller must call [Batch.Keep] or
// Rollback before committing or resetting the batch. Savepoints cannot be nested.
func (b *Batch) Save() {
	b.save = savepoint{open: true, ops: len(b.ops), arena: len(b.arena), ranges: len(b.ranges), changed: b.save.changed[:0]}
}

// Keep releases the savepoint and keeps the changes made since [Batch.Save].
func (b *Batch) Keep() {
	b.save.open = false
	if cap(b.save.changed) > maxRetainedUndo {
		b.save.changed = nil
	}
}

// maxRetainedUndo is the capacity, in records, of the largest undo log that is kept for reuse.
const maxRetainedUndo = 1 << 14

// Rollback undoes all changes made since [Batch.Save] and releases the savepoint.
func (b *Batch) Rollback() {
	s := &b.save
	for i := len(s.changed) - 1; i >= 0; i-- {
		b.ops[s.changed[i].op] = s.changed[i].previous
	}
	// Remove the newest keys first. With open addressing, clearing an older key's slot would make
	// newer keys that collided with it unreachable.
	for n := len(b.ops) - 1; n >= s.ops; n-- {
		b.table[b.slot(b.keyOf(&b.ops[n]))] = 0
	}
	b.ops = b.ops[:s.ops]
	b.arena = b.arena[:s.arena]
	b.ranges = b.ranges[:s.ranges]
	if b.sorted > s.ops {
		b.truncateRuns(s.ops)
	}
	b.Keep()
}

// truncateRuns removes the operations at or after the given index from the sorted runs.
func (b *Batch) truncateRuns(from int) {
	kept := b.runs[:0]
	for _, run := range b.runs {
		older := run[:0]
		for _, op := range run {
			if int(op) < from {
				older = append(older, op)
			}
		}
		if len(older) > 0 {
			kept = append(kept, older)
		}
	}
	b.runs, b.sorted = kept, from
}

// recordUndo saves an operation that is about to be modified, if it predates the savepoint.
func (b *Batch) recordUndo(op uint32) {
	if b.save.open && int(op) < b.save.ops {
		b.save.changed = append(b.save.changed, changed{op, b.ops[op]})
	}
}
