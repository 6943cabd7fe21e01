package ext

import (
	"context"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/background"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/email"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/internal/usergrid/management"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Host provides the services that all extensions share, and collects what each extension adds to
// the server. An extension receives other extensions as arguments of its Install function instead.
//
// The methods of Host, and the hooks of its services, may be used only during installation, which
// runs in one goroutine before the server handles requests or runs tasks.
type Host struct {
	// Cluster reads and writes application data. Its commands pass through DataWrites.
	Cluster Cluster
	// Node is like Cluster, but its commands pass only through Commands. It must not be used to write
	// entities.
	Node Cluster
	// Commands is the path of the commands of all handlers.
	Commands *cluster.Chain
	// Writes is the path of all commands that write entities or accounts. It ends in Commands.
	Writes *cluster.Chain
	// DataWrites is the path of the commands of Cluster and Entities. It ends in Writes.
	DataWrites *cluster.Chain

	Directory   *directory.Directory
	Accounts    *accounts.Accounts
	Entities    *entities.Handlers
	Collections *collections.Handlers
	Management  *management.Handlers
	Assets      *assets.Store
	Files       *assets.Files
	Queries     *query.Engine
	Email       email.Sender

	// SigningKeys are the root keys for signatures. Derive separate keys for each purpose.
	SigningKeys auth.SigningKeys

	API   API
	Hooks route.Hooks

	Resources *fairshare.Resources
	LowMemory func() bool // reports whether the heap is almost full

	// Backoff and MaxBackoff are the first and the longest delay before background work is retried.
	Backoff, MaxBackoff time.Duration

	Log     *slog.Logger
	Metrics prometheus.Registerer

	routes     []route.Route
	tasks      []background.Kind
	onShutdown []func()
	onClose    []func(context.Context)
	afterClose []func()
}

// Cluster is the part of a node that extensions use. See node.Node for the methods.
type Cluster interface {
	entities.Cluster

	ID() entity.NodeID
	Cluster() entity.Cluster
	Protocol() uint32
	LivePeers() []string
	CheckLeader(context.Context, entity.AppID) error
	ForwardTargets(error) []string

	LongView(context.Context, entity.AppID) (*storage.View, error)
	LocalView(entity.Partition) (*storage.View, error)
	Version(context.Context, entity.AppID) (entity.Version, error)
	IsRegistryRecent() bool
	FlushRegistry() error

	WaitApplied(ctx context.Context, app entity.AppID, index uint64) error
	PollCommitIndex(context.Context, entity.AppID) (release func(), err error)
	Listen(func(entity.AppID, entity.CollectionID))
	ListenForCalls(func(entity.AppID))

	DiskFull() bool
	DiskLow() bool
	Paused() bool
	MayExpire() bool
	ClockJump() time.Time
}

// API sends requests that do not come from a client.
type API interface {
	// CallPeer calls a handler in the [route.Hooks.PeerCalls] of another node.
	CallPeer(ctx context.Context, node, path string, body []byte) ([]byte, error)
	// ServeAction serves a request in process, with full access to the application app. If app is
	// zero, the request has only the rights of its own credentials.
	ServeAction(app entity.ID, req *http.Request) (*http.Response, error)
}

// AddRoutes adds endpoints to the API. The server does not start if a route is invalid.
func (h *Host) AddRoutes(routes ...route.Route) { h.routes = append(h.routes, routes...) }

// AddTasks adds kinds of durable background tasks.
func (h *Host) AddTasks(kinds ...background.Kind) { h.tasks = append(h.tasks, kinds...) }

// OnShutdown registers a function that ends long-running requests. The server calls it before it
// waits for the requests in progress.
func (h *Host) OnShutdown(f func()) { h.onShutdown = append(h.onShutdown, f) }

// OnClose registers a function that stops goroutines or stores buffered data. The server calls it
// after the last request, while the node still runs. The context expires after a few seconds,
// because the node may have no quorum.
func (h *Host) OnClose(f func(context.Context)) { h.onClose = append(h.onClose, f) }

// AfterClose registers a function that releases the resources of background tasks. The server calls
// it after the node has stopped.
func (h *Host) AfterClose(f func()) { h.afterClose = append(h.afterClose, f) }

// Routes returns the routes that have been added.
func (h *Host) Routes() []route.Route { return h.routes }

// Tasks returns the kinds of tasks that have been added.
func (h *Host) Tasks() []background.Kind { return h.tasks }

// Shutdown calls the functions of [Host.OnShutdown].
func (h *Host) Shutdown() {
	for _, f := range h.onShutdown {
		f()
	}
}

// Close calls the functions of [Host.OnClose] and waits for them. They run concurrently, because
// without a quorum each may block until ctx is canceled.
func (h *Host) Close(ctx context.Context) {
	var closing sync.WaitGroup
	for _, f := range h.onClose {
		closing.Go(func() { f(ctx) })
	}
	closing.Wait()
}

// Release calls the functions of [Host.AfterClose].
func (h *Host) Release() {
	for _, f := range h.afterClose {
		f()
	}
}
