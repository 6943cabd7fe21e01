// Package app implements the commands for application developers: creating, running and deploying
// a project, managing its functions, site and keys, importing and exporting data, and serving MCP.
package app

import "github.com/spf13/cobra"

// Commands returns the commands for application developers.
func Commands() []*cobra.Command {
	return []*cobra.Command{
		newInit(), newDev(), newTypes(),
		newPull(), newDiff(), newApply(), newDeploy(), newUndeploy(), newMigrations(),
		newCall(), newCalls(), newLogs(), newSecrets(),
		newSite(), newHosts(), newKeys(),
		newExport(), newImport(), newMCP(),
	}
}
