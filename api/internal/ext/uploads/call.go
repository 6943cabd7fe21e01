package uploads

import (
	"crypto/sha256"
	"fmt"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxEchoedMetadata is the size, in bytes, of the largest metadata that a response repeats. Proxies
// reject a response with large headers; the default limit of nginx is 4 KiB.
const maxEchoedMetadata = 2 << 10

// call is a request for a resumable upload.
type call struct {
	*handlers
	req  *wire.Request
	data *entities.Call // reads and proposes on behalf of req

	id     entity.ID
	upload entity.Upload // record of the upload, as this request has last read or changed it

	anyCaller bool // whether the upload may belong to another caller
}

// handler returns a route's handler, which checks the protocol and then calls serve.
func (h *handlers) handler(serve func(*call) (*wire.Response, error)) route.Handler {
	return func(rc *route.Call) (*wire.Response, error) {
		if err := checkProtocol(rc.Req); err != nil {
			return nil, err
		}
		return serve(&call{handlers: h, req: rc.Req, data: h.entities.NewCall(rc.Req)})
	}
}

// pathCollection returns the collection as the request's path spells it.
func (c *call) pathCollection() string { return c.req.Segments()[0] }

// propose proposes a command with a new deadline. No rules apply to it.
func (c *call) propose(op command.Op) error {
	return assets.RetryWhileOverloaded(c.req.StreamContext(), func() error {
		c.req.ResetDeadline()
		_, err := c.data.ProposeInternal(op, entities.Step{})
		return err
	})
}

// read calls f with a linearizable view and a new deadline.
func (c *call) read(f func(*storage.View) error) error {
	c.req.ResetDeadline()
	return c.data.ReadLatest(func(v *storage.View) error { return f(v.Transient()) })
}

// current returns the stored record of the upload. It returns an EntityNotFound error unless the
// upload belongs to the caller and has not expired.
func (c *call) current() (u entity.Upload, err error) {
	var found bool
	err = c.read(func(v *storage.View) (err error) {
		u, found, err = tables.Uploads.In(c.req.App.Number).Get(v, c.id)
		return err
	})
	if err != nil {
		return u, err
	}
	isAllowed := c.anyCaller || u.Caller == c.req.Principal.Identity().Key()
	exists := found && !u.Removed && u.Expires > time.Now().UnixMilli() && !c.isOfOtherCluster(&u)
	if !exists || !isAllowed {
		return entity.Upload{}, errNotFound()
	}
	return u, nil
}

func errNotFound() error {
	return fault.New(fault.EntityNotFound, "upload does not exist, has expired, was rejected or belongs to another caller; create a new upload")
}

// load reads the upload that the path names.
func (c *call) load() error {
	c.req.IgnoreIdempotencyKey() // The offset already makes a request safe to repeat.
	id, ok := entity.ParseID(c.req.Segments()[2])
	if !ok {
		return errNotFound()
	}
	c.id = id
	u, err := c.current()
	if err != nil {
		return err
	}
	collection, err := c.entities.CollectionNamed(c.req, c.pathCollection())
	if err != nil {
		return err
	}
	if collection != u.Collection {
		return errNotFound()
	}
	c.upload = u
	return nil
}

// offset returns the offset that clients see. It stays below the length until the file is attached,
// because clients treat equality as success.
func (c *call) offset() uint64 {
	u := &c.upload
	if u.IsFinished() || u.Offset < u.Length || u.Length == 0 {
		return u.Offset
	}
	return u.Length - 1
}

// respond returns a response that describes the progress of the upload.
func (c *call) respond(status int) *wire.Response {
	resp := wire.Raw(status, "", nil)
	resp.Header(wire.OffsetHeader, strconv.FormatUint(c.offset(), 10))
	resp.Header(expiresHeader, time.UnixMilli(c.upload.Expires).UTC().Format(http.TimeFormat))
	if c.upload.IsFinished() {
		resp.Header(entityHeader, c.upload.Entity.String())
	}
	return resp
}

// create handles POST /{collection}/_uploads.
func (c *call) create() (*wire.Response, error) {
	op, err := c.createCommand()
	if err != nil {
		return nil, err
	}
	if err := c.propose(op); err != nil {
		return nil, err
	}
	c.req.IgnoreIdempotencyKey() // The key has determined the upload, which is finished only once.
	c.events.WithLabelValues(eventCreated).Inc()
	c.id = op.ID
	c.upload, err = c.current() // A retry can find an upload that has made progress.
	if err != nil {
		return nil, err
	}
	if op.Length == 0 && !c.upload.IsFinished() {
		if err := c.finishEmpty(); err != nil {
			return nil, err
		}
	}
	app := c.req.App
	path := url.URL{Path: "/" + app.String() + "/" + c.pathCollection() + "/" + wire.UploadsWord + "/" + c.id.String()}
	return c.respond(http.StatusCreated).Header("Location", c.req.BaseURL()+path.EscapedPath()), nil
}

// createCommand validates and authorizes the creation of an upload.
func (c *call) createCommand() (op command.CreateUpload, err error) {
	if err := checkNoData(c.req); err != nil {
		return op, err
	}
	op.Metadata = c.req.Header(metadataHeader)
	digest := sha256.Sum256(fmt.Appendf(nil, "%q %q", c.req.Header(lengthHeader), op.Metadata))
	c.req.SetDigest(digest[:])
	op.Length, err = byteCount(c.req, lengthHeader)
	if err != nil {
		return op, err
	}
	meta, err := parseMetadata(op.Metadata)
	if err != nil {
		return op, err
	}
	err = c.entities.WriteFile(c.req, c.pathCollection(), meta.entity, func(write *entities.Call) error {
		op.Collection = write.Type.Rules().Collection
		if err := assets.CheckProperties(c.req, meta.properties); err != nil {
			return err
		}
		return checkNoSecrets(write.Type, meta.properties)
	})
	if err != nil {
		return op, err
	}
	if err := c.checkLimits(op.Length); err != nil {
		return op, err
	}
	op.ID, err = c.req.NewID()
	if err != nil {
		return op, err
	}
	if err := c.tryWrite(&op, &meta); err != nil {
		return op, err
	}
	op.Caller = c.req.Principal.Identity().Key()
	op.Client = clientOf(op.Caller, c.req.Address())
	if user, ok := c.req.User(); ok { // Deleting the user must find its uploads.
		op.Client = entity.UserClient(user)
	}
	by := entities.CallerOf(c.req)
	op.AsGuest = by.SubjectToRules && (by.User.IsZero() || c.req.Principal.AnonymousUser)
	op.User = by.User
	if op.Caller.IsZero() {
		op.User = op.Client // The unfinished uploads of an address have the quota of one user.
	}
	op.Expires = time.Now().Add(c.cfg.Lifetime).UnixMilli()
	op.Chunk = uint64(assets.ChunkSize(int64(op.Length))) // #nosec G115 -- at most the maximum size of a file
	if c.store.Remote() && op.Length > 0 {
		op.Object = c.objectName(op.ID)
	}
	return op, nil
}

// tryWrite returns the rejection that the write of a new upload would get, so that the upload does
// not store bytes that it can never attach.
func (c *call) tryWrite(op *command.CreateUpload, meta *metadata) error {
	// The creation of an empty upload performs the write itself.
	if op.Length == 0 || !protocol.UploadTrials.In(c.node.Protocol()) {
		return nil
	}
	// A retry must not be rejected because of the entity that its upload has already created.
	var isRetry bool
	err := c.read(func(v *storage.View) (err error) {
		isRetry, err = tables.Uploads.In(c.req.App.Number).Has(v, op.ID)
		return err
	})
	if err != nil || isRetry {
		return err
	}
	audit := c.req.Audit
	defer func() { c.req.Audit = audit }() // A trial changes nothing.
	return c.req.WithoutIdempotencyKey(func() error {
		return c.entities.WriteFile(c.req, c.pathCollection(), meta.entity, func(write *entities.Call) error {
			return c.files.Try(write, int64(op.Length), meta.fileName, meta.properties) // #nosec G115 -- at most the maximum size of a file
		})
	})
}

// checkNoSecrets rejects properties that must not be stored in plain text, as the metadata of an
// upload is.
func checkNoSecrets(t *schema.Type, properties []byte) error {
	for m := range jsontext.Members(properties) {
		if name := m.Name(); t.Secret(name) || casefold.Contains(t.Sealed, name) {
			return fault.New(fault.IllegalArgument, "property %q must not be set in a resumable upload, because it is a credential; upload a form, or write the entity first", name)
		}
	}
	return nil
}

// checkLimits rejects a file that is too large for this node, or for which it has no disk space.
func (c *call) checkLimits(length uint64) error {
	if length > uint64(c.store.FileBytes()) { // #nosec G115 -- not negative
		return c.store.Spool().TooLargeError()
	}
	return c.store.CheckSpace()
}

// clientOf returns the [entity.Upload.Client] of a caller who is not an application user. Guests
// are told apart by their address, or by their /64 network for IPv6.
func clientOf(caller entity.ID, address netip.Addr) entity.ID {
	if !caller.IsZero() {
		return caller
	}
	network := address.Unmap().AsSlice()
	return entity.HashID(network[:min(len(network), 8)])
}

// finishEmpty attaches an empty file. It deletes the upload after a rejection, because the client
// does not learn its URL.
func (c *call) finishEmpty() error {
	err := c.finish()
	if fault.ClientError(err) != nil {
		_ = c.propose(command.DeleteUpload{ID: c.id}) // After a failure, the upload expires later.
	}
	return err
}

// status handles HEAD /{collection}/_uploads/{upload}.
func (c *call) status() (*wire.Response, error) {
	if err := c.load(); err != nil {
		return nil, err
	}
	if !c.upload.IsFinished() {
		if err := c.active.await(c.req, c.id); err != nil {
			return nil, err
		}
		if err := c.load(); err != nil {
			return nil, err
		}
	}
	resp := c.respond(http.StatusOK).Header(lengthHeader, strconv.FormatUint(c.upload.Length, 10))
	if m := c.upload.Metadata; m != "" && len(m) <= maxEchoedMetadata {
		resp.Header(metadataHeader, m)
	}
	return resp, nil
}

// terminate handles DELETE /{collection}/_uploads/{upload}.
func (c *call) terminate() (*wire.Response, error) {
	c.anyCaller = c.req.Access.Everything()
	if err := c.load(); err != nil {
		return nil, err
	}
	if err := c.propose(command.DeleteUpload{ID: c.id}); err != nil {
		return nil, err
	}
	c.active.interrupt(c.req, c.id)
	c.events.WithLabelValues(eventTerminated).Inc()
	return wire.Raw(http.StatusNoContent, "", nil), nil
}
