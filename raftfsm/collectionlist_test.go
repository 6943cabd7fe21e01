package raftfsm

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestCollectionsStayListable(t *testing.T) {
	const each = 1000
	name := func(i int) string { return fmt.Sprintf("c%0*d", each-entity.ListedCollectionBytes-1, i) }
	create := func(collection string) command.Op {
		return command.CreateEntities{Rules: command.Rules{Collection: collection, Type: "t"}, Items: []command.NewEntity{{ID: entity.NewID(), JSON: []byte("{}")}}}
	}
	f := newUsageFixture(t)
	drop := func(i int) {
		f.ok(command.Configure{Drop: []string{name(i)}})
		f.ok(command.FinishDrop{Collection: name(i)})
	}
	f.ok(command.CreateCollections{Names: []string{name(0), name(1)}})
	drop(0) // The first measurement must omit this collection.
	for first := 2; first <= entity.MaxCollectionListBytes/each; first += 100 {
		var op command.CreateCollections
		for i := first; i < first+100 && i <= entity.MaxCollectionListBytes/each; i++ {
			op.Names = append(op.Names, name(i))
		}
		f.ok(op)
	}
	for _, op := range []command.Op{
		create("more"),
		create(name(0)),
		command.Batch{Ops: []command.Op{create(name(1)), create("more")}},
		command.CreateCollections{Names: []string{"more"}},
		command.PutSettings{Collection: "more", Schema: new("{}")},
		command.Configure{Collections: []command.CollectionChange{{Settings: command.PutSettings{Collection: "more"}}}},
	} {
		f.want(fault.IllegalArgument, entity.ID{}, op)
	}
	drop(2)
	f.ok(create(name(0)))
	f.ok(create("users"))
	f.ok(create(name(1)))
	f.want(fault.IllegalArgument, entity.ID{}, create("more"))

	view := f.state.View(3)
	defer view.Close()
	if list, err := storage.Collections(view, 16); err != nil || len(list) != entity.MaxCollectionListBytes/each+1 {
		t.Errorf("listed %d collections: %v", len(list), err)
	}
	f.mustVerify()
	f.checkReplica()
}
