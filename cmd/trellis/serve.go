package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/portal"
	"github.com/trellisdb/trellis/api/share"
	"github.com/trellisdb/trellis/api/tracing"
	"github.com/trellisdb/trellis/cmd/trellis/server"
	"github.com/trellisdb/trellis/cmd/trellis/version"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/node/peer"
	"github.com/trellisdb/trellis/node/renewed"
	"github.com/trellisdb/trellis/storage/fault"
)

// shutdownTimeout is how long requests and writes in flight may take to end.
const shutdownTimeout = 15 * time.Second

// forcedExitTimeout limits the shutdown after its delay, which a slow apply or a hung disk can block.
const forcedExitTimeout = 3 * shutdownTimeout / 2

func newServe() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node",
		Long: `Run a node: by default a cluster of one with its data in ./trellis-data and the
REST API on 127.0.0.1:8080. Every flag is also an environment variable (--data-dir
is TRELLIS_DATA_DIR) and a key of the configuration file. The superuser's name and
password come from TRELLIS_SUPERUSER_NAME and TRELLIS_SUPERUSER_PASSWORD; without a
password one is made up at the first start, and kept in a file of the data directory.
The password is applied only when it has a value that the cluster has not used before.

A node with a non-loopback address, --base-url or --trusted-proxies is exposed, and uses
stricter defaults for registration, new applications and the passwords of administrators.`,
		Args: cobra.NoArgs,
	}
	addServeFlags(cmd.Flags())
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		cfg, err := loadConfig(cmd.Flags())
		if err != nil {
			return err
		}
		return serve(cmd.Context(), cfg, cmd.OutOrStdout())
	}
	return cmd
}

// Collect garbage less often than Go's default: without memtables and block cache the
// heap is small. Under the limit the pace is eased, near it the collector works harder
// instead. GOGC and GOMEMLIMIT overrule.
const (
	gcPercent   = 200
	memoryLimit = 1 << 30

	// gcPercentWithCaches leaves about as much room for garbage when the caches are in the heap.
	gcPercentWithCaches = 50
	memtableBytes       = 144 << 20 // at most, of both stores
)

// tuneCollector configures the garbage collector. The caller must call stop before it returns.
func tuneCollector(cacheMB int) (stop func()) {
	percent, limit := gcPercent, int64(memoryLimit)
	if cachesInHeap {
		percent, limit = gcPercentWithCaches, limit+int64(cacheMB)<<20+memtableBytes
	}
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(percent)
	}
	if os.Getenv("GOMEMLIMIT") == "" {
		debug.SetMemoryLimit(limit)
		return func() {}
	}
	// GOMEMLIMIT is an upper bound, not a target. Without a lower soft limit, garbage would fill it.
	ceiling := debug.SetMemoryLimit(-1)
	if ceiling <= limit {
		return func() {}
	}
	debug.SetMemoryLimit(limit)
	done := make(chan struct{})
	var running sync.WaitGroup
	running.Go(func() {
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
		tick := time.NewTicker(time.Second)
		defer tick.Stop()
		for current := limit; ; {
			select {
			case <-tick.C:
			case <-done:
				debug.SetMemoryLimit(ceiling)
				return
			}
			metrics.Read(live)
			if next := softLimit(int64(live[0].Value.Uint64()+live[1].Value.Uint64()), limit, ceiling); next != current {
				current = next
				debug.SetMemoryLimit(next)
			}
		}
	})
	return func() {
		close(done)
		running.Wait()
	}
}

// softLimit returns a memory limit between floor and ceiling that exceeds the live memory by a third.
func softLimit(live, floor, ceiling int64) int64 { return min(max(live+live/3, floor), ceiling) }

// serve runs a node until ctx ends. Messages that a person must read go to out.
func serve(ctx context.Context, cfg serveConfig, out io.Writer) (err error) {
	log := cfg.logger(os.Stderr)
	cfg.logExposure(log)
	cfg.logIneffectiveSettings(log)
	defer tuneCollector(cfg.CacheMB)()
	relaxTimers(log)
	if os.Getenv("GOMAXPROCS") == "" {
		share.UseProcessors()
	}
	sc, err := cfg.server(log)
	if err != nil {
		return err
	}
	if cfg.PprofAddr != "" {
		stop, err := serveProfiles(cfg.PprofAddr, log)
		if err != nil {
			return err
		}
		defer stop()
	}
	// The deadline also covers a canceled start, which waits for the log entry being replayed.
	ctx, startShutdown := context.WithCancel(ctx)
	defer startShutdown()
	defer exitIfShutdownHangs(ctx, cfg.ShutdownDelay+forcedExitTimeout, log)()
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt)
	defer signal.Stop(interrupted)
	s, err := server.Start(ctx, sc)
	if errors.Is(err, node.ErrRemoved) {
		log.Info(removedMessage, "part", "serve")
		return nil
	}
	if err != nil {
		if ctx.Err() != nil {
			return nil // told to stop while it waited for others
		}
		return err
	}
	defer func() {
		startShutdown()
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), shutdownTimeout)
		defer cancel()
		err = errors.Join(err, s.Close(stop))
	}()
	if err := greet(ctx, out, cfg, s); err != nil {
		return err
	}
	select {
	case err := <-s.Ended():
		return err
	case <-s.Node.Removed():
		log.Info(removedMessage, "part", "serve")
	case <-ctx.Done():
		log.Info("stopping", "part", "serve")
	}
	if s.Drain() && cfg.ShutdownDelay > 0 {
		log.Info("failing /status and serving until the shutdown delay has passed", "part", "serve", "delay", cfg.ShutdownDelay)
		select {
		case <-time.After(cfg.ShutdownDelay):
		case <-interrupted: // SIGINT comes from a terminal, where the user does not want to wait
		}
	}
	return nil
}

// removedMessage is logged when a removed node exits.
const removedMessage = "this node was removed from the cluster; stopping. It can rejoin only with an empty data directory"

// exitIfShutdownHangs logs all goroutine stacks and exits the process unless the caller calls
// finished within timeout after ctx is canceled. Exiting is safe, because acknowledged
// writes are in the log and are replayed at the next start.
func exitIfShutdownHangs(ctx context.Context, timeout time.Duration, log *slog.Logger) (finished func()) {
	done := make(chan struct{})
	unregister := context.AfterFunc(ctx, func() {
		select {
		case <-time.After(timeout):
			stacks := make([]byte, 1<<20)
			log.Error("shutdown timed out; exiting", "goroutines", string(stacks[:runtime.Stack(stacks, true)]))
			os.Exit(1)
		case <-done:
		}
	})
	return func() {
		unregister()
		close(done)
	}
}

// server is the configuration of the server.
func (c *serveConfig) server(log *slog.Logger) (sc server.Config, err error) {
	sc = server.DefaultConfig(c.DataDir)
	sc.Addr, sc.MetricsAddr, sc.Log = c.HTTPAddr, c.Metrics, log
	sc.Node, sc.RequirePartitions = c.node(log), c.explicit["partitions"]
	sc.Accounts.FirstRegistration = c.firstRegistration
	sc.API.BaseURL, sc.API.Origins, sc.API.Version = c.BaseURL, c.Origins, version.Number
	sc.API.LogRequests, sc.API.Portal = c.Requests, c.Portal
	if c.TracesTo != "" {
		sc.Traces = &tracing.Config{URL: c.TracesTo, Share: c.Traced, Node: cmp.Or(c.NodeID, c.HTTPAddr), Version: version.Number, Log: log}
	}
	sc.Accounts.SuperuserName, sc.SuperuserPassword, sc.Directory.Keys = c.SuperuserName, c.SuperuserPassword, c.secretKeys
	sc.Management.PurgeAfter, sc.Management.NewApplications = c.PurgeAfter, c.NewApplications
	sc.Transfer, sc.Query.SlowAfter = c.transfer(), c.SlowQuery
	sc.Changes.Keep, sc.ChangesBytes = c.ChangesKeep, uint64(c.ChangesMB)<<20
	sc.ZeroAdds = !c.ZeroResets
	if sc.API.TrustedProxies, err = c.proxies(); err != nil {
		return sc, err
	}
	if sc.TLS, err = c.tls(log); err != nil {
		return sc, err
	}
	if err := c.Assets.server(&sc); err != nil {
		return sc, err
	}
	if sc.Backups, err = c.Backups.schedule(); err != nil {
		return sc, err
	}
	sc.UniqueTokens = c.Push.UniqueTokens
	if sc.Push, err = c.Push.engine(); err != nil {
		return sc, err
	}
	if sc.Webhooks, err = c.Push.webhooks(); err != nil {
		return sc, err
	}
	return sc, c.Accounts.server(&sc)
}

// node is the configuration of the node.
func (c *serveConfig) node(log *slog.Logger) node.Config {
	nc := node.DefaultConfig(c.DataDir)
	nc.Name, nc.Version, nc.Zone = c.NodeID, version.Number, c.Zone
	nc.Partitions = c.Partitions
	nc.Storage.CacheBytes = int64(c.CacheMB) << 20
	nc.Secret = []byte(c.ClusterSecret)
	nc.ClusterAddr, nc.ClusterAdvertise = c.ClusterAddr, c.clusterAdvertise()
	nc.GossipAddr, nc.GossipAdvertise = c.GossipAddr, c.GossipAdvertise
	nc.Join, nc.Expect = c.Join, c.BootstrapExpect
	nc.ReplaceAfter = c.ReplaceAfter
	if c.ClusterCert != "" {
		nc.TLS = &peer.TLSFiles{Cert: c.ClusterCert, Key: c.ClusterKey, CA: c.ClusterCA}
	}
	nc.Halt = func(err error) {
		log.Error("the node cannot go on and ends now; what it acknowledged is on disk", "error", err)
		os.Exit(1)
	}
	return nc
}

// clusterAdvertise returns the cluster address to advertise, or "" for the listener's address. Other
// nodes cannot dial a wildcard address, so the advertised gossip host replaces it.
func (c *serveConfig) clusterAdvertise() string {
	host, port, err := net.SplitHostPort(c.ClusterAddr)
	if c.ClusterAdvertise != "" || err != nil || !isWildcard(host) || port == "0" {
		return c.ClusterAdvertise
	}
	host, _, _ = net.SplitHostPort(cmp.Or(c.GossipAdvertise, c.GossipAddr)) // gossip rejects an invalid address
	return net.JoinHostPort(host, port)
}

// tls is the configuration of the REST API's TLS; nil: it has none.
func (c *serveConfig) tls(log *slog.Logger) (*tls.Config, error) {
	if c.TLSCert == "" {
		return nil, nil
	}
	cert, err := renewed.Read(log.With("part", "serve"), func() (*tls.Certificate, error) {
		pair, err := tls.LoadX509KeyPair(c.TLSCert, c.TLSKey)
		return &pair, err
	}, c.TLSCert, c.TLSKey)
	if err != nil {
		return nil, fmt.Errorf("load the API's certificate: %w", err)
	}
	get := func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return cert.Get(), nil }
	return &tls.Config{GetCertificate: get, MinVersion: tls.VersionTLS12}, nil
}

// greet prints the address of the API, and how to sign in.
func greet(ctx context.Context, out io.Writer, cfg serveConfig, s *server.Server) error {
	dir, err := filepath.Abs(cfg.DataDir)
	if err != nil {
		dir = cfg.DataDir
	}
	url := cfg.url(s.Addr())
	text := fmt.Sprintf("Trellis %s serves %s (data in %s)\n", version.Number, url, dir)
	var begin string
	if cfg.Portal {
		begin = "Portal: " + url + portal.Path + "\n"
	}
	if s.Password != "" {
		code, err := s.SetupCode(ctx)
		switch {
		case fault.Is(err, fault.NoQuorum), fault.Is(err, fault.Timeout): // for example, a slow apply
			begin += fmt.Sprintf("\nFailed to create a setup link: %v\n", err)
		case err != nil:
			return fmt.Errorf("begin the setup: %w", err)
		case code != "" && cfg.Portal:
			begin = fmt.Sprintf("\nBegin in your browser: %s%s#setup?code=%s\nThe link is good once, within an hour.\n", url, portal.Path, code)
		}
		begin += fmt.Sprintf(`
The password of the superuser, %s, is in %s
Sign in: curl %s/management/token -d '{"grant_type":"password","username":"%s","password":"'$(cat %s)'"}'

`, cfg.SuperuserName, s.Password, url, cfg.SuperuserName, s.Password)
	}
	if _, err := io.WriteString(out, text+begin); err != nil {
		return fmt.Errorf("print greeting: %w", err)
	}
	return nil
}

// url is where people on this machine reach the API that listens at an address.
func (c *serveConfig) url(addr net.Addr) string {
	scheme, at := "http", addr.String()
	if c.TLSCert != "" {
		scheme = "https"
	}
	if host, port, err := net.SplitHostPort(at); err == nil {
		if ip := net.ParseIP(host); ip != nil && ip.IsUnspecified() {
			at = net.JoinHostPort("localhost", port)
		}
	}
	return scheme + "://" + at
}

// serveProfiles offers the profiler on a loopback address until stop is called.
func serveProfiles(addr string, log *slog.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen for the profiler: %w", err)
	}
	server := &http.Server{Handler: mux, ReadHeaderTimeout: 5 * time.Second}
	done := make(chan struct{})
	go func() {
		defer close(done)
		if err := server.Serve(ln); !errors.Is(err, http.ErrServerClosed) {
			log.Error("profiler", "error", err)
		}
	}()
	return func() {
		if err := server.Close(); err != nil {
			log.Warn("stop profiler", "error", err)
		}
		<-done
	}, nil
}
