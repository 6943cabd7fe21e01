package functions_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

const timeSchema = `"schema": {"properties": {"at": {"type": "string", "format": "date-time"}}}`

// withTimes replaces $W and $V with two written forms of one instant, and $S with its stored form.
var withTimes = strings.NewReplacer("$W", "2027-02-01T10:00:00+02:00", "$V", "2027-02-01T03:00:00.0004-05:00", "$S", "2027-02-01T08:00:00.000Z").Replace

// wantNames checks the names of the entities that a query returns, in order.
func wantNames(s *resttest.Shop, token, collection, query, want string) {
	s.T.Helper()
	path := "/" + collection + "?strict=true&limit=1000&ql=" + url.QueryEscape(withTimes("select * "+query))
	names := s.OK(resttest.ShopRequest(token, "GET", path, nil)).Each("entities", "name")
	if got := strings.Trim(fmt.Sprint(names), "[]"); got != want {
		s.T.Errorf("%s %s: got %q, want %q", collection, withTimes(query), got, want)
	}
}

// randomTimeForm returns one of the RFC 3339 forms of a time in Unix milliseconds.
func randomTimeForm(r *rand.Rand, ms int64) string {
	minutes := r.IntN(2) * (r.IntN(2*1439+1) - 1439)
	t := time.UnixMilli(ms).Add(time.Duration(r.IntN(2) * r.IntN(1e6))).In(time.FixedZone("", 60*minutes))
	layouts := []string{time.RFC3339Nano, "2006-01-02T15:04:05.000Z07:00", "2006-01-02t15:04:05.000000-07:00"}
	return t.Format(layouts[r.IntN(len(layouts))])
}

func TestTimesCompareLikeIntegers(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	s, awaitBuilt, release := newHeldShop(t)
	instants := map[string]int64{}
	pick := func() int64 { return []int64{1, 1000, 3_600_000, 86_400_000_000}[r.IntN(4)] * (r.Int64N(9) - 4) }
	write := func() {
		for range 20 {
			name := fmt.Sprint("t", r.IntN(45))
			instants[name] = pick()
			s.AsAdmin("PUT", "/cubes/"+name, `{"at": "`+randomTimeForm(r, instants[name])+`"}`)
		}
	}
	write()
	s.OK(s.Deploys("allowDestructive=true", `{"cubes": {`+timeSchema+`}}`, ""))
	write()
	awaitBuilt()
	write()
	s.AsAdmin("POST", "/cubes", withTimes(`{"name": "text", "at": "$W"}`))
	wantNames(s, s.AdminToken, "cubes", "where at = '$W'", "text")
	instants["text"] = time.Date(2027, 2, 1, 8, 0, 0, 0, time.UTC).UnixMilli()
	release()
	s.AwaitDeployment("active")
	write()

	wantNames(s, s.AdminToken, "cubes", "where at = '$W'", "text")
	for operator, orders := range map[string][]int{"<": {-1}, "<=": {-1, 0}, "=": {0}, "==": {0}, ">=": {0, 1}, ">": {1}, "!=": {-1, 1}} {
		for range 4 {
			bound := pick()
			var names []string
			for name, ms := range instants {
				if slices.Contains(orders, cmp.Compare(ms, bound)) {
					names = append(names, name)
				}
			}
			slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(instants[a], instants[b]), cmp.Compare(a, b)) })
			query := fmt.Sprintf("where at is not null and at %s '%s' order by at, name", operator, randomTimeForm(r, bound))
			wantNames(s, s.AdminToken, "cubes", query, strings.Join(names, " "))
		}
	}
	checkConsistency(s)
}

func TestEveryWriterAndConditionConvertsTimes(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	collections := withTimes(`{"calls": {` + timeSchema + `, "defaults": {"at": "$W"}, "immutable": ["at"], "rules": {"read": "at = '$V'", "update": "true"}},
		"notes": {"references": {"call": {"collection": "calls"}}, "rules": {"read": "call.at = '$W'"}},
		"perks": {"rules": {"read": "${user.at} = '$W'"}}, "users": {` + timeSchema + `, "readOnly": ["at"]}}`)
	code := resttest.Evaluators + withTimes(`
export const hook = before('calls', ({entity}) => entity?.name === 'hooked' ? {...entity, at: '$V'} : undefined)
export const add = mutation(async ctx => {
	const calls = ctx.collection('calls')
	const {at} = await calls.create({name: 'mutation', at: '$W'})
	return [at, (await calls.find`+"`name = 'mutation' and at = '$V'`"+`.first()).name]
})`)
	s.OK(s.Deploys("allowDestructive=true", collections, code))
	mentions(s, s.AsAdmin("GET", "/calls/_settings", nil), `"times":["at"]`, withTimes(`at = '$V'`))
	live := "/calls/_changes?ql=" + url.QueryEscape(withTimes("select * where at = '$W'"))

	call := s.AsAdmin("POST", "/calls", `{"name": "default"}`).Str("entities", 0, "uuid")
	s.AsAdmin("POST", "/calls", withTimes(`[{"name": "array", "at": "$W"}, {"name": "hooked", "at": "2000-01-01T00:00:00Z"}]`))
	s.AsAdmin("POST", "/calls", `[{"name": "byquery", "at": "2000-01-01T00:00:00Z"}, {"name": "other", "at": "2027-02-01T10:00:00Z"}]`)
	s.AsAdmin("PUT", "/calls?ql="+url.QueryEscape("select * where at = '2000-01-01T01:00:00+01:00'"), withTimes(`{"at": "$W"}`))
	s.Returns(withTimes(`["$S","mutation"]`), resttest.FunctionCall(s.AdminToken, "add", "{}"))
	s.AsAdmin("POST", "/_batch", withTimes(`{"operations": [{"method": "PUT", "path": "/calls/array", "if": "at = '$V'", "body": {"at": "$V"}}]}`))
	s.OK(resttest.ShopRequest(s.Acme.User, "PUT", "/calls/array", withTimes(`{"at": "$W"}`)))
	s.Fails("400 illegal_argument", "years 0000 to 9999", resttest.ShopRequest(s.AdminToken, "POST", "/calls", `{"at": "9999-12-31T23:00:00-02:00"}`))
	s.Fails("400 illegal_argument", "date-time", resttest.ShopRequest(s.AdminToken, "POST", "/calls", `{"at": "2027-01-04T99:99:99Z"}`))

	const all = "array byquery default hooked mutation"
	wantNames(s, s.AdminToken, "calls", "where at == '$S' order by name", all)
	wantNames(s, s.AdminToken, "calls", "where at in ('$W') order by name", all)
	wantNames(s, s.Acme.User, "calls", "order by name", all)
	mentions(s, s.AsAdmin("GET", live, nil), `"hooked"`)
	s.AsAdmin("POST", "/notes", `{"name": "note", "call": "`+call+`"}`)
	wantNames(s, s.AdminToken, "notes", "where call.at = '$V'", "note")
	wantNames(s, s.AdminToken, "notes", "where call in (select uuid from calls where at = '$V')", "note")
	wantNames(s, s.Acme.User, "notes", "", "note")
	s.AsAdmin("POST", "/perks", `{"name": "perk"}`)
	s.AsAdmin("PUT", "/users/"+s.OK(resttest.ShopRequest(s.Acme.User, "GET", "/users/me", nil)).Str("entities", 0, "uuid"), withTimes(`{"at": "$V"}`))
	wantNames(s, s.Acme.User, "perks", "", "perk")

	// Without the declaration, values and literals are text again, also in the rules of dependents.
	s.AsAdmin("PUT", "/calls/_settings", `{"schema": null}`)
	wantNames(s, s.Acme.User, "notes", "", "")
	s.AsAdmin("PUT", "/calls/default", withTimes(`{"at": "$W"}`))
	wantNames(s, s.Acme.User, "notes", "", "note")
	wantNames(s, s.Acme.User, "calls", "", "")
	checkConsistency(s)
}

func TestDeclaredTimeIsComparedOnlyWithTimes(t *testing.T) {
	receiver := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, receiver)
	admin := r.As(r.Admin)
	receiver.Create(r, `"collection": "items", "ql": "select * where at < 'now'"`)
	admin.OK("PUT", "/items/_settings", `{`+timeSchema+`}`)
	admin.OK("PUT", "/notes/_settings", `{"references": {"items": {"collection": "items", "list": true}}}`)
	id := apitest.UUIDOf(t, admin.OK("POST", "/items", withTimes(`{"name": "a", "at": "$W"}`)))
	admin.OK("POST", "/notes", `{"name": "a", "items": ["`+id+`"]}`)
	receiver.WaitForNames("a")

	for _, condition := range []string{"at >= '2027-02-01 10:00:00Z'", "at < 'now'", "not at > 1700000000000", "at in ('2027', 1)", "at < ':'"} {
		query := "ql=" + url.QueryEscape(condition)
		for _, a := range []apitest.Response{
			admin.Request("GET", "/items?"+query, ""),
			admin.Request("GET", "/items?strict=true&"+query, ""),
			admin.Request("GET", "/items/_changes?wait=0&"+query, ""),
			admin.Request("GET", "/notes?ql="+url.QueryEscape("items in (select uuid from items where "+condition+")"), ""),
			admin.Request("PUT", "/items?"+query, `{"n": 1}`),
			admin.Request("DELETE", "/items?"+query, ""),
			admin.Request("POST", "/_batch", `{"operations": [{"method": "DELETE", "path": "/items/a", "if": "`+condition+`"}]}`),
		} {
			if a.Status != 400 || !strings.Contains(a.Body, "date-time") {
				t.Errorf("%s: got %d %s", condition, a.Status, a.Body)
			}
		}
	}
	for _, condition := range []string{
		"@ > '2027-02-01'", "@ < '2027-02-01T09'", "@ = '2027-*'", "@ contains '2027*'",
		// The SDK writes these for a Date.
		"(@ > 1000 or @ > '1970-01-01T00:00:01.000Z' and @ < ':')", "@ in (1801468800000, '$S')",
		"(@ < 8640000000000000 or @ < ':275760-09-13T00:00:00.000Z')",
	} {
		for collection, path := range map[string]string{"/items": "at", "/notes": "items.at"} {
			query := url.QueryEscape(withTimes(strings.ReplaceAll(condition, "@", path)))
			if got := apitest.Names(admin.OK("GET", collection+"?strict=true&ql="+query, "")); got != "a" {
				t.Errorf("%s on %s: got %q, want a", condition, collection, got)
			}
		}
	}
	admin.OK("PUT", "/items?ql="+url.QueryEscape(withTimes("at = '$W'")), `{"n": 1}`)
}

func TestTimeCanHaveAlternativeValues(t *testing.T) {
	guest := apitest.NewSharedRest(t)
	r := guest.As(guest.Admin)
	const either = `{"anyOf": [{"type": "string", "format": "date-time"}, %s]}`
	schema := fmt.Sprintf(`"schema": {"properties": {"ends": `+either+`, "starts": `+either+`, "paid": `+either+`}}`,
		`{"const": "never"}`, `{"type": "integer"}`, `{"type": "null"}`)
	r.OK("PUT", "/plans/_settings", `{`+schema+`, "rules": {"read": "ends = 'never' or ends > ${now}"}}`)
	r.OK("POST", "/plans", `{"name": "a", "ends": "never", "starts": 5}`)
	if got := apitest.Names(r.OK("GET", "/plans?ql="+url.QueryEscape("ends = 'never' and starts > 4"), "")); got != "a" {
		t.Errorf("got %q, want a", got)
	}
	r.Fails("GET", "/plans?ql="+url.QueryEscape("paid < 'now'"), "", 400, "illegal_argument")
}

func TestStoredTimesAreConvertedOnlyAfterConfirmation(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/calls", withTimes(`[{"name": "a", "at": "$W"}, {"name": "b", "at": "$V"}, {"name": "invalid", "at": "soon"}]`))
	const settings = `{` + timeSchema + `, "unique": [["at"]]}`
	s.AsAdmin("PUT", "/calls/_settings", settings)
	wantNames(s, s.AdminToken, "calls", "where at = '$W'", "a")
	const collections = `{"calls": ` + settings + `}`
	s.Fails("409 conflict", "violated", s.Deploys("allowDestructive=true", collections, ""))
	s.AsAdmin("DELETE", "/calls/b", nil)
	mentions(s, s.Rejected("409 confirmation_required", s.Deploys("dryRun=true", collections, "")), `"path":"collections.calls.times"`, "converted to UTC")
	s.Rejected("409 confirmation_required", resttest.ShopRequest(s.AdminToken, "PUT", "/calls/_settings?strict=true", settings))
	const withoutFraction = `{"calls": {"schema": {"properties": {"at": {"format": "date-time", "pattern": "^[^.]*$"}}}}}`
	s.Fails("409 conflict", "must accept times in UTC", s.Deploys("allowDestructive=true", withoutFraction, ""))
	mentions(s, s.AsAdmin("GET", "/calls/a", nil), withTimes("$W"))

	s.OK(s.Deploys("allowDestructive=true", collections, ""))
	wantNames(s, s.AdminToken, "calls", "where at = '$V'", "a")
	s.Rejected("400 duplicate_unique_property_exists", resttest.ShopRequest(s.AdminToken, "POST", "/calls", withTimes(`{"at": "$V"}`)))
	mentions(s, s.OK(s.Deploys("dryRun=true", collections, "")), `"changes":[]`)

	// Values that already have the stored form need no confirmation, and migrations are converted.
	s.AsAdmin("POST", "/visits", withTimes(`{"name": "v", "at": "$S"}`))
	s.OK(s.Deploys("", `{"visits": {`+timeSchema+`}}`, ""))
	wantNames(s, s.AdminToken, "visits", "where at = '$W'", "v")
	s.DeployConfirmed(`export const move = migration({collection: 'visits'}, (ctx, e) => ({...e, at: '2030-01-01T01:00:00+01:00'}))`)
	mentions(s, s.AsAdmin("GET", "/visits/v", nil), "2030-01-01T00:00:00.000Z")
	checkConsistency(s)
}

func TestRuleWithNowRejectsAnInvalidTime(t *testing.T) {
	s := newRacingShop(t)
	const collections = `{"calls": {` + timeSchema + `}, "posts": {"rules": {"read": "true", "create": "at < ${now}"}}}`
	s.OK(s.Deploys("allowDestructive=true&allowWidening=true", collections, ""))
	mentions(s.Shop, s.OK(s.Deploys("dryRun=true", collections, "")), `"changes":[]`)
	mentions(s.Shop, s.AsAdmin("POST", "/calls", withTimes(`{"at": "$W"}`)), withTimes("$S"))
	s.Rejected("401 unauthorized", resttest.ShopRequest(s.Acme.User, "POST", "/posts", `{"at": "2020-01-04T99:99:99Z"}`))
}

func TestWebhookConvertsItsTimes(t *testing.T) {
	receiver := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, receiver)
	r.As(r.Admin).OK("PUT", "/items/_settings", `{`+timeSchema+`}`)
	receiver.Create(r, withTimes(`"collection": "items", "ql": "select * where at = '$W'"`))
	r.As(r.Admin).OK("POST", "/items", withTimes(`[{"name": "other", "at": "2027-02-01T10:00:00Z"}, {"name": "same", "at": "$V"}]`))
	receiver.WaitForNames("same")
}

func TestRestoreKeepsTheMeaningOfTimes(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/calls/_settings", w.Admin, `{`+timeSchema+`}`)
	w.Must("POST", "/acme/shop/calls", w.Admin, withTimes(`{"name": "a", "at": "$W", "text": "$W"}`))
	w.Must("PUT", "/acme/shop/calls/_settings", w.Admin, `{"schema": {"properties": {"at": {"format": "date-time"}, "text": {"format": "date-time"}}}}`)
	export := w.Export("shop", w.Admin, "")
	w.NewApp("copy")
	for _, query := range []string{"", "&replace=true"} {
		if sum := w.Load("copy", w.Admin, export, query); sum.Failed > 0 {
			t.Fatalf("import: %s", sum)
		}
		found := w.Must("GET", "/acme/copy/calls?ql="+url.QueryEscape(withTimes("select * where at = '$V' and text = '$W'")), w.Admin, "")
		if !strings.Contains(found.Body, withTimes(`"at":"$S","text":"$W"`)) {
			t.Errorf("after the import with %q, the query returns %s", query, found.Body)
		}
	}
}

func TestRestoreDoesNotDropTheConversionOfTimes(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	w := &resttest.TransferEnv{Server: s.Server, T: t}
	const collections = `{"alarms": {"rules": {"read": "true"}}, "slots": {` + timeSchema + `, "unique": [["at"]]}}`
	s.OK(s.Deploys("allowDestructive=true", collections, ""))
	s.AsAdmin("POST", "/slots", withTimes(`{"name": "a", "at": "$W"}`))
	export := w.Export("shop", s.AdminToken, "")
	firstPass := apitest.Call{Method: "POST", Path: resttest.ShopManagement + "/import?part=entities&replace=true", Token: s.AdminToken, Body: export}
	config := apitest.Call{Path: resttest.ShopManagement + "/config", Token: s.AdminToken}

	for _, remedy := range []func(){
		func() { s.OK(s.Deploys("allowDestructive=true", collections, "")) },
		func() { s.AsAdmin("POST", "/slots/_clear", nil) },
	} {
		s.OK(s.Deploys("allowDestructive=true", `{"alarms": {"rules": {"read": "on = true"}}, "slots": {}}`, ""))
		before := fmt.Sprint(s.OK(config).Get("data"))
		s.Fails("412 precondition_failed", "POST /slots/_clear", firstPass)
		if after := fmt.Sprint(s.OK(config).Get("data")); after != before {
			t.Errorf("the rejected restore has changed the settings from %s to %s", before, after)
		}
		w.Load("shop", s.AdminToken, export, "") // A data import keeps the settings.

		remedy()
		s.OK(firstPass) // The next import resumes this one.
		if sum := w.Load("shop", s.AdminToken, export, "&replace=true"); sum.Failed > 0 {
			t.Fatalf("import: %s", sum)
		}
		wantNames(s, s.AdminToken, "slots", "where at = '$V'", "a")
	}
}

// BenchmarkWriteOfTimes creates entities that have two times with offsets, with and without their
// declaration in the schema.
func BenchmarkWriteOfTimes(b *testing.B) {
	for _, format := range []string{"none", "date-time"} {
		b.Run("format="+format, func(b *testing.B) {
			s := apitest.Start(b)
			send := func(method, path, body string) {
				if a, err := s.Do(method, "/acme/sandbox/calls"+path, s.Admin, body); err != nil || a.Status != 200 {
					b.Fatalf("%s %s: %v %s", method, path, err, a.Body)
				}
			}
			property := `{"type": "string", "format": "` + format + `"}`
			send("PUT", "/_settings", `{"schema": {"properties": {"from": `+property+`, "to": `+property+`}}}`)
			body := withTimes(`{"from": "$W", "to": "$V", "title": "Weekly planning", "room": "Lisbon", "guests": ["ana", "bo"], "minutes": 30}`)
			for b.Loop() {
				send("POST", "", body)
			}
		})
	}
}
