package recovery

import (
	"context"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Operation summarizes the operations of one kind and collection in a command, without their
// contents.
type Operation struct {
	Index      uint64    // index of the log entry
	Time       time.Time // time at which the leader appended the entry
	Kind       string
	Collection string // empty if the operation does not name a collection
	Entities   int    // number of entities that the operation names
}

// ListOperations passes an application's archived operations from the given time onward to visit,
// including those that were rejected. It calls gap for each gap in the archive.
func ListOperations(ctx context.Context, a *backup.Archive, app command.Application, since time.Time, gap func(from, to time.Time), visit func(Operation) error) error {
	return a.EntriesSince(ctx, app.Partition, since, gap, func(e *raft.Log) error {
		if e.Type != raft.LogCommand {
			return nil
		}
		cmds, err := command.DecodeEntry(e.Data)
		if err != nil {
			return fmt.Errorf("decode log entry %d of partition %d: %w", e.Index, app.Partition, err)
		}
		for i := range cmds {
			if cmds[i].App != app.Number {
				continue
			}
			for _, o := range summarize(&cmds[i]) {
				o.Index, o.Time = e.Index, e.AppendedAt
				if err := visit(o); err != nil {
					return err
				}
			}
		}
		return nil
	})
}

// HasCommand reports whether a log entry contains a command of the given application.
func HasCommand(e *raft.Log, app entity.AppID) bool {
	if e.Type != raft.LogCommand {
		return false
	}
	cmds, err := command.DecodeEntry(e.Data)
	return err == nil && slices.ContainsFunc(cmds, func(c command.Command) bool { return c.App == app })
}

// summary lists the operations of one command.
type summary []Operation

func summarize(cmd *command.Command) (s summary) {
	for op := range command.All(cmd.Op) {
		s.addOp(op)
	}
	return s
}

func (s *summary) add(kind, collection string, entities int) {
	if i := slices.IndexFunc(*s, func(o Operation) bool { return o.Kind == kind && o.Collection == collection }); i >= 0 {
		(*s)[i].Entities += entities
		return
	}
	*s = append(*s, Operation{Kind: kind, Collection: collection, Entities: entities})
}

func (s *summary) addOp(op command.Op) {
	kind := reflect.TypeOf(op).Name()
	switch op := op.(type) {
	case command.CreateEntities:
		if len(op.Items) == 0 {
			kind = "CreateCollection"
		}
		s.add(kind, op.Rules.Collection, len(op.Items))
	case command.ImportEntities:
		s.add(kind, op.Rules.Collection, len(op.Items))
	case command.UpdateEntity:
		s.add(kind, op.Rules.Collection, 1)
	case command.AttachBlob:
		s.add(kind, op.Change.Rules.Collection, 1)
	case command.DetachBlob:
		s.add(kind, op.Change.Rules.Collection, 1)
	case command.UpdateEntities:
		s.add(kind, op.Rules.Collection, len(op.IDs))
	case command.DeleteEntity:
		s.add(kind, op.Collection, 1)
	case command.DeleteEntities:
		s.add(kind, op.Collection, len(op.IDs))
	case command.ClearStep:
		s.add(kind, op.Collection, len(op.Seqs))
	case command.FinishDrop:
		s.add(kind, op.Collection, 0)
	case command.PutSettings:
		s.add(kind, op.Collection, 0)
	case command.Connect:
		s.add(kind, op.Source.Collection, 1)
	case command.Disconnect:
		s.add(kind, op.Source.Collection, 1)
	case command.Cascade:
		for _, part := range op.Parts {
			s.add(kind, "", len(part.Seqs))
		}
	case command.Configure:
		s.add(kind, "", 0)
		for _, name := range op.Drop {
			s.add("DropCollection", name, 0)
		}
	case command.PutTask:
		if op.Task.Kind != entity.TaskClear {
			s.add(kind, "", 0)
		} else if w, err := entity.DecodeWalk(op.Task.Body); err == nil {
			s.add("ClearCollection", w.Collection, 0)
		}
	default:
		if !command.HasNested(op) {
			s.add(kind, "", 0)
		}
	}
}
