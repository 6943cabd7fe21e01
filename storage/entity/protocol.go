package entity

import "github.com/trellisdb/trellis/storage/fault"

// A protocol is a version of what nodes agree on: the commands in the log, what these write,
// and the messages between nodes. A cluster uses the newest that all its members understand.
// docs/versions.md says when to raise these numbers.
const (
	// Protocol is the newest protocol that this program understands.
	Protocol = 10
	// OldestProtocol is the oldest. Every member of this program's cluster must understand it.
	OldestProtocol = 9
)

// CheckProtocol returns fault.Conflict if this program must not work on data of a cluster that
// uses a protocol. 0: the cluster has not agreed on one yet.
func CheckProtocol(used uint32) error {
	switch {
	case used > Protocol:
		return fault.New(fault.Conflict, "the cluster uses protocol %d, and this version of Trellis understands only %d: run the version that the other nodes run, or a newer one",
			used, Protocol)
	case used != 0 && used < OldestProtocol:
		return fault.New(fault.Conflict, "the cluster uses protocol %d, and this version of Trellis needs %d: upgrade all nodes to a version between first",
			used, OldestProtocol)
	}
	return nil
}
