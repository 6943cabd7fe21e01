package uploads

import (
	"cmp"
	"crypto/md5" // #nosec G501 -- the checksum of Usergrid
	"encoding"
	"encoding/hex"
	"fmt"
	"hash"
	"io"
	"net/http"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// patch handles PATCH /{collection}/_uploads/{upload}.
func (c *call) patch() (*wire.Response, error) {
	if err := checkPatchType(c.req); err != nil {
		return nil, err
	}
	offset, err := byteCount(c.req, wire.OffsetHeader)
	if err != nil {
		return nil, err
	}
	if err := c.load(); err != nil {
		return nil, err
	}
	if offset != c.offset() {
		return nil, fault.New(fault.Conflict, "header %s must be %d (got %d); get the current offset with HEAD", wire.OffsetHeader, c.offset(), offset)
	}
	src, err := c.req.Upload(wire.UploadAny)
	if err != nil {
		return nil, err
	}
	defer src.Close()
	if src.Size > int64(c.upload.Length-offset) { // #nosec G115 -- a file has at most 2^43 bytes
		return nil, c.errTooLong()
	}
	body := &patchBody{src: src}
	if c.upload.IsFinished() {
		err = c.checkEnd(body)
	} else {
		err = c.resume(body)
	}
	if err != nil {
		return nil, err
	}
	return c.respond(http.StatusNoContent), nil
}

func (c *call) errTooLong() error {
	return fault.New(fault.RequestTooLarge, "body exceeds the upload's length of %d bytes; create a new upload with the right %s", c.upload.Length, lengthHeader)
}

// checkEnd returns a RequestTooLarge error if the body has more bytes.
func (c *call) checkEnd(body *patchBody) error {
	if body.skip(1) > 0 {
		return c.errTooLong()
	}
	return nil
}

// resume makes the request the upload's writer and stores its body. It finishes the upload if the
// body contains the last byte.
func (c *call) resume(body *patchBody) error {
	u := &c.upload
	if err := c.checkLimits(u.Length); err != nil {
		return err
	}
	if u.Object != "" && c.objects == nil {
		return fault.New(fault.NotImplemented, "upload is stored in an object store, but no object store is configured")
	}
	if err := c.authorize(); err != nil {
		return c.reject(err)
	}
	if err := c.propose(command.ClaimUpload{ID: c.id, Writer: u.Writer, Offset: u.Offset}); err != nil {
		return err
	}
	u.Writer++
	defer c.active.add(c.req, c.id, u.Writer, body)()
	if u.Offset == u.Length {
		return c.repeatFinish(body)
	}
	storeSegment := c.storeChunks
	if u.Object != "" {
		storeSegment = c.storePart
	}
	for u.Offset < u.Length && !body.ended {
		if err := storeSegment(body); err != nil {
			return err
		}
	}
	if u.Offset < u.Length {
		return c.bodyError(body)
	}
	return c.finishPatch()
}

// authorize checks that the caller still has the permission for the upload's write.
func (c *call) authorize() error {
	meta, err := parseMetadata(c.upload.Metadata)
	if err != nil {
		return err
	}
	return c.entities.WriteFile(c.req, c.pathCollection(), meta.entity, func(*entities.Call) error { return nil })
}

// reject deletes the upload if failure is a final rejection of its write. It returns failure.
func (c *call) reject(failure error) error {
	if !isFinal(failure) {
		return failure
	}
	// If the deletion fails, the client can repeat the write, or the upload expires.
	if err := c.propose(command.DeleteUpload{ID: c.id, Writer: c.upload.Writer}); err == nil {
		c.events.WithLabelValues(eventRejected).Inc()
	}
	return failure
}

// isFinal reports whether err rejects a write in a way that its client cannot resolve by waiting,
// freeing space or signing in again.
func isFinal(err error) bool {
	switch fault.CodeOf(err) {
	case fault.Conflict, fault.TooManyRequests, fault.RequestTimeout, fault.QuotaExceeded, fault.AuthInvalid:
		return false
	}
	return fault.ClientError(err) != nil
}

// checkWriter returns the stored record. It fails if the request has been superseded.
func (c *call) checkWriter() (entity.Upload, error) {
	stored, err := c.current()
	if err != nil {
		return stored, err
	}
	if stored.Writer != c.upload.Writer {
		return stored, fault.New(fault.Conflict, "another request has continued upload %s; get the current offset with HEAD", c.id)
	}
	return stored, nil
}

// bodyError returns the reason for which a body is incomplete, or nil if it is complete.
func (c *call) bodyError(body *patchBody) error {
	if body.err == nil {
		return nil
	}
	_, err := c.checkWriter() // Another request may have interrupted this one.
	if fault.ClientError(err) != nil {
		return err
	}
	return body.err
}

// repeatFinish finishes an upload whose bytes are all stored, if the body repeats the last byte.
func (c *call) repeatFinish(body *patchBody) error {
	if body.skip(1) == 0 {
		return c.bodyError(body)
	}
	if err := c.checkEnd(body); err != nil {
		return err
	}
	return c.finishPatch()
}

// finishPatch finishes the upload unless the caller's credentials have expired or were revoked
// while the body was being received.
func (c *call) finishPatch() error {
	req := c.req
	if c.upload.Caller.IsZero() || !req.ActionOf.IsZero() { // The request has no credentials.
		return c.finish()
	}
	req.ResetDeadline()
	principal, err := c.directory.Authenticate(req.Context(), directory.Credentials{
		AccessToken:   cmp.Or(req.Principal.Token, req.Query("access_token")),
		Authorization: req.Header("Authorization"),
		ClientID:      req.Query("client_id"),
		ClientSecret:  req.Query("client_secret"),
	})
	if err != nil {
		return err
	}
	if principal.Identity().Key() != c.upload.Caller {
		return errNotFound()
	}
	req.Principal = principal
	return c.finish()
}

// segment is a part of a request's body that has been spooled.
type segment struct {
	file *assets.File
	// advance records the segment. The caller must add the data or its location.
	advance command.AdvanceUpload
}

// receive spools at most limit bytes of the body. The caller must close the segment's file.
func (c *call) receive(body *patchBody, limit uint64) (segment, error) {
	u := &c.upload
	sum, err := c.checksum()
	if err != nil {
		return segment{}, err
	}
	remaining := u.Length - u.Offset
	before := body.read
	fresh := io.TeeReader(io.LimitReader(body, int64(min(limit, remaining))), sum) // #nosec G115 -- a file has at most 2^43 bytes
	file, err := c.store.Spool().ReceivePart(c.req.StreamContext(), fresh)
	if err != nil {
		return segment{}, err
	}
	size := uint64(body.read - before) // #nosec G115 -- not negative
	state, err := sum.(encoding.BinaryMarshaler).MarshalBinary()
	if err == nil && size == remaining {
		err = c.checkEnd(body)
	}
	if err != nil {
		_ = file.Close() // The temporary file is discarded even if Close fails.
		return segment{}, err
	}
	advance := command.AdvanceUpload{ID: c.id, Writer: u.Writer, Offset: u.Offset, Size: size, Checksum: string(state)}
	return segment{file: file, advance: advance}, nil
}

// checksum returns a hash to which the stored bytes of the upload have been written.
func (c *call) checksum() (hash.Hash, error) {
	sum := md5.New() // #nosec G401 -- MD5 is the checksum format of the file metadata
	if c.upload.Checksum == "" {
		return sum, nil
	}
	if err := sum.(encoding.BinaryUnmarshaler).UnmarshalBinary([]byte(c.upload.Checksum)); err != nil {
		return nil, fmt.Errorf("restore the checksum of upload %s: %w", c.id, err)
	}
	return sum, nil
}

// advance proposes op, and applies it to the request's copy of the record.
func (c *call) advance(op *command.AdvanceUpload) error {
	if err := c.propose(*op); err != nil {
		return err
	}
	u := &c.upload
	u.Offset += op.Size
	u.Checksum = op.Checksum
	u.Multipart = op.Multipart
	u.Tail = op.Tail
	if op.Part != "" {
		u.Parts++
	}
	c.storedBytes.Add(float64(op.Size))
	return nil
}

// storeChunks stores the next segment of the body in the cluster. A full segment ends with a chunk,
// so that the next one does not rewrite it.
func (c *call) storeChunks(body *patchBody) error {
	chunk := uint64(assets.ChunkSize(int64(c.upload.Length))) // #nosec G115 -- a file has at most 2^43 bytes
	limit := entity.MaxBlobChunk/chunk*chunk - c.upload.Offset%chunk
	s, err := c.receive(body, limit)
	if err != nil {
		return err
	}
	defer func() { _ = s.file.Close() }() // The temporary file is discarded even if Close fails.
	if s.advance.Size == 0 {
		return nil
	}
	done, err := c.store.StartPart(c.req.StreamContext(), c.req.Budget(), s.file.Size, false)
	if err != nil {
		return err
	}
	defer done()
	s.advance.Data = make([]byte, s.file.Size)
	if _, err := s.file.ReadAt(s.advance.Data, 0); err != nil {
		return fmt.Errorf("read spooled file: %w", err)
	}
	return c.advance(&s.advance)
}

// finish attaches the file of an upload whose bytes are all stored.
func (c *call) finish() error {
	owner, err := c.attach()
	if err == nil {
		c.events.WithLabelValues(eventFinished).Inc()
		c.upload.Entity = owner
		return nil
	}
	// The write may have succeeded after a timeout, or an earlier request may have been faster.
	stored, readErr := c.current()
	if readErr != nil {
		return err
	}
	if !stored.IsFinished() {
		return c.reject(err)
	}
	c.upload = stored
	return nil
}

// attach authorizes and performs the write of an upload, and returns the UUID of its entity.
func (c *call) attach() (owner entity.ID, err error) {
	meta, err := parseMetadata(c.upload.Metadata)
	if err != nil {
		return owner, err
	}
	// The caller's permissions may have changed since the request started.
	c.req.ResetDeadline()
	c.req.Access, err = c.directory.Access(c.req.Context(), c.req.Principal, &c.req.App.Application, c.req.App.Number)
	if err != nil {
		return owner, err
	}
	err = c.entities.WriteFile(c.req, c.pathCollection(), meta.entity, func(write *entities.Call) error {
		file, err := c.completeFile(&meta)
		if err != nil {
			return err
		}
		owner, err = c.files.Finish(write, file)
		return err
	})
	return owner, err
}

// completeFile makes the stored bytes readable as a file, and describes that file.
func (c *call) completeFile(meta *metadata) (*assets.ResumedFile, error) {
	if c.upload.Object != "" {
		if err := c.completeObject(); err != nil {
			return nil, err
		}
	}
	sum, err := c.checksum()
	if err != nil {
		return nil, err
	}
	file := &assets.ResumedFile{
		ID: c.id, Checksum: hex.EncodeToString(sum.Sum(nil)), Name: meta.fileName, Type: meta.fileType, Properties: meta.properties,
	}
	// This read also makes sure that the local replica has all chunks.
	err = c.read(func(v *storage.View) (err error) {
		file.Blob, _, err = tables.Blobs.In(c.req.App.Number).Get(v, c.id)
		return err
	})
	if err != nil {
		return nil, err
	}
	if file.Blob.State != entity.BlobUploading {
		return nil, errNotFound()
	}
	return file, nil
}
