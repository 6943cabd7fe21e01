package uploads

import (
	"context"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/objects"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file stores uploads in an object store. All parts of a multipart upload except the last must
// be large, so the bytes after the last full part are separate objects, the [tail]. The next part
// starts with them. A task deletes the tails and parts that a failure has left behind.

// clusterTag precedes the ID of the cluster in the name of an upload's object.
const clusterTag = "-cluster-"

// objectName returns the name for the object of a new upload. The name is unique, because an
// idempotency key can repeat the ID of a deleted file.
func (c *call) objectName(id entity.ID) string {
	return objects.UniqueName(c.req.App.ID.String() + "/" + id.String() + clusterTag + c.node.Cluster().ID.String())
}

// isOfOtherCluster reports whether an unfinished upload writes to the objects of the cluster from
// whose backup this one was restored. That cluster may have finished the upload.
func (h *handlers) isOfOtherCluster(u *entity.Upload) bool {
	if u.Object == "" || u.IsFinished() {
		return false
	}
	_, creator, isTagged := strings.Cut(u.Object, clusterTag)
	if !isTagged { // Release 0.5 has created the upload.
		return h.node.Paused()
	}
	return !strings.HasPrefix(creator, h.node.Cluster().ID.String())
}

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

// storePart stores the next segment of the body as a part, together with the tail, or adds it to
// the tail.
func (c *call) storePart(body *patchBody) error {
	u := &c.upload
	kept, err := parseTail(u)
	if err != nil {
		return err
	}
	missing := min(partSize(u.Length)-kept.size(), u.Length-u.Offset)
	s, err := c.receive(body, missing)
	if err != nil {
		return err
	}
	defer func() { _ = s.file.Close() }() // The temporary file is discarded even if Close fails.
	if s.advance.Size == 0 {
		return nil
	}
	isPart := s.advance.Size == missing
	var joined tail
	if isPart || !protocol.TailLists.In(c.node.Protocol()) {
		kept, joined = nil, kept
	} else {
		kept, joined = kept.splitFor(s.advance.Size)
	}
	if err := c.prepend(joined, &s); err != nil {
		return err
	}
	done, err := c.store.StartPart(c.req.StreamContext(), c.req.Budget(), s.file.Size, true)
	if err != nil {
		return err
	}
	defer done()
	var added tail
	if isPart {
		s.advance.Part, err = c.putPart(s.file)
	} else {
		added, err = c.putTail(s.file)
	}
	if err != nil {
		return err
	}
	s.advance.Multipart = u.Multipart
	s.advance.Tail = slices.Concat(kept, added).encode(u.Object)
	err = c.advance(&s.advance)
	switch {
	case err == nil:
		c.deleteTail(joined)
	case assets.HadNoEffect(err):
		c.deleteTail(added)
	}
	return err
}

// prepend replaces the file of a segment with one that starts with the given objects.
func (c *call) prepend(t tail, s *segment) error {
	if len(t) == 0 {
		return nil
	}
	ctx, cancel := c.objectContext(int64(t.size())) // #nosec G115 -- less than the size of a part
	defer cancel()
	var sources []io.Reader
	for _, object := range t {
		size := int64(object.size) // #nosec G115 -- less than the size of a part
		src, err := c.objects.Get(ctx, object.name, 0, size)
		if fault.Is(err, fault.EntityNotFound) {
			return c.discard()
		}
		if err != nil {
			return errObjectStore(err)
		}
		defer src.Close()
		sources = append(sources, &tailReader{src: src, left: size})
	}
	sources = append(sources, io.NewSectionReader(s.file, 0, s.file.Size))
	file, err := c.store.Spool().ReceivePart(c.req.StreamContext(), io.MultiReader(sources...))
	if err != nil {
		return err
	}
	_ = s.file.Close() // The temporary file is discarded even if Close fails.
	s.file = file
	return nil
}

// tailReader reads an object of a tail, and fails if that is shorter than expected.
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

// putTail stores a file as a tail of one object. Its name is unique, so that a superseded request
// cannot overwrite the current tail.
func (c *call) putTail(file *assets.File) (tail, error) {
	if _, err := c.checkWriter(); err != nil {
		return nil, err
	}
	name := objects.UniqueName(entity.TailPrefix(c.upload.Object))
	ctx, cancel := c.objectContext(file.Size)
	defer cancel()
	if err := c.objects.Put(ctx, name, io.NewSectionReader(file, 0, file.Size), file.Size); err != nil {
		return nil, errObjectStore(err)
	}
	return tail{{name: name, size: uint64(file.Size)}}, nil // #nosec G115 -- not negative
}

// deleteTail deletes objects that the upload does not use.
func (c *call) deleteTail(t tail) {
	ctx, cancel := c.objectContext(0)
	defer cancel()
	for _, object := range t {
		_ = c.objects.Delete(ctx, object.name) // After a failure, a task deletes it when the upload expires.
	}
}

// putPart stores the next part and returns its ETag.
func (c *call) putPart(file *assets.File) (string, error) {
	if err := c.prepareMultipart(); err != nil {
		return "", err
	}
	u := &c.upload
	ctx, cancel := c.objectContext(file.Size)
	defer cancel()
	part, err := c.objects.PutPart(ctx, u.Object, u.Multipart, int(u.Parts)+1, file, file.Size)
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
