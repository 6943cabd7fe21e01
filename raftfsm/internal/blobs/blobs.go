// Package blobs applies the commands that store the contents of files in chunks, and those of
// resumable uploads. Packages data and sites attach the finished blobs to their owners.
package blobs

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxPointDeletes is the maximum number of chunks that are deleted individually. Larger blobs are
// removed with a range deletion. A range tombstone slows down every later read, whereas a point
// tombstone slows down only reads of nearby keys.
const maxPointDeletes = 128

// ErrNotFound returns the rejection for a blob that does not exist.
func ErrNotFound(id entity.ID) error {
	return command.Reject(fault.EntityNotFound, "file %s not found", id)
}

// Put writes a blob's record and updates the application's usage.
func Put(tx *txn.Tx, id entity.ID, b *entity.Blob) {
	tx.Ledger.ChangeBlob(tx.App, id, b)
	tables.Blobs.In(tx.App).Put(tx.Batch, id, *b)
}

// New returns the record for a new blob. It rejects the command if the blob already exists.
func New(tx *txn.Tx, id entity.ID, size, chunk uint64, object string) (entity.Blob, error) {
	b := entity.Blob{State: entity.BlobOpen, Size: size, Chunk: chunk, Object: object}
	if id.IsZero() || !b.Valid() {
		return b, command.Reject(fault.IllegalArgument, "invalid file layout: %d bytes in chunks of %d bytes", size, chunk)
	}
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return b, err
	}
	tx.Ledger.RequireSpace(tables.TaskBytes) // Deleting the blob may need a task.
	_, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return b, err
	}
	if exists {
		return b, command.Reject(fault.Conflict, "file %s already exists", id)
	}
	return b, nil
}

// Begin applies a [command.BeginBlob].
func Begin(tx *txn.Tx, op *command.BeginBlob) (txn.Result, error) {
	b, err := New(tx, op.Blob, op.Size, op.Chunk, op.Object)
	if err != nil {
		return txn.Result{}, err
	}
	Put(tx, op.Blob, &b)
	if tx.Has(protocol.UserUsage) {
		tx.Ledger.ChargeReservation(tx.App, op.Blob, tx.Calls.Cause.User, b.Usage())
	}
	return txn.Result{}, ScheduleDrop(tx, op.Blob, op.Expires)
}

// ScheduleDrop records a task that removes a blob after the given due time. The task replaces
// any earlier removal task for that blob.
func ScheduleDrop(tx *txn.Tx, id entity.ID, due int64) error {
	t := entity.Task{
		ID: entity.DropBlobTask(tx.App, id), Kind: entity.TaskDropBlob, App: tx.App, Priority: entity.Idle, State: entity.TaskReady,
		Created: tx.Time, NotBefore: max(due, 0), Body: bytes.Clone(id[:]),
	}
	old, known, err := tables.Tasks.Get(tx.Batch, t.ID)
	if err != nil {
		return err
	}
	if known {
		t.Revision = old.Revision + 1
	}
	return tx.PutTask(&t)
}

// PutChunk applies a [command.PutChunk].
func PutChunk(tx *txn.Tx, op *command.PutChunk) (txn.Result, error) {
	b, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, op.Blob)
	switch {
	case err != nil:
		return txn.Result{}, err
	case !exists:
		return txn.Result{}, ErrNotFound(op.Blob)
	case b.State != entity.BlobOpen:
		return txn.Result{}, command.Reject(fault.Conflict, "file %s is not open for writing", op.Blob)
	case uint64(op.Number) >= b.Chunks(), uint64(len(op.Data)) != b.ChunkSize(uint64(op.Number)):
		return txn.Result{}, command.Reject(fault.IllegalArgument, "chunk does not match the size of file %s: chunk %d has %d bytes", op.Blob, op.Number, len(op.Data))
	}
	key := keys.AppendChunk(nil, tx.Partition, tx.App, op.Blob, op.Number)
	_, chunkExists, err := tx.Get(key)
	if err != nil {
		return txn.Result{}, err
	}
	if chunkExists {
		return txn.Result{}, nil
	}
	tx.Batch.Set(key, op.Data)
	b.Written++
	Put(tx, op.Blob, &b)
	return txn.Result{}, nil
}

// Append applies a [command.AppendBlob].
func Append(tx *txn.Tx, op *command.AppendBlob) (txn.Result, error) {
	b, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, op.Blob)
	switch {
	case err != nil:
		return txn.Result{}, err
	case !exists:
		return txn.Result{}, ErrNotFound(op.Blob)
	case b.State != entity.BlobOpen, b.Object != "", b.Written != b.Chunks(), b.Size != op.Offset:
		return txn.Result{}, command.Reject(fault.Conflict, "cannot append to file %s at offset %d", op.Blob, op.Offset)
	}
	if err := appendChunks(tx, op.Blob, &b, op.Data); err != nil {
		return txn.Result{}, err
	}
	Put(tx, op.Blob, &b)
	return txn.Result{}, nil
}

// appendChunks appends data to a blob that has all of its chunks. The caller must store b.
func appendChunks(tx *txn.Tx, id entity.ID, b *entity.Blob, data []byte) error {
	offset := b.Size
	b.Size += uint64(len(data))
	if !b.Valid() {
		return command.Reject(fault.IllegalArgument, "invalid file layout: %d bytes in chunks of %d bytes", b.Size, b.Chunk)
	}
	number := uint32(offset / b.Chunk) // #nosec G115 -- at most entity.MaxBlobChunks
	if offset%b.Chunk > 0 {
		partial, _, err := tx.Get(keys.AppendChunk(nil, tx.Partition, tx.App, id, number))
		if err != nil {
			return err
		}
		data = slices.Concat(partial, data)
	}
	for chunk := range slices.Chunk(data, int(b.Chunk)) { // #nosec G115 -- at most entity.MaxBlobChunk
		tx.Key = keys.AppendChunk(tx.Key[:0], tx.Partition, tx.App, id, number)
		tx.Batch.Set(tx.Key, chunk)
		number++
	}
	b.Written = b.Chunks()
	return nil
}

// Attachable returns the blob that op attaches to an entity. It rejects the command if the blob
// cannot be attached.
func Attachable(tx *txn.Tx, op *command.AttachBlob) (b entity.Blob, err error) {
	switch {
	case op.Blob.IsZero():
		return b, nil
	case op.Whole && len(op.Data) > entity.MaxBlobChunk:
		return b, command.Reject(fault.IllegalArgument, "file is too large for a single chunk: %d bytes", len(op.Data))
	case op.Whole:
		if b, err = New(tx, op.Blob, uint64(len(op.Data)), entity.MaxBlobChunk, ""); err == nil {
			b.Written = b.Chunks()
		}
		return b, err
	}
	b, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, op.Blob)
	switch {
	case err != nil:
	case !exists:
		err = ErrNotFound(op.Blob)
	case b.State == entity.BlobUploading:
		err = checkUploaded(tx, op)
	case b.State != entity.BlobOpen, b.Written != b.Chunks():
		err = command.Reject(fault.Conflict, "cannot attach file %s: it is incomplete or no longer open", op.Blob)
	}
	return b, err
}

// PutAttached stores a blob that [Attachable] returned, and cancels its removal.
func PutAttached(tx *txn.Tx, op *command.AttachBlob, b *entity.Blob) error {
	Put(tx, op.Blob, b)
	if op.Whole {
		if len(op.Data) > 0 {
			tx.Key = keys.AppendChunk(tx.Key[:0], tx.Partition, tx.App, op.Blob, 0)
			tx.Batch.Set(tx.Key, op.Data)
		}
		return nil
	}
	return tx.RemoveTask(entity.DropBlobTask(tx.App, op.Blob))
}

// Remove removes a complete blob from its entity or upload. If the contents are in an object store,
// it schedules a task that deletes the object.
func Remove(tx *txn.Tx, id entity.ID) error {
	b, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return err
	}
	if !exists {
		return fault.New(fault.Corrupt, "partition %d: application %d: entity refers to missing blob %s", tx.Partition, tx.App, id)
	}
	if b.Object != "" {
		b.State = entity.BlobDeleting
		b.Owner = entity.End{}
		Put(tx, id, &b)
		return ScheduleDrop(tx, id, tx.Time)
	}
	eraseBlob(tx, id, &b)
	return nil
}

// eraseBlob deletes a blob's record and all of its chunks.
func eraseBlob(tx *txn.Tx, id entity.ID, b *entity.Blob) {
	tx.Ledger.ChangeBlob(tx.App, id, nil)
	tables.Blobs.In(tx.App).Delete(tx.Batch, id)
	eraseChunks(tx, id, b)
}

// eraseChunks deletes all chunks of a blob.
func eraseChunks(tx *txn.Tx, id entity.ID, b *entity.Blob) {
	lower, upper := keys.ChunkRange(tx.Partition, tx.App, id)
	if b.Chunks() > maxPointDeletes {
		tx.Batch.DeleteRange(lower, upper)
		return
	}
	if b.Chunks() > 0 {
		tx.Batch.NoteDeletedKeys(lower, upper, b.Size)
	}
	for number := range b.Chunks() {
		tx.Key = keys.AppendChunk(tx.Key[:0], tx.Partition, tx.App, id, uint32(number)) // #nosec G115 -- at most maxPointDeletes
		tx.Batch.Delete(tx.Key)
	}
}

// unattachedBlob reads a blob. It rejects the command if an entity or an upload owns the blob.
func unattachedBlob(tx *txn.Tx, id entity.ID) (entity.Blob, bool, error) {
	b, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, id)
	if err != nil {
		return b, exists, err
	}
	if exists && b.State == entity.BlobAttached {
		return b, exists, command.Reject(fault.Conflict, "cannot delete file %s: it is attached to an entity", id)
	}
	if b.State == entity.BlobUploading {
		return b, exists, command.Reject(fault.Conflict, "cannot delete file %s: it belongs to a resumable upload", id)
	}
	return b, exists, nil
}

// Drop removes a blob that is not attached to an entity. It also removes the blob's cleanup
// task, whether or not that task proposed this command.
func Drop(tx *txn.Tx, op *command.DropBlob) (txn.Result, error) {
	b, exists, err := unattachedBlob(tx, op.Blob)
	if err != nil || !exists {
		return txn.Result{}, err
	}
	eraseBlob(tx, op.Blob, &b)
	return txn.Result{}, tx.RemoveTask(entity.DropBlobTask(tx.App, op.Blob))
}

// MarkForDeletion applies a [command.MarkBlobForDeletion].
func MarkForDeletion(tx *txn.Tx, op *command.MarkBlobForDeletion) (txn.Result, error) {
	b, exists, err := unattachedBlob(tx, op.Blob)
	if err != nil {
		return txn.Result{}, err
	}
	if exists {
		b.State = entity.BlobDeleting
		Put(tx, op.Blob, &b)
	}
	return txn.Result{}, nil
}

// Move applies a [command.MoveBlob].
func Move(tx *txn.Tx, op *command.MoveBlob) (txn.Result, error) {
	if op.Object == "" || len(op.Object) > entity.MaxBlobObject {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "object name must be 1 to %d bytes long", entity.MaxBlobObject)
	}
	b, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, op.Blob)
	switch {
	case err != nil:
		return txn.Result{}, err
	case !exists:
		return txn.Result{}, ErrNotFound(op.Blob)
	case b.Object == op.Object:
		return txn.Result{}, nil
	case b.State != entity.BlobAttached, b.Object != "", b.Size != op.Size:
		return txn.Result{}, command.Reject(fault.Conflict, "cannot move file %s: it has changed", op.Blob)
	}
	eraseChunks(tx, op.Blob, &b)
	b.Object, b.Written = op.Object, 0
	Put(tx, op.Blob, &b)
	return txn.Result{}, nil
}
