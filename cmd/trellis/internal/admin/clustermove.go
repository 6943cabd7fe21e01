package admin

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	movesPath        = "/system/cluster/moves"
	movePollInterval = 250 * time.Millisecond
	// movePollTimeout is the time for which failed polls are retried, such as during an election.
	movePollTimeout = 30 * time.Second
)

// sendJSON is like [client.Client.Do], but sends a JSON body.
func (o *clusterCommand) sendJSON(ctx context.Context, method, path string, body, data any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	o.ContentType = "application/json"
	return o.DoWithTimeout(ctx, client.RequestTimeout, method, path, bytes.NewReader(text), data)
}

func (o *clusterCommand) newSetPartitionsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "partitions N", Short: "Raise the number of application partitions",
		Long: `Raise the number of application partitions, up to 1024. All nodes must be up.
Partitions cannot be removed. Existing applications stay in their partitions
until you run "trellis cluster move".`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			total, err := strconv.ParseUint(args[0], 10, 32)
			if err != nil || total == 0 {
				return fmt.Errorf("partitions must be a positive number (got %q)", args[0])
			}
			var result server.ClusterSettings
			if err := o.sendJSON(c.Context(), http.MethodPut, "/system/cluster/settings", map[string]uint64{"partitions": total}, &result); err != nil {
				return err
			}
			if o.json {
				return printJSON(c.OutOrStdout(), result)
			}
			fmt.Fprintf(c.OutOrStdout(), "application partitions: %d\n", result.Partitions)
			return nil
		},
	}
}

func (o *clusterCommand) newMoveCommand() *cobra.Command {
	var to string
	var noWait bool
	cmd := &cobra.Command{
		Use: "move ORG/APP --to PARTITION", Short: "Move an application to another partition",
		Long: `Move an application to another partition while it serves requests, and wait
until it has switched to that partition. Interrupting this command does not
cancel the move; "trellis cluster moves cancel" does.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			req := server.MoveRequest{Application: args[0], To: to}
			if p, err := strconv.ParseUint(to, 10, 32); err == nil {
				req.To = p
			} else if to != "new" {
				return fmt.Errorf(`--to must be a partition number or "new" (got %q)`, to)
			}
			var m server.MoveView
			if err := o.sendJSON(c.Context(), http.MethodPost, movesPath, req, &m); err != nil {
				return err
			}
			if !noWait {
				if err := o.awaitSwitch(c.Context(), c.ErrOrStderr(), &m); err != nil {
					return fmt.Errorf(`stopped waiting for move %d, which continues (see "trellis cluster moves%s"): %w`, m.ID, o.ServerFlags, err)
				}
			}
			if m.State == entity.MoveAborted.String() {
				return fmt.Errorf("move %d was aborted, and %s stays in partition %d: %s", m.ID, m.Application, m.From, m.Error)
			}
			return o.printMove(c.OutOrStdout(), &m)
		},
	}
	cmd.Flags().StringVar(&to, "to", "", `number of the target partition, or "new" to add a dedicated partition`)
	cmd.Flags().BoolVar(&noWait, "no-wait", false, "return as soon as the move has started")
	return cmd
}

// awaitSwitch updates m until the move is no longer copying, and prints its progress.
func (o *clusterCommand) awaitSwitch(ctx context.Context, progress io.Writer, m *server.MoveView) error {
	for printed, responded := "", time.Now(); m.State == entity.MoveCopying.String(); {
		if line := describeMove(m); line != printed {
			fmt.Fprintln(progress, line)
			printed = line
		}
		if !backoff.Sleep(ctx, movePollInterval) {
			return ctx.Err()
		}
		var list []server.MoveView
		if err := o.Do(ctx, http.MethodGet, movesPath, &list); err != nil {
			if time.Since(responded) > movePollTimeout {
				return err
			}
			continue
		}
		i := slices.IndexFunc(list, func(other server.MoveView) bool { return other.ID == m.ID })
		if i < 0 {
			return fmt.Errorf("the cluster does not list move %d", m.ID)
		}
		*m, responded = list[i], time.Now()
	}
	return nil
}

func describeMove(m *server.MoveView) string {
	line := fmt.Sprintf("move %d of %s from partition %d to %d: %s, %d%%, %s", m.ID, m.Application, m.From, m.To, m.State, m.Percent, formatBytes(m.Bytes))
	if m.Error != "" {
		line += "; " + m.Error
	}
	return line
}

func (o *clusterCommand) printMove(w io.Writer, m *server.MoveView) error {
	if o.json {
		return printJSON(w, m)
	}
	fmt.Fprintln(w, describeMove(m))
	return nil
}

func (o *clusterCommand) newMovesCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "moves", Short: "List the running moves of applications and the last 100 finished ones", Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var list []server.MoveView
			if err := o.Do(c.Context(), http.MethodGet, movesPath, &list); err != nil {
				return err
			}
			if o.json {
				return printJSON(c.OutOrStdout(), list)
			}
			client.PrintTable(c.OutOrStdout(), func(add func(...any)) {
				add("ID", "APPLICATION", "FROM", "TO", "STATE", "PROGRESS", "COPIED", "ATTEMPTS", "STARTED", "CHANGED", "REASON")
				for _, m := range list {
					add(m.ID, m.Application, m.From, m.To, m.State, fmt.Sprint(m.Percent, "%"), formatBytes(m.Bytes), m.Attempts, fmt.Sprint(since(m.Started), " ago"), fmt.Sprint(since(m.Changed), " ago"), m.Error)
				}
			})
			return nil
		},
	}
	cmd.AddCommand(&cobra.Command{
		Use: "cancel ID", Short: "Cancel a move that is still copying", Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			var m server.MoveView
			if err := o.Do(c.Context(), http.MethodDelete, movesPath+"/"+url.PathEscape(args[0]), &m); err != nil {
				return err
			}
			return o.printMove(c.OutOrStdout(), &m)
		},
	})
	return cmd
}
