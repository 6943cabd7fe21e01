package extensions_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestSecondStepOfAdministratorIsAudited(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Direct: true}) // A read includes only the queued events of its own node.
	_, enabled := resttest.Enroll(w, "/management/users/me/_mfa", w.Acme.Owner, apitest.Password)
	pending := w.Rejected("403 mfa_required", resttest.PasswordGrant("/management/token", "acmeowner", apitest.Password, "")).Str("mfa_token")
	secondStep := func(code string) apitest.Call {
		return apitest.Call{Method: "POST", Path: "/management/token", Body: apitest.Object{"grant_type": "mfa", "mfa_token": pending, "mfa_code": code}}
	}
	w.Rejected("400 mfa_invalid_code", secondStep("aaaa-aaaa-aaaa-aaaa"))
	w.OK(secondStep(enabled.Str("recovery_codes", 0)))
	events := w.OK(apitest.Call{Path: "/management/orgs/acme/audit?target=acmeowner&limit=4", Token: w.Super})
	var got []string
	for i := range events.Each("data", "action") {
		got = append(got, fmt.Sprint([]string{events.Str("data", i, "action"), events.Str("data", i, "detail"), events.Str("data", i, "result"), events.Str("data", i, "error")}))
	}
	want := []string{"[signin mfa success ]", "[signin mfa failure mfa_invalid_code]", "[signin password failure mfa_required]", "[admin.mfa.enable  success ]"}
	if !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
