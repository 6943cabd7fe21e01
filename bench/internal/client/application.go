package client

import (
	"context"
	"encoding/json"
	"errors"
	"net/http"
	"sync"
	"time"
)

// Timeout is the default timeout for a single request.
const Timeout = 30 * time.Second

const (
	retryTimeout = 2 * time.Minute // time limit for retrying a request after transport errors and 5xx responses
	maxCallers   = 32              // maximum number of concurrent clients used by Each
)

// Application identifies an application on a cluster in which some nodes may be down.
type Application struct {
	Target
	Nodes []string // addresses of all nodes
}

// Caller is a client of an application that fails over to the next node until a request succeeds.
// It is not safe for concurrent use.
type Caller struct {
	app  Application
	node int
	conn *Conn
}

// Caller returns a client that starts at the node with the given index, modulo the number of nodes.
func (a Application) Caller(number int) *Caller { return &Caller{app: a, node: number % len(a.Nodes)} }

// Close closes the connection.
func (c *Caller) Close() error {
	if c.conn == nil {
		return nil
	}
	return c.conn.Close()
}

// Call is like [Target.Call], but retries on the next node after a transport error or a 429 or 5xx
// response, for up to two minutes. Writes must pass an idempotency key so that retries are safe.
func (c *Caller) Call(ctx context.Context, method, path string, in any, key string, out any) error {
	var headers []string
	if key != "" {
		headers = []string{"Idempotency-Key: " + key}
	}
	for end := time.Now().Add(retryTimeout); ; {
		if c.conn == nil {
			c.conn = NewConn(c.app.Nodes[c.node], Timeout)
		}
		err := c.app.At(c.app.Nodes[c.node]).CallWith(c.conn, method, path, in, out, headers...)
		if err == nil {
			return nil
		}
		status := StatusOf(err)
		isRetryable := status == 0 || status == 429 || status >= 500
		if !isRetryable {
			return err
		}
		if time.Now().After(end) || ctx.Err() != nil {
			return errors.Join(err, ctx.Err())
		}
		if closeErr := c.Close(); closeErr != nil {
			return closeErr
		}
		c.conn = nil
		c.node = (c.node + 1) % len(c.app.Nodes)
		if err := Sleep(ctx, 50*time.Millisecond); err != nil {
			return err
		}
	}
}

// Walk is like [Target.Walk], but fails over to another node if a page request fails.
func (c *Caller) Walk(ctx context.Context, collection string, limit int, visit func(json.RawMessage) error) error {
	return walk(c.app.Path(collection), limit, visit, func(path string, page *Page) error {
		return c.Call(ctx, http.MethodGet, path, nil, "", page)
	})
}

// Each calls the given function for every i in [0, n), using several concurrent clients. If a call
// fails, Each cancels the remaining calls and returns the first error.
func (a Application) Each(ctx context.Context, n int, do func(ctx context.Context, c *Caller, i int) error) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	var wg sync.WaitGroup
	for number := range min(maxCallers, n) {
		wg.Go(func() {
			c := a.Caller(number)
			var err error
			for i := number; i < n && err == nil && ctx.Err() == nil; i += maxCallers {
				err = do(ctx, c, i)
			}
			if err = errors.Join(err, c.Close()); err != nil {
				stop(err)
			}
		})
	}
	wg.Wait()
	return context.Cause(ctx)
}

// Retry calls f repeatedly until f succeeds, the time limit elapses or ctx is canceled. On failure,
// it returns the last error.
func Retry(ctx context.Context, limit time.Duration, f func() error) error {
	for end := time.Now().Add(limit); ; {
		err := f()
		if err == nil || time.Now().After(end) {
			return err
		}
		if sleepErr := Sleep(ctx, 50*time.Millisecond); sleepErr != nil {
			return errors.Join(err, sleepErr)
		}
	}
}

// Sleep waits for the duration d. It returns ctx.Err() if ctx is canceled first.
func Sleep(ctx context.Context, d time.Duration) error {
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
