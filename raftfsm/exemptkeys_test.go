package raftfsm

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	exemptSeat  = 500
	isNotSeated = "room not in (select room from seats where member = ${user})"
)

var seatRules = command.Rules{Collection: "seats", Type: "seat"}

// restoreExemptSeat restores a seat of user 1 that has an array in [seatKey].
func restoreExemptSeat() command.Op {
	seat := command.NewEntity{ID: idOf(exemptSeat), Created: 1, JSON: fmt.Appendf(nil, `{"room":[%q],"member":%q,"code":1}`, idOf(testRoom), idOf(1))}
	return command.ImportEntities{Rules: seatRules, Restore: true, Items: []command.ImportItem{{NewEntity: seat}}}
}

func changeExemptSeat(patch string) command.Op {
	return command.UpdateEntity{Rules: seatRules, Target: command.Target{ID: idOf(exemptSeat)}, Patch: []byte(patch)}
}

func (f *roomFixture) useProtocol(protocol uint32) {
	f.protocol = protocol
	f.cold.protocol = protocol
}

func TestWriteCannotExtendExemptionFromKey(t *testing.T) {
	f := newRoomFixture(t)
	keys := entity.Model{Keys: [][]string{{"room", "member"}, {"code"}}}
	f.as(adminCaller, "", f.configure("seats", keys, "", ""), restoreExemptSeat(), f.create("seats", `{"code":2}`))
	f.as(1, fault.IllegalArgument, changeExemptSeat(`{"code":[2]}`), changeExemptSeat(`{"room":["other"]}`), changeExemptSeat(`{"member":"other"}`))
	f.as(1, fault.Duplicate, changeExemptSeat(`{"code":2}`))
	f.as(1, "", changeExemptSeat(`{"note":1,"code":3}`))

	f.useProtocol(13)
	f.as(1, "", changeExemptSeat(`{"code":[2]}`))
	f.useProtocol(14)
	f.as(1, "", changeExemptSeat(`{"room":"one"}`), changeExemptSeat(`{"code":4}`))
}

func TestNegatedSubqueryTestsEntitiesThatAreExemptFromKey(t *testing.T) {
	for _, text := range []string{isNotSeated, "not " + isRoomMember} {
		f := newRoomFixture(t)
		f.as(adminCaller, "", f.configure("seats", seatKey, "", ""), restoreExemptSeat(),
			f.configure("posts", entity.Model{}, "", text), f.configure("notes", entity.Model{}, "", isRoomMember))
		f.as(1, fault.Unauthorized, f.post())
		f.as(2, "", f.post())
		f.useProtocol(15)
		f.as(2, fault.Conflict, f.post())
		f.useProtocol(protocol.Newest)
		f.as(1, fault.Unauthorized, f.create("notes", `{"room":"$room"}`))
		f.as(adminCaller, "", changeExemptSeat(fmt.Sprintf(`{"room":%q}`, idOf(testRoom))))
		f.as(1, fault.Unauthorized, f.post())
		f.as(2, "", f.post())
	}
}

func TestKeyOfProtocol13ListsExemptEntitiesAfterUpgrade(t *testing.T) {
	f := newRoomFixture(t)
	f.useProtocol(13)
	resolve := command.Reindex{Collection: "posts"}
	f.as(adminCaller, "", f.configure("seats", seatKey, "", ""), restoreExemptSeat(), f.configure("posts", entity.Model{}, "", isNotSeated), resolve)
	f.as(1, "", f.post())

	f.useProtocol(14)
	f.as(adminCaller, "", resolve, command.ReindexStep{Collection: "seats", Seqs: []entity.Seq{1}})
	f.as(1, fault.Conflict, f.post())

	f.useProtocol(13)
	f.as(adminCaller, "", f.configure("seats", seatKey, "true", ""))
	f.as(1, fault.Conflict, f.post())
	f.as(adminCaller, "", command.DeleteEntity{Collection: "seats", Target: command.Target{ID: idOf(exemptSeat)}})
	f.as(1, "", f.post())
}

func TestNewRuleWaitsUntilAKeyOfProtocol13ListsExemptEntities(t *testing.T) {
	for isNew, want := range map[bool]fault.Code{true: fault.Conflict, false: ""} {
		f := newRoomFixture(t)
		f.useProtocol(13)
		negate := f.configure("posts", entity.Model{}, "", isNotSeated)
		f.as(adminCaller, "", f.configure("seats", seatKey, "", ""), f.create("seats", `{"room":"$room","member":"$2"}`))
		if !isNew {
			f.as(adminCaller, "", negate)
		}
		f.useProtocol(14)
		f.as(adminCaller, "", negate)
		f.as(1, want, f.post())
		f.as(adminCaller, "", command.ReindexStep{Collection: "seats", Seqs: []entity.Seq{1}})
		f.as(1, "", f.post())
	}
}

func TestProtocol13AcceptsAPaddedKey(t *testing.T) {
	f := newRoomFixture(t)
	f.as(adminCaller, "", f.configure("pages", entity.Model{Keys: [][]string{{"slug"}}}, "", "slug != 'admin'"))
	f.as(1, fault.IllegalArgument, f.create("pages", `{"slug":"admin "}`))
	f.useProtocol(13)
	f.as(1, "", f.create("pages", `{"slug":"admin "}`))
}
