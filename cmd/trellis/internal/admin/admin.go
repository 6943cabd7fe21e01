// Package admin implements the commands for operators: managing a cluster, creating and restoring
// backups, checking and recovering a data directory, and reading quotas and the audit log.
package admin

import "github.com/spf13/cobra"

// Commands returns the commands for operators.
func Commands() []*cobra.Command {
	return []*cobra.Command{
		newCluster(), newCertificates(),
		newBackup(), newRestore(), newCheck(),
		newQuota(), newAdvice(), newAudit(),
	}
}
