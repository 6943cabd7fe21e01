package members

import (
	"cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
)

// unversionedFormats maps messages to the wording that release 0.3 stores for a command without a
// version; see [command.Command.IsSupported]. Replicas must store identical bytes, so it is needed
// for as long as nodes of that release can be members.
var unversionedFormats = map[string]string{
	"invalid node ID or state in join request from %q":                                  "a node cannot join as %q",
	"node %s was removed from the cluster; it must rejoin with an empty data directory": "node %s was removed from the cluster; it can come back only with an empty data directory",
	"node name %s is already in use by %s":                                              "the cluster has a node called %s already: %s",
	"unknown member state %d":                                                           "no such state of a member: %d",
	"node %s is not a member of the cluster":                                            "no node %s in the cluster",
	"node %s was permanently removed from the cluster":                                  "node %s was removed from the cluster, which is final",
	"placement of partition %d was modified concurrently":                               "partition %d: the placement has changed meanwhile",
	"new placement of partition %d is older than the current one":                       "partition %d: the placement would go back",
	"duplicate placement for partition %d":                                              "partition %d is placed twice",
	"placement of partition %d has no replicas":                                         "partition %d: a placement without replicas",
	"placement of partition %d contains invalid replica %s":                             "partition %d: replica %s has no number of its own",
	"placement of partition %d contains duplicate replica %s":                           "partition %d: replica %s occurs twice",
	"placement of partition %d has no voters":                                           "partition %d: a placement without voters",
	"missing cluster ID":                                                                "a cluster needs an id",
}

// reject is like [command.Reject] for a command that may have no version.
func reject(tx *txn.Tx, code fault.Code, format string, args ...any) error {
	stored := format
	if tx.Unversioned {
		stored = cmp.Or(unversionedFormats[format], format)
	}
	return command.Reject(code, stored, args...)
}
