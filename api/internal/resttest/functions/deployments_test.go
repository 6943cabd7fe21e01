package functions_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// newHeldShop returns a shop whose deployments cannot activate until release is called. The
// function awaitBuilt waits until a build has copied everything.
func newHeldShop(t *testing.T, configure ...func(*server.Config)) (_ *resttest.Shop, awaitBuilt, release func()) {
	var reached atomic.Bool
	open := make(chan struct{})
	release = sync.OnceFunc(func() { close(open) })
	s := newSteppedShop(t, command.KindActivateDeployment, func(_ *resttest.Shop, _ int64) error {
		reached.Store(true)
		<-open
		return nil
	}, configure...)
	t.Cleanup(release)
	// Requests do not wait for a build of this size.
	s.CreateCubes(1000)
	s.AsAdmin("POST", "/cubes", `{"n": 1}`)
	return s, func() { waittest.Until(t, "the build has copied everything", reached.Load) }, release
}

func TestEveryRouteGivesTheSameVerdict(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/cubes", `[{"n": 1, "tags": ["a"], "room": "00000000-0000-1000-8000-000000000001", "no": "x"}, {"n": 1}]`)
	for settings, want := range map[string]string{
		`{"unique": [["n"]]}`:                               "409 conflict",
		`{"unique": [["tags"]]}`:                            "409 conflict",
		`{"references": {"room": {"collection": "rooms"}}}`: "409 conflict",
		`{"sequences": {"no": {}}}`:                         "409 conflict",
		`{"schema": {"required": ["price"]}}`:               "409 confirmation_required",
	} {
		for _, dryRun := range []string{"", "dryRun=true"} {
			deploy := s.Deploys(dryRun, `{"cubes": `+settings+`}`, "")
			a := s.Rejected(want, deploy)
			if a.Str("data", "state") != "failed" || a.Str("data", "violations", "first", 0, "reason") == "" {
				t.Errorf("%s: got %s, want the failed deployment", settings, a.Text)
			}
			s.Rejected(want, apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/config?" + dryRun, Token: s.AdminToken, Body: deploy.Body.(apitest.Object)["config"]})
		}
		s.Rejected(want, resttest.ShopRequest(s.AdminToken, "PUT", "/cubes/_settings?strict=true", settings))
		if confirmed := resttest.ShopRequest(s.AdminToken, "PUT", "/cubes/_settings", settings); want == "409 conflict" {
			s.Rejected(want, confirmed)
			s.Rejected(want, s.Deploys("allowDestructive=true", `{"cubes": `+settings+`}`, ""))
		}
	}
	s.AsAdmin("POST", "/cubes", `{"n": 1}`) // No setting has taken effect.
	s.AsAdmin("PUT", "/cubes/_settings", `{"schema": {"required": ["price"]}, "hidden": ["secret"]}`)
	s.Rejected("409 confirmation_required", resttest.ShopRequest(s.AdminToken, "PUT", "/cubes/_settings?strict=true", `{"hidden": []}`))
	s.AsAdmin("PUT", "/cubes/_settings?strict=true&allowDestructive=true&allowWidening=true", `{"hidden": []}`)
	checkConsistency(s)
}

func TestClientsSeeNothingUntilActivation(t *testing.T) {
	s, awaitBuilt, release := newHeldShop(t)
	room := s.AsAdmin("POST", "/rooms", `{"name": "hall"}`).Str("entities", 0, "uuid")
	s.AsAdmin("POST", "/rooms", `{"name": "empty"}`)
	s.AsAdmin("PUT", "/cubes/c0", `{"room": "`+room+`", "no": 7}`)
	s.AsAdmin("PUT", "/cubes/_settings", `{"schema": {"required": ["n"]}, "defaults": {"n": 1}}`)
	const collections = `{"cubes": {"schema": {"required": ["m"]}, "defaults": {"m": 1}, "unique": [["slug"]], "sequences": {"no": {}},
		"references": {"room": {"collection": "rooms"}}}, "tags": {"unique": [["slug"]]}}`
	const code = `export const version = query(() => 2), rename = migration({collection: 'cubes', rename: {n: 'm'}})`
	first := s.OK(s.Deploys("allowDestructive=true", collections, code))
	awaitBuilt()
	mentions(s, first, `"state":"building"`, `"total":1001`, `"migrations":[{"name":"rename"`, `"path":"functions.version"`)
	s.AsAdmin("POST", "/unrelated", `{"a": 1}`)
	if again := s.OK(s.Deploys("allowDestructive=true", collections, code)); again.Get("data", "id") != first.Get("data", "id") {
		t.Errorf("the same content returned %s, want the pending deployment", again.Text)
	}
	mentions(s, s.AsAdmin("GET", "/cubes/_settings", nil), `"required":["n"]`, `"state":"building"`)
	mentions(s, s.AsAdmin("POST", "/cubes", `{"name": "late"}`), `"n":1`)
	s.AsAdmin("DELETE", "/rooms/empty", nil)
	s.AsAdmin("POST", "/tags", `{"slug": "a"}`) // The collection was empty, so it needs a copy only now.
	s.WantCubesTotal(1002)

	for _, c := range []apitest.Call{
		s.Deployment(resttest.Evaluators), s.Manage("DELETE", ""), s.Deploys("", `{"others": {"hidden": ["a"]}}`, ""),
		resttest.ShopRequest(s.AdminToken, "PUT", "/rooms/_settings", `{"hidden": ["a"]}`), resttest.ShopRequest(s.AdminToken, "DELETE", "/cubes/_settings", nil),
	} {
		s.Fails("409 conflict", "still building", c)
	}
	s.AsAdmin("PUT", "/others/_settings", `{"hidden": ["a"]}`)

	release()
	waittest.Until(t, "the new code runs", func() bool { return s.Request(resttest.FunctionCall(s.AdminToken, "version", "{}")).Status == 200 })
	mentions(s, s.AsAdmin("GET", "/cubes/late", nil), `"m":1`)
	mentions(s, s.AsAdmin("POST", "/cubes", `{"a": 1}`), `"m":1`, `"no":8`)
	s.Rejected("409 entity_referenced", resttest.ShopRequest(s.AdminToken, "DELETE", "/rooms/hall", nil))
	s.Fails("400 duplicate_unique_property_exists", "slug", resttest.ShopRequest(s.AdminToken, "POST", "/tags", `{"slug": "a"}`))
	checkConsistency(s)
}

func TestUpdateOmitsUnfitDuringBuild(t *testing.T) {
	s, _, _ := newHeldShop(t)
	const active = `{"schema": {"required": ["old"]}}`
	mentions(s, s.AsAdmin("PUT", "/cubes/_settings", active), `"unfit":{`)
	a := s.AsAdmin("PUT", "/cubes/_settings", `{"schema": {"required": ["n"]}, "unique": [["slug"]]}`)
	if a.Str("data", "status", "state") != "building" || a.Get("unfit") != nil {
		t.Errorf("got %s, want a build and no report about the old schema", a.Text)
	}
	mentions(s, s.AsAdmin("GET", "/cubes/_settings?unfit=true", nil), `"unfit":{`)
	s.OK(apitest.Call{Method: "DELETE", Path: fmt.Sprint(resttest.ShopManagement, "/deployments/", s.LastDeployment()["id"]), Token: s.AdminToken})
	mentions(s, s.AsAdmin("PUT", "/cubes/_settings", active), `"unfit":{`)
}

func TestViolatingWriteSucceedsAndDeploymentFails(t *testing.T) {
	for name, write := range map[string][3]string{
		"duplicate":      {"POST", "/cubes", `{"slug": "a"}`},
		"schema":         {"PUT", "/cubes/c1", `{"n": "text"}`},
		"deleted target": {"DELETE", "/rooms/hall"},
		"matched value":  {"PUT", "/rooms/hall", `{"floor": 2}`},
	} {
		t.Run(name, func(t *testing.T) {
			s, awaitBuilt, release := newHeldShop(t)
			room := s.AsAdmin("POST", "/rooms", `{"name": "hall", "floor": 1}`).Str("entities", 0, "uuid")
			s.AsAdmin("PUT", "/cubes/c0", `{"slug": "a", "floor": 1, "room": "`+room+`"}`)
			s.OK(s.Deploys("", `{"cubes": {"unique": [["slug"]], "schema": {"properties": {"n": {"type": "number"}}}, "sequences": {"no": {}},
				"references": {"room": {"collection": "rooms", "match": ["floor"]}}}}`, ""))
			awaitBuilt()
			s.AsAdmin("PUT", "/cubes/c2", `{"no": 5}`)
			s.AsAdmin(write[0], write[1], write[2])
			release()
			if d := s.AwaitDeployment("failed"); !strings.Contains(fmt.Sprint(d["violations"]), "count:1 ") {
				t.Errorf("got %v, want one violation", d)
			}
			checkConsistency(s)
		})
	}
}

func TestChangeThatBecomesDestructiveFails(t *testing.T) {
	s, awaitBuilt, release := newHeldShop(t)
	s.AsAdmin("PUT", "/cards/_settings", `{"hidden": ["pin"]}`)
	s.OK(s.Deploys("", `{"cards": {}, "cubes": {"unique": [["slug"]]}}`, ""))
	awaitBuilt()
	s.AsAdmin("POST", "/cards", `{"pin": 1234}`)
	release()
	if d := s.AwaitDeployment("failed"); !strings.Contains(fmt.Sprint(d["error"]), "no longer empty") {
		t.Errorf("got %v, want an error about the collection cards", d)
	}
}

func TestAccessThatWidensDuringBuildNeedsConsent(t *testing.T) {
	for query, state := range map[string]string{"allowDestructive=true": "failed", "allowWidening=true&allowDestructive=true": "active"} {
		t.Run(state, func(t *testing.T) {
			s, awaitBuilt, release := newHeldShop(t)
			s.AsAdmin("PUT", "/cards/_settings", `{"rules": {"read": "owner = ${user}"}}`)
			s.OK(s.Deploys(query, `{"cards": {"rules": {"read": "pin > 0"}}, "cubes": {"unique": [["slug"]]}}`, ""))
			awaitBuilt()
			s.AsAdmin("POST", "/cards", `{"pin": 1234}`)
			release()
			s.AwaitDeployment(state)
		})
	}
}

func TestCancelAndDryRun(t *testing.T) {
	s, awaitBuilt, release := newHeldShop(t)
	const key = `{"cubes": {"unique": [["slug"]]}}`
	manage := func(method string, a apitest.Result) apitest.Call {
		return apitest.Call{Method: method, Path: fmt.Sprint(resttest.ShopManagement, "/deployments/", a.Get("data", "id")), Token: s.AdminToken}
	}
	s.AsAdmin("PUT", "/cubes/c0", `{"no": 5}`)
	s.OK(s.Deploys("dryRun=true", `{"cubes": {"sequences": {"no": {}}}}`, ""))
	awaitBuilt()
	s.AsAdmin("PUT", "/cubes/_settings", `{"indexes": [["n", "no"]]}`) // The index takes the number of the sequence.
	dryRun := s.OK(s.Deploys("dryRun=true", key, ""))
	actual := s.OK(s.Deploys("", key, ""))
	mentions(s, s.OK(manage("GET", dryRun)), `"state":"failed"`, "canceled by another deployment")
	s.Fails("409 conflict", "still building", s.Deploys("dryRun=true", key, resttest.DoubleCode))
	mentions(s, s.OK(manage("DELETE", actual)), `"state":"failed"`, "canceled by")
	checkConsistency(s)

	release()
	s.OK(s.Deploys("dryRun=true", key, resttest.DoubleCode))
	s.AwaitDeployment("passed")
	s.WantCubesTotal(1001)
	actual = s.OK(s.Deploys("", key, ""))
	s.AwaitDeployment("active")
	s.Fails("409 conflict", "already been activated", manage("DELETE", actual))
	for i := range 20 {
		s.AsAdmin("PUT", "/others/_settings", fmt.Sprintf(`{"hidden": ["p%d"]}`, i))
	}
	s.Fails("404 entity_not_found", "last 20", manage("GET", actual))
	checkConsistency(s)
}

func TestRuleAndRenamedPropertyChangeTogether(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	collections := func(property string) string {
		return `{"rooms": {}, "posts": {"references": {"room": {"collection": "rooms"}},
			"rules": {"create": "room not in (select uuid from rooms where ` + property + ` = true)"}}}`
	}
	s.OK(s.Deploys("", collections("closed"), ""))
	s.AsAdmin("POST", "/rooms", "["+strings.Repeat(`{"closed": false},`, 600)+`{"closed": false}]`)
	closed := s.AsAdmin("POST", "/rooms", `{"closed": true}`).Str("entities", 0, "uuid")
	const rename = `export const m = migration({collection: 'rooms', rename: {closed: 'locked'}})`
	s.Fails("409 conflict", "create rule of collection posts", resttest.Confirmed(s.Deployment(rename)))
	const idle = `, idle = migration({collection: 'rooms'}, (ctx, e) => e)`
	s.Fails("409 conflict", "create rule of collection posts", s.Deploys("allowDestructive=true", collections("closed"), rename+idle))
	deployed := make(chan apitest.Result)
	go func() {
		a, _ := s.Try(s.Deploys("allowDestructive=true", collections("locked"), rename))
		deployed <- a
	}()
	for done := false; !done; {
		select {
		case a := <-deployed:
			done = true
			mentions(s, a, `"migrations"`)
			s.AwaitDeployment("active")
		default:
		}
		s.Rejected("401 unauthorized", resttest.ShopRequest(s.LeeToken, "POST", "/posts", `{"room": "`+closed+`"}`))
	}
}

func TestSiteActivatesWithTheDeployment(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.CreateCubes(2)
	archive := resttest.SiteArchive(t, "index.html", "hello")
	upload := apitest.Call{Method: "POST", Path: resttest.ShopManagement + "/site/releases", Token: s.AdminToken, Type: "application/x-tar", Body: archive}
	site := apitest.Call{Path: resttest.ShopManagement + "/site", Token: s.AdminToken}
	deploy := func(key string) apitest.Call {
		c := s.Deploys("", `{"cubes": {"unique": [["`+key+`"]]}}`, "")
		c.Body.(apitest.Object)["site"] = s.OK(upload).Get("data", "release")
		return c
	}
	s.Rejected("409 conflict", deploy("n"))
	mentions(s, s.OK(site), `"active":0,"releases":[]`)
	checkConsistency(s)
	mentions(s, s.OK(deploy("slug")), `"state":"active"`, `"release":1`)
	mentions(s, s.OK(site), `"active":1`)
	mentions(s, s.OK(deploy("slug")), `"changes":[]`)
	checkConsistency(s)
}

func TestCallOfAMovedTriggerFails(t *testing.T) {
	s := resttest.NewShop(t, `export const audit = after('orders', () => { throw new Error('not yet') })`)
	s.AsAdmin("POST", "/orders", `{"a": 1}`)
	s.AsAdmin("POST", "/refunds", `{"a": 1}`)
	s.DeployConfirmed(`export const audit = after('refunds', () => {})`)
	for _, call := range s.Queued("state=failed") {
		s.OK(s.Manage("POST", "/calls/"+call.ID+"/retry"))
	}
	waittest.Until(t, "the call has failed", func() bool {
		calls := s.Queued("")
		return len(calls) == 1 && strings.Contains(calls[0].LastError, "trigger of the same collection")
	})
}

func TestDeployingActiveSettingsEndsFailedState(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.AsAdmin("POST", "/cubes", `[{"n": 1}, {"n": 1}]`)
	const active = `{"cubes": {"unique": [["slug"]]}}`
	s.OK(s.Deploys("", active, ""))
	s.Rejected("409 conflict", s.Deploys("", `{"cubes": {"unique": [["slug"], ["n"]]}}`, ""))
	mentions(s, s.AsAdmin("GET", "/cubes/_settings", nil), `"state":"failed"`)
	mentions(s, s.OK(s.Deploys("", active, "")), `"changes":[]`)
	mentions(s, s.AsAdmin("GET", "/cubes/_settings", nil), `"state":"ready"`)
}
