package extensions_test

import (
	"fmt"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/query/rule"
)

func TestUserRepeatsProtectedTimeInAnotherForm(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("PUT", "/calls/_settings", `{"schema":{"properties":{"a":{"format":"date-time"},"b":{"format":"date-time"}}},
		"readOnly":["a"],"defaults":{"a":"2027-02-01T10:00:00+02:00"},"stamp":{"b":"2027-02-01T10:00:00+02:00"}}`)
	const stored = `{"a":"2027-02-01T08:00:00.000Z","b":"2027-02-01T08:00:00.000Z"}`
	for _, body := range []string{stored, `{"a":"2027-02-01T10:00:00+02:00","b":"2027-02-01T03:00:00-05:00"}`} {
		ana.WantProps(ana.OK("POST", "/calls", body).Entity(), stored)
	}
	ana.Fails("POST", "/calls", `{"a":"2027-02-01T10:00:00Z"}`, 401, "unauthorized")
	ana.Fails("POST", "/calls", `{"b":"2027-02-01T10:00:00Z"}`, 401, "unauthorized")
}

// wantReadable checks the names of the entities that a user gets from a list, a live query and
// single reads.
func wantReadable(admin, user *apitest.Rest, collection, want string) {
	user.Helper()
	if got := apitest.Names(user.Query("/"+collection, "order by name")); got != want {
		user.Errorf("list of %s: got %q, want %q", collection, got, want)
	}
	var readable []any
	for _, e := range admin.Query("/"+collection, "order by name").Entities() {
		if user.Request("GET", fmt.Sprint("/", collection, "/", e["uuid"]), "").Status == 200 {
			readable = append(readable, e["name"])
		}
	}
	live := resttest.Follow(user, collection, "select *")
	live.CatchUp()
	if fmt.Sprint(readable) != "["+want+"]" || len(live.Rows) != len(readable) {
		user.Errorf("%s: read %v and received %v, want %q", collection, readable, live.Rows, want)
	}
}

func TestNestedArrayCannotPassNegatedTest(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("POST", "/orders", `[{"name":"flat","a":[{"lines":[{"n":1,"other":[[1]]}]}]},{"name":"none"},{"name":"bad","a":{"lines":[{}]}},
		{"name":"inner","a":{"lines":[{"n":1},[{}]]}},{"name":"outer","a":[[{"lines":{}}]]}]`)
	for _, text := range []string{"not a any (lines any (n is null))", "not a.lines any (n is null)"} {
		admin.OK("PUT", "/orders/_settings", `{"schema":{"properties":{"a":{"type":["array","object"]}}},"rules":{"read":"`+text+`","create":"`+text+`"}}`)
		wantReadable(admin, ana, "orders", "flat none")
		ana.Fails("POST", "/orders", `{"a":{"lines":[[{}]]}}`, 401, "unauthorized")
	}

	admin.OK("PUT", "/posts/_settings", `{"schema":{"properties":{"tags":{"type":"array"}}},"rules":{"create":"tags != 'staff'"}}`)
	ana.OK("POST", "/posts", `{"tags":["a"],"other":[[1]]}`)
	wantRuleRejects(ana, "POST", "/posts", `{"tags":["a",["staff"]]}`, "flat array")
}

func TestTimeThatRuleCannotReadIsRejected(t *testing.T) {
	admin, ana := newSignedIn(t)
	const offset = `"at":"2001-01-01T00:00:00+01:00"`
	admin.OK("POST", "/offers", `{"name":"old",`+offset+`}`)
	storeSettings(admin, "offers", `{"rules":{"read":"not at > ${now}","create":"at <= ${now}"}}`)
	for _, caller := range []*apitest.Rest{admin, ana} {
		wantRuleRejects(caller, "POST", "/offers", `{`+offset+`}`, `"property":"at"`, "date-time")
	}
	admin.OK("PUT", "/offers/old", `{"n":1,`+offset+`}`)
	ana.OK("POST", "/offers", `{"name":"utc","at":"2001-01-01T00:00:00+00:00"}`)
	wantReadable(admin, ana, "offers", "utc")
}

func TestListAgreesWithProbeAtItsLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("the test creates 11,000 entities")
	}
	admin, ana := newSignedIn(t)
	admin.OK("PUT", "/votes/_settings", `{}`)
	admin.OK("PUT", "/docs/_settings", `{"rules":{"read":"uuid in (select doc from votes where score > 5)"}}`)
	quiet := resttest.UUIDOf(admin, "POST", "/docs", `{"name":"quiet"}`)
	flooded := resttest.UUIDOf(admin, "POST", "/docs", `{"name":"flooded"}`)
	admin.OK("POST", "/votes", fmt.Sprintf(`[{"doc":%q,"score":9},{"doc":%q,"score":9}]`, quiet, flooded))
	createCopies(admin, "/votes", rule.MaxCandidates+1000, fmt.Sprintf(`{"doc":%q,"score":1}`, flooded))
	wantReadable(admin, ana, "docs", "quiet")
}
