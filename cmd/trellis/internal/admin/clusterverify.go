package admin

import (
	"fmt"
	"io"
	"slices"

	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/node"
)

const (
	mismatchRunbook = "docs/operations/runbooks/replicas-differ.md"
)

func printDigests(w io.Writer, replicas []node.ReplicaDigest) {
	for _, r := range replicas {
		line := r.Error
		if line == "" {
			line = fmt.Sprintf("log index %d, %d keys, %s", r.Applied, r.Keys, r.Sum)
		}
		if r.Copied != 0 {
			line += fmt.Sprintf(", copied from a leader at index %d", r.Copied)
		}
		if r.Rejected {
			line += " (REJECTED)"
		}
		fmt.Fprintf(w, "  %s: %s\n", r.Node, line)
	}
}

// printIntegrity prints the results of verification for "trellis cluster status".
func printIntegrity(w io.Writer, v *server.ClusterView) {
	var times []int64
	var mismatches uint64
	for _, p := range v.Partitions {
		for _, r := range p.Replicas {
			if r.Corrupt != "" {
				fmt.Fprintf(w, "corrupt file: partition %d on %s: %s; see docs/operations/runbooks/corrupt-file.md\n", p.Partition, r.Node, r.Corrupt)
			}
			if r.Rejected && p.Partition == 0 {
				fmt.Fprintf(w, "quarantined node: the system partition differs on %s; see docs/operations/runbooks/node-is-quarantined.md\n", r.Node)
			}
		}
		if p.Verification == nil {
			continue
		}
		if mismatches += p.Verification.Mismatches; p.Verification.NoMajority {
			fmt.Fprintf(w, "no majority: the replicas of partition %d differ (a recent copy of another replica does not count); see %s\n", p.Partition, mismatchRunbook)
		} else if p.Verification.Complete {
			times = append(times, p.Verification.Time)
		}
	}
	if len(times) > 0 {
		fmt.Fprintf(w, "verified: %d of %d partitions in the last %s; comparisons with a mismatch so far: %d\n", len(times), len(v.Partitions), since(slices.Min(times)), mismatches)
	}
}
