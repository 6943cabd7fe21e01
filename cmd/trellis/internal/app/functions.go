package app

import (
	"context"
	"errors"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// functionsClient manages and calls the functions of an application.
type functionsClient struct{ client.AppClient }

// newFunctionsCommand completes cmd with the flags that select an application, and with run.
func newFunctionsCommand(cmd *cobra.Command, run func(c *functionsClient, args []string) error) *cobra.Command {
	c := &functionsClient{}
	return c.Command(cmd, func(args []string) error { return run(c, args) })
}

// functionsPath returns the management path of the application's functions, followed by suffix.
func (c *functionsClient) functionsPath(suffix string) string {
	return c.AppPath("/functions" + suffix)
}

// manage calls exchange for a management route below the application's functions.
func (c *functionsClient) manage(ctx context.Context, method, suffix string, request, response any) error {
	return c.Exchange(ctx, client.RequestTimeout, method, c.functionsPath(suffix), request, response)
}

// isTransient reports whether repeating a request that failed with err may succeed.
func isTransient(err error) bool {
	if failed, ok := errors.AsType[*client.RequestError](err); ok {
		return failed.Status == http.StatusTooManyRequests || failed.Status >= http.StatusBadGateway
	}
	return err != nil
}

// hasStatus reports whether err is an error response with the given status.
func hasStatus(err error, status int) bool {
	rejected, ok := errors.AsType[*client.RequestError](err)
	return ok && rejected.Status == status
}

// isUnavailable is like [isTransient], but is false for an error that no request has caused.
func isUnavailable(err error) bool {
	return errors.As(err, new(*url.Error)) || (errors.As(err, new(*client.RequestError)) && isTransient(err))
}

// waitFor waits for the duration d. It returns false if ctx is canceled first.
func waitFor(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
