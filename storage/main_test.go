package storage_test

import (
	"testing"

	"github.com/trellisdb/trellis/storage/testscale"
)

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	testscale.ReduceRapidChecks()
	m.Run()
}
