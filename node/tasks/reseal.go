package tasks

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/tables"
)

// Parameters of the scan for credentials that are encrypted with an old key.
const (
	resealInterval  = time.Hour
	resealScanLimit = 20_000 // maximum number of keys scanned per step
	resealBatchSize = 64     // maximum number of credentials resealed per step
)

// Reseal returns the task kind that re-encrypts credentials that are sealed with an old key. The
// task runs hourly, so old keys are no longer needed an hour after a new key is added. The reseal
// function must return the credential sealed with the newest key, or false if the credential
// already uses that key.
func Reseal(reseal func(owner entity.ID, kind byte, sealed []byte) ([]byte, bool, error)) Kind {
	r := resealer{reseal}
	return Kind{Name: entity.TaskReseal, Run: r.run, EveryPartition: true, Delay: time.Minute}
}

type resealer struct {
	reseal func(owner entity.ID, kind byte, sealed []byte) ([]byte, bool, error)
}

// resealedCredential holds the old and new ciphertexts of a credential.
type resealedCredential struct {
	app           entity.AppID
	owner         entity.ID
	collection    string
	kind          byte
	before, after []byte
	secret        string                // name of a function secret; empty for the credential of an entity
	record        *command.RecordChange // change of a named record; nil for other secrets
}

// op returns the operation that stores the new ciphertext, unless the old one has changed.
func (c *resealedCredential) op() command.Op {
	if c.record != nil {
		return command.ChangeRecords{Changes: []command.RecordChange{*c.record}}
	}
	if c.secret != "" {
		return command.SetSecret{Name: c.secret, Sealed: c.after, Expect: c.before}
	}
	return command.SetCredential{Collection: c.collection, Owner: c.owner, Expect: c.before, Credential: command.Credential{Kind: c.kind, Value: c.after}}
}

func (r resealer) run(ctx context.Context, job *Job) (Step, error) {
	var found []resealedCredential
	step, err := job.sweepStep(resealInterval, func(v *storage.View, from []byte) (next []byte, err error) {
		found, next, err = r.scan(ctx, v, from)
		return next, err
	})
	if err != nil {
		return Step{}, err
	}
	for i := range found {
		c := &found[i]
		err := job.Propose(ctx, c.app, c.op())
		switch fault.CodeOf(err) {
		// Ignore credentials that were changed or deleted concurrently.
		case "", fault.Conflict, fault.ServiceResourceNotFound, fault.NotFound:
		default:
			return Step{}, err
		}
	}
	step.Done += uint64(len(found))
	return step, nil
}

// scan returns the next batch of credentials that are sealed with an old key, together with their
// new ciphertexts.
func (r resealer) scan(ctx context.Context, v *storage.View, from []byte) (found []resealedCredential, next []byte, err error) {
	next, err = visitKeys(ctx, v, from, resealScanLimit, tables.Credentials.Schema, func(app entity.AppID, k, value []byte) (bool, error) {
		switch tables.Find(k) {
		case tables.Records.Schema:
			change, err := r.resealRecord(app, k, value)
			if change != nil {
				found = append(found, resealedCredential{app: app, record: change})
			}
			return len(found) < resealBatchSize, err
		case tables.Secrets.Schema:
			name, _, err := tables.Decode(tables.Secrets.In(app), k, value)
			if err != nil {
				return false, err
			}
			owner, kind := entity.SecretIdentity(app, name)
			after, changed, err := r.reseal(owner, kind, value)
			if err != nil {
				return false, fmt.Errorf("re-encrypt secret %s of application %d: %w", name, app, err)
			}
			if changed {
				found = append(found, resealedCredential{app: app, before: bytes.Clone(value), after: after, secret: name})
			}
			return len(found) < resealBatchSize, nil
		}
		owner, kind, c, err := tables.DecodeGrouped(tables.Credentials.In(app), k, value)
		if err != nil {
			return false, err
		}
		if !entity.SealedCredential(kind) {
			return true, nil // This kind of credential is hashed, not encrypted, so it does not depend on a key.
		}
		after, changed, err := r.reseal(owner, kind, c.Value)
		if err != nil {
			return false, fmt.Errorf("re-encrypt credential of %s: %w", owner, err)
		}
		if !changed {
			return true, nil
		}
		collection, _, ok, err := storage.Locate(v, app, owner)
		if err != nil || !ok {
			return true, err
		}
		found = append(found, resealedCredential{app, owner, collection, kind, bytes.Clone(c.Value), after, "", nil})
		return len(found) < resealBatchSize, nil
	}, tables.Records.Schema)
	return found, next, err
}

// resealRecord returns the change that re-encrypts the secret of an encoded named record, or nil
// if the record has no secret that is sealed with an old key.
func (r resealer) resealRecord(app entity.AppID, k, value []byte) (*command.RecordChange, error) {
	name, record, err := tables.Decode(tables.Records.In(app), k, bytes.Clone(value))
	if err != nil || len(record.Sealed) == 0 {
		return nil, err
	}
	after, changed, err := r.reseal(record.Owner, entity.RecordSealKind, record.Sealed)
	if err != nil || !changed {
		return nil, err
	}
	change := &command.RecordChange{Name: name, Expect: record.Revision, Record: &record}
	record.Revision, record.Sealed = entity.NewID(), after
	return change, nil
}
