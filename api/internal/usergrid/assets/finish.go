package assets

import (
	"context"
	"fmt"

	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// describedBytes is the number of leading bytes of a file that determine its metadata.
const describedBytes = imageinfo.HeadBytes

// ResumedFile is a file whose bytes a resumable upload has stored.
type ResumedFile struct {
	ID       entity.ID // ID of the blob
	Blob     entity.Blob
	Checksum string // hex-encoded MD5 checksum of the content

	Name, Type string // as the client has declared them; may be empty
	Properties []byte // properties of the entity, which have passed [CheckProperties]
}

// Finish attaches a file like the upload of a strict form, and returns the UUID of its entity. The
// call must come from [entities.Handlers.WriteFile]. A failure leaves the blob unchanged.
func (f *Files) Finish(ec *entities.Call, file *ResumedFile) (entity.ID, error) {
	c := &call{ec, f.store}
	start, err := c.spoolStart(file)
	if err != nil {
		return entity.ID{}, fmt.Errorf("read the start of upload %s: %w", file.ID, err)
	}
	defer func() { _ = start.Close() }() // The temporary file is discarded even if Close fails.
	form := &Form{Properties: []FormProperty{{propertiesPart, string(file.Properties)}}}
	in := receivedUpload{form: form, file: start, strict: true, blob: file.ID}
	in.describe(file.Type, file.Name)
	start.Size = int64(file.Blob.Size) // #nosec G115 -- a file has at most 2^43 bytes
	start.Checksum = file.Checksum
	c.Req.ResetDeadline()
	out, err := c.writeResumed(&in)
	if err != nil {
		return entity.ID{}, err
	}
	f.store.uploadedBytes.Add(float64(start.Size))
	f.store.stored.Inc()
	return out.Entities[0].ID, nil
}

// spoolStart copies the bytes that describe a stored file to the spool.
func (c *call) spoolStart(file *ResumedFile) (*File, error) {
	size := int64(min(file.Blob.Size, describedBytes))
	ctx, cancel := context.WithTimeout(c.Req.StreamContext(), ObjectTimeout(size))
	defer cancel()
	src, err := c.store.open(ctx, c.Req.App.Number, file.ID, &file.Blob, 0, size)
	if err != nil {
		return nil, err
	}
	defer src.Close()
	return c.store.spool.ReceivePart(ctx, src)
}

// writeResumed creates an entity if the call's path is a collection, and otherwise updates one.
func (c *call) writeResumed(in *receivedUpload) (command.Outcome, error) {
	if c.Form() != entities.FormEntity {
		return c.createEntity(in)
	}
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return command.Outcome{}, err
	}
	return c.updateEntity(t, in, true)
}
