package verifier

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestVerdicts(t *testing.T) {
	// Each letter is a voter's hash. Uppercase marks an unverified copy, and "-" a missing hash.
	for _, test := range []struct {
		sums, rejected                string
		disputed, noMajority, advance bool
	}{
		{sums: "a", advance: true},
		{sums: "aAA", advance: true},
		{sums: "aA-"},
		{sums: "aab", rejected: "2", advance: true},
		{sums: "aaB", rejected: "2", advance: true},
		{sums: "aAb", noMajority: true},
		{sums: "AAb", noMajority: true},
		{sums: "ab-", noMajority: true},
		{sums: "abc", noMajority: true},
		{sums: "aaAbb", noMajority: true},
		{sums: "aab--", noMajority: true},
		{sums: "aaab-", rejected: "3"},
		{sums: "aA-", disputed: true, noMajority: true},
		{sums: "aaa", disputed: true, advance: true},
	} {
		var c comparison
		for i, sum := range strings.Split(test.sums, "") {
			d := ReplicaDigest{Node: entity.NodeID(fmt.Sprint(i)), Applied: 30, Copied: 10, Sum: strings.Trim(strings.ToLower(sum), "-")}
			if d.Sum != sum {
				d.Copied = 20
			}
			c.digests, c.replicas = append(c.digests, d), append(c.replicas, entity.Replica{Node: d.Node, Number: 1, Voter: true})
		}
		v, rejected := c.judge(entity.Verification{Agreed: 10, NoMajority: test.disputed}), ""
		for _, server := range v.Rejected {
			rejected += server[:1]
		}
		if rejected != test.rejected || v.NoMajority != test.noMajority || (v.Agreed == 30) != test.advance || v.Complete == strings.Contains(test.sums, "-") {
			t.Errorf("%+v: got %+v", test, v)
		}
	}
}
