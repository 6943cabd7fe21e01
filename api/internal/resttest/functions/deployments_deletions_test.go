package functions_test

import (
	"context"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// heldClear is a proposer that postpones the task of a _clear, so that a test can take its steps.
type heldClear struct {
	cluster.Proposer
	app  entity.AppID
	task chan command.NewTask
}

func (h *heldClear) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	put, _ := cmd.Op.(command.PutTask)
	if put.Task.Kind == entity.TaskClear {
		put.Task.NotBefore = entity.NeverDue
		cmd.Op = put
		h.app = app
		h.task <- put.Task
	}
	return h.Proposer.Propose(ctx, app, cmd)
}

func TestBuildWaitsForDeletionThatAdvances(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates a server for eleven minutes")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		held := &heldClear{task: make(chan command.NewTask, 1)}
		w := apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: func(c *server.Config) {
			c.Proposer = func(p cluster.Proposer) cluster.Proposer {
				held.Proposer = p
				return held
			}
		}})
		s := &resttest.Shop{World: w, AdminToken: w.Acme.Owner}
		s.OK(s.Deploys("allowDestructive=true", `{"rooms": {}, "cubes": {"references": {"room": {"collection": "rooms"}}}}`, ""))
		s.AsAdmin("POST", "/rooms", `{"n": 1}`)
		s.AsAdmin("POST", "/rooms/_clear", nil)
		task := <-held.task
		step := command.StepTask{ID: task.ID, Body: task.Body}
		advance := func(notBefore int64) {
			step.NotBefore = notBefore
			out, err := held.Proposer.Propose(t.Context(), held.app, command.Command{App: held.app, Op: step})
			if err != nil || out.Fault != nil {
				t.Fatal(err, out.Fault)
			}
			step.Revision++
		}

		// The removal of a reference waits for the deletion of its targets.
		s.Request(s.Deploys("allowDestructive=true", `{"rooms": {}, "cubes": {}}`, ""))
		for range 11 {
			waittest.Pass(time.Minute)
			advance(entity.NeverDue)
		}
		if d := s.LastDeployment(); d["state"] != "building" {
			t.Fatalf("got %v, want the deployment to wait", d)
		}
		advance(0)
		s.AwaitDeployment("active")
	})
}
