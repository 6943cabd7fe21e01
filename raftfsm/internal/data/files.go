package data

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/verdicts"
	"github.com/trellisdb/trellis/storage/entity"
)

// AttachBlob validates the blob, updates the entity, and then writes the blob. The entity is
// updated first because the update can be rejected, and a rejected command must not have written
// anything.
func AttachBlob(tx *Tx, op *command.AttachBlob) (txn.Result, error) {
	if op.Trial {
		return txn.Result{}, tryAttachBlob(tx, &op.Change)
	}
	b, err := blobs.Attachable(tx.Tx, op)
	if err != nil {
		return txn.Result{}, err
	}
	if !op.Blob.IsZero() && tx.Has(protocol.DistinctFileDates) {
		if err := advanceFileDate(tx, &op.Change); err != nil {
			return txn.Result{}, err
		}
	}
	if op.Blob.IsZero() && len(op.Rejected) > 0 {
		if err := recordRejectedUpload(tx, op); err != nil {
			return txn.Result{}, err
		}
	}
	change := &op.Change
	var res txn.Result
	if change.Target.ID.IsZero() && len(change.Target.Aliases) == 0 {
		c, err := tx.Finder.Open(change.Rules.Collection, change.Rules.Unique)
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

// tryAttachBlob applies a [command.AttachBlob] with Trial. It always returns an error, which
// reverts the change.
func tryAttachBlob(tx *Tx, change *command.UpdateEntity) error {
	_, err := AttachBlob(tx, &command.AttachBlob{Change: *change})
	needsHook := command.RejectionCause(err) == verdicts.ErrUnhooked.Fault
	if err != nil && !needsHook {
		return err
	}
	if err := tx.constraints.CheckCollections(); err != nil {
		return err
	}
	return command.Reject(fault.PreconditionFailed, "write has passed its trial, and was reverted")
}

// attachToEntity attaches a blob to the entity in res and removes the entity's previous blob.
func attachToEntity(tx *Tx, op *command.AttachBlob, b *entity.Blob, res *txn.Result) error {
	if b.State == entity.BlobUploading {
		if err := blobs.FinishUpload(tx.Tx, op.Blob, res.Entities[0].ID); err != nil {
			return err
		}
	}
	b.State = entity.BlobAttached
	b.Owner = entity.End{Collection: res.Where[0], Seq: res.Entities[0].Seq}
	if err := tx.Writer.SetBlob(res.Where[0], &res.Entities[0], op.Blob); err != nil {
		return err
	}
	if err := blobs.PutAttached(tx.Tx, op, b); err != nil {
		return err
	}
	if !tx.constraints.MayLimitGuest(op.Change.Rules.Collection) {
		return nil
	}
	c, err := tx.Peek(op.Change.Rules.Collection)
	if err != nil {
		return err
	}
	return tx.constraints.CheckGuestSize(c, &res.Entities[0])
}

// CreateUpload applies a [command.CreateUpload].
func CreateUpload(tx *Tx, op *command.CreateUpload) (txn.Result, error) {
	if op.AsGuest && entity.HasGuestLimit(op.Collection) {
		c, err := tx.Peek(op.Collection)
		if err != nil {
			return txn.Result{}, err
		}
		if err := tx.constraints.CheckGuestBytes(c, op.Length); err != nil {
			return txn.Result{}, err
		}
	}
	return blobs.CreateUpload(tx.Tx, op)
}

// DetachBlob applies a [command.DetachBlob].
func DetachBlob(tx *Tx, op *command.DetachBlob) (txn.Result, error) {
	change := op.Change
	change.Create = nil
	c, old, found, err := tx.Finder.LookUp(change.Rules.Collection, change.Rules.Unique, &change.Target)
	if err != nil {
		return txn.Result{}, err
	}
	if found {
		if err := checkDetach(tx, c, &old, op.Blob); err != nil {
			return txn.Result{}, err
		}
	}
	res, err := UpdateEntity(tx, &change)
	if err != nil {
		return txn.Result{}, err
	}
	return res, tx.Writer.SetBlob(res.Where[0], &res.Entities[0], entity.ID{})
}

// checkDetach checks that the caller may update old, that blob is still attached to old, and that
// old has a file or file metadata to remove.
func checkDetach(tx *Tx, c *catalog.Collection, old *entity.Entity, blob entity.ID) error {
	// Check access first so that the error does not reveal whether the entity has a file.
	if err := tx.rules.CheckUpdate(c, old); err != nil {
		return err
	}
	if old.Blob != blob {
		return command.Reject(fault.Conflict, "file was replaced concurrently and was not deleted")
	}
	if !old.Blob.IsZero() {
		return nil
	}
	if err := tx.ChargeFind(old.JSON, 1); err != nil {
		return err
	}
	// An entity without a blob may still have file metadata that must be removed. This happens
	// after an upload is rejected as too large, because the rejection is recorded in the file
	// metadata.
	if _, described := jsontext.Find(old.JSON, command.FileMetadata); !described {
		return command.Reject(fault.EntityNotFound, "entity %s has no file", old.ID)
	}
	return nil
}

// recordRejectedUpload adds file metadata to the entity's patch to record that the upload was too
// large. Other metadata properties are preserved.
func recordRejectedUpload(tx *Tx, op *command.AttachBlob) error {
	change := &op.Change
	c, err := tx.Finder.Open(change.Rules.Collection, change.Rules.Unique)
	if err != nil {
		return err
	}
	var old entity.Entity
	found := false
	if !change.Target.ID.IsZero() || len(change.Target.Aliases) > 0 {
		if old, found, err = tx.Finder.Find(c, &change.Target); err != nil {
			return err
		}
	}
	if found {
		if found, err = isUpsertTarget(tx, c, &old, change.Create); err != nil {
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
	meta, err := tx.Writer.Merge(metadata, op.Rejected)
	if err != nil {
		return err
	}
	patch := fileMetadataPatch(meta)
	if found {
		change.Patch, err = tx.Writer.Merge(orEmpty(change.Patch), patch)
	} else if change.Create != nil {
		create := *change.Create
		create.JSON, err = tx.Writer.Merge(orEmpty(create.JSON), patch)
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

func orEmpty(object []byte) []byte {
	if len(object) == 0 {
		return []byte("{}")
	}
	return object
}
