package client

import (
	"errors"
	"fmt"
	"net/url"
	"strings"

	"github.com/spf13/cobra"
)

// AppClient is a client for one application. It acts as an administrator of that application.
type AppClient struct {
	Client
	Org, App string // names or UUIDs
}

// AddAppFlags adds the flags that select the node and the application.
func (c *AppClient) AddAppFlags(cmd *cobra.Command) {
	c.AllowTokenAuth = true
	c.AddFlags(cmd)
	cmd.Flags().StringVar(&c.Org, "org", "", "name of the organization (default in a project: from --env)")
	cmd.Flags().StringVar(&c.App, "app", "", "name of the application (default in a project: from --env)")
	_ = cmd.MarkFlagRequired("org") // cannot fail, because both flags are defined above
	_ = cmd.MarkFlagRequired("app")
	_ = cmd.Flags().SetAnnotation("app", environmentAnnotation, []string{"true"})
}

// Command completes cmd with the flags that select an application, and with run. It escapes run's
// error, because the application's code controls parts of error messages.
func (c *AppClient) Command(cmd *cobra.Command, run func(args []string) error) *cobra.Command {
	c.ContentType = "application/json"
	c.AddAppFlags(cmd)
	if cmd.Long == "" {
		cmd.Long = cmd.Short + "."
	}
	cmd.Long += "\n\n" + CredentialsHelp
	cmd.RunE = func(_ *cobra.Command, args []string) error {
		err := run(args)
		if err == nil || errors.Is(err, ErrReported) {
			return err
		}
		return errors.New(EscapeLines(err.Error()))
	}
	return cmd
}

// AppPath returns the management path of the application, followed by suffix.
func (c *AppClient) AppPath(suffix string) string {
	return fmt.Sprintf("/management/orgs/%s/apps/%s%s", url.PathEscape(c.Org), url.PathEscape(c.App), suffix)
}

// CredentialsHelp is the help text on authentication for commands that access an application.
const CredentialsHelp = `The command uses the credential of the project's "trellis dev" or of
"trellis login", unless one of these variables is set. The first one is used:

  TRELLIS_TOKEN
      an API key, or an access token of an administrator of the application
  TRELLIS_CLIENT_ID and TRELLIS_CLIENT_SECRET
      the client credentials of the application's organization
  TRELLIS_SUPERUSER_PASSWORD
      the password of the superuser`

// CredentialsHelpWithoutKeys is the CredentialsHelp of commands that reject API keys.
var CredentialsHelpWithoutKeys = strings.Replace(CredentialsHelp,
	"an API key, or an access token of an administrator of the application", "an access token of an administrator (not an API key)", 1)
