package query

import (
	"testing"

	"github.com/trellisdb/trellis/storage/testscale"
)

func TestMain(m *testing.M) {
	testscale.ReduceGC()
	m.Run()
}
