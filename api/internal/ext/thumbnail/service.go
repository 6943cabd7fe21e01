package thumbnail

import (
	"context"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/storage/entity"
)

// Config limits the memory that a node uses for thumbnails.
type Config struct {
	CacheBytes int `key:"thumbnail-cache-mb" unit:"MiB" range:"1,16384" help:"size of the in-memory thumbnail cache, in MiB; 0 derives the size from the available memory"`
	// MemoryBytes limits the memory for creating thumbnails. A quarter holds files, and the rest
	// holds decoded images. One image can use at most half of each part.
	MemoryBytes int `key:"thumbnail-memory-mb" unit:"MiB" range:"32,16384" help:"maximum memory for creating thumbnails, in MiB; decoding one image can use at most 3/8 of it; 0 derives the size from the available memory"`
}

// DefaultConfig returns limits that are sufficient for photos of 48 megapixels.
func DefaultConfig() Config {
	return Config{CacheBytes: 64 << 20, MemoryBytes: 512 << 20}
}

const (
	// maxQueuedThumbnails is the maximum number of requests that wait for memory.
	maxQueuedThumbnails = 2048
	// minFileCharge is the minimum memory that is reserved for a file. It limits the number of
	// thumbnails that one client can have in progress.
	minFileCharge = 4 << 20
)

// memoryQueue grants memory to waiting clients in round-robin order. Thumbnails do not use
// [wire.Request.Reserve], because one decoded photo exceeds a client's share of that pool.
type memoryQueue struct {
	queue  *fairshare.Queue
	maxJob int64 // largest reservation, in bytes
}

// newMemoryQueue returns a queue that grants at most total bytes. A [fairshare.Queue] admits a job
// of any size while a slot is free, so the queue has only half as many slots, plus one that keeps
// it open to other clients while the largest job runs.
func newMemoryQueue(total int) memoryQueue {
	q := fairshare.NewQueue(total/2+1, maxQueuedThumbnails)
	q.SetStrictLimits(total/8, total/4)
	return memoryQueue{q, int64(total / 2)}
}

// reserve blocks until n bytes are granted. It returns an IllegalArgument error if they can never
// be granted, and an Overloaded error if ctx is canceled or too many requests are waiting.
func (m memoryQueue) reserve(ctx context.Context, req *wire.Request, n int64, purpose string) (release func(), err error) {
	if n > m.maxJob {
		return nil, fault.New(fault.IllegalArgument, "image is too large for a thumbnail: %s needs %d MiB of memory, which exceeds the limit of %d MiB", purpose, n>>20+1, m.maxJob>>20)
	}
	client := fairshare.Address(req.Address()).In(uint32(req.App.Number))
	if !m.queue.Enter(ctx, client, int(n)) {
		return nil, errThumbnailsBusy()
	}
	return func() { m.queue.Leave(client, int(n)) }, nil
}

func errThumbnailsBusy() error {
	return fault.New(fault.Overloaded, "too many thumbnails are being created; retry later")
}

// thumbnailer creates and caches thumbnails. It is safe for concurrent use.
type thumbnailer struct {
	cache *thumbnailCache
	// A request reserves from files before it reserves from pixels, so it cannot deadlock.
	files, pixels memoryQueue

	requests *prometheus.CounterVec
	duration metrics.Timer
}

// Install enables thumbnails in file URLs.
func Install(h *ext.Host, cfg Config) { h.Files.UseThumbnailer(newThumbnailer(cfg, h.Metrics)) }

func newThumbnailer(cfg Config, reg prometheus.Registerer) *thumbnailer {
	t := &thumbnailer{
		cache: newThumbnailCache(cfg.CacheBytes),
		files: newMemoryQueue(cfg.MemoryBytes / 4), pixels: newMemoryQueue(cfg.MemoryBytes / 4 * 3),
		requests: metrics.CounterVec(reg, "trellis_thumbnails_total",
			"Total number of requests for thumbnails, by result: cached, created, rejected (the file is not a supported image or is too large) or failed (for example, because of overload).", "result"),
		duration: metrics.NewTimer(metrics.Durations(reg, "trellis_thumbnails_create_seconds", "Time to decode, scale and encode an image, including waits for a CPU.")),
	}
	t.files.queue.Export(reg, "thumbnail_file_bytes", 1)
	t.pixels.queue.Export(reg, "thumbnail_pixel_bytes", 1)
	for _, result := range []string{"cached", "created", "rejected", "failed"} {
		t.requests.WithLabelValues(result)
	}
	metrics.GaugeFunc(reg, "trellis_thumbnails_cache_bytes", "Size of the thumbnail cache, in bytes. It is limited by --thumbnail-cache-mb.", t.cache.finished.Bytes)
	return t
}

// Revision implements [assets.Thumbnailer].
func (*thumbnailer) Revision() string { return Revision }

// Thumbnail implements [assets.Thumbnailer]. It returns a cached thumbnail if there is one.
func (t *thumbnailer) Thumbnail(req *wire.Request, file assets.Original, size entity.ThumbnailSize) (data []byte, mediaType string, err error) {
	ctx, cancel := context.WithTimeout(req.StreamContext(), assets.MaxThumbnailWait)
	defer cancel()
	key := thumbnailKey{app: req.App.ID, blob: file.ID, modified: file.Modified.UnixMilli(), size: size}
	created := false
	admit := func() (func(), error) {
		return t.files.reserve(ctx, req, max(file.Size, minFileCharge), "its file")
	}
	image, err := t.cache.get(ctx, key, admit, func() (Image, error) {
		created = true
		return t.create(ctx, req, file, size)
	})
	result := "cached"
	switch {
	case isPermanent(err):
		result = "rejected"
	case err != nil:
		result = "failed"
	case created:
		result = "created"
	}
	t.requests.WithLabelValues(result).Inc()
	return image.Data, image.MediaType, err
}

// create loads and decodes a file. The caller must have reserved the memory for the file, and ctx
// limits the wait for the remaining memory. Each wait restarts the request's timeout.
func (t *thumbnailer) create(ctx context.Context, req *wire.Request, file assets.Original, size entity.ThumbnailSize) (image Image, err error) {
	req.ResetDeadline()
	data, err := file.Load()
	if err != nil {
		return image, err
	}
	var source *Source
	if err := req.Compute(len(data), func() (err error) { source, err = Inspect(data); return err }); err != nil {
		return image, err
	}
	memory := source.Memory(size)
	release, err := t.pixels.reserve(ctx, req, memory, "decoding")
	if err != nil {
		return image, err
	}
	defer release()
	req.ResetDeadline()
	start := time.Now()
	err = req.Compute(int(memory), func() (err error) { image, err = source.Render(size, req.Yield); return err })
	t.duration.Observe(time.Since(start))
	return image, err
}
