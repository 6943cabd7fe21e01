package main

import (
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
)

func TestLaggingPartitionCausesAWarning(t *testing.T) {
	at := time.Now()
	var out strings.Builder
	warnIfAfterEnd(&out, at, []recovery.Loaded{
		{Partition: 0, Replayed: backup.Replayed{Last: at.Add(-time.Second)}},
		{Partition: 1, Replayed: backup.Replayed{Last: at.Add(-time.Hour), Exhausted: true}},
	})
	if got := out.String(); !strings.Contains(got, "partition 1 ") || strings.Contains(got, "partition 0 ") {
		t.Errorf("got %q, want a warning about only partition 1", got)
	}
}
