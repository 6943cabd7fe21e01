package client

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"time"
)

// Functions manages the server-side functions of an application through one node.
type Functions struct {
	App           Target // The Token field is unused.
	Authorization string // header of a caller that may manage the organization; see [Basic]
}

// call sends a request to a path below the application's path in the management API.
func (f Functions) call(method, suffix string, in, out any) error {
	conn := NewConn(f.App.Addr, Timeout)
	defer conn.Close() //nolint:errcheck // there are no pending writes
	path := "/management/orgs/" + url.PathEscape(f.App.Org) + "/apps/" + url.PathEscape(f.App.App) + suffix
	return Target{Addr: f.App.Addr}.CallWith(conn, method, path, in, out, f.Authorization)
}

// TryDeploy sends one request that deploys an ES module.
func (f Functions) TryDeploy(code string) error {
	return f.call(http.MethodPut, "/functions", map[string]string{"code": code}, nil)
}

// Deploy deploys an ES module. It retries after transport errors and 503 responses until the time
// limit elapses.
func (f Functions) Deploy(ctx context.Context, code string, limit time.Duration) error {
	var permanent error
	err := Retry(ctx, limit, func() error {
		err := f.TryDeploy(code)
		if status := StatusOf(err); status != 0 && status != http.StatusServiceUnavailable {
			permanent, err = err, nil
		}
		return err
	})
	if err != nil {
		return err
	}
	return permanent
}

// WaitForQueue waits until the application has no waiting, retrying or failed calls.
func (f Functions) WaitForQueue(ctx context.Context, limit time.Duration) error {
	return Retry(ctx, limit, func() error {
		var calls struct{ Data []map[string]any }
		if err := f.call(http.MethodGet, "/functions/calls?limit=1", nil, &calls); err != nil {
			return err
		}
		if len(calls.Data) == 0 {
			return nil
		}
		return fmt.Errorf("queue of function calls is not empty after %s; first call: %v", limit, calls.Data[0])
	})
}
