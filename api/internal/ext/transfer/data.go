package transfer

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// Data stores and retrieves the files attached to entities.
type Data interface {
	// Open returns a reader for size bytes of a blob, starting at offset.
	Open(ctx context.Context, app entity.AppID, id entity.ID, b *entity.Blob, offset, size int64) (io.ReadCloser, error)
	// Send responds to req with the contents of a blob that is not attached to an entity. It
	// supports range requests.
	Send(req *wire.Request, app entity.AppID, id entity.ID, b *entity.Blob, mediaType string, modified time.Time) (*wire.Response, error)
	// Remote reports whether new files are written to an object store.
	Remote() bool
	// PutObject writes a blob to the object store without attaching it to an entity.
	PutObject(ctx context.Context, b *fairshare.ResourceBudget, app entity.AppID, object string, id entity.ID, body io.Reader, size int64) error
	// FileBytes returns the maximum size of a file attached to an entity, in bytes.
	FileBytes() int64
}

// stagingTTL is the time after which the staged chunks of an incomplete file are deleted.
const stagingTTL = 24 * time.Hour

// hasData returns a callback that reports whether an entity already has an attached file that the
// import must keep. The callback does not treat a missing entity as an error, because the import
// command reports that error when it is applied.
func (h *Handlers) hasData(ctx context.Context, app entity.AppID, replace bool) func(*transfer.Data) (bool, error) {
	return func(d *transfer.Data) (has bool, err error) {
		typ, err := schema.Of(d.Collection)
		if err != nil {
			return false, nil //nolint:nilerr // the command reports the error
		}
		err = h.read(ctx, app, func(v *storage.View) error {
			c, known, err := storage.ReadCollectionID(v, app, typ.Collection)
			if err != nil || !known {
				return err
			}
			e, found, err := storage.ReadEntityByID(v, app, c, d.ID)
			has = found && !e.Blob.IsZero() && (e.Blob == d.Blob || !replace)
			return err
		})
		return has, err
	}
}

// keepsSettings returns a callback that reports whether the import must leave the application's
// settings unchanged. Settings are preserved if the application already has entities, unless
// replace is true.
func (h *Handlers) keepsSettings(ctx context.Context, app entity.AppID, replace bool) func() (keeps, owned bool, err error) {
	return func() (keeps, owned bool, err error) {
		err = h.read(ctx, app, func(v *storage.View) error {
			defaults, _, err := tables.CollectionDefaults.In(app).Get(v)
			if err != nil {
				return err
			}
			all, err := storage.Collections(v, app)
			used := func(c storage.Collection) bool { return c.Count > 0 && c.Name != schema.Role.Type().Collection }
			keeps, owned = !replace && slices.ContainsFunc(all, used), !defaults.IsZero()
			return err
		})
		return keeps, owned, err
	}
}

// installCallbacks sets the functions in o through which an import reads and updates the
// application's state.
func (h *Handlers) installCallbacks(ctx context.Context, app App, o *options) {
	authApp := auth.Application{ID: app.ID}
	o.hasData = h.hasData(ctx, app.Number, o.replace)
	o.keepsSettings = func() (keeps, owned bool, err error) {
		keeps, owned, err = h.keepsSettings(ctx, app.Number, o.replace)()
		if err != nil || keeps || o.replace {
			return keeps, owned, err
		}
		keeps, err = o.isRepeated()
		return keeps, owned, err
	}
	o.applySettings = func(a *transfer.Application, warn func(string)) error {
		return h.apps.Carry(ctx, app.ID, a, o.export != nil, warn)
	}
	o.adoptMigrations = func() error { return nil }
	o.target = &restoreTarget{ctx: ctx, handlers: h, app: app}
	o.checkRules = func(rules *entity.RowRules) error { return h.dir.CheckGroupRules(ctx, authApp, app.Number, rules) }
	o.checkSchema = func(t *schema.Type, text json.RawMessage) (*string, error) {
		return h.schemas.ParseSchema(ctx, t, text)
	}
	o.isModeled = func() (modeled bool, err error) {
		err = h.read(ctx, app.Number, func(v *storage.View) error {
			a, _, err := tables.AppModel.In(app.Number).Get(v)
			modeled = a.Revision > 0
			return err
		})
		return modeled, err
	}
	o.closeRoles = func() error { return h.dir.RestrictRoles(cluster.KeepRevision(ctx), authApp, app.Number) }
	o.isOpenByDefault = func() (bool, error) {
		found, err := h.dir.ApplicationByID(ctx, app.ID)
		if err != nil {
			return false, err
		}
		return h.dir.IsOpenByDefault(ctx, &found.Application)
	}
	o.checkGrant = func(role string, permissions []string) error {
		return h.dir.CheckRole(ctx, authApp, app.Number, role, permissions)
	}
}

// minChunkBytes is the minimum chunk size of a file with more than two chunks. Each chunk needs a
// key, which the storage quota does not count.
const minChunkBytes = 4 << 10

// importChunk processes one chunk of an imported file. It returns the command that the caller must
// propose next, or nil if there is none. It is idempotent. Uploads to the object store use
// uploadCtx instead of ctx.
func (h *Handlers) importChunk(ctx, uploadCtx context.Context, app App, d *transfer.Data, o *options) (*command.ImportData, error) {
	typ, err := supportedType(d.Collection, o.renames)
	if err != nil {
		return nil, err
	}
	if d.Chunk < minChunkBytes && d.Size > 2*d.Chunk {
		return nil, fault.New(fault.IllegalArgument, "chunks of the file of entity %s must have at least %d bytes (got %d)", d.ID, minChunkBytes, d.Chunk)
	}
	if limit := h.data.FileBytes(); d.Size > uint64(limit) { // #nosec G115 -- not negative
		return nil, fault.New(fault.RequestTooLarge, "file of entity %s is too large: %d bytes (maximum %d); raise the server's --max-asset-mb", d.ID, d.Size, limit)
	}
	op := &command.ImportData{
		Owner: command.Ref{Collection: typ.Collection, Target: command.Target{ID: d.ID}}, Blob: d.Blob, Metadata: metadataOf(d, o.now),
		Size: d.Size, Chunk: d.Chunk, Number: uint32(d.Offset / d.Chunk), // #nosec G115 -- at most entity.MaxBlobChunks
		Expires: o.now + stagingTTL.Milliseconds(), Replace: o.replace,
	}
	if !h.data.Remote() {
		op.Bytes = d.Bytes
		return op, nil
	}
	op.Object = true
	if d.Offset == 0 && d.Last() {
		return op, h.putObject(ctx, uploadCtx, app, d, bytes.NewReader(d.Bytes))
	}
	op.Staged = entity.HashID([]byte("staged"), d.Blob[:])
	whole, err := h.stage(ctx, app.Number, d, op)
	if err != nil {
		return nil, err
	}
	if !d.Last() {
		return nil, nil
	}
	return op, h.putObject(ctx, uploadCtx, app, d, &stagedReader{ctx: uploadCtx, handlers: h, app: app.Number, id: op.Staged, blob: whole})
}

// stage stores a chunk in the cluster, where it is kept until the rest of the file arrives. For the
// last chunk, stage returns the complete blob.
func (h *Handlers) stage(ctx context.Context, app entity.AppID, d *transfer.Data, op *command.ImportData) (b entity.Blob, err error) {
	if d.Offset == 0 {
		_, err = h.do(ctx, app, command.BeginBlob{Blob: op.Staged, Size: d.Size, Chunk: d.Chunk, Expires: op.Expires})
		// Ignore a conflict, which means that an earlier, interrupted import already created the
		// blob.
		if err != nil && !fault.Is(err, fault.Conflict) {
			return b, err
		}
	}
	if _, err = h.do(ctx, app, command.PutChunk{Blob: op.Staged, Number: op.Number, Data: d.Bytes}); err != nil {
		return b, err
	}
	if !d.Last() {
		return b, nil
	}
	err = h.read(ctx, app, func(v *storage.View) error {
		var found bool
		b, found, err = tables.Blobs.In(app).Get(v, op.Staged)
		if err != nil {
			return err
		}
		if !found || b.Written != b.Chunks() || b.Size != d.Size {
			return fault.New(fault.EntityNotFound, "chunks of file %s are missing or have expired; run the import again", d.Blob)
		}
		return nil
	})
	return b, err
}

// putObject writes a blob to the object store, provided that no entity already uses its ID.
func (h *Handlers) putObject(ctx, uploadCtx context.Context, app App, d *transfer.Data, body io.Reader) error {
	err := h.read(ctx, app.Number, func(v *storage.View) error {
		b, found, err := tables.Blobs.In(app.Number).Get(v, d.Blob)
		if err != nil {
			return err
		}
		if found && (b.State != entity.BlobOpen || b.Object == "") {
			return fault.New(fault.Conflict, "file %s is attached to another entity or is being deleted", d.Blob)
		}
		return nil
	})
	if err != nil {
		return err
	}
	err = h.data.PutObject(uploadCtx, fairshare.BudgetOf(ctx), app.Number, app.ID.String(), d.Blob, body, int64(d.Size)) // #nosec G115 -- at most FileBytes
	// Report an upload failure as a transient error, so that the upload is retried and the input
	// line is not rejected as invalid.
	if err != nil {
		err = fault.Wrap(err, fault.Overloaded, "failed to write file of %d bytes to the object store; retry later", d.Size)
	}
	return err
}

// stagedReader reads a staged blob. Each read opens a new storage view so that it sees all staged
// chunks.
type stagedReader struct {
	ctx      context.Context // stored because io.Reader takes no context
	handlers *Handlers
	app      entity.AppID
	id       entity.ID
	blob     entity.Blob
	at       uint64
}

// Read implements io.Reader.
func (s *stagedReader) Read(p []byte) (n int, err error) {
	if s.at >= s.blob.Size {
		return 0, io.EOF
	}
	err = s.handlers.read(s.ctx, s.app, func(v *storage.View) error {
		var found bool
		n, found, err = v.CopyChunk(p, s.app, s.id, uint32(s.at/s.blob.Chunk), int(s.at%s.blob.Chunk)) // #nosec G115 -- at most entity.MaxBlobChunks
		if err != nil {
			return err
		}
		if (!found || n == 0) && len(p) > 0 {
			return fault.New(fault.EntityNotFound, "staged file %s no longer exists", s.id)
		}
		return nil
	})
	s.at += uint64(n) // #nosec G115 -- not negative
	return n, err
}

// maxMetadataString is the maximum length of a string in file metadata, in bytes.
const maxMetadataString = 255

// metadataOf returns the metadata for an imported file. The metadata is later sent in response
// headers, so only values that are valid in a header are copied.
func metadataOf(d *transfer.Data, now int64) []byte {
	var m struct {
		Type     string `json:"content-type"`
		Charset  string `json:"charset"`
		Modified int64  `json:"last-modified"`
		ETag     string `json:"etag"`
		Checksum string `json:"checksum"`
		Name     string `json:"filename"`
		Error    string `json:"error"`
		Width    int64  `json:"width"`
		Height   int64  `json:"height"`
	}
	_ = json.Unmarshal(d.Metadata, &m) // Malformed fields are ignored.
	if m.Modified <= 0 || m.Modified > now+clockMargin {
		m.Modified = now
	}
	var b jsontext.Builder
	member := func(name, text string) {
		if text != "" && len(text) <= maxMetadataString && printable(text) {
			b.Name(name).Text(text)
		}
	}
	fileType := assets.ParseContentType(m.Type, m.Charset)
	member("content-type", fileType.MediaType)
	member("charset", fileType.Charset)
	b.Name("content-length").Uint(d.Size)
	b.Name("last-modified").Int(m.Modified)
	member("etag", m.ETag)
	member("checksum", m.Checksum)
	if name := document.CleanFileName(m.Name); name != "" { // A download encodes the name for its header.
		b.Name("filename").Text(name)
	}
	dimensions := imageinfo.Size{Width: m.Width, Height: m.Height}
	if dimensions.IsValid() {
		b.Name("width").Int(m.Width)
		b.Name("height").Int(m.Height)
	}
	member("error", m.Error)
	return b.Finish()
}

func printable(text string) bool {
	for i := range len(text) {
		if text[i] < ' ' || text[i] > '~' {
			return false
		}
	}
	return true
}
