package raftfsm

import (
	"bytes"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
	"github.com/trellisdb/trellis/storage/keys"
)

func (m *Machine) importData(cmd *command.Command, op *command.ImportData) (result, error) {
	taken, err := m.importFilePart(cmd, op)
	var res result
	switch f := command.RejectionCause(err); {
	case f != nil:
		res.Errors = []command.ItemError{{Code: f.Code, Message: f.Message}}
	case err != nil:
		return result{}, err
	case taken:
		res.Handled = 1
	}
	lines := func(int) uint64 { return op.Line }
	return res, m.noteJob(cmd, &op.Note, res, 0, lines, nil)
}

// importFilePart stores one part of an imported file, and attaches the file to its entity once the
// file is complete. It reports whether anything changed.
func (m *Machine) importFilePart(cmd *command.Command, op *command.ImportData) (bool, error) {
	p, found, err := m.resolve(cmd.App, &op.Owner)
	if err == nil && !found {
		err = errSourceNotFound(&op.Owner)
	}
	if err != nil {
		return false, err
	}
	if !p.Blob.IsZero() && (p.Blob == op.Blob || !op.Replace) {
		return false, nil
	}
	p.JSON = bytes.Clone(p.JSON) // Copy the JSON because the next call to find overwrites its buffer.
	b, exists, err := storage.ReadBlob(m.batch, cmd.App, op.Blob)
	if err != nil {
		return false, err
	}
	if exists && b.State != entity.BlobOpen {
		return false, command.Reject(fault.Conflict, "file %s belongs to another entity or is being deleted", op.Blob)
	}
	if op.Object {
		if !exists || b.Object == "" {
			return false, errBlobNotFound(op.Blob)
		}
		if err := m.attachImported(cmd.App, &p, op, &b); err != nil || op.Staged.IsZero() {
			return true, err
		}
		_, err := m.dropBlob(cmd, &command.DropBlob{Blob: op.Staged})
		// Ignore a rejection. It means that the blob op.Staged is attached to an entity and
		// therefore must not be removed.
		if command.RejectionCause(err) != nil {
			err = nil
		}
		return true, err
	}
	return m.importChunk(cmd, op, &p, &b, exists)
}

// importChunk stores one chunk of an imported blob.
func (m *Machine) importChunk(cmd *command.Command, op *command.ImportData, p *locatedEntity, b *entity.Blob, exists bool) (bool, error) {
	var err error
	switch {
	case exists && (b.Object != "" || b.Size != op.Size || b.Chunk != op.Chunk):
		return false, command.Reject(fault.Conflict, "file %s already exists with a different size", op.Blob)
	case !exists && op.Number > 0:
		return false, command.Reject(fault.EntityNotFound, "first chunk of file %s is missing; restart the import", op.Blob)
	case !exists:
		if *b, err = m.newBlob(cmd.App, op.Blob, op.Size, op.Chunk, ""); err == nil && b.Chunks() > 1 {
			err = m.checkTaskLimit(cmd.App) // A multi-chunk blob needs a task that removes it if the import is abandoned.
		}
		if err != nil {
			return false, err
		}
	}
	empty := b.Chunks() == 0 && op.Number == 0 && len(op.Bytes) == 0
	if !empty && (uint64(op.Number) >= b.Chunks() || uint64(len(op.Bytes)) != b.ChunkSize(uint64(op.Number))) {
		return false, command.Reject(fault.IllegalArgument, "imported chunk does not match the size of file %s: chunk %d has %d bytes", op.Blob, op.Number, len(op.Bytes))
	}
	key := keys.AppendChunk(nil, m.cfg.Partition, cmd.App, op.Blob, op.Number)
	present := empty
	if !empty {
		if _, present, err = m.get(key); err != nil {
			return false, err
		}
	}
	fresh := *b
	if !present {
		fresh.Written++
	}
	if fresh.Written == fresh.Chunks() {
		if err := m.attachImported(cmd.App, p, op, &fresh); err != nil {
			return false, err
		}
	} else {
		m.putBlob(cmd.App, op.Blob, &fresh)
		if !exists {
			err = m.scheduleBlobDrop(cmd.App, op.Blob, op.Expires)
		}
	}
	if !present && err == nil {
		m.batch.Set(key, op.Bytes)
	}
	return true, err
}

// attachImported attaches a completely imported blob to its entity and removes the entity's
// previous blob.
func (m *Machine) attachImported(app entity.AppID, p *locatedEntity, op *command.ImportData, b *entity.Blob) error {
	d := m.draftAt(0)
	defer m.releaseDrafts()
	metadata := append(append([]byte(`{"`+command.FileMetadata+`":`), orEmpty(op.Metadata)...), '}')
	json, err := m.merge(p.JSON, metadata)
	if err != nil {
		return err
	}
	if err := checkEntitySize(json); err != nil {
		return err
	}
	c, old := p.collection, p.Entity
	d.entity = old
	d.entity.JSON, d.entity.Blob, d.entity.Rev = json, op.Blob, c.Next
	if err := m.rebuild(d, c, &old); err != nil {
		return err
	}
	if err := c.Register(); err != nil {
		return err
	}
	// The command can no longer be rejected beyond this point.
	c.Revised()
	if err := m.replace(c, &old, d); err != nil {
		return err
	}
	m.touch(app, c.Name)
	if !old.Blob.IsZero() {
		if err := m.removeBlob(app, old.Blob); err != nil {
			return err
		}
	}
	b.State, b.Owner = entity.BlobAttached, p.end()
	m.putBlob(app, op.Blob, b)
	return m.removeTask(entity.DropBlobTask(app, op.Blob))
}

// withFileMetadata returns the JSON object with the file metadata of e added, if e has a file.
// Imported entities do not include file metadata, so replacing e would otherwise lose it.
func (m *Machine) withFileMetadata(object []byte, e *entity.Entity) ([]byte, error) {
	if e.Blob.IsZero() {
		return object, nil
	}
	if err := m.chargeFind(e.JSON, 1); err != nil {
		return nil, err
	}
	p, ok := jsontext.Find(e.JSON, command.FileMetadata)
	if !ok {
		return object, nil
	}
	metadata := append(append([]byte(`{"`+command.FileMetadata+`":`), p.Value...), '}')
	return m.merge(object, metadata)
}

func (m *Machine) importFeeds(cmd *command.Command, op *command.ImportFeeds) (result, error) {
	entries := 0
	for i := range op.Parts {
		entries += len(op.Parts[i].Activities)
	}
	if entries > command.MaxDelivered || len(op.Parts) > command.MaxDelivered {
		return result{}, command.Reject(fault.IllegalArgument, "too many activities: %d (maximum %d)", entries, command.MaxDelivered)
	}
	var res result
	done, err := m.eachItem(len(op.Parts), func(i int) error {
		listed, err := m.importFeed(cmd.App, &op.Parts[i])
		// Count the activities of op.Parts[i] only if all of them were processed. An unfinished
		// part is processed again by the next command, which counts its activities then.
		if err = m.skipItem(&res, i, err); err == nil {
			res.Handled += listed
		}
		return err
	})
	if err != nil {
		return result{}, err
	}
	res.Remaining = len(op.Parts) - done
	lines := func(i int) uint64 { return op.Parts[i].Line }
	return res, m.noteJob(cmd, &op.Note, res, 0, lines, nil)
}

// importFeed adds activities to a feed or outbox. It returns the number of those activities that
// are now in the list, including any that were already present. If an activity does not exist,
// importFeed also returns a rejection that identifies it.
func (m *Machine) importFeed(app entity.AppID, part *command.FeedPart) (listed int, err error) {
	if part.List != keys.Outbox && part.List != keys.Feed || part.Owner.Collection != "users" && part.Owner.Collection != "groups" {
		return 0, command.Reject(fault.IllegalArgument, "invalid activity list type %d for collection %s", part.List, command.Excerpt(part.Owner.Collection))
	}
	owner, found, err := m.resolve(app, &part.Owner)
	if err == nil && !found {
		err = errSourceNotFound(&part.Owner)
	}
	if err != nil {
		return 0, err
	}
	end := owner.end()
	c, err := m.open(app, activities, nil)
	if err != nil {
		return 0, err
	}
	var missing error
	for _, id := range part.Activities {
		e, found, err := m.find(c, &command.Target{ID: id})
		if err != nil {
			return listed, err
		}
		if !found {
			missing = command.Reject(fault.ServiceResourceNotFound, "activity %s not found", id)
			continue
		}
		if err := m.chargeFind(e.JSON, 1); err != nil { // Charge in advance for finding the activity's "published" property.
			return listed, err
		}
		_, present, err := storage.Listed(m.batch, app, e.Seq, end, part.List)
		if err != nil {
			return listed, err
		}
		if !present { // Avoid a duplicate entry: the activity may already be listed under a different timestamp.
			m.listActivity(app, end, part.List, entity.ActivityRef{Seq: e.Seq, Published: publishedOf(&e)})
		}
		listed++
	}
	return listed, missing
}
