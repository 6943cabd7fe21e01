package data

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
)

// AttachBlob validates the blob, updates the entity, and then writes the blob. The entity is
// updated first because the update can be rejected, and a rejected command must not have written
// anything.
func AttachBlob(tx *Tx, op *command.AttachBlob) (txn.Result, error) {
	b, err := blobs.Attachable(tx.Tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	if op.Blob.IsZero() && len(op.Rejected) > 0 {
		if err := recordRejectedUpload(tx, op); err != nil {
			return txn.Result{}, err
		}
	}
	change := &op.Change
	var res txn.Result
	if change.Target.ID.IsZero() && len(change.Target.Aliases) == 0 {
		c, err := Open(tx, change.Rules.Collection, change.Rules.Unique)
		if err != nil {
			return txn.Result{}, err
		}
		if res, err = upsert(tx, change, c); err != nil {
			return txn.Result{}, err
		}
	} else if res, err = UpdateEntity(tx, change); err != nil {
		return txn.Result{}, err
	}
	if op.Blob.IsZero() {
		return res, nil
	}
	return res, attachToEntity(tx, op, &b, &res)
}

// attachToEntity attaches a blob to the entity in res and removes the entity's previous blob.
func attachToEntity(tx *Tx, op *command.AttachBlob, b *entity.Blob, res *txn.Result) error {
	b.State, b.Owner = entity.BlobAttached, entity.End{Collection: res.Where[0], Seq: res.Entities[0].Seq}
	if err := replaceBlob(tx, res, op.Blob); err != nil {
		return err
	}
	if err := blobs.PutAttached(tx.Tx, op, b); err != nil || !mayLimitGuest(tx, op.Change.Rules.Collection) {
		return err
	}
	c, err := tx.Peek(op.Change.Rules.Collection)
	if err != nil {
		return err
	}
	return checkGuestSize(tx, c, &res.Entities[0])
}

// replaceBlob removes the current blob of the entity in res and stores the new blob ID in the
// entity's record. A zero ID leaves the entity without a blob.
func replaceBlob(tx *Tx, res *txn.Result, blob entity.ID) error {
	e := &res.Entities[0]
	if !e.Blob.IsZero() {
		if err := blobs.Remove(tx.Tx, e.Blob); err != nil {
			return err
		}
	}
	e.Blob = blob
	end := entity.End{Collection: res.Where[0], Seq: e.Seq}
	if err := cmp.Or(trackWrite(tx, end), setEntityKey(tx, end)); err != nil {
		return err
	}
	tx.Value = entity.AppendRecord(tx.Value[:0], e)
	tx.Batch.Set(tx.Key, tx.Value)
	if cap(tx.Value) > txn.MaxBuffer {
		tx.Value = nil
	}
	return nil
}

// DetachBlob applies a [command.DetachBlob].
func DetachBlob(tx *Tx, op *command.DetachBlob) (txn.Result, error) {
	change := op.Change
	change.Create = nil
	c, old, found, err := LookUp(tx, change.Rules.Collection, change.Rules.Unique, &change.Target)
	if err == nil && found {
		err = checkUpdate(tx, c, &old) // Check access first so that the error does not reveal whether the entity has a file.
	}
	if err == nil && found && old.Blob != op.Blob {
		err = command.Reject(fault.Conflict, "file was replaced concurrently and was not deleted")
	}
	if err == nil && found && old.Blob.IsZero() {
		err = tx.ChargeFind(old.JSON, 1)
	}
	if err == nil && found && old.Blob.IsZero() {
		// An entity without a blob may still have file metadata that must be removed. This happens
		// after an upload is rejected as too large, because the rejection is recorded in the file
		// metadata.
		if _, described := jsontext.Find(old.JSON, command.FileMetadata); !described {
			err = command.Reject(fault.EntityNotFound, "entity %s has no file", old.ID)
		}
	}
	if err != nil {
		return txn.Result{}, err
	}
	res, err := UpdateEntity(tx, &change)
	if err != nil {
		return txn.Result{}, err
	}
	return res, replaceBlob(tx, &res, entity.ID{})
}

// recordRejectedUpload adds file metadata to the entity's patch to record that the upload was too
// large. Other metadata properties are preserved.
func recordRejectedUpload(tx *Tx, op *command.AttachBlob) error {
	change := &op.Change
	c, err := Open(tx, change.Rules.Collection, change.Rules.Unique)
	if err != nil {
		return err
	}
	var old entity.Entity
	found := false
	if !change.Target.ID.IsZero() || len(change.Target.Aliases) > 0 {
		if old, found, err = Find(tx, c, &change.Target); err == nil && found {
			found, err = isUpsertTarget(tx, c, &old, change.Create)
		}
		if err != nil {
			return err
		}
	}
	metadata := []byte("{}")
	if found {
		if err := tx.ChargeFind(old.JSON, 1); err != nil {
			return err
		}
		if p, ok := jsontext.Find(old.JSON, command.FileMetadata); ok && p.Value[0] == '{' {
			metadata = p.Value
		}
	}
	meta, err := merge(tx, metadata, op.Rejected)
	if err != nil {
		return err
	}
	patch := fileMetadataPatch(meta)
	if found {
		change.Patch, err = merge(tx, orEmpty(change.Patch), patch)
	} else if change.Create != nil {
		create := *change.Create
		create.JSON, err = merge(tx, orEmpty(create.JSON), patch)
		change.Create = &create
	}
	return err
}

// fileMetadataPatch returns a patch that sets the metadata of an entity's file.
func fileMetadataPatch(metadata []byte) []byte {
	var b jsontext.Builder
	b.Name(command.FileMetadata).Raw(metadata)
	return b.Finish()
}
