package faults

import (
	"testing"

	"github.com/trellisdb/trellis/bench/internal/server"
)

func TestRemainingCopyIsDetected(t *testing.T) {
	routes := map[string]int{"acme/shop": 2, "acme/blog": 2}
	replicas := []server.Digest{{Partition: 0, Applications: 1}, {Partition: 1}, {Partition: 2, Applications: 2}}
	if err := checkCopies(routes, replicas); err != nil {
		t.Error(err)
	}
	if checkCopies(routes, append(replicas, server.Digest{Partition: 1, Applications: 1})) == nil {
		t.Error("a copy in the source partition was accepted")
	}
}
