package functions_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestReplicaMoves verifies that a node closes its streams when its replica is moved away, and that
// positions remain valid on the new node.
func TestReplicaMoves(t *testing.T) {
	r := startSingleReplica(t)
	r.OK("POST", "/notes", `[{"name":"a"},{"name":"b"}]`)
	polling, s := resttest.Follow(r, "notes", ""), streamOf(resttest.Follow(r, "notes", ""))
	defer func() { _ = s.body.Close() }()
	polling.CatchUp()
	for !s.Complete {
		if !s.next() { // Reconnect, because the stream can time out on a busy machine.
			s = streamOf(s.LiveClient)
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
	for _, c := range []*resttest.LiveClient{polling, s.LiveClient} {
		if c.CatchUp(); c.Resets != 1 || len(c.Rows) != 2 || !maps.Equal(c.Rows, polling.Rows) {
			t.Errorf("%d resets, %v", c.Resets, c.Rows)
		}
	}
}
