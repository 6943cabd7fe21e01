package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// The user and the token of the tests of device links.
var (
	linkUser    = entity.End{Collection: 1, Seq: 1}
	linkSession = [32]byte{1}
)

func linkSetup() []command.Op {
	return []command.Op{
		newOne(users, 1, `{}`), newOne("devices", 2, `{}`),
		command.PutToken{Hash: linkSession, Token: entity.Token{Kind: entity.PrincipalAppUser, Principal: idOf(1), Created: 5}},
	}
}

func linkOf(device int) command.Connect {
	return command.Connect{Source: refTo(users, 1), Verb: entity.VerbDevices, Target: refTo("devices", device), Keep: true}
}

func inProtocol(protocol uint32, session [32]byte, op command.Op) command.Command {
	return command.Command{App: entity.FirstApp, Time: 1000, Protocol: protocol, Budget: command.DefaultBudget, Session: session, Op: op}
}

// deviceLinkExamples buries a session's link under more links than a revocation examines.
func deviceLinkExamples(r *rejectionTest) {
	r.check(linkSetup()...)
	r.checkCommand(inProtocol(protocol.Newest, linkSession, linkOf(2)))
	for _, f := range []*fixture{r.control, r.subject} {
		for id := 3; id < 260; id++ {
			f.must(newOne("devices", id, `{}`))
			f.must(linkOf(id))
		}
		f.apply(inProtocol(protocol.Newest, [32]byte{}, command.RevokeToken{Hash: linkSession}))
	}
	r.check(command.DropEndedLinks{Links: entity.DeviceLinks{User: linkUser, Before: 2}})
	r.check(command.ImportEdges{WithSessions: true, Edges: []command.ImportEdge{
		{Source: refTo(users, 1), Verb: entity.VerbDevices, Target: refTo("devices", 2), HasSession: true},
	}})
}

// A command of the old protocol can follow one of the new protocol.
func TestLinkEndsWithSessionAcrossProtocols(t *testing.T) {
	for _, tc := range []struct {
		linked, revoked uint32
		want            bool
	}{{15, 15, true}, {15, 16, true}, {16, 15, false}, {16, 16, false}} {
		f := newFixture(t, testPartition, 0)
		for _, op := range linkSetup() {
			f.must(op)
		}
		for _, cmd := range []command.Command{
			inProtocol(tc.linked, linkSession, linkOf(2)),
			inProtocol(tc.revoked, [32]byte{}, command.RevokeToken{Hash: linkSession}),
		} {
			f.protocol = cmd.Protocol
			if out := f.apply(cmd)[0]; out.Fault != nil {
				t.Fatal(out.Fault)
			}
		}
		v := f.state.View(testPartition)
		verb, _, _ := storage.VerbID(v, entity.FirstApp, entity.VerbDevices)
		links, err := storage.EdgeCount(v, entity.FirstApp, linkUser, keys.Outbound, verb)
		if err != nil {
			t.Fatal(err)
		}
		if (links == 1) != tc.want {
			t.Errorf("%+v: the user has %d links", tc, links)
		}
		if err := v.Close(); err != nil {
			t.Error(err)
		}
	}
}
