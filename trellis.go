// Package trellis runs a Trellis server inside a Go program.
//
// Trellis is a distributed backend for web and mobile apps that implements the Apache Usergrid REST
// API. Embed it to ship it as part of your own binary, or to start a real server in an integration
// test. "trellis serve" is built on this package.
//
// The package does not change GOMAXPROCS or the settings of the garbage collector, installs no
// signal handler, and does not read TRELLIS_ environment variables. One process can run several
// servers, each with its own data directory.
//
// A server that detects a corrupt log or a failed disk write logs the error and exits the process
// with status 1, because it could otherwise serve or replicate bad data.
//
// This is the only package of the module with a stable Go API.
package trellis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/buildinfo"
)

// Version is the version of Trellis, such as "0.2.0".
const Version = buildinfo.Version

var (
	// ErrRemoved reports that the node was removed from its cluster. The node can rejoin only with
	// an empty data directory.
	ErrRemoved = server.ErrRemoved
	// ErrClosed is returned by [Server.Err] after [Server.Close] was called.
	ErrClosed = errors.New("trellis: server closed")
)

// Config configures a server. The zero value starts a single node that stores its data in
// ./trellis-data and listens on 127.0.0.1:8080.
type Config struct {
	// DataDir is the directory of the node's data. It is created if necessary. The default is
	// "trellis-data".
	DataDir string

	// HTTPAddr is the HOST:PORT of the REST API. Port 0 selects a free port, which [Server.URL]
	// reports. The default is "127.0.0.1:8080".
	HTTPAddr string

	// Domains lists the public host names of the API. If it is not empty, the server also serves
	// HTTPS on port 443 with certificates from Let's Encrypt, whose terms of service you accept, and
	// redirects port 80 to it. Start does not wait for the certificates. HTTPAddr continues to serve
	// local programs without TLS.
	Domains []string

	// SuperuserPassword is the password of the account "superuser". The server applies a given
	// password only the first time it is configured, so restarting with the same configuration does
	// not undo a later password change. If the field is empty, the server generates a password when
	// it first starts; see [Server.PasswordFile].
	SuperuserPassword string

	// Logger receives the server's log. The default is [slog.Default].
	Logger *slog.Logger

	// Settings holds any other settings of "trellis serve", keyed by the names in
	// docs/reference/configuration.md, such as "base-url", "join" or "cluster-secret". A value is a
	// string, bool, int, float64, [time.Duration] or []string. Strings are parsed in the same way
	// as environment variables, so "5m" is a valid duration.
	//
	// Process-wide settings are not supported: config, log-level, log-format, pprof-addr and
	// shutdown-delay.
	Settings map[string]any
}

// settings merges the fields of c into a copy of c.Settings.
func (c *Config) settings() (map[string]any, error) {
	values := map[string]any{}
	maps.Copy(values, c.Settings)
	for _, field := range []struct{ name, key, value string }{
		{"DataDir", "data-dir", c.DataDir},
		{"HTTPAddr", "http-addr", c.HTTPAddr},
		{"Domains", "domain", strings.Join(c.Domains, ",")},
		{"SuperuserPassword", "superuser-password", c.SuperuserPassword},
	} {
		if field.value == "" {
			continue
		}
		if _, ok := values[field.key]; ok {
			return nil, fmt.Errorf("field Config.%s and setting %q must not both be set", field.name, field.key)
		}
		values[field.key] = field.value
	}
	return values, nil
}

// Server is a running node with its REST API. Its methods are safe for concurrent use.
type Server struct {
	server *server.Server

	stopped  context.Context // canceled when the server stops; its cause is the reason for stopping
	stop     context.CancelCauseFunc
	watching sync.WaitGroup
}

// Start starts a server and returns when it is ready to serve requests. In a cluster, that requires
// a quorum of nodes. ctx limits only the startup; the server runs until [Server.Close] is called.
//
// Start returns an error if a setting is unknown or invalid, if the data directory or an address is
// in use, or if ctx is canceled first. It returns [ErrRemoved] if the node was removed from its
// cluster. After an error, there is nothing to close.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	values, err := cfg.settings()
	if err != nil {
		return nil, err
	}
	settings, err := server.ParseSettings(values)
	if err != nil {
		return nil, err
	}
	components, err := settings.Resolve(cmp.Or(cfg.Logger, slog.Default()))
	if err != nil {
		return nil, err
	}
	components.Docs = documentation
	s := new(Server)
	if s.server, err = server.Start(ctx, components); err != nil {
		return nil, err
	}
	s.stopped, s.stop = context.WithCancelCause(context.Background())
	s.watching.Go(func() {
		select {
		case err := <-s.server.ServeErrors():
			s.stop(cmp.Or(err, ErrClosed))
		case <-s.server.Node.Removed():
			s.stop(ErrRemoved)
		case <-s.stopped.Done():
		}
	})
	return s, nil
}

// URL returns the base URL at which programs on this machine can reach the REST API, such as
// "http://127.0.0.1:8080".
func (s *Server) URL() string { return s.server.URL() }

// PasswordFile returns the path of the file that holds the superuser's generated password. It
// returns "" if this node has not generated the password.
func (s *Server) PasswordFile() string { return s.server.Password }

// SetupURL returns a single-use link that signs the superuser in to the admin portal. The link
// expires after an hour. SetupURL returns "" if an organization already exists or the portal is
// disabled.
func (s *Server) SetupURL(ctx context.Context) (string, error) { return s.server.SetupURL(ctx) }

// Done returns a channel that is closed when the server can no longer serve requests, because a
// listener failed, the node was removed from its cluster, or Close was called. The caller must
// still call [Server.Close].
func (s *Server) Done() <-chan struct{} { return s.stopped.Done() }

// Err returns nil until Done is closed. Afterward it returns [ErrClosed], [ErrRemoved] or the
// listener's error.
func (s *Server) Err() error { return context.Cause(s.stopped) }

// Drain prepares the server for shutdown. It makes GET /status fail and tells clients to close
// their connections, while the server continues to handle requests. Drain reports whether the
// caller should wait before calling Close, to give load balancers time to move traffic to other
// nodes. It always returns false for a single node.
func (s *Server) Drain() bool { return s.server.Drain() }

// Close stops the server and releases its data directory and addresses. Requests in progress can
// complete until ctx is canceled. Subsequent calls return the result of the first call.
func (s *Server) Close(ctx context.Context) error {
	s.stop(ErrClosed)
	s.watching.Wait()
	return s.server.Close(ctx)
}
