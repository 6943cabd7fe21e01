package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

const deployedApp = "/management/orgs/acme/apps/sandbox"

// deployFixture runs commands in a project, with an API key, through a proxy.
type deployFixture struct {
	*apitest.Server
	t         *testing.T
	proxy     http.Handler
	intercept atomic.Pointer[http.HandlerFunc] // replaces proxy if it is not nil
}

func newDeployFixture(t *testing.T) *deployFixture {
	f := &deployFixture{Server: apitest.Start(t), t: t}
	target, _ := url.Parse(f.URL)
	f.proxy = httputil.NewSingleHostReverseProxy(target)
	front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if handle := f.intercept.Load(); handle != nil {
			(*handle)(w, r)
		} else {
			f.proxy.ServeHTTP(w, r)
		}
	}))
	t.Cleanup(front.Close)
	key := f.request(200, "POST", deployedApp+"/keys", `{"name":"ci","fullAccess":true}`)
	t.Setenv("TRELLIS_TOKEN", regexp.MustCompile(`trellis_[\w-]{30,}`).FindString(key))
	t.Setenv("TRELLIS_URL", front.URL)
	t.Chdir(t.TempDir())
	return f
}

func (f *deployFixture) interceptWith(handle http.HandlerFunc) { f.intercept.Store(&handle) }

func (f *deployFixture) request(status int, method, path, body string) string {
	f.t.Helper()
	a, err := f.Do(method, path, f.Admin, body)
	if err != nil || a.Status != status {
		f.t.Errorf("%s %s: got %v %d %.500s, want %d", method, path, err, a.Status, a.Body, status)
	}
	return a.Body
}

// write replaces a file atomically, like an editor.
func (f *deployFixture) write(name, text string) {
	if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(".new", []byte(text), 0o600), os.Rename(".new", name)); err != nil {
		f.t.Fatal(err)
	}
}

func (f *deployFixture) writeSchema(schema, more string) {
	f.write("trellis.yaml", "version: 1\naccess: open\ncollections:\n  listings:\n    schema: "+schema+"\n"+more)
}

// run returns the output of a command, followed by "ok" or by "failed: " and its error.
func (f *deployFixture) run(ctx context.Context, args ...string) string {
	var out strings.Builder
	root := newRoot()
	root.SetOut(&out)
	root.SetErr(&out)
	root.SetIn(strings.NewReader(""))
	root.SetArgs(append(args, "--app", "sandbox"))
	if err := root.ExecuteContext(ctx); err != nil {
		return out.String() + "failed: " + err.Error()
	}
	return out.String() + "ok"
}

func (f *deployFixture) expect(pattern string, args ...string) {
	f.t.Helper()
	if out := f.run(f.t.Context(), args...); !regexp.MustCompile("(?s)" + pattern).MatchString(out) {
		f.t.Fatalf("trellis %q: want %s, got:\n%s", args, pattern, out)
	}
}

func TestDuplicatesStopADeploymentBeforeItsFirstChange(t *testing.T) {
	f := newDeployFixture(t)
	// The collection is so large that the command must poll. Entities without a value are exempt.
	f.request(200, "POST", f.App+"/listings", `[{"sku":"A1 ","size":1},{"size":1},{"size":1}]`)
	f.request(200, "POST", f.App+"/listings", "["+strings.Repeat("{},", 998)+`{"name":"last","sku":"a1","size":1.0}]`)
	f.writeSchema("{}", "    unique: [[sku, size]]\n  drafts:\n    unique: [[sku]]\n")
	const failure = `! 1 of 1002 entities .*listings/[\da-f-]{36}: [^\n]*sku.*failed: .*nothing was changed`
	f.expect(failure, "diff")
	f.expect(failure, "deploy", "--yes")
	if config := f.request(200, "GET", deployedApp+"/config", ""); strings.Contains(config, "drafts") {
		t.Errorf("the rejected deployment changed the settings to %s", config)
	}
	f.request(200, "PUT", f.App+"/listings/last", `{"size":2}`)
	f.expect(`^[^!]*ok$`, "deploy")
	f.expect(`ok$`, "diff")
}

func TestWideningIsPrintedAndNeedsConfirmation(t *testing.T) {
	f := newDeployFixture(t)
	f.addListings(3)
	f.request(200, "POST", f.App+"/drafts", `{"n":1}`)
	write := func(read string) {
		f.writeSchema("{}", "    rules: {read: "+read+", create: 'true', update: 'false', delete: 'false'}\n  drafts:\n    rules: {read: n = 1}\n")
	}
	write("price = 0")
	f.expect(`warning: collections.drafts: the rule update is missing.*ok$`, "deploy")
	write("price < 2")
	f.expect(`new user\ndrafts +1 +1/1/1 +1/1/1\nlistings +3 +2/0/0 +2/0/0 +widened: 1\n.*warning: collections.drafts`, "diff")
	const rejection = `failed: wider access was not confirmed.*use --allow-widening.*access widens on 1 of 3 sampled entities of collection listings`
	f.expect(rejection, "deploy")
	f.expect(rejection, "deploy", "--yes")
	f.expect(rejection, "apply", "trellis.yaml", "--yes")
	f.expect(`failed: .*cannot be combined`, "deploy", "--watch", "--allow-widening")
	f.expect(`new user\nlistings [^\n]*widened: 1\n\nDeployment .*ok$`, "deploy", "--allow-widening")
	write("'true'")
	f.expect(`failed: destructive changes and wider access .*use --yes --allow-widening`, "deploy")
	f.expect(`failed: destructive changes were .*use --yes to`, "deploy", "--allow-widening")
	f.expect(`\(destructive\) \(widens access\).*ok$`, "deploy", "--yes", "--allow-widening")
}

// writeMigration declares one migration with the given arguments.
func (f *deployFixture) writeMigration(arguments string) {
	f.write("functions/index.ts", "import { migration } from 'trellis'\nexport const change = migration("+arguments+")")
}

const renamePrice = "{ collection: 'listings', rename: { price: 'amount' } }"

// addListings creates n listings whose prices count from 0.
func (f *deployFixture) addListings(n int) {
	var list []string
	for i := range n {
		list = append(list, fmt.Sprintf(`{"name":"n%d","price":%[1]d}`, i))
	}
	for chunk := range slices.Chunk(list, 1000) {
		f.request(200, "POST", f.App+"/listings", "["+strings.Join(chunk, ",")+"]")
	}
}

// expectBody checks that the response to a GET request contains want.
func (f *deployFixture) expectBody(path, want string) {
	f.t.Helper()
	if got := f.request(200, "GET", path, ""); !strings.Contains(got, want) {
		f.t.Errorf("GET %s: got %.500s, want %s", path, got, want)
	}
}

func TestDefaultAndSequenceAreRenamedWithTheirProperty(t *testing.T) {
	for setting, want := range map[string]string{"defaults: {price: 7}": `"amount":7`, "sequences: {price: {}}": `"amount":3`} {
		t.Run(setting, func(t *testing.T) {
			f := newDeployFixture(t)
			f.writeSchema("{additionalProperties: false, properties: {name: {}}}", "    "+setting)
			f.expect(`ok$`, "deploy")
			f.request(200, "POST", f.App+"/listings", `[{},{}]`)
			f.writeSchema("{additionalProperties: false, properties: {name: {}}}", "    "+strings.Replace(setting, "price", "amount", 1))
			f.writeMigration(renamePrice)
			f.expect(`^[^!]*\+ migrations.change: listings.*changed 2 of 2 entities in listings.*ok$`, "deploy", "--yes")
			f.expect(`change +listings +finished +2 +2\n`, "migrations", "list")
			f.request(200, "POST", f.App+"/listings", `{"name":"third"}`)
			f.expectBody(f.App+"/listings/third", want)
		})
	}
}

// TestFailedMigrationChangesNothing covers a build that the request awaits, and one that the
// command must poll.
func TestFailedMigrationChangesNothing(t *testing.T) {
	for _, size := range []int{500, 1001} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			f := newDeployFixture(t)
			f.addListings(size)
			failure := fmt.Sprintf(`! 1 of %d entities .*listings/[\da-f-]{36}: `, size)

			// The last entity receives the same slug as the first.
			f.writeSchema("{}", "    unique: [[slug]]\nsite: {dir: public}")
			f.write("public/index.html", "home")
			f.writeMigration(fmt.Sprintf("{ collection: 'listings' }, (ctx, e) => ({ ...e, slug: 's' + e.price %% %d })", size-1))
			f.expect(failure+`.*slug.*failed: the dry run failed`, "diff")
			f.expect(failure+`.*slug.*failed: deployment \d+ failed, and nothing was changed`, "deploy", "--yes")

			f.writeMigration(fmt.Sprintf("{ collection: 'listings' }, (ctx, e) => { if (e.price === %d) throw new Error('too dear'); e.slug = e.name }", size-1))
			f.expect(failure+`.*too dear.*failed: deployment \d+ failed`, "deploy", "functions", "--yes")

			for _, path := range []string{f.App + "/listings?limit=1000", deployedApp + "/config", deployedApp + "/functions/migrations"} {
				if got := f.request(200, "GET", path, ""); strings.Contains(got, "slug") || strings.Contains(got, `"change"`) {
					t.Errorf("GET %s: a failed deployment had an effect: %.300s", path, got)
				}
			}
			f.expectBody(deployedApp+"/site", `"releases":[]`)
		})
	}
}

func TestMigrationAndRollbackNeedConfirmation(t *testing.T) {
	f := newDeployFixture(t)
	f.addListings(2)
	f.writeSchema("{}", "")
	f.writeMigration(renamePrice)
	const migrates = `migration change changes the stored entities of collection listings \(2\).*to reverse it`
	f.expect(`destructive: `+migrates, "diff")
	f.expect(`failed: .*use --yes.*`+migrates, "deploy")
	f.expect(`failed: .*use --yes.*`+migrates, "deploy", "functions")
	f.expectBody(f.App+"/listings/n1", `"price":1`)
	f.expect(`changed 2 of 2.*ok$`, "deploy", "--yes")

	const lacks = `migration change has run on collection listings.*to reverse it`
	if err := os.RemoveAll("functions"); err != nil {
		t.Fatal(err)
	}
	f.expect(lacks+`.*failed: .*use --yes`, "deploy")
	f.expect(`ok$`, "deploy", "--yes")
	f.write("functions/index.ts", "import { query } from 'trellis'\nexport const version = query(() => 1)")
	f.expect(`destructive: `+lacks, "diff")
	f.expect(`failed: .*use --yes.*`+lacks, "deploy")
	f.expect(lacks+`.*ok$`, "deploy", "--yes")
	f.expect(`^acme/sandbox is up to date\nok$`, "deploy")
}

func TestRemovingAScheduledFunctionNeedsConfirmation(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{}", "")
	const code = `import { mutation } from 'trellis'
export const endTrial = mutation(() => {})
export const subscribe = mutation(ctx => ctx.schedule(endTrial, {}, { at: Date.now() + 3600e3 }))`
	f.write("functions/index.ts", code)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/_functions/subscribe", `{}`)

	const strands = `function endTrial is removed, so 1 of its queued calls would fail; keep the former name as a second export`
	renamed := strings.ReplaceAll(code, "endTrial", "expireTrial")
	f.write("functions/index.ts", renamed)
	f.expect(`- functions.endTrial: mutation\n.*destructive: `+strands, "diff")
	f.expect(`failed: .*use --yes.*`+strands, "deploy")
	f.expect(`failed: .*use --yes.*`+strands, "undeploy")
	f.write("functions/index.ts", renamed+"\nexport const endTrial = mutation(() => {})")
	f.expect(`ok$`, "deploy")
	f.expect(`^Removed the functions`, "undeploy", "--yes")
}

// TestCommandsMakeNoNeedlessRequests checks the requests that cost a build or store a release.
func TestCommandsMakeNoNeedlessRequests(t *testing.T) {
	f := newDeployFixture(t)
	f.addListings(1)
	f.writeSchema("{required: [amount]}", "site: {dir: public}")
	f.write("public/index.html", "home")
	writes := make(chan string, 100)
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != "GET" {
			writes <- strings.TrimPrefix(r.URL.Path, deployedApp) + " " + r.URL.Query().Get("dryRun")
		}
		f.proxy.ServeHTTP(w, r)
	})
	expectWrites := func(want ...string) {
		t.Helper()
		var got []string
		for len(writes) > 0 {
			got = append(got, <-writes)
		}
		if !slices.Equal(got, want) {
			t.Errorf("got the requests %q, want %q", got, want)
		}
	}
	f.expect(`~ site: 1 added.*failed`, "diff")
	expectWrites("/site/check ", "/deployments true")
	f.expect(`not confirmed`, "deploy")
	expectWrites("/site/releases ", "/deployments false")
	f.expect(`Release 1 .*ok$`, "deploy", "--yes")
	expectWrites("/site/releases ", "/deployments false")
}

func TestDeployWaitsForIndexes(t *testing.T) {
	f := newDeployFixture(t)
	f.addListings(1000)
	f.writeSchema("{}", "    indexes: [[price, name]]")
	f.expect(`up to date\nok$`, "deploy")
	f.expectBody(f.App+"/listings/_settings", `"state":"ready"`)
	for _, setting := range []string{"    words: none", ""} {
		f.writeSchema("{}", setting)
		f.expect(`up to date\nok$`, "deploy")
		f.expectBody(f.App+"/listings/_reindex", `"status":"COMPLETE"`)
	}
}

func TestEnvironmentVariablesTakePrecedence(t *testing.T) {
	f := newDeployFixture(t)
	t.Setenv("TITLE", "process")
	t.Setenv("NOTE", "process")
	f.writeSchema("{title: '${env:TITLE} ${env:NOTE}'}", "environments:\n  local: {vars: {TITLE: 010}}\n"+
		"  live: {url: '"+os.Getenv("TRELLIS_URL")+"', org: acme, app: shop, vars: {TITLE: live, NOTE: ''}}")
	f.expect(`"010 process".*ok$`, "deploy")
	f.expect(`"010 process" -> "live "`, "diff", "--env", "live")
	f.expect(`"010 process" -> "live ".*ok$`, "apply", "trellis.yaml", "--env", "live")
}

func TestInvalidatingSchemaNeedsConfirmation(t *testing.T) {
	f := newDeployFixture(t)
	f.request(200, "POST", f.App+"/listings", `[{"name":"a","price":1},{"price":2,"amount":2},{}]`)
	f.writeSchema("{required: [price]}", "")
	f.expect(`! 1 of 3 entities are invalid\n +listings/[\da-f-]{36}: [^\n]*missing property 'price'.*ok$`, "deploy", "--yes")
	// An entity that is already invalid does not count.
	f.writeSchema("{required: [price], properties: {title: {maxLength: 9}, a: {}, b: {}}}", "")
	f.expect(`^[^!]*ok$`, "deploy")

	f.writeSchema("{required: [amount], properties: {title: {maxLength: 8}, a: false, b: {const: null}}}", "")
	const plan = `\.a: {} -> false.*\.b.const: null.*properties.title.maxLength: 9 -> 8\n.*required: \["price"\] -> \["amount"\]\n.*1 of 3 entities.*missing property 'amount'.*failed: `
	f.expect(plan, "diff")
	f.expect(plan, "diff", "trellis.yaml")
	f.expect(plan+".*data migration.*--yes", "deploy")
	f.expect(plan+".*--yes", "apply", "trellis.yaml")
	const config = `{"version":1,"access":"open","collections":{"listings":{"schema":{"required":["amount"]}}}}`
	f.request(409, "PUT", deployedApp+"/config", config)
	f.request(200, "PUT", f.App+"/listings/a", `{"title":"lamp"}`)
}

func TestCountKnowsStampsAndBuiltInIndexes(t *testing.T) {
	f := newDeployFixture(t)
	f.request(200, "POST", f.App+"/listings", `{"owner":"lee"}`)
	f.request(200, "POST", f.App+"/users", `{"username":"lee"}`)
	f.writeSchema("{additionalProperties: false}", "    stamp: {owner: '${user}'}\n  users: {fields: [city], search: [username], schema: {type: object}}")
	f.expect(`^[^!]*ok$`, "deploy")
}

// assignedProperties holds the settings that exempt properties from a closed schema.
const assignedProperties = "    stamp: {owner: '${user}'}\n    defaults: {state: new}\n    sequences: {number: {}}\n    hidden: [cost]\n"

func TestClosedSchemaIgnoresAssignedProperties(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{type: object}", assignedProperties)
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"owner":"ann","cost":1}`)
	f.writeSchema("{additionalProperties: false}", assignedProperties)
	f.expect(`^[^!]*ok$`, "deploy")
	f.writeSchema("{additionalProperties: false}", strings.Replace(assignedProperties, "owner", "author", 1))
	f.expect(`1 of 1 entities.*'owner' not allowed`, "diff")
}

func TestFirstDeploymentSuggestsNextSteps(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{}", "    stamp: { owner: ${user} }")
	expectCommand(t, "", "deploy", "!quote a value")
	f.writeSchema("{}", "secrets: [A, B]\nsite: {dir: public}\nenvironments: {live: {url: '"+f.URL+"', org: acme, app: shop}}")
	f.write("public/index.html", "home")
	expectCommand(t, "", "deploy", "!the target is acme/demo")
	expectCommand(t, "", "secrets list --url http://127.0.0.1:1", `!start "trellis dev"`)
	t.Setenv("TRELLIS_URL", f.URL)
	t.Setenv("TRELLIS_TOKEN", strings.TrimPrefix(f.Admin, "Bearer "))
	expectCommand(t, "", "diff --env live", "!secrets set A --create --env live")
	expectCommand(t, "a", "secrets set A --env live", "!use --create")
	expectCommand(t, "a", "secrets set A --env live --create", "Created application acme/shop")
	expectCommand(t, "", "deploy --env live", "!secrets set B --env live")
	expectCommand(t, "b", "secrets set B --env live --create", "")
	expectCommand(t, "", "deploy --env live", "is up to date")
}
