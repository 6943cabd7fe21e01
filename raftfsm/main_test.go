package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

func TestMain(m *testing.M) {
	testscale.ReduceGCOfSmallHeap()
	testscale.ReduceRapidChecks()
	m.Run()
}
