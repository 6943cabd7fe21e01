package functions_test

import (
	"slices"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestTriggersSeeTheRealActor(t *testing.T) {
	s := resttest.NewShop(t, `export const log = after('users', async (ctx, { entity }) => {
  await ctx.collection('logs').create({ actor: ctx.admin + ' ' + ctx.user?.username })
})`)
	wantActor := func(want string, c apitest.Call) {
		t.Helper()
		s.OK(c)
		s.WaitForQueue(0)
		got := s.AsAdmin("DELETE", "/logs?ql=select+*", nil).Each("entities", "actor")
		if !slices.Equal(got, []string{want}) {
			t.Errorf("%s %s: triggers saw %q, want %q", c.Method, c.Path, got, want)
		}
	}
	resttest.SetShopProperties(s.World, apitest.Object{"registration_requires_email_confirmation": true})
	for name, tc := range map[string]struct{ token, want string }{
		"ana": {"", "false undefined"}, "bo": {s.LeeToken, "false lee"}, "cy": {s.AdminToken, "true undefined"},
	} {
		address := name + "@example.org"
		wantActor("false undefined", resttest.ShopRequest("", "POST", "/users", apitest.Object{"username": name, "email": address, "password": apitest.Password}))
		wantActor(tc.want, apitest.Call{Path: resttest.PathOf(s.World, s.Emails.Take(t, "user-confirmation", address).Link), Token: tc.token})
		wantActor("true undefined", resttest.ShopRequest(s.AdminToken, "DELETE", "/users/"+name, nil))
	}
}
