package verdicts

import (
	"bytes"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// numberState tracks the sequence numbers that a command offers to hooks.
type numberState struct {
	reserved map[counterKey]uint64 // number of new entities that lack a verdict, by counter
	// stale is set if a hook has read a number that its entity does not get. The command continues
	// with that verdict and is then reverted. One attempt thus finds the numbers of all entities, even
	// if some are rejected and use none.
	stale bool
}

type counterKey struct {
	collection, property string
	per                  entity.ID
}

func (s *numberState) reserve(c *catalog.Collection, numbers []command.SequenceNumber) {
	for _, n := range numbers {
		if s.reserved == nil {
			s.reserved = map[counterKey]uint64{}
		}
		s.reserved[counterKey{c.Name, n.Property, n.Per}]++
	}
}

// ReleaseNumbers forgets the numbers that were offered to the entities that lack a verdict, because
// the command leaves those entities for a later command.
func (v *Checker) ReleaseNumbers() { v.numbers.reserved = nil }

// RecordAssigned records the numbers that an entity has got, for the hook of its next write.
func (v *Checker) RecordAssigned(id entity.ID, numbers []command.SequenceNumber) {
	if e := v.hooks.entities[id]; e != nil {
		e.assigned = append(e.assigned, numbers...)
	}
}

// checkNumbersRead checks the numbers that a hook has read. If the entity will get other numbers,
// it requests another verdict, and lets the write continue.
func (v *Checker) checkNumbersRead(w *Write, hook Hook, version *command.HookVersion, read []command.SequenceNumber, patch []byte) (err error) {
	if err := v.checkCountersReadable(w.Collection, read); err != nil {
		return err
	}
	if len(read) == 0 || w.IsPrecheck {
		return nil
	}
	v.hooks.entities[version.ID].read = read
	version.Numbers, err = v.expectedNumbers(w, version, patch)
	if err != nil {
		return err
	}
	if command.HasNumbers(version.Numbers, read) {
		return nil
	}
	if err := v.addMissing(w.Collection, hook, version); err != nil {
		return err
	}
	v.numbers.stale = true
	return nil
}

// checkCountersReadable rejects a user's write whose hook has read the counter of an inaccessible
// target, because the hook's verdict could reveal that counter.
func (v *Checker) checkCountersReadable(c *catalog.Collection, read []command.SequenceNumber) error {
	m := c.Model()
	if !v.tx.By.SubjectToRules {
		return nil
	}
	for _, s := range m.Sequences {
		number := slices.IndexFunc(read, func(n command.SequenceNumber) bool { return n.Property == s.Name && !n.Per.IsZero() })
		reference := slices.IndexFunc(m.References, func(r model.Reference) bool { return r.Property == s.Per })
		if number < 0 || reference < 0 {
			continue
		}
		if err := v.constraints.CheckAccessible(&m.References[reference], read[number].Per); err != nil {
			return err
		}
	}
	return nil
}

// expectedNumbers returns [command.HookVersion.Numbers] after a hook's patch, which may be nil.
func (v *Checker) expectedNumbers(w *Write, version *command.HookVersion, patch []byte) ([]command.SequenceNumber, error) {
	if len(version.Former) > 0 {
		return v.hooks.entities[version.ID].assigned, nil
	}
	var numbers []command.SequenceNumber
	for i := range w.Collection.Model().Sequences {
		s := &w.Collection.Model().Sequences[i]
		n, err := v.constraints.NumberingOf(version.Entity, s)
		if err != nil {
			return nil, err
		}
		if n.Value != nil {
			continue
		}
		if patch != nil {
			patched, err := v.constraints.NumberingOf(patch, s)
			if err != nil {
				return nil, err
			}
			if patched.HasPer {
				n = patched
			}
		}
		value, err := v.expectedNumber(w, s, &n)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, command.SequenceNumber{Property: s.Name, Per: n.Per, Value: value})
	}
	return numbers, nil
}

func (v *Checker) expectedNumber(w *Write, s *model.Sequence, n *constraints.Numbering) (uint64, error) {
	if !n.HasPer {
		return 1, nil
	}
	if w.Replaces != nil {
		old, err := v.constraints.NumberingOf(w.Replaces.JSON, s)
		if err != nil {
			return 0, err
		}
		kept, isNumber := model.ParseNumber(old.Value)
		if isNumber && old.Per == n.Per {
			return kept, nil
		}
	}
	c := w.Collection
	last, _, err := constraints.Counters(c, s.Number).Get(v.tx.Batch, n.Per)
	return uint64(last) + v.numbers.reserved[counterKey{c.Name, s.Name, n.Per}] + 1, err
}

// MayBeStale reports whether a hook may have derived one of an entity's properties from a stale
// number. A duplicate value then does not mean that the next attempt will reject the entity. The
// result is a guess, which affects only the number of attempts.
func (v *Checker) MayBeStale(id entity.ID, properties []string) bool {
	patch := v.PatchOf(id)
	if !v.numbers.stale || patch == nil {
		return false
	}
	values, err := v.tx.PropertyValues(patch, properties...)
	if err != nil {
		return false
	}
	text := bytes.Join(values, nil)
	return slices.ContainsFunc(v.hooks.entities[id].read, func(n command.SequenceNumber) bool {
		return bytes.Contains(text, strconv.AppendUint(nil, n.Value, 10))
	})
}

// CheckNumbers returns the error of the command's handler, which may be nil, or [ErrUnhooked] if
// the command has relied on an incorrect sequence number. The caller must then revert the command.
func (v *Checker) CheckNumbers(handlerErr error) error {
	n := &v.numbers
	if handlerErr == nil && (n.stale || len(n.reserved) > 0) {
		return ErrUnhooked
	}
	mayDependOnNumber := command.RejectionCause(handlerErr) != nil && !txn.IsOverBudget(handlerErr)
	if n.stale && mayDependOnNumber {
		return ErrUnhooked
	}
	return handlerErr
}
