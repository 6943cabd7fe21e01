// Package commandtest builds commands as a cluster proposes them.
//
// The state machine selects its rules from the header of each command, and halts at a literal
// without a protocol. A fixture that bypasses the node must therefore pass its commands through
// this package.
package commandtest

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Entry encodes a log entry in which the commands have the form of the current protocol.
func Entry(cmds ...command.Command) []byte { return EntryAt(protocol.Newest, cmds...) }

// EntryAt is like [Entry] for the given protocol.
func EntryAt(protocol uint32, cmds ...command.Command) []byte {
	proposed := make([]command.Command, len(cmds))
	for i, cmd := range cmds {
		proposed[i] = At(protocol, cmd)
	}
	return command.AppendEntry(nil, proposed)
}

// At returns cmd as a cluster with the given protocol proposes it. It sets the protocol, sets the
// budget unless cmd has one, and replaces operations that the protocol has superseded.
func At(protocol uint32, cmd command.Command) command.Command {
	cmd.Protocol, cmd.Budget = protocol, cmp.Or(cmd.Budget, command.DefaultBudget)
	if cmd.App >= entity.FirstApp {
		cmd.Op = modeled(cmd.Op)
	}
	return cmd
}

// modeled returns the operation that the REST API proposes instead of op: settings are changed with
// Configure, and increments are exact.
func modeled(op command.Op) command.Op {
	switch op := op.(type) {
	case command.PutSettings:
		return command.Configure{Collections: []command.CollectionChange{{Settings: op}}}
	case command.When:
		return op.AsExact()
	case command.Together:
		op.First = modeled(op.First)
		return op
	case command.Batch:
		op.Ops = allModeled(op.Ops)
		return op
	case command.Commit:
		op.Ops = allModeled(op.Ops)
		return op
	}
	return op
}

func allModeled(ops []command.Op) []command.Op {
	ops = slices.Clone(ops)
	for i, op := range ops {
		ops[i] = modeled(op)
	}
	return ops
}

// NewApplication returns the first command of every application, which enables the counting of its
// usage.
func NewApplication(app entity.AppID) command.Command {
	return command.Command{App: app, Op: command.SetQuota{Initial: true}}
}
