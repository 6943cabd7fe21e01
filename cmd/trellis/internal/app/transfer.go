package app

import (
	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
)

// transferClient is a client for exporting from and importing into one application.
type transferClient struct {
	client.AppClient
	credentials bool
}

func (c *transferClient) addFlags(cmd *cobra.Command) {
	c.AddAppFlags(cmd)
	cmd.Flags().BoolVar(&c.credentials, "credentials", false, "include password hashes (superuser only)")
}
