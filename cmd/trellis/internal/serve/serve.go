// Package serve implements "trellis serve", which runs a node. It loads the node's settings from
// flags, environment variables and a file, and the other commands use it to read the same settings.
package serve

import (
	"context"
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
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/buildinfo"
	"github.com/trellisdb/trellis/internal/fault"
)

// ShutdownTimeout is the time allowed for in-flight requests and writes to finish during shutdown.
const ShutdownTimeout = 15 * time.Second

// forcedExitTimeout is the time that a graceful shutdown may take, not counting the configured
// shutdown delay, before the process is forced to exit. Without this limit, a slow state machine
// command or a hung disk could block the shutdown forever.
const forcedExitTimeout = 3 * ShutdownTimeout / 2

// Command returns the serve command.
func Command() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a node",
		Long: `Run a node. By default, the node forms a single-node cluster, stores its data in
./trellis-data and serves the REST API on 127.0.0.1:8080.

With --domain, the node also serves HTTPS on port 443 with automatic certificates,
and redirects port 80 to it.

Every flag can also be set as an environment variable (TRELLIS_DATA_DIR for
--data-dir) or as a key in the configuration file.

The superuser's name and password are read from TRELLIS_SUPERUSER_NAME and
TRELLIS_SUPERUSER_PASSWORD. If no password is set, the node generates one on its
first start and saves it to a file in the data directory. A configured password
is applied only if the cluster has not used that password before.

A node is considered exposed if it has a non-loopback address, --domain,
--base-url or --trusted-proxies. An exposed node uses stricter defaults for
registration, new applications and administrator passwords.`,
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

// oversubscribeCPUs sets GOMAXPROCS to twice the number of CPUs, to reduce network latency. While
// all Ps (scheduler processors) are busy, the Go runtime polls the network only every 10 ms. With
// spare Ps, the operating system wakes a waiting thread immediately.
//
// The function does nothing under a CPU quota, because more threads would exhaust the quota sooner.
func oversubscribeCPUs() {
	if cpus := runtime.GOMAXPROCS(0); cpus >= runtime.NumCPU() {
		runtime.GOMAXPROCS(max(4, 2*cpus))
	}
}

// explainCorruption removes the placeholder line that Pebble appends to an error that reports
// corrupt data. It returns other errors unchanged.
func explainCorruption(err error) error {
	if !fault.Is(err, fault.Corrupt) {
		return err
	}
	return errors.New(strings.ReplaceAll(err.Error(), "\n<corruption detail carrier>", ""))
}

// serve runs a node until ctx is canceled. It writes the startup banner to out.
func serve(ctx context.Context, cfg Config, out io.Writer) (err error) {
	log := cfg.logger(os.Stderr)
	policy := newGCPolicy(server.ProcessMemory(), cfg.Node.Storage.PebbleBytes(), cachesInHeap)
	if err := adviseHugePages(policy.hugePageBytes()); err != nil {
		log.Warn("failed to request huge pages; continuing without them", "part", "serve", "error", err)
	}
	defer tuneGC(policy)()
	if os.Getenv("GOMAXPROCS") == "" {
		oversubscribeCPUs()
	}
	if cfg.PprofAddr != "" {
		stop, err := serveProfiles(cfg.PprofAddr, log)
		if err != nil {
			return err
		}
		defer stop()
	}
	// Start the shutdown watchdog before starting the node. A shutdown requested during startup can
	// also hang, for example while the node is replaying a log entry.
	ctx, startShutdown := context.WithCancel(ctx)
	defer startShutdown()
	defer exitIfShutdownHangs(ctx, cfg.ShutdownDelay+forcedExitTimeout, log)()
	interrupted := make(chan os.Signal, 1)
	signal.Notify(interrupted, os.Interrupt)
	defer signal.Stop(interrupted)
	s, err := trellis.Start(ctx, trellis.Config{Logger: log, Settings: cfg.values})
	if errors.Is(err, trellis.ErrRemoved) {
		log.Info(removedMessage, "part", "serve")
		return nil
	}
	if err != nil {
		if ctx.Err() != nil {
			return nil // The node was stopped while it was waiting for other nodes.
		}
		return explainCorruption(err)
	}
	defer func() {
		startShutdown()
		stop, cancel := context.WithTimeout(context.WithoutCancel(ctx), ShutdownTimeout)
		defer cancel()
		err = errors.Join(err, s.Close(stop))
	}()
	if err := printBanner(ctx, out, cfg, s); err != nil {
		return err
	}
	select {
	case <-s.Done():
		if err := s.Err(); !errors.Is(err, trellis.ErrRemoved) {
			return err
		}
		log.Info(removedMessage, "part", "serve")
	case <-ctx.Done():
		log.Info("stopping", "part", "serve")
	}
	if s.Drain() && cfg.ShutdownDelay > 0 {
		log.Info("failing /status and serving until the shutdown delay has passed", "part", "serve", "delay", cfg.ShutdownDelay)
		select {
		case <-time.After(cfg.ShutdownDelay):
		case <-interrupted: // SIGINT skips the shutdown delay, because it usually comes from a user pressing Ctrl-C.
		}
	}
	return nil
}

// removedMessage is logged when a removed node exits.
const removedMessage = "this node was removed from the cluster and can rejoin only with an empty data directory; stopping"

// exitIfShutdownHangs starts a watchdog that limits the duration of a shutdown. After ctx is
// canceled, the caller must call the returned function within the timeout. Otherwise, the watchdog
// logs all goroutine stacks and exits the process. Exiting is safe, because acknowledged writes are
// in the Raft log and are replayed at the next start.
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

// printBanner prints the URL of the API and instructions for signing in.
func printBanner(ctx context.Context, out io.Writer, cfg Config, s *trellis.Server) error {
	dir, err := filepath.Abs(cfg.Node.Storage.Dir)
	if err != nil {
		dir = cfg.Node.Storage.Dir
	}
	url := s.URL()
	text := fmt.Sprintf("Trellis %s is listening on %s (data directory: %s)\n", buildinfo.Version, url, dir)
	publicURL := url
	if len(cfg.HTTPS.Domains) > 0 {
		publicURL = cfg.API.BaseURL
		text += fmt.Sprintf("Public URL: %s (\"trellis certificates list\" shows whether its certificate is ready)\n", publicURL)
	}
	var instructions string
	if cfg.API.Portal {
		instructions = "Portal: " + publicURL + server.PortalPath + "\n"
	}
	if passwordFile := s.PasswordFile(); passwordFile != "" {
		link, err := s.SetupURL(ctx)
		switch {
		// A missing quorum or a timeout can be temporary, for example while the state machine is
		// applying a slow command. Start the server without a setup link instead of failing.
		case fault.Is(err, fault.NoQuorum), fault.Is(err, fault.Timeout):
			instructions += fmt.Sprintf("\nFailed to create a setup link: %v\n", err)
		case err != nil:
			return fmt.Errorf("create setup link: %w", err)
		case link != "":
			instructions = fmt.Sprintf("\nTo set up the server, open this link in your browser: %s\nThe link can be used once and expires in one hour.\n", link)
		}
		instructions += fmt.Sprintf(`
The password of the superuser %q is in %s
Sign in: curl %s/management/token -d '{"grant_type":"password","username":"%s","password":"'$(cat %s)'"}'

`, cfg.Accounts.SuperuserName, passwordFile, url, cfg.Accounts.SuperuserName, passwordFile)
	}
	if _, err := io.WriteString(out, text+instructions); err != nil {
		return fmt.Errorf("print startup banner: %w", err)
	}
	return nil
}

// serveProfiles serves the pprof endpoints on the loopback address addr until stop is called.
func serveProfiles(addr string, log *slog.Logger) (stop func(), err error) {
	mux := http.NewServeMux()
	mux.HandleFunc("/debug/pprof/", pprof.Index)
	mux.HandleFunc("/debug/pprof/profile", pprof.Profile)
	mux.HandleFunc("/debug/pprof/trace", pprof.Trace)
	mux.HandleFunc("/debug/pprof/symbol", pprof.Symbol)
	ln, err := net.Listen("tcp", addr)
	if err != nil {
		return nil, fmt.Errorf("listen on --pprof-addr: %w", err)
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
			log.Warn("failed to stop pprof server", "error", err)
		}
		<-done
	}, nil
}
