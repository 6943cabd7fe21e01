package admin

import (
	"fmt"
	"io"
	"net/http"
	"net/url"
	"text/tabwriter"
	"time"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

func newCertificates() *cobra.Command {
	var client client.Client
	var asJSON bool
	list := &cobra.Command{
		Use: "list", Short: "List the host names with their certificate's expiry and last error", Args: cobra.NoArgs,
		RunE: func(c *cobra.Command, _ []string) error {
			var statuses []server.CertificateStatus
			if err := client.Do(c.Context(), http.MethodGet, "/system/certificates", &statuses); err != nil {
				return err
			}
			if asJSON {
				return printJSON(c.OutOrStdout(), statuses)
			}
			return printCertificates(c.OutOrStdout(), statuses)
		},
	}
	list.Flags().BoolVar(&asJSON, "json", false, "print the output as JSON")
	retry := &cobra.Command{
		Use: "retry NAME", Short: "Retry a failed order immediately", Args: cobra.ExactArgs(1),
		Long: `Retry a failed order immediately instead of waiting for the backoff. Fix the
cause first, because failed orders count toward the CA's rate limits.`,
		RunE: func(c *cobra.Command, args []string) error {
			if err := client.Do(c.Context(), http.MethodPut, "/system/certificates/"+url.PathEscape(args[0])+"/retry", nil); err != nil {
				return err
			}
			fmt.Fprintf(c.OutOrStdout(), "retrying the order for %s; \"trellis certificates list%s\" shows the result\n", args[0], client.ServerFlags)
			return nil
		},
	}
	cmd := &cobra.Command{Use: "certificates", Short: "Inspect automatic TLS certificates"}
	client.AddFlags(cmd)
	cmd.AddCommand(list, retry)
	return cmd
}

func printCertificates(w io.Writer, statuses []server.CertificateStatus) error {
	if len(statuses) == 0 {
		fmt.Fprintln(w, "This node has no automatic certificates, because --domain is not set.")
		return nil
	}
	format := func(millis int64) string {
		if millis == 0 {
			return "-"
		}
		return time.UnixMilli(millis).UTC().Format(time.RFC3339)
	}
	table := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(table, "NAME\tSTATE\tEXPIRES\tNEXT ORDER\tFAILURES\tLAST ERROR")
	for _, s := range statuses {
		next := format(max(s.Renews, s.NextAttempt))
		lastError := s.LastError
		if s.Ordering {
			next = "in progress"
		}
		if lastError == "" {
			lastError = "-"
		}
		fmt.Fprintf(table, "%s\t%s\t%s\t%s\t%d\t%s\n", s.Name, s.State, format(s.Expires), next, s.Failures, lastError)
	}
	return table.Flush()
}
