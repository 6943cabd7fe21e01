package links

import (
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/leaktest"
)

func TestMain(m *testing.M) {
	leaktest.Exit(m.Run())
}
