package changes

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/setting"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Cluster is the subset of a node's methods that live queries use.
type Cluster interface {
	cluster.Node
	// StaleView opens a view of the local replica, which may be out of date.
	StaleView(ctx context.Context, app entity.AppID) (*storage.View, time.Duration, error)
	// Version returns a version number that changes whenever an application's principals or
	// permissions change.
	Version(ctx context.Context, app entity.AppID) (entity.Version, error)
	// WaitApplied blocks until Version reflects the log entry at index.
	WaitApplied(ctx context.Context, app entity.AppID, index uint64) error
	// PollCommitIndex keeps the local replica up to date until the returned release function is
	// called.
	PollCommitIndex(ctx context.Context, app entity.AppID) (release func(), err error)
	// Listen registers a function that is called after a watched collection changes.
	Listen(notify func(entity.AppID, entity.CollectionID))
}

// Config configures live queries. All fields are required.
type Config struct {
	// A journal without subscribers also expires after Retention.
	Retention    time.Duration `key:"changes-keep" default:"24h" range:"1m," help:"retention period of the change journal, from which disconnected live query clients resume"`
	JournalBytes uint64        `key:"changes-mb" unit:"MiB" default:"1024" range:"1,1048576" help:"approximate size limit of each application's change journal, in MiB"`

	KeepAliveInterval time.Duration // idle time after which a stream sends a keep-alive event
	// Timeout is the time allowed for a client to read a message. It also limits the time spent
	// confirming that the local replica is up to date.
	Timeout    time.Duration
	MaxRecords int // maximum number of journal records read in one scan
}

// DefaultConfig returns the default configuration for live queries.
func DefaultConfig() Config {
	return setting.WithDefaults(Config{KeepAliveInterval: 15 * time.Second, Timeout: 30 * time.Second, MaxRecords: 10_000})
}

// Parts contains the dependencies of [Handlers].
type Parts struct {
	Cluster   Cluster
	ID        entity.ID // cluster ID; positions issued by another cluster are invalid
	Directory *directory.Directory
	Engine    *query.Engine
	Data      *entities.Handlers
	Functions Functions
	Resources *fairshare.Resources
	Log       *slog.Logger

	// Metrics is the registry for the package's metrics. It may be nil.
	Metrics prometheus.Registerer
}

// Handlers serves live queries. It is safe for concurrent use.
type Handlers struct {
	Parts
	cfg    Config
	types  schema.Cache
	counts counts

	ctx     context.Context // parent context of all streams, configured to allow stale reads from the local replica
	stop    context.CancelFunc
	running sync.WaitGroup
	mu      struct {
		sync.Mutex
		closed  bool
		tails   map[entity.AppID]*tailer
		results map[fingerprint]*sharedResults
	}
}

// counts holds the metrics that streams and requests update.
type counts struct {
	streams, behind                        prometheus.Gauge
	messages, memoryWaits, reruns, wakeups prometheus.Counter
	clockScans                             prometheus.Counter
	resets                                 [numResetReasons]prometheus.Counter
}

func newCounts(reg prometheus.Registerer) counts {
	c := counts{
		streams:     metrics.Gauge(reg, "trellis_changes_streams", "Number of open live query streams."),
		behind:      metrics.Gauge(reg, "trellis_changes_behind", "Number of streams that are building their own next message because the client is slow or has just connected."),
		messages:    metrics.Counter(reg, "trellis_changes_messages_total", "Total number of live query messages sent."),
		reruns:      metrics.Counter(reg, "trellis_changes_reruns_total", "Total number of times that a live function, or the query of a live window or aggregate, was run."),
		wakeups:     metrics.Counter(reg, "trellis_changes_wakeups_total", "Total number of times that a change woke a subscriber with subqueries, expansions or functions."),
		clockScans:  metrics.Counter(reg, "trellis_changes_clock_scans_total", "Total number of times that live queries searched one path for the times that the clock has passed."),
		memoryWaits: metrics.Counter(reg, "trellis_changes_memory_waits_total", "Times that a message had to wait because its client's share of memory was exhausted."),
	}
	resets := metrics.CounterVec(reg, "trellis_changes_resets_total", "Total number of times a complete query result was sent, by reason. An increase for the reason old means that clients stay disconnected for longer than changes are retained.", "why")
	for i, name := range [numResetReasons]string{resetNew: "new", resetUnknown: "unknown", resetOld: "old", resetAltered: "altered", resetLarge: "large"} {
		c.resets[i] = resets.WithLabelValues(name)
	}
	return c
}

// resetReason is the reason for sending the complete query result instead of incremental changes.
type resetReason int

const (
	resetNew     resetReason = iota // The client did not supply a position.
	resetUnknown                    // The position is malformed or belongs to a different query, rule or cluster.
	resetOld                        // The journal no longer contains the changes since the position.
	// resetAltered means that the read rule, the user's groups or properties or the indexes changed
	// while the stream was open, or that the result of a subquery changed.
	resetAltered
	resetLarge // A single change exceeds maxMessage.
	numResetReasons

	noReset = numResetReasons
)

// New returns the live query handlers. The caller must call [Handlers.Close] to stop them.
func New(cfg Config, parts Parts) *Handlers {
	h := &Handlers{Parts: parts, cfg: cfg, counts: newCounts(parts.Metrics)}
	h.Log = h.Log.With("part", "changes")
	h.ctx, h.stop = context.WithCancel(entity.WithFreshness(context.Background(), entity.Freshness{Stale: true}))
	h.mu.tails, h.mu.results = map[entity.AppID]*tailer{}, map[fingerprint]*sharedResults{}
	h.Cluster.Listen(h.onChange)
	return h
}

// Close stops all streams and long-poll requests, and waits for them to exit.
func (h *Handlers) Close() {
	h.mu.Lock()
	h.mu.closed = true
	h.mu.Unlock()
	h.stop()
	h.running.Wait()
	h.Cluster.Listen(nil)
}

// beginRequest registers a stream or long-poll request. It returns a Stopping error if the node is
// shutting down. On success, the caller must call h.running.Done when it finishes.
func (h *Handlers) beginRequest() error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.mu.closed {
		return fault.New(fault.Stopping, "node is shutting down")
	}
	h.running.Add(1)
	return nil
}

// Routes returns the routes for live queries. Each query is authorized like a list request.
func (h *Handlers) Routes() []route.Route {
	return []route.Route{{
		Pattern: "GET " + entities.CollectionPath + "/_changes", Handle: h.Handle,
		Allow: route.CheckedByHandler | route.APIKeys | route.AnonymousUsers, Audit: route.NotAudited,
		Flags:  route.AppTraffic | route.AllowStale | route.ReserveExact | route.Stream,
		Doc:    "Returns the changes to the result of a query. With `Accept: text/event-stream`, the response is a stream of server-sent events.",
		Params: collectionParams{}, Response: feedResponse,
	}, {
		Pattern: "GET " + route.InApp + "/_changes", Handle: h.Handle,
		Allow: route.CheckedByHandler | route.APIKeys | route.AnonymousUsers, Audit: route.NotAudited,
		Flags:  route.AppTraffic | route.AllowStale | route.ReserveExact | route.Stream,
		Doc:    "Returns the changes to the results of several queries in one subscription.",
		Params: applicationParams{}, Response: feedResponse,
	}}
}
