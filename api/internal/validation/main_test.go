package validation

import (
	"testing"

	"github.com/trellisdb/trellis/storage/testscale"
)

func TestMain(m *testing.M) {
	testscale.OmitSlowTests()
	m.Run()
}
