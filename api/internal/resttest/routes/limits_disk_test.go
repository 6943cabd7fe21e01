package routes_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// setQuota sets the quota of the fixture's application, and returns the application's number.
func (f *fixture) setQuota(bytes int) entity.AppID {
	f.do("PUT", route.App+"/quota", fmt.Sprintf(`{"bytes":%d}`, bytes))
	app, err := f.Directory.Application(f.t.Context(), f.value("org"), f.value("app"))
	f.must(err)
	return app.Number
}

// partitionSize returns the total size of the keys and values in an application's partition.
func (f *fixture) partitionSize(app entity.AppID) (size int) {
	v, err := f.Node.View(f.t.Context(), app)
	f.must(err)
	defer v.Close()
	lower, upper := keys.PartitionRange(v.Partition())
	f.must(v.Each(lower, upper, func(key, value []byte) error {
		if size += len(key) + len(value); tables.BoundOf(key) == nil {
			return fmt.Errorf("key %q has no bound", key)
		}
		return nil
	}))
	return size
}

func paddedObject(size int) string { return `{"pad":"` + strings.Repeat("x", size) + `"}` }

func TestUncountedWritesStayNearQuota(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats writes against a quota of 8 MiB")
	}
	t.Parallel()
	const quota = 8 << 20
	s := startExampleServer(t, apitest.Options{Direct: true})
	f := &fixture{exampleServer: s, t: t, entry: s.routes["POST "+route.InApp+"/_teams"], org: fixtureValues{}, app: fixtureValues{}}
	team := f.run(routeName(f.entry)).Str("entities", 0, "uuid")
	app := f.setQuota(quota)
	f.do("PUT", route.InApp+"/users/_settings", `{"entityBytes":5000000,"writable":["pad"]}`)
	f.doAs("ann", "PUT", route.InApp+"/users/me", paddedObject(2<<20))
	f.value("items")
	f.propose(app, command.KeepChanges{Collection: "items", Until: 1 << 50})
	for range testscale.Pick(8, 60) {
		f.doAs("ann", "PUT", route.InApp+"/_teams/"+team+"/members/me", `{"role":"admin"}`)
	}
	if size := f.partitionSize(app); size > quota {
		t.Errorf("%d bytes are stored after writes that change nothing", size)
	}
	for range testscale.Pick(60, 120) {
		id := f.doAs("ann", "POST", route.InApp+"/items", paddedObject(250_000)).Str("entities", 0, "uuid")
		f.doAs("ann", "DELETE", route.InApp+"/items/"+id, "")
	}
	if size := f.partitionSize(app); size > 3*quota {
		t.Errorf("%d bytes are stored after creating and deleting entities", size)
	}
	a := f.do("GET", route.App+"/quota", "")
	if fmt.Sprint(a.Get("data", "allowances", "outcomes", "used")) == "0" || a.Get("data", "allowances", "journals", "bytes") != a.Get("data", "bytes") {
		t.Errorf("quota: %s", a.Text)
	}
	f.propose(app, command.PurgeApplication{})
	if size := f.partitionSize(app); size > 64<<10 {
		t.Errorf("%d bytes remain after a purge", size)
	}
}

// TestRepeatedWritesStayNearQuota repeats the example of each write in an application whose user is
// large and journaled. The partition must grow by at most three times the quota, which a route that
// keeps a copy of the user exceeds. Without the build tag e2e, it tests a sample of the routes.
func TestRepeatedWritesStayNearQuota(t *testing.T) {
	if testing.Short() {
		t.Skip("repeats writes to many routes as a large user")
	}
	t.Parallel()
	const quota = 1 << 20
	golden := readAccessMatrix(t)
	routes := slices.DeleteFunc(allRoutes(t), func(e *route.Entry) bool {
		return e.Method == "GET" || !strings.Contains(e.Path, "{app}") || !slices.Contains(golden[routeName(e)], succeeded) ||
			!sampled(testscale.Pick(8, 1), routeName(e))
	})
	forEachRoute(t, routes, apitest.Options{Direct: true}, func(rt *routeTest) {
		rt.prepare()
		caller := callerKinds[slices.Index(golden[routeName(rt.entry)], succeeded)].name
		rt.value(caller)
		rt.do("PUT", route.InApp+"/users/{who}", paddedObject(quota/5))
		app := rt.setQuota(quota)
		rt.propose(app, command.KeepChanges{Collection: "users", Until: 1 << 50})
		before := rt.partitionSize(app)
		for i := range 20 {
			if a := rt.send(caller, rt.request); i == 0 && outcomeOf(a) != succeeded {
				rt.t.Fatalf("as %s: %d %.300s", caller, a.Status, a.Body)
			}
		}
		if growth := rt.partitionSize(app) - before; growth > 3*quota {
			rt.t.Errorf("the partition has grown by %d bytes under a quota of %d", growth, quota)
		}
	})
}

func TestGuestLimit(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const config = "/management/orgs/acme/apps/shop/config"
	guest := &apitest.Rest{T: t, Server: w.Server}
	guest.OK("POST", "/devices", paddedObject(20_000)) // The sandbox has no limit.
	w.Must("PUT", config+"?allowDestructive=true", w.Admin, `{"version":1,"access":"owner","collections":{"users":{"writable":["*"]}},"autoCreateCollections":true}`)
	guest.App = "/acme/shop"
	admin, device := guest.As(w.Admin), "/devices/"+entity.NewID().String()
	tooLarge := func(method, path, body string) { t.Helper(); guest.Fails(method, path, body, 413, "entity_too_large") }
	tooLarge("POST", "/users", `{"username":"ann",`+paddedObject(20_000)[1:])
	tooLarge("POST", "/devices", paddedObject(20_000))
	tooLarge("PUT", device, paddedObject(20_000))
	guest.OK("PUT", device, paddedObject(9000))
	tooLarge("PUT", device, strings.Replace(paddedObject(9000), "pad", "more", 1))
	for size, want := range map[int]int{5000: 200, 9000: 413, 3 << 20: 413} {
		if got, _, text := guest.Exchange("PUT", guest.App+device, strings.Repeat("x", size), "Content-Type", "image/png"); got != want {
			t.Errorf("upload of %d bytes: got %d %.200s, want %d", size, got, text, want)
		}
	}
	tooLarge("PUT", device, paddedObject(13_000))
	admin.OK("PUT", device, paddedObject(30_000))
	guest.OK("PUT", device, paddedObject(29_000))

	admin.Fails("PUT", "/items/_settings", `{"guestBytes":1}`, 400, "illegal_argument")
	admin.Fails("PUT", "/devices/_settings", `{"guestBytes":0}`, 400, "illegal_argument")
	w.Must("PUT", config+"?allowDestructive=true", w.Admin, `{"version":1,"access":"owner","collections":{"devices":{"guestBytes":50000}}}`)
	guest.OK("POST", "/devices", paddedObject(20_000))
	admin.OK("PUT", "/users/_settings", `{"schema":{"additionalProperties":false}}`)
	w.NewApp("copy")
	w.Load("copy", w.Admin, w.Export("shop", w.Admin, ""), "")
	if a := w.Must("GET", "/management/orgs/acme/apps/copy/config", w.Admin, ""); !strings.Contains(a.Body, "50000") {
		t.Errorf("configuration after an import: %s", a.Body)
	}
	w.Must("POST", "/acme/copy/users", "", `{"username":"ann"}`)
	admin.OK("PUT", "/devices/_settings", `{"guestBytes":null}`)
	tooLarge("POST", "/devices", paddedObject(20_000))
}

func TestAnonymousUsersHaveTheGuestLimit(t *testing.T) {
	t.Parallel()
	f := resttest.NewLinkFixture(t)
	f.AdminClient.OK("PUT", "", `{"sign_in_settings":{"anonymous":true}}`)
	f.AdminClient.OK("PUT", "/devices/_settings", `{"guestBytes":1000}`)
	f.AdminClient.OK("PUT", "/users/_settings", `{"guestBytes":1000}`)
	f.AdminClient.OK("POST", "/roles", `{"name":"anonymous"}`)
	resttest.Succeeds(f.AdminClient, "POST", "/roles/anonymous/permissions", `{"permission":"get,put,post:/**"}`)
	anonymous := f.As(resttest.Field(resttest.Succeeds(f.Rest, "POST", "/token", `{"grant_type":"anonymous"}`), "access_token"))
	anonymous.OK("POST", "/devices", paddedObject(500))
	anonymous.Fails("POST", "/devices", paddedObject(2000), 413, "entity_too_large")
	anonymous.Fails("PUT", "/users/me", paddedObject(2000), 413, "entity_too_large")
	registered := f.As(resttest.Field(resttest.Succeeds(f.Rest, "GET", f.SignInPath("ann", ""), ""), "access_token"))
	registered.OK("POST", "/devices", paddedObject(2000))
}

func TestWebhookResetsAfterItsJournalIsCut(t *testing.T) {
	to := resttest.NewReceiver(t)
	r := resttest.StartForReceiver(t, to)
	r.OK("POST", "/todos", `{"name":"large"}`)
	org, name, _ := strings.Cut(r.App[1:], "/")
	app, err := r.Directory.Application(t.Context(), org, name)
	if err == nil {
		_, err = cluster.Do(t.Context(), r.Node, command.Unrestricted(), app.Number, command.SetQuota{Bytes: new(int64(1 << 20))})
	}
	if err != nil {
		t.Fatal(err)
	}
	to.Create(r, `"collection":"todos"`)
	to.WithLock(func() { // The receiver blocks while the lock is held.
		r.OK("POST", "/todos", `{"name":"milk"}`)
		waittest.Until(t, "a message arrives", func() bool { return to.Received.Load() > 0 })
		r.OK("POST", "/todos", `{"name":"eggs"}`)
		for i := range 12 {
			r.OK("PUT", "/todos/large", paddedObject(200_000+i))
		}
	})
	to.WaitForNames("large", "milk", "eggs")
	to.WithLock(func() {
		if to.Resets == 0 {
			t.Error("the webhook did not report a reset")
		}
	})
}
