// Package server assembles a Trellis node and its REST API. "trellis serve" and the API tests use
// the same Server with different configurations.
//
// Server.start initializes the components in dependency order. The node first joins its cluster,
// because the other components need the cluster's keys. Background tasks start once their handlers
// exist, and the API serves requests once everything is ready. The port is open from the outset;
// until startup completes, all requests except diagnostics and stale reads receive status 503.
// Server.Close stops the components in reverse order.
//
// [Config] holds the components' configurations, and [ParseSettings] stores the operator's settings
// in them. The package reads no flags or environment variables.
package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/trellisdb/trellis/api"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/password"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
	"github.com/trellisdb/trellis/api/internal/base/requestlog"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/audit"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/api/internal/ext/functions"
	"github.com/trellisdb/trellis/api/internal/ext/portal"
	"github.com/trellisdb/trellis/api/internal/ext/signin/anonymous"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
	"github.com/trellisdb/trellis/api/internal/ext/sites"
	"github.com/trellisdb/trellis/api/internal/ext/transfer"
	"github.com/trellisdb/trellis/api/internal/ext/validation"
	"github.com/trellisdb/trellis/api/internal/ext/webhooks"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/appusers"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/authorize"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/api/internal/usergrid/activities"
	"github.com/trellisdb/trellis/api/internal/usergrid/assets"
	"github.com/trellisdb/trellis/api/internal/usergrid/collections"
	"github.com/trellisdb/trellis/api/internal/usergrid/connections"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters"
	"github.com/trellisdb/trellis/api/internal/usergrid/counters/requests"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/internal/usergrid/management"
	"github.com/trellisdb/trellis/api/internal/usergrid/notifications"
	"github.com/trellisdb/trellis/api/internal/usergrid/roles"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/tracing"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/push"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/cursor"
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
	AuditLog   *audit.Log
	Assets     *assets.Store
	Sites      *sites.Service
	Data       *entities.Handlers
	Recipients notifications.Recipients
	Push       *push.Engine // nil if Config.CheckPush is set
	Password   string       // path of the file that holds the superuser's password, if it was generated

	QueryMemory *fairshare.Pool  // working memory of queries, in bytes
	ReadMemory  *readbudget.Pool // memory for large stored values

	cfg             Config
	stopUses        func() // stops the writer of last-use times
	stopExpiry      func() // stops the deletion of unused anonymous users
	log             *slog.Logger
	registry        *prometheus.Registry
	front           *api.Server
	listener        net.Listener
	metricsListener net.Listener // nil if Config.MetricsAddr is empty
	requests        *requests.Counter
	changes         *changes.Handlers
	transfer        *transfer.Handlers
	functions       *functions.Service
	management      *management.Handlers
	diagnostics     diagnostics
	webhooks        *webhooks.Service
	sender          *webhooks.Sender // posts webhook messages

	validator *validation.Validator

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
const PortalPath = portal.Path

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

func (s *Server) start(ctx context.Context) (err error) {
	cfg, reg := &s.cfg, s.registry
	cfg.API.Metrics, cfg.Node.Metrics, cfg.RequestCounter.Metrics, cfg.Query.Metrics, cfg.Push.Metrics = reg, reg, reg, reg, reg
	cfg.Transfer.Metrics = reg
	var started atomic.Pointer[node.Node]
	var overload fairshare.Overload
	cfg.API.Urgent = func() bool {
		n := started.Load()
		return n != nil && n.LongApplyRunning() || overload.Active()
	}
	if files := storage.OpenFileLimit(); cfg.API.LimitToFiles(files) {
		s.log.Warn("limit on open files is low; accepting fewer clients", "files", files, "connections", cfg.API.Connections, "streams", cfg.API.Streams)
	}
	if cfg.API.LowMemory == nil {
		cfg.API.LowMemory = fairshare.NewMemoryPressure(ProcessMemory().Bytes).Active
	}
	cfg.Changes.LowMemory, cfg.Validation.LowMemory = cfg.API.LowMemory, cfg.API.LowMemory
	cfg.Node.Tasks.LowMemory, cfg.Push.LowMemory = cfg.API.LowMemory, cfg.API.LowMemory
	s.newHTTPS()
	if err := s.listen(ctx); err != nil {
		return explainListenError(err)
	}
	if err := s.listenPlain(); err != nil {
		return explainListenError(err)
	}

	cfg.Node.HTTPAddr, cfg.Node.Log = s.Addr().String(), cfg.Log
	s.ReadMemory = readbudget.NewPool(cfg.ReadBytes)
	s.ReadMemory.SuspendWhile(cfg.API.LowMemory)
	s.ReadMemory.Export(reg)
	cfg.Node.ReadBudgets, cfg.Node.RequestOf = s.ReadMemory, requestOf
	cfg.Node.WriteScheduler = newWriteScheduler(&cfg.Node, cfg.API.Connections)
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
	if s.requests, err = requests.Start(cfg.RequestCounter, s.Node, cfg.Log); err != nil {
		return err
	}

	uploads, err := assets.OpenSpool(cfg.Uploads)
	if err != nil {
		return err
	}
	s.validator = validation.NewValidator(cfg.Validation, reg)
	s.validator.GiveWayTo(cfg.API.Urgent)
	proposer := validation.NewProposer(s.Node, s.validator, s.ReadMemory, s.Node.LivePeers)
	data := dataNode{s.Node, proposer}
	if cfg.Proposer != nil {
		data.writes = cfg.Proposer(data.writes)
	}
	data.writes = functions.Meter(data.writes)
	s.Assets = assets.New(data, uploads, reg)
	if cfg.Objects != nil {
		s.Assets.WithObjects(cfg.Objects, cfg.NewObjects)
	}
	cfg.Accounts.Overloaded = cfg.API.Urgent
	passwords, err := password.New(cfg.Accounts.Config)
	if err != nil {
		return err
	}
	if s.Directory, err = s.openDirectory(passwords); err != nil {
		return err
	}
	s.stopUses = s.Directory.StartRecordingUses(cfg.Log.With("part", "directory"), reg)
	s.AuditLog = audit.Start(s.Node, s.Directory, s.Node.MayExpire, cfg.Log, reg)
	s.Sites = sites.New(cfg.sitesConfig(), sites.Parts{Cluster: s.Node, Directory: s.Directory, Assets: s.Assets, Metrics: reg})
	cfg.Query.CursorKey = cursor.Key(auth.DeriveKey(s.Node.Cluster().Key, "cursor"))
	scheduler := newQueryScheduler(cfg.API.Connections + cfg.API.Streams)
	scheduler.queue.AddSpareSlots(reg, "queries")
	scheduler.queue.GiveWayTo(cfg.API.Urgent)
	s.QueryMemory = fairshare.NewPoolWithMinShare(cfg.QueryBytes, minQueryShare).Export(reg, "query_bytes")
	s.QueryMemory.SuspendWhile(cfg.API.LowMemory)
	cfg.Query.Scheduler, cfg.Query.Memory = scheduler, queryMemory{s.QueryMemory}
	cfg.Query.Log = cfg.Log.With("part", "query")
	cfg.Query.Pages = wire.PagesIn
	queries := query.New(cfg.Query)
	signing, err := s.signingKeys()
	if err != nil {
		return err
	}
	if s.Accounts, err = s.openAccounts(proposer, passwords, signing); err != nil {
		return err
	}
	s.stopExpiry = anonymous.StartExpiring(s.Accounts, data, s.Node.MayExpire)
	s.transfer = transfer.New(cfg.Transfer, data, s.Directory, s.Assets, providers.Settings{Accounts: s.Accounts}, queries, s.validator)
	s.Recipients = notifications.NewRecipients(queries)
	pushes, err := s.startPush()
	if err != nil {
		return err
	}
	cfg.Notifications.Push, cfg.Notifications.Secrets, cfg.Notifications.Engine = pushes, s.Directory, queries
	kinds := slices.Concat(
		roles.Kinds(),
		appusers.Kinds(s.Accounts),
		activities.Kinds(),
		assets.Kinds(),
		counters.Kinds(s.requests, cfg.Counters),
		notifications.Kinds(cfg.Notifications),
	)
	roleHandlers := roles.New(s.Directory)
	collectionHandlers := collections.New(data, s.Directory, s.validator)
	files := assets.NewFiles(s.Assets, assets.FilesConfig{
		Thumbnails: cfg.Thumbnails, Keys: signing.Derive("file URL"), Metrics: reg,
	})
	s.Data = entities.New(entities.Parts{
		Cluster:      data,
		Engine:       queries,
		Blobs:        files,
		Connections:  &connections.Handler{Dictionary: roleHandlers.Dictionary},
		Root:         collectionHandlers.Root,
		Commands:     roleHandlers.Commands(),
		Subresources: append(collectionHandlers.Subresources(), files.Subresource()),
	}, kinds...)
	s.functions, err = functions.New(cfg.Functions, functions.Parts{
		Email: s.functionEmailSender(), Backoff: cfg.Node.Tasks.Backoff, MaxBackoff: cfg.Node.Tasks.MaxBackoff,
		Cluster: data, Node: string(s.Node.ID()), Directory: s.Directory, Data: s.Data, Validator: s.validator, CallPeer: s.front.CallPeer, Log: cfg.Log, Metrics: reg,
		ServeAction: s.ServeAction, Hold: proposer.Hold, Paused: s.Node.Paused, LowMemory: cfg.API.LowMemory,
		HasAdminMFAToken: s.Accounts.HasAdminMFAToken, ClockJump: s.Node.Clock().Jump,
	})
	if err != nil {
		return err
	}
	proposer.SetHooks(s.functions)
	s.changes = changes.New(cfg.Changes, changes.Parts{
		Cluster: s.Node, ID: s.Node.Cluster().ID, Directory: s.Directory, Engine: queries, Queue: scheduler.queue, Log: cfg.Log, Metrics: reg,
		Data: s.Data, Functions: s.functions,
	})
	s.sender = webhooks.NewSender(cfg.Webhooks)
	s.webhooks = webhooks.New(webhooks.Parts{
		Cluster: s.Node, Directory: s.Directory, Feeds: s.changes, Sender: s.sender,
		Key: s.Node.Cluster().Key, Keep: cfg.Changes.Retention, LowMemory: cfg.API.LowMemory,
		Backoff: cfg.Node.Tasks.Backoff, MaxBackoff: cfg.Node.Tasks.MaxBackoff, Metrics: reg,
	})
	s.management = management.New(cfg.Management, management.Parts{
		Cluster: s.Node, Directory: s.Directory, Accounts: s.Accounts, Passwords: passwords, Engine: queries,
		CancelTask: s.transfer.Cancel, CheckAPIName: s.Sites.CheckAPIName, Log: cfg.Log,
	})
	s.startCertificates(ctx)
	s.Node.ListenForCalls(s.functions.WakeQueue)
	s.warnIfBackupsShareDisk(ctx)
	s.warnIfBackupsRevealSecrets()
	s.diagnostics = diagnostics{server: s, queries: queries, requests: new(requestlog.Log)}
	features := s.features()
	if err := s.Node.RunTasks(s.tasks(features)); err != nil {
		return err
	}
	if err := s.installAPI(features); err != nil {
		return err
	}

	// The remaining steps wait for a quorum. Cancel them if the node is removed from the cluster,
	// because they would otherwise block forever.
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s.serving.Go(func() {
		select {
		case <-s.Node.Removed():
			cancel()
		case <-ctx.Done():
		}
	})
	if err := s.Node.AwaitClockComparison(ctx); err != nil {
		return err
	}
	if err := s.ensureSuperuser(ctx); err != nil {
		return err
	}
	if err := s.management.Prepare(ctx); err != nil {
		return err
	}
	s.Node.VerifyKeys(ctx) // The previous step has brought the registry of a joining node up to date.
	if cfg.TestAccount.Enabled {
		if err := s.management.SetUpTestAccount(ctx, cfg.TestAccount); err != nil {
			return err
		}
	}
	if err := s.Node.FlushRegistry(); err != nil {
		return fmt.Errorf("flush registry: %w", err)
	}
	s.started.Store(true)
	return nil
}

// requestOf implements [node.Config.RequestOf].
func requestOf(ctx context.Context) node.Request {
	if l := wire.LocalityOf(ctx); l != nil {
		return l
	}
	return nil
}

// dataNode wraps the node for components that write application data, which must be validated
// against the collections' schemas.
type dataNode struct {
	*node.Node
	writes cluster.Proposer
}

// Propose validates a command's entities against their schemas and then proposes the command.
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

func (s *Server) openDirectory(passwords *password.Checker) (*directory.Directory, error) {
	dc := s.cfg.Directory
	if s.cfg.TestAccount.Enabled {
		dc.TestUsername = s.cfg.TestAccount.Username
	}
	dc.Warn = func(app entity.ID) {
		s.cfg.Log.Warn("default role grants unrestricted access to all users of the application", "part", "directory", "application", app.String())
	}
	return directory.New(dc, s.Node.Cluster().Key, s.Node, passwords)
}

// openAccounts creates the account service and its HTML pages.
func (s *Server) openAccounts(proposer cluster.Proposer, passwords *password.Checker, signing auth.SigningKeys) (*accounts.Accounts, error) {
	pc := pages.DefaultConfig(signing.Derive("form"))
	if s.cfg.Challenge != nil {
		pc.Challenge = s.cfg.Challenge
	}
	site, err := pages.New(pc)
	if err != nil {
		return nil, err
	}
	if s.cfg.AccountProposer != nil {
		proposer = s.cfg.AccountProposer(proposer)
	}
	return accounts.New(s.cfg.Accounts, accounts.Parts{
		Cluster: dataNode{s.Node, proposer}, Key: s.Node.Cluster().Key, SigningKeys: signing,
		Directory: s.Directory, Passwords: passwords, Mailer: mailer{s.Directory}, Pages: site,
		Services: s.cfg.Services, IdentityProviders: s.cfg.IdentityProviders, Log: s.cfg.Log, Metrics: s.registry,
		BaseURL: s.cfg.API.BaseURL, AuditMFAReset: s.AuditLog.RecordSuperuserMFAReset,
		GrantTypes: s.grantTypes(), Forms: authorize.Forms(),
		// s.Data is created later, because it depends on the accounts.
		CheckUsername: func(username string) error { return s.Data.CheckUsername(username) },
	})
}

// installAPI installs the request handlers, after which the API serves requests.
func (s *Server) installAPI(features []feature) error {
	metrics.OnScrape(s.registry, s.collect)
	resolver := s.Accounts.Resolver()
	parts := api.Parts{
		Authenticate: resolver.Authenticate,
		Resolve:      resolver.Resolve,
		ResolveID:    resolver.ResolveID,
		Access:       resolver.Access,
		IsHostedForm: s.Accounts.IsHostedForm,
		Audit:        s.AuditLog.Observe,
		Requests:     s.diagnostics.requests,
		Sites:        s.Sites,
		EndpointAt:   s.functions.EndpointAt,
		Serve:        resolver.Serve,
		Collections:  collections.Describer(s.Data),
		CountTraffic: s.requests.Counting,
		UploadBytes:  s.Assets.Spool().UploadBytes(),
		CountRequest: s.Node.Load().CountRequest,
		Cluster:      s.Node,
		Replay:       s.Data.Replay,
		Healthy:      s.Node.Serving,
		CaughtUp:     s.Node.Healthy,
		Starting:     func() bool { return !s.started.Load() },
		Metrics:      s.renderMetrics,
		Status:       s.status,
	}
	for _, f := range features {
		parts.Routes = append(parts.Routes, f.routes...)
	}
	peers := s.Node.ForwardListener()
	if peers != nil {
		parts.ForwardTargets, parts.CheckLocal, parts.Dial, parts.Peers = s.Node.ForwardTargets, s.Node.CheckLocal, s.Node.DialAPI, s.Node.LivePeers
		parts.CheckForwarded, parts.Call = s.Node.CheckForwarded, s.Node.CallAPI
		parts.PartitionOf, parts.SyncRoutes, parts.CheckClock = s.Node.FirstPartition, s.Node.SyncRoutes, s.Node.Clock().Check
		parts.EnvelopeKey = envelopeKey(s.cfg.Node.Secret)
		if secondary := s.cfg.Node.SecondarySecret; len(secondary) > 0 {
			parts.SecondaryEnvelopeKey = new(envelopeKey(secondary))
		}
		parts.PreferLeader, parts.PeerCalls = s.functions.PreferLeader, s.functions.PeerCalls()
		maps.Copy(parts.PeerCalls, s.diagnostics.peerCalls())
	}
	if err := s.front.Install(parts); err != nil {
		return err
	}
	if peers != nil {
		s.Node.HandleAPICalls(s.front.ServeCall)
		s.serving.Go(func() { s.failed <- s.front.ServePeers(peers) })
	}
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
// writes in progress can complete until ctx is canceled. Close may be called more than once.
func (s *Server) Close(ctx context.Context) error {
	s.closeOnce.Do(func() { s.closeErr = s.close(ctx) })
	return s.closeErr
}

func (s *Server) close(ctx context.Context) error {
	var errs []error
	if s.changes != nil {
		// Close the change feeds before shutting down the HTTP server. The shutdown would otherwise
		// wait for long polls to finish. It would also leave event streams open, because the HTTP
		// server does not track them.
		s.changes.Close()
	}
	if s.functions != nil {
		s.functions.StopActions()
	}
	if s.listener != nil {
		errs = append(errs, s.front.Shutdown(ctx))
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
	if s.AuditLog != nil {
		flushes.Go(func() {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), s.cfg.CountTimeout)
			defer cancel()
			s.AuditLog.Close(ctx)
		})
	}
	if s.requests != nil {
		s.flushRequestCounts(ctx)
	}
	if s.stopExpiry != nil {
		s.stopExpiry()
	}
	if s.stopUses != nil {
		s.stopUses()
	}
	flushes.Wait()
	if s.Push != nil {
		s.Push.Close()
	}
	if s.Node != nil {
		errs = append(errs, s.Node.Close(ctx))
	}
	if s.functions != nil {
		s.functions.Close()
	}
	if s.sender != nil {
		s.sender.Close()
	}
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
