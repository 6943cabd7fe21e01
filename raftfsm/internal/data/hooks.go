package data

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file requires the verdict of a hook for each write to a hooked collection. Hooks run on the
// proposing node; see [command.Validated].

// Costs of hooks, in work units.
const (
	priceVerdict                = 2 * work.Microsecond // cost of finding a verdict, excluding the entity's bytes
	priceVerdictByte work.Units = 12                   // cost per byte of checking the syntax of a hook's patch
)

// errUnhooked rejects a write that has no verdict of its collection's hook.
var errUnhooked = command.Rejection{Fault: fault.Replicated(fault.Conflict, "write was not checked by the collection's hook")}

func isUnhooked(err error) bool { return command.RejectionCause(err) == errUnhooked.Fault }

// hookState holds the verdicts of the current command and tracks its writes to hooked collections.
type hookState struct {
	verdicts map[[32]byte]*command.HookVerdict
	skip     bool // whether the command is a Commit, whose function has already run the hooks

	operation int // number of operations dispatched so far
	writers   map[entity.ID]*hookedEntity
	replaced  map[entity.ID]replacement
	account   entity.ID // user of the latest write that changed only account state
	numbers   hookNumbers

	missing []command.Unhooked
	names   map[[2]string]bool // collection and case-folded name of each version that lacks a verdict
	bytes   int                // size of missing
	full    bool               // whether a version was omitted from missing because of its size
}

// hookedEntity tracks the writes of one command to an entity.
type hookedEntity struct {
	operation int // latest operation that writes the entity
	repeats   int // number of such operations after the first
	// modified is the [command.HookVersion.Modified] of the first write. The later writes reuse it,
	// because the time of the command differs in each attempt.
	modified int64
	waiting  bool // whether a write lacks its verdict
	assigned []command.SequenceNumber
	read     []command.SequenceNumber // numbers that the hook has read
}

// maxHookedWrites limits the writes of a command to one hooked entity, because each of them needs
// another attempt.
const maxHookedWrites = 100

// trackHooked records a write to a hooked entity. It returns errUnhooked if v is unknown, because
// an earlier write to the entity lacks its verdict.
func trackHooked(tx *Tx, c *catalog.Collection, v *command.HookVersion) error {
	h := &tx.validation.hooks
	if h.writers == nil {
		h.writers, h.replaced, h.names = map[entity.ID]*hookedEntity{}, map[entity.ID]replacement{}, map[[2]string]bool{}
	}
	w := h.writers[v.ID]
	if w == nil {
		h.writers[v.ID] = &hookedEntity{operation: h.operation, modified: v.Modified}
		return nil
	}
	if w.operation != h.operation {
		w.operation = h.operation
		w.repeats++
	}
	switch {
	case w.repeats == 0:
		return nil
	case w.repeats >= maxHookedWrites:
		return command.Reject(fault.IllegalArgument, "request must write the same entity at most %d times, because collection %s has a hook", maxHookedWrites, c.Name)
	case w.waiting:
		return errUnhooked
	}
	v.Modified = w.modified
	if earlier, ok := h.replaced[v.ID]; ok {
		h.replaced[v.ID] = replacement{mask: earlier.mask}
	}
	return nil
}

// awaitsName reports whether a write that lacks its verdict would give an entity the name in t.
func (h *hookState) awaitsName(c *catalog.Collection, t *command.Target) bool {
	return len(h.names) > 0 && len(t.Aliases) > 0 && h.names[[2]string{c.Name, casefold.String(t.Aliases[0].Value)}]
}

// replacement describes how a hook changed an entity.
type replacement struct {
	patch []byte
	mask  *model.Mask // properties that the caller cannot read
}

// hookOf returns the hook that must approve the current command's writes to a collection, or "" if
// there is none, and the number of the deployment.
func hookOf(tx *Tx, c *catalog.Collection) (function string, deployment uint64, err error) {
	isHookedImport := tx.imported != nil && tx.imported.Hooked
	if tx.noTriggers && !isHookedImport || tx.cascading || tx.validation.hooks.skip {
		return "", 0, nil
	}
	d, err := tx.Bundle(c.App)
	if err != nil {
		return "", 0, err
	}
	return d.Bound(c.Name, entity.FunctionBefore), d.Number, nil
}

// checkHook rejects a write to a hooked collection unless the command has a verdict that allows it.
// It returns the hook's changes, if there are any. The former version is nil for a new
// entity, and next is nil for a deletion. The caller's access must already have been checked.
func checkHook(tx *Tx, c *catalog.Collection, former, next *entity.Entity) (patch []byte, err error) {
	function, deployment, err := hookOf(tx, c)
	if err != nil || function == "" || next == nil && !model.HookSeesDeletions(c.Name) {
		return nil, err
	}
	h := &tx.validation.hooks
	v := command.NewHookVersion(former, next)
	if err := tx.Charge(priceVerdict + work.Of(len(v.Former)+len(v.Entity), txn.PriceHashByte)); err != nil {
		return nil, err
	}
	if err := trackHooked(tx, c, &v); err != nil {
		return nil, err
	}
	v.Sum = v.Hash(deployment, c.Name, command.Caller{SubjectToRules: tx.caller.subjectToRules, User: tx.caller.identity.User})
	verdict := h.verdicts[v.Sum]
	if verdict == nil {
		if v.Numbers, err = expectedNumbers(tx, c, &v, nil); err != nil {
			return nil, err
		}
		err = reportUnhooked(tx, c, function, deployment, &v)
		if isUnhooked(err) && former == nil {
			h.numbers.reserve(c, v.Numbers)
		}
		return nil, err
	}
	if verdict.Action == command.HookReplace && next != nil {
		patch = verdict.Patch
		if err := checkPatchSyntax(tx, c, patch); err != nil {
			return nil, err
		}
	}
	if err := checkCountersReadable(tx, c, verdict.Numbers); err != nil {
		return nil, err
	}
	if len(verdict.Numbers) > 0 && !h.numbers.prechecking {
		h.writers[v.ID].read = verdict.Numbers
		if v.Numbers, err = expectedNumbers(tx, c, &v, patch); err != nil {
			return nil, err
		}
		if !command.HasNumbers(v.Numbers, verdict.Numbers) {
			if err := reportUnhooked(tx, c, function, deployment, &v); !isUnhooked(err) {
				return nil, err
			}
			h.numbers.stale = true
		}
	}
	message := fault.Truncate(verdict.Message, command.MaxHookMessage)
	switch {
	case verdict.Action == command.HookAccept, patch != nil:
		return patch, nil
	case verdict.Action == command.HookReject:
		f := &fault.Error{Code: fault.Rejected, Message: message, Reason: fault.Truncate(verdict.Reason, command.MaxHookReason)}
		return nil, command.Rejection{Fault: f.WithProperty(verdict.Property)}
	}
	return nil, command.RejectProperty(verdict.Property, fault.IllegalArgument, "hook of collection %s returned an invalid result: %s", c.Name, message)
}

// reportUnhooked adds a version to the outcome if it fits, and rejects the write. The first version
// always fits, so that every attempt makes progress.
func reportUnhooked(tx *Tx, c *catalog.Collection, function string, deployment uint64, v *command.HookVersion) error {
	h := &tx.validation.hooks
	h.writers[v.ID].waiting = true
	if inBatch := tx.dropQuota != nil; inBatch {
		tx.Meter.Add(work.Of(len(v.Entity), txn.PriceFindByte))
		name, _ := jsontext.FindText(v.Entity, "name")
		h.names[[2]string{c.Name, casefold.String(name)}] = true
	}
	size := len(v.Former) + len(v.Entity)
	at := slices.IndexFunc(h.missing, func(u command.Unhooked) bool { return u.Collection == c.Name })
	if at < 0 {
		size += len(c.Settings.Schema)
		for _, name := range slices.Concat(c.Settings.Unvalidated, c.Settings.Model.Hidden) {
			size += len(name)
		}
	}
	if h.full = h.full || len(h.missing) > 0 && h.bytes+size > command.MaxManyBytes; h.full {
		return errUnhooked
	}
	if err := tx.Charge(work.Of(size, txn.PriceReadByte)); err != nil {
		return err
	}
	if h.bytes += size; at < 0 {
		at, h.missing = len(h.missing), append(h.missing, command.Unhooked{
			Deployment: deployment, Collection: c.Name, Function: function,
			Schema: c.Settings.Schema, Unvalidated: slices.Clone(c.Settings.Unvalidated), Hidden: slices.Clone(c.Settings.Model.Hidden),
		})
	}
	v.Former, v.Entity = bytes.Clone(v.Former), bytes.Clone(v.Entity)
	h.missing[at].Versions = append(h.missing[at].Versions, *v)
	return errUnhooked
}

// checkPatchSyntax rejects the changes of a hook unless they are a JSON object.
func checkPatchSyntax(tx *Tx, c *catalog.Collection, patch []byte) error {
	if err := tx.Charge(work.Of(len(patch), priceVerdictByte)); err != nil {
		return err
	}
	if len(patch) < 2 || patch[0] != '{' || patch[len(patch)-1] != '}' || !utf8.Valid(patch) || !json.Valid(patch) {
		return command.Reject(fault.IllegalArgument, "hook of collection %s returned an invalid result: %s", c.Name, "not a JSON object")
	}
	return nil
}

// requireHookCheck rejects a new version of an entity that has bypassed [checkHook].
func requireHookCheck(tx *Tx, c *catalog.Collection, old, next *entity.Entity) error {
	if _, checked := tx.validation.hooks.writers[old.ID]; checked || next.Rev == old.Rev || old.ID == tx.validation.hooks.account {
		return nil
	}
	function, _, err := hookOf(tx, c)
	if function != "" {
		return command.Reject(fault.ForbiddenOperation, "operation is not supported in collection %s, which has a hook", c.Name)
	}
	return err
}

// deferUnhooked handles an item of a bulk write that lacks a verdict, and returns the result for
// [txn.Tx.EachItem]. If all earlier items had verdicts and some were written, the command keeps
// them and leaves this item for the next command. Otherwise deferUnhooked sets *rejection, and the
// command continues only to find more versions for the hook.
func deferUnhooked(tx *Tx, written int, rejection *error) error {
	if *rejection == nil && written > 0 && tx.MayStop {
		return txn.ErrFull
	}
	if *rejection = errUnhooked; tx.validation.hooks.full {
		return txn.ErrFull
	}
	return nil
}

// recordReplaced arranges for the deduplication record to store a copy of each entity that a hook
// replaced; see [addCopy].
func recordReplaced(tx *Tx, res *txn.Result) {
	if len(tx.validation.hooks.replaced) == 0 {
		return
	}
	for i := range res.Entities {
		e := &res.Entities[i]
		if r, ok := tx.validation.hooks.replaced[e.ID]; ok && res.Where[i] != 0 {
			tx.Meter.Add(jsontext.SkipCost(e.JSON) + work.Of(len(e.JSON), txn.PriceWriteByte))
			res.Copied = true
			if r.mask != nil {
				r.mask.Apply(e)
			}
		}
	}
}

// correctSums replaces the sums of increments with the values that a hook has stored instead. The
// result is null if the property is no longer a number.
func correctSums(tx *Tx, id entity.ID, op *command.When, sums []string) error {
	patch := tx.validation.hooks.replaced[id].patch
	for i := 0; patch != nil && i < len(sums); i++ {
		a := &op.Add[i]
		if err := tx.ChargeFind(patch, 2+strings.Count(a.Path(), ".")); err != nil {
			return err
		}
		path := a.Nested
		member, changed := jsontext.Find(patch, a.Property)
		if !changed && op.Exact {
			names := strings.Split(a.Property, ".")
			path = slices.Concat(names[1:], a.Nested)
			member, changed = jsontext.Find(patch, names[0])
		}
		if !changed {
			continue
		}
		for _, name := range path {
			member, _ = jsontext.Find(member.Value, name)
		}
		if first := jsontext.First(member.Value); first == '-' || first >= '0' && first <= '9' {
			sums[i] = string(member.Value)
		} else {
			sums[i] = "null"
		}
	}
	return nil
}
