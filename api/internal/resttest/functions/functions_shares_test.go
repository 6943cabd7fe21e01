package functions_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestOneUserCannotExhaustAnApplication(t *testing.T) {
	if err := resttest.CompileEngine(); err != nil {
		t.Fatal(err)
	}
	app := resttest.NewModeledApp(apitest.NewRest(t), "shared", "")
	eve, ana := app.SignUp("eve"), app.SignUp("ana")

	// Collections have shares without a quota.
	for i := range 220 {
		eve.Request("POST", fmt.Sprintf("/c%dx", i), `{"a":1}`)
	}
	eve.Fails("POST", "/notes", `{"a":1}`, 400, "illegal_argument")
	ana.OK("POST", "/notes", `{"a":1}`)

	if resp, err := app.Do("PUT", app.ManagementPath+"/quota", resttest.SuperToken(app.Rest), `{"bytes":2097152,"userBytes":262144}`); err != nil || resp.Status != 200 {
		t.Fatal(err, resp.Body)
	}
	note := func(n int) string { // The names take about 100 KB.
		var members []string
		for i := range 200 {
			members = append(members, fmt.Sprintf(`"p%d":1`, i))
		}
		return fmt.Sprintf(`{"n%0440d":{%s}}`, n, strings.Join(members, ","))
	}
	for i := range 30 { // Names are freed, and queries find those that return.
		id := resttest.UUIDOf(eve.Rest, "POST", "/notes", "%s", note(i%28))
		if len(eve.OK("GET", "/notes?ql="+url.QueryEscape(fmt.Sprintf("n%0440d.p0 = 1", i%28)), "").Entities()) != 1 {
			t.Errorf("query does not find note %d", i)
		}
		eve.OK("DELETE", "/notes/"+id, "")
	}
	for i := range 25 {
		eve.Request("POST", "/notes", note(i))
	}
	eve.Fails("POST", "/notes", note(100), 403, "quota_exceeded")
	ana.OK("POST", "/notes", note(100))

	app.Manage("PUT", "/functions", fmt.Sprintf(`{"code":%q}`, resttest.Prelude+`
export const log = after('notes', () => {}), remind = mutation(() => {})
export const open = mutation({allow: 'users'}, (ctx, {name}) => ctx.collection(name).create({a: 1}))
export const later = mutation({allow: 'users'}, async (ctx, {n}) => {
  while (n--) await ctx.schedule(remind, {text: 'x'.repeat(50000)}, {at: Date.now() + 3600e3})
})`), 200)
	eve.Fails("POST", "/_functions/open", `{"name":"rooms"}`, 400, "illegal_argument")
	ana.OK("POST", "/_functions/open", `{"name":"rooms"}`)
	eve.Fails("POST", "/_functions/later", `{"n":35}`, 429, "too_many_requests")
	eve.OK("POST", "/_functions/later", `{"n":22}`)
	eve.Fails("POST", "/_functions/later", `{"n":1}`, 429, "too_many_requests")
	ana.OK("POST", "/notes", `{"a":1}`)
	app.OK("POST", "/notes", `{"a":1}`)
	app.CheckConsistency()
}
