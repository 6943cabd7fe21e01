package main

import "github.com/spf13/cobra"

// transferClient is an API client for exporting from and importing into one application. It acts as
// an administrator of that application.
type transferClient struct {
	apiClient
	org, app    string
	credentials bool
}

func (c *transferClient) addFlags(cmd *cobra.Command) {
	c.addAppFlags(cmd)
	cmd.Flags().BoolVar(&c.credentials, "credentials", false, "include password hashes (superuser only)")
}

// addAppFlags adds the flags that select the node and the application.
func (c *transferClient) addAppFlags(cmd *cobra.Command) {
	c.allowTokenAuth = true
	c.apiClient.addFlags(cmd)
	cmd.Flags().StringVar(&c.org, "org", "", "name of the organization (default in a project: from --env)")
	cmd.Flags().StringVar(&c.app, "app", "", "name of the application (default in a project: from --env)")
	_ = cmd.MarkFlagRequired("org") // cannot fail, because both flags are defined above
	_ = cmd.MarkFlagRequired("app")
	_ = cmd.Flags().SetAnnotation("app", environmentAnnotation, []string{"true"})
}

// credentialsHelp is the help text on authentication for commands that access an application.
const credentialsHelp = `The command uses the credential of the project's "trellis dev" or of
"trellis login", unless one of these variables is set. The first one is used:

  TRELLIS_TOKEN
      an API key, or an access token of an administrator of the application
  TRELLIS_CLIENT_ID and TRELLIS_CLIENT_SECRET
      the client credentials of the application's organization
  TRELLIS_SUPERUSER_PASSWORD
      the password of the superuser`
