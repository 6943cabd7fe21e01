package raftfsm

import (
	"bytes"
	"slices"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxPointDeletes is the maximum number of chunks that are deleted individually. Larger blobs are
// removed with a range deletion. A range tombstone slows down every later read, whereas a point
// tombstone slows down only reads of nearby keys.
const maxPointDeletes = 128

func errBlobNotFound(id entity.ID) error {
	return command.Reject(fault.EntityNotFound, "file %s not found", id)
}

func (m *Machine) putBlob(app entity.AppID, id entity.ID, b *entity.Blob) {
	m.ledger.ChangeBlob(app, id, b)
	m.key = keys.AppendBlob(m.key[:0], m.cfg.Partition, app, id)
	m.value = entity.AppendBlob(m.value[:0], b)
	m.batch.Set(m.key, m.value)
}

// newBlob returns the record for a new blob. It rejects the command if the blob already exists.
func (m *Machine) newBlob(app entity.AppID, id entity.ID, size, chunk uint64, object string) (entity.Blob, error) {
	b := entity.Blob{State: entity.BlobOpen, Size: size, Chunk: chunk, Object: object}
	if id.IsZero() || !b.Valid() {
		return b, command.Reject(fault.IllegalArgument, "invalid file layout: %d bytes in chunks of %d bytes", size, chunk)
	}
	if err := m.checkNotPurged(app); err != nil {
		return b, err
	}
	_, exists, err := storage.ReadBlob(m.batch, app, id)
	if err == nil && exists {
		err = command.Reject(fault.Conflict, "file %s already exists", id)
	}
	return b, err
}

func (m *Machine) beginBlob(cmd *command.Command, op *command.BeginBlob) (result, error) {
	b, err := m.newBlob(cmd.App, op.Blob, op.Size, op.Chunk, op.Object)
	if err != nil {
		return result{}, err
	}
	m.putBlob(cmd.App, op.Blob, &b)
	return result{}, m.scheduleBlobDrop(cmd.App, op.Blob, op.Expires)
}

// scheduleBlobDrop records a task that removes a blob after the given due time. The task replaces
// any earlier removal task for that blob.
func (m *Machine) scheduleBlobDrop(app entity.AppID, id entity.ID, due int64) error {
	t := entity.Task{
		ID: entity.DropBlobTask(app, id), Kind: entity.TaskDropBlob, App: app, Priority: entity.Idle, State: entity.TaskReady,
		Created: m.time, NotBefore: max(due, 0), Body: bytes.Clone(id[:]),
	}
	old, known, err := storage.ReadTask(m.batch, t.ID)
	if err != nil {
		return err
	}
	if known {
		t.Revision = old.Revision + 1
	}
	return m.recordTask(&t)
}

func (m *Machine) putChunk(cmd *command.Command, op *command.PutChunk) (result, error) {
	b, exists, err := storage.ReadBlob(m.batch, cmd.App, op.Blob)
	switch {
	case err != nil:
		return result{}, err
	case !exists:
		return result{}, errBlobNotFound(op.Blob)
	case b.State != entity.BlobOpen:
		return result{}, command.Reject(fault.Conflict, "file %s is not open for writing", op.Blob)
	case uint64(op.Number) >= b.Chunks(), uint64(len(op.Data)) != b.ChunkSize(uint64(op.Number)):
		return result{}, command.Reject(fault.IllegalArgument, "chunk does not match the size of file %s: chunk %d has %d bytes", op.Blob, op.Number, len(op.Data))
	}
	key := keys.AppendChunk(nil, m.cfg.Partition, cmd.App, op.Blob, op.Number)
	if _, chunkExists, err := m.get(key); err != nil || chunkExists {
		return result{}, err
	}
	m.batch.Set(key, op.Data)
	b.Written++
	m.putBlob(cmd.App, op.Blob, &b)
	return result{}, nil
}

func (m *Machine) appendBlob(cmd *command.Command, op *command.AppendBlob) (result, error) {
	b, exists, err := storage.ReadBlob(m.batch, cmd.App, op.Blob)
	switch {
	case err != nil:
		return result{}, err
	case !exists:
		return result{}, errBlobNotFound(op.Blob)
	case b.State != entity.BlobOpen, b.Object != "", b.Written != b.Chunks(), b.Size != op.Offset:
		return result{}, command.Reject(fault.Conflict, "cannot append to file %s at offset %d", op.Blob, op.Offset)
	}
	if b.Size += uint64(len(op.Data)); !b.Valid() {
		return result{}, command.Reject(fault.IllegalArgument, "invalid file layout: %d bytes in chunks of %d bytes", b.Size, b.Chunk)
	}
	number, data := uint32(op.Offset/b.Chunk), op.Data // #nosec G115 -- at most entity.MaxBlobChunks
	if op.Offset%b.Chunk > 0 {
		partial, _, err := m.get(keys.AppendChunk(nil, m.cfg.Partition, cmd.App, op.Blob, number))
		if err != nil {
			return result{}, err
		}
		data = slices.Concat(partial, data)
	}
	for chunk := range slices.Chunk(data, int(b.Chunk)) { // #nosec G115 -- at most entity.MaxBlobChunk
		m.key = keys.AppendChunk(m.key[:0], m.cfg.Partition, cmd.App, op.Blob, number)
		m.batch.Set(m.key, chunk)
		number++
	}
	b.Written = b.Chunks()
	m.putBlob(cmd.App, op.Blob, &b)
	return result{}, nil
}

// attachBlob validates the blob, updates the entity, and then writes the blob. The entity is
// updated first because the update can be rejected, and a rejected command must not have written
// anything.
func (m *Machine) attachBlob(cmd *command.Command, op *command.AttachBlob) (result, error) {
	b, err := m.attachableBlob(cmd.App, op)
	if err != nil {
		return result{}, err
	}
	if op.Blob.IsZero() && len(op.Rejected) > 0 {
		if err := m.recordRejectedUpload(cmd, op); err != nil {
			return result{}, err
		}
	}
	change := &op.Change
	var res result
	if change.Target.ID.IsZero() && len(change.Target.Aliases) == 0 {
		c, err := m.open(cmd.App, change.Rules.Collection, change.Rules.Unique)
		if err != nil {
			return result{}, err
		}
		if res, err = m.upsert(cmd, change, c); err != nil {
			return result{}, err
		}
	} else if res, err = m.updateEntity(cmd, change); err != nil {
		return result{}, err
	}
	if op.Blob.IsZero() {
		return res, nil
	}
	return res, m.attachToEntity(cmd.App, op, &b, &res)
}

// attachableBlob returns the blob that op attaches to an entity. It rejects the command if the blob
// cannot be attached.
func (m *Machine) attachableBlob(app entity.AppID, op *command.AttachBlob) (b entity.Blob, err error) {
	switch {
	case op.Blob.IsZero():
		return b, nil
	case op.Whole && len(op.Data) > entity.MaxBlobChunk:
		return b, command.Reject(fault.IllegalArgument, "file is too large for a single chunk: %d bytes", len(op.Data))
	case op.Whole:
		if b, err = m.newBlob(app, op.Blob, uint64(len(op.Data)), entity.MaxBlobChunk, ""); err == nil {
			b.Written = b.Chunks()
		}
		return b, err
	}
	b, exists, err := storage.ReadBlob(m.batch, app, op.Blob)
	switch {
	case err != nil:
	case !exists:
		err = errBlobNotFound(op.Blob)
	case b.State != entity.BlobOpen, b.Written != b.Chunks():
		err = command.Reject(fault.Conflict, "cannot attach file %s: it is incomplete or no longer open", op.Blob)
	}
	return b, err
}

// attachToEntity attaches a blob to the entity in res and removes the entity's previous blob.
func (m *Machine) attachToEntity(app entity.AppID, op *command.AttachBlob, b *entity.Blob, res *result) error {
	b.State, b.Owner = entity.BlobAttached, entity.End{Collection: res.where[0], Seq: res.Entities[0].Seq}
	if err := m.replaceBlob(app, res, op.Blob); err != nil {
		return err
	}
	return m.putAttachedBlob(app, op, b)
}

// putAttachedBlob stores a blob that [Machine.attachableBlob] returned, and cancels its removal.
func (m *Machine) putAttachedBlob(app entity.AppID, op *command.AttachBlob, b *entity.Blob) error {
	m.putBlob(app, op.Blob, b)
	if op.Whole {
		if len(op.Data) > 0 {
			m.key = keys.AppendChunk(m.key[:0], m.cfg.Partition, app, op.Blob, 0)
			m.batch.Set(m.key, op.Data)
		}
		return nil
	}
	return m.removeTask(entity.DropBlobTask(app, op.Blob))
}

// replaceBlob removes the current blob of the entity in res and stores the new blob ID in the
// entity's record. A zero ID leaves the entity without a blob.
func (m *Machine) replaceBlob(app entity.AppID, res *result, blob entity.ID) error {
	e := &res.Entities[0]
	if !e.Blob.IsZero() {
		if err := m.removeBlob(app, e.Blob); err != nil {
			return err
		}
	}
	e.Blob = blob
	m.key = keys.AppendEntity(m.key[:0], m.cfg.Partition, app, res.where[0], e.Seq)
	m.value = entity.AppendRecord(m.value[:0], e)
	m.batch.Set(m.key, m.value)
	if cap(m.value) > maxArena {
		m.value = nil
	}
	return nil
}

func (m *Machine) detachBlob(cmd *command.Command, op *command.DetachBlob) (result, error) {
	change := op.Change
	change.Create = nil
	c, err := m.open(cmd.App, change.Rules.Collection, change.Rules.Unique)
	if err != nil {
		return result{}, err
	}
	old, found, err := m.find(c, &change.Target)
	if err == nil && found {
		err = m.checkUpdate(c, &old) // Check access first so that the error does not reveal whether the entity has a file.
	}
	if err == nil && found && old.Blob != op.Blob {
		err = command.Reject(fault.Conflict, "file was replaced concurrently and was not deleted")
	}
	if err == nil && found && old.Blob.IsZero() {
		err = m.chargeFind(old.JSON, 1)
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
		return result{}, err
	}
	res, err := m.updateEntity(cmd, &change)
	if err != nil {
		return result{}, err
	}
	return res, m.replaceBlob(cmd.App, &res, entity.ID{})
}

// recordRejectedUpload adds file metadata to the entity's patch to record that the upload was too
// large. Other metadata properties are preserved.
func (m *Machine) recordRejectedUpload(cmd *command.Command, op *command.AttachBlob) error {
	change := &op.Change
	c, err := m.open(cmd.App, change.Rules.Collection, change.Rules.Unique)
	if err != nil {
		return err
	}
	var old entity.Entity
	found := false
	if !change.Target.ID.IsZero() || len(change.Target.Aliases) > 0 {
		if old, found, err = m.find(c, &change.Target); err != nil {
			return err
		}
	}
	metadata := []byte("{}")
	if found {
		if err := m.chargeFind(old.JSON, 1); err != nil {
			return err
		}
		if p, ok := jsontext.Find(old.JSON, command.FileMetadata); ok && p.Value[0] == '{' {
			metadata = p.Value
		}
	}
	meta, err := m.merge(metadata, op.Rejected)
	if err != nil {
		return err
	}
	patch := append(append([]byte(`{"`+command.FileMetadata+`":`), meta...), '}')
	if found {
		change.Patch, err = m.merge(orEmpty(change.Patch), patch)
	} else if change.Create != nil {
		create := *change.Create
		create.JSON, err = m.merge(orEmpty(create.JSON), patch)
		change.Create = &create
	}
	return err
}

func orEmpty(object []byte) []byte {
	if len(object) == 0 {
		return []byte("{}")
	}
	return object
}

// removeBlob removes an attached blob. If the contents are in an object store, it schedules a task
// that deletes the object.
func (m *Machine) removeBlob(app entity.AppID, id entity.ID) error {
	b, exists, err := storage.ReadBlob(m.batch, app, id)
	if err == nil && !exists {
		err = fault.New(fault.Corrupt, "partition %d: application %d: entity refers to missing blob %s", m.cfg.Partition, app, id)
	}
	if err != nil {
		return err
	}
	if b.Object != "" {
		b.State, b.Owner = entity.BlobDeleting, entity.End{}
		m.putBlob(app, id, &b)
		return m.scheduleBlobDrop(app, id, m.time)
	}
	m.eraseBlob(app, id, &b)
	return nil
}

// eraseBlob deletes a blob's record and all of its chunks.
func (m *Machine) eraseBlob(app entity.AppID, id entity.ID, b *entity.Blob) {
	m.ledger.ChangeBlob(app, id, nil)
	m.key = keys.AppendBlob(m.key[:0], m.cfg.Partition, app, id)
	m.batch.Delete(m.key)
	m.eraseChunks(app, id, b)
}

// eraseChunks deletes all chunks of a blob.
func (m *Machine) eraseChunks(app entity.AppID, id entity.ID, b *entity.Blob) {
	lower, upper := keys.ChunkRange(m.cfg.Partition, app, id)
	if b.Chunks() > maxPointDeletes {
		m.batch.DeleteRange(lower, upper)
		return
	}
	if b.Chunks() > 0 {
		m.batch.NoteDeletedKeys(lower, upper, b.Size)
	}
	for number := range b.Chunks() {
		m.key = keys.AppendChunk(m.key[:0], m.cfg.Partition, app, id, uint32(number)) // #nosec G115 -- at most maxPointDeletes
		m.batch.Delete(m.key)
	}
}

// unattachedBlob reads a blob. It rejects the command if the blob is attached to an entity.
func (m *Machine) unattachedBlob(app entity.AppID, id entity.ID) (entity.Blob, bool, error) {
	b, exists, err := storage.ReadBlob(m.batch, app, id)
	if err == nil && exists && b.State == entity.BlobAttached {
		err = command.Reject(fault.Conflict, "cannot delete file %s: it is attached to an entity", id)
	}
	return b, exists, err
}

// dropBlob removes a blob that is not attached to an entity. It also removes the blob's cleanup
// task, whether or not that task proposed this command.
func (m *Machine) dropBlob(cmd *command.Command, op *command.DropBlob) (result, error) {
	b, exists, err := m.unattachedBlob(cmd.App, op.Blob)
	if err != nil || !exists {
		return result{}, err
	}
	m.eraseBlob(cmd.App, op.Blob, &b)
	return result{}, m.removeTask(entity.DropBlobTask(cmd.App, op.Blob))
}

func (m *Machine) markBlobForDeletion(cmd *command.Command, op *command.MarkBlobForDeletion) (result, error) {
	b, exists, err := m.unattachedBlob(cmd.App, op.Blob)
	if err == nil && exists {
		b.State = entity.BlobDeleting
		m.putBlob(cmd.App, op.Blob, &b)
	}
	return result{}, err
}

func (m *Machine) moveBlob(cmd *command.Command, op *command.MoveBlob) (result, error) {
	if op.Object == "" || len(op.Object) > entity.MaxBlobObject {
		return result{}, command.Reject(fault.IllegalArgument, "object name must be 1 to %d bytes long", entity.MaxBlobObject)
	}
	b, exists, err := storage.ReadBlob(m.batch, cmd.App, op.Blob)
	switch {
	case err != nil:
		return result{}, err
	case !exists:
		return result{}, errBlobNotFound(op.Blob)
	case b.Object == op.Object:
		return result{}, nil
	case b.State != entity.BlobAttached, b.Object != "", b.Size != op.Size:
		return result{}, command.Reject(fault.Conflict, "cannot move file %s: it has changed", op.Blob)
	}
	m.eraseChunks(cmd.App, op.Blob, &b)
	b.Object, b.Written = op.Object, 0
	m.putBlob(cmd.App, op.Blob, &b)
	return result{}, nil
}
