// Package protocol defines the versions of replicated behavior, and names their differences.
//
// A protocol version determines the format and the effect of log commands, the data that they
// write, and the messages between nodes. A cluster uses the newest version that all of its members
// support. See docs/contributing/releases.md for the rules.
package protocol

import (
	"errors"
	"fmt"

	"github.com/trellisdb/trellis/internal/fault"
)

const (
	// Newest is the newest version that this binary supports.
	Newest = 17
	// OldestPeer is the version of the previous release. Until its cluster uses that version, a node
	// only replays its logs and manages the membership.
	OldestPeer = 14
	// Oldest is the oldest version whose commands this binary applies. It must never increase, because
	// killed nodes and log archives hold acknowledged writes only as commands.
	Oldest = 13
	// OldestState is the oldest version whose state this binary reads. It must never increase either.
	OldestState = 9
)

// ErrOldData is wrapped by the errors for data that only an earlier release can read.
var ErrOldData = errors.New("data is too old for this version of Trellis")

// ExportRemedy is the remedy for data that predates [OldestState].
const ExportRemedy = `open the data with the build that wrote it, such as commit 1d0ac1b, run "trellis export --credentials" ` +
	`for each application, and import the files with this version; see docs/operations/upgrade.md`

// Check returns a Conflict error if this binary cannot read the state of a cluster that uses the
// given version. It accepts version 0, which means that the cluster has not chosen one yet.
func Check(used uint32) error {
	switch {
	case used > Newest:
		return fault.New(fault.Conflict, "cluster uses protocol %d, but this version of Trellis supports at most %d; upgrade this node", used, Newest)
	case used != 0 && used < OldestState:
		return fault.New(fault.Conflict, "cluster uses protocol %d, which predates Trellis 0.1.0; %s", used, ExportRemedy)
	}
	return nil
}

// Release names the release that introduced a version up to [Oldest].
func Release(version uint32) string {
	const format = "Trellis %s (commit %s)"
	switch {
	case version >= Oldest:
		return fmt.Sprintf(format, "0.4", "83aa519f")
	case version == 12:
		return fmt.Sprintf(format, "0.3", "203ae993")
	case version > OldestState:
		return fmt.Sprintf(format, "0.2", "1152d594")
	}
	return fmt.Sprintf(format, "0.1", "17420338")
}
