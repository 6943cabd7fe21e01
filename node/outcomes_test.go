package node_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/simtest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestLeaderLimitsForwardedOutcomes(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		cmd := create("a")
		cmd.App, cmd.Request = newAppIn(t, n, "acme", 1), command.RequestID(entity.NewID())
		cmd.Protocol, cmd.Budget = protocol.Newest, command.DefaultBudget
		proposal := rpc.Proposal{Partition: 1, Data: command.AppendCommand(nil, &cmd)}
		// The small proposal has the request ID of a large command, so it replays a large outcome.
		cmd.Op.(command.CreateEntities).Items[0].JSON = []byte(`{"a":"` + strings.Repeat("a", 4<<20) + `"}`)
		if out, err := n.Propose(t.Context(), cmd.App, cmd); err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
		for i, r := range n.ServePropose(t.Context(), []rpc.Proposal{proposal, proposal, proposal, proposal, proposal}) {
			if retry := r.Fault != nil && r.Fault.Code == fault.Timeout; retry != (i == 4) || retry != (len(r.Outcome.Entities) == 0) {
				t.Errorf("result %d has %d entities and error %v", i, len(r.Outcome.Entities), r.Fault)
			}
		}
	})
}

func TestForwardedCommandsAreCharged(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		cmd := create("a")
		cmd.App, cmd.Protocol, cmd.Budget = newAppIn(t, n, "acme", 1), protocol.Newest, command.DefaultBudget
		for _, tt := range []struct {
			used     int64
			size     int
			returned bool
		}{{0, 1 << 20, false}, {1 << 40, 1 << 20, true}, {1 << 40, 100, false}} {
			cmd.Op.(command.CreateEntities).Items[0].JSON = []byte(`{"a":"` + strings.Repeat("a", tt.size) + `"}`)
			n.Memory().Overdraw(fairshare.Client{}, tt.used)
			r := n.ServePropose(t.Context(), []rpc.Proposal{{Partition: 1, Data: command.AppendCommand(nil, &cmd)}})[0]
			n.Memory().Release(fairshare.Client{}, tt.used)
			if r.Fault != nil || r.Outcome.Throttled != tt.returned || n.Memory().Used() != 0 {
				t.Errorf("%+v: error %v, throttled: %t, %d bytes remain charged", tt, r.Fault, r.Outcome.Throttled, n.Memory().Used())
			}
		}
	})
}

func TestStoreStaysOpenForLateReaders(t *testing.T) {
	t.Parallel()
	simtest.Run(t, func(t *testing.T) {
		n := startInMemory(t)
		app := newAppIn(t, n, "acme", 1)
		want := n.ApplicationName(app)
		var got string
		err := n.CloseAfterReaders(t.Context(), func() { got = n.ApplicationName(app) })
		if err != nil || got != want {
			t.Errorf("read %q with error %v, want %q", got, err, want)
		}
	})
}
