package tasks

import "github.com/trellisdb/trellis/storage/entity"

// runsWhilePaused reports whether a paused cluster runs tasks of the given kind.
//
// A restored cluster is paused because the original may still be running, and the copy must not
// repeat or undo its work in other systems. This is an allow-list, so that a new kind cannot have
// such an effect by accident. The tasks of all other kinds stay in the queue, unchanged, until the
// cluster is resumed.
func runsWhilePaused(kind string) bool {
	switch kind {
	// These kinds change only the cluster's own data.
	case entity.TaskExpireTokens, entity.TaskExpireResponses, entity.TaskExpireJobs, entity.TaskExpireUploads, entity.TaskTrimJournals,
		entity.TaskReseal, entity.TaskDropEdges, entity.TaskReindex, entity.TaskClear, entity.TaskFanOut,
		entity.TaskFollow, entity.TaskCascade, entity.TaskDropCollection, entity.TaskCountUsage, entity.TaskUpgradeSearch, entity.TaskUpgradeRules,
		entity.TaskUnlinkDevices, entity.TaskDropEndedLinks, entity.TaskDeploy, entity.TaskFailStoreJobs, entity.TaskImportFile, entity.TaskExportFile:
		return true
	// These kinds write only under the cluster's own ID. While the cluster is paused, DropBlob
	// always writes a tombstone instead of deleting an object.
	case entity.TaskBackup, entity.TaskArchiveLog, entity.TaskDropBlob:
		return true
	}
	return false
}
