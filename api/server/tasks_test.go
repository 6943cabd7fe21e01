package server

import (
	"testing"

	"github.com/trellisdb/trellis/storage/entity"
)

func TestTaskIDs(t *testing.T) {
	want := entity.NewID()
	if p, id, ok := parseTaskID(taskID(7, want)); !ok || p != 7 || id != want {
		t.Errorf("task %s became %d %s %v", want, p, id, ok)
	}
	for _, bad := range []string{"", "7", "7-", "-" + want.String(), "x-" + want.String(), want.String() + "x", "4294967296-" + want.String()} {
		if _, _, ok := parseTaskID(bad); ok {
			t.Errorf("parseTaskID accepted %q", bad)
		}
	}
}
