package raftfsm

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	testscale.ReduceRapidChecks()
	m.Run()
}
