package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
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
	f.expect(`failed: missing secrets: STRIPE`, "deploy")
	f.request(200, "PUT", deployedApp+"/functions/secrets/STRIPE", `{"value":"x"}`)
	f.expect(`failed: .*_headers:1`, "deploy")
	f.write("public/_headers", "")
	f.expect(`failed: trellis.yaml:5:`, "deploy")
	f.writeSchema("{type: object}", more)
	f.expect(`failed: .*at load`, "deploy")
	f.write("functions/index.ts", helloFunction)
	f.expect(`\+ collections.listings.*\+ functions.hello: query\n~ site: 2 added.*role "editor".*Deployment 1 .*hello +query.*Release 1 .*ok$`, "deploy")
	f.expect(`^(warning: [^\n]*\n)*acme/sandbox is up to date\nok$`, "deploy")
	f.expect(`^acme/sandbox is up to date`, "deploy", "functions")
	f.expect(`^Release 1 `, "deploy", "public", "--site")

	f.write("functions/index.ts", strings.Replace(helloFunction, "['editor']", "'anyone'", 1))
	f.expect(`~ functions.hello.allow: \["editor"\] -> "anyone"\nfailed`, "diff")
	f.request(200, "POST", f.App+"/carts", `{}`)
	f.write("functions/index.ts", "import { before } from 'trellis'\nexport const check = before('carts', () => {})")
	f.expect(`failed: .*function check uses the collection carts`, "deploy", "--prune", "--yes")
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

func TestViolationsOfAllCollectionsAreCounted(t *testing.T) {
	f := newDeployFixture(t)
	f.addListings(1500)
	f.request(200, "POST", f.App+"/offers", `[{"price":1},{"amount":1}]`)
	f.writeSchema("{required: [amount]}", "  offers: {schema: {required: [amount]}}")
	f.expect(`! 1501 of 1502 entities would become invalid\n(    [^\n]*'amount'\n){10}failed: .*not confirmed`, "deploy")
	f.expect(`ok$`, "deploy", "--yes")
}

// runUntilPoll runs a command, and interrupts it at its first poll of a deployment.
func (f *deployFixture) runUntilPoll(args ...string) string {
	ctx, cancel := context.WithCancel(f.t.Context())
	defer cancel()
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "GET" && strings.Contains(r.URL.Path, "/deployments/") {
			cancel()
			panic(http.ErrAbortHandler)
		}
		f.proxy.ServeHTTP(w, r)
	})
	defer f.intercept.Store(nil)
	return f.run(ctx, args...)
}

func TestInterruptedDeploymentCanBeResumedOrCanceled(t *testing.T) {
	if testing.Short() {
		t.Skip("runs a slow migration")
	}
	f := newDeployFixture(t)
	f.addListings(1001)
	f.request(200, "POST", f.App+"/brakes", `{"name":"on"}`)
	f.writeSchema("{required: [amount]}", "site: {dir: public}")
	f.write("public/index.html", "home")
	// The build takes minutes unless the test releases the brake.
	f.writeMigration(`{ collection: 'listings' }, async (ctx, { price, ...rest }) => {
  if (await ctx.collection('brakes').get('on')) for (let i = 0; i < 1e6; i++);
  return { ...rest, amount: price }
}`)
	interrupt := func(want string, args ...string) {
		t.Helper()
		if out := f.runUntilPoll(args...); !strings.Contains(out, want) {
			t.Fatalf("trellis %q: want %s, got:\n%s", args, want, out)
		}
	}
	f.expect(`failed: no deployment`, "deploy", "--cancel")
	interrupt("context canceled", "diff")
	f.expect(`failed: no deployment`, "deploy", "--cancel")

	const advice = ` continues on the server; run the same command again to wait for it, or cancel it with "trellis deploy --cancel --app sandbox"`
	interrupt("deployment 2"+advice, "deploy", "--yes")
	interrupt("deployment 2"+advice, "deploy", "--yes")
	interrupt("Waiting for deployment 2 ", "deploy", "functions", "--yes")
	f.expect(`change +listings +running`, "migrations", "list")
	f.expect(`failed: --cancel can be combined`, "deploy", "--cancel", "--yes")
	f.expect(`^Canceled deployment 2 `, "deploy", "--cancel")
	f.expectBody(f.App+"/listings/n7", `"price":7`)

	interrupt("deployment 3"+advice, "deploy", "--yes")
	var polls atomic.Int32
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/deployments/3") && polls.Add(1) == 1 {
			f.request(200, "DELETE", f.App+"/brakes/on", "")
			http.Error(w, "failover", http.StatusBadGateway)
			return
		}
		f.proxy.ServeHTTP(w, r)
	})
	f.expect(`changed 1001 of 1001 .*Deployment 3 .*Release 1 .*ok$`, "deploy", "--yes")
	f.expectBody(f.App+"/listings/n7", `"amount":7`)
}

// writeRename writes a project whose listings require the property p<n> instead of p<n-1>.
func (f *deployFixture) writeRename(n int) {
	f.writeSchema(fmt.Sprintf("{required: [p%d], additionalProperties: false, $defs: {n: {type: integer}}, properties: {name: {}, title: {}, p%[1]d: {$ref: '#/$defs/n'}}}", n), "site: {dir: public}")
	f.write("public/index.html", fmt.Sprint(n))
	code := "import { migration } from 'trellis'\n"
	for i := range n + 1 {
		code += fmt.Sprintf("export const rename%d = migration({ collection: 'listings' }, (ctx, { p%d: old, ...rest }) => ({ ...rest, p%[1]d: old }))\n", i, max(i-1, 0))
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
			if int(requests.Add(1)) != (n+1)/2 {
				f.proxy.ServeHTTP(w, r)
				return
			}
			if n%2 == 0 {
				f.proxy.ServeHTTP(httptest.NewRecorder(), r)
			}
			cancel()
			panic(http.ErrAbortHandler)
		})
		f.run(ctx, "deploy", "--yes")
		interrupted = ctx.Err() != nil
		cancel()
		f.intercept.Store(nil)
		f.request(200, "PUT", f.App+"/listings/a", fmt.Sprintf(`{"title":%d}`, n))
		f.request(400, "PUT", f.App+"/listings/a", `{"other":1}`)
		f.expect(`^[^!]*ok$`, "deploy", "--yes")
		for path, want := range map[string]string{
			f.App + "/listings/a":      fmt.Sprintf(`"p%d":7`, n),
			deployedApp + "/functions": fmt.Sprintf(`"number":%d,`, n+1),
			deployedApp + "/site":      fmt.Sprintf(`"active":%d,`, n+1),
		} {
			if got := f.request(200, "GET", path, ""); !strings.Contains(got, want) {
				t.Fatalf("interruption %d: got %s, want %s", n, got, want)
			}
		}
		f.expect(`ok$`, "diff")
	}
}

func TestMigrationDryRunUsesNewSettings(t *testing.T) {
	f := newDeployFixture(t)
	f.writeRename(0)
	f.writeSchema("{type: object}", assignedProperties)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"owner":"ann","cost":1,"p0":7}`)
	f.writeRename(1)
	const closed = "{additionalProperties: false, properties: {p1: {}}}"
	f.writeSchema(closed, strings.Replace(assignedProperties, "owner", "editor", 1))
	f.expect(`1 of 1 entities .*properties 'owner' not allowed`, "diff")
	f.writeSchema(closed, strings.Replace(assignedProperties, "owner", "editor: '${user}', owner", 1))
	f.expect(`^[^!]*ok$`, "deploy", "--yes")
}

func TestProjectRenameWithTwoMigrations(t *testing.T) {
	f := newDeployFixture(t)
	f.writeRename(0)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"p0":7}`)
	f.writeRename(1)
	f.writeSchema("{required: [p0]}", "") // The stored entity is valid, but not after its migration.
	f.expect(`1 of 1 entities .*missing property 'p0'.*nothing was changed`, "deploy", "--yes")
	f.writeRename(2)
	f.expect(`^[^!]*Migrations changed 1 of 1 entities in listings\nDeployment.*ok$`, "deploy", "--yes")
	f.expect(`ok$`, "diff")
}

func TestProjectRenameMovesProtections(t *testing.T) {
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
	f.expect(`failed: .*not confirmed.*"trellis diff --app sandbox".*--yes`, "deploy")
	f.expect(`^[^!]*rename is declared before first[^!]*changed 2 of 2[^!]*ok$`, "deploy", "--yes", "--allow-widening")
	if a, err := f.Do("GET", f.App+"/listings/a", "", ""); err != nil || a.Status != 200 || strings.Contains(a.Body, "cost") {
		t.Errorf("guest read: got %v %s", err, a.Body)
	}
	for body, want := range map[string]int{`{"paid1":3}`: 401, `{"by1":"me"}`: 401, `{"title":"lamp"}`: 200} {
		if a, err := f.Do("PUT", f.App+"/listings/a", "", body); err != nil || a.Status != want {
			t.Errorf("guest update %s: got %v %s, want %d", body, err, a.Body, want)
		}
	}
	f.expect(`ok$`, "diff")
	f.request(400, "POST", f.App+"/listings", `{"sku1":"x"}`)
}

// TestTypesAreGeneratedBeforeTheSiteIsBuilt uses a build command that, like a type check, fails
// unless the types have the property that the front end uses.
func TestTypesAreGeneratedBeforeTheSiteIsBuilt(t *testing.T) {
	f := newDeployFixture(t)
	writeProject := func(property string) {
		f.writeSchema(fmt.Sprintf("{additionalProperties: false, required: [%s], properties: {name: {}, %[1]s: {type: number}}}", property),
			fmt.Sprintf("site: {dir: public, build: 'grep \"%s: number\" trellis-app.d.ts > public/index.html'}", property))
	}
	f.write("public/index.html", "")
	writeProject("price")
	f.expect(`ok$`, "deploy")
	f.addListings(2)
	writeProject("amount")
	f.writeMigration(renamePrice)
	f.expect(`changed 2 of 2.*Release 2 .*ok$`, "deploy", "--yes")
	f.expect(`ok$`, "deploy", "functions")
	if text, err := os.ReadFile("functions/trellis.d.ts"); !strings.Contains(string(text), `import("../trellis-app.js").Collections`) {
		t.Errorf("the functions do not use the project's types: %v", err)
	}

	f.write("trellis-app.d.ts", "amount: number")
	f.expect(`warning: trellis-app.d.ts: file was not generated by Trellis.*ok$`, "deploy")
}
