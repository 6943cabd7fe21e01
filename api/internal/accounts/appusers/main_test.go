package appusers

import (
	"testing"

	"github.com/trellisdb/trellis/storage/leaktest"
)

func TestMain(m *testing.M) { leaktest.Exit(m.Run()) }
