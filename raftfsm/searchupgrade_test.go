package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestSearchIndexOfProtocol13IgnoresSymbolsUntilItIsRebuilt(t *testing.T) {
	f := newRoomFixture(t)
	expect := func(collection string, want bool) {
		t.Helper()
		settings := f.settings(collection)
		if got := settings.IgnoresSymbols("title"); got != want {
			t.Fatalf("index of %s ignores symbols = %t, want %t", collection, got, want)
		}
	}
	configure := func(collection string) command.Op {
		op := f.configure(collection, entity.Model{Search: []string{"title"}}, "", "")
		op.Collections[0].Changed = command.ModelSearch
		return op
	}
	f.useProtocol(13)
	f.as(adminCaller, "", configure("courses"), configure("drafts"), f.create("courses", `{"title":"C++ over Wi-Fi"}`),
		command.Reindex{Collection: "courses", Task: idOf(901)})
	f.useProtocol(14)
	f.as(adminCaller, "", configure("courses"), configure("books"))
	expect("courses", true)
	expect("books", false)

	f.as(adminCaller, "", command.Reindex{Collection: "courses", Task: idOf(902)}, command.Reindex{Collection: "drafts", Task: idOf(903)})
	expect("courses", true)
	expect("drafts", false)

	f.useProtocol(13)
	f.as(adminCaller, "", configure("courses"), command.ReindexStep{Collection: "courses", Seqs: []entity.Seq{1}})
	expect("courses", false)
}

func TestDimensionsNeedProtocol14(t *testing.T) {
	change := command.CollectionChange{Model: entity.Model{Vectors: []string{"v"}, Dimensions: []uint32{3}}}
	c := command.Command{Op: command.SubmitDeployment{Ops: []command.Op{command.Configure{Collections: []command.CollectionChange{change}}}}}
	if got := c.MinProtocol(); got != 14 {
		t.Errorf("protocol is %d, want 14", got)
	}
}
