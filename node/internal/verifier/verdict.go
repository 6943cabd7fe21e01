package verifier

import (
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// comparison holds the state hashes of a partition's replicas.
type comparison struct {
	before   entity.Verification // the partition's record when the comparison started
	replicas []entity.Replica
	digests  []ReplicaDigest // in the order of replicas
}

// judge returns the record that follows previous, and sets [ReplicaDigest.Rejected] for the
// replicas that a majority outvotes.
func (c *comparison) judge(previous entity.Verification) entity.Verification {
	v := previous
	v.Version = previous.Version + 1
	v.Complete = true
	v.Rejected = nil
	sums := map[string]bool{}
	for i := range c.replicas {
		// An earlier verdict stands until the replica is replaced, because its node may be down.
		r, d := &c.replicas[i], &c.digests[i]
		for _, id := range previous.Rejected {
			if old, _ := entity.ParseServerID(id); old.Node == r.Node && d.Sum == "" {
				r.Number = old.Number // It may still substitute for the planned replica.
			}
		}
		d.Rejected = slices.Contains(previous.Rejected, r.ServerID())
		if d.Sum != "" && !d.Rejected {
			sums[d.Sum], v.Index = true, d.Applied
		} else {
			v.Complete = false
		}
	}
	correct := c.majority(previous.Agreed)
	allVoted := true
	for i, r := range c.replicas {
		d := &c.digests[i]
		differs := correct != "" && d.Sum != "" && d.Sum != correct
		d.Rejected = d.Rejected || differs
		if d.Rejected {
			v.Rejected = append(v.Rejected, r.ServerID())
		} else if r.Voter && d.Sum == "" {
			allVoted = false
		}
	}
	if len(sums) > 1 {
		v.Mismatches++
		v.NoMajority = correct == ""
	} else if allVoted {
		v.NoMajority = false
	}
	if allVoted && !v.NoMajority {
		v.Agreed = v.Index
	}
	return v
}

// majority returns the hash that most of the voters share, or "" if there is none.
//
// A replica that has copied a leader's state after the last agreement repeats any error of that
// leader, so it is not an independent witness. The majority must also have more witnesses than any
// other hash. Every hash has at least one, because the source of a copy may have been removed.
func (c *comparison) majority(agreed uint64) string {
	voters := 0
	votes := map[string]int{}
	witnesses := map[string]int{}
	for i, d := range c.digests {
		if !c.replicas[i].Voter {
			continue
		}
		voters++
		if d.Sum != "" && !d.Rejected {
			votes[d.Sum]++
			if d.Copied <= agreed {
				witnesses[d.Sum]++
			}
		}
	}
	winner := ""
	for sum, count := range votes {
		if 2*count > voters {
			winner = sum
		}
	}
	for _, d := range c.digests {
		disagrees := d.Sum != "" && d.Sum != winner && !d.Rejected
		if disagrees && max(1, witnesses[d.Sum]) >= witnesses[winner] {
			return ""
		}
	}
	return winner
}
