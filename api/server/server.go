// Package server assembles a Trellis node and its REST API. "trellis serve" and the API tests use
// the same Server with different configurations.
//
// Server.start initializes the components in dependency order. The node first joins its cluster,
// because the other components need the cluster's keys. The Usergrid core follows (core.go),
// and then the extensions (extensions.go). Background tasks start once their handlers exist, and
// the API serves requests once everything is ready.
//
// The port is open from the outset; until startup completes, all requests except diagnostics and
// stale reads receive status 503. Server.Close stops the components in reverse order.
//
// [Config] holds the components' configurations, and [ParseSettings] stores the operator's settings
// in them. The package reads no flags or environment variables.
package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/audit"
	"github.com/trellisdb/trellis/api/internal/ext/sites"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters/requests"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/tracing"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Server is a running node with its REST API. The exported components are available for inspection,
// and are closed when the server is closed.
type Server struct {
	Node       *node.Node
	Directory  *directory.Directory
	Accounts   *accounts.Accounts
	Assets     *assets.Store
	Data       *entities.Handlers
	Recipients notifications.Recipients
	Push       *push.Engine // nil if Config.CheckPush is set
	Password   string       // path of the file that holds the superuser's password, if it was generated

	// These are nil if Config.WithoutExtensions is set.
	AuditLog *audit.Log
	Sites    *sites.Service

	Resources *fairshare.Resources

	cfg             Config
	host            ext.Host
	stopUses        func() // stops the writer of last-use times
	log             *slog.Logger
	registry        *prometheus.Registry
	front           *api.Server
	listener        net.Listener
	metricsListener net.Listener // nil if Config.MetricsAddr is empty
	requests        *requests.Counter
	diagnostics     diagnostics

	started   atomic.Bool // whether startup is complete
	serving   sync.WaitGroup
	failed    chan error
	closeOnce sync.Once
	closeErr  error

	https *automaticHTTPS // nil if Config.HTTPS has no domain
}

// ErrRemoved reports that the node was removed from its cluster.
var ErrRemoved = node.ErrRemoved

// PortalPath is the URL path of the admin portal.
const PortalPath = route.PortalPath

// maxListeners is the number of listeners that can report to Server.failed: the API, its local and
// redirect ports, metrics, and other nodes.
const maxListeners = 5

// failedStartCloseTimeout is the timeout for closing a server that failed to start.
const failedStartCloseTimeout = 15 * time.Second

// Start starts a server and returns when it is ready to serve requests. It waits for other nodes
// until ctx is canceled. The caller must stop the server with [Server.Close]. Start returns
// [node.ErrRemoved] if the node was removed from its cluster.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	if cfg.recentLog == nil { // The configuration is not from Resolve.
		cfg.teeLog(cmp.Or(cfg.Log, slog.Default()))
	}
	if err := cfg.setDefaults(); err != nil {
		return nil, err
	}
	s := &Server{cfg: cfg, log: cfg.Log.With("part", "serve"), registry: newRegistry(), failed: make(chan error, maxListeners)}
	if err := s.start(ctx); err != nil {
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), failedStartCloseTimeout)
		defer cancel()
		if s.Node != nil {
			select {
			case <-s.Node.Removed():
				err = node.ErrRemoved
			default:
			}
		}
		return nil, errors.Join(err, s.Close(stop))
	}
	return s, nil
}

func (s *Server) start(ctx context.Context) error {
	if err := s.startNode(ctx); err != nil {
		return err
	}
	if err := s.startCore(); err != nil {
		return err
	}
	if !s.cfg.WithoutExtensions {
		if err := s.installExtensions(ctx, &s.host); err != nil {
			return err
		}
	}
	s.warnIfBackupsShareDisk(ctx)
	s.warnIfBackupsRevealSecrets()
	if err := s.Node.RunTasks(s.tasks()); err != nil {
		return err
	}
	if err := s.installAPI(); err != nil {
		return err
	}
	return s.finishStart(ctx)
}

// startNode opens the ports and starts the node, which joins its cluster.
func (s *Server) startNode(ctx context.Context) (err error) {
	cfg, reg := &s.cfg, s.registry
	cfg.API.Metrics = reg
	cfg.Node.Metrics = reg
	cfg.RequestCounter.Metrics = reg
	cfg.Query.Metrics = reg
	cfg.Push.Metrics = reg
	if files := storage.OpenFileLimit(); cfg.API.LimitToFiles(files) {
		s.log.Warn("limit on open files is low; accepting fewer clients", "files", files, "connections", cfg.API.Connections, "streams", cfg.API.Streams)
	}
	if cfg.API.LowMemory == nil {
		cfg.API.LowMemory = fairshare.NewMemoryPressure(ProcessMemory().Bytes).Active
	}
	s.Resources = fairshare.NewResources(cfg.MemoryBytes, cfg.API.LowMemory)
	cfg.API.Resources = s.Resources
	var started atomic.Pointer[node.Node]
	var overload fairshare.Overload
	s.Resources.Urgent = func() bool {
		n := started.Load()
		return (n != nil && n.LongApplyRunning()) || overload.Active()
	}
	cfg.Node.Tasks.LowMemory = cfg.API.LowMemory
	cfg.Node.Tasks.Resources = s.Resources
	cfg.Push.Resources = s.Resources
	s.newHTTPS()
	if err := s.listen(ctx); err != nil {
		return explainListenError(err)
	}
	if err := s.listenPlain(); err != nil {
		return explainListenError(err)
	}

	cfg.Node.HTTPAddr = s.Addr().String()
	cfg.Node.Log = cfg.Log
	cfg.Node.ReadBudgets = readbudget.Source{Resources: s.Resources}
	cfg.Node.RequestOf = requestOf
	cfg.Node.SourceOf = newSourceHash()
	cfg.Node.Memory = s.Resources.Memory
	if s.Node, err = node.Start(ctx, cfg.Node); err != nil {
		return err
	}
	started.Store(s.Node)
	if s.Node.Paused() {
		s.log.Warn(`cluster is paused because it was restored; run "trellis cluster resume" if it replaces the original`)
	}
	if wanted := uint32(cfg.Node.Partitions); cfg.explicit["partitions"] && wanted > s.Node.Cluster().Partitions {
		// The local replica may be behind. Without a quorum, the node must start so that it can vote.
		if actual, err := s.Node.CountPartitions(ctx); err == nil && wanted > actual {
			return fmt.Errorf(`--partitions must be at most %d for the existing cluster (got %d); to add partitions, run "trellis cluster set partitions"`, actual, wanted)
		}
	}
	return nil
}

// finishStart runs the steps that wait for a quorum. It cancels them if the node is removed from
// the cluster, because they would otherwise block forever.
func (s *Server) finishStart(ctx context.Context) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.serving.Go(func() {
		select {
		case <-s.Node.Removed():
			cancel()
		case <-ctx.Done():
		}
	})
	if err := s.Node.AwaitProtocol(ctx); err != nil {
		return err
	}
	if err := s.Node.AwaitClockComparison(ctx); err != nil {
		return err
	}
	if err := s.ensureSuperuser(ctx); err != nil {
		return err
	}
	if err := s.host.Management.Prepare(ctx); err != nil {
		return err
	}
	s.Node.VerifyKeys(ctx) // The previous step has brought the registry of a joining node up to date.
	if s.cfg.TestAccount.Enabled {
		if err := s.host.Management.SetUpTestAccount(ctx, s.cfg.TestAccount); err != nil {
			return err
		}
	}
	if err := s.Node.FlushRegistry(); err != nil {
		return fmt.Errorf("flush registry: %w", err)
	}
	s.started.Store(true)
	s.logOpenApplications()
	return nil
}

// requestOf implements [node.Config.RequestOf].
func requestOf(ctx context.Context) node.Request {
	if l := wire.LocalityOf(ctx); l != nil {
		return l
	}
	return nil
}

// dataNode is a node whose commands take the given path, such as through the checks of the
// extensions.
type dataNode struct {
	*node.Node
	writes cluster.Proposer
}

// DiskLow implements [ext.Cluster]. It reports whether optional uses of the disk must stop.
func (n dataNode) DiskLow() bool { return n.DiskSpace().Low() }

// ClockJump implements [ext.Cluster].
func (n dataNode) ClockJump() time.Time { return n.Clock().Jump() }

// Propose implements [cluster.Proposer].
func (n dataNode) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	return n.writes.Propose(ctx, app, cmd)
}

// listen opens the API's port. Until the node is ready, responses report that the server is
// starting.
func (s *Server) listen(ctx context.Context) (err error) {
	if s.cfg.Traces.URL != "" {
		if s.cfg.API.Traces, err = tracing.Start(s.cfg.Traces); err != nil {
			return err
		}
	}
	if s.front, err = api.NewStarting(s.cfg.API, s.cfg.Log); err != nil {
		return err
	}
	if sockets := s.cfg.Node.Sockets; sockets != nil {
		s.listener, err = sockets.Listen(ctx, "tcp", s.cfg.Addr)
	} else {
		s.listener, err = net.Listen("tcp", s.cfg.Addr)
	}
	if err != nil {
		return fmt.Errorf("listen on API address: %w", err)
	}
	if s.cfg.TLS != nil {
		s.serving.Go(func() { s.failed <- s.front.ServeTLS(s.listener, s.cfg.TLS) })
	} else {
		s.serving.Go(func() { s.failed <- s.front.Serve(s.listener) })
	}
	if s.cfg.MetricsAddr == "" {
		return nil
	}
	if s.metricsListener, err = net.Listen("tcp", s.cfg.MetricsAddr); err != nil {
		return fmt.Errorf("listen on metrics address: %w", err)
	}
	s.serving.Go(func() { s.failed <- s.front.ServeMonitors(s.metricsListener) })
	return nil
}

// URL returns the base URL at which programs on this machine reach the API.
func (s *Server) URL() string {
	scheme, addr := "http", s.Addr().String()
	if s.https != nil {
		addr = s.https.local.Addr().String()
	} else if s.cfg.TLS != nil {
		scheme = "https"
	}
	if host, port, err := net.SplitHostPort(addr); err == nil && IsWildcard(host) {
		addr = net.JoinHostPort("localhost", port)
	}
	return scheme + "://" + addr
}

// Addr returns the address on which the API listens.
func (s *Server) Addr() net.Addr { return s.listener.Addr() }

// ServeErrors returns a channel that receives an error if the server stops without a call to Close.
func (s *Server) ServeErrors() <-chan error { return s.failed }

// Drain prepares the server for shutdown. It makes GET /status fail and tells clients to close
// their connections, but the server continues to handle requests. Drain returns true if the caller
// should give load balancers time to move traffic to other nodes before it calls Close.
func (s *Server) Drain() bool {
	s.front.Drain()
	return s.Node.Withdraw()
}

// Close stops the API, flushes the remaining request counters and then stops the node. Requests and
// writes in progress can complete until ctx is canceled. The store stays open until the canceled
// requests have returned. Close may be called more than once.
func (s *Server) Close(ctx context.Context) error {
	s.closeOnce.Do(func() { s.closeErr = s.close(ctx) })
	return s.closeErr
}

func (s *Server) close(ctx context.Context) error {
	var errs []error
	waitForRequests := func() {}
	s.host.Shutdown()
	if s.listener != nil {
		if err := s.front.Shutdown(ctx); err != nil {
			errs = append(errs, err)
			waitForRequests = s.front.Wait
		}
		// Shutdown normally closes the listener, but it can miss the listener if Serve has only
		// just started. Close the listener explicitly, so that Serve always returns.
		_ = s.listener.Close()
	}
	errs = append(errs, s.cfg.API.Traces.Close(ctx))
	if s.metricsListener != nil {
		_ = s.metricsListener.Close() // The listener is normally closed already, so the error is ignored.
	}
	if s.https != nil {
		s.https.close()
	}
	var flushes sync.WaitGroup // Without a quorum, each flush takes until its timeout.
	flushes.Go(func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.cfg.CountTimeout)
		defer cancel()
		s.host.Close(ctx)
	})
	if s.requests != nil {
		s.flushRequestCounts(ctx)
	}
	if s.stopUses != nil {
		s.stopUses()
	}
	flushes.Wait()
	if s.Push != nil {
		s.Push.Close()
	}
	if s.Node != nil {
		errs = append(errs, s.Node.CloseAfterReaders(ctx, waitForRequests))
	}
	s.host.Release()
	s.serving.Wait()
	return errors.Join(errs...)
}

// flushRequestCounts persists the request counters. It only logs a failure, because the last node
// to stop in a cluster has no quorum and is expected to fail.
func (s *Server) flushRequestCounts(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.cfg.CountTimeout)
	defer cancel()
	if err := s.requests.Close(ctx); err != nil {
		s.log.Warn("failed to flush request counters; some requests are not counted", "error", err)
	}
}

// newSourceHash returns a function for node.Config.SourceOf. The hash has a random key, so the log
// does not reveal the client's address.
func newSourceHash() func(context.Context) uint32 {
	seed := maphash.MakeSeed()
	return func(ctx context.Context) uint32 {
		address := auth.AddressOf(ctx)
		if !address.IsValid() {
			return 0
		}
		const sources = 1<<28 - 1 // The value is encoded in at most four bytes.
		return 1 + uint32(maphash.Comparable(seed, fairshare.Site(address))%sources)
	}
}
