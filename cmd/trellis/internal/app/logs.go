package app

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

const (
	logPollInterval = time.Second
	maxLogPage      = 1000 // the server's maximum number of runs in a response
	// logOverlap is the period before the newest run that each poll reads again. It is the largest
	// difference between the nodes' clocks that causes no gaps.
	logOverlap = time.Minute
)

// functionRun is an entry in the function log.
type functionRun struct {
	ID, Node, Function, Caller, Outcome, Error, Stack string

	Time       int64 // the end of the run, by its node's clock
	DurationMs float64
	Attempts   int
	Console    []struct{ Level, Text string }
}

// logPage is a response with runs, oldest first.
type logPage struct {
	Data        []functionRun
	Unreachable []string
}

func newLogs() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "logs",
		Short: "Print the recent runs of an application's functions",
		Long: `Print the recent runs of an application's functions, oldest first, with their
console output and errors. Nodes keep logs in memory, so a restart clears them.
With --follow, the nodes' clocks must differ by less than a minute.`,
		Args: cobra.NoArgs,
	}
	follow := cmd.Flags().BoolP("follow", "f", false, "keep printing new runs until interrupted")
	function := cmd.Flags().String("function", "", "print only the runs of this function")
	limit := cmd.Flags().Int("limit", 100, "number of past runs to print, from 1 to 1000")
	return newFunctionsCommand(cmd, func(c *functionsClient, _ []string) error {
		if *limit < 1 || *limit > maxLogPage {
			return fmt.Errorf("--limit must be from 1 to %d (got %d)", maxLogPage, *limit)
		}
		ctx := cmd.Context()
		logs := &logFollower{fetch: c.logFetcher(*function), stdout: cmd.OutOrStdout(), stderr: cmd.ErrOrStderr(), backlog: *limit}
		if !*follow {
			page, err := logs.fetch(ctx, url.Values{"limit": {strconv.Itoa(*limit)}})
			if err != nil {
				return err
			}
			return logs.print(page.Data, page.Unreachable)
		}
		if err := logs.poll(ctx); err != nil {
			return err
		}
		problems := errorPrinter{out: cmd.ErrOrStderr()}
		for waitFor(ctx, logPollInterval) {
			err := logs.poll(ctx)
			if err != nil && !isTransient(err) {
				return err
			}
			problems.print(ctx, err)
		}
		return nil
	})
}

// logFetcher returns a function that reads a page of the runs of function, or of all functions if
// it is empty.
func (c *functionsClient) logFetcher(function string) func(context.Context, url.Values) (logPage, error) {
	return func(ctx context.Context, query url.Values) (page logPage, err error) {
		if function != "" {
			query.Set("function", function)
		}
		err = c.manage(ctx, http.MethodGet, "/logs?"+query.Encode(), nil, &page)
		return page, err
	}
}

// runKey identifies a log entry.
type runKey struct {
	node, id string
	time     int64
}

// logFollower prints each run once. A node whose clock is behind reports new runs with old times,
// so polls overlap and the follower remembers the runs in the overlap.
type logFollower struct {
	fetch          func(context.Context, url.Values) (logPage, error)
	stdout, stderr io.Writer
	backlog        int // number of existing runs that the first poll prints

	since       int64
	seen        map[runKey]bool // nil until the first successful poll
	unreachable []string        // the nodes in the last warning
}

// poll prints the runs that are new since the previous successful poll.
func (f *logFollower) poll(ctx context.Context) error {
	var fresh []functionRun
	var unreachable []string
	current := map[runKey]bool{}
	nodes := map[string]bool{}
	newest := int64(0)
	for since := f.since; ; {
		page, err := f.fetch(ctx, url.Values{"since": {strconv.FormatInt(since, 10)}, "limit": {strconv.Itoa(maxLogPage)}})
		if err != nil {
			return err
		}
		unreachable = append(unreachable, page.Unreachable...)
		for _, run := range page.Data {
			key := runKey{run.Node, run.ID, run.Time}
			if !f.seen[key] && !current[key] {
				fresh = append(fresh, run)
			}
			current[key] = true
			nodes[run.Node] = true
			newest = max(newest, run.Time)
		}
		if len(page.Data) < maxLogPage {
			break
		}
		if newest <= since && len(fresh) > 0 {
			fmt.Fprintf(f.stderr, "warning: some runs at %s may be missing, because too many ended in the same millisecond\n", client.FormatMillis(since))
		}
		since = max(newest, since+1)
	}
	if f.seen == nil {
		fresh = fresh[max(0, len(fresh)-f.backlog):]
		f.seen = map[runKey]bool{}
	}
	if len(unreachable) == 0 { // Otherwise a node may still report runs from the time of its outage.
		f.since = max(f.since, newest-logOverlap.Milliseconds())
	}
	// Forget the runs that no later poll can return, including runs that their node has evicted.
	maps.DeleteFunc(f.seen, func(key runKey, _ bool) bool {
		return key.time < f.since || (nodes[key.node] && !slices.Contains(unreachable, key.node))
	})
	maps.Copy(f.seen, current)
	return f.print(fresh, unreachable)
}

// print prints runs, and a warning if the set of unreachable nodes has changed.
func (f *logFollower) print(runs []functionRun, unreachable []string) error {
	unreachable = slices.Compact(slices.Sorted(slices.Values(unreachable)))
	if len(unreachable) > 0 && !slices.Equal(unreachable, f.unreachable) {
		fmt.Fprintln(f.stderr, "warning: the runs of these unreachable nodes are missing:", client.EscapeLine(strings.Join(unreachable, ", ")))
	}
	f.unreachable = unreachable
	for i := range runs {
		if _, err := io.WriteString(f.stdout, runs[i].format()); err != nil {
			return &client.RequestError{Message: err.Error()} // not transient
		}
	}
	return nil
}

// format returns a summary line, followed by the indented console output and error.
func (r *functionRun) format() string {
	summary := fmt.Sprintf("%s %s %s %.0fms caller=%s node=%s run=%s", client.FormatMillis(r.Time), r.Function, r.Outcome, r.DurationMs, r.Caller, r.Node, r.ID)
	if r.Attempts > 1 {
		summary += fmt.Sprint(" attempts=", r.Attempts)
	}
	lines := []string{client.EscapeLine(summary)}
	for _, line := range r.Console {
		lines = append(lines, client.EscapeLines(line.Level+": "+line.Text))
	}
	if r.Error != "" || r.Stack != "" {
		lines = append(lines, client.EscapeLines(r.Error+"\n"+r.Stack))
	}
	return strings.Join(lines, "\n  ") + "\n"
}

// errorPrinter prints the errors of a repeated operation, omitting consecutive duplicates.
type errorPrinter struct {
	out  io.Writer
	last string
}

// print prints err, which is nil after a success, unless the command has been interrupted.
func (p *errorPrinter) print(ctx context.Context, err error) {
	switch {
	case err == nil:
		p.last = ""
	case !errors.Is(ctx.Err(), context.Canceled) && err.Error() != p.last:
		p.last = err.Error()
		fmt.Fprintln(p.out, "error:", client.EscapeLines(p.last))
	}
}
