//go:build e2e

package resttest_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/waittest"
)

// TestReplicaMoves verifies that a node closes its streams when its replica is moved away, and that
// positions remain valid on the new node.
func TestReplicaMoves(t *testing.T) {
	r := startSingleReplica(t)
	r.OK("POST", "/notes", `[{"name":"a"},{"name":"b"}]`)
	polling, s := follow(r, "notes", ""), follow(r, "notes", "").stream()
	defer func() { _ = s.body.Close() }()
	polling.catchUp()
	for !s.complete {
		if !s.next() { // Reconnect, because the stream can time out on a busy machine.
			s = s.stream()
		}
	}
	r.OK("DELETE", "/notes/a", "")
	from := slices.IndexFunc(r.Cluster.Servers[:], func(s *apitest.Server) bool { return s.Node.CheckLocal(entity.FirstApp) == nil })
	member, err := r.Node.FindMember(t.Context(), fmt.Sprint("n", from+1))
	if err = errors.Join(err, r.Node.SetMemberState(t.Context(), member.ID, entity.Draining, false)); err != nil {
		t.Fatal(err)
	}
	waittest.Until(t, "the replica has moved", func() bool { return r.Cluster.Servers[from].Node.CheckLocal(entity.FirstApp) != nil })
	waittest.Until(t, "the stream ends", func() bool { return !s.next() })
	waittest.Until(t, "a write is taken", func() bool { return r.Request("PUT", "/notes/c", `{"n":1}`).Status == 200 })
	for _, c := range []*liveClient{polling, s.liveClient} {
		if c.catchUp(); c.resets != 1 || len(c.rows) != 2 || !maps.Equal(c.rows, polling.rows) {
			t.Errorf("%d resets, %v", c.resets, c.rows)
		}
	}
}
