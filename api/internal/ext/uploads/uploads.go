// Package uploads implements resumable uploads with version 1.0 of the tus protocol
// (https://tus.io/protocols/resumable-upload), and its extensions creation, expiration and
// termination.
//
// An upload is a replicated record and a blob, so any node can continue it. Each PATCH takes the
// next writer number, and the state machine rejects the data of earlier writers. The request's body
// is spooled to disk and stored one segment at a time, so a stalled client holds no memory and at
// most one segment of the spool. When all bytes are stored, package assets attaches the file like
// that of an ordinary upload. The creation tries that write, and a final rejection deletes the
// upload. Administrators can list and delete the unfinished uploads. See docs/design/data.md.
package uploads

import (
	"context"
	"io"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/objects"
)

// Config configures resumable uploads. Start from [DefaultConfig].
type Config struct {
	Lifetime time.Duration // time from the creation of an upload to its expiry
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config { return Config{Lifetime: 24 * time.Hour} }

// Objects is the bucket for files. See [objects.Bucket] for the methods.
type Objects interface {
	Put(ctx context.Context, key string, body io.Reader, size int64) error
	Get(ctx context.Context, key string, offset, size int64) (io.ReadCloser, error)
	Stat(ctx context.Context, key string) (objects.Object, error)
	Delete(ctx context.Context, key string) error
	StartUpload(ctx context.Context, key string) (string, error)
	PutPart(ctx context.Context, key, upload string, number int, r io.ReaderAt, size int64) (objects.Part, error)
	CompleteUpload(ctx context.Context, key, upload string, parts []objects.Part) error
}

// handlers serves the routes of resumable uploads. It is safe for concurrent use.
type handlers struct {
	cfg       Config
	node      ext.Cluster
	directory *directory.Directory
	entities  *entities.Handlers
	store     *assets.Store
	files     *assets.Files
	objects   Objects // nil if no object store is configured
	active    activeBodies

	events      *prometheus.CounterVec
	storedBytes prometheus.Counter
}

// The values of the label of trellis_resumable_uploads_total.
const (
	eventCreated    = "created"
	eventFinished   = "finished"
	eventTerminated = "terminated"
	eventRejected   = "rejected"
	eventDiscarded  = "discarded"
)

// Install adds the routes of resumable uploads. bucket is nil if no object store is configured.
func Install(host *ext.Host, cfg Config, bucket Objects) {
	h := &handlers{
		cfg: cfg, node: host.Node, directory: host.Directory, entities: host.Entities, store: host.Assets, files: host.Files, objects: bucket,

		events:      metrics.CounterVec(host.Metrics, "trellis_resumable_uploads_total", "Total number of resumable uploads, by event: created, finished, terminated by the client or an administrator, rejected by the write of their entity, or discarded because the object store has lost their data.", "event"),
		storedBytes: metrics.Counter(host.Metrics, "trellis_resumable_upload_bytes_total", "Total bytes stored for resumable uploads, whether or not they were finished."),
	}
	for _, event := range []string{eventCreated, eventFinished, eventTerminated, eventRejected, eventDiscarded} {
		h.events.WithLabelValues(event)
	}
	host.AddRoutes(h.routes()...)
	host.AddRoutes(h.managementRoutes()...)
}

type versionParams struct {
	Version string `json:"Tus-Resumable" in:"header" example:"1.0.0" doc:"version of the protocol"`
}

type createParams struct {
	versionParams
	Length   int64  `json:"Upload-Length" in:"header" example:"5" doc:"size of the file, in bytes"`
	Metadata string `json:"Upload-Metadata,omitempty" in:"header" doc:"comma-separated pairs of a key and a base64 value; the keys are filename, filetype, properties (a JSON object) and entity (a name or UUID)"`
}

type patchParams struct {
	versionParams
	Offset int64 `json:"Upload-Offset" in:"header" example:"0" doc:"number of bytes that the upload has stored"`
}

func (h *handlers) routes() []route.Route {
	const (
		uploadsPath = entities.CollectionPath + "/" + wire.UploadsWord
		uploadPath  = uploadsPath + "/{upload}"
		callers     = route.CheckedByHandler | route.AllClients
		flags       = route.AppTraffic | route.ReserveExact
	)
	placeholders := map[string]string{"upload": "UUID of the upload"}
	return []route.Route{{
		Pattern: "POST " + uploadsPath, Handle: h.handler((*call).create), Allow: callers, Audit: route.AuditedByHandler, Flags: flags,
		Doc: "Creates a resumable upload of the tus protocol, whose URL is in the header `Location`. Requires the permission to " +
			"`PUT` the entity in the metadata, or otherwise to `POST` to the collection. Fails if that write would be rejected " +
			"with the declared length and properties.",
		Params: createParams{}, Response: route.Content{}, Status: 201,
	}, {
		Pattern: "GET " + uploadPath, Handle: h.handler((*call).status), Allow: callers, Audit: route.NotAudited, Flags: flags,
		Doc: "Returns the progress of the caller's upload in the headers `Upload-Offset` and `Upload-Length`. Clients use `HEAD`, " +
			"which returns 423 for a temporary failure.",
		Placeholders: placeholders, Params: versionParams{}, Response: route.Content{},
	}, {
		Pattern: "PATCH " + uploadPath, Handle: h.handler((*call).patch), Allow: callers, Audit: route.AuditedByHandler, Flags: flags | route.Upload,
		Doc: "Appends bytes to the caller's upload. The last byte attaches the file, and the header `X-Trellis-Entity` then has " +
			"the UUID of its entity. If that write is rejected permanently, the upload is deleted.",
		Placeholders: placeholders, Params: patchParams{}, Request: route.Media(patchType), Response: route.Content{}, Status: 204,
	}, {
		Pattern: "DELETE " + uploadPath, Handle: h.handler((*call).terminate), Allow: callers, Audit: route.NotAudited, Flags: flags,
		Doc:          "Deletes the caller's upload. It never removes a file from an entity.",
		Placeholders: placeholders, Params: versionParams{}, Response: route.Content{}, Status: 204,
	}}
}
