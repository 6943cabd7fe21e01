package functions_test

import (
	"encoding/json"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// TestCallQueuedJustBeforeActivationKeepsItsFunction queues a call after the last check of the
// queue, while the command that would remove its function is being proposed.
func TestCallQueuedJustBeforeActivationKeepsItsFunction(t *testing.T) {
	const code = resttest.Evaluators + trialFunction + `export const kept = mutation(() => {});`
	const removal = resttest.Evaluators + `export const kept = mutation(() => {});`
	withBuild := func(s *resttest.Shop) apitest.Call {
		call := s.Deploys("", uniqueCubes, removal)
		call.Body.(apitest.Object)["config"] = json.RawMessage(`{"version": 1, "access": "owner", "collections": ` + uniqueCubes + `}`)
		return call
	}
	for name, test := range map[string]struct {
		kind    command.Kind
		request func(s *resttest.Shop) apitest.Call
		reason  string
	}{
		"immediate": {command.KindSubmitDeployment, func(s *resttest.Shop) apitest.Call { return s.Deployment(removal) }, "a call of function endTrial was queued"},
		"undeploy":  {command.KindSubmitDeployment, func(s *resttest.Shop) apitest.Call { return s.Manage("DELETE", "") }, "a call of function endTrial was queued"},
		"build":     {command.KindActivateDeployment, withBuild, "endTrial is removed, so 1 of"},
	} {
		t.Run(name, func(t *testing.T) {
			s := newRacingShop(t)
			s.Deploy(code)
			queueBeforeCommand := func(function string) {
				var queued atomic.Bool
				s.before.Store(new(func(cmd command.Command) error {
					if cmd.Kind() == test.kind && !queued.Swap(true) {
						s.OK(s.Eval("write", "await ctx.schedule("+function+", {}, {at: Date.now() + 3600e3})"))
					}
					return nil
				}))
			}
			if name == "immediate" { // Calls of the remaining functions do not disturb a deployment.
				queueBeforeCommand("kept")
				s.OK(test.request(s.Shop))
				s.Deploy(code)
			}
			queueBeforeCommand("endTrial")
			s.Fails("409 conflict", test.reason, test.request(s.Shop))
			mentions(s.Shop, s.OK(s.Manage("GET", "")), "endTrial")
		})
	}
}
