package registry

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// PurgeApplication applies a [command.PurgeApplication].
func PurgeApplication(tx *data.Tx, _ *command.PurgeApplication) (txn.Result, error) {
	if tx.App < entity.FirstApp {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "cannot purge built-in application %d", tx.App)
	}
	tx.ForgetApplication()
	tx.Batch.DeleteRange(keys.AppRange(tx.Partition, tx.App))
	tx.Batch.DeleteRange(tables.Journals.Of(tx.App).Range(tx.Partition))
	tables.Purged.Put(tx.Batch, tx.App, struct{}{})
	tx.TouchPrincipals()
	return txn.Result{}, tx.RemoveTasks()
}

// planPurge returns the task that purges a deleted application. The task replaces any earlier purge
// task for that application.
func planPurge(tx *data.Tx, op *command.DeleteApplication, e *entity.Entity) (t entity.Task, err error) {
	application, err := command.ApplicationOf(e)
	if err != nil {
		return t, err
	}
	stored, known, err := tables.Tasks.Get(tx.Batch, op.Application)
	if err != nil {
		return t, err
	}
	t = entity.Task{
		ID: op.Application, Kind: entity.TaskPurgeApplication, App: entity.Management, Priority: entity.Idle, State: entity.TaskReady,
		Created: tx.Time, NotBefore: max(op.PurgeAt, 0), Body: binary.AppendUvarint(nil, uint64(application.Number)),
	}
	if known {
		t.Revision = stored.Revision + 1
	}
	return t, nil
}

// ForgetApplication applies a [command.ForgetApplication].
func ForgetApplication(tx *data.Tx, op *command.ForgetApplication) (txn.Result, error) {
	c, err := tx.Finder.Open(command.DeletedApplications().Collection, command.DeletedApplications().Unique)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Application.IsZero() {
		return txn.Result{}, nil
	}
	e, found, err := tx.Finder.Find(c, &command.Target{ID: op.Application})
	if err != nil || !found {
		return txn.Result{}, err
	}
	application, err := command.ApplicationOf(&e)
	if err != nil {
		return txn.Result{}, err
	}
	if err := tx.Writer.Delete(write.Registry, c, &e); err != nil {
		return txn.Result{}, err
	}
	unlink(tx, tables.OrgDeletedApps, application.Organization, e.ID)
	tables.Routes.Delete(tx.Batch, application.Number)
	tx.TouchPrincipals()
	return txn.Result{}, nil
}
