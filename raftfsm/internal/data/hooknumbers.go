package data

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// hookNumbers tracks the sequence numbers that a command offers to hooks.
type hookNumbers struct {
	reserved map[counterKey]uint64 // number of new entities that lack a verdict, by counter
	replaced *entity.Entity        // entity whose numbers the current item of an import keeps
	// prechecking is set while the earlier items have not been written, so that the numbers of a
	// verdict cannot be checked.
	prechecking bool
	// stale is set if a hook has read a number that its entity does not get. The command continues
	// with that verdict and is then reverted. One attempt thus finds the numbers of all entities, even
	// if some are rejected and use none.
	stale bool
}

type counterKey struct {
	collection, property string
	per                  entity.ID
}

func (h *hookNumbers) reserve(c *catalog.Collection, numbers []command.SequenceNumber) {
	for _, n := range numbers {
		if h.reserved == nil {
			h.reserved = map[counterKey]uint64{}
		}
		h.reserved[counterKey{c.Name, n.Property, n.Per}]++
	}
}

// expectedNumbers returns [command.HookVersion.Numbers] after a hook's patch, which may be nil.
func expectedNumbers(tx *Tx, c *catalog.Collection, v *command.HookVersion, patch []byte) (numbers []command.SequenceNumber, err error) {
	if len(v.Former) > 0 {
		return tx.validation.hooks.writers[v.ID].assigned, nil
	}
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		n, err := numberingOf(tx, &entity.Entity{JSON: v.Entity}, s)
		if err != nil {
			return nil, err
		}
		if n.value != nil {
			continue
		}
		if patch != nil {
			if patched, err := numberingOf(tx, &entity.Entity{JSON: patch}, s); err != nil {
				return nil, err
			} else if patched.hasPer {
				n = patched
			}
		}
		value, err := expectedNumber(tx, c, s, &n)
		if err != nil {
			return nil, err
		}
		numbers = append(numbers, command.SequenceNumber{Property: s.Name, Per: n.per, Value: value})
	}
	return numbers, nil
}

func expectedNumber(tx *Tx, c *catalog.Collection, s *model.Sequence, n *numbering) (uint64, error) {
	h := &tx.validation.hooks.numbers
	if !n.hasPer {
		return 1, nil
	}
	if h.replaced != nil {
		old, err := numberingOf(tx, h.replaced, s)
		if kept, ok := model.ParseNumber(old.value); err != nil || ok && old.per == n.per {
			return kept, err
		}
	}
	last, _, err := countersOf(c, s.Number).Get(tx.Batch, n.per)
	return uint64(last) + h.reserved[counterKey{c.Name, s.Name, n.per}] + 1, err
}

// mayBeStale reports whether a hook may have derived one of an entity's properties from a stale
// number. A duplicate value then does not mean that the next attempt will reject the entity. The
// result is a guess, which affects only the number of attempts.
func mayBeStale(tx *Tx, id entity.ID, properties []string) bool {
	h := &tx.validation.hooks
	if !h.numbers.stale || h.replaced[id].patch == nil {
		return false
	}
	values, err := index.Values(&tx.Meter, h.replaced[id].patch, properties...)
	text := bytes.Join(values, nil)
	return err == nil && slices.ContainsFunc(h.writers[id].read, func(n command.SequenceNumber) bool {
		return bytes.Contains(text, strconv.AppendUint(nil, n.Value, 10))
	})
}

// checkCountersReadable rejects a user's write whose hook has read the counter of an inaccessible
// target, because the hook's verdict could reveal that counter.
func checkCountersReadable(tx *Tx, c *catalog.Collection, read []command.SequenceNumber) error {
	for _, s := range c.Model().Sequences {
		i := slices.IndexFunc(read, func(n command.SequenceNumber) bool { return n.Property == s.Name && !n.Per.IsZero() })
		k := slices.IndexFunc(c.Model().References, func(r model.Reference) bool { return r.Property == s.Per })
		if i < 0 || k < 0 || !tx.caller.subjectToRules {
			continue
		}
		r := &c.Model().References[k]
		target, err := readReferenced(tx, r.Collection, read[i].Per)
		if err != nil || target == nil || !target.readable {
			return cmp.Or(err, errInvalidReference(r))
		}
	}
	return nil
}

// CheckHookNumbers returns the error of the command's handler, which may be nil, or a rejection if
// the command has relied on an incorrect sequence number. The caller must then revert the command.
func (tx *Tx) CheckHookNumbers(err error) error {
	h := &tx.validation.hooks.numbers
	if h.stale && command.RejectionCause(err) != nil && !txn.IsOverBudget(err) {
		return errUnhooked
	}
	if h.stale || len(h.reserved) > 0 {
		return cmp.Or[error](err, errUnhooked)
	}
	return err
}
