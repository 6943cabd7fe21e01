package measure

import (
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/load"
)

// peerLoad is the work of one side of a comparison: [peerRequests] or a [peerOperation].
type peerLoad interface {
	// workers returns a constructor for workers that use the server at addr.
	workers(addr string, seed uint64) func(connection int) load.Worker
}

// peerOperation performs and checks one operation that is not a single request with a JSON
// response. It may use conn, which leads to the measured server.
type peerOperation func(rng *rand.Rand, conn *client.Conn) error

func (op peerOperation) workers(addr string, seed uint64) func(int) load.Worker {
	return func(connection int) load.Worker {
		return operationWorker{client.NewConn(addr, client.Timeout), rand.New(rand.NewPCG(seed, uint64(connection))), op}
	}
}

type operationWorker struct {
	*client.Conn
	rng       *rand.Rand
	operation peerOperation
}

// Do implements [load.Worker].
func (w operationWorker) Do() load.Outcome {
	return load.Outcome{Status: http.StatusOK, Err: w.operation(w.rng, w.Conn)}
}

// pairedRequest holds equivalent requests for Trellis and for PostgreSQL's handler.
type pairedRequest struct {
	trellis, postgres []byte
	want              expectedValues
}

// pairedWorkload returns a workload whose generator creates the requests of both systems.
func pairedWorkload(sql string, generate func(*rand.Rand) pairedRequest) peerWorkload {
	return peerWorkload{sql: sql, excludesHandler: true,
		trellis: peerRequests(func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			r := generate(rng)
			return r.trellis, r.want
		}),
		baseline: peerRequests(func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			r := generate(rng)
			return r.postgres, r.want
		})}
}

// fetch sends a request, and returns the body of its response, which must have the status 200.
func fetch(conn *client.Conn, request []byte) ([]byte, error) {
	status, body, err := conn.Do(request)
	if err != nil {
		return nil, err
	}
	if status != http.StatusOK {
		return nil, fmt.Errorf("unexpected status %d: %.300s", status, body)
	}
	return body, nil
}

// openStream sends a GET request, and returns the body of a response that can be large or endless.
// The caller must close it.
func openStream(ctx context.Context, caller client.Target, path, accept string) (io.ReadCloser, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+caller.Addr+path, nil)
	if err != nil {
		return nil, err
	}
	req.Header.Set("Authorization", "Bearer "+caller.Token)
	req.Header.Set("Accept", accept)
	req.Header.Set("Accept-Encoding", "identity") // No baseline compresses its responses.
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		body, _ := io.ReadAll(resp.Body) // The status is the error.
		return nil, fmt.Errorf("unexpected status %d: %.300s", resp.StatusCode, body)
	}
	return resp.Body, nil
}

// directSQL returns the baseline of an operation that uses PostgreSQL without the handler. It
// returns nil without --postgres.
func (b *peerBench) directSQL(op peerOperation) []peerSide {
	if b.postgres == nil {
		return nil
	}
	return []peerSide{{peerServer: b.bareDatabase(""), requests: op}}
}

// execOnce runs a script in PostgreSQL, unless an earlier run has done so or there is no server.
func (b *peerBench) execOnce(ctx context.Context, name, script string) error {
	if b.postgres == nil {
		return nil
	}
	_, err := loadOnce(b, name+"-postgres", func() (bool, error) { return true, b.postgres.Exec(ctx, script) })
	return err
}

// clientCommand runs a command of the server's binary on an application, and returns its output.
// The caller must have called [peerBench.signInSuperuser].
func (b *peerBench) clientCommand(ctx context.Context, admin client.Target, args ...string) ([]byte, error) {
	env := []string{"TRELLIS_URL=http://" + admin.Addr, "TRELLIS_TOKEN=" + b.superuserToken}
	return harness.ToolOutput(ctx, b.Binary, env, append(args, "--org", admin.Org, "--app", admin.App)...)
}

// signInSuperuser sets superuserToken, so that measured requests need not hash a password.
func (b *peerBench) signInSuperuser() error {
	if b.superuserToken != "" {
		return nil
	}
	superuser := client.Target{Addr: b.Apps[0].Addr}
	conn := client.NewConn(superuser.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	err := superuser.SignIn(conn, b.Superuser, b.Password)
	b.superuserToken = superuser.Token
	return err
}
