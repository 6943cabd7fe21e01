package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestSearchIndexIsUpgradedDuringWrites(t *testing.T) {
	for _, protocol := range []uint32{11, entity.Protocol} {
		f := newFixtureAt(t, protocol, testPartition, 0)
		f.setSearch("a")
		if got := f.peek("items").Settings.HasOldSearch(); got != (protocol < 12) {
			t.Fatalf("new index has the old words: %t", got)
		}
		for i := range 4 {
			f.do(newOne("items", i+1, `{"a":"أحمد イヤホン 한국어 tea"}`), "")
		}
		f.protocol = entity.Protocol
		f.do(command.Reindex{Collection: "items"}, "")
		f.do(command.Reindex{Collection: "items"}, "")
		f.do(patchItem(1, `{"n":1}`), "")
		f.protocol = protocol // Commands of the old protocol can follow.
		f.setSearch("a")
		f.do(patchItem(2, `{"a":"ภาษา"}`), "")
		f.do(command.DeleteEntities{Collection: "items", IDs: []entity.ID{idOf(3)}}, "")
		f.mustVerify()
		if s := f.peek("items").Settings; s.Plan.HasOldSearch() || s.HasOldSearch() != (protocol < 12) {
			t.Fatalf("settings during the upgrade: %+v", s)
		}
		f.do(command.ReindexStep{Collection: "items", Seqs: []entity.Seq{4}}, "")
		if f.mustVerify(); f.peek("items").Settings.HasOldSearch() {
			t.Error("index was not upgraded")
		}
	}
}
