package validation

import (
	"bytes"
	"strconv"
	"time"

	body "github.com/trellisdb/trellis/api/internal/document"
	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// verdictOf converts the result of a hook to the form that the state machine accepts.
func verdictOf(collection string, v *command.HookVersion, result *HookResult) command.HookVerdict {
	verdict := command.HookVerdict{Sum: v.Sum, Action: command.HookAccept}
	if result.Rejected {
		verdict.Action = command.HookReject
		verdict.Reason, verdict.Message = fault.Truncate(result.Reason, command.MaxHookReason), fault.Truncate(result.Message, command.MaxHookMessage)
		return verdict
	}
	switch patch, err := HookPatch(collection, v, result.Replacement); {
	case err != nil:
		verdict.Action, verdict.Message = command.HookInvalid, "replacement is unusable"
		if f := fault.ClientError(err); f != nil {
			verdict.Message = fault.Truncate(f.Message, command.MaxHookMessage)
		}
	case patch != nil:
		verdict.Action, verdict.Patch = command.HookReplace, patch
	}
	return verdict
}

// HookPatch returns the patch that turns v.Entity into the replacement that a hook returned, or nil
// if the hook changed nothing. Changed values are normalized like values in a request body. The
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
	numbers, seen := NewNumberMap(v.Entity, v.Former), *v
	seen.Entity = numbers.ToJavaScript(v.Entity)
	changes, err := changedProperties(t, &seen, replacement)
	if err != nil || changes == nil {
		return nil, err
	}
	doc, err := body.Normalize(t, numbers.fromJavaScript(changes), body.ForCreate, time.Now().UnixMilli())
	if err != nil {
		return nil, err
	}
	return doc.JSON(body.ForUpdate)
}

// changedProperties returns an object with the properties that differ between v.Entity and the
// replacement, or nil if there are none. A removed property is null.
func changedProperties(t *schema.Type, v *command.HookVersion, replacement []byte) ([]byte, error) {
	current := map[string][]byte{}
	for member := range jsontext.Members(v.Entity) {
		current[member.Folded()] = member.Value
	}
	current["uuid"], current["type"] = model.Quote(v.ID.String()), model.Quote(t.Name)
	current["created"], current["modified"] = strconv.AppendInt(nil, v.Created, 10), strconv.AppendInt(nil, v.Modified, 10)
	last, err := lastValues(replacement, current)
	if err != nil {
		return nil, err
	}
	isFixed := func(name string) bool {
		return schema.Dropped(name) || len(v.Former) > 0 && schema.DroppedOnUpdate(name) || t.Secret(name)
	}
	var changes jsontext.Builder
	for member := range jsontext.Members(v.Entity) {
		if name := member.Folded(); last[name] == nil && !isFixed(name) {
			changes.Key(member.Key).Null()
		}
	}
	for member := range jsontext.Members(replacement) {
		name := member.Folded()
		value := last[name]
		delete(last, name)
		switch {
		case value == nil || isSameValue(current[name], value):
		case isFixed(name):
			return nil, fault.New(fault.IllegalArgument, "property %.100q is set by the server and must not be changed", member.Name())
		default:
			changes.Key(member.Key).Raw(value)
		}
	}
	if changes.IsEmpty() {
		return nil, nil
	}
	return changes.Finish(), nil
}

// lastValues returns the values of a replacement by folded name. As in a request body, the last
// value of a repeated name counts, but it must not override a change to the value in current.
// Otherwise, a client could defeat { ...defaults, ...entity, approved: false } by sending
// "Approved", because JavaScript keeps "approved" at the position of its default.
func lastValues(replacement []byte, current map[string][]byte) (map[string][]byte, error) {
	last, previous := map[string][]byte{}, map[string][]byte{}
	for member := range jsontext.Members(replacement) {
		name := member.Folded()
		if previous[name] != nil {
			return nil, errConflictingSpellings(name)
		}
		if last[name] != nil {
			previous[name] = last[name]
		}
		last[name] = member.Value
	}
	for name, value := range previous {
		if !isSameValue(value, last[name]) && !isSameValue(current[name], value) {
			return nil, errConflictingSpellings(name)
		}
	}
	return last, nil
}

func errConflictingSpellings(name string) error {
	return fault.New(fault.IllegalArgument, "property %.100q has conflicting values under names that differ only in case", name)
}
