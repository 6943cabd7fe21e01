package admin

import (
	"cmp"
	"fmt"
	"net/http"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/query"
)

func newAdvice() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "advice",
		Short: "List an application's inefficient queries and the indexes to add",
		Long: `List the queries that examined many keys per result, most expensive first,
with the indexes to add. Each node keeps a query in memory for 24 hours after
its last run, without its values.`,
		Args: cobra.NoArgs,
	}
	c := &client.AppClient{}
	return c.Command(cmd, func([]string) error {
		var list struct {
			Data    []query.InefficientQuery
			Missing []struct{ Node string }
		}
		if err := c.Exchange(cmd.Context(), client.RequestTimeout, http.MethodGet, c.AppPath("/advice"), nil, &list); err != nil {
			return err
		}
		for _, m := range list.Missing {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning: the queries of this unreachable node are missing:", client.EscapeLine(cmp.Or(m.Node, "(name hidden)")))
		}
		if len(list.Data) == 0 {
			fmt.Fprintln(cmd.OutOrStdout(), "No inefficient queries.")
		}
		for _, q := range list.Data {
			source := cmp.Or(q.Collection, "connections")
			if q.UnderRule {
				source += " (under the read rule)"
			}
			fmt.Fprintf(cmd.OutOrStdout(), "%s\n  runs=%d examined=%d returned=%d last=%s\n  %s\n",
				client.EscapeLine(source+": "+q.Query), q.Runs, q.Examined, q.Returned, client.FormatMillis(q.LastRun), client.EscapeLine(q.Advice.Message))
		}
		return nil
	})
}
