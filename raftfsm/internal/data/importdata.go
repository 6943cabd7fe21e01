package data

import (
	"bytes"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/blobs"
	"github.com/trellisdb/trellis/raftfsm/internal/jobs"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// ImportData applies a [command.ImportData].
func ImportData(tx *Tx, op *command.ImportData) (txn.Result, error) {
	taken, err := importFilePart(tx, op)
	var res txn.Result
	switch f := command.RejectionCause(err); {
	case f != nil:
		res.Errors = []command.ItemError{{Code: f.Code, Message: f.Message}}
	case err != nil:
		return txn.Result{}, err
	case taken:
		res.Handled = 1
	}
	lines := func(int) uint64 { return op.Line }
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, 0, lines, nil)
}

// importFilePart stores one part of an imported file, and attaches the file to its entity once the
// file is complete. It reports whether anything changed.
func importFilePart(tx *Tx, op *command.ImportData) (bool, error) {
	p, err := tx.Finder.ResolveExisting(&op.Owner)
	if err != nil {
		return false, err
	}
	if !p.Blob.IsZero() && (p.Blob == op.Blob || !op.Replace) {
		return false, nil
	}
	p.JSON = bytes.Clone(p.JSON) // Copy the JSON because the next call to Find overwrites its buffer.
	b, exists, err := tables.Blobs.In(tx.App).Get(tx.Batch, op.Blob)
	if err != nil {
		return false, err
	}
	if exists && b.State != entity.BlobOpen {
		return false, command.Reject(fault.Conflict, "file %s belongs to another entity or is being deleted", op.Blob)
	}
	if op.Object {
		if !exists || b.Object == "" {
			return false, blobs.ErrNotFound(op.Blob)
		}
		if err := attachImported(tx, &p, op, &b); err != nil {
			return true, err
		}
		if op.Staged.IsZero() {
			return true, nil
		}
		_, err := blobs.Drop(tx.Tx, &command.DropBlob{Blob: op.Staged})
		// Ignore a rejection. It means that the blob op.Staged is attached to an entity and
		// therefore must not be removed.
		if command.RejectionCause(err) != nil {
			err = nil
		}
		return true, err
	}
	return importChunk(tx, op, &p, &b, exists)
}

// importChunk stores one chunk of an imported blob.
func importChunk(tx *Tx, op *command.ImportData, p *lookup.Located, b *entity.Blob, exists bool) (bool, error) {
	var err error
	switch {
	case exists && (b.Object != "" || b.Size != op.Size || b.Chunk != op.Chunk):
		return false, command.Reject(fault.Conflict, "file %s already exists with a different size", op.Blob)
	case !exists && op.Number > 0:
		return false, command.Reject(fault.EntityNotFound, "first chunk of file %s is missing; restart the import", op.Blob)
	case !exists:
		if *b, err = blobs.New(tx.Tx, op.Blob, op.Size, op.Chunk, ""); err != nil {
			return false, err
		}
		// A multi-chunk blob needs a task that removes it if the import is abandoned.
		if b.Chunks() > 1 {
			if err := tx.CheckTaskLimit(); err != nil {
				return false, err
			}
		}
	}
	empty := b.Chunks() == 0 && op.Number == 0 && len(op.Bytes) == 0
	if !empty && (uint64(op.Number) >= b.Chunks() || uint64(len(op.Bytes)) != b.ChunkSize(uint64(op.Number))) {
		return false, command.Reject(fault.IllegalArgument, "imported chunk does not match the size of file %s: chunk %d has %d bytes", op.Blob, op.Number, len(op.Bytes))
	}
	key := keys.AppendChunk(nil, tx.Partition, tx.App, op.Blob, op.Number)
	present := empty
	if !empty {
		if _, present, err = tx.Get(key); err != nil {
			return false, err
		}
	}
	fresh := *b
	if !present {
		fresh.Written++
	}
	if fresh.Written == fresh.Chunks() {
		if err := attachImported(tx, p, op, &fresh); err != nil {
			return false, err
		}
	} else {
		blobs.Put(tx.Tx, op.Blob, &fresh)
		if !exists {
			if err := blobs.ScheduleDrop(tx.Tx, op.Blob, op.Expires); err != nil {
				return true, err
			}
		}
	}
	if !present {
		tx.Batch.Set(key, op.Bytes)
	}
	return true, nil
}

// attachImported attaches a completely imported blob to its entity and removes the entity's
// previous blob.
func attachImported(tx *Tx, p *lookup.Located, op *command.ImportData, b *entity.Blob) error {
	d, err := tx.Writer.PrepareUpdate(write.FileImport, p.Collection, nil, &p.Entity, fileMetadataPatch(orEmpty(op.Metadata)))
	if err != nil {
		return err
	}
	d.ReplaceBlob(op.Blob)
	if _, err := tx.Writer.Commit(d); err != nil {
		return err
	}
	b.State, b.Owner = entity.BlobAttached, p.End()
	blobs.Put(tx.Tx, op.Blob, b)
	return tx.RemoveTask(entity.DropBlobTask(tx.App, op.Blob))
}

// withFileMetadata returns the JSON object with the file metadata of e added, if e has a file.
// Imported entities do not include file metadata, so replacing e would otherwise lose it.
func withFileMetadata(tx *Tx, object []byte, e *entity.Entity) ([]byte, error) {
	if e.Blob.IsZero() {
		return object, nil
	}
	if err := tx.ChargeFind(e.JSON, 1); err != nil {
		return nil, err
	}
	p, ok := jsontext.Find(e.JSON, command.FileMetadata)
	if !ok {
		return object, nil
	}
	metadata := fileMetadataPatch(p.Value)
	return tx.Writer.Merge(object, metadata)
}

// ImportFeeds applies a [command.ImportFeeds].
func ImportFeeds(tx *Tx, op *command.ImportFeeds) (txn.Result, error) {
	entries := 0
	for i := range op.Parts {
		entries += len(op.Parts[i].Activities)
	}
	if entries > command.MaxDelivered || len(op.Parts) > command.MaxDelivered {
		return txn.Result{}, command.Reject(fault.IllegalArgument, "too many activities: %d (maximum %d)", entries, command.MaxDelivered)
	}
	var res txn.Result
	done, err := tx.EachItem(len(op.Parts), func(i int) error {
		listed, err := importFeed(tx, &op.Parts[i])
		// Count the activities of op.Parts[i] only if all of them were processed. An unfinished
		// part is processed again by the next command, which counts its activities then.
		if err = skipItem(tx, &res, i, err); err == nil {
			res.Handled += listed
		}
		return err
	})
	if err != nil {
		return txn.Result{}, err
	}
	res.Remaining = len(op.Parts) - done
	lines := func(i int) uint64 { return op.Parts[i].Line }
	return res, jobs.RecordProgress(tx.Tx, &op.Note, res, 0, lines, nil)
}

// importFeed adds activities to a feed or outbox. It returns the number of those activities that
// are now in the list, including any that were already present. If an activity does not exist,
// importFeed also returns a rejection that identifies it.
func importFeed(tx *Tx, part *command.FeedPart) (listed int, err error) {
	validList := part.List == keys.Outbox || part.List == keys.Feed
	validOwner := part.Owner.Collection == "users" || part.Owner.Collection == "groups"
	if !validList || !validOwner {
		return 0, command.Reject(fault.IllegalArgument, "invalid activity list type %d for collection %s", part.List, command.Excerpt(part.Owner.Collection))
	}
	owner, err := tx.Finder.ResolveExisting(&part.Owner)
	if err != nil {
		return 0, err
	}
	end := owner.End()
	c, err := tx.Finder.OpenActivities()
	if err != nil {
		return 0, err
	}
	var missing error
	for _, id := range part.Activities {
		e, found, err := tx.Finder.Find(c, &command.Target{ID: id})
		if err != nil {
			return listed, err
		}
		if !found {
			missing = command.Reject(fault.ServiceResourceNotFound, "activity %s not found", id)
			continue
		}
		if err := tx.ChargeFind(e.JSON, 1); err != nil { // Charge in advance for finding the activity's "published" property.
			return listed, err
		}
		_, present, err := storage.Listed(tx.Batch, tx.App, e.Seq, end, part.List)
		if err != nil {
			return listed, err
		}
		if !present { // Avoid a duplicate entry: the activity may already be listed under a different timestamp.
			tx.edges.List(end, part.List, entity.ActivityRef{Seq: e.Seq, Published: publishedOf(&e)})
		}
		listed++
	}
	return listed, missing
}
