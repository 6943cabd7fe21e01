package faults

import (
	"testing"

	"github.com/trellisdb/trellis/bench/internal/server"
)

func TestRestoredDigestsAreComparedAtTheSameIndex(t *testing.T) {
	live := liveDigests{{1, 10}: "aa11", {1, 20}: "bb22", {2, 10}: "cc33"}
	for _, tc := range []struct {
		restored server.Digest
		compared int
		differs  bool
	}{
		{server.Digest{Partition: 1, Applied: 20, Sum: "bb"}, 1, false},
		{server.Digest{Partition: 1, Applied: 20, Sum: "aa"}, 1, true},
		{server.Digest{Partition: 2, Applied: 10, Sum: "aa"}, 1, true},
		{server.Digest{Partition: 2, Applied: 20, Sum: "bb"}, 0, false},
	} {
		if compared, err := live.compare([]server.Digest{tc.restored}); compared != tc.compared || (err != nil) != tc.differs {
			t.Errorf("%+v: got %d comparisons and error %v", tc.restored, compared, err)
		}
	}
}
