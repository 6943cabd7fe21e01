package app

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/textfile"
)

const (
	callTimeout      = 5*time.Minute + client.RequestTimeout // an action can run for 5 minutes
	callAttempts     = 3
	maxArgumentBytes = 4 << 20 // the server's limit for an action, which is the highest
)

func newCall() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "call NAME [JSON|-]",
		Short: "Call a query, a mutation or an action",
		Long: `Call a query, a mutation or an action, and print its result as JSON. The
arguments default to {}; "-" reads them from standard input. If the server is
unavailable, the call is retried twice with the same idempotency key. The exit
status is 1 if the function is rejected or fails.

  trellis call order '{"item":"lamp","count":1}' --as ana --org acme --app shop`,
		Args: cobra.RangeArgs(1, 2),
	}
	user := cmd.Flags().String("as", "", "username, email address or UUID of the user to call as (default: an administrator)")
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) error {
		arguments, err := readArguments(args[1:], cmd.InOrStdin())
		if err != nil {
			return err
		}
		result, err := c.call(cmd.Context(), args[0], arguments, *user)
		if err != nil {
			return err
		}
		return printResult(cmd.OutOrStdout(), result)
	})
}

// readArguments returns the JSON value that the optional command-line argument specifies.
func readArguments(args []string, stdin io.Reader) (arguments json.RawMessage, err error) {
	if len(args) == 0 {
		return json.RawMessage("{}"), nil
	}
	text := []byte(args[0])
	if args[0] == "-" {
		if text, err = io.ReadAll(io.LimitReader(stdin, maxArgumentBytes+1)); err != nil {
			return nil, err
		}
	}
	if len(text) > maxArgumentBytes {
		return nil, fmt.Errorf("the arguments exceed the limit of %d MiB", maxArgumentBytes>>20)
	}
	if text, err = textfile.Decode("arguments", text); err != nil {
		return nil, err
	}
	if err := json.Unmarshal(text, &arguments); err != nil {
		return nil, fmt.Errorf("the arguments must be one JSON value: %w", err)
	}
	return arguments, nil
}

// call runs a function as user, or with the command's own credentials if user is empty.
func (c *functionsClient) call(ctx context.Context, name string, arguments json.RawMessage, user string) (json.RawMessage, error) {
	caller, app := *c, fmt.Sprintf("/%s/%s", url.PathEscape(c.Org), url.PathEscape(c.App))
	if user != "" {
		var grant struct {
			Token string `json:"access_token"`
		}
		err := c.Exchange(ctx, client.RequestTimeout, http.MethodGet, app+"/users/"+url.PathEscape(user)+"/token", nil, &grant)
		if failed, ok := errors.AsType[*client.RequestError](err); ok && failed.Status == http.StatusNotFound {
			return nil, fmt.Errorf("--as: user %q not found in %s/%s: %w", user, c.Org, c.App, err)
		} else if err != nil {
			return nil, fmt.Errorf("obtain a token for user %q: %w", user, err)
		}
		if grant.Token == "" {
			return nil, fmt.Errorf("obtain a token for user %q: the response has no access_token", user)
		}
		caller.UserToken = grant.Token
	}
	caller.IdempotencyKey = rand.Text()
	for attempt := 1; ; attempt++ {
		var response struct{ Data json.RawMessage }
		err := caller.Exchange(ctx, callTimeout, http.MethodPost, app+"/_functions/"+url.PathEscape(name), arguments, &response)
		mayRetry := isTransient(err) && !errors.Is(err, context.DeadlineExceeded) && attempt < callAttempts
		if !mayRetry || !waitFor(ctx, time.Second) {
			if user != "" {
				err = c.explainUserError(ctx, name, err)
			}
			return response.Data, err
		}
	}
}

// explainUserError extends a call's error with details that the server does not reveal to users.
func (c *functionsClient) explainUserError(ctx context.Context, name string, err error) error {
	failed, ok := errors.AsType[*client.RequestError](err)
	switch {
	case ok && failed.Status == http.StatusUnauthorized:
		return fmt.Errorf("%w\ncheck the function's allow option, such as { allow: 'users' }; without it, only administrators can call a function", err)
	case !ok || failed.Run == "":
		return err
	}
	page, logErr := c.logFetcher(name)(ctx, url.Values{"limit": {strconv.Itoa(maxLogPage)}})
	if logErr != nil {
		return fmt.Errorf("%w\nfailed to read the log: %w", err, logErr)
	}
	at := slices.IndexFunc(page.Data, func(run functionRun) bool { return run.ID == failed.Run })
	if at < 0 {
		return err
	}
	return fmt.Errorf("%w\ncause: %s", err, strings.TrimSpace(page.Data[at].Error+"\n"+page.Data[at].Stack))
}

// printResult prints an indented JSON value that is safe for a terminal.
func printResult(w io.Writer, result json.RawMessage) error {
	var indented bytes.Buffer
	if err := json.Indent(&indented, result, "", "  "); err != nil {
		return fmt.Errorf("invalid result in the response: %w", err)
	}
	lines := strings.Split(indented.String(), "\n")
	for i, line := range lines {
		lines[i] = client.EscapeLine(line)
	}
	_, err := fmt.Fprintln(w, strings.Join(lines, "\n"))
	return err
}

func newCalls() *cobra.Command {
	cmd := &cobra.Command{Use: "calls", Short: "List the queued and failed calls of an application's functions", Args: cobra.NoArgs}
	state := cmd.Flags().String("state", "", "list only the calls in this state: waiting, retrying or failed")
	cmd.AddCommand(
		newQueueCommand("retry ID", "Retry a failed call", http.MethodPost, "/retry", "Queued"),
		newQueueCommand("delete ID", "Delete a queued or failed call", http.MethodDelete, "", "Deleted"),
	)
	return newFunctionsCommand(cmd, func(c *functionsClient, _ []string) error {
		query := url.Values{}
		if cmd.Flags().Changed("state") {
			if !slices.Contains([]string{"waiting", "retrying", "failed"}, *state) {
				return fmt.Errorf("--state must be waiting, retrying or failed (got %q)", *state)
			}
			query.Set("state", *state)
		}
		return c.listCalls(cmd, query)
	})
}

func newQueueCommand(use, short, method, suffix, done string) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Args: cobra.ExactArgs(1)}
	return newFunctionsCommand(cmd, func(c *functionsClient, args []string) error {
		if strings.Trim(args[0], ".") == "" { // A proxy could resolve it to the deployment's path.
			return fmt.Errorf("invalid call ID %q", args[0])
		}
		if err := c.manage(cmd.Context(), method, "/calls/"+url.PathEscape(args[0])+suffix, nil, nil); err != nil {
			return err
		}
		_, err := fmt.Fprintln(cmd.OutOrStdout(), done, "call", args[0])
		return err
	})
}

// listCalls prints all matching calls, one page at a time, because a queue can be very long.
func (c *functionsClient) listCalls(cmd *cobra.Command, query url.Values) error {
	for {
		var page struct {
			Cursor string
			Data   []struct {
				ID, Function, State, LastError string
				Due                            int64
				Attempts                       int
			}
		}
		if err := c.manage(cmd.Context(), http.MethodGet, "/calls?"+query.Encode(), nil, &page); err != nil {
			return err
		}
		client.PrintTable(cmd.OutOrStdout(), func(add func(...any)) {
			if !query.Has("cursor") {
				add("ID", "FUNCTION", "STATE", "DUE", "ATTEMPTS", "LAST ERROR")
			}
			for _, q := range page.Data {
				add(client.EscapeLine(q.ID), client.EscapeLine(q.Function), client.EscapeLine(q.State), client.FormatMillis(q.Due), q.Attempts, client.EscapeLine(q.LastError))
			}
		})
		if page.Cursor == "" {
			return nil
		}
		query.Set("cursor", page.Cursor)
	}
}
