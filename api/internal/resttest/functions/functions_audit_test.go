package functions_test

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestChangesByActionsAreAudited(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	s := resttest.ShopIn(w)
	s.Deploy(resttest.Actor)
	s.OK(s.Eval("act", `await ctx.app.request('POST', '/resetroles'); return 1`))
	var events apitest.Result
	waittest.Until(t, "the event is stored", func() bool { // Another node may have queued it.
		events = s.OK(apitest.Call{Path: "/management/orgs/acme/audit?action=role.reset", Token: w.Acme.Owner})
		return events.Get("data", 0) != nil
	})
	if !slices.Equal(events.Each("data", "result"), []string{"success"}) || events.Str("data", 0, "actor", "type") != "function" {
		t.Errorf("got %s, want one event of a function", events.Text)
	}
}
