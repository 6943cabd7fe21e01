package router

import (
	"testing"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func TestLeaderRejectsForwardedWritesOfOldPeers(t *testing.T) {
	for _, c := range []struct {
		version   uint32
		op        command.Op
		isAllowed bool
	}{
		{protocol.Oldest, command.Reindex{Collection: "items"}, false},
		{protocol.Oldest, command.SetProtocol{Version: protocol.Newest}, true},
		{protocol.OldestPeer, command.Reindex{Collection: "items"}, true},
	} {
		data := command.AppendCommand(nil, &command.Command{Protocol: c.version, Budget: command.DefaultBudget, Op: c.op})
		if err := checkForwardedProtocol(data); (err == nil) != c.isAllowed {
			t.Errorf("%T of protocol %d: got %v", c.op, c.version, err)
		}
	}
}
