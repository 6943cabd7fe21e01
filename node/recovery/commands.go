package recovery

import (
	"context"
	"errors"
	"fmt"
	"iter"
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
	Partition  entity.Partition
	Index      uint64    // index of the log entry
	Time       time.Time // time at which the leader appended the entry
	Kind       string
	Collection string // empty if the operation does not name a collection
	Entities   int    // number of entities that the operation names
}

// ListOperations passes an application's archived operations from the given time onward to visit,
// including those that were rejected. It calls gap for each gap in the archive.
// It merges the logs of app.Partitions by time.
func ListOperations(ctx context.Context, a *backup.Archive, app Application, since time.Time, gap func(from, to time.Time), visit func(Operation) error) error {
	type cursor struct {
		head Operation
		next func() (Operation, bool)
	}
	var cursors []*cursor
	errs := make([]error, len(app.Partitions))
	for i, p := range app.Partitions {
		next, stop := iter.Pull(func(yield func(Operation) bool) {
			errs[i] = listPartition(ctx, a, p, app.Number, since, gap, yield)
		})
		defer stop()
		if head, ok := next(); ok {
			cursors = append(cursors, &cursor{head, next})
		}
	}
	for len(cursors) > 0 {
		slices.SortStableFunc(cursors, func(a, b *cursor) int { return a.head.Time.Compare(b.head.Time) })
		if err := visit(cursors[0].head); err != nil {
			return err
		}
		var ok bool
		if cursors[0].head, ok = cursors[0].next(); !ok {
			cursors = cursors[1:]
		}
	}
	return errors.Join(errs...)
}

func listPartition(ctx context.Context, a *backup.Archive, p entity.Partition, app entity.AppID, since time.Time, gap func(from, to time.Time), yield func(Operation) bool) error {
	return a.EntriesSince(ctx, p, since, gap, func(e *raft.Log) error {
		if e.Type != raft.LogCommand {
			return nil
		}
		cmds, err := command.DecodeEntry(e.Data)
		if err != nil {
			return fmt.Errorf("decode log entry %d of partition %d: %w", e.Index, p, err)
		}
		for i := range cmds {
			if !belongsTo(&cmds[i], app) {
				continue
			}
			for _, o := range summarize(&cmds[i]) {
				o.Partition = p
				o.Index = e.Index
				o.Time = e.AppendedAt
				if !yield(o) {
					return context.Canceled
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
	return err == nil && slices.ContainsFunc(cmds, func(c command.Command) bool { return belongsTo(&c, app) })
}

// belongsTo reports whether cmd is a command of app, other than a chunk of a move.
func belongsTo(cmd *command.Command, app entity.AppID) bool {
	return cmd.App == app && cmd.Kind() != command.KindLoadKeys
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
	case command.UpsertRows:
		s.add(kind, op.Rules.Collection, len(op.Rows))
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
	case command.BuildStep:
		s.add(kind, "", len(op.Items))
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
