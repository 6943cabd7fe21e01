package pocketbase

import (
	"strings"
	"testing"
)

func TestOnlyFullSynchronizationIsReportedAsDurable(t *testing.T) {
	for synchronous, want := range map[string]string{"0": "OFF: does not sync", "1": "NORMAL: does not sync", "2": "FULL: syncs"} {
		got, err := describeDurability("wal", synchronous)
		if err != nil || !strings.Contains(got, want) {
			t.Errorf("synchronous=%s: got %q and error %v, want %q", synchronous, got, err, want)
		}
	}
	for _, unknown := range [][2]string{{"wal", ""}, {"memory", "2"}} {
		got, err := describeDurability(unknown[0], unknown[1])
		if err == nil {
			t.Errorf("%q: got %q, want an error", unknown, got)
		}
	}
}
