package functions

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/readset"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file lets hooks and mutations read the sequence numbers of new entities. The guest requests
// each number from the host, so that a write depends on a counter only if code has read it.

// withNumbers returns the encoding of an entity for "numbered" in js/entity.js. handles maps each
// number that the entity has yet to get to the argument of the host operation "number".
func withNumbers(text []byte, handles map[string]int) []byte {
	if len(handles) == 0 {
		return text
	}
	text = append([]byte{'['}, text...)
	for property, handle := range handles {
		text = fmt.Appendf(text, ",[%s,%d]", model.Quote(property), handle)
	}
	return append(text, ']')
}

// withoutNumbers removes the given numbers from a patch. It returns nil if nothing remains.
func withoutNumbers(patch []byte, numbers []command.SequenceNumber) []byte {
	if patch == nil || len(numbers) == 0 {
		return patch
	}
	var kept jsontext.Builder
	for m := range jsontext.Members(patch) {
		value, ok := model.ParseNumber(m.Value)
		repeats := func(n command.SequenceNumber) bool { return n.Value == value && casefold.Equal(n.Property, m.Name()) }
		if !ok || !slices.ContainsFunc(numbers, repeats) {
			kept.Key(m.Key).Raw(m.Value)
		}
	}
	if kept.IsEmpty() {
		return nil
	}
	return kept.Finish()
}

// hookNumbers serves the sequence numbers for one run of a hook.
type hookNumbers struct{ offered, read []command.SequenceNumber }

func (h *hookNumbers) serve(_ context.Context, _ *run, handle string) (string, error) {
	i, err := strconv.Atoi(handle)
	if err != nil || i < 0 || i >= len(h.offered) {
		return "", sandbox.ErrMisuse
	}
	if !slices.Contains(h.read, h.offered[i]) {
		h.read = append(h.read, h.offered[i])
	}
	return strconv.FormatUint(h.offered[i].Value, 10), nil
}

// counterChange is a number that a transaction stores, or the deletion of an entity, which also
// deletes the counters that belong to it.
type counterChange struct {
	command.SequenceNumber
	stored  command.Read // counter in the transaction's view
	deleted entity.ID
}

// opNumber returns a sequence number of an entity that the mutation has created.
func opNumber(_ context.Context, r *run, handle string) (string, error) {
	i, err := strconv.Atoi(handle)
	if err != nil || i < 0 || i >= len(r.tx.numbers) {
		return "", sandbox.ErrMisuse
	}
	n := &r.tx.numbers[i]
	if !n.deleted.IsZero() {
		return "", sandbox.ErrMisuse
	}
	return strconv.FormatUint(n.Value, 10), r.tx.recordCounter(&n.stored)
}

// recordCounter records the reads on which the numbers from a counter depend.
func (tx *transaction) recordCounter(read *command.Read) error {
	for _, v := range tx.collections[read.Collection].versions {
		// An increment uses a number only if its entity does not exist.
		if err := tx.record(v.unread...); err != nil {
			return err
		}
		v.unread = nil
	}
	key := fmt.Sprintf("%s/%d/%s", read.Collection, read.Sequence, read.ID)
	if tx.recorded[key] {
		return nil
	}
	tx.recorded[key] = true
	return tx.record(*read)
}

// nextNumber returns the number that a new entity would get after the transaction's writes. The
// last of the objects that has the sequence's reference selects the counter.
func (tx *transaction) nextNumber(c *collection, s *model.Sequence, objects ...[]byte) (n counterChange, err error) {
	n.Property = s.Name
	for _, object := range objects {
		member, _ := jsontext.Find(object, s.Per)
		if per, ok := index.Target(member.Value); ok && s.Per != "" {
			n.Per = per
		}
	}
	n.stored, err = readset.Counter(tx.view, tx.app, c.Collection, s.Number, n.Per)
	if err != nil {
		return n, err
	}
	last := n.stored.Count
	for i := range tx.numbers {
		switch earlier := &tx.numbers[i]; {
		case s.Per != "" && earlier.deleted == n.Per:
			last = 0
		case earlier.Per == n.Per && earlier.stored.Sequence == s.Number && earlier.stored.Collection == c.Collection:
			last = max(last, earlier.Value)
		}
	}
	n.Value = last + 1
	return n, nil
}

// advanceCounters tracks the effect of a write on the collection's sequences. former is nil for a
// new entity.
func (tx *transaction) advanceCounters(c *collection, former, next *version) error {
	if former == nil && len(c.writer.Model.Sequences) > 0 {
		if c.unnumbered == nil {
			c.unnumbered = map[entity.ID]map[string]int{}
		}
		c.unnumbered[next.ID] = map[string]int{}
	}
	for i := range c.writer.Model.Sequences {
		s := &c.writer.Model.Sequences[i]
		n, err := tx.nextNumber(c, s, next.JSON)
		if err != nil {
			return err
		}
		at, isPending := c.unnumbered[next.ID][s.Name]
		switch member, isExplicit := jsontext.Find(next.JSON, s.Property); {
		case isExplicit:
			n.Value, _ = model.ParseNumber(member.Value)
		case former == nil:
			c.unnumbered[next.ID][s.Name] = len(tx.numbers)
		case isPending && tx.numbers[at].Per != n.Per:
			// The entity takes its number to another counter.
			n.Value = tx.numbers[at].Value
			if err := tx.recordCounter(&tx.numbers[at].stored); err != nil {
				return err
			}
		default:
			continue
		}
		tx.numbers = append(tx.numbers, n)
	}
	return nil
}

// offerNumbers sets v.Numbers to the numbers that the entity gets after a hook's patch, which may
// be nil. It returns their counters in the same order.
func (tx *transaction) offerNumbers(c *collection, v *command.HookVersion, patch []byte) (counters []command.Read, err error) {
	if c.writer == nil {
		return nil, nil
	}
	v.Numbers = nil
	for i := range c.writer.Model.Sequences {
		s := &c.writer.Model.Sequences[i]
		var n counterChange
		if len(v.Former) == 0 {
			if n, err = tx.nextNumber(c, s, v.Entity, patch); err != nil {
				return nil, err
			}
		} else if at, isPending := c.unnumbered[v.ID][s.Name]; isPending {
			n = tx.numbers[at]
		} else {
			continue
		}
		v.Numbers, counters = append(v.Numbers, n.SequenceNumber), append(counters, n.stored)
	}
	return counters, nil
}

// runNumberedHook returns the changes that a hook makes to a write, or nil if there are none. It
// repeats the hook if the changes select another counter for a number that the hook has read.
func (tx *transaction) runNumberedHook(ctx context.Context, c *collection, f *entity.Function, former, next *entity.Entity) ([]byte, error) {
	v := new(command.NewHookVersion(former, next))
	counters, err := tx.offerNumbers(c, v, nil)
	if err != nil {
		return nil, err
	}
	for range 1 + entity.MaxSequences {
		result, err := tx.runHook(ctx, c, f, v)
		for _, n := range result.Numbers {
			recordErr := tx.recordCounter(&counters[slices.Index(v.Numbers, n)])
			err = cmp.Or(recordErr, err)
		}
		if err != nil {
			return result.Patch, err
		}
		if len(result.Numbers) > 0 {
			counters, err = tx.offerNumbers(c, v, result.Patch)
			if err != nil {
				return result.Patch, err
			}
		}
		if command.HasNumbers(v.Numbers, result.Numbers) {
			return result.Patch, nil
		}
	}
	return nil, &failure{message: "hook " + f.Name + " must not derive the reference of a sequence from its number"}
}
