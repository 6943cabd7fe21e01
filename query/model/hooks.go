package model

import (
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/storage/entity"
)

// CheckHookPatch returns an IllegalArgument error if the changes of a hook include the name, a
// stamped property or a sequence number. If userUpdate is true, immutable properties are also
// rejected, because a user could otherwise change them through the properties that the hook derives
// them from. Read-only and hidden properties are allowed. A hook can change a user's name, which is
// not an identifier, but not the user's account state.
func CheckHookPatch(meter *work.Meter, collection string, s *entity.Settings, patch []byte, userUpdate bool) error {
	var fixed []string
	if collection != users {
		fixed = append(fixed, "name")
	}
	for member := range jsontext.Members([]byte(s.Stamp)) {
		fixed = append(fixed, member.Folded())
	}
	for _, q := range s.Model.Sequences {
		fixed = append(fixed, foldAll([]string{q.Property})...)
	}
	var frozen []string
	if userUpdate {
		meter.Add(FoldCost(s.Model.Immutable))
		frozen = foldAll(s.Model.Immutable)
	}
	lookup := work.Of(len(fixed)+len(frozen), priceNameByte)
	meter.Add(work.Of(len(s.Stamp), priceNameByte) + work.Of(len(fixed)+len(frozen), priceMember))
	for member := range jsontext.Members(patch) {
		if !meter.Charge(memberCost(member) + lookup) {
			return work.ErrExceeded
		}
		switch name := member.Folded(); {
		case collection == users && IsAccountState(topLevel(name)):
			return fault.Replicated(fault.IllegalArgument, "hook must not change property %.100q, which is part of the account's state", member.Name()).WithProperty(member.Name())
		case slices.Contains(fixed, name):
			return fault.Replicated(fault.IllegalArgument, "hook must not change property %.100q: names, stamps and sequence numbers are fixed", member.Name()).WithProperty(member.Name())
		case slices.Contains(frozen, topLevel(name)):
			return fault.Replicated(fault.IllegalArgument, "hook must not change the immutable property %.100q when a user updates an entity", member.Name()).WithProperty(member.Name())
		}
	}
	return nil
}
