package extensions_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/appconfig"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/entity"
)

func accessConfig(collections string) string {
	return `{"version":1,"access":"owner","collections":{` + collections + `}}`
}

// accessRows returns the access report in the response of a deployment or of GET access-report.
func accessRows(t *testing.T, resp apitest.Response) map[string]appconfig.CollectionAccess {
	t.Helper()
	var deployment struct{ Access []appconfig.CollectionAccess }
	data := resttest.RawData(t, resp)
	if data[0] == '[' {
		data = `{"access":` + data + `}`
	}
	if err := json.Unmarshal([]byte(data), &deployment); err != nil {
		t.Fatal(err)
	}
	rows := map[string]appconfig.CollectionAccess{}
	for _, row := range deployment.Access {
		rows[row.Collection] = row
	}
	return rows
}

func wantContains(t *testing.T, resp apitest.Response, text string, want bool) {
	t.Helper()
	if strings.Contains(resp.Body, text) != want {
		t.Errorf("got %s; want %q in it: %t", resp.Body, text, want)
	}
}

func repeatedEntities(n int, body string) string {
	return "[" + strings.Repeat(body+",", n-1) + body + "]"
}

// randomAccessConfig returns a configuration with random permissions, rules, keys and defaults.
func randomAccessConfig(rng *rand.Rand) string {
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	rules := func(tests ...string) string {
		tests = append(tests, "true", "n < 2", "n != 1", "owner = ${user}", "not owner = ${user}", "${groups} = '$registered'",
			"${user.plan} = 'pro'", "created <= ${now + 60000}", "lines any (n = 1 and m != 1)", "not lines any (user = ${user} or n = 2)")
		var list []string
		for _, name := range []string{"read", "update", "delete"} {
			text := pick(tests...)
			if rng.IntN(2) == 0 {
				text += pick(" or ", " or ", " and ") + pick(tests...)
			}
			list = append(list, fmt.Sprintf("%q:%q", name, text))
		}
		return `"rules":{"create":"false",` + strings.Join(list, ",") + "}"
	}
	role := func() string {
		return pick(`"get,put,delete:/${data}/**"`, `"get,put,delete:/${data}/**"`, `"get:/posts/*","put,delete:/notes/*"`, `"get,put:/notes/**","delete:/*/e1"`)
	}
	const owner, post = `"owner":{"collection":"users"}`, `"post":{"collection":"posts"}`
	return `{"version":1,"access":"owner","roles":{"guest":["post:/users",` + role() + `],"default":[` + role() + `]},"collections":{
		"users":{"readOnly":["plan"],"defaults":{"plan":"` + pick("free", "pro") + `"}},
		"shares":{"uniqueName":true,"unique":[` + pick("", `["post","n"]`) + `],"references":{` + owner + `,` + post + `},` + rules() + `},
		"posts":{"uniqueName":true,"references":{` + owner + `},` +
		rules("uuid in (select post from shares where n = 1)", "uuid in (select post from shares where owner = ${user})",
			"uuid not in (select post from shares where owner = ${user})", "uuid not in (select post from shares where n = 0)") + `},
		"notes":{"uniqueName":true,"references":{` + owner + `,` + post + `},` +
		rules("post.n = 1", "not post.n = 2", "post.owner = ${user}", "post in (select post from shares where n > 0)",
			"readable(post)", "updatable(post)") + `}}}`
}

// tryOperations reads, updates and deletes an entity, and reports which requests had access. It
// creates a deleted entity again.
func tryOperations(admin, caller *apitest.Rest, path, body string) (allowed [3]bool) {
	caller.Helper()
	for i, request := range [][2]string{{"GET", ""}, {"PUT", `{"touched":true}`}, {"DELETE", ""}} {
		resp := caller.Request(request[0], path, request[1])
		isRestricted := request[0] == "DELETE" && resp.Status == 409 // Another entity refers to this one.
		allowed[i] = resp.Status == 200 || isRestricted
		if !allowed[i] && resp.Status != 401 && resp.Status != 404 {
			caller.Fatalf("%s %s: %s", request[0], path, resp.Body)
		}
		if request[0] == "DELETE" && resp.Status == 200 {
			admin.OK("PUT", path, body)
		}
	}
	return allowed
}

func TestAccessReportEqualsRealRequests(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	rng := rand.New(rand.NewPCG(seed, 0))
	app := resttest.NewModeledApp(apitest.NewRest(t), "report", randomAccessConfig(rng))
	owner := app.SignUp("owner").ID
	type stored struct {
		collection, path, body string
		allowed                [2][3]bool // by caller and operation
	}
	var all []*stored
	var posts []string
	for _, collection := range []string{"posts", "shares", "notes"} {
		for i := range 4 {
			id := entity.NewID().String()
			body := fmt.Sprintf(`{"name":"e%d","n":%d,"owner":%q,"lines":[{"n":%[2]d,"m":%[1]d},{"n":1,"m":%[2]d}]`, i, i%3, owner)
			if collection == "posts" {
				posts = append(posts, id)
			} else if i < 3 {
				body += fmt.Sprintf(`,"post":%q`, posts[rng.IntN(3)])
			}
			e := &stored{collection: collection, path: "/" + collection + "/" + id, body: body + "}"}
			app.OK("PUT", e.path, e.body)
			all = append(all, e)
		}
	}
	for round := range testscale.Pick(8, 100) {
		config := randomAccessConfig(rng)
		predicted := accessRows(t, app.Manage("PUT", "/config?allowDestructive=true&allowWidening=true", config, 200))
		active := accessRows(t, app.Manage("GET", "/access-report", "", 200))
		callers := []*apitest.Rest{app.As(""), app.SignUp(fmt.Sprint("user", round)).Rest}
		want := map[string]appconfig.CollectionAccess{}
		for _, e := range all {
			row := want[e.collection]
			row.Collection = e.collection
			row.Sampled++
			widened := false
			for i, counts := range []*appconfig.OperationCounts{&row.Guest, &row.NewUser} {
				allowed := tryOperations(app.Rest, callers[i], e.path, e.body)
				for op, count := range []*int{&counts.Read, &counts.Update, &counts.Delete} {
					if allowed[op] {
						*count++
						widened = widened || !e.allowed[i][op]
					}
				}
				e.allowed[i] = allowed
			}
			if widened {
				row.Widened++
			}
			want[e.collection] = row
		}
		for name, row := range want {
			if round == 0 { // No requests were made with the first configuration.
				row.Widened = predicted[name].Widened
			}
			if predicted[name] != row {
				t.Fatalf("the deployment reports %+v, but requests give %+v with %s", predicted[name], row, config)
			}
			row.Widened = 0
			if active[name] != row {
				t.Fatalf("the active report has %+v, but requests give %+v with %s", active[name], row, config)
			}
		}
	}
}

func TestWideningNeedsConfirmation(t *testing.T) {
	notes := func(read string) string { return `{"rules":{"read":"` + read + `"}}` }
	config := func(read string) string { return accessConfig(`"notes":` + notes(read)) }
	app := resttest.NewModeledApp(apitest.NewRest(t), "widening", config("n = 0"))
	// The sample has the oldest and the newest entities, and none of those in between.
	for _, n := range []int{1, 2, 3} {
		app.OK("POST", "/notes", repeatedEntities(100, fmt.Sprintf(`{"n":%d}`, n)))
	}
	app.Manage("PUT", "/config", config("n = 2"), 200)

	const widened = "access widens on 100 of 200 sampled entities of collection notes"
	for _, read := range []string{"n = 1", "n = 3"} {
		wantContains(t, app.Manage("PUT", "/config", config(read), 409), widened, true)
	}
	wantContains(t, app.Manage("POST", "/deployments", `{"config":`+config("n = 1")+`}`, 409), "allowWidening=true", true)
	wantContains(t, app.Fails("PUT", "/notes/_settings?strict=true", notes("n = 1"), 409, "confirmation_required"), widened, true)
	want := appconfig.CollectionAccess{Collection: "notes", Sampled: 200, NewUser: appconfig.OperationCounts{Read: 100}, Widened: 100}
	if got := accessRows(t, app.Manage("PUT", "/config?dryRun=true", config("n = 1"), 200))["notes"]; got != want {
		t.Errorf("dry run reports %+v, want %+v", got, want)
	}
	wantContains(t, app.Manage("PUT", "/config", config("n = 1 or uuid in (select note from missings where n = 1)"), 400), "does not exist", true)
	wantContains(t, app.Manage("PUT", "/config?allowWidening=true", config("true"), 409), "is destructive", true)

	app.Manage("PUT", "/config?allowWidening=true", config("n = 1"), 200)
	app.OK("PUT", "/notes/_settings?strict=true&allowWidening=true", notes("n = 3"))
	app.OK("PUT", "/notes/_settings", notes("n > 0"))
	app.Manage("PUT", "/config", config("n = 1"), 200)
	forGuests := strings.Replace(config("n = 1"), `"collections"`, `"roles":{"guest":["get:/notes/*"]},"collections"`, 1)
	wantContains(t, app.Manage("PUT", "/config", forGuests, 409), "a guest could read/update/delete 100/0/0", true)
	byQuery := strings.Replace(forGuests, "get:/notes/*", "get:/notes", 1)
	wantContains(t, app.Manage("PUT", "/config", byQuery, 409), "a guest could read/update/delete 100/0/0", true)
}

func TestDeclaredTimeCanWidenAccess(t *testing.T) {
	const rules, schema = `"rules":{"read":"at > '2027-02-01T10:00:00+02:00'"}`, `"schema":{"properties":{"at":{"format":"date-time"}}}`
	app := resttest.NewModeledApp(apitest.NewRest(t), "times", accessConfig(`"calls":{`+rules+`}`))
	app.OK("POST", "/calls", `{"at":"2027-02-01T09:00:00.000Z"}`)
	wantContains(t, app.Manage("PUT", "/config", accessConfig(`"calls":{`+rules+`,`+schema+`}`), 409), "access widens on 1 of 1", true)
	wantContains(t, app.Fails("PUT", "/calls/_settings?strict=true", `{`+schema+`}`, 409, "confirmation_required"), "access widens on 1 of 1", true)
}

func TestCopiedCreateRuleThatIgnoresTheParentIsRejected(t *testing.T) {
	const posts = `"posts":{"rules":{"read":"true","update":"false"}},`
	app := resttest.NewModeledApp(apitest.NewRest(t), "copied", accessConfig(posts+`"comments":{}`))
	for rules, rejected := range map[string]bool{
		`"update":"owner = ${user}"`:                           true,
		`"update":"owner = ${user}","create":"readable(post)"`: false,
		`"update":"owner = ${user} and post.open = true"`:      false,
		`"update":"false"`:                                     false,
	} {
		comments := `{"references":{"post":{"collection":"posts"}},"rules":{"read":"readable(post)",` + rules + `}}`
		status := 200
		if rejected {
			status = 400
		}
		const problem = "does not test the reference post"
		wantContains(t, app.Manage("PUT", "/config?dryRun=true", accessConfig(posts+`"comments":`+comments), status), problem, rejected)
		wantContains(t, app.Request("PUT", "/comments/_settings", comments), problem, rejected)
	}
}

func TestDefaultOfUsersWidensOtherCollections(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "plans", accessConfig(`"users":{"readOnly":["plan"]},"reports":{"rules":{"read":"${user.plan} = 'pro'"}}`))
	app.OK("POST", "/reports", `{"n":1}`)
	app.OK("PUT", "/users/_settings?strict=true", `{"defaults":{"plan":"free"}}`)
	resp := app.Fails("PUT", "/users/_settings?strict=true", `{"defaults":{"plan":"Pro"}}`, 409, "confirmation_required")
	wantContains(t, resp, "of collection reports", true)
}

func TestAccessReportFindsChildrenOfHiddenEntities(t *testing.T) {
	const warning = "collection media are readable only because its read rule matches entities of collection posts"
	const private = `{"rules":{"read":"owner = ${user} or published = true"}}`
	media := func(read string) string {
		return `{"references":{"post":{"collection":"posts"},"comment":{"collection":"comments"},"author":{"collection":"users"}},"rules":{"read":"` + read + `"}}`
	}
	config := func(read string) string {
		return accessConfig(`"users":{"choices":["name"],"rules":{"read":"uuid = ${user}","create":"true"}},"posts":` + private +
			`,"comments":{"references":{"post":{"collection":"posts"}}},"media":` + media(read))
	}
	app := resttest.NewModeledApp(apitest.NewRest(t), "leaks", config("false"))
	author := app.SignUp("ana").ID
	for _, published := range []bool{false, true} {
		post := resttest.UUIDOf(app.Rest, "POST", "/posts", `{"published":%t,"deleted":false}`, published)
		comment := resttest.UUIDOf(app.Rest, "POST", "/comments", `{"post":%q}`, post)
		app.OK("POST", "/media", fmt.Sprintf(`{"post":%q,"comment":%q,"author":%q,"n":1}`, post, comment, author))
	}
	for read, want := range map[string]bool{
		"post in (select uuid from posts where true)":            true,
		"not post.deleted = true":                                true,
		"post.owner = ${user} or post.deleted = false":           true,
		"comment.post.deleted = false":                           true,
		"post in (select uuid from posts where deleted = false)": true,
		"post.owner = ${user} or post.published = true":          false,
		"post.deleted = false or n = 1":                          false,
		"author.name = 'ana'":                                    false,
	} {
		wantContains(t, app.Manage("PUT", "/config?dryRun=true", config(read), 200), "1 of 2 sampled entities of "+warning, want)
	}
	wantContains(t, app.OK("PUT", "/media/_settings", media("post.deleted = false")), warning, true)
	wantContains(t, app.Manage("GET", "/access-report", "", 200), warning, true)
	wantContains(t, app.OK("PUT", "/posts/_settings", `{"rules":{"read":"published = true"}}`), warning, false)
	wantContains(t, app.OK("PUT", "/posts/_settings", private), warning, true)
}

func TestAccessReportIsLimited(t *testing.T) {
	config := func(read string) string { return accessConfig(`"flags":{},"notes":{"rules":{"read":"` + read + `"}}`) }
	app := resttest.NewModeledApp(apitest.NewRest(t), "limited", config("false"))
	app.OK("POST", "/notes", repeatedEntities(200, `{"n":1}`))
	app.OK("POST", "/flags", repeatedEntities(1000, `{"n":1}`))
	// Without its index, each probe scans the flags, unless they must refer to the caller.
	wantContains(t, app.Manage("PUT", "/config", config("uuid not in (select note from flags where owner = ${user})"), 409), "200 of 200 sampled", true)
	resp := app.Manage("PUT", "/config?dryRun=true", config("uuid not in (select note from flags where n > 1)"), 200)
	wantContains(t, resp, "the report on collection notes is incomplete", true)
	notes := accessRows(t, resp)["notes"]
	if !notes.Incomplete || notes.Sampled == 200 || notes.Widened != notes.Sampled {
		t.Errorf("got %+v, want the widening in a part of the sample", notes)
	}
	unverified := config("uuid in (select note from flags where n > 1)")
	wantContains(t, app.Manage("PUT", "/config", unverified, 409), "the report on collection notes is incomplete", true)
	app.Manage("PUT", "/config?allowWidening=true", unverified, 200)
}

func TestAccessReportSkipsMigratedData(t *testing.T) {
	s := resttest.NewShop(t, resttest.Evaluators)
	s.OK(s.Deploys("", `{"notes":{"rules":{"read":"secret != true"}}}`, ""))
	s.AsAdmin("POST", "/notes", `{"secret":true}`)
	const rename = `export const m = migration({collection: 'notes'}, (ctx, {secret, ...e}) => ({...e, private: secret}))`
	resp := s.OK(s.Deploys("dryRun=true", `{"notes":{"rules":{"read":"private != true"}}}`, rename))
	rows, _ := resp.Get("data", "access").([]any)
	isSkipped := func(row any) bool {
		text := fmt.Sprint(row)
		return strings.Contains(text, "collection:notes") && strings.Contains(text, "incomplete:true") && strings.Contains(text, "widened:0")
	}
	if !slices.ContainsFunc(rows, isSkipped) {
		t.Errorf("got %s, want an incomplete row for notes", resp.Text)
	}
	s.Fails("409 confirmation_required", "notes is incomplete", s.Deploys("allowDestructive=true", `{"notes":{"rules":{"read":"private != true"}}}`, rename))
	s.OK(s.Deploys("allowDestructive=true&allowWidening=true", `{"notes":{"rules":{"read":"private != true"}}}`, rename))
}

// BenchmarkAccessReport measures a dry run that changes the rules of 50 collections, whose samples
// are full and refer to distinct parents.
func BenchmarkAccessReport(b *testing.B) {
	s := apitest.Start(b)
	do := func(method, path, body string) apitest.Response {
		resp, err := s.Do(method, path, s.Admin, body)
		if err != nil || resp.Status != 200 {
			b.Fatal(err, resp.Body)
		}
		return resp
	}
	const collections = 50
	config := func(limit int) string {
		list := []string{`"posts":{"rules":{"read":"owner = ${user} or published = true"}}`}
		for i := range collections - 1 {
			list = append(list, fmt.Sprintf(`"c%ditems":{"references":{"post":{"collection":"posts"}},"rules":{`+
				`"read":"post.owner = ${user} or post.published = true","create":"false","update":"owner = ${user} and n < %d","delete":"owner = ${user}"}}`, i, limit))
		}
		return accessConfig(strings.Join(list, ","))
	}
	const app = "/management/orgs/acme/apps/sandbox"
	do("PUT", app+"/config?allowDestructive=true", config(1))
	var children []string
	for _, post := range do("POST", s.App+"/posts", repeatedEntities(300, `{"published":true}`)).Entities() {
		children = append(children, fmt.Sprintf(`{"post":%q,"n":1}`, post["uuid"]))
	}
	for i := range collections - 1 {
		do("POST", fmt.Sprintf("%s/c%ditems", s.App, i), "["+strings.Join(children, ",")+"]")
	}
	for name, request := range map[string][3]string{"active": {"GET", "/access-report"}, "dry run": {"PUT", "/config?dryRun=true", config(2)}} {
		b.Run(name, func(b *testing.B) {
			for b.Loop() {
				resp := do(request[0], app+request[1], request[2])
				if strings.Count(resp.Body, `"sampled":200`) != collections {
					b.Fatal("the report is incomplete: ", resp.Body)
				}
			}
		})
	}
}
