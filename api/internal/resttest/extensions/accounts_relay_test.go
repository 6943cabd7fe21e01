package extensions_test

import (
	"fmt"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
)

func TestRepeatedInvitationsAreLimited(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "kim", "email": "kim@example.org", "password": "pw4kim"}})
	invite := apitest.Call{Method: "PUT", Path: "/management/orgs/acme/users/kim@example.org", Token: w.Acme.Owner}
	for range 5 {
		w.OK(invite)
		w.OK(apitest.Call{Method: "DELETE", Path: invite.Path, Token: w.Acme.Owner})
	}
	a := w.Rejected("429 too_many_requests", invite)
	if seconds, _ := strconv.Atoi(a.Header.Get("Retry-After")); seconds < 2 {
		t.Errorf("Retry-After is %q", a.Header.Get("Retry-After"))
	}
	if list := w.OK(apitest.Call{Path: "/management/orgs/acme/users?invited=true", Token: w.Acme.Owner}); strings.Contains(list.Text, "kim") {
		t.Errorf("the rejected invitation was stored: %s", list.Text)
	}
	reset(w, "/management/users", "kim", "admin-password-reset", "kim@example.org")
	if metrics, err := w.Metrics(); err != nil || !strings.Contains(metrics, `trellis_mail_rejected_total{limit="recipient"} 1`) {
		t.Errorf("the rejection was not counted (error %v)", err)
	}
}

func TestGuestSignUpsAreLimited(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	resttest.SetShopProperties(w, apitest.Object{"registration_requires_email_confirmation": true})
	signUp := func(first, n int) apitest.Call {
		var users []apitest.Object
		for i := first; i < first+n; i++ {
			users = append(users, apitest.Object{"username": fmt.Sprint("u", i), "email": fmt.Sprintf("u%d@example.org", i)})
		}
		return apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: users}
	}
	w.Rejected("429 too_many_requests", signUp(0, 300))
	if a := w.Request(apitest.Call{Path: "/acme/shop/users/u0", Token: w.Acme.Owner}); a.Status != 404 {
		t.Errorf("a user of the rejected array was created: %s", a.Text)
	}
	// Guests may trigger 50 emails per hour. Neither the rejected request above nor an attempt to
	// register an existing user counts toward that limit.
	w.OK(signUp(0, 20))
	w.OK(signUp(0, 20))
	w.OK(signUp(20, 20))
	w.Rejected("429 too_many_requests", signUp(40, 40))

	byAdmin := signUp(40, 40)
	byAdmin.Token = w.Acme.Owner
	w.OK(byAdmin)
	reset(w, "/acme/shop/users", "lee", "user-password-reset", "lee@example.org")
}

func TestMailLimitDoesNotRevealAccounts(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), func(c *accounts.Config) { c.MailLimits.PerClient = 1 })
	for _, name := range []string{"ann", "bob"} {
		w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": name, "email": name + "@example.org", "password": "pw4" + name}})
	}
	for _, name := range []string{"ann", "bob", "unknown"} {
		if a := w.OK(apitest.Call{Method: "POST", Path: "/management/users/resetpw", Body: apitest.Object{"email": name}}); a.Header.Get("Retry-After") != "" {
			t.Errorf("%s: response has Retry-After", name)
		}
	}
	if metrics, err := w.Metrics(); err != nil || !strings.Contains(metrics, `trellis_mail_rejected_total{limit="client"} 1`) {
		t.Errorf("the second email was not rejected (error %v)", err)
	}
}

func TestInvalidEmailIsCounted(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers, Token: w.Acme.Owner, Body: apitest.Object{"username": "bo", "email": "bo@bo@example.org"}})
	w.OK(apitest.Call{Method: "POST", Path: resttest.ShopUsers + "/resetpw", Body: apitest.Object{"email": "bo"}})
	if got := w.Metric(t, `trellis_mail_rejected_total{limit="invalid"}`); got != 1 {
		t.Errorf("counted %v skipped emails, want 1", got)
	}
}
