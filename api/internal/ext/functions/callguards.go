package functions

import (
	"context"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	queuedPrefix = "queued/"
)

// queuedMarks has a record for each function that has recently received a call. The state machine
// changes its revision whenever it queues another one.
var queuedMarks = records.Declare[records.Empty](queuedPrefix, records.Unlimited)

// CallGuards holds a condition for each function whose calls new code could make fail. A command
// that includes them is rejected with Conflict if such a call was queued after they were read.
type CallGuards []command.RecordChange

// readCallGuards returns the guards for replacing the functions of current with those of next.
func (s *Service) readCallGuards(v *storage.View, app entity.AppID, current, next *entity.Manifest) (guards CallGuards, err error) {
	if !protocol.QueuedCallMarks.In(s.parts.Protocol()) {
		return nil, nil
	}
	for i := range current.Functions {
		f := &current.Functions[i]
		if conflictOf(f, next.Function(f.Name)) == nil {
			continue
		}
		mark, err := queuedMarks.Read(v, app, f.Name)
		if err != nil {
			return nil, err
		}
		guards = append(guards, mark.Unchanged())
	}
	return guards, nil
}

// AddTo adds the guards to the operation that records a deployment's migrations.
func (g CallGuards) AddTo(history *command.ChangeRecords) error {
	history.Changes = append(history.Changes, g...)
	if n := len(history.Changes); n > command.MaxRecordChanges {
		return invalid("deployment must have at most %d pending migrations and removed or changed functions in total (got %d); deploy them in two steps", command.MaxRecordChanges, n)
	}
	return nil
}

// ExplainConflict returns an error that names the function if one of the guards has caused
// rejection, which is the error of the command that includes them. Otherwise, it returns rejection.
func (s *Service) ExplainConflict(ctx context.Context, app entity.AppID, guards CallGuards, rejection error) error {
	if len(guards) == 0 || !fault.Is(rejection, fault.Conflict) {
		return rejection
	}
	called := ""
	err := cluster.Read(ctx, s.parts.Cluster, app, func(v *storage.View) error {
		for _, guard := range guards {
			mark, err := queuedMarks.Read(v, app, strings.TrimPrefix(guard.Name, queuedPrefix))
			if err != nil {
				return err
			}
			if mark.Revision != guard.Expect {
				called = mark.Key
			}
		}
		return nil
	})
	if err != nil { // The rejection is correct, and only lacks the function's name.
		return rejection
	}
	if called == "" {
		return rejection
	}
	return fault.New(fault.Conflict, "a call of function %s was queued during the deployment and might fail, so nothing was changed; deploy again", called)
}
