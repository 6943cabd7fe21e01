// Package postgres runs a private PostgreSQL server behind a minimal HTTP handler, as a peer for
// benchmarks. The server listens only on a Unix socket in its data directory.
package postgres

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// settings keep the data in memory and avoid planning each request. Parallel queries are disabled,
// because Trellis also runs a query on one core.
var settings = []string{"--listen_addresses=", "--port=5432", "--fsync=on", "--synchronous_commit=on", "--shared_buffers=2GB",
	"--work_mem=64MB", "--maintenance_work_mem=512MB", "--max_wal_size=4GB", "--random_page_cost=1.1", "--jit=off",
	"--plan_cache_mode=force_generic_plan", "--max_parallel_workers_per_gather=0"}

// Server is a running PostgreSQL server.
type Server struct {
	Dir        string // absolute path of the data directory
	Version    string
	Durability string // the settings for commits, as the server reports them
	cmd        *exec.Cmd
}

// Start runs the server from the directory bin, and waits until it accepts connections. It
// initializes dir if necessary. The caller must call [Server.Stop].
func Start(ctx context.Context, bin, dir string, timeout time.Duration) (*Server, error) {
	bin, binErr := filepath.Abs(bin)
	dir, dirErr := filepath.Abs(dir)
	if err := errors.Join(binErr, dirErr, os.MkdirAll(dir, 0o700)); err != nil {
		return nil, err
	}
	owner, err := assignOwner(dir)
	if err != nil {
		return nil, err
	}
	command := func(name string, args ...string) *exec.Cmd {
		cmd := exec.Command(filepath.Join(bin, name), append([]string{"-D", dir}, args...)...)
		cmd.Dir, cmd.Stderr = "/", os.Stderr
		cmd.SysProcAttr = &syscall.SysProcAttr{Credential: owner, Setpgid: true, Pdeathsig: syscall.SIGINT}
		return cmd
	}
	if _, err := os.Stat(filepath.Join(dir, "PG_VERSION")); err != nil {
		if err := command("initdb", "-U", "postgres", "-A", "trust", "--locale=C", "-E", "UTF8").Run(); err != nil {
			return nil, fmt.Errorf("run initdb: %w", err)
		}
	}
	s := &Server{Dir: dir, cmd: command("postgres", append([]string{"-k", dir}, settings...)...)}
	log, err := os.Create(dir + ".log")
	if err != nil {
		return nil, err
	}
	defer log.Close() // The child process has its own copy of the descriptor.
	s.cmd.Stderr = log
	if err := s.cmd.Start(); err != nil {
		return nil, err
	}
	if err := client.Retry(ctx, timeout, func() error {
		conn, err := connect(ctx, dir)
		if err != nil {
			return err
		}
		s.Version = conn.ParameterStatus("server_version")
		s.Durability, err = readDurability(ctx, conn)
		return errors.Join(err, conn.Close(ctx))
	}); err != nil {
		s.Stop()
		return nil, fmt.Errorf("%w; see %s", err, log.Name())
	}
	return s, nil
}

func readDurability(ctx context.Context, conn *pgconn.PgConn) (string, error) {
	const query = `select string_agg(name || '=' || setting, ', ' order by name) from pg_settings
		where name in ('fsync', 'synchronous_commit', 'wal_sync_method')`
	result := conn.ExecParams(ctx, query, nil, nil, nil, nil).Read()
	if result.Err != nil {
		return "", result.Err
	}
	return string(result.Rows[0][0]), nil
}

// assignOwner gives dir to the user postgres if the caller is root, because PostgreSQL does not run
// as root. It also lets that user traverse the parent directory. For other callers, it returns nil.
func assignOwner(dir string) (*syscall.Credential, error) {
	if os.Geteuid() != 0 {
		return nil, nil
	}
	u, err := user.Lookup("postgres")
	if err != nil {
		return nil, err
	}
	uid, uidErr := strconv.Atoi(u.Uid)
	gid, gidErr := strconv.Atoi(u.Gid)
	parent, err := os.Stat(filepath.Dir(dir))
	if err := errors.Join(uidErr, gidErr, err); err != nil {
		return nil, err
	}
	err = errors.Join(os.Chown(dir, uid, gid), os.Chmod(filepath.Dir(dir), parent.Mode()|0o001))
	return &syscall.Credential{Uid: uint32(uid), Gid: uint32(gid)}, err
}

func connect(ctx context.Context, dir string) (*pgconn.PgConn, error) {
	host := strings.NewReplacer(`\`, `\\`, `'`, `\'`).Replace(dir)
	return pgconn.Connect(ctx, "port=5432 user=postgres dbname=postgres host='"+host+"'")
}

// Connect opens a connection as the superuser. The caller must close it.
func (s *Server) Connect(ctx context.Context) (*Session, error) { return connect(ctx, s.Dir) }

// Session is a connection to the server.
type Session = pgconn.PgConn

// PID returns the ID of the process that is the parent of all other server processes.
func (s *Server) PID() int { return s.cmd.Process.Pid }

// Stop shuts the server down and waits for it to exit.
func (s *Server) Stop() {
	_ = s.cmd.Process.Signal(syscall.SIGINT) // The process may have exited already.
	_ = s.cmd.Wait()
}

// Load runs a script in one transaction, and then vacuums the table. The script must contain one
// COPY FROM STDIN statement, which reads rows.
func (s *Server) Load(ctx context.Context, table, script string, rows io.Reader) error {
	conn, err := connect(ctx, s.Dir)
	if err != nil {
		return err
	}
	if _, err = conn.CopyFrom(ctx, rows, script); err == nil {
		err = errors.Join(conn.Exec(ctx, "vacuum analyze "+table).Close(), conn.Exec(ctx, "checkpoint").Close())
	}
	return errors.Join(err, conn.Close(ctx))
}

// Prewarm reads a table into the shared buffers. A sequential scan does not keep a table there if
// it is larger than a quarter of them.
func (s *Server) Prewarm(ctx context.Context, table string) error {
	return s.Exec(ctx, "create extension if not exists pg_prewarm; select pg_prewarm('"+table+"')")
}

// Exec runs a script on a new connection, and discards its results.
func (s *Server) Exec(ctx context.Context, script string) error {
	conn, err := connect(ctx, s.Dir)
	if err != nil {
		return err
	}
	return errors.Join(conn.Exec(ctx, script).Close(), conn.Close(ctx))
}
