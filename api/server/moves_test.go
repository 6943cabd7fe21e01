package server

import (
	"testing"

	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func FuzzMoveRequest(f *testing.F) {
	for _, to := range []string{`7`, `"new"`, `0`, `4294967297`, `[1]`} {
		f.Add([]byte(`{"application":"acme/shop","to":` + to + `}`))
	}
	f.Fuzz(func(t *testing.T, body []byte) {
		if _, to, err := parseMoveRequest(body); err == nil && to != node.NewPartition && (to == 0 || to > command.MaxPartitions) {
			t.Errorf("%q has the target %d", body, to)
		}
	})
}
