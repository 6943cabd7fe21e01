package router

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// checkOldProtocol rejects a command from before [protocol.OldestPeer], unless it manages the
// cluster. The rules of such a protocol are safe only for the commands that its own release has
// admitted.
func checkOldProtocol(cmd *command.Command) *fault.Error {
	if cmd.Protocol >= protocol.OldestPeer || cmd.ManagesCluster() {
		return nil
	}
	return systables.ErrOldProtocol
}

// checkForwardedProtocol is like [checkOldProtocol] for an encoded command.
func checkForwardedProtocol(data []byte) *fault.Error {
	if command.ProtocolOf(data) >= protocol.OldestPeer {
		return nil
	}
	cmds, err := command.DecodeEntry(command.AppendEncoded(nil, [][]byte{data}))
	if err != nil {
		return systables.ErrOldProtocol
	}
	return checkOldProtocol(&cmds[0])
}
