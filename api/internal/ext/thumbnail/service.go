package thumbnail

import (
	"context"
	"errors"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/imageinfo"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config limits the disk space and the memory that a node uses for thumbnails.
type Config struct {
	CacheBytes  int64 `key:"thumbnail-cache-mb" unit:"MiB" default:"4096" range:"0,1048576" help:"maximum disk space for cached thumbnails in the data directory, in MiB; 0 selects the default"`
	MemoryBytes int   `key:"thumbnail-memory-mb" unit:"MiB" range:"32,16384" help:"limits the images that can have thumbnails, in MiB: a file can use 1/8 of it and decoding 3/8, within the memory of one request; 0 derives the size from the available memory"`
	// SweepInterval is the interval at which the thumbnails of deleted files are removed.
	SweepInterval time.Duration
}

// DefaultConfig returns limits that are sufficient for photos of 48 megapixels.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{MemoryBytes: 512 << 20, SweepInterval: time.Hour})
}

const (
	// photoExpansion is the typical ratio of the memory for decoding a photo to the size of its file.
	photoExpansion = 10
	// maxRenderTime limits a started rendering. It is far longer than the request timeout, because
	// the client's retry would repeat any work that was discarded.
	maxRenderTime = 5 * time.Minute
)

var errUnderestimated = errors.New("image needs more memory than was admitted")

func errTooLarge(purpose string, needed, limit int64) error {
	return fault.New(fault.IllegalArgument, "image is too large for a thumbnail: %s needs %d MiB of memory, which exceeds the limit of %d MiB", purpose, needed>>20+1, limit>>20)
}

func errThumbnailsBusy() error {
	return fault.New(fault.Overloaded, "too many thumbnails are being created; retry later")
}

// thumbnailer creates and caches thumbnails. It is safe for concurrent use.
type thumbnailer struct {
	cache  *thumbnailCache
	memory int64 // see [Config]
	// queue starts a client's renderings in order of arrival, and only as many as the client has CPU
	// slots. Further ones would take turns with them, so that all would finish late.
	queue *fairshare.Admission

	requests *prometheus.CounterVec
	duration metrics.Timer
}

// Install enables thumbnails in file URLs. It caches them in dir, which nothing else may use.
func Install(h *ext.Host, cfg Config, dir string) {
	cfg = setting.WithDefaults(cfg)
	disk := newDiskCache(dir, cfg.CacheBytes, h.Node.DiskLow, h.Log.With("part", "thumbnails"), h.Metrics)
	h.Files.UseThumbnailer(newThumbnailer(cfg, disk, h.Resources.CPU.PerClient(), h.Metrics))

	ctx, stop := context.WithCancel(context.Background())
	var maintenance sync.WaitGroup
	attached := keepAttached(h.Node)
	maintenance.Go(func() { disk.maintain(ctx, cfg.SweepInterval, attached) })
	h.OnClose(func(context.Context) {
		stop()
		maintenance.Wait()
	})
}

func newThumbnailer(cfg Config, disk *diskCache, slots int, reg prometheus.Registerer) *thumbnailer {
	t := &thumbnailer{
		cache:  newThumbnailCache(disk),
		memory: int64(cfg.MemoryBytes),
		queue:  fairshare.NewAdmission(slots, func() bool { return false }), // Renderings reserve their memory.
		requests: metrics.CounterVec(reg, "trellis_thumbnails_total",
			"Total number of requests for thumbnails, by result: cached, created, rejected (the file is not a supported image or is too large) or failed (for example, because of overload).", "result"),
		duration: metrics.NewTimer(metrics.Durations(reg, "trellis_thumbnails_create_seconds", "Time to decode, scale and encode an image, including waits for a CPU.")),
	}
	for _, result := range []string{"cached", "created", "rejected", "failed"} {
		t.requests.WithLabelValues(result)
	}
	metrics.GaugeFunc(reg, "trellis_thumbnails_waiting", "Number of requests that wait for earlier thumbnails of the same client.", func() int { return t.queue.Stats().Waiting })
	return t
}

// Revision implements [assets.Thumbnailer].
func (*thumbnailer) Revision() string { return Revision }

// Thumbnail implements [assets.Thumbnailer]. It returns a cached thumbnail if there is one.
func (t *thumbnailer) Thumbnail(req *wire.Request, file assets.Original, size entity.ThumbnailSize) (data []byte, mediaType string, err error) {
	ctx, cancel := context.WithTimeout(req.StreamContext(), assets.MaxThumbnailWait)
	defer cancel()
	key := thumbnailKey{
		organization: req.App.Organization, app: req.App.ID, blob: blobRef{app: req.App.Number, id: file.ID},
		modified: file.Modified.UnixMilli(), size: size,
	}
	r := t.newRendering(req, file, size)
	defer r.close()
	image, err := t.cache.get(ctx, key, r)
	if errors.Is(err, errUnderestimated) {
		image, err = t.cache.get(ctx, key, r)
	}
	req.ResetDeadline()
	result := "cached"
	switch {
	case isPermanent(err):
		result = "rejected"
	case err != nil:
		result = "failed"
	case r.created:
		result = "created"
	}
	t.requests.WithLabelValues(result).Inc()
	return image.Data, image.MediaType, err
}

// rendering implements [attempt]. It runs in the request's handler and charges the request's
// budget. Once started, it continues after a disconnection and after the request timeout.
type rendering struct {
	thumbnailer *thumbnailer
	req         *wire.Request
	file        assets.Original
	size        entity.ThumbnailSize

	maxFile, maxDecoding int64 // in bytes
	// decoding is the memory for decoding, in bytes, which is an estimate until the file has been
	// loaded. If the requests of a gallery waited for more with their files in memory, none of them
	// might get it, so they start over instead.
	decoding int64
	memory   fairshare.Reservation

	permit    fairshare.Permit // slot in the queue, which is kept when the rendering starts over
	hasPermit bool
	isParked  bool // whether the request holds a slot in the pool of streams
	created   bool
}

func (t *thumbnailer) newRendering(req *wire.Request, file assets.Original, size entity.ThumbnailSize) *rendering {
	limit := int64(req.Budget().Limit())
	r := &rendering{thumbnailer: t, req: req, file: file, size: size, memory: req.Budget().Reservation(0)}
	r.maxFile = min(t.memory/8, limit/5)
	r.maxDecoding = min(t.memory/8*3, limit/4*3)
	r.decoding = min(2*fixedBytes+photoExpansion*file.Size, r.maxDecoding/2)
	return r
}

func (r *rendering) reserve(bytes int) error {
	r.req.ResetDeadline() // The request may have waited.
	return r.req.Reserve(bytes)
}

func (r *rendering) admit(ctx context.Context) error {
	if !r.hasPermit {
		if err := r.checkFile(); err != nil {
			return err
		}
		if err := r.park(); err != nil {
			return err
		}
		r.hasPermit = r.thumbnailer.queue.Enter(ctx, r.req.Budget().Client(), &r.permit)
		if !r.hasPermit {
			return errThumbnailsBusy()
		}
	}
	select {
	case <-r.req.Abandoned():
		return fault.New(fault.BadRequest, "client disconnected")
	default:
		return r.memory.Admit(ctx, int(r.file.Size+r.decoding))
	}
}

// park exchanges the request's running slot for a stream's slot, as a long poll does, if the client
// can have another one. The request does not take a running slot again, because the requests that
// wait for it in the queue might hold all of them.
func (r *rendering) park() error {
	if r.isParked {
		return nil
	}
	r.isParked = r.req.Streams().Take(r.req.Budget().Client(), 1)
	if !r.isParked {
		return nil
	}
	return r.req.ExtendDeadline(assets.MaxThumbnailWait + maxRenderTime)
}

// close releases the slots that admit and park have taken.
func (r *rendering) close() {
	r.permit.Leave()
	if r.isParked {
		r.req.Streams().Release(r.req.Budget().Client(), 1)
	}
}

func (r *rendering) release() { r.memory.Release() }

// checkFile rejects a file without loading it, first for its format and then for its size. It
// leaves the format of a plausible image to [Inspect], to save a request to the object store.
func (r *rendering) checkFile() error {
	fits := r.file.Size <= r.maxFile
	if fits && strings.HasPrefix(r.file.MediaType, "image/") {
		return nil
	}
	head, err := r.load(min(r.file.Size, imageinfo.SignatureBytes))
	if err != nil {
		return err
	}
	if imageinfo.FormatOf(head) == imageinfo.Unknown {
		return errUnknownFormat()
	}
	if !fits {
		return errTooLarge("its file", r.file.Size, r.maxFile)
	}
	return nil
}

// load reads the first n bytes of the file. It restarts the request timeout, because the request
// may have waited.
func (r *rendering) load(n int64) ([]byte, error) {
	r.req.ResetDeadline()
	return r.file.Load(n)
}

func (r *rendering) create() (image Image, err error) {
	data, err := r.load(r.file.Size)
	if err != nil {
		return Image{}, err
	}
	ctx, cancel := context.WithTimeout(r.req.StreamContext(), maxRenderTime)
	defer cancel()
	budget := r.req.Budget()
	var source *Source
	err = budget.Compute(ctx, len(data), func() (err error) {
		source, err = Inspect(data)
		return err
	})
	if err != nil {
		return Image{}, err
	}
	r.decoding = source.Memory(r.size)
	if r.decoding > r.maxDecoding {
		return Image{}, errTooLarge("decoding", r.decoding, r.maxDecoding)
	}
	needed := int(r.file.Size + r.decoding)
	if !r.memory.TryGrow(needed) {
		return Image{}, errUnderestimated
	}
	r.memory.Shrink(needed)
	r.created = true
	start := time.Now()
	err = budget.Compute(ctx, int(r.decoding), func() (err error) {
		image, err = source.Render(r.size, func() error { return budget.Yield(ctx) })
		return err
	})
	r.thumbnailer.duration.Observe(time.Since(start))
	return image, err
}
