package extensions_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/transfer"
)

// populate fills an application with every kind of exportable data.
func populate(w *resttest.TransferEnv, app string) {
	w.Helper()
	ann := envFor(w, app, "POST", "/users", `{"username":"ann","email":"ann@example.test","password":"ann-secret","city":"Oslo","age":9223372036854775807}`)
	bob := envFor(w, app, "POST", "/users", `{"username":"bob","name":"Bob \u2028 <b>","tags":["a",{"b":1.50}]}`)
	envFor(w, app, "POST", "/items/_settings", `{"fields":["price","one.key"],"indexes":[["price","created desc"]],"queueIndex":"direct"}`)
	milk := envFor(w, app, "POST", "/items", `{"name":"milk","price":3.25,"location":{"latitude":1.5,"longitude":-2}}`)
	bread := envFor(w, app, "POST", "/items", `{"name":"bread","price":2}`)
	envFor(w, app, "POST", "/empties", `{}`)
	envFor(w, app, "POST", "/groups", `{"path":"staff/oslo","title":"Staff"}`)
	w.Must("DELETE", "/acme/"+app+"/roles/default/permissions?permission=get,put,post,delete:/**", w.Admin, "")
	envFor(w, app, "PUT", "/items/_settings?replace_all=false", `{"rules":{"read":"price = 3 or ${groups} = 'staff/oslo'","delete":"false"},"stamp":{"owner":"${user}","open":true}}`)
	envFor(w, app, "POST", "/roles", `{"name":"manager","title":"Manager"}`)
	w.Must("POST", "/acme/"+app+"/roles/manager/permissions", w.Admin, `{"permission":"get,put:/items/**"}`)
	w.Must("POST", "/acme/"+app+"/users/ann/permissions", w.Admin, `{"permission":"delete:/items/*"}`)
	envFor(w, app, "POST", "/users/ann/roles/manager", "")
	envFor(w, app, "POST", "/groups/staff/oslo/users/"+bob, "")
	envFor(w, app, "POST", "/groups/staff/oslo/roles/manager", "")
	envFor(w, app, "POST", "/users/bob/devices", `{"name":"phone"}`)
	envFor(w, app, "POST", "/users/ann/likes/"+milk, "")
	envFor(w, app, "POST", "/users/bob/likes/"+bread, "")
	envFor(w, app, "POST", "/users/ann/likes/"+bread, "")
	envFor(w, app, "POST", "/items/"+milk+"/madeby/"+milk, "")
	envFor(w, app, "POST", "/users/ann/likes/"+milk, "")
	envFor(w, app, "POST", "/users/"+ann+"/following/users/"+bob, "")
	envFor(w, app, "DELETE", "/users/bob/likes/"+bread, "")
	envFor(w, app, "POST", "/events", `{"timestamp":1500000000000,"category":"c","counters":{"a.b":2}}`)
}

// TestRoundTrip verifies that importing an export into a new application produces an identical
// export, and that repeating the import changes nothing.
func TestRoundTrip(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	populate(w, "shop")
	out := w.Export("shop", w.Admin, "")
	for _, secret := range []string{"\"password\"", "$2a$", "client_secret"} {
		if strings.Contains(out, secret) {
			t.Errorf("export contains %s", secret)
		}
	}
	w.NewApp("copy")
	first := w.Load("copy", w.Admin, out, "")
	if first.Failed != 0 || first.Existing != 0 {
		t.Errorf("first: %s", first)
	}
	back := w.Export("copy", w.Admin, "")
	if d := cmp.Diff(strings.Split(resttest.WithoutHeaderAndTrailer(out), "\n"), strings.Split(resttest.WithoutHeaderAndTrailer(back), "\n")); d != "" {
		t.Errorf("export of the copy (-want +got):\n%s", d)
	}
	again := w.Load("copy", w.Admin, out, "")
	if again.Failed != 0 || again.Imported != 0 || again.Existing != first.Imported || again.Linked != first.Linked {
		t.Errorf("repeated import: %s; first import: %s", again, first)
	}
	if d := cmp.Diff(resttest.WithoutHeaderAndTrailer(back), resttest.WithoutHeaderAndTrailer(w.Export("copy", w.Admin, ""))); d != "" {
		t.Errorf("after the second import:\n%s", d)
	}
	for path, want := range map[string]int{
		"/items?ql=price > 2": 1, "/users/ann/likes": 2, "/users/ann/roles": 1, "/groups/staff/oslo/users": 1, "/users/bob/devices": 1,
		"/users/bob/likes": 0, "/users/bob/followers": 1, "/roles": 4,
	} {
		if got := len(w.Must("GET", "/acme/copy"+strings.ReplaceAll(path, " ", "%20"), w.Admin, "").Entities()); got != want {
			t.Errorf("GET %s: %d entities, want %d", path, got, want)
		}
	}
}

// TestZipStream verifies that an export can be downloaded as a zip archive.
func TestZipStream(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	populate(w, "shop")
	a := w.Must("GET", "/acme/shop/export", w.Admin, "")
	named := regexp.MustCompile(`^attachment; filename=acme_shop_\d+\.zip$`)
	if !named.MatchString(a.Header.Get("Content-Disposition")) || a.Header.Get("Content-Type") != "application/zip" {
		t.Errorf("headers: %v", a.Header)
	}
	if inside := unzip(t, []byte(a.Body)); resttest.WithoutHeaderAndTrailer(inside) != resttest.WithoutHeaderAndTrailer(w.Export("shop", w.Admin, "")) {
		t.Errorf("in the zip file:\n%s", inside)
	}
	only := w.Export("shop", w.Admin, "&collection=Item")
	if _, end, err := transfer.Verify(strings.NewReader(only)); err != nil || end.Collections != 1 || end.Entities != 2 || end.Edges != 0 {
		t.Errorf("one collection: %+v, %v\n%s", end, err, only)
	}
	for i := range 10 { // Export repeatedly to verify that a finished export no longer counts toward the concurrency limit.
		if a := w.Must("GET", "/acme/shop/export", w.Admin, ""); len(a.Body) == 0 {
			t.Fatalf("export %d is empty", i)
		}
	}
}

// TestTransferOfCredentials verifies that password hashes are exported and imported only at the
// superuser's request.
func TestTransferOfCredentials(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	populate(w, "shop")
	w.NewApp("copy")
	for _, path := range []string{"/acme/shop/export?credentials=true", "/management/orgs/acme/apps/copy/import?part=entities&credentials=true"} {
		method := "GET"
		if strings.Contains(path, "import") {
			method = "POST"
		}
		if a, err := w.Do(method, path, w.Admin, ""); err != nil || a.Status != 401 {
			t.Errorf("%s %s: %v %d %.200s", method, path, err, a.Status, a.Body)
		}
	}
	out := w.Export("shop", w.SuperToken, "&credentials=true")
	if !strings.Contains(out, `"credentials":[{"kind":"password","value":"$2a$`) {
		t.Fatalf("no hash:\n%s", out)
	}
	signsIn := func(want int) {
		t.Helper()
		a, err := w.Do("POST", "/acme/copy/token", "", `{"grant_type":"password","username":"ann","password":"ann-secret"}`)
		if err != nil || a.Status != want {
			t.Errorf("sign in: %v %d %s, want %d", err, a.Status, a.Body, want)
		}
	}
	w.Load("copy", w.Admin, out, "") // The organization's owner may import the file, but its password hashes are ignored.
	signsIn(400)
	if sum := w.Load("copy", w.SuperToken, out, "&credentials=true&replace=true"); sum.Failed != 0 {
		t.Errorf("with credentials: %s", sum)
	}
	signsIn(200)
}

// TestImportReportsRejectedLines verifies that an import reports an error for each invalid line and
// imports the others.
func TestImportReportsRejectedLines(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const (
		a, b, c = "10000000-0000-4000-8000-000000000001", "10000000-0000-4000-8000-000000000002", "10000000-0000-4000-8000-000000000003"
		good    = `{"kind":"entity","collection":"items","uuid":"` + a + `","created":1000,"modified":2000,"data":{"name":"milk"}}`
	)
	for _, tc := range []struct{ line, code string }{
		{`{"kind":"entity","collection":"items","uuid":"` + b + `","created":1000,"data":{"name":"MILK"}}`, "duplicate_unique_property_exists"},
		{`{"kind":"entity","collection":"users","uuid":"` + b + `","created":1000,"data":{"name":"x"}}`, "required_property_not_found"},
		{`{"kind":"entity","collection":"users","uuid":"` + a + `","created":1000,"data":{"username":"x"}}`, "unexpected_entity_type"},
		{`{"kind":"entity","collection":"entities","uuid":"` + b + `","data":{}}`, "illegal_argument"},
		{`{"kind":"entity","collection":"items","uuid":"` + b + `","created":99999999999999,"data":{}}`, "illegal_argument"},
		{`{"kind":"entity","collection":"items","uuid":"` + b + `","data":[]}`, "illegal_argument"},
		{`{"kind":"entity","collection":"items","uuid":"x","data":{}}`, "illegal_argument"},
		{`{"kind":"entity","collection":"users","uuid":"` + b + `","data":{"username":"x"},"permissions":["fly:/x"]}`, "illegal_argument"},
		{`{"kind":"entity","collection":"items","uuid":"` + b + `","data":{"a":1,}}`, "json_parse"},
		{`{"kind":"other"}`, "illegal_argument"},
		{`{"kind":"connection","verb":"likes","source":["items","` + a + `"],"target":["items","` + c + `"]}`, "service_resource_not_found"},
		{`{"kind":"connection","verb":"\u0000roles","source":["items","` + a + `"],"target":["items","` + a + `"]}`, "illegal_argument"},
		{`{"kind":"membership","verb":"roles","source":["items","` + a + `"],"target":["items","` + a + `"]}`, "illegal_argument"},
		{`{"kind":"membership","verb":"friends","source":["users","` + a + `"],"target":["users","` + a + `"]}`, "illegal_argument"},
	} {
		sum := w.Load("shop", w.Admin, good+"\n"+tc.line+"\n"+good, "")
		var codes []string
		for _, e := range sum.Errors {
			codes = append(codes, fmt.Sprintf("%d %s", e.Line, e.Error))
		}
		got := strings.Join(codes, ", ")
		if want := "2 " + tc.code; got != want {
			t.Errorf("%s\n%s, want %s", tc.line, sum, want)
		}
	}
	e := w.Must("GET", "/acme/shop/items/milk", w.Admin, "").Entity()
	if e["uuid"] != a || fmt.Sprintf("%s %s", e["created"], e["modified"]) != "1000 2000" {
		t.Errorf("the entity: %v", e)
	}
	// An entity without a timestamp gets its creation time from its UUID.
	w.Load("shop", w.Admin, `{"kind":"entity","collection":"old","uuid":"0a1b2c32-ad85-11e4-8a6f-0242ac110002","data":{"name":"old"}}`, "")
	if e := w.Must("GET", "/acme/shop/old/old", w.Admin, "").Entity(); fmt.Sprint(e["created"]) != "1423174763976" {
		t.Errorf("the entity without a time: %v", e)
	}
	if n := len(w.Must("GET", "/acme/shop/items", w.Admin, "").Entities()); n != 1 {
		t.Errorf("%d entities", n)
	}
	w.Load("shop", w.Admin, strings.Replace(good, "milk", "oat milk", 1), "")
	if e := w.Must("GET", "/acme/shop/items/milk", w.Admin, "").Entity(); e["name"] != "milk" {
		t.Errorf("an import without replace changed %v", e)
	}
	w.Load("shop", w.Admin, strings.Replace(strings.Replace(good, "milk", "oat milk", 1), `"created":1000`, `"created":500`, 1), "&replace=true")
	e = w.Must("GET", "/acme/shop/items/oat%20milk", w.Admin, "").Entity()
	if e["uuid"] != a || fmt.Sprintf("%s %s", e["created"], e["modified"]) != "500 2000" {
		t.Errorf("after replacing: %v", e)
	}
	if a, err := w.Do("GET", "/acme/shop/items/milk", w.Admin, ""); err != nil || a.Status != 404 {
		t.Errorf("GET by the old name: got %v %d, want 404", err, a.Status)
	}
	for _, query := range []string{"", "?part=x"} {
		if a, err := w.Do("POST", "/management/orgs/acme/apps/shop/import"+query, w.Admin, good); err != nil || a.Status != 400 {
			t.Errorf("import%s: %v %d %s", query, err, a.Status, a.Body)
		}
	}
}

// TestAssignedRoleIsNotReplaced verifies that an existing role with members is kept, and that the
// imported role with the same name is reported as an error.
func TestAssignedRoleIsNotReplaced(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/users", `{"username":"ann"}`)
	envFor(w, "shop", "POST", "/users/ann/roles/admin", "")
	const line = `{"kind":"entity","collection":"roles","uuid":"10000000-0000-4000-8000-000000000001","created":1,"data":{"name":"admin"}}`
	if sum := w.Load("shop", w.Admin, line, ""); sum.Failed != 1 || sum.Errors[0].Error != "duplicate_unique_property_exists" {
		t.Errorf("import over an assigned role: got %s, want a duplicate error", sum)
	}
	if sum := w.Load("shop", w.Admin, strings.Replace(line, "admin", "guest", 1), ""); sum.Imported != 1 {
		t.Errorf("import over an unassigned role: got %s, want 1 imported", sum)
	}
}

// TestRandomApplications verifies that applications with random contents are unchanged by an export
// and import.
func TestRandomApplications(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for seed := range testscale.Pick[uint64](2, 6) {
		rng := rand.New(rand.NewPCG(seed, 7))
		from, to := fmt.Sprintf("from%d", seed), fmt.Sprintf("to%d", seed)
		w.NewApp(from)
		w.NewApp(to)
		var ids []string
		for range 20 + rng.IntN(60) {
			switch k := rng.IntN(10); {
			case k < 5 || len(ids) < 2:
				ids = append(ids, envFor(w, from, "POST", "/"+[]string{"items", "things", "cats"}[rng.IntN(3)], randomObject(rng, 3)))
			case k < 8:
				s, o := ids[rng.IntN(len(ids))], ids[rng.IntN(len(ids))]
				tryRequest(w, "POST", "/acme/"+from+"/items/"+s+"/"+[]string{"likes", "Owns", "knows of"}[rng.IntN(2)]+"/"+o, "")
			case k == 8:
				tryRequest(w, "PUT", "/acme/"+from+"/items/"+ids[rng.IntN(len(ids))], randomObject(rng, 2))
			default:
				tryRequest(w, "DELETE", "/acme/"+from+"/items/"+ids[rng.IntN(len(ids))], "")
			}
		}
		out := w.Export(from, w.Admin, "")
		if sum := w.Load(to, w.Admin, out, ""); sum.Failed != 0 {
			t.Errorf("seed %d: %s", seed, sum)
		}
		if d := cmp.Diff(strings.Split(resttest.WithoutHeaderAndTrailer(out), "\n"), strings.Split(resttest.WithoutHeaderAndTrailer(w.Export(to, w.Admin, "")), "\n")); d != "" {
			t.Errorf("seed %d: export of the copy (-want +got):\n%s", seed, d)
		}
	}
}

// tryRequest sends a request that is allowed to fail.
func tryRequest(w *resttest.TransferEnv, method, path, body string) {
	w.Helper()
	if _, err := w.Do(method, path, w.Admin, body); err != nil {
		w.Fatal(err)
	}
}

func randomObject(rng *rand.Rand, depth int) string {
	values := []string{"1", "-2.50e3", "true", `"x y"`, `"é\u0000\n"`, `"00000000-0000-4000-8000-00000000ABCD"`, "[]", "{}", `["a",1,null]`, "9007199254740993"}
	var members []string
	for i := range 1 + rng.IntN(5) {
		v := values[rng.IntN(len(values))]
		if depth > 0 && rng.IntN(3) == 0 {
			v = randomObject(rng, depth-1)
		}
		members = append(members, fmt.Sprintf("%q:%s", string(rune('a'+i))+strings.Repeat("É", rng.IntN(2)), v))
	}
	return "{" + strings.Join(members, ",") + "}"
}

// TestSecretsOfNotifiersAreNotImported verifies that notifier secrets in an import file are ignored
// and never returned.
func TestSecretsOfNotifiersAreNotImported(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/notifiers", `{"name":"fake","provider":"noop","note":"kept"}`)
	out := strings.Replace(w.Export("shop", w.Admin, ""), `"note":"kept"`, `"note":"kept","ApiKey":"hush","p12Certificate":"hush"`, 1)
	w.NewApp("copy")
	if sum := w.Load("copy", w.Admin, out, ""); sum.Failed != 0 || !strings.Contains(out, "hush") {
		t.Fatalf("%s", sum)
	}
	a := w.Must("GET", "/acme/copy/notifiers", w.Admin, "")
	if strings.Contains(a.Body, "hush") || !strings.Contains(a.Body, `"note":"kept"`) {
		t.Errorf("imported %s", a.Body)
	}
}

// TestAccessModeRoundTrip verifies that the "owner" access mode is restored by an import and also
// applies to collections created later. An application that already has data keeps its own mode
// unless the import specifies replace=true.
func TestAccessModeRoundTrip(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	access := func(app, set string) string {
		t.Helper()
		path := "/management/orgs/acme/apps/" + app + "/access"
		if set != "" {
			w.Must("PUT", path, w.Admin, `{"access":"`+set+`"}`)
		}
		data, _ := w.Must("GET", path, w.Admin, "").Fields["data"].(map[string]any)
		return fmt.Sprint(data["access"], data["open"])
	}
	access("shop", "owner")
	envFor(w, "shop", "POST", "/notes", `{"name":"milk"}`)
	closed := w.Export("shop", w.Admin, "")
	if !strings.Contains(closed, `{"kind":"application","access":"owner"}`) {
		t.Errorf("%.500s", closed)
	}
	w.NewApp("copy")
	if sum := w.Load("copy", w.Admin, closed, ""); sum.Failed != 0 {
		t.Errorf("import: %s", sum)
	}
	if got := access("copy", ""); got != "owner[]" {
		t.Errorf("the copy is %s", got)
	}
	envFor(w, "copy", "POST", "/later", `{"name":"x"}`)
	if a := w.Must("GET", "/acme/copy/later/_settings", w.Admin, ""); !strings.Contains(a.Body, "owner = ${user}") {
		t.Errorf("a later collection has no rules: %s", a.Body)
	}
	access("copy", "open")
	w.Load("copy", w.Admin, closed, "")
	if got := access("copy", ""); got != "open[users]" {
		t.Errorf("import changed the access mode of a non-empty application to %s", got)
	}
	w.Load("copy", w.Admin, closed, "&replace=true")
	if got := access("copy", ""); got != "owner[]" {
		t.Errorf("access mode after replace=true is %s, want owner[]", got)
	}
}
