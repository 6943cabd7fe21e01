package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestStoredLargeIntegersRemainWritable(t *testing.T) {
	f := newFixture(t, testPartition, 0)
	f.must(newItem(1, `{"name":"a","n":9223372036854775809}`))
	f.must(command.Configure{Collections: []command.CollectionChange{{
		Settings: command.PutSettings{Collection: "items", Task: entity.NewID()}, Model: entity.Model{Keys: [][]string{{"n"}}}, Changed: command.ModelKeys,
	}}})
	f.must(changeItem("a", `{"n":9223372036854775809,"seen":true}`))
	f.wantRejected(16, fault.IllegalArgument, changeItem("a", `{"n":9223372036854775810}`))
}
