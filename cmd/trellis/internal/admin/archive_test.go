package admin

import (
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/node/backup"
	"github.com/trellisdb/trellis/node/recovery"
)

func TestIdlePartitionsShareOneNote(t *testing.T) {
	at := time.Now()
	var out strings.Builder
	warnIfAfterEnd(&out, at, []recovery.Loaded{
		{Partition: 0, Replayed: backup.Replayed{Last: at.Add(-time.Second)}},
		{Partition: 1, Replayed: backup.Replayed{Last: at.Add(-time.Hour), Exhausted: true}},
		{Partition: 2, Replayed: backup.Replayed{Last: at.Add(-time.Minute), Exhausted: true}},
	})
	if got := out.String(); !strings.Contains(got, "partitions [1 2] ") || strings.Contains(got, "warning") {
		t.Errorf("got %q, want a note about partitions 1 and 2", got)
	}
}
