package functions_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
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

const fortyDays = 40 * 24 * time.Hour

func TestNodeWithWrongClockOnlyForwardsRequests(t *testing.T) {
	t.Parallel()
	var offset atomic.Int64
	c := apitest.StartCluster(t, func(cfg *server.Config) {
		if cfg.Node.Name == "n1" {
			cfg.Node.ClockOffset = func() time.Duration { return time.Duration(offset.Load()) }
		}
	})
	org, err := c.NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	first := &apitest.Rest{T: t, Server: c.Servers[0]}
	responds := func(status int, text, method, path, token, body string) bool {
		a, err := first.Do(method, path, token, body)
		return err == nil && a.Status == status && strings.Contains(a.Body, text)
	}
	super := resttest.SuperToken(first)
	offset.Store(int64(fortyDays))
	waittest.Until(t, "the status names the clock", func() bool { return responds(503, "ahead of the majority", "GET", "/status", "", "") })
	if !responds(503, "ahead of the majority", "GET", "/management/me", org.Admin, "") {
		t.Error("the node has checked a token with its own clock")
	}
	waittest.Until(t, "the cluster status names the clock", func() bool {
		var view struct{ Data server.ClusterView }
		a, _ := first.Do("GET", "/system/cluster", super, "")
		isAhead := func(n server.NodeView) bool {
			return n.ClockProblem != "" && n.ClockOffset != nil && *n.ClockOffset > (fortyDays-time.Hour).Milliseconds()
		}
		return json.Unmarshal([]byte(a.Body), &view) == nil && view.Data.Verdict == "degraded" && slices.ContainsFunc(view.Data.Nodes, isAhead)
	})
	waittest.Until(t, "a write is forwarded", func() bool { return responds(200, "tea", "PUT", org.App+"/items/tea", org.Admin, `{}`) })
	offset.Store(0)
	waittest.Until(t, "the node is ready", func() bool { return responds(200, "", "GET", "/status", "", "") })
}

func TestScheduledCallWaitsAfterAClockJump(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		var offset atomic.Int64
		s := newSimulatedShop(t, "", func(cfg *server.Config) {
			cfg.Node.ClockOffset = func() time.Duration { return time.Duration(offset.Load()) }
		})
		s.OK(resttest.FunctionCall(s.LeeToken, "later", fmt.Sprintf(`{"name":"early","at":%d}`, time.Now().Add(20*time.Second).UnixMilli())))
		offset.Store(int64(fortyDays))
		waittest.Pass(time.Minute)
		wantNotes(s, `[]`)
		offset.Store(0)
		waittest.Pass(5 * time.Second)
		wantNotes(s, `["early"]`)
	})
}

func TestCronJobRecoversFromAClockThatWasAhead(t *testing.T) {
	t.Parallel()
	job := func(cron string) string {
		return `export const tick = mutation({ cron: '` + cron + `' }, async ctx => { await ctx.collection('ticks').create({}) })`
	}
	apitest.Simulate(t, func(t *testing.T) {
		s := newSimulatedShop(t, job("* * * * *"), nil)
		wantTicks := func(after time.Duration, want string) {
			t.Helper()
			waittest.Pass(after)
			s.Returns(want, s.Eval("read", "return (await c('ticks').find`select *`.all()).length"))
		}
		waittest.Pass(time.Until(time.Now().Truncate(time.Minute).Add(30 * time.Second)))

		// Complete the queued call as a leader of 0.3.0 did while its clock was ahead.
		id, _ := entity.ParseID(s.Queued("")[0].ID)
		wrong := time.Now().Add(fortyDays)
		op := command.ChangeCall{Change: command.FinishCall, Call: command.CallRef{ID: id, NextCron: wrong.Add(30 * time.Second).UnixMilli()}}
		if _, err := cluster.Run(t.Context(), s.Node, command.Unrestricted(), command.Command{App: s.Application().Number, Time: wrong.UnixMilli(), Op: op}); err != nil {
			t.Fatal(err)
		}
		wantTicks(3*time.Minute, "3")
		s.Deploy(queueCode + job("*/2 * * * *"))
		wantTicks(4*time.Minute, "5")
	})
}

func TestGracePeriodIsExtendedWhileTheClockIsBehind(t *testing.T) {
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		var offset atomic.Int64
		s := resttest.ShopIn(apitest.NewWorldWith(t, apitest.Options{Simulated: true, Config: func(cfg *server.Config) {
			cfg.Management.PurgeAfter = 2 * time.Minute
			cfg.Node.ClockOffset = func() time.Duration { return time.Duration(offset.Load()) }
		}}))
		id := s.Application().ID
		offset.Store(int64(-time.Hour))
		s.OK(apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/apps/shop?confirm_application_id=shop", Token: s.AdminToken})
		offset.Store(0)
		waittest.Pass(3 * time.Minute) // The offset does not affect the stamp, so the period is longer.
		s.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/" + id.String(), Token: s.AdminToken})
	})
}
