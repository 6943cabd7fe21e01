// Package pocketbase runs a private PocketBase server as a peer for benchmarks. It uses only the
// command line and the HTTP API of a released binary, version 0.23 or later.
package pocketbase

import (
	"context"
	"debug/buildinfo"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// BatchSize is the number of records that [Server.Load] creates in one request and transaction.
const BatchSize = 250

const (
	module         = "github.com/pocketbase/pocketbase"
	superuserEmail = "superuser@example.com"

	// pragmaView exposes the settings of PocketBase's own SQLite connections. The database file
	// does not store the setting "synchronous", and no endpoint reports it.
	pragmaView = `{"name":"pragmas","type":"view","viewQuery":"select 1 as id, ` +
		`cast((select journal_mode from pragma_journal_mode) as text) as journal, ` +
		`cast((select synchronous from pragma_synchronous) as text) as synchronous"}`
)

// Config specifies how to start a server.
type Config struct {
	Binary   string
	Dir      string        // directory for the data and the log; it may exist from an earlier run
	Addr     string        // HTTP listen address, as host:port
	Password string        // password of the superuser and of all users
	Ready    time.Duration // timeout for the server to become ready
}

// Server is a running PocketBase server. It is not safe for concurrent use.
type Server struct {
	Addr       string
	Version    string
	Durability string // describes the SQLite settings that the server reports

	cmd       *exec.Cmd
	superuser client.Target
	password  string
}

// Start runs the server, enables its batch API and disables its request log, which Trellis does not
// write either. The server inherits the environment. The caller must call [Server.Stop].
func Start(ctx context.Context, cfg Config) (*Server, error) {
	version, err := readVersion(ctx, cfg.Binary)
	if err != nil {
		return nil, err
	}
	if err := os.MkdirAll(cfg.Dir, 0o700); err != nil {
		return nil, err
	}
	log, err := os.Create(filepath.Join(cfg.Dir, "pocketbase.log"))
	if err != nil {
		return nil, err
	}
	defer log.Close() // The child process has its own copy of the descriptor.
	command := func(args ...string) *exec.Cmd {
		// A binary in the temporary directory would default to development mode, which logs SQL.
		args = append(args, "--dev=false", "--dir", filepath.Join(cfg.Dir, "pb_data"))
		cmd := exec.CommandContext(ctx, cfg.Binary, args...)
		cmd.Stdout, cmd.Stderr = log, log
		cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
		return cmd
	}
	if err := command("superuser", "upsert", superuserEmail, cfg.Password).Run(); err != nil {
		return nil, fmt.Errorf("create superuser: %w; see %s", err, log.Name())
	}
	s := &Server{Addr: cfg.Addr, Version: version, cmd: command("serve", "--http", cfg.Addr),
		superuser: client.Target{Addr: cfg.Addr}, password: cfg.Password}
	if err := s.cmd.Start(); err != nil {
		return nil, err
	}
	if err := s.configure(ctx, cfg.Ready); err != nil {
		s.Stop()
		return nil, fmt.Errorf("%w; see %s", err, log.Name())
	}
	return s, nil
}

// readVersion returns the version of a binary. A program that embeds PocketBase prints no version,
// so its version comes from its list of Go modules.
func readVersion(ctx context.Context, binary string) (string, error) {
	cmd := exec.CommandContext(ctx, binary, "--version")
	out, err := cmd.Output()
	if err != nil {
		return "", fmt.Errorf("read version: %w", err)
	}
	info, err := buildinfo.ReadFile(cmd.Path)
	if err != nil {
		return "", fmt.Errorf("read version: %w", err)
	}
	for _, dependency := range info.Deps {
		if dependency.Path == module {
			return strings.TrimPrefix(dependency.Version, "v") + " in a custom build", nil
		}
	}
	_, version, found := strings.Cut(string(out), " version ")
	if !found {
		return "", fmt.Errorf("read version: unexpected output %.100q", out)
	}
	return strings.TrimSpace(version), nil
}

func (s *Server) configure(ctx context.Context, timeout time.Duration) error {
	err := client.Retry(ctx, timeout, func() error { return s.call(http.MethodGet, "/api/health", nil, nil) })
	if err != nil {
		return err
	}
	s.superuser.Token, err = s.signIn("_superusers", superuserEmail)
	if err != nil {
		return err
	}
	settings := fmt.Appendf(nil, `{"batch":{"enabled":true,"maxRequests":%d,"timeout":%.0f},"logs":{"maxDays":0}}`, BatchSize, client.Timeout.Seconds())
	if err := s.call(http.MethodPatch, "/api/settings", settings, nil); err != nil {
		return err
	}
	s.Durability, err = s.readDurability()
	if err != nil {
		return fmt.Errorf("read SQLite settings: %w", err)
	}
	return nil
}

func (s *Server) readDurability() (string, error) {
	if err := s.CreateCollection(pragmaView); err != nil {
		return "", err
	}
	var pragmas struct{ Journal, Synchronous string }
	readErr := s.call(http.MethodGet, RecordsPath("pragmas")+"/1", nil, &pragmas)
	deleteErr := s.call(http.MethodDelete, "/api/collections/pragmas", nil, nil)
	if err := errors.Join(readErr, deleteErr); err != nil {
		return "", err
	}
	return describeDurability(pragmas.Journal, pragmas.Synchronous)
}

// describeDurability explains the values of SQLite's pragmas journal_mode and synchronous.
func describeDurability(journal, synchronous string) (string, error) {
	const lossy, durable = "does not sync each commit, so a power failure can lose acknowledged writes", "syncs each commit"
	levels := map[string]string{"0": "OFF: " + lossy, "1": "NORMAL: " + lossy, "2": "FULL: " + durable, "3": "EXTRA: " + durable}
	level, known := levels[synchronous]
	if journal != "wal" || !known {
		return "", fmt.Errorf("journal_mode must be wal and synchronous must be 0 to 3 (got %q and %q)", journal, synchronous)
	}
	return "SQLite with journal_mode=wal, synchronous=" + level, nil
}

// PID returns the process ID.
func (s *Server) PID() int { return s.cmd.Process.Pid }

// Stop shuts the server down and waits for it to exit.
func (s *Server) Stop() {
	_ = s.cmd.Process.Signal(syscall.SIGTERM) // The process may have exited already.
	_ = s.cmd.Wait()
}

// RecordsPath returns the URL path of a collection's records.
func RecordsPath(collection string) string { return "/api/collections/" + collection + "/records" }

// CreateCollection creates a collection from its JSON definition. It fails if the name exists.
func (s *Server) CreateCollection(definition string) error {
	return s.call(http.MethodPost, "/api/collections", []byte(definition), nil)
}

// CreateUser creates a record with the given ID in the collection "users".
func (s *Server) CreateUser(id string) error {
	user := map[string]string{"id": id, "email": id + "@example.com", "password": s.password, "passwordConfirm": s.password}
	return s.call(http.MethodPost, RecordsPath("users"), user, nil)
}

// SignIn returns a token for a user that [Server.CreateUser] has created.
func (s *Server) SignIn(id string) (string, error) { return s.signIn("users", id+"@example.com") }

func (s *Server) signIn(collection, email string) (string, error) {
	var grant struct{ Token string }
	credentials := map[string]string{"identity": email, "password": s.password}
	guest := client.Target{Addr: s.Addr}
	err := send(guest, http.MethodPost, "/api/collections/"+collection+"/auth-with-password", credentials, &grant)
	return grant.Token, err
}

// Load creates count records as the superuser, through the batch API. The function record returns
// the JSON encoding of the nth record.
func (s *Server) Load(ctx context.Context, collection string, count int, record func(n int) []byte) error {
	type request struct {
		Method string          `json:"method"`
		URL    string          `json:"url"`
		Body   json.RawMessage `json:"body"`
	}
	for first := 0; first < count && ctx.Err() == nil; first += BatchSize {
		var batch []request
		for n := first; n < min(first+BatchSize, count); n++ {
			batch = append(batch, request{http.MethodPost, RecordsPath(collection), record(n)})
		}
		// A batch is atomic, so a successful status means that all of its records are stored.
		if err := s.call(http.MethodPost, "/api/batch", map[string]any{"requests": batch}, nil); err != nil {
			return err
		}
	}
	return ctx.Err()
}

// call sends a request as the superuser; see [client.Target.Call].
func (s *Server) call(method, path string, in, out any) error {
	return send(s.superuser, method, path, in, out)
}

// send uses a new connection for each request, because PocketBase closes idle ones.
func send(target client.Target, method, path string, in, out any) error {
	conn := client.NewConn(target.Addr, client.Timeout)
	err := target.Call(conn, method, path, in, out)
	return errors.Join(err, conn.Close())
}
