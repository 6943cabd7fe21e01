package functions

import (
	"testing"
	"testing/synctest"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestNameHasOneQueueForAllOfItsEntities(t *testing.T) {
	q := new(queues)
	read := func(id entity.ID) *command.Read {
		return &command.Read{Kind: command.ReadEntity, Collection: "items", ID: id, Target: command.Target{Aliases: []command.Alias{{Property: "name", Value: "a"}}}}
	}
	ids := []entity.ID{{}, {1}, {2}}
	for _, waitedFor := range ids {
		head, other := ticket{queues: q}, ticket{queues: q}
		head.enter(t.Context(), queueNames(read(waitedFor)))
		for _, found := range ids {
			if other.busy([]*command.Read{read(found)}) == nil {
				t.Errorf("a call that found %s overtakes one that found %s", found, waitedFor)
			}
		}
		head.leave()
	}
}

func TestCallKeepsItsPositionInAnotherQueue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := new(queues)
		first, head, later := ticket{queues: q}, ticket{queues: q}, ticket{queues: q}
		first.enter(t.Context(), []string{"a"})
		head.enter(t.Context(), []string{"b"})
		for _, call := range []*ticket{&later, &first} {
			go call.enter(t.Context(), []string{"b"})
			synctest.Wait()
		}
		head.leave()
		if synctest.Wait(); first.held == nil || later.held != nil {
			t.Error("the later call has overtaken the first")
		}
	})
}
