package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/archiver"
	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/node/internal/datadir"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/gossip"
	"github.com/trellisdb/trellis/node/internal/health"
	"github.com/trellisdb/trellis/node/internal/hosting"
	"github.com/trellisdb/trellis/node/internal/integrity"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/load"
	"github.com/trellisdb/trellis/node/internal/manager"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/mover"
	"github.com/trellisdb/trellis/node/internal/outages"
	"github.com/trellisdb/trellis/node/internal/peer"
	"github.com/trellisdb/trellis/node/internal/repairer"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/router"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/status"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/node/internal/verifier"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxTransfers limits a node's concurrent leadership transfers to preferred replicas. Each one
// needs several new connections, and causes an election if they are not ready in time.
const maxTransfers = 2

// Node hosts partition replicas. Its methods are safe for concurrent use.
type Node struct {
	cfg     Config
	log     *slog.Logger
	store   *storage.Store
	started time.Time

	network    *peer.Network              // nil on a standalone node, which has no cluster secret
	gossip     *gossip.Gossip             // nil on a standalone node
	rpc        *rpc.Server                // nil on a standalone node
	forwarded  net.Listener               // nil on a standalone node
	apiHandler atomic.Pointer[APIHandler] // set by HandleAPICalls
	advertised struct{ cluster, gossip string }

	largeApplies chan struct{} // see [replica.Config.LargeApplies]
	permits      *replica.Permits
	transfers    chan struct{} // see [replica.Config.Transfers]
	largeAppends chan struct{} // see [replica.Config.LargeAppends]

	counters counters

	bootstrapMu sync.Mutex  // held while this node bootstraps a cluster or accepts a bootstrap request
	formed      atomic.Bool // whether the cluster record has been read
	opened      atomic.Bool // whether Start has opened the replicas
	stopping    atomic.Bool
	reopening   atomic.Bool // whether reopenSystem is running
	withdrawn   atomic.Bool // whether Withdraw has marked the node as not ready
	diskHung    atomic.Bool // whether watchDisk has detected a hung disk
	backups     backups
	shares      shareAssembly
	keys        keyState

	zoneAtRisk atomic.Bool // whether the loss of a zone would stop a partition; set by measureLoop

	removalSeen chan struct{} // wakes keepRegistered; has a capacity of one
	removed     chan struct{} // closed after the node's removal from the cluster; see Removed

	// The components, in the order of their creation. The package comment describes them.
	replicas   *replica.Set
	tables     *systables.Reader
	members    *membership.Tracker
	links      *links.Set
	guard      *datadir.Guard
	clock      *clock.Monitor
	disk       *diskspace.Monitor
	mover      *mover.Mover
	router     *router.Router
	outages    *outages.Tracker
	health     *health.Monitor
	reports    *status.Fetcher
	manager    *manager.Manager
	load       *load.Tracker
	verifier   *verifier.Verifier
	integrity  *integrity.Guard
	repairer   *repairer.Repairer
	supervisor *hosting.Supervisor
	archiver   *archiver.Archiver // nil if Config.Archive is nil
	tasks      *tasks.Runner

	listener     atomic.Pointer[func(entity.AppID, entity.CollectionID)] // change listener registered by Listen
	callListener atomic.Pointer[func(entity.AppID)]                      // see ListenForCalls

	workCtx  context.Context // context for background goroutines
	stopWork context.CancelFunc
	work     sync.WaitGroup
	workMu   sync.Mutex // held while workCtx is canceled, and while a repair adds to work
	// marking tracks the scheduleMarkers goroutine. Close waits for that goroutine separately from
	// the others, because it can be blocked while the state machine applies a slow command.
	marking   sync.WaitGroup
	serving   sync.WaitGroup // tracks goroutines that exit when the cluster port closes
	closeOnce sync.Once
	closeErr  error
}

// Start opens the data directory and returns once the node has joined a cluster and opened its
// replicas. It waits for other nodes until ctx is canceled. A standalone node is ready when Start
// returns; a node in a larger cluster is ready when [Node.Serving] returns nil. Background tasks do
// not run until [Node.RunTasks] is called. The caller must stop the node with [Node.Close].
//
// Start returns a Corrupt error if the data directory is rejected; see [DiskFault].
func Start(ctx context.Context, cfg Config) (_ *Node, err error) {
	defer func() { err = datadir.AsRejection(err) }()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.Memory == nil {
		cfg.Memory = fairshare.NewPool(defaultMemoryBytes)
	}
	n := &Node{cfg: cfg, log: cfg.Log.With("part", "node"), started: time.Now()}
	n.counters = newCounters(cfg.Metrics)
	n.largeApplies = make(chan struct{}, cfg.LargeSlots)
	n.largeAppends = make(chan struct{}, 1)
	n.transfers = make(chan struct{}, maxTransfers)
	n.permits = replica.NewPermits(cfg.LargeSlots)
	n.replicas = replica.NewSet()
	n.removalSeen = make(chan struct{}, 1)
	n.removed = make(chan struct{})
	n.cfg.Storage.NodeName = cfg.Name
	n.cfg.Storage.Log = cfg.Log.With("part", "storage")
	n.cfg.Storage.SpoolFloor = cfg.MinFreeBytes / 2
	n.cfg.Storage.Halt = cfg.Halt
	n.cfg.Storage.ContainCorruption = true
	n.cfg.Storage.CheckOld = func(old *storage.Store) error { return recovery.CheckUpgrade(ctx, old) }
	store, err := storage.Open(n.cfg.Storage)
	if err != nil {
		return nil, fmt.Errorf("open data directory: %w", err)
	}
	if err := recovery.Upgrade(store, n.log); err != nil {
		return nil, errors.Join(fmt.Errorf("open data directory: %w", err), store.Close())
	}
	n.store = store
	n.workCtx, n.stopWork = context.WithCancel(context.Background())
	n.createComponents()
	if cfg.Archive != nil {
		n.archiver = archiver.New(*cfg.Archive, archiveHost{n}, n.store, n.replicas, n.tables, n.BackupGuard(cfg.Archive.Store), cfg.Log, cfg.Metrics)
	}
	_ = n.disk.Measure() // n.disk.Run repeats the measurement and logs a failure.
	// Start the watchdogs for a hung disk and for slow commands before opening the replicas,
	// because replaying the log can be slow.
	n.work.Go(func() { n.watchDisk(n.workCtx) })
	n.work.Go(func() { n.logSlowApplies(n.workCtx) })
	n.work.Go(func() { n.recordSlowApplies(n.workCtx) })
	n.work.Go(func() { n.disk.Run(n.workCtx) })
	if err := n.open(ctx); err != nil {
		n.stopWorkers()
		return nil, errors.Join(err, n.disconnect(ctx), n.closeReplicas(), n.closeStore())
	}
	n.guard.AwaitFormerCluster(ctx)
	n.opened.Store(true)
	n.marking.Go(func() { n.scheduleMarkers(n.workCtx) })
	jobs := []func(context.Context){
		n.health.Run, n.watchSuspension, n.disk.Reclaim, n.supervisor.RunRefresher, n.measureLoop,
		n.load.Run, n.outages.Run, n.verifier.Run, n.integrity.Run, n.mover.Run, n.guard.RunFence,
	}
	for _, job := range jobs {
		n.work.Go(func() { job(n.workCtx) })
	}
	if n.archiver != nil {
		n.work.Go(func() { n.archiver.Run(n.workCtx, cfg.SpaceInterval) })
	}
	metrics.OnScrape(cfg.Metrics, n.collect)
	n.log.Info("node started", "node", n.ID(), "replicas", len(n.replicas.AllRunning()), "took", time.Since(n.started))
	return n, nil
}

// open runs the steps of [Start] after whose failure the node must be shut down.
func (n *Node) open(ctx context.Context) error {
	taskConfig := n.cfg.Tasks
	taskConfig.Log = n.cfg.Log
	taskConfig.Paused = n.Paused
	taskConfig.Protocol = n.Protocol
	taskConfig.ClockJump = n.clock.Jump
	var err error
	n.tasks, err = tasks.New(taskConfig, taskHost{n})
	if err != nil {
		return err
	}
	if err := errors.Join(n.guard.LoadRejection(), n.loadShare()); err != nil {
		return err
	}
	if err := n.supervisor.ResumeApplies(ctx); err != nil {
		return err
	}
	if err := n.connect(ctx); err != nil {
		return err
	}
	if err := n.guard.Check(ctx); err != nil {
		return err
	}
	if err := n.checkFullStop(); err != nil {
		return err
	}
	return n.startReplicas(ctx)
}

// connect opens the cluster port and starts gossip if a cluster secret is configured.
func (n *Node) connect(ctx context.Context) error {
	if len(n.cfg.Secret) > 0 {
		var err error
		n.network, err = peer.Listen(ctx, n.cfg.ClusterAddr, peer.Config{
			ID: n.ID(), Cluster: func() entity.ID { return n.store.Identity().Cluster },
			Verify: n.guard.CompareGenerations, OnOtherCluster: n.guard.OnOtherCluster,
			Secret: n.cfg.Secret, SecondarySecret: n.cfg.SecondarySecret, TLS: n.cfg.tlsFiles(), Sockets: n.cfg.Sockets, Log: n.cfg.Log.With("part", "peer"),
		})
		if err != nil {
			return fmt.Errorf("listen on cluster port: %w", err)
		}
	}
	n.links.SetNetwork(n.network)
	if n.network == nil {
		return nil
	}
	n.advertised.cluster = advertisedAddr(n.cfg.ClusterAdvertise, n.network.Addr())
	calls, err := n.network.Register(peer.StreamRPC)
	if err != nil {
		return err
	}
	if n.forwarded, err = n.network.Register(peer.StreamAPI); err != nil {
		return err
	}
	identity := n.store.Identity()
	self := gossip.Peer{
		ID: n.ID(), Cluster: identity.Cluster, ClusterAddr: n.advertised.cluster, HTTPAddr: n.cfg.HTTPAddr,
		Zone: n.cfg.Zone, Version: n.cfg.Version, Protocol: protocol.Newest,
	}
	if identity.Cluster.IsZero() && n.cfg.Expect > 1 {
		self.Expect = uint32(n.cfg.Expect)
	}
	n.gossip, err = gossip.Start(gossip.Config{
		Bind: n.cfg.GossipAddr, Advertise: n.cfg.GossipAdvertise, Self: self, Secret: n.cfg.Secret, SecondarySecret: n.cfg.SecondarySecret,
		Seeds: n.cfg.Join, Known: n.members.GossipAddresses, Speedup: n.cfg.Speedup, Sockets: n.cfg.Sockets, Log: n.cfg.Log,
	})
	if err != nil {
		return fmt.Errorf("start gossip: %w", err)
	}
	n.members.SetGossip(n.gossip)
	n.advertised.gossip = n.gossip.Addr()
	// Calls from peers wait in the listener until now, because their handlers use gossip.
	n.rpc = rpc.NewServer(n.services(), n.cfg.Log.With("part", "rpc"))
	n.serving.Go(func() {
		if err := n.rpc.Serve(calls); err != nil && !errors.Is(err, net.ErrClosed) {
			n.log.Error("RPC server stopped unexpectedly", "error", err)
		}
	})
	n.work.Go(func() { n.links.Run(n.workCtx) })
	return nil
}

// advertisedAddr returns the configured address if it is set, and the listening address otherwise.
func advertisedAddr(configured string, addr net.Addr) string {
	if configured != "" {
		return configured
	}
	return addr.String()
}

// startReplicas opens the system partition and the other replicas assigned to this node, and starts
// the cluster management goroutines.
func (n *Node) startReplicas(ctx context.Context) error {
	system, err := n.openOrJoin(ctx)
	if err != nil {
		return err
	}
	n.replicas.Put(entity.System, system)
	n.work.Go(func() { n.manager.Run(n.workCtx) })
	if err := n.awaitCluster(ctx); err != nil {
		return err
	}
	n.work.Go(func() { n.keepRegistered(n.workCtx) })
	if err := n.awaitPlacements(ctx); err != nil {
		return err
	}
	// A NoQuorum error is not fatal, because the supervisor will retry.
	if err := ignoreNoQuorum(n.supervisor.Sync(ctx)); err != nil {
		return err
	}
	// Callers may depend on Protocol as soon as the node has started, before the supervisor first
	// runs.
	_, used, err := n.tables.Members()
	if err != nil {
		return err
	}
	n.tables.SetProtocol(used)
	n.work.Go(func() { n.supervisor.Run(n.workCtx) })
	n.work.Go(func() { n.manager.RunReconciler(n.workCtx) })
	for _, r := range n.replicas.AllRunning() {
		if !r.IsSoleVoter() {
			continue
		}
		if err := n.waitUntil(ctx, fmt.Sprintf("partition %d has a leader", r.Partition()), func() bool { return r.IsLeader() || r.Failure() != nil }); err != nil {
			return err
		}
	}
	if system.IsLeader() && system.Standalone() {
		return n.AwaitProtocol(ctx)
	}
	return nil
}

// waitUntil calls ok repeatedly until it returns true or ctx is canceled. It polls less often as
// the wait continues, to leave the CPU to the elections for which a starting node waits.
func (n *Node) waitUntil(ctx context.Context, condition string, ok func() bool) error {
	const minDelay, maxDelay = 2 * time.Millisecond, 100 * time.Millisecond
	for start := time.Now(); !ok(); {
		delay := min(minDelay+time.Since(start)/20, maxDelay)
		if !backoff.Sleep(ctx, delay) {
			return fmt.Errorf("wait until %s: %w", condition, context.Cause(ctx))
		}
	}
	return nil
}

// awaitCluster waits until the leader of the system partition has written the cluster record, and
// stores the record in n.tables.
func (n *Node) awaitCluster(ctx context.Context) error {
	var failed error
	checked := time.Now()
	err := n.waitUntil(ctx, "the cluster record exists", func() bool {
		cluster, found, err := n.tables.ReadCluster()
		n.tables.SetStartupCluster(cluster)
		failed = ignoreNoQuorum(err)
		// No leader sends the record to a node that was removed before it had stored any state.
		if !found && time.Since(checked) > rpc.CallTimeout {
			if errors.Is(n.registerThroughPeer(ctx, nil), ErrRemoved) {
				failed = ErrRemoved
			}
			checked = time.Now()
		}
		return (found && err == nil) || failed != nil
	})
	if err = errors.Join(err, failed); err != nil {
		return err
	}
	known, replicated := n.store.Identity().Cluster, n.tables.StartupCluster().ID
	if known != replicated {
		return fault.New(fault.Corrupt, "data directory belongs to cluster %s, but its replicated state belongs to cluster %s", known, replicated)
	}
	n.formed.Store(true)
	return nil
}

// awaitPlacements waits until the initial placement table exists.
func (n *Node) awaitPlacements(ctx context.Context) error {
	var failed error
	err := n.waitUntil(ctx, "the placement table exists", func() bool {
		table, err := n.tables.Placements()
		failed = ignoreNoQuorum(err)
		return (len(table) > 0 && err == nil) || failed != nil
	})
	return errors.Join(err, failed)
}

// ignoreNoQuorum returns nil if err is a NoQuorum error, and err otherwise. A new node receives a
// snapshot of the system partition, and reads fail with NoQuorum while the snapshot is being
// installed.
func ignoreNoQuorum(err error) error {
	if fault.Is(err, fault.NoQuorum) {
		return nil
	}
	return err
}

// ID returns the node's ID, which is stored in its data directory.
func (n *Node) ID() entity.NodeID { return n.store.Identity().NodeID }

// Protocol returns the protocol version that the cluster uses, as far as this node knows.
func (n *Node) Protocol() uint32 { return n.tables.Protocol() }

// halt stops the node because it is unsafe to continue. The node must not acknowledge any command
// that was in progress.
func (n *Node) halt(err error) {
	n.stopping.Store(true)
	n.cfg.Halt(err)
}

// Close shuts down the node. It transfers leadership of the node's partitions, rejects new
// proposals and waits for those in progress. It then archives the logs that no other node can
// archive, and checkpoints every replica, so that the next start does not have to replay the log.
//
// Applying a log entry cannot be interrupted, so Close waits for it to finish even if ctx is
// canceled. Leadership is transferred before this wait. Close may be called more than once.
func (n *Node) Close(ctx context.Context) error { return n.CloseAfterReaders(ctx, func() {}) }

// CloseAfterReaders is like [Node.Close], but calls wait after the replicas have stopped and before
// it closes the store. wait must block until the caller's goroutines no longer use the node.
func (n *Node) CloseAfterReaders(ctx context.Context, wait func()) error {
	n.closeOnce.Do(func() {
		n.stopWorkers()
		drain, cancel := context.WithTimeout(ctx, n.cfg.DrainTimeout)
		defer cancel()
		list := n.replicas.AllRunning()
		_ = replica.ForEach(list, func(r *replica.Replica) error { r.TransferLeadership(drain); return nil })
		n.stopping.Store(true)
		errs := []error{replica.ForEach(list, func(r *replica.Replica) error { return r.Drain(drain) })}
		if n.archiver != nil && !n.Suspended() {
			n.archiver.Flush(context.WithoutCancel(ctx))
		}
		errs = append(errs, n.disconnect(ctx))
		n.marking.Wait()
		errs = append(errs, markAll(n.replicas.AllRunning()), n.closeReplicas())
		wait()
		errs = append(errs, n.closeStore())
		n.closeErr = errors.Join(errs...)
		if n.closeErr == nil {
			n.log.Info("node stopped")
		}
	})
	return n.closeErr
}

// stopWorkers cancels n.workCtx and waits for the goroutines in n.work.
func (n *Node) stopWorkers() {
	n.workMu.Lock()
	n.stopWork()
	n.workMu.Unlock()
	n.work.Wait()
}

// disconnect closes all connections to other nodes except the Raft connections, which the replicas
// close.
func (n *Node) disconnect(ctx context.Context) error {
	var errs []error
	stop, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	if n.gossip != nil {
		leave, cancel := context.WithTimeout(stop, n.cfg.interval(time.Second))
		defer cancel()
		if err := n.gossip.Close(leave); err != nil { // The other nodes will detect the departure by timeout.
			n.log.Info("failed to announce shutdown through gossip", "error", err)
		}
	}
	if n.rpc != nil {
		errs = append(errs, n.rpc.Close(stop))
	}
	n.links.Close()
	if n.network != nil {
		errs = append(errs, n.network.Close())
	}
	n.serving.Wait()
	return errors.Join(errs...)
}

// closeStore waits for the remaining users of the store, and closes it.
func (n *Node) closeStore() error {
	if n.rpc != nil {
		n.rpc.Wait()
	}
	n.guard.Wait()
	n.supervisor.Wait()
	return n.store.Close()
}

func (n *Node) closeReplicas() error {
	return replica.ForEach(n.replicas.All(), (*replica.Replica).Close)
}
