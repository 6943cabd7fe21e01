package entity

import (
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
)

// Supported protocol versions. A protocol version determines the format of log commands, of the
// data that those commands write, and of the messages between nodes. A cluster uses the newest
// version that all of its members support. See docs/contributing/releases.md for when to increase
// these constants.
const (
	// Protocol is the newest protocol version that this binary supports.
	Protocol = 16
	// OldestProtocol is the oldest protocol version that this binary supports. A node can run only
	// in a cluster whose other members all support at least this version.
	OldestProtocol = 13
)

// ExtendedRuleVersion is the first byte of an encoded rule or condition that has the syntax of
// protocol 13. Older ones have version 1.
const ExtendedRuleVersion = 2

// LatestRuleVersion is the first byte of an encoded rule or condition that has the syntax of
// protocol 14.
const LatestRuleVersion = 3

// CheckNewSyntax returns an Overloaded error, which clients retry, unless a cluster with the given
// protocol version can store or replicate a condition that has the syntax of protocol 14.
func CheckNewSyntax(used uint32) error {
	if used >= 14 {
		return nil
	}
	return fault.New(fault.Overloaded, "condition has syntax that needs protocol 14, but the cluster uses protocol %d; retry after all nodes are upgraded", used)
}

// ErrOldData is wrapped by the errors for data that an earlier release must upgrade first.
var ErrOldData = errors.New("data is too old for this version of Trellis")

// CheckProtocol returns a Conflict error if this binary does not support the protocol version that
// a cluster uses. Version 0, which means that the cluster has not chosen a version yet, is always
// accepted.
func CheckProtocol(used uint32) error {
	switch {
	case used > Protocol:
		return fault.New(fault.Conflict, "cluster uses protocol %d, but this version of Trellis supports at most %d; upgrade this node",
			used, Protocol)
	case used != 0 && used < OldestProtocol:
		return fault.New(fault.Conflict, "cluster uses protocol %d, but this version of Trellis requires at least %d; "+
			`upgrade all nodes to Trellis %s first, and wait until "trellis cluster status" shows protocol %[2]d`,
			used, OldestProtocol, upgradePath(used))
	}
	return nil
}

// upgradePath names the releases that upgrade a cluster from an unsupported protocol version.
func upgradePath(used uint32) string {
	switch {
	case used < 11:
		return "0.2, then to 0.3 and then to 0.4"
	case used < 12:
		return "0.3 and then to 0.4"
	}
	return "0.4"
}
