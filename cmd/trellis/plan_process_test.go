package main

import (
	"context"
	"flag"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const helloFunction = "import { query } from 'trellis'\nexport const hello = query({ allow: ['editor'] }, () => 1)\n"

func TestProjectIsValidatedBeforeFirstChange(t *testing.T) {
	f := newDeployFixture(t)
	const more = "secrets: [STRIPE]\nsite: {dir: public, build: 'test -z $TRELLIS_TOKEN && echo home > public/index.html'}"
	f.writeSchema("{type: thing}", more)
	f.write("functions/index.ts", helloFunction+"throw new Error('at load')")
	f.expect(`failed: build the site`, "deploy")
	f.write("public/_headers", "A: b")
	f.expect(`failed: missing secrets: STRIPE.*at load`, "deploy")
	f.request(200, "PUT", deployedApp+"/functions/secrets/STRIPE", `{"value":"x"}`)
	f.write("functions/index.ts", helloFunction)
	f.expect(`failed: trellis.yaml:5:`, "deploy")
	f.writeSchema("{type: object}", more)
	f.expect(`failed: .*_headers:1`, "deploy")
	f.write("public/_headers", "")
	f.expect(`\+ collections.listings.*role "editor".*\+ functions.hello: query\n~ site: 2 added.*Deployment 1 .*Release 1 .*ok$`, "deploy")
	f.expect(`^(warning: [^\n]*\n)*acme/sandbox is up to date\nok$`, "deploy")
	f.expect(`^Deployment 1 `, "deploy", "functions")
	f.expect(`^Release 1 `, "deploy", "public", "--site")

	f.write("functions/index.ts", strings.Replace(helloFunction, "['editor']", "'anyone'", 1))
	f.expect(`~ functions.hello.allow: \["editor"\] -> "anyone"\nfailed`, "diff")
	f.request(200, "POST", f.App+"/carts", `{}`)
	f.write("functions/index.ts", "import { before } from 'trellis'\nexport const check = before('carts', () => {})")
	f.expect(`failed: function check uses the collection carts`, "deploy", "--prune", "--yes")
}

func TestProjectIsDeployedOnSave(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{type: object}", "")
	f.write("functions/index.ts", "export * from '../shared'")
	f.write("shared.ts", helloFunction)
	ctx, cancel := context.WithCancel(t.Context())
	output := make(chan string)
	go func() { output <- f.run(ctx, "deploy", "--watch") }()
	defer func() { cancel(); t.Log(<-output) }()
	await := func(path, want string) {
		waittest.Until(t, want+" is deployed", func() bool {
			a, _ := f.Do("GET", deployedApp+path, f.Admin, "")
			return strings.Contains(a.Body, want)
		})
	}
	await("/functions", "hello")
	f.write("shared.ts", "export const a = ;")
	time.Sleep(500 * time.Millisecond) // Give the build a chance to fail.
	f.write("shared.ts", strings.Replace(helloFunction, "hello", "goodbye", 1))
	await("/functions", "goodbye")
	f.writeSchema("{required: [title]}", "")
	await("/config", "title")
}

var countedEntities = flag.Int("counted", 110_000, "number of entities in TestInvalidatedCountIsExact")

func TestInvalidatedCountIsExact(t *testing.T) {
	if testing.Short() {
		t.Skip("writes and validates thousands of entities")
	}
	f := newDeployFixture(t)
	const more = "    fields: none\n  offers: {schema: %s}"
	f.writeSchema("{type: object}", fmt.Sprintf(more, "null"))
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/offers", `{"price":1}`)
	for range *countedEntities / 1000 {
		f.request(200, "POST", f.App+"/listings", "["+strings.Repeat(`{"price":1},`, 999)+`{"amount":1}]`)
	}
	f.writeSchema("{required: [amount]}", fmt.Sprintf(more, "{required: [amount]}"))
	start := time.Now()
	f.expect(fmt.Sprintf(`listings: %d of %d entities.*offers: 1 of 1 .*not confirmed`, *countedEntities/1000*999, *countedEntities), "deploy")
	t.Log("counted in", time.Since(start))
	f.request(409, "PUT", deployedApp+"/config", `{"version":1,"access":"open","collections":{"listings":{"fields":"none","schema":{"minProperties":1}}}}`)
	f.writeSchema("{minProperties: 1}", fmt.Sprintf(more, "null"))
	f.expect(`^[^!]*ok$`, "deploy")
}

// writeRename writes a project whose listings require the property p<n> instead of p<n-1>.
func (f *deployFixture) writeRename(n int) {
	f.writeSchema(fmt.Sprintf("{required: [p%d], additionalProperties: false, $defs: {n: {type: integer}}, properties: {name: {}, title: {}, p%[1]d: {$ref: '#/$defs/n'}}}", n), "site: {dir: public}")
	f.write("public/index.html", fmt.Sprint(n))
	code := "import { migration } from 'trellis'\n"
	for i := range n + 1 {
		code += fmt.Sprintf("export const rename%d = migration({ collection: 'listings' }, (ctx, { p%d: old, ...rest }) => ({ p%[1]d: old, ...rest }))\n", i, max(i-1, 0))
	}
	f.write("functions/index.ts", code)
}

// TestProjectRenameSurvivesInterruptions interrupts a deployment before and after each of its
// requests. An update must succeed at each of those points.
func TestProjectRenameSurvivesInterruptions(t *testing.T) {
	if testing.Short() {
		t.Skip("interrupts a deployment at each of its requests")
	}
	f := newDeployFixture(t)
	f.writeRename(0)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"name":"a","p0":7}`)
	for n, interrupted := 1, true; interrupted; n++ {
		f.writeRename(n)
		ctx, cancel := context.WithCancel(t.Context())
		var requests atomic.Int32
		f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
			if int(requests.Add(1)) != (n+1)/2 || r.Method == "DELETE" {
				f.proxy.ServeHTTP(w, r)
				return
			}
			if n%2 == 0 {
				f.proxy.ServeHTTP(httptest.NewRecorder(), r)
			}
			cancel()
			panic(http.ErrAbortHandler)
		})
		f.run(ctx, "deploy")
		interrupted = ctx.Err() != nil
		cancel()
		f.intercept.Store(nil)
		f.request(200, "PUT", f.App+"/listings/a", fmt.Sprintf(`{"title":%d}`, n))
		f.request(400, "PUT", f.App+"/listings/a", `{"other":1}`)
		f.expect(`^[^!]*ok$`, "deploy")
		for path, want := range map[string]string{
			f.App + "/listings/a":      fmt.Sprintf(`"p%d":7`, n),
			deployedApp + "/functions": fmt.Sprintf(`"number":%d,`, n+1),
			deployedApp + "/site":      fmt.Sprintf(`"active":%d,`, n+1),
		} {
			if got := f.request(200, "GET", path, ""); !strings.Contains(got, want) {
				t.Fatalf("interruption %d: got %s, want %s", n, got, want)
			}
		}
		f.expect(`ok$`, "diff", "trellis.yaml")
	}
}

func TestProjectRenameReportsLateWrites(t *testing.T) {
	f := newDeployFixture(t)
	f.writeRename(0)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"name":"a","p0":7}`)
	f.writeRename(1)
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		switch r.Method + " " + strings.TrimPrefix(r.URL.Path, deployedApp) {
		case "PUT /functions": // A new client updates an entity that has not been migrated.
			f.request(200, "PUT", f.App+"/listings/a", `{"p1":8}`)
			f.request(400, "PUT", f.App+"/listings/a", `{"p1":"text"}`)
		case "PUT /site": // An old client writes after the migration.
			f.request(200, "POST", f.App+"/listings", `{"name":"b","p0":7}`)
		}
		f.proxy.ServeHTTP(w, r)
	})
	f.expect(`Release 2 .*1 of 2 entities.*failed: .*migrations rerun rename1 --app sandbox"`, "deploy")
	f.request(200, "PUT", f.App+"/listings/b", `{"title":"lamp"}`)
	f.expect(`ok$`, "migrations", "rerun", "rename1")
	f.expect(`^[^!]*ok$`, "deploy")
	f.request(400, "POST", f.App+"/listings", `{"p0":7}`)
}

func TestMigrationDryRunUsesNewSettings(t *testing.T) {
	f := newDeployFixture(t)
	f.writeRename(0)
	f.writeSchema("{type: object}", assignedProperties)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"owner":"ann","editor":"bob","cost":1,"p0":7}`)
	f.writeRename(1)
	const closed = "{additionalProperties: false, properties: {p1: {}}}"
	f.writeSchema(closed, strings.Replace(assignedProperties, "owner", "editor", 1))
	f.expect(`1 of 1 entities would.*properties 'owner' not allowed`, "diff")
	f.writeSchema(closed, strings.Replace(assignedProperties, "owner", "editor: '${user}', owner", 1))
	f.expect(`^[^!]*ok$`, "deploy")
}

func TestProjectRenameWithTwoMigrations(t *testing.T) {
	f := newDeployFixture(t)
	f.writeRename(0)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"p0":7}`)
	f.writeRename(1)
	f.writeSchema("{required: [p0]}", "") // The stored entity is valid, but not after its migration.
	f.expect(`even with --yes.*1 of 1 entities would become invalid.*not confirmed`, "deploy")
	f.writeRename(2)
	f.expect(`^[^!]*! collections.listings: writes are not validated[^!]*not confirmed`, "deploy")
	f.expect(`Migration rename2 changed 1 .*ok$`, "deploy", "--yes")
	f.expect(`ok$`, "diff")
}

func TestProjectRenameKeepsProtections(t *testing.T) {
	f := newDeployFixture(t)
	const (
		closed   = "{additionalProperties: false, properties: {name: {}, title: {}, paid0: {}, paid1: {}, sku0: {}, sku1: {}}}"
		settings = "    hidden: [cost0]\n    defaults: {cost0: 5}\n    immutable: [paid0]\n    stamp: {by0: '${user}'}\n    unique: [[sku0]]\n    rules: {read: 'true', update: 'true', delete: paid0 = 0}"
		declare  = "import { migration } from 'trellis'\nexport const %s = migration({ collection: 'listings' }, %s)"
	)
	f.writeSchema(closed, settings)
	f.write("functions/first.ts", fmt.Sprintf(declare, "first", "() => {}"))
	f.write("functions/index.ts", "export * from './first'")
	f.expect(`ok$`, "deploy")
	const user = `"00000000-0000-4000-8000-000000000001"`
	f.request(200, "POST", f.App+"/listings", `[{"name":"a","cost0":7,"paid0":2,"sku0":"x","by0":`+user+`},{"sku0":"y"}]`)
	f.writeSchema(closed, strings.ReplaceAll(settings, "0", "1"))
	f.write("functions/rename.ts", fmt.Sprintf(declare, "rename", "(ctx, e) => Object.fromEntries(Object.entries(e).map(([k, v]) => [k.replace('0', '1'), v]))"))
	f.write("functions/index.ts", "export * from './rename'\nexport * from './first'")
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "PUT" && r.URL.Path == deployedApp+"/functions" {
			http.Error(w, "interrupted", http.StatusBadGateway)
			return
		}
		f.proxy.ServeHTTP(w, r)
	})
	f.expect(`^[^!]*rename is declared before first[^!]*! collections.listings: the default of cost1[^!]*! collections.listings: the new rules[^!]*interrupted`, "deploy", "--yes")
	if a, err := f.Do("GET", f.App+"/listings/a", "", ""); err != nil || a.Status != 200 || strings.Contains(a.Body, "cost0") {
		t.Errorf("guest read: got %v %s", err, a.Body)
	}
	for body, want := range map[string]int{`{"paid0":3}`: 401, `{"by0":"me"}`: 401, `{"title":"lamp"}`: 200} {
		if a, err := f.Do("PUT", f.App+"/listings/a", "", body); err != nil || a.Status != want {
			t.Errorf("guest update %s: got %v %s, want %d", body, err, a.Body, want)
		}
	}
	f.intercept.Store(nil)
	f.expect(`^[^!]*! collections.listings: the default of cost1[^!]*rename changed 2 of 2[^!]*ok$`, "deploy", "--yes")
	f.expect(`ok$`, "diff")
	f.request(400, "POST", f.App+"/listings", `{"sku1":"x"}`)
}
