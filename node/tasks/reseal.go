package tasks

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/seal"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

const (
	resealPollInterval = 10 * time.Second // interval between checks for a new key epoch
	// resealStartDelay is the delay before the first pass of a key epoch. It exceeds the timeout of
	// proposals, because a process that has exited may have left commands with an old key in flight.
	resealStartDelay = 20 * time.Second
	resealRetryDelay = time.Minute // delay after a pass that could not re-encrypt a value
	resealScanLimit  = 20_000      // maximum number of credentials and records scanned per step
	resealTaskLimit  = 1000        // maximum number of tasks scanned per step
	resealBatchSize  = 64          // maximum number of values re-encrypted per step
)

// Resealer holds the functions that re-encrypt stored secrets. Each returns its input encrypted
// with the first key, or false if the input needs no other key.
type Resealer struct {
	Value  func(owner entity.ID, kind byte, sealed []byte) ([]byte, bool, error)
	Bodies map[string]func(*entity.Task) ([]byte, bool, error) // by task kind
}

// ResealResult is the result of the last pass of the reseal task over a partition.
type ResealResult struct {
	Epoch    string `json:"epoch"`              // key epoch in which the pass started
	Complete bool   `json:"complete,omitempty"` // whether every value already used the first key
	Error    string `json:"error,omitempty"`    // describes a value that could not be re-encrypted
}

// resealState is the body of the reseal task.
type resealState struct {
	ResealResult
	Pass resealPass `json:"pass,omitzero"`
	// Moved is [residences.lastChange] at the start of the pass. A later move invalidates the result.
	Moved uint64 `json:"moved,omitempty"`
}

// resealPass is the progress of a pass, which scans the applications' keys and then the tasks.
type resealPass struct {
	NextKey  []byte `json:"nextKey,omitempty"`
	InTasks  bool   `json:"inTasks,omitempty"` // whether NextKey is the ID of a task
	FoundOld bool   `json:"foundOld,omitempty"`
	Error    string `json:"error,omitempty"`
}

func decodeResealState(body []byte) (s resealState) {
	if json.Unmarshal(body, &s) != nil {
		return resealState{} // Release 0.2 stored only the position of the scan.
	}
	return s
}

// ReadResealResult returns the result of the last reseal pass over the partition of v.
func ReadResealResult(v *storage.View) (ResealResult, error) {
	t, _, err := tables.Tasks.Get(v, PeriodicTaskID(entity.TaskReseal))
	resident, readErr := readResidences(v)
	state := decodeResealState(t.Body)
	state.Complete = state.Complete && state.Moved == resident.lastChange()
	return state.ResealResult, errors.Join(err, readErr)
}

// Reseal returns the task kind that re-encrypts the values that are sealed with an old key.
//
// The epoch function returns the key epoch, which identifies a period in which all nodes encrypt
// with the same key, or "" if they may not. In each epoch, the task repeats its pass until a pass
// finds nothing to change, because a concurrent update can prevent a value from being replaced. The
// source and the target of a move wait for its end, and then start again.
func Reseal(r Resealer, epoch func() string) Kind {
	return Kind{Name: entity.TaskReseal, EveryPartition: true, Delay: time.Minute, Run: func(ctx context.Context, job *Job) (step Step, err error) {
		state := decodeResealState(job.Task.Body)
		resident, err := job.residences()
		if err != nil {
			return Step{}, err
		}
		current, moved := epoch(), resident.lastChange()
		unchanged := current == state.Epoch && moved == state.Moved
		switch {
		case current == "", resident.hasInactiveCopy(), unchanged && state.Complete:
			return Step{Idle: true, NotBefore: job.Now.Add(resealPollInterval)}, nil
		case !unchanged:
			state = resealState{ResealResult: ResealResult{Epoch: current}, Moved: moved}
			step.NotBefore = job.Now.Add(resealStartDelay)
		default:
			if step, err = r.advance(ctx, job, &state); err != nil {
				return Step{}, err
			}
		}
		step.Body, err = json.Marshal(state)
		return step, err
	}}
}

// advance re-encrypts the next batch of values, and updates state.
func (r Resealer) advance(ctx context.Context, job *Job, state *resealState) (Step, error) {
	view, err := job.View()
	if err != nil {
		return Step{}, err
	}
	pass := &state.Pass
	b := resealBatch{Resealer: r, view: view, now: job.Now.UnixMilli(), pass: pass}
	if err := errors.Join(b.scan(ctx), view.Close()); err != nil {
		return Step{}, err
	}
	step := job.Keep()
	for _, cmd := range b.commands {
		out, err := job.host.ProposeIn(ctx, job.Partition, cmd)
		if err != nil {
			return Step{}, err
		}
		if out.Fault == nil {
			step.Done++
			continue
		}
		switch out.Fault.Code {
		case fault.Conflict, fault.ServiceResourceNotFound, fault.NotFound, fault.EntityNotFound, fault.NoReplica:
			// The value was changed, moved or deleted concurrently, so the next pass checks it again.
		default:
			b.recordError(cmd.App, "secret", out.Fault)
		}
	}
	switch {
	case pass.NextKey != nil:
	case !pass.InTasks:
		pass.InTasks = true
	default:
		state.Complete = !pass.FoundOld
		state.Error = pass.Error
		state.Pass = resealPass{}
		step.NotBefore = job.Now.Add(resealPollInterval)
		if state.Error != "" {
			step.NotBefore = job.Now.Add(resealRetryDelay)
		}
	}
	return step, nil
}

// FindMissingKeys scans the partition of v for values that need a key that this node lacks. For
// each such key that is not in missing yet, it adds an error that names one of the values, under
// the key's ID. It changes no data.
func (r Resealer) FindMissingKeys(ctx context.Context, v *storage.View, missing map[string]error) error {
	pass := &resealPass{}
	for {
		b := resealBatch{Resealer: r, view: v, now: time.Now().UnixMilli(), pass: pass, missing: missing}
		if err := b.scan(ctx); err != nil {
			return err
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		if pass.NextKey == nil && pass.InTasks {
			return nil
		}
		pass.InTasks = pass.InTasks || pass.NextKey == nil
	}
}

// resealBatch collects the commands of one step. Each replaces a value only if it is unchanged.
type resealBatch struct {
	Resealer
	view     *storage.View
	now      int64 // Unix milliseconds
	pass     *resealPass
	commands []command.Command
	missing  map[string]error // if not nil, collects an error for each missing key, by key ID
}

// scan visits the next values of the pass, and advances its position.
func (b *resealBatch) scan(ctx context.Context) (err error) {
	if b.pass.InTasks {
		b.pass.NextKey, err = b.scanTasks(b.pass.NextKey)
	} else {
		b.pass.NextKey, err = visitKeys(ctx, b.view, b.pass.NextKey, resealScanLimit, tables.Credentials.Schema, b.visit, tables.Records.Schema)
	}
	return err
}

func (b *resealBatch) add(app entity.AppID, op command.Op) {
	b.pass.FoundOld = true
	b.commands = append(b.commands, command.Command{App: app, Op: op})
}

// recordError records a value that cannot be re-encrypted. The pass continues with the others.
func (b *resealBatch) recordError(app entity.AppID, value string, err error) {
	b.pass.FoundOld = true
	b.pass.Error = fault.Truncate(fmt.Sprintf("cannot re-encrypt %s in application %d: %v", value, app, err), entity.MaxTaskError)
	if key, ok := errors.AsType[*seal.MissingKeyError](err); ok && b.missing != nil && b.missing[key.KeyID] == nil {
		b.missing[key.KeyID] = fmt.Errorf("cannot decrypt %s in application %d: %w", value, app, err)
	}
}

func (b *resealBatch) visit(app entity.AppID, k, value []byte) (more bool, err error) {
	switch value = bytes.Clone(value); tables.Find(k) {
	case tables.Records.Schema:
		err = b.visitRecord(app, k, value)
	case tables.Secrets.Schema:
		err = b.visitFunctionSecret(app, k, value)
	default:
		err = b.visitCredential(app, k, value)
	}
	return len(b.commands) < resealBatchSize, err
}

func (b *resealBatch) visitRecord(app entity.AppID, k, value []byte) error {
	name, record, err := tables.Decode(tables.Records.In(app), k, value)
	if err != nil {
		return err
	}
	if len(record.Sealed) == 0 || record.Expired(b.now) {
		return nil
	}
	if after, changed, err := b.Value(record.Owner, entity.RecordSealKind, record.Sealed); err != nil {
		b.recordError(app, fmt.Sprintf("record %q", name), err)
	} else if changed {
		change := command.RecordChange{Name: name, Expect: record.Revision, Record: &record}
		record.Revision = entity.NewID()
		record.Sealed = after
		b.add(app, command.ChangeRecords{Changes: []command.RecordChange{change}})
	}
	return nil
}

func (b *resealBatch) visitFunctionSecret(app entity.AppID, k, value []byte) error {
	name, _, err := tables.Decode(tables.Secrets.In(app), k, value)
	if err != nil {
		return err
	}
	owner, kind := entity.SecretIdentity(app, name)
	if after, changed, err := b.Value(owner, kind, value); err != nil {
		b.recordError(app, "function secret "+name, err)
	} else if changed {
		b.add(app, command.SetSecret{Name: name, Sealed: after, Expect: value})
	}
	return nil
}

func (b *resealBatch) visitCredential(app entity.AppID, k, value []byte) error {
	owner, kind, c, err := tables.DecodeGrouped(tables.Credentials.In(app), k, value)
	if err != nil {
		return err
	}
	if !entity.SealedCredential(kind) {
		return nil
	}
	after, changed, resealErr := b.Value(owner, kind, c.Value)
	if resealErr == nil && !changed {
		return nil
	}
	collection, _, exists, err := storage.Locate(b.view, app, owner)
	if err != nil {
		return err
	}
	if !exists {
		return nil
	}
	if resealErr != nil {
		b.recordError(app, fmt.Sprintf("credential of %s/%s", collection, owner), resealErr)
	} else {
		b.add(app, command.SetCredential{Collection: collection, Owner: owner, Expect: c.Value, Credential: command.Credential{Kind: kind, Value: after}})
	}
	return nil
}

// scanTasks visits the tasks in all states, starting at the given ID. It returns the ID at which to
// resume, or nil if no tasks remain.
func (b *resealBatch) scanTasks(from []byte) (next []byte, err error) {
	var first entity.ID
	copy(first[:], from)
	scanned := 0
	err = tables.Scan(b.view, tables.Tasks, first, func(id entity.ID, t entity.Task) (bool, error) {
		scanned++
		if scanned > resealTaskLimit || len(b.commands) == resealBatchSize {
			next = id[:]
			return false, nil
		}
		reseal := b.Bodies[t.Kind]
		if reseal == nil {
			return true, nil
		}
		if body, changed, err := reseal(&t); err != nil {
			b.recordError(t.App, fmt.Sprintf("%s task %d-%s", t.Kind, b.view.Partition(), id), err)
		} else if changed {
			// The command names no application, because the task's application may have been purged.
			b.add(entity.NoApp, command.ReplaceTaskBody{ID: id, Revision: t.Revision, Body: body})
		}
		return true, nil
	})
	return next, err
}
