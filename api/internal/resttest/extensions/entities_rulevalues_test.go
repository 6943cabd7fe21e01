package extensions_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	draftRules = `"rules":{"create":"status = 'draft'","update":"status = 'draft' or review.ok = true"},"schema":{"properties":{"review":{"anyOf":[{"type":"object"},{}]}}}`
	twoStates  = `"status":["draft","published"]`
)

// newSignedIn returns clients for an administrator and for the user "ana" of a new open
// application.
func newSignedIn(t *testing.T) (admin, ana *apitest.Rest) {
	guest := apitest.NewSharedRest(t)
	admin = guest.As(guest.Admin)
	admin.OK("POST", "/users", `{"username":"ana","password":"correct horse"}`)
	return admin, admin.As(admin.Login(admin.App, "ana", "correct horse"))
}

// wantRuleRejects checks that a request returns 400, and that the response contains each of the
// parts.
func wantRuleRejects(r *apitest.Rest, method, path, body string, parts ...string) {
	r.Helper()
	a := r.Fails(method, path, body, 400, "illegal_argument")
	for _, part := range parts {
		if a.Status == 400 && !strings.Contains(a.Body, part) {
			r.Errorf("%s %s %s: response lacks %q: %s", method, path, body, part, a.Body)
		}
	}
}

func batchOf(operations ...string) string {
	return `{"operations":[` + strings.Join(operations, ",") + `]}`
}

func TestArrayCannotSatisfyWriteRule(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("PUT", "/posts/_settings", "{"+draftRules+"}")
	ana.OK("POST", "/users/me/wrote/posts", `{"name":"p","status":"draft","tags":["a"],"review":{"notes":[1]}}`)
	const body = "{" + twoStates + "}"
	for _, caller := range []*apitest.Rest{ana, ana.As("")} {
		for _, request := range []string{
			"POST /posts", "PUT /posts/p", "PUT /posts/new", "PUT /posts/9b2f9a53-5f4e-4f0e-9d6e-2f1f5e1c8f12", "PUT /posts?ql=name='p'",
			"PUT /posts?ql=", "POST /users/ana/wrote/posts", "PUT /users/ana/wrote/posts/p", "PUT /users/ana/wrote?ql=name='p'",
		} {
			method, path, _ := strings.Cut(request, " ")
			wantRuleRejects(caller, method, path, body, `"property":"status"`, "create rule of collection posts", "schema")
		}
	}
	for _, properties := range []string{
		`"status":["draft"]`, `"status":[["published"],"draft"]`, `"status":[]`, `"STATUS":["draft","published"]`, `"st\u0061tus":["draft"]`,
		`"review":[{"ok":true},{"ok":false}]`, `"review":{"ok":[true,false]}`, `"review.ok":[true,false]`, `"review":{"ok":true,"OK":false}`,
	} {
		wantRuleRejects(ana, "PUT", "/posts/p", "{"+properties+"}")
	}
	// A repeated name has only its last value.
	ana.Fails("PUT", "/posts/p", `{"status":"published","review":{"ok":true,"\u006fk":false}}`, 401, "unauthorized")
	wantRuleRejects(ana, "POST", "/_batch", batchOf(`{"method":"POST","path":"/posts","body":{"status":"draft"}}`,
		`{"method":"PUT","path":"/posts/p","if":"name = 'p'","body":`+body+`}`), `"operation":1`)
	wantRuleRejects(admin, "POST", "/posts/_rules/try", `{"as":"ana","method":"POST","body":`+body+`}`, "array")

	const form = "--x\r\nContent-Disposition: form-data; name=%s\r\n\r\n%s\r\n--x\r\nContent-Disposition: form-data; name=file; filename=a.txt\r\n\r\nabc\r\n--x--\r\n"
	for _, path := range []string{"/posts", "/posts/p"} {
		status, _, text := ana.Exchange("POST", ana.App+path+"?strict=true", fmt.Sprintf(form, "properties", body), "Content-Type", "multipart/form-data; boundary=x")
		if status != 400 || !strings.Contains(text, "must not be an array") {
			t.Errorf("upload to %s returned %d %s", path, status, text)
		}
	}

	a := ana.OK("POST", "/posts", `[`+body+`,{"name":"q","status":"draft"},{"status":"other"},`+body+`]`)
	var skipped []string
	list, _ := a.Fields["errors"].([]any)
	for _, e := range list {
		skipped = append(skipped, fmt.Sprint(e.(map[string]any)["index"], " ", e.(map[string]any)["error"]))
	}
	if got := strings.Join(skipped, ", "); apitest.Names(a) != "q" || got != "0 illegal_argument, 2 unauthorized, 3 illegal_argument" {
		t.Errorf("array returned %s", a.Body)
	}
	ana.OK("POST", "/posts", "["+body+"]")
	if a := admin.Query("/posts", "status = 'published'"); len(a.Entities()) > 0 {
		t.Errorf("a user has published %s", a.Body)
	}
	admin.OK("POST", "/posts", body)
}

func TestArrayCannotSatisfyRuleOfBuiltInCollection(t *testing.T) {
	admin, ana := newSignedIn(t)
	for _, collection := range []string{"users", "groups", "devices", "activities"} {
		admin.OK("PUT", "/"+collection+"/_settings", `{"rules":{"create":"status = 'draft'"}}`)
	}
	for _, request := range [][3]string{
		{"POST", "/users", `"username":"bo","password":"correct horse"`}, {"PUT", "/users/me", `"age":1`}, {"POST", "/groups", `"path":"g"`},
		{"POST", "/users/me/devices", `"name":"d"`}, {"POST", "/users/me/activities", `"verb":"post"`},
	} {
		wantRuleRejects(ana, request[0], request[1], "{"+request[2]+","+twoStates+"}", "must not be an array")
	}
	wantRuleRejects(ana.As(""), "POST", "/users", `{"username":"bo","email":"bo@example.org","password":"correct horse",`+twoStates+"}", "must not be an array")
	a := ana.OK("POST", "/users/me/activities", `[{"verb":"post",`+twoStates+`}]`)
	if len(a.Entities()) > 0 || !strings.Contains(a.Body, "must not be an array") {
		t.Errorf("array of activities returned %s", a.Body)
	}
}

func TestArrayCannotSatisfyRuleInUpgradeOrTeam(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	const rules = `{"writable":["*"],"rules":{"read":"true","create":"status = 'draft'"}}`
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/config", Token: w.Acme.Owner, Body: `{"version":1,"access":"owner","teams":{},"collections":{"groups":` + rules + `}}`})
	resttest.SetSignIn(w, apitest.Object{"anonymous": true})
	anonymous := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopToken, Body: apitest.Object{"grant_type": "anonymous"}}).Str("access_token")
	w.OK(apitest.Call{Method: "PUT", Path: resttest.ShopUsers + "/_settings", Token: w.Acme.Owner, Body: rules})
	team := w.OK(apitest.Call{Method: "POST", Path: resttest.ShopPath + "/_teams", Token: w.Acme.User, Body: `{"name":"a","status":"draft"}`}).Str("entities", 0, "uuid")
	for _, c := range []apitest.Call{
		{Method: "POST", Path: resttest.ShopUsers + "/me/_upgrade", Token: anonymous, Body: `{"email":"bo@example.org","password":"correct horse","profile":{` + twoStates + `}}`},
		{Method: "POST", Path: resttest.ShopPath + "/_teams", Token: w.Acme.User, Body: `{"name":"b",` + twoStates + `}`},
		{Method: "PUT", Path: resttest.ShopPath + "/_teams/" + team, Token: w.Acme.User, Body: `{` + twoStates + `}`},
	} {
		if a := w.Request(c); !strings.Contains(a.Text, "must not be an array") {
			t.Errorf("%s %s returned %s", c.Method, c.Path, a.Text)
		}
	}
}

func TestPaddedStringCannotPassRuleAndTakeKey(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("POST", "/pages", `{"name":"old","slug":" old"}`)
	admin.OK("PUT", "/pages/_settings", `{"unique":[["slug"]],"rules":{"create":"slug not in ('admin') and name != 'home'"}}`)
	for _, path := range []string{"/pages/new", "/pages/old", "/pages?ql=name='old'"} {
		wantRuleRejects(ana, "PUT", path, `{"slug":"admin "}`, `"property":"slug"`, "white space", "create rule of collection pages")
	}
	wantRuleRejects(ana, "POST", "/_batch", batchOf(`{"method":"POST","path":"/pages","body":{"slug":"\nadmin"}}`), "white space")
	wantRuleRejects(admin, "POST", "/pages/_rules/try", `{"as":"ana","method":"POST","body":{"slug":"admin "}}`, "white space")
	ana.Fails("POST", "/pages", `{"name":"home ","slug":"a"}`, 401, "unauthorized") // The API trims names.
	ana.OK("PUT", "/pages/old", `{"slug":" old","title":" a "}`)
	if a := admin.OK("GET", "/pages/_settings?unfit=true", ""); !strings.Contains(a.Body, "white space") {
		t.Errorf("stored value is not reported: %s", a.Body)
	}

	admin.OK("PUT", "/users/_settings", `{"rules":{"create":"username != 'root'","update":"username != 'root'"}}`)
	ana.As("").Request("POST", "/users", `{"username":"root ","password":"correct horse"}`)
	ana.Request("PUT", "/users/me", `{"username":"root "}`)
	admin.OK("POST", "/users", `{"username":"root"}`) // Neither request has taken the name.
}

func TestRuleThatAnIndexContradictsIsRejected(t *testing.T) {
	admin, _ := newSignedIn(t)
	admin.OK("PUT", "/pages/_settings", `{"unique":[["slug"]],"references":{"parent":{"collection":"pages"}}}`)
	for rule, want := range map[string]string{
		"not location.latitude > 50":  "coordinates of a location",
		"parent.location.lng is null": "coordinates of a location",
		"not slug == 'admin'":         "must not negate ==",
		"not parent.name == 'admin'":  "must not negate ==",

		"slug == 'a' and not title == 'a' and latitude < 50 and parent.latitude < 50": "",
	} {
		settings := fmt.Sprintf(`{"rules":{"create":%q}}`, rule)
		if want == "" {
			admin.OK("PUT", "/pages/_settings", settings)
		} else {
			wantRuleRejects(admin, "PUT", "/pages/_settings", settings, want)
		}
	}
}

func TestRulesAllowDeclaredArrays(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("PUT", "/posts/_settings", `{"rules":{"create":"tags = 'a' or lines.n = 1 or members = ${user} or members = 'all'","delete":"kind = 'x'"},
		"schema":{"$defs":{"list":{"type":["array","null"]}},"properties":{"tags":{"anyOf":[{"type":"string"},{"$ref":"#/$defs/list"}]},"lines":{"type":"array"},"members":{"type":"array"}}}}`)
	ana.OK("POST", "/posts", `{"tags":["a","b"],"lines":[{"n":1},{"n":2}],"members":["all","x"]}`)
	wantRuleRejects(ana, "POST", "/posts", `{"tags":"a","kind":["x","y"]}`, "delete rule")
	wantRuleRejects(ana, "POST", "/posts", `{"lines":[{"n":1},{"n":[1,2]}]}`, `"property":"lines.n"`)
	admin.OK("PUT", "/posts/_settings", `{`+objectSchema("lines")+`}`)
	wantRuleRejects(ana, "POST", "/posts", `{"tags":["a"]}`)
}

func TestUnchangedArrayPassesRule(t *testing.T) {
	admin, ana := newSignedIn(t)
	const review = `"review":{"ok":[true],"by":"x"}`
	admin.OK("POST", "/posts", `[{"name":"p",`+twoStates+`,`+review+`},{"name":"secret",`+twoStates+`},{"name":"q","status":"draft"}]`)
	admin.OK("PUT", "/posts/_settings", `{"rules":{"read":"name = 'p' or name = 'q'","create":"status = 'draft'","update":"status = 'draft' or review.ok = true"},`+objectSchema("review")+`}`)
	const body = `{"n":1,` + twoStates + `,"review":{"by":"x","ok":[true]}}`
	for _, path := range []string{"/posts/p", "/posts/p?strict=true", "/posts?ql=name='p'"} {
		ana.WantProps(ana.OK("PUT", path, body).Entity(), `{"n":1,"name":"p","review":{"by":"x","ok":[true]},`+twoStates+`}`)
	}
	put := `{"method":"PUT","path":"/posts/p","body":` + body + `}`
	ana.OK("POST", "/_batch", batchOf(put, put))

	wantRuleRejects(ana, "PUT", "/posts/p", `{"status":["draft","other"]}`)
	wantRuleRejects(ana, "PUT", "/posts/p", `{"review":{"ok":[true],"by":"y"}}`)
	wantRuleRejects(ana, "PUT", "/posts?ql=", "{"+twoStates+"}")
	// Like a write to an unused name, because any other response would reveal the value.
	wantRuleRejects(ana, "PUT", "/posts/secret", "{"+twoStates+"}")
	wantRuleRejects(ana, "POST", "/_batch", batchOf(`{"method":"PUT","path":"/posts/p","body":{"status":"draft"}}`, put))
	id := ana.OK("GET", "/posts/p", "").Entity()["uuid"].(string)
	wantRuleRejects(ana, "POST", "/_batch", batchOf(`{"method":"PUT","path":"/posts/p","body":{"status":"draft"}}`, strings.Replace(put, "/posts/p", "/posts/"+id, 1)))
	wantRuleRejects(ana, "POST", "/_batch", batchOf(`{"method":"DELETE","path":"/posts/p"}`, put))

	// A retry returns the result of the first attempt, even if the array is no longer stored.
	for range 2 {
		for _, request := range [][3]string{{"PUT", "/posts/p", body}, {"POST", "/_batch", batchOf(put)}} {
			status, _, text := ana.Exchange(request[0], ana.App+request[1], request[2], "Authorization", "Bearer "+ana.Token, "Idempotency-Key", "retry-"+request[0])
			if status != 200 {
				t.Errorf("%s with an idempotency key returned %d %s", request[0], status, text)
			}
		}
		admin.OK("PUT", "/posts/p", `{"status":"draft"}`)
	}
}

func TestKindOfComparisonDecidesWhetherArraysAreAllowed(t *testing.T) {
	admin, ana := newSignedIn(t)
	for _, c := range []struct {
		which, condition, collection string
		allowed                      bool
	}{
		{"create", "a = ${user}", "posts", false},
		{"update", "a = ${user}", "posts", false},
		{"read", "a = 'x'", "posts", false},
		{"delete", "a.b > 1", "posts", false},
		{"delete", "a any (b > 1)", "posts", true},
		{"delete", "a any (b > 1) or a.b > 1", "posts", false},
		{"delete", "room.a any (b > 1)", "rooms", true},
		{"read", "room.a = true", "rooms", false},
		{"create", "a != ${user}", "posts", false},
		{"delete", "a in (1, 2)", "posts", false},
		{"delete", "room.a != 1", "rooms", false},
		{"delete", "a < ${now}", "posts", false},
		{"create", "a is null", "posts", true},
		{"create", "room.a is not null", "rooms", true},
		{"read", "a = ${user}", "posts", true},
		{"delete", "a = ${user}", "posts", true},
		{"create", "room.a = ${user}", "rooms", true},
		{"create", "room.a = 1", "posts", true},
	} {
		admin.OK("PUT", "/posts/_settings", fmt.Sprintf(`{"references":{"room":{"collection":"rooms"}},"rules":{%q:"n = 1 or %s"}}`, c.which, c.condition))
		const body = `{"n":1,"a":["x","y"]}`
		path := "/" + c.collection
		if c.allowed {
			ana.OK("POST", path, body)
		} else {
			wantRuleRejects(ana, "POST", path, body, c.which+" rule of collection posts", "schema of "+c.collection)
		}
		admin.OK("POST", path, body)
		report := admin.OK("GET", path+"/_settings?unfit=true", "").Body
		if strings.Contains(report, "must not be an array") == c.allowed {
			t.Errorf("%+v: got the report %s", c, report)
		}
	}
	admin.OK("PUT", "/devices/_settings", `{"rules":{"delete":"apple.notifier.id = 'x' or apple.notifier.registration.at > 0"}}`)
	wantRuleRejects(ana, "POST", "/devices", `{"apple.notifier.id":["x","y"]}`, "must not be an array")
	wantRuleRejects(ana, "POST", "/devices", `{"apple.notifier.id":"y","apple":{"notifier.id":"x"}}`, "one name with dots")
	ana.OK("POST", "/devices", `{"Apple.notifier.id":"x"}`)
}

func TestUsersCannotChooseTimesThatRulesRead(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("PUT", "/posts/_settings", `{"references":{"room":{"collection":"rooms"}},"rules":{"delete":"created > ${now} or room.created > ${now}"}}`)
	for collection, want := range map[string]bool{"posts": false, "rooms": false, "others": true} {
		a := ana.OK("PUT", "/"+collection+"/"+entity.NewID().String(), `{"created":4000000000000}`)
		if strings.Contains(a.Body, "4000000000000") != want {
			t.Errorf("got %s; want the supplied time: %t", a.Body, want)
		}
	}
}

func TestUnchangedArrayDoesNotRevealPrivateProperty(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("POST", "/users", `{"username":"bo",`+twoStates+`}`)
	admin.OK("PUT", "/users/_settings", `{"rules":{"delete":"status = 'draft'"}}`)
	ana.OK("PUT", "/users/bo", "{"+twoStates+"}")
	admin.OK("PUT", "/users/_settings", `{"public":["username"]}`)
	wantRuleRejects(ana, "PUT", "/users/bo", "{"+twoStates+"}")
}

// overlappingObject returns an object whose names overlap the paths of the test below.
func overlappingObject(r *rand.Rand, depth int) string {
	names := []string{"a", "a", "a", "isOk", "isOk", "isOk", "x", "A", "isok", `\u0061`, "a.isOk", "isOk.a", "a.a", "a.a.ISOK"}
	var value func(depth int) string
	value = func(depth int) string {
		switch n := r.IntN(6); {
		case depth > 0 && n == 0:
			return "[" + value(depth-1) + "," + value(depth-1) + "]"
		case depth > 0 && n < 4:
			return overlappingObject(r, depth-1)
		}
		return fmt.Sprint(r.IntN(3))
	}
	members := make([]string, 1+r.IntN(2))
	for i := range members {
		members[i] = `"` + names[r.IntN(len(names))] + `":` + value(depth)
	}
	return "{" + strings.Join(members, ",") + "}"
}

// spellingsAt returns the path of each scalar that a rule finds at the wanted path, as the value
// spells it. All paths start with a dot.
func spellingsAt(value any, path, wanted string) (found []string) {
	switch value := value.(type) {
	case map[string]any:
		for name, member := range value {
			found = append(found, spellingsAt(member, path+"."+name, wanted)...)
		}
	case []any:
		for _, element := range value {
			found = append(found, spellingsAt(element, path, wanted)...)
		}
	default:
		if strings.EqualFold(path, wanted) {
			return []string{path}
		}
	}
	return found
}

func TestRandomRulesRestrictDirectAndReferencedPathsAlike(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	r := rand.New(rand.NewPCG(seed, 0))
	pick := func(list ...string) string { return list[r.IntN(len(list))] }
	admin, ana := newSignedIn(t)
	statuses := map[int]int{}
	for round := range 20 {
		paths, condition := make([]string, 1+r.IntN(3)), "@name = 'x'"
		for i := range paths {
			paths[i] = pick("a", "isOk", "a.isOk", "isOk.a", "a.a.isOk")
			tests := []string{" = 1", " = 'x'", " = true", " > 1", " in (1, 2)"}
			if !strings.Contains(paths[i], ".") { // Negating a nested path needs a schema.
				tests = append(tests, " != 1", " not in (1, 2)")
			}
			condition += pick(" and @", " or @") + paths[i] + pick(tests...)
		}
		own, inner, which := fmt.Sprint("/own", round, "s"), fmt.Sprint("/inner", round, "s"), pick("read", "create", "update", "delete")
		rules := fmt.Sprintf(`"rules":{%q:"n = 1 or n = 2 and (%s)"}`, which, condition)
		storeSettings(admin, own[1:], "{"+strings.ReplaceAll(rules, "@", "")+"}")
		storeSettings(admin, fmt.Sprint("outer", round, "s"), `{"references":{"to":{"collection":"`+inner[1:]+`"}},`+strings.ReplaceAll(rules, "@", "to.")+"}")
		for range 25 {
			name, body := pick("/p", "/q", "/r"), `{"n":1,`+overlappingObject(r, 3)[1:]
			direct, referenced := ana.Request("PUT", own+name, body), ana.Request("PUT", inner+name, body)
			if direct.Status != referenced.Status || direct.Fields["property"] != referenced.Fields["property"] {
				t.Fatalf("%s, body %s:\ndirect: %s\nreferenced: %s", rules, body, direct.Body, referenced.Body)
			}
			statuses[direct.Status]++
			for i := 0; i < len(paths) && direct.Status == 200; i++ {
				found := spellingsAt(direct.Entity(), "", "."+paths[i])
				if len(found) > 1 || len(found) == 1 && found[0] != "."+paths[i] {
					t.Fatalf("%s: found %q in %s", rules, found, direct.Body)
				}
			}
		}
	}
	if len(statuses) != 2 || statuses[200] < 50 || statuses[400] < 50 {
		t.Errorf("got the statuses %v, want many of 200 and 400", statuses)
	}
}

func TestPathOfAnotherCollectionsRuleHasOneSpelling(t *testing.T) {
	admin, ana := newSignedIn(t)
	admin.OK("POST", "/rooms", `{"name":"old","Flags":{"isopen":true}}`)
	admin.OK("PUT", "/seats/_settings", resttest.KeyedSeats)
	admin.OK("PUT", "/seats/_settings", `{`+objectSchema("grant")+`}`)
	admin.OK("PUT", "/users/_settings", `{"choices":["billing"],`+objectSchema("billing")+`}`)
	admin.OK("PUT", "/rooms/_settings", `{"references":{"org":{"collection":"orgs"}}}`)
	admin.OK("PUT", "/posts/_settings", `{"stamp":{"owner":"${user}"},"references":{"room":{"collection":"rooms"}},"rules":{
		"create":"owner.billing.plan = 'pro' or owner.billing.credits > 5",
		"update":"room in (select room from seats where member = ${user} and grant.canEdit = true)",
		"delete":"flags.ISOPEN = true or room.flags.isOpen = true or room.org.paidUp is not null"}}`)
	for _, request := range [][3]string{
		{"PUT", "/users/me", `{"billing":{"PLAN":"pro"}}`}, {"PUT", "/users/me", `{"billing.plan":"pro"}`}, {"POST", "/rooms", `{"Flags":{"isOpen":true}}`},
		{"PUT", "/users/me", `{"billing":{"PLAN":"pro","plan":"free"}}`}, {"PUT", "/users/me", `{"billing":{"plan":["pro"]}}`},
		{"PUT", "/users/me", `{"billing":[{"plan":"pro"}]}`}, {"POST", "/users", `{"username":"bo","billing":{"PLAN":"pro"}}`},
		{"POST", "/_batch", batchOf(`{"method":"PUT","path":"/users/me","add":{"billing.CREDITS":9}}`)},
		{"POST", "/seats", `{"grant":{"canedit":true}}`}, {"POST", "/rooms", `{"flags":[{"ISOPEN":true}]}`}, {"POST", "/orgs", `{"paidup":true}`},
	} {
		wantRuleRejects(ana, request[0], request[1], request[2], "rule of collection posts")
	}
	wantRuleRejects(admin, "PUT", "/users/ana", `{"billing":{"PLAN":"pro"}}`, `must be spelled \"plan\"`)
	ana.Fails("POST", "/posts", `{"n":1}`, 401, "unauthorized")
	if a := admin.OK("GET", "/rooms/_settings?unfit=true", ""); !strings.Contains(a.Body, "must be spelled") {
		t.Errorf("stored spelling is not reported: %s", a.Body)
	}

	wantRuleRejects(ana, "PUT", "/rooms/old", `{"Flags":{"isopen":true},"n":1}`, "must be spelled")
	ana.OK("PUT", "/rooms/old", `{"n":1}`)
	ana.OK("POST", "/orgs", `{"paidUp":true}`)
	ana.OK("POST", "/rooms", `{"flags":{"isOpen":true,"Other":1},"PAIDUP":true}`)
	ana.OK("POST", "/_batch", batchOf(`{"method":"PUT","path":"/users/me","add":{"billing.credits":9}}`))
	ana.OK("POST", "/posts", `{"n":1}`)
	admin.OK("PUT", "/posts/_settings", `{"rules":{"create":"owner.billing.credits > 5"}}`)
	ana.OK("PUT", "/users/me", `{"billing":{"PLAN":"pro"}}`)
	a := admin.OK("PUT", "/notes/_settings", `{"stamp":{"owner":"${user}"},"rules":{"create":"owner.Billing.credits > 5"}}`)
	if !strings.Contains(a.Body, "spells") {
		t.Errorf("two spellings cause no warning: %s", a.Body)
	}
}

func TestFunctionsCannotStoreAnotherSpellingOfRulePath(t *testing.T) {
	s := resttest.NewShop(t, `
export const save = mutation((ctx, body) => ctx.collection('rooms').create(body))
export const copy = before('rooms', ({ entity }) => ({ ...entity, ...entity.draft }))`)
	s.AsAdmin("PUT", "/posts/_settings", `{"references":{"room":{"collection":"rooms"}},"rules":{"delete":"room.billing.plan = 'pro'"}}`)
	const other = `{"billing":{"PLAN":"pro"}}`
	for _, call := range []apitest.Call{resttest.FunctionCall(s.AdminToken, "save", other), resttest.ShopRequest(s.AdminToken, "POST", "/rooms", `{"draft":`+other+`}`)} {
		if a := s.Request(call); !strings.Contains(a.Text, "must be spelled") {
			t.Errorf("%s returned %s", call.Path, a.Text)
		}
	}
	s.OK(resttest.FunctionCall(s.AdminToken, "save", `{"draft":{"billing":{"plan":"pro"}}}`))
}
