package verdicts

import (
	"bytes"
	"encoding/json"
	"slices"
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

// Costs of hooks, in work units.
const (
	priceVerdict                = 2 * work.Microsecond // cost of finding a verdict, excluding the entity's bytes
	priceVerdictByte work.Units = 12                   // cost per byte of checking the syntax of a hook's patch
)

// maxHookedWrites limits the writes of a command to one hooked entity, because each of them needs
// another attempt.
const maxHookedWrites = 100

// ErrUnhooked rejects a write that has no verdict of its collection's hook.
var ErrUnhooked = command.Rejection{Fault: fault.Replicated(fault.Conflict, "write was not checked by the collection's hook")}

// IsUnhooked reports whether err is [ErrUnhooked].
func IsUnhooked(err error) bool { return command.RejectionCause(err) == ErrUnhooked.Fault }

// hookState holds the verdicts of the current command and tracks its writes to hooked collections.
type hookState struct {
	verdicts map[[32]byte]*command.HookVerdict

	operation int // number of operations dispatched so far
	entities  map[entity.ID]*hookedEntity
	replaced  map[entity.ID]replacement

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

// replacement describes how a hook changed an entity.
type replacement struct {
	patch []byte
	mask  *model.Mask // properties that the caller cannot read
}

// Write describes a write for which [Checker.CheckHook] needs a verdict.
type Write struct {
	Collection *catalog.Collection
	Former     *entity.Entity // nil for a new entity
	Next       *entity.Entity // nil for a deletion
	// Replaces is the stored entity whose sequence numbers an imported one keeps, or nil.
	Replaces *entity.Entity
	// IsPrecheck reports that the earlier items have not been written, so that the sequence numbers
	// of the verdict cannot be checked yet.
	IsPrecheck bool
}

// Hook identifies the function that must approve the writes to a collection.
type Hook struct {
	Function   string // empty if the collection has no hook
	deployment uint64
}

// HookOf returns the hook of a collection.
func (v *Checker) HookOf(c *catalog.Collection) (Hook, error) {
	bundle, err := v.tx.Bundle(c.App)
	if err != nil {
		return Hook{}, err
	}
	return Hook{Function: bundle.Bound(c.Name, entity.FunctionBefore), deployment: bundle.Number}, nil
}

// CheckHook rejects a write to a hooked collection unless the command has a verdict that allows it.
// It returns the hook's changes, if there are any. The caller's access must already have been
// checked.
func (v *Checker) CheckHook(w *Write) (patch []byte, err error) {
	c := w.Collection
	hook, err := v.HookOf(c)
	if err != nil {
		return nil, err
	}
	if hook.Function == "" {
		return nil, nil
	}
	if w.Next == nil && !model.HookSeesDeletions(c.Name) {
		return nil, nil
	}
	version := command.NewHookVersion(w.Former, w.Next)
	if err := v.tx.Charge(priceVerdict + work.Of(len(version.Former)+len(version.Entity), txn.PriceHashByte)); err != nil {
		return nil, err
	}
	if err := v.track(c, &version); err != nil {
		return nil, err
	}
	version.Sum = version.Hash(hook.deployment, c.Name, v.tx.By)
	verdict := v.hooks.verdicts[version.Sum]
	if verdict == nil {
		return nil, v.requestVerdict(w, hook, &version)
	}
	if verdict.Action == command.HookReplace && w.Next != nil {
		patch = verdict.Patch
		if err := v.checkPatchSyntax(c, patch); err != nil {
			return nil, err
		}
	}
	if err := v.checkNumbersRead(w, hook, &version, verdict.Numbers, patch); err != nil {
		return nil, err
	}
	if verdict.Action == command.HookAccept || patch != nil {
		return patch, nil
	}
	return nil, rejectionOf(c, verdict)
}

// rejectionOf returns the rejection for a verdict that does not allow its write.
func rejectionOf(c *catalog.Collection, verdict *command.HookVerdict) error {
	message := fault.Truncate(verdict.Message, command.MaxHookMessage)
	if verdict.Action != command.HookReject {
		return command.RejectProperty(verdict.Property, fault.IllegalArgument, "hook of collection %s returned an invalid result: %s", c.Name, message)
	}
	f := &fault.Error{Code: fault.Rejected, Message: message, Reason: fault.Truncate(verdict.Reason, command.MaxHookReason)}
	return command.Rejection{Fault: f.WithProperty(verdict.Property)}
}

// track records a write to a hooked entity. It returns ErrUnhooked if the version is unknown,
// because an earlier write to the entity lacks its verdict.
func (v *Checker) track(c *catalog.Collection, version *command.HookVersion) error {
	h := &v.hooks
	if h.entities == nil {
		h.entities = map[entity.ID]*hookedEntity{}
		h.replaced = map[entity.ID]replacement{}
		h.names = map[[2]string]bool{}
	}
	e := h.entities[version.ID]
	if e == nil {
		h.entities[version.ID] = &hookedEntity{operation: h.operation, modified: version.Modified}
		return nil
	}
	if e.operation != h.operation {
		e.operation = h.operation
		e.repeats++
	}
	switch {
	case e.repeats == 0:
		return nil
	case e.repeats >= maxHookedWrites:
		return command.Reject(fault.IllegalArgument, "request must write the same entity at most %d times, because collection %s has a hook", maxHookedWrites, c.Name)
	case e.waiting:
		return ErrUnhooked
	}
	version.Modified = e.modified
	if earlier, ok := h.replaced[version.ID]; ok {
		h.replaced[version.ID] = replacement{mask: earlier.mask}
	}
	return nil
}

// requestVerdict rejects a write that has no verdict, and offers its sequence numbers to the hook.
func (v *Checker) requestVerdict(w *Write, hook Hook, version *command.HookVersion) (err error) {
	version.Numbers, err = v.expectedNumbers(w, version, nil)
	if err != nil {
		return err
	}
	if err := v.addMissing(w.Collection, hook, version); err != nil {
		return err
	}
	if w.Former == nil {
		v.numbers.reserve(w.Collection, version.Numbers)
	}
	return ErrUnhooked
}

// addMissing adds a version to the outcome if it fits. The first version always fits, so that every
// attempt makes progress.
func (v *Checker) addMissing(c *catalog.Collection, hook Hook, version *command.HookVersion) error {
	h := &v.hooks
	h.entities[version.ID].waiting = true
	if v.inBatch {
		v.tx.Meter.Add(work.Of(len(version.Entity), txn.PriceFindByte))
		name, _ := jsontext.FindText(version.Entity, "name")
		h.names[[2]string{c.Name, casefold.String(name)}] = true
	}
	size := len(version.Former) + len(version.Entity)
	at := slices.IndexFunc(h.missing, func(u command.Unhooked) bool { return u.Collection == c.Name })
	if at < 0 {
		size += len(c.Settings.Schema)
		for _, name := range slices.Concat(c.Settings.Unvalidated, c.Settings.Model.Hidden) {
			size += len(name)
		}
	}
	if len(h.missing) > 0 && h.bytes+size > command.MaxManyBytes {
		h.full = true
	}
	if h.full {
		return nil
	}
	if err := v.tx.Charge(work.Of(size, txn.PriceReadByte)); err != nil {
		return err
	}
	h.bytes += size
	if at < 0 {
		at = len(h.missing)
		h.missing = append(h.missing, command.Unhooked{
			Deployment:  hook.deployment,
			Collection:  c.Name,
			Function:    hook.Function,
			Schema:      c.Settings.Schema,
			Unvalidated: slices.Clone(c.Settings.Unvalidated),
			Hidden:      slices.Clone(c.Settings.Model.Hidden),
		})
	}
	version.Former = bytes.Clone(version.Former)
	version.Entity = bytes.Clone(version.Entity)
	h.missing[at].Versions = append(h.missing[at].Versions, *version)
	return nil
}

// checkPatchSyntax rejects the changes of a hook unless they are a JSON object.
func (v *Checker) checkPatchSyntax(c *catalog.Collection, patch []byte) error {
	if err := v.tx.Charge(work.Of(len(patch), priceVerdictByte)); err != nil {
		return err
	}
	isObject := len(patch) >= 2 && patch[0] == '{' && patch[len(patch)-1] == '}'
	if !isObject || !utf8.Valid(patch) || !json.Valid(patch) {
		return command.Reject(fault.IllegalArgument, "hook of collection %s returned an invalid result: %s", c.Name, "not a JSON object")
	}
	return nil
}

// RequireChecked rejects the write of an entity in a hooked collection unless it has passed
// [Checker.CheckHook].
func (v *Checker) RequireChecked(c *catalog.Collection, id entity.ID) error {
	if v.hooks.entities[id] != nil {
		return nil
	}
	hook, err := v.HookOf(c)
	if err != nil {
		return err
	}
	if hook.Function == "" {
		return nil
	}
	return command.Reject(fault.ForbiddenOperation, "operation is not supported in collection %s, which has a hook", c.Name)
}

// HasHookVerdicts reports whether the command carries any verdict of a hook.
func (v *Checker) HasHookVerdicts() bool { return len(v.hooks.verdicts) > 0 }

// LacksHookVerdicts reports whether any write of the command has lacked the verdict of a hook.
func (v *Checker) LacksHookVerdicts() bool { return len(v.hooks.missing) > 0 }

// IsFull reports whether the outcome cannot request the verdicts of more versions.
func (v *Checker) IsFull() bool { return v.hooks.full }

// AwaitsName reports whether a write that lacks its verdict would give an entity the name in t.
func (v *Checker) AwaitsName(c *catalog.Collection, t *command.Target) bool {
	if len(v.hooks.names) == 0 || len(t.Aliases) == 0 {
		return false
	}
	return v.hooks.names[[2]string{c.Name, casefold.String(t.Aliases[0].Value)}]
}

// RecordPatch records that a hook's patch has been applied to an entity. mask hides the properties
// that the caller cannot read, and may be nil.
func (v *Checker) RecordPatch(id entity.ID, patch []byte, mask *model.Mask) {
	v.hooks.replaced[id] = replacement{patch: patch, mask: mask}
}

// PatchOf returns the changes that a hook has made in the latest write of an entity, or nil.
func (v *Checker) PatchOf(id entity.ID) []byte { return v.hooks.replaced[id].patch }

// CopyPatched arranges for the deduplication record to store a copy of each entity in res that a
// hook has changed, without its hidden properties.
func (v *Checker) CopyPatched(res *txn.Result) {
	if len(v.hooks.replaced) == 0 {
		return
	}
	for i := range res.Entities {
		e := &res.Entities[i]
		replaced, ok := v.hooks.replaced[e.ID]
		if !ok || res.Where[i] == 0 {
			continue
		}
		v.tx.Meter.Add(jsontext.SkipCost(e.JSON) + work.Of(len(e.JSON), txn.PriceWriteByte))
		res.Copied = true
		if replaced.mask != nil {
			replaced.mask.Apply(e)
		}
	}
}
