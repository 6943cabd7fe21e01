package main

import (
	"cmp"
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"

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
	return newFunctionsCommand(cmd, func(c *functionsClient, _ []string) error {
		var list struct {
			Data    []query.InefficientQuery
			Missing []struct{ Node string }
		}
		path := fmt.Sprintf("/management/orgs/%s/apps/%s/advice", url.PathEscape(c.org), url.PathEscape(c.app))
		if err := c.exchange(cmd.Context(), requestTimeout, http.MethodGet, path, nil, &list); err != nil {
			return err
		}
		for _, m := range list.Missing {
			fmt.Fprintln(cmd.ErrOrStderr(), "warning: the queries of this unreachable node are missing:", escapeLine(m.Node))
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
				escapeLine(source+": "+q.Query), q.Runs, q.Examined, q.Returned, formatMillis(q.LastRun), escapeLine(q.Advice.Message))
		}
		return nil
	})
}
