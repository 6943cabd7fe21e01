package assets

import (
	"cmp"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Files handles uploads, downloads, URLs and thumbnails of the files attached to entities. It
// implements entities.Blobs, and is safe for concurrent use.
type Files struct {
	store      *Store
	thumbnails Thumbnailer // nil without the extension
	keys       auth.SigningKeys
	redirects  bool

	redirected   prometheus.Counter
	signedURLs   prometheus.Counter
	rejectedURLs *prometheus.CounterVec
}

// FilesConfig holds the settings and dependencies of [Files].
type FilesConfig struct {
	Keys     auth.SigningKeys      // keys for file URLs; must be the same on all nodes
	Redirect bool                  // whether audio and video are downloaded from the object store
	Metrics  prometheus.Registerer // may be nil
}

// NewFiles returns a Files that is backed by store.
func NewFiles(store *Store, cfg FilesConfig) *Files {
	f := &Files{
		store: store, keys: cfg.Keys, redirects: cfg.Redirect,
		redirected:   metrics.Counter(cfg.Metrics, "trellis_downloads_redirected_total", "Total number of downloads that were redirected to the object store."),
		signedURLs:   metrics.Counter(cfg.Metrics, "trellis_file_urls_signed_total", "Total number of signed file URLs issued."),
		rejectedURLs: metrics.CounterVec(cfg.Metrics, "trellis_file_urls_rejected_total", "Total number of requests with a signed file URL that were rejected, by reason: invalid or expired.", "reason"),
	}
	f.rejectedURLs.WithLabelValues("invalid")
	f.rejectedURLs.WithLabelValues("expired")
	return f
}

// call is a request that uploads, downloads or removes the file of an entity.
type call struct {
	*entities.Call
	store *Store
}

// Wanted implements entities.Blobs.
func (*Files) Wanted(accept string) (data, entity bool) {
	if !WantsData(accept) {
		return false, true
	}
	return true, acceptsEntity(accept)
}

// Find implements entities.Blobs.
func (f *Files) Find(c *entities.Call, v *storage.View, e *visible.Entity) (func() (*wire.Response, error), error) {
	if c.Req.Query("thumb") != "" {
		return nil, fault.New(fault.IllegalArgument, "parameter \"thumb\" requires a file URL; append /%s to the path of the entity", entities.FileWord)
	}
	h, err := findFile(v, c.Req, e.Content())
	return func() (*wire.Response, error) { return f.store.send(c.Req, c.Req.App.Number, &h) }, err
}

// storedFile describes the file attached to an entity: its blob, its metadata and the options of
// the response that contains it.
type storedFile struct {
	id        entity.ID
	blob      entity.Blob
	mediaType string // value of the Content-Type header
	etag      string
	checksum  string    // may be empty for an imported file
	modified  time.Time // zero if only the entity tag identifies the version
	name      string    // original file name; may be empty
	// byName is true if the URL lacks the entity's UUID. It may then have selected another entity's
	// file of the same date before.
	byName bool

	attachment bool // whether browsers save the file instead of displaying it
	// cacheControl is the Cache-Control header of a file URL. It is empty for other downloads, which
	// depend on the Accept header.
	cacheControl string
	public       bool          // whether cacheControl lets shared caches store the response
	lifetime     time.Duration // how long the authorization of a file URL may be reused
}

// metadata describes the file attached to an entity. Older entities store these fields as top-level
// properties instead of in a nested object.
type metadata struct {
	Type     string `json:"content-type"`
	Charset  string `json:"charset"`
	Modified int64  `json:"last-modified"`
	ETag     string `json:"etag"`
	Checksum string `json:"checksum"`
	Name     string `json:"filename"`
}

func errNoFile(e *entity.Entity) error {
	return fault.New(fault.EntityNotFound, "entity %s has no attached file", e.ID)
}

// findFile returns the file attached to an entity. It returns an EntityNotFound error if the entity
// has no file.
func findFile(v *storage.View, req *wire.Request, e *entity.Entity) (h storedFile, err error) {
	if e.Blob.IsZero() {
		return h, errNoFile(e)
	}
	var found bool
	h.blob, found, err = tables.Blobs.In(req.App.Number).Get(v, e.Blob)
	if err != nil {
		return h, err
	}
	if !found {
		return h, errNoFile(e)
	}
	var m metadata
	withMetadata := e.JSON
	for member := range jsontext.Members(e.JSON) {
		if casefold.Equal(member.Name(), command.FileMetadata) {
			withMetadata = member.Value
		}
	}
	_ = json.Unmarshal(withMetadata, &m) // Malformed fields are ignored.
	h.id = e.Blob
	h.byName = !slices.ContainsFunc(req.Segments(), func(segment string) bool {
		id, isID := entity.ParseID(segment)
		return isID && id == e.ID
	})
	// Earlier releases stored JavaScript types, and imported types with parameters.
	h.mediaType = cmp.Or(ParseContentType(m.Type, m.Charset).String(), unknownType)
	h.etag = m.ETag
	h.checksum = m.Checksum
	h.modified = time.UnixMilli(m.Modified)
	h.name = document.CleanFileName(m.Name)
	if m.Modified == 0 {
		h.modified = time.UnixMilli(e.Modified)
	}
	return h, nil
}

// Send responds to req with a blob that is not attached to an entity. It honors the request's
// conditional and Range headers.
func (s *Store) Send(req *wire.Request, app entity.AppID, id entity.ID, b *entity.Blob, mediaType string, modified time.Time) (*wire.Response, error) {
	return s.send(req, app, &storedFile{id: id, blob: *b, mediaType: mediaType, etag: `"` + id.String() + `"`, modified: modified})
}

// send responds to req with a stored file. It honors the request's conditional and Range headers.
func (s *Store) send(req *wire.Request, app entity.AppID, h *storedFile) (*wire.Response, error) {
	if h.isCachedBy(req) {
		return withMetadata(wire.Raw(304, "", nil), h), nil
	}
	size := int64(h.blob.Size) // #nosec G115 -- at most entity.MaxBlobChunk × entity.MaxBlobChunks
	return h.respond(req, size, func(status int, part Range) (*wire.Response, error) {
		body, err := s.Open(req.DownloadContext(), app, h.id, &h.blob, part.Offset, part.Size)
		if err != nil {
			return nil, err
		}
		return wire.Download(status, h.mediaType, body, part.Size), nil
	})
}

// isCachedBy reports whether the conditional headers of req show that the client has the file.
func (h *storedFile) isCachedBy(req *wire.Request) bool {
	return NotModified(req.Header("If-None-Match"), req.Header("If-Modified-Since"), h.etag, h.validDate())
}

// validDate returns the time that identifies this version of the file, or zero if none does.
func (h *storedFile) validDate() time.Time {
	if h.byName {
		return time.Time{}
	}
	return h.modified
}

// respond builds the response for the range that req selects from content of the given size. The
// open function returns a response with the bytes of that range.
func (h *storedFile) respond(req *wire.Request, size int64, open func(status int, part Range) (*wire.Response, error)) (*wire.Response, error) {
	part := Range{Size: size}
	whole := true
	ok := true
	if !req.Head() && IfRangeMatches(req.Header("If-Range"), h.etag, h.validDate()) {
		part, whole, ok = ParseRange(req.Header("Range"), size)
	}
	if !ok {
		body := wire.ErrorBody(fault.New(fault.IllegalArgument, "requested range is outside the file (size %d bytes)", size))
		// The error must not be cached or saved as the file.
		failed := storedFile{mediaType: h.mediaType, etag: h.etag, modified: h.modified, cacheControl: "no-store"}
		return withMetadata(wire.Raw(416, "application/json", body), &failed).Header("Content-Range", "bytes */"+strconv.FormatInt(size, 10)), nil
	}
	status := 200
	if !whole {
		status = 206
	}
	resp, err := open(status, part)
	if err != nil {
		return nil, err
	}
	if !whole {
		resp.Header("Content-Range", "bytes "+strconv.FormatInt(part.Offset, 10)+"-"+strconv.FormatInt(part.Offset+part.Size-1, 10)+"/"+strconv.FormatInt(size, 10))
	}
	return withMetadata(resp, h), nil
}

// withMetadata adds a file's metadata headers to a response. It also sets "Content-Security-Policy:
// sandbox", so that an uploaded HTML page does not run under the API's origin, where it could
// impersonate the portal. PDFs are not sandboxed, because browsers would not display them, and
// scripts in a PDF cannot access the enclosing page.
func withMetadata(resp *wire.Response, h *storedFile) *wire.Response {
	if h.etag != "" {
		resp.Header("ETag", h.etag)
	}
	if h.mediaType != "application/pdf" {
		resp.Header("Content-Security-Policy", "sandbox")
	}
	if h.name != "" || h.attachment {
		resp.Header("Content-Disposition", contentDisposition(h.attachment, h.name)).Header("Access-Control-Expose-Headers", "Content-Disposition")
	}
	if !h.modified.IsZero() {
		// A replacement can have a future time, which the next file of the entity might also get.
		date := time.UnixMilli(min(h.modified.UnixMilli(), time.Now().UnixMilli()))
		resp.Header("Last-Modified", date.UTC().Format(http.TimeFormat))
	}
	resp.Header("Accept-Ranges", "bytes")
	if h.public {
		resp.Public()
	}
	if h.cacheControl != "" {
		return resp.Header("Cache-Control", h.cacheControl)
	}
	return resp.Header("Vary", "Accept")
}
