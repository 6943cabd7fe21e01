package postgres

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/valyala/fasthttp"
)

const (
	// UserRole is the role with which [Serve] runs statements if it has a secret. The caller must
	// create the role.
	UserRole = "app_user"
	// CurrentUser is an SQL expression for the UUID of the request's user. It is null for a guest.
	CurrentUser = "nullif(current_setting('app.user_id', true), '')::uuid"

	setUserName = "set-user"
	setUserSQL  = "select set_config('app.user_id', $1, true)"

	poolSize              = 16      // number of connections between the handler and the server
	insufficientPrivilege = "42501" // SQLSTATE of a write that violates a policy
)

// Serve runs the HTTP handler for the server in dir until ctx is canceled, and writes its address
// to out. The argument sql has statements that return one JSON value, separated by semicolons. A
// request runs the one whose index is its query string, by default the first. The parameters are
// the path segments and the body, if any. A statement that returns no row results in status 404.
//
// If secret is not empty, the statements run as [UserRole], so that row-level security applies. A
// request then has either a token from [NewToken], which sets [CurrentUser], or no token.
func Serve(ctx context.Context, dir, sql, secret string, out io.Writer) error {
	h := handler{pool: newPool(), secret: secret}
	for range poolSize {
		conn, err := connect(ctx, dir)
		if err != nil {
			return err
		}
		defer conn.Close(ctx) //nolint:errcheck // no transaction is open
		if err := h.prepare(ctx, conn, sql); err != nil {
			return err
		}
		h.pool.put(conn)
	}
	srv := &fasthttp.Server{Handler: h.serve}
	l, err := net.Listen("tcp4", "127.0.0.1:0")
	if err != nil {
		return err
	}
	fmt.Fprintln(out, l.Addr())
	defer context.AfterFunc(ctx, func() { _ = l.Close() })()
	err = srv.Serve(l)
	_ = srv.Shutdown() // Wait for the handlers. The listener is already closed.
	return err
}

type handler struct {
	pool   *pool
	secret string // signs the tokens; empty if requests are not authenticated
}

// prepare sets the role of a new connection and prepares its statements.
func (h handler) prepare(ctx context.Context, conn *pgconn.PgConn, sql string) error {
	if h.secret != "" {
		if err := conn.Exec(ctx, "set role "+UserRole).Close(); err != nil {
			return fmt.Errorf("set role: %w", err)
		}
		if _, err := conn.Prepare(ctx, setUserName, setUserSQL, nil); err != nil {
			return fmt.Errorf("prepare statement %s: %w", setUserName, err)
		}
	}
	for i, statement := range strings.Split(sql, ";") {
		if _, err := conn.Prepare(ctx, strconv.Itoa(i), statement, nil); err != nil {
			return fmt.Errorf("prepare statement %d: %w", i, err)
		}
	}
	return nil
}

func (h handler) serve(c *fasthttp.RequestCtx) {
	c.SetContentType("application/json")
	c.SetStatusCode(fasthttp.StatusNotFound)
	err := h.execute(c)
	if err == nil {
		return
	}
	status := fasthttp.StatusInternalServerError
	var sqlErr *pgconn.PgError
	switch {
	case errors.Is(err, errInvalidToken):
		status = fasthttp.StatusUnauthorized
	case errors.As(err, &sqlErr) && sqlErr.Code == insufficientPrivilege:
		status = fasthttp.StatusForbidden
	}
	c.Error(err.Error(), status)
}

// execute runs the request's statement, and responds with its row, if any.
func (h handler) execute(c *fasthttp.RequestCtx) error {
	statement := cmp.Or(string(c.URI().QueryString()), "0")
	params := bytes.FieldsFunc(c.Path(), func(r rune) bool { return r == '/' })
	if body := c.PostBody(); len(body) > 0 {
		params = append(params, body)
	}
	if h.secret != "" {
		return h.executeAsUser(c, statement, params)
	}
	conn := h.pool.get()
	defer h.pool.put(conn)
	return respond(c, conn.ExecPrepared(context.Background(), statement, params, nil, nil))
}

// executeAsUser sets the user and runs the statement in one transaction and one round trip.
func (h handler) executeAsUser(c *fasthttp.RequestCtx, statement string, params [][]byte) error {
	user, err := authenticate(h.secret, string(c.Request.Header.Peek("Authorization")), time.Now())
	if err != nil {
		return err
	}
	var batch pgconn.Batch
	batch.ExecPrepared(setUserName, [][]byte{[]byte(user)}, nil, nil)
	batch.ExecPrepared(statement, params, nil, nil)
	conn := h.pool.get()
	defer h.pool.put(conn)
	results := conn.ExecBatch(context.Background(), &batch)
	if results.NextResult() {
		_, err = results.ResultReader().Close()
	}
	if err == nil && results.NextResult() {
		err = respond(c, results.ResultReader())
	}
	// Close waits for the commit.
	return cmp.Or(results.Close(), err)
}

// respond copies the first value of a result to the response, and closes the result.
func respond(c *fasthttp.RequestCtx, result *pgconn.ResultReader) error {
	if result.NextRow() {
		c.SetStatusCode(fasthttp.StatusOK)
		c.SetBody(result.Values()[0])
	}
	_, err := result.Close()
	return err
}
