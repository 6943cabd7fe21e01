package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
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
	// The duplicates are on different pages. Entities without a scalar value are exempt.
	f.request(200, "POST", f.App+"/listings", `[{"sku":"A1 ","size":1},{"sku":[1],"size":1},{"sku":[1],"size":1}]`)
	f.request(200, "POST", f.App+"/listings", "["+strings.Repeat("{},", 998)+`{"name":"last","SKU":"a1","size":1.0}]`)
	f.writeSchema("{}", "    unique: [[Sku, size]]\n  drafts:\n    unique: [[sku]]\n")
	const failure = `failed: .*key \[sku, size\] of collection listings has duplicates`
	f.expect(failure, "diff")
	f.expect(failure, "deploy", "--yes")
	if config := f.request(200, "GET", deployedApp+"/config", ""); strings.Contains(config, "drafts") {
		t.Errorf("the rejected deployment changed the settings to %s", config)
	}
	f.request(200, "PUT", f.App+"/listings/last", `{"size":2}`)
	f.expect(`for duplicates.*ok$`, "deploy", "--yes")
	if out := f.run(t.Context(), "diff"); strings.Contains(out, "duplicates") {
		t.Errorf("an existing key was checked again: %s", out)
	}
}

// writeGuideMigration adds a migration that renames price to amount, as in the guide.
func (f *deployFixture) writeGuideMigration() {
	f.write("functions/index.ts", `import { migration } from 'trellis'
export const rename = migration({ collection: 'listings' }, (ctx, { price, ...rest }) => ({ amount: price, ...rest }))`)
}

func TestNewDefaultDoesNotReplaceARenamedValue(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{required: [price]}", "    defaults: {price: 0}")
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `{"name":"first"}`)
	f.writeSchema("{required: [amount]}", "    defaults: {amount: 0}")
	f.writeGuideMigration()
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == "PUT" && r.URL.Path == deployedApp+"/functions" { // The transition has started.
			f.request(200, "POST", f.App+"/listings", `{"name":"old","price":900}`)
		}
		f.proxy.ServeHTTP(w, r)
	})
	f.expect(`the default of amount applies only after.*changed 2 of 2.*ok$`, "deploy", "--yes")
	for name, want := range map[string]string{"old": `"amount":900`, "new": `"amount":0`} {
		if got := f.request(200, "PUT", f.App+"/listings/"+name, `{"seen":true}`); !strings.Contains(got, want) {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestSequenceCannotStartDuringAMigration(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{}", "    sequences: {price: {}}")
	f.expect(`ok$`, "deploy")
	f.request(200, "POST", f.App+"/listings", `[{},{}]`)
	f.writeGuideMigration()
	f.writeSchema("{}", "    sequences: {amount: {}}")
	f.expect(`failed: .*sequences.* deploy the migration first$`, "deploy", "--yes")
	f.writeSchema("{}", "")
	f.expect(`changed 2 of 2.*ok$`, "deploy", "--yes")
	f.writeSchema("{}", "    sequences: {amount: {}}")
	f.expect(`ok$`, "deploy")
	if got := f.request(200, "POST", f.App+"/listings", `{"name":"third"}`); !strings.Contains(got, `"amount":3`) {
		t.Errorf("got %s, want the number 3", got)
	}
}

func TestInvalidatingSchemaNeedsConfirmation(t *testing.T) {
	f := newDeployFixture(t)
	f.request(200, "POST", f.App+"/listings", `[{"name":"a","price":1},{"price":2,"amount":2},{}]`)
	f.writeSchema("{required: [price]}", "")
	f.expect(`1 of 3 entities.*ok$`, "deploy", "--yes")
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
	f.request(400, "PUT", deployedApp+"/config?cursor=0.zebras", config)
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

func TestDeploymentsDetectConcurrentChanges(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{type: object}", "")
	const lock = deployedApp + "/deploy-lock?id=other"
	f.request(200, "PUT", lock, "")
	var attempts atomic.Int32
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/deploy-lock") && attempts.Add(1) == 2 {
			f.request(200, "DELETE", lock, "")
		}
		if r.URL.Query().Has("allowDestructive") {
			f.request(200, "DELETE", lock, "") // This must not release the command's lock.
			f.request(409, "PUT", lock, "")
			f.request(200, "PUT", f.App+"/listings/_settings", `{"hidden":["cost"]}`)
		}
		f.proxy.ServeHTTP(w, r)
	})
	f.expect(`^Waiting for another deployment.*failed: the settings were changed concurrently`, "deploy")
	f.request(409, "PUT", lock+"&renew=true", "")
	f.request(200, "PUT", lock, "")
}

func TestDeployOnePartWithoutSpace(t *testing.T) {
	f := newDeployFixture(t)
	f.writeSchema("{type: object}", "")
	f.write("public/index.html", "home")
	f.interceptWith(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/deploy-lock") {
			http.Error(w, `{"error":"disk_full"}`, http.StatusServiceUnavailable)
			return
		}
		f.proxy.ServeHTTP(w, r)
	})
	f.expect(`without the deployment lock.*ok$`, "apply", "trellis.yaml", "--prune")
	f.expect(`Release 1 .*ok$`, "deploy", "public", "--site")
}
