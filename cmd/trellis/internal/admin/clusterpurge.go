package admin

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
)

// purge returns the command that deletes an application without a retention period.
func (o *clusterCommand) purge() *cobra.Command {
	var confirmed bool
	cmd := &cobra.Command{
		Use: "purge ORG/APP", Short: "Delete an application and free its disk space immediately",
		Long: `Delete an application and purge its data without waiting for --purge-after. The
application cannot be restored, except from a backup. The command works on a
nearly full disk, and the space is freed in the background.

APP is a name or a UUID, and the application may already be deleted. If a live
and a deleted application have the name, the command fails and prints their UUIDs.`,
		Args: cobra.ExactArgs(1),
		RunE: func(c *cobra.Command, args []string) error {
			org, app, _ := strings.Cut(args[0], "/")
			if org == "" || app == "" {
				return fmt.Errorf("application must be specified as ORG/APP (got %q)", args[0])
			}
			if !confirmed {
				return fmt.Errorf("purging %s cannot be undone; add --yes to confirm", args[0])
			}
			query := url.Values{"confirm_application_identifier": {app}, "purge": {"true"}}
			resp, err := o.Send(c.Context(), http.MethodDelete, "/management/orgs/"+url.PathEscape(org)+"/apps/"+url.PathEscape(app)+"?"+query.Encode(), nil)
			if err != nil {
				return err
			}
			_ = resp.Body.Close() // The status alone confirms the deletion.
			if o.json {
				return printJSON(c.OutOrStdout(), map[string]string{"application": args[0]})
			}
			fmt.Fprintf(c.OutOrStdout(), "deleted %s; its data is being purged\n", args[0])
			return nil
		},
	}
	cmd.Flags().BoolVar(&confirmed, "yes", false, "confirm that the application's data is deleted permanently")
	return cmd
}
