package uploads

import (
	"context"
	"errors"
	"io"
	"net/http"

	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file stores uploads in an object store. All parts of a multipart upload except the last must
// be large, so the bytes after the last full part are a separate object, the tail. The next request
// starts its part with them. A task deletes the tails and parts that a failure has left behind.

// partSize returns the size of every part of a file except the last, in bytes.
func partSize(length uint64) uint64 { return max(objects.MinPart, (length-1)/objects.MaxParts+1) }

// errObjectStore converts a failure of the object store to an error that clients retry. Its own
// code, such as Unauthorized, would seem to refer to the client's request.
func errObjectStore(cause error) error {
	return fault.Wrap(cause, fault.NoQuorum, "object store is unavailable or has rejected the request; the upload keeps its stored bytes, so resume it later")
}

// objectContext returns the context for a transfer of size bytes to or from the object store.
func (c *call) objectContext(size int64) (context.Context, context.CancelFunc) {
	return context.WithTimeout(c.req.StreamContext(), assets.ObjectTimeout(size))
}

// storePart stores the next segment of the body, together with the tail, as a part or a new tail.
func (c *call) storePart(body *patchBody) error {
	u := &c.upload
	size := partSize(u.Length)
	s, err := c.receiveAfterTail(body, size)
	if err != nil {
		return err
	}
	defer func() { _ = s.file.Close() }() // The temporary file is discarded even if Close fails.
	if s.advance.Size == 0 {
		return nil
	}
	done, err := c.store.StartPart(c.req.StreamContext(), c.req.Budget(), s.file.Size, true)
	if err != nil {
		return err
	}
	defer done()
	isPart := uint64(s.file.Size) == size || u.Offset+s.advance.Size == u.Length // #nosec G115 -- not negative
	if isPart {
		s.advance.Part, err = c.putPart(s.file)
	} else {
		s.advance.Tail, err = c.putTail(s.file)
	}
	if err != nil {
		return err
	}
	s.advance.Multipart = u.Multipart
	previous := u.Tail
	err = c.advance(&s.advance)
	switch {
	case err == nil:
		c.deleteTail(previous)
	case assets.HadNoEffect(err):
		c.deleteTail(s.advance.Tail)
	}
	return err
}

// receiveAfterTail spools the tail, followed by the body, up to a total of size bytes.
func (c *call) receiveAfterTail(body *patchBody, size uint64) (segment, error) {
	u := &c.upload
	if u.Tail == "" {
		return c.receive(http.NoBody, body, size)
	}
	tailSize := int64(u.Offset - uint64(u.Parts)*size) // #nosec G115 -- less than size
	ctx, cancel := c.objectContext(tailSize)
	defer cancel()
	tail, err := c.objects.Get(ctx, u.Tail, 0, tailSize)
	if fault.Is(err, fault.EntityNotFound) {
		return segment{}, c.discard()
	}
	if err != nil {
		return segment{}, errObjectStore(err)
	}
	defer tail.Close()
	return c.receive(&tailReader{src: tail, left: tailSize}, body, size-uint64(tailSize)) // #nosec G115 -- not negative
}

// tailReader reads a tail, and fails if that is shorter than expected.
type tailReader struct {
	src  io.Reader
	left int64
}

// Read implements io.Reader.
func (r *tailReader) Read(p []byte) (int, error) {
	if r.left == 0 {
		return 0, io.EOF
	}
	n, err := r.src.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	if err == nil || r.left == 0 {
		return n, nil
	}
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return n, errObjectStore(err)
}

// putTail stores a new tail and returns its name. The name is unique, so that a superseded request
// cannot overwrite the current tail.
func (c *call) putTail(file *assets.File) (string, error) {
	if _, err := c.checkWriter(); err != nil {
		return "", err
	}
	name := objects.UniqueName(entity.TailPrefix(c.upload.Object))
	ctx, cancel := c.objectContext(file.Size)
	defer cancel()
	if err := c.objects.Put(ctx, name, io.NewSectionReader(file, 0, file.Size), file.Size); err != nil {
		return "", errObjectStore(err)
	}
	return name, nil
}

// deleteTail deletes a tail that the upload does not use, unless name is empty.
func (c *call) deleteTail(name string) {
	if name == "" {
		return
	}
	ctx, cancel := c.objectContext(0)
	defer cancel()
	_ = c.objects.Delete(ctx, name) // After a failure, a task deletes the tail when the upload expires.
}

// putPart stores the next part and returns its ETag.
func (c *call) putPart(file *assets.File) (string, error) {
	if err := c.prepareMultipart(); err != nil {
		return "", err
	}
	u := &c.upload
	ctx, cancel := c.objectContext(file.Size)
	defer cancel()
	part, err := c.objects.PutPart(ctx, u.Object, u.Multipart, int(u.Parts)+1, io.NewSectionReader(file, 0, file.Size), file.Size)
	if fault.Is(err, fault.EntityNotFound) {
		return "", c.discard()
	}
	if err != nil {
		return "", errObjectStore(err)
	}
	return part.ETag, nil
}

// prepareMultipart starts the multipart upload if necessary. It fails if the request has been
// superseded, whose part would otherwise replace that of the current writer.
func (c *call) prepareMultipart() error {
	u := &c.upload
	stored, err := c.checkWriter()
	if err != nil {
		return err
	}
	// The previous writer may have started the multipart upload just before it was superseded.
	u.Multipart = stored.Multipart
	if u.Multipart != "" {
		return nil
	}
	ctx, cancel := c.objectContext(0)
	defer cancel()
	multipart, err := c.objects.StartUpload(ctx, u.Object)
	if err != nil {
		return errObjectStore(err)
	}
	// Record the ID first, so that parts that exceed a quota replace each other.
	return c.advance(&command.AdvanceUpload{
		ID: c.id, Writer: u.Writer, Offset: u.Offset, Checksum: u.Checksum, Multipart: multipart, Tail: u.Tail,
	})
}

// completeObject joins the parts of the upload. It succeeds if an earlier request has done so.
func (c *call) completeObject() error {
	u := &c.upload
	var parts []objects.Part
	err := c.read(func(v *storage.View) error {
		return tables.Each(v, tables.UploadParts.In(c.req.App.Number).Of(c.id), func(number uint32, etag string) {
			parts = append(parts, objects.Part{Number: int(number), ETag: etag})
		})
	})
	if err != nil {
		return err
	}
	if len(parts) == 0 { // The upload has just been finished or deleted.
		return errNotFound()
	}
	ctx, cancel := c.objectContext(int64(u.Length)) // #nosec G115 -- a file has at most 2^43 bytes
	defer cancel()
	failure := c.objects.CompleteUpload(ctx, u.Object, u.Multipart, parts)
	if failure == nil {
		return nil
	}
	object, err := c.objects.Stat(ctx, u.Object)
	if err == nil && uint64(object.Size) == u.Length { // #nosec G115 -- not negative
		return nil
	}
	lacksParts := fault.Is(failure, fault.EntityNotFound) || errors.Is(failure, objects.ErrInvalidPart)
	if lacksParts && fault.Is(err, fault.EntityNotFound) {
		return c.discard()
	}
	return errObjectStore(failure)
}

// discard deletes an upload whose data is missing from the object store, as after a restore, and
// returns the error for the client. It fails with a Conflict error if the request has been
// superseded, because the current writer may have replaced that data.
func (c *call) discard() error {
	if err := c.propose(command.DeleteUpload{ID: c.id, Writer: c.upload.Writer}); err != nil {
		return err
	}
	c.events.WithLabelValues(eventDiscarded).Inc()
	return fault.New(fault.EntityNotFound, "upload was discarded, because the object store no longer has its data; create a new upload")
}
