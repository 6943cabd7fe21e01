package raftfsm

import (
	"fmt"
	"reflect"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/audit"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/data"
	"github.com/trellisdb/trellis/raftfsm/internal/dedup"
	"github.com/trellisdb/trellis/raftfsm/internal/deliveries"
	"github.com/trellisdb/trellis/raftfsm/internal/functions"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/members"
	"github.com/trellisdb/trellis/raftfsm/internal/moves"
	"github.com/trellisdb/trellis/raftfsm/internal/quotas"
	"github.com/trellisdb/trellis/raftfsm/internal/registry"
	"github.com/trellisdb/trellis/raftfsm/internal/sessions"
	"github.com/trellisdb/trellis/raftfsm/internal/sites"
	"github.com/trellisdb/trellis/raftfsm/internal/tasks"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// handlers has one row for each type of operation.
var handlers = handlerTable(
	handle(forgetAnswers),
	handle(recordNoOp),
	handle(termStart),

	handle(audit.RecordEvents),

	handle(blobs.AdvanceUpload),
	handle(blobs.Append),
	handle(blobs.Begin),
	handle(blobs.ClaimUpload),
	handle(blobs.DeleteUpload),
	handle(blobs.Drop),
	handle(blobs.MarkForDeletion),
	handle(blobs.Move),
	handle(blobs.PutChunk),

	handle(data.ActivateDeployment),
	handle(data.AttachBlob),
	handle(data.Batch),
	handle(data.BuildStep),
	handle(data.Cascade),
	handle(data.ChangeAccount),
	handle(data.ChangeRecords),
	handle(data.ClearSettings),
	handle(data.ClearStep),
	handle(data.Commit),
	handle(data.Configure),
	handle(data.Connect),
	handle(data.Count),
	handle(data.CountEvent),
	handle(data.CreateCollections),
	handle(data.CreateEntities),
	handle(data.CreateEvents),
	handle(data.CreateTeam),
	handle(data.CreateUpload),
	handle(data.CutChanges),
	handle(data.DeleteEntities),
	handle(data.DeleteEntity),
	handle(data.DeleteTeam),
	handle(data.Deliver),
	handle(data.DetachBlob),
	handle(data.Disconnect),
	handle(data.DropEdges),
	handle(data.UnlinkDevices),
	handle(data.DropEndedLinks),
	handle(data.EndDeployment),
	handle(data.ExpireRecords),
	handle(data.FinishDrop),
	handle(data.ImportCounters),
	handle(data.ImportData),
	handle(data.ImportEdges),
	handle(data.ImportEntities),
	handle(data.UpsertRows),
	handle(data.DropMemberships),
	handle(data.ImportFeeds),
	handle(data.ImportModel),
	handle(data.InviteToTeam),
	handle(data.KeepChanges),
	handle(data.Post),
	handle(data.PutSettings),
	handle(data.RedeemTeamInvitation),
	handle(data.Reindex),
	handle(data.ReindexStep),
	handle(data.ReviseEntity),
	handle(data.RevokeTeamInvitation),
	handle(data.SeedRoles),
	handle(data.SetCredential),
	handle(data.SetPermissions),
	handle(data.SetTeamMember),
	handle(data.SubmitDeployment),
	handle(data.Together),
	handle(data.Unlist),
	handle(data.UpdateEntities),
	handle(data.UpdateEntity),
	handle(data.UpdateTeam),
	handle(data.When),

	handle(deliveries.Clear),
	handle(deliveries.Queue),
	handle(deliveries.RecordResults),

	handle(functions.ChangeCall),
	handle(functions.Deploy),
	handle(functions.QueueCalls),
	handle(functions.SetSecret),

	handle(jobs.Drop),
	handle(jobs.Note),
	handle(jobs.Put),

	handle(members.Checksum),
	handle(members.InitCluster),
	handle(members.Put),
	handle(members.PutVerification),
	handle(members.ResumeCluster),
	handle(members.SetPlacements),
	handle(members.SetProtocol),
	handle(members.SetReplication),
	handle(members.SetState),
	handle(members.SetDown),

	handle(moves.AddPartitions),
	handle(moves.LoadKeys),
	handle(moves.OpenPartitions),
	handle(moves.Set),
	handle(moves.SetResidence),

	handle(quotas.CountUsage),
	handle(quotas.Set),

	handle(registry.CreateApplication),
	handle(registry.CreateOrganization),
	handle(registry.DeleteApplication),
	handle(registry.DeleteOrganization),
	handle(registry.ForgetApplication),
	handle(registry.ForgetOrganization),
	handle(registry.PurgeApplication),
	handle(registry.RestoreApplication),
	handle(registry.RestoreOrganization),
	handle(registry.SetInvitation),
	handle(registry.SetMembership),

	handle(sessions.CreateAPIKey),
	handle(sessions.ExpireTokens),
	handle(sessions.PutToken),
	handle(sessions.RecordUses),
	handle(sessions.Revoke),
	handle(sessions.RevokeAPIKey),
	handle(sessions.RevokeToken),
	handle(sessions.TakeCode),
	handle(sessions.TouchToken),

	handle(sites.ChangeHost),
	handle(sites.Deploy),
	handle(sites.Remove),
	handle(sites.RollBack),

	handle(tasks.Cancel),
	handle(tasks.Fail),
	handle(tasks.Put),
	handle(tasks.Retry),
	handle(tasks.Schedule),
	handle(tasks.ReplaceBody),
	handle(tasks.Step),
)

// handler applies the operations of one type.
type handler struct {
	op    reflect.Type
	apply func(*data.Tx, command.Op) (txn.Result, error)
}

// handle returns the row for a function that applies operations of type O. The function needs a
// [data.Tx] only if it reads or writes entities.
func handle[T *txn.Tx | *data.Tx, O command.Op](apply func(T, *O) (txn.Result, error)) handler {
	return handler{reflect.TypeFor[O](), func(tx *data.Tx, op command.Op) (txn.Result, error) {
		arg, ok := any(tx).(T)
		if !ok {
			arg = any(tx.Tx).(T)
		}
		return apply(arg, new(op.(O)))
	}}
}

// handlerTable indexes handlers by the type of their operation. It panics if a type has two.
func handlerTable(rows ...handler) map[reflect.Type]handler {
	table := make(map[reflect.Type]handler, len(rows))
	for _, h := range rows {
		if _, exists := table[h.op]; exists {
			panic("raftfsm: duplicate handler for " + h.op.String())
		}
		table[h.op] = h
	}
	return table
}

// dispatch calls the handler for a command's operation, or for an operation that is nested in it.
func dispatch(tx *data.Tx, op command.Op) (txn.Result, error) {
	kind := command.KindOf(op)
	if err := checkScope(tx.Tx, kind); err != nil {
		return txn.Result{}, err
	}
	if tx.By.SubjectToRules && !kind.AllowedForUsers() {
		return txn.Result{}, command.Reject(fault.Unauthorized, "operation requires administrator access")
	}
	if err := tx.Charge(txn.PriceOperation); err != nil {
		return txn.Result{}, err
	}
	h, ok := handlers[reflect.TypeOf(op)]
	if !ok {
		return txn.Result{}, fmt.Errorf("unsupported operation type %T", op)
	}
	tx.StartOperation()
	return h.apply(tx, op)
}

// checkScope rejects a command that belongs to another partition, or that names no application
// although its operation requires one. Such a command could overwrite unrelated keys.
func checkScope(tx *txn.Tx, kind command.Kind) error {
	switch scope := kind.Scope(); {
	case scope == command.ScopeAnyPartition, scope == command.ScopeOwnTasks && tx.App == entity.NoApp:
		return nil
	case scope == command.ScopeRegistry && (tx.Partition != entity.System || tx.App != entity.Management):
		return command.Reject(fault.IllegalArgument, "operation is allowed only in the management application")
	case scope == command.ScopeConnections && tx.App == entity.Management:
		return command.Reject(fault.ForbiddenOperation, "management application does not support connections or bulk changes")
	case scope == command.ScopeFiles && tx.App == entity.Management:
		return command.Reject(fault.ForbiddenOperation, "management application does not support files")
	}
	if tx.App == entity.NoApp || (tx.App == entity.Management) != (tx.Partition == entity.System) {
		return command.Reject(fault.IllegalArgument, "application %d is not in partition %d", tx.App, tx.Partition)
	}
	return nil
}

// termStart has no effect; the leader only waits for the command to be applied.
func termStart(*txn.Tx, *command.TermStart) (txn.Result, error) { return txn.Result{}, nil }

func recordNoOp(_ *txn.Tx, op *command.RecordNoOp) (txn.Result, error) {
	if op.Code == "" {
		return txn.Result{}, nil
	}
	return txn.Result{}, command.RejectProperty(op.Property, op.Code, "%s", op.Message)
}

func forgetAnswers(tx *txn.Tx, op *command.ForgetAnswers) (txn.Result, error) {
	if !tx.IsActive(op.App) {
		return txn.Result{}, nil
	}
	if err := dedup.ExpireDetails(tx.Unmetered, op.App, op.Before, tx.Time); err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, tx.Idempotency.Forget(op.App, op.Before, command.MaxForgotten)
}
