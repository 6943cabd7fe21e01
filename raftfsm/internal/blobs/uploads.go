package blobs

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CreateUpload applies a [command.CreateUpload], except for the size limit for guests.
func CreateUpload(tx *txn.Tx, op *command.CreateUpload) (txn.Result, error) {
	u := entity.Upload{
		Caller: op.Caller, Client: op.Client, User: op.User,
		Collection: op.Collection, Metadata: op.Metadata, Length: op.Length, Expires: op.Expires, Object: op.Object,
	}
	if !u.Valid() {
		return txn.Result{}, errInvalidUpload(op.ID)
	}
	b, err := New(tx, op.ID, op.Length, op.Chunk, op.Object)
	if err != nil {
		return txn.Result{}, err
	}
	exists, err := tables.Uploads.In(tx.App).Has(tx.Batch, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if exists {
		return txn.Result{}, command.Reject(fault.Conflict, "upload %s already exists", op.ID)
	}
	if err := tx.Ledger.CheckFits(tx.App, u.User, b.Usage()+u.Usage()); err != nil {
		return txn.Result{}, err
	}
	if err := admitUpload(tx, u.Client); err != nil {
		return txn.Result{}, err
	}
	b.State = entity.BlobUploading
	b.Size = 0
	Put(tx, op.ID, &b)
	putUnfinished(tx, op.ID, &u)
	position := u.Position(op.ID)
	tables.ClientUploads.In(tx.App).Of(u.Client).Put(tx.Batch, position, tables.UploadUnfinished)
	tables.UploadOrder.In(tx.App).Put(tx.Batch, position, struct{}{})
	return txn.Result{}, scheduleExpiry(tx, position)
}

func errInvalidUpload(id entity.ID) error {
	return command.Reject(fault.IllegalArgument, "upload %s has an invalid size or description", id)
}

// admitUpload rejects a new upload if its client has too many that are unfinished, or whose data is
// still being deleted. At the limit for all uploads, it removes the oldest one that is finished or
// has expired.
func admitUpload(tx *txn.Tx, client entity.ID) error {
	var all, unfinished int
	var oldest entity.ID
	var removed []entity.ID
	err := tables.Each(tx.Batch, tables.ClientUploads.In(tx.App).Of(client), func(p entity.UploadPosition, state byte) {
		if state == tables.UploadRemoved {
			removed = append(removed, p.ID)
			return
		}
		all++
		if state == tables.UploadUnfinished && int64(p.Expires) > tx.Time { // #nosec G115 -- stored from an int64
			unfinished++
		} else if oldest.IsZero() {
			oldest = p.ID
		}
	})
	if err != nil {
		return err
	}
	pending, err := forgetCleaned(tx, removed)
	if err != nil {
		return err
	}
	if unfinished+pending >= entity.MaxUnfinishedUploads {
		return command.Reject(fault.TooManyRequests, "caller has %d unfinished uploads and %d that are being deleted; finish or delete one, or retry later", unfinished, pending)
	}
	if all < entity.MaxUploads {
		return nil
	}
	_, err = DeleteUpload(tx, &command.DeleteUpload{ID: oldest})
	return err
}

// forgetCleaned erases the records of those removed uploads whose tasks have ended. It returns the
// number of the others.
func forgetCleaned(tx *txn.Tx, removed []entity.ID) (pending int, err error) {
	for _, id := range removed {
		u, _, err := tables.Uploads.In(tx.App).Get(tx.Batch, id)
		if err != nil {
			return 0, err
		}
		cleaning, err := tables.Tasks.Has(tx.Batch, entity.CleanUploadTask(u.Object))
		if err != nil {
			return 0, err
		}
		dropping, err := tables.Tasks.Has(tx.Batch, entity.DropBlobTask(tx.App, id))
		if err != nil {
			return 0, err
		}
		if cleaning || dropping {
			pending++
		} else {
			eraseUpload(tx, id, &u)
		}
	}
	return pending, nil
}

// scheduleExpiry makes sure that the application's expiry task will remove a new upload. It leaves
// a task alone that is waiting for an earlier upload, because a change would reject its step.
func scheduleExpiry(tx *txn.Tx, added entity.UploadPosition) error {
	first, _, err := tables.FirstUpload(tx.Batch, tx.App)
	if err != nil {
		return err
	}
	id := entity.ExpireUploadsTask(tx.App)
	old, _, err := tables.Tasks.Get(tx.Batch, id)
	if err != nil {
		return err
	}
	if old.State == entity.TaskReady && first != added {
		return nil
	}
	due := int64(first.Expires) // #nosec G115 -- stored from an int64
	return tx.RestartTask(&entity.Task{ID: id, Kind: entity.TaskExpireUploads, App: tx.App, Priority: entity.Idle, NotBefore: due})
}

// putUnfinished writes the record of an unfinished upload, and counts its bytes against the quotas.
func putUnfinished(tx *txn.Tx, id entity.ID, u *entity.Upload) {
	tables.Uploads.In(tx.App).Put(tx.Batch, id, *u)
	tx.Ledger.Reserve(tx.App, id, u.Usage())
	tx.Ledger.ChargeReservation(tx.App, id, u.User, u.Usage())
}

// uploadAt reads an upload. It rejects the command unless the upload is unfinished and has the
// given writer number and offset.
func uploadAt(tx *txn.Tx, id entity.ID, writer, offset uint64) (entity.Upload, error) {
	u, exists, err := tables.Uploads.In(tx.App).Get(tx.Batch, id)
	switch {
	case err != nil:
		return u, err
	case !exists, u.Removed:
		return u, command.Reject(fault.EntityNotFound, "upload %s has expired or was deleted; create a new upload", id)
	case u.IsFinished(), u.Writer != writer, u.Offset != offset:
		return u, errSuperseded(id)
	}
	return u, nil
}

func errSuperseded(id entity.ID) error {
	return command.Reject(fault.Conflict, "another request has continued upload %s; get the current offset with HEAD", id)
}

// uploadBlob reads the blob of an unfinished upload.
func uploadBlob(tx *txn.Tx, id entity.ID) (entity.Blob, error) {
	b, _, err := tables.Blobs.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return b, err
	}
	if b.State != entity.BlobUploading {
		return b, fault.New(fault.Corrupt, "partition %d: application %d: unfinished upload %s has no blob", tx.Partition, tx.App, id)
	}
	return b, nil
}

// ClaimUpload applies a [command.ClaimUpload].
func ClaimUpload(tx *txn.Tx, op *command.ClaimUpload) (txn.Result, error) {
	u, err := uploadAt(tx, op.ID, op.Writer, op.Offset)
	if err != nil {
		return txn.Result{}, err
	}
	u.Writer++
	tables.Uploads.In(tx.App).Put(tx.Batch, op.ID, u)
	return txn.Result{}, nil
}

// AdvanceUpload applies a [command.AdvanceUpload].
func AdvanceUpload(tx *txn.Tx, op *command.AdvanceUpload) (txn.Result, error) {
	u, err := uploadAt(tx, op.ID, op.Writer, op.Offset)
	if err != nil {
		return txn.Result{}, err
	}
	if !fitsUpload(op, &u) {
		return txn.Result{}, errInvalidUpload(op.ID)
	}
	u.Offset += op.Size
	u.Checksum = op.Checksum
	u.Multipart = op.Multipart
	u.Tail = op.Tail
	if op.Part != "" {
		u.Parts++
		tables.UploadParts.In(tx.App).Of(op.ID).Put(tx.Batch, u.Parts, op.Part)
	}
	if !u.Valid() {
		return txn.Result{}, errInvalidUpload(op.ID)
	}
	b, err := uploadBlob(tx, op.ID)
	if err != nil {
		return txn.Result{}, err
	}
	if u.Object != "" {
		b.Size = u.Offset
	} else if err := appendChunks(tx, op.ID, &b, op.Data); err != nil {
		return txn.Result{}, err
	}
	Put(tx, op.ID, &b)
	putUnfinished(tx, op.ID, &u)
	return txn.Result{}, nil
}

// fitsUpload reports whether op stays within the length of u, and matches its kind of store.
func fitsUpload(op *command.AdvanceUpload, u *entity.Upload) bool {
	if op.Size > u.Length-u.Offset {
		return false
	}
	if u.Object != "" {
		return len(op.Data) == 0 && len(op.Part) <= entity.MaxUploadField
	}
	return op.Size == uint64(len(op.Data)) && op.Size <= entity.MaxBlobChunk && op.Part == ""
}

// checkUploaded rejects the command unless the upload of the blob that op attaches has all of its
// bytes, and was created for the collection that op writes.
func checkUploaded(tx *txn.Tx, op *command.AttachBlob) error {
	u, _, err := tables.Uploads.In(tx.App).Get(tx.Batch, op.Blob)
	if err != nil {
		return err
	}
	if u.Offset < u.Length || u.Collection == "" || u.Collection != op.Change.Rules.Collection {
		return command.Reject(fault.Conflict, "cannot attach upload %s: it is incomplete or belongs to another collection", op.Blob)
	}
	return nil
}

// FinishUpload records the entity to which the blob of an upload has been attached.
func FinishUpload(tx *txn.Tx, id, owner entity.ID) error {
	u, _, err := tables.Uploads.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return err
	}
	eraseParts(tx, id, &u)
	u.Entity = owner
	u.Metadata = ""
	u.Checksum = ""
	u.Multipart = ""
	tables.Uploads.In(tx.App).Put(tx.Batch, id, u)
	tables.ClientUploads.In(tx.App).Of(u.Client).Put(tx.Batch, u.Position(id), tables.UploadFinished)
	return nil
}

// eraseParts deletes the ETags of an upload's parts.
func eraseParts(tx *txn.Tx, id entity.ID, u *entity.Upload) {
	parts := tables.UploadParts.In(tx.App).Of(id)
	if u.Parts > maxPointDeletes {
		tx.Batch.DeleteRange(parts.Range(tx.Partition))
	} else {
		for i := range u.Parts {
			parts.Delete(tx.Batch, i+1)
		}
	}
	u.Parts = 0
}

// DeleteUpload applies a [command.DeleteUpload].
func DeleteUpload(tx *txn.Tx, op *command.DeleteUpload) (txn.Result, error) {
	u, exists, err := tables.Uploads.In(tx.App).Get(tx.Batch, op.ID)
	if err != nil || !exists {
		return txn.Result{}, err
	}
	if u.Removed {
		if tx.IsTaskStep {
			eraseUpload(tx, op.ID, &u)
		}
		return txn.Result{}, nil
	}
	if op.Writer != 0 && (u.IsFinished() || u.Writer != op.Writer) {
		return txn.Result{}, errSuperseded(op.ID)
	}
	if !u.IsFinished() {
		if err := discardUploaded(tx, op.ID, &u); err != nil {
			return txn.Result{}, err
		}
	}
	// Even a finished upload can have a tail or parts that an interrupted request has left behind.
	needsCleanup := u.Object != "" && u.Writer != 0
	if needsCleanup && !tx.IsTaskStep {
		removed := entity.Upload{Client: u.Client, Expires: u.Expires, Object: u.Object, Removed: true}
		tables.Uploads.In(tx.App).Put(tx.Batch, op.ID, removed)
		tables.ClientUploads.In(tx.App).Of(u.Client).Put(tx.Batch, u.Position(op.ID), tables.UploadRemoved)
	} else {
		eraseUpload(tx, op.ID, &u)
	}
	if !needsCleanup {
		return txn.Result{}, nil
	}
	return txn.Result{}, tx.RestartTask(&entity.Task{
		ID: entity.CleanUploadTask(u.Object), Kind: entity.TaskCleanUpload, App: tx.App, Priority: entity.Idle, Body: []byte(u.Object),
	})
}

// DeleteUploadsOf deletes the unfinished uploads of a deleted or suspended user, of which there are
// at most about [entity.MaxUploads].
func DeleteUploadsOf(tx *txn.Tx, user entity.ID) error {
	if !tx.Has(protocol.ResumableUploads) {
		return nil
	}
	var unfinished []entity.ID
	err := tables.Each(tx.Batch, tables.ClientUploads.In(tx.App).Of(entity.UserClient(user)), func(p entity.UploadPosition, state byte) {
		if state == tables.UploadUnfinished {
			unfinished = append(unfinished, p.ID)
		}
	})
	if err != nil {
		return err
	}
	for _, id := range unfinished {
		if _, err := DeleteUpload(tx, &command.DeleteUpload{ID: id}); err != nil {
			return err
		}
	}
	return nil
}

// eraseUpload deletes the record of an upload and its index entries.
func eraseUpload(tx *txn.Tx, id entity.ID, u *entity.Upload) {
	tables.Uploads.In(tx.App).Delete(tx.Batch, id)
	tables.UploadOrder.In(tx.App).Delete(tx.Batch, u.Position(id))
	tables.ClientUploads.In(tx.App).Of(u.Client).Delete(tx.Batch, u.Position(id))
}

// discardUploaded removes the blob of an unfinished upload.
func discardUploaded(tx *txn.Tx, id entity.ID, u *entity.Upload) error {
	eraseParts(tx, id, u)
	if u.Offset == u.Length { // The parts may have been joined to an object.
		return Remove(tx, id)
	}
	b, err := uploadBlob(tx, id)
	if err != nil {
		return err
	}
	eraseBlob(tx, id, &b)
	return nil
}
