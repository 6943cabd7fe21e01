package raftfsm

import (
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestChecksumCapturesTheEndOfItsEntry(t *testing.T) {
	write := func(n int) command.Command {
		return command.Command{Request: requestOf(n), App: entity.FirstApp, Op: newOne("items", n, `{}`)}
	}
	checksum := command.Command{Request: requestOf(9), Op: command.Checksum{ID: idOf(9)}}
	entries := []*raft.Log{entryOf(1, write(1)), entryOf(2, checksum, write(2)), entryOf(3, write(3), checksum)}
	stepwise, batched := newFixture(t, testPartition, 0), newFixture(t, testPartition, 0)
	stepwise.machine.Apply(entries[0])
	stepwise.machine.Apply(entries[1])
	var got []storage.Digest
	batched.machine.cfg.OnChecksum = func(entity.ID) { got = append(got, batched.digest()) }
	batched.machine.ApplyBatch(entries)
	if want := stepwise.digest(); len(got) != 1 || got[0] != want {
		t.Errorf("captured %v, want only %v", got, want)
	}
}
