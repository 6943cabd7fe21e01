package validation

import (
	"bytes"
	"strconv"
	"time"

	body "github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// verdictOf converts the result of a hook to the form that the state machine accepts.
func verdictOf(v *command.HookVersion, result *HookResult) command.HookVerdict {
	verdict := command.HookVerdict{Sum: v.Sum, Action: command.HookAccept, Numbers: result.Numbers}
	switch {
	case result.Rejected:
		verdict.Action = command.HookReject
		verdict.Property = result.Property
		verdict.Reason, verdict.Message = fault.Truncate(result.Reason, command.MaxHookReason), fault.Truncate(result.Message, command.MaxHookMessage)
	case result.Invalid != nil:
		verdict.Action, verdict.Message = command.HookInvalid, fault.Truncate(result.Invalid.Message, command.MaxHookMessage)
		verdict.Property = result.Invalid.Property
	case result.Patch != nil:
		verdict.Action = command.HookReplace
		verdict.Patch = result.Patch
	}
	return verdict
}

// HookPatch returns the patch that turns v.Entity into the replacement that a hook returned, or nil
// if the hook changed nothing. Changed values are normalized like values in a strict request. The
// replacement may omit or repeat the properties that the server sets, but must not change them. The
// patch must also pass [model.CheckHookPatch], which needs the collection's settings.
func HookPatch(collection string, v *command.HookVersion, replacement []byte) ([]byte, error) {
	replacement = bytes.TrimSpace(replacement)
	switch {
	case len(replacement) == 0, len(v.Entity) == 0 && string(replacement) == "null":
		return nil, nil
	case len(v.Entity) == 0:
		return nil, fault.New(fault.IllegalArgument, "a deletion cannot be replaced; return nothing or throw a Rejection")
	case replacement[0] != '{':
		return nil, fault.New(fault.IllegalArgument, "replacement must be an object")
	}
	if err := wire.CheckJSON(replacement); err != nil {
		return nil, err
	}
	t, err := schema.Of(collection)
	if err != nil {
		return nil, err
	}
	t = t.AsData()
	numbers, complete := hookNumbers(v)
	seen := *v
	seen.Entity = numbers.ToJavaScript(v.Entity)
	changes, err := changedProperties(t, &seen, replacement, true)
	if err != nil {
		return nil, err
	}
	if changes == nil {
		return nil, nil
	}
	if !complete && hasLongNumbers(changes, 0) {
		return nil, fault.New(fault.IllegalArgument, "cannot set long numbers, because the former version has too many to restore their digits")
	}
	changes = numbers.fromJavaScript(changes)
	if changes == nil {
		return nil, errDigitsTooLong
	}
	doc, err := body.NormalizeStrict(t, changes, body.ForCreate, time.Now().UnixMilli())
	if err != nil {
		return nil, err
	}
	return doc.JSON(body.ForUpdate)
}

// MigrationPatch is like [HookPatch] for the result of a migration, but neither normalizes the
// patch nor rejects names that differ only in case. offered is the entity as the handler has
// received it, which numbers has converted.
func MigrationPatch(t *schema.Type, offered *entity.Entity, numbers *NumberMap, replacement []byte) ([]byte, error) {
	changes, err := changedProperties(t, new(command.NewHookVersion(nil, offered)), replacement, false)
	if err != nil {
		return nil, err
	}
	if changes == nil {
		return nil, nil
	}
	changes = numbers.fromJavaScript(changes)
	if changes == nil {
		return nil, errDigitsTooLong
	}
	return changes, nil
}

// changedProperties returns an object with the properties that differ between v.Entity and the
// replacement, or nil if there are none. A removed property is null. If strict is false, the result
// keeps all spellings of a repeated name, and a new spelling counts as a change.
func changedProperties(t *schema.Type, v *command.HookVersion, replacement []byte, strict bool) ([]byte, error) {
	current := map[string][]byte{}
	spelled := map[string]bool{}
	for member := range jsontext.Members(v.Entity) {
		current[member.Folded()], spelled[member.Name()] = member.Value, true
	}
	current["uuid"], current["type"] = model.Quote(v.ID.String()), model.Quote(t.Name)
	current["created"], current["modified"] = strconv.AppendInt(nil, v.Created, 10), strconv.AppendInt(nil, v.Modified, 10)
	returned := map[string]int{}
	for member := range jsontext.Members(replacement) {
		name := member.Folded()
		returned[name]++
		if strict && returned[name] > 1 {
			return nil, body.DuplicateNameError(member.Name())
		}
	}
	isFixed := func(name string) bool {
		return schema.Dropped(name) || (len(v.Former) > 0 && schema.DroppedOnUpdate(name)) || t.Secret(name)
	}
	var changes jsontext.Builder
	for member := range jsontext.Members(v.Entity) {
		if name := member.Folded(); returned[name] == 0 && !isFixed(name) {
			changes.Key(member.Key).Null()
		}
	}
	for member := range jsontext.Members(replacement) {
		name := member.Folded()
		respelled := !strict && current[name] != nil && !spelled[member.Name()] && !isFixed(name)
		switch {
		case returned[name] == 1 && !respelled && isSameValue(current[name], member.Value):
		case isFixed(name):
			return nil, fault.New(fault.IllegalArgument, "property %.100q is set by the server and must not be changed", member.Name()).WithProperty(member.Name())
		default:
			changes.Key(member.Key).Raw(member.Value)
		}
	}
	if changes.IsEmpty() {
		return nil, nil
	}
	return changes.Finish(), nil
}
