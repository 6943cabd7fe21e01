package extensions_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/storage/entity"
)

var (
	writersSeed     = flag.Uint64("writers.seed", 0, "first seed of TestWritersAgree")
	writersDuration = flag.Duration("writers.duration", 0, "minimum time for which TestWritersAgree tries further seeds")
)

// TestWritersAgree sends the same random writes through every writer, each to its own collection.
// The collections have the same random settings and hooks, but different indexes. The errors,
// stored entities and triggers must be equal, also while other clients write and change settings.
// Each response must name the entities that it has changed. Further checks cover the server's own
// writes, and find the defects that all writers could share.
func TestWritersAgree(t *testing.T) {
	if testing.Short() {
		t.Skip("sends random writes through every kind of writer")
	}
	t.Parallel()
	seeds, end := testscale.Pick[uint64](2, 40), time.Now().Add(*writersDuration)
	for i := uint64(0); (i < seeds || time.Now().Before(end)) && !t.Failed(); i++ {
		t.Run(fmt.Sprint("seed=", *writersSeed+i), func(t *testing.T) {
			r := newWriterTrial(t, *writersSeed+i)
			r.agree(0)
			r.agree(1)
			r.checkRestore(func() { r.agree(2) })
			r.race()
			r.checkImport()
			r.checkCSV()
			r.checkCascades()
			r.checkAccounts()
		})
	}
}

// writerTrial is one seed of TestWritersAgree.
type writerTrial struct {
	*resttest.Shop
	writeGenerator
	token   string // caller of all writes
	strict  bool
	hook    string
	target  string // UUID of an entity that references can name
	kinds   []writerKind
	clients []*writerClient // one for each element of kinds
	keys    atomic.Int64
}

// raceCollections are used by [writerTrial.race].
var raceCollections = []string{"befores", "afters", "races"}

func newWriterTrial(t *testing.T, seed uint64) *writerTrial {
	r := &writerTrial{Shop: resttest.ShopIn(apitest.NewWorld(t)), writeGenerator: writeGenerator{rand.New(rand.NewPCG(seed, 0))}}
	// Consecutive seeds cover the combinations of callers and hooks.
	r.token, r.strict = [...]string{r.AdminToken, r.LeeToken, r.AdminToken, r.LeeToken}[seed%4], seed%4 == 0 || seed%4 == 3
	r.hook = writerHooks[(seed+1)%uint64(len(writerHooks))]
	code, collections := writerFunctions, append([]string{"rows", "requests"}, raceCollections...)
	for _, kind := range writerKinds {
		if !kind.isFunction || r.usesFunctions() {
			r.kinds, collections = append(r.kinds, kind), append(collections, kind.collection)
			r.clients = append(r.clients, &writerClient{writerTrial: r, collection: kind.collection})
		}
	}
	r.target = r.AsAdmin("POST", "/targets", `{"name":"t"}`).Str("entities", 0, "uuid")
	r.AsAdmin("POST", "/parents", `{"name":"p"}`)
	for _, c := range collections {
		// These entities predate all settings.
		stored := `[{"name":"a","group":"g","kind":"b","Extra":0,"big":9007199254740993},
			{"name":"b","group":"g","code":"z","Status":"old","n":-3},{"name":"c","group":"g","code":"z","review.ok":true}]`
		if c == "rows" || c == "requests" { // Unlike a request, an import adopts the stored spelling.
			stored = strings.Replace(stored, "Status", "status", 1)
		}
		r.AsAdmin("POST", "/"+c, stored)
		if code += fmt.Sprintf("export const after_%s = after(%[1]q, log(%[1]q))\n", c); r.hook != "" {
			code += fmt.Sprintf("export const before_%s = before(%[1]q, ({ entity, former }) => { %s })\n", c, r.hook)
		}
	}
	for _, c := range cascadeCollections { // A cascade runs triggers, but no hooks.
		code += fmt.Sprintf("export const after_%s = after(%[1]q, log(%[1]q))\n", c)
	}
	r.Deploy(code)
	return r
}

func (r *writerTrial) usesFunctions() bool { return r.strict && r.token == r.AdminToken }

// try sends a request. Unlike Request, it may be called from any goroutine.
func (r *writerTrial) try(call apitest.Call) apitest.Result {
	a, err := r.Try(call)
	if err != nil || a.Status >= 500 {
		r.T.Errorf("%s %s %v: %v %s", call.Method, call.Path, call.Body, err, a.Text)
	}
	return a
}

// trySettings changes settings, and returns the response. Its status is 409 if too many earlier
// changes are still being indexed, if another deployment is building, or if the build fails.
func (r *writerTrial) trySettings(collection string, body any) apitest.Result {
	a := r.try(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/" + collection + "/_settings", Token: r.AdminToken, Body: body})
	if a.Status != 200 && a.Status != 409 {
		r.T.Errorf("change settings of %s to %s: %s", collection, body, a.Text)
	}
	return a
}

// configure changes the settings of collections, and waits for their constraints. It also adds
// constraints that the entities violate, because writers must agree on restored data too.
func (r *writerTrial) configure(s drawnSettings, collections ...string) {
	for _, c := range collections {
		var a apitest.Result
		waittest.Until(r.T, "the settings are accepted", func() bool {
			a = r.trySettings(c, s.fields)
			if a.Get("data", "violations") != nil {
				if err := addUncheckedConstraints(r.T, r.Server, resttest.ShopPath, c, encodeSorted(s.fields)); err != nil {
					r.T.Logf("failed to add the constraints of %s; retrying: %v", c, err)
				}
			}
			return a.Status != 409
		}, &a.Text)
		waittest.Until(r.T, "the constraints are built", func() bool { return !strings.Contains(r.AsAdmin("GET", "/"+c+"/_settings", nil).Text, "building") })
	}
}

// during calls background repeatedly while each function of the list runs in its own goroutine.
func during(background func(i int), list ...func()) {
	var all, others sync.WaitGroup
	var done atomic.Bool
	others.Go(func() {
		for i := 0; !done.Load() && i < 100; i++ {
			background(i)
		}
	})
	for _, f := range list {
		all.Go(f)
	}
	all.Wait()
	done.Store(true)
	others.Wait()
}

func (r *writerTrial) send(i int, c *writerClient, w logicalWrite) string {
	if class := r.kinds[i].send(c, w); class != unsupported {
		return class
	}
	return c.plain(w)
}

// agree runs one round with new settings.
func (r *writerTrial) agree(round int) {
	if r.T.Failed() {
		return
	}
	s, writes := r.settings(false), r.writes(1000*round, testscale.Pick(16, 30), r.target, r.usesFunctions())
	r.T.Logf("round %d: administrator %t, strict %t, hook %q, settings %s", round, r.token == r.AdminToken, r.strict, r.hook, s.fields)
	var collections []string
	var senders []func()
	classes, missing := make([][]string, len(r.clients)), make([]bool, len(writes))
	for i, c := range r.clients {
		collections = append(collections, c.collection)
		senders = append(senders, func() {
			for k, w := range writes {
				if i == 0 {
					missing[k] = r.try(apitest.Call{Path: resttest.ShopPath + "/singles/" + w.Name, Token: r.token}).Status != 200
				}
				class := r.send(i, c, w)
				if classes[i] = append(classes[i], class); i == 0 && class == written {
					r.checkStored(s, w)
				}
			}
		})
	}
	r.configure(s, collections...)
	noise := writeGenerator{rand.New(rand.NewPCG(r.Uint64(), 0))}
	during(func(i int) {
		c := noise.pick(collections[1:]...)
		r.trySettings(c, noise.indexes(r.strict))
		r.try(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/" + c + "/noise", Token: r.AdminToken, Body: apitest.Object{"step": i}})
	}, senders...)

	for k, w := range writes {
		want := classes[0][k]
		r.T.Logf("%.200s: %s", w, want)
		for i := range r.clients {
			if got := classes[i][k]; !sameClass(w, got, want, missing[k]) {
				r.T.Fatalf("%s through %s: got %s, want %s", w, collections[i], got, want)
			}
		}
		if w.likeNext && missing[k] && classes[0][k+1] != written && want != written && want != classes[0][k+1] {
			r.T.Errorf("%s: got %s, but %s for an unused name", w, want, classes[0][k+1])
		}
	}
	r.checkRetries()
	r.checkFiles(s)
	r.WaitForQueue(0)
	for _, c := range collections[1:] {
		r.requireEqual("entities of "+c, r.stored(c), r.stored("singles"))
		r.requireEqual("triggers of "+c, r.triggers(c), r.triggers("singles"))
	}
}

// sameClass reports whether a writer's result agrees with that of single requests.
func sameClass(w logicalWrite, got, want string, missing bool) bool {
	switch {
	case got == want:
		return true
	case strings.HasSuffix(w.Op, "Group"): // An invalid body is an error even if nothing matches.
		return want == skipped && got == "illegal_argument" || want == written && got == skipped
	case missing && (w.Op == "update" || w.Op == "delete"): // Either problem of a request may be reported.
		return got != written && want != written
	}
	return got == skipped && want == "unauthorized"
}

func (r *writerTrial) requireEqual(what string, got, want map[string]string) {
	r.T.Helper()
	for _, name := range slices.Concat(slices.Sorted(maps.Keys(got)), slices.Sorted(maps.Keys(want))) {
		if got[name] != want[name] {
			r.T.Fatalf("%s differ at %s:\n got %s\nwant %s", what, name, got[name], want[name])
		}
	}
}

// decodeExactly decodes JSON without rounding numbers.
func decodeExactly[T any](t testing.TB, text string) (v T) {
	d := json.NewDecoder(strings.NewReader(text))
	if d.UseNumber(); d.Decode(&v) != nil {
		t.Errorf("invalid JSON %.300s", text)
	}
	return v
}

func encodeSorted(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

// entitiesOf returns the entities of a response, without the properties that differ among writers.
func (r *writerTrial) entitiesOf(a apitest.Result) []map[string]any {
	list := decodeExactly[struct{ Entities []map[string]any }](r.T, a.Text).Entities
	for _, e := range list {
		for _, name := range []string{"uuid", "type", "created", "modified", "metadata", "file-metadata"} {
			delete(e, name)
		}
		if e["number"] != nil { // Other clients also use sequence numbers.
			e["number"] = "assigned"
		}
	}
	return list
}

// stored returns the entities of a collection by name.
func (r *writerTrial) stored(collection string) map[string]string {
	all := map[string]string{}
	for _, e := range r.entitiesOf(r.AsAdmin("GET", "/"+collection+"?limit=1000", nil)) {
		name := fmt.Sprint(e["name"])
		delete(e, "name")
		all[name] = encodeSorted(e)
	}
	delete(all, "noise")
	return all
}

// triggers returns the changes that the trigger of a collection has seen, by the entity's name.
func (r *writerTrial) triggers(collection string) map[string]string {
	changes := map[string][]string{}
	for _, e := range r.entitiesOf(r.AsAdmin("GET", "/logs?limit=1000&ql=collection='"+collection+"'+and+not+subject='noise'", nil)) {
		name := fmt.Sprint(e["subject"])
		changes[name] = append(changes[name], encodeSorted(decodeExactly[any](r.T, fmt.Sprint(e["change"]))))
	}
	all := map[string]string{}
	for name, list := range changes {
		all[name] = strings.Join(slices.Sorted(slices.Values(list)), "\n")
	}
	return all
}

// checkStored checks the entity that a successful write of the reference has created.
func (r *writerTrial) checkStored(s drawnSettings, w logicalWrite) {
	if w.Op != "create" && !strings.HasPrefix(w.Name, "unused") {
		return
	}
	for _, e := range r.entitiesOf(r.try(apitest.Call{Path: resttest.ShopPath + "/singles/" + w.Name, Token: r.AdminToken})) {
		for _, path := range s.declared {
			var flattened scalarCounter
			flattened.path = casefold.String(path)
			if err := index.FlattenPaths([]byte(encodeSorted(e)), []string{flattened.path}, &flattened, nil); err != nil {
				r.T.Error(err)
			}
			if exact := countScalars(e, strings.Split(path, ".")); exact != flattened.n {
				r.T.Errorf("%s: JavaScript finds %d values at %s of %s, but rules find %d", w, exact, path, encodeSorted(e), flattened.n)
			}
		}
		if sent := decodeExactly[map[string]any](r.T, string(w.Body))["location"]; r.strict && encodeSorted(sent) != encodeSorted(e["location"]) {
			r.T.Errorf("%s: got the location %s", w, encodeSorted(e["location"]))
		}
	}
}

// scalarCounter implements [index.Visitor].
type scalarCounter struct {
	path string
	n    int
}

func (c *scalarCounter) Point([]byte, float64, float64) {}

func (c *scalarCounter) Scalar(path []byte, _ *entity.Value) {
	if string(path) == c.path {
		c.n++
	}
}

// countScalars returns the number of values that a case-sensitive reader finds at a path.
func countScalars(value any, path []string) (n int) {
	switch value := value.(type) {
	case nil:
	case []any:
		for _, element := range value {
			n += countScalars(element, path)
		}
	case map[string]any:
		if len(path) > 0 {
			n = countScalars(value[path[0]], path[1:])
		}
	default:
		if len(path) == 0 {
			n = 1
		}
	}
	return n
}

// checkRetries repeats the requests that had an idempotency key, after later writes have changed
// their entities.
func (r *writerTrial) checkRetries() {
	for _, c := range r.clients {
		for _, first := range c.sent {
			if first.response.Status != 200 { // A request that was never proposed is evaluated again.
				continue
			}
			again := r.try(first.call)
			// A user's response reflects the user's current access.
			if again.Status != 200 || r.token == r.AdminToken && encodeSorted(r.entitiesOf(again)) != encodeSorted(r.entitiesOf(first.response)) {
				r.T.Errorf("retry of %s %s %v:\n got %s\nwant %s", first.call.Method, first.call.Path, first.call.Body, again.Text, first.response.Text)
			}
		}
		c.sent = nil
	}
}

// checkFiles checks that the schema applies to the metadata of a file.
func (r *writerTrial) checkFiles(s drawnSettings) {
	if s.onlyPNG {
		r.Rejected("400 illegal_argument", formWithFile(apitest.Call{Method: "PUT", Path: resttest.ShopPath + "/uploads/noise?strict=true", Token: r.AdminToken, Body: "{}"}, "application/pdf"))
	}
}

// race creates entities through all writers in one collection, while its settings alternate. Each
// write must have the result that it has under one of the two settings.
func (r *writerTrial) race() {
	if r.T.Failed() {
		return
	}
	settings := []drawnSettings{r.settings(true), r.settings(true)}
	r.T.Logf("race between %s and %s", settings[0].fields, settings[1].fields)
	bodies := make([][]string, testscale.Pick(4, 8))
	for k := range bodies {
		bodies[k] = r.members(r.usesFunctions())
	}
	create := func(name string, k int) logicalWrite {
		members := append(slices.Clone(bodies[k]), fmt.Sprintf(`"name":%q`, name))
		return logicalWrite{Op: "create", Name: name, Body: json.RawMessage(strings.ReplaceAll(jsonObject(members), "$TARGET", r.target))}
	}
	allowed := make([][]string, len(bodies))
	for i, s := range settings {
		c := &writerClient{writerTrial: r, collection: raceCollections[i]}
		r.configure(s, c.collection, "races")
		for k := range bodies {
			name := fmt.Sprint("n", k)
			allowed[k] = append(allowed[k], c.plain(create(name, k))+r.stored(c.collection)[name])
		}
	}
	var senders []func()
	classes := make([][]string, len(r.kinds))
	for i := range r.kinds {
		senders = append(senders, func() {
			for k := range bodies {
				classes[i] = append(classes[i], r.send(i, &writerClient{writerTrial: r, collection: "races"}, create(fmt.Sprintf("w%dn%d", i, k), k)))
			}
		})
	}
	during(func(i int) { r.trySettings("races", settings[i%2].fields) }, senders...)
	r.WaitForQueue(0)
	stored, triggers := r.stored("races"), r.triggers("races")
	for i, kind := range r.kinds {
		for k, class := range classes[i] {
			name := fmt.Sprintf("w%dn%d", i, k)
			if got := class + stored[name]; !slices.Contains(allowed[k], got) {
				r.T.Errorf("%s through %s: got %s, want one of %q", create(name, k), kind.collection, got, allowed[k])
			}
			if (class == written) != (triggers[name] != "") || strings.Contains(triggers[name], "\n") {
				r.T.Errorf("%s through %s is %s, and has the triggers %s", create(name, k), kind.collection, class, triggers[name])
			}
		}
	}
}

// transfers returns a client for exports and imports.
func (r *writerTrial) transfers() restoreEnv {
	r.Admin = r.AdminToken
	return restoreEnv{&resttest.TransferEnv{Server: r.Server, T: r.T, SuperToken: r.Login(apitest.SuperuserName, apitest.SuperuserPassword)}}
}

// checkRestore restores an export into a new application, and over the changes of a later round.
// The entities of that round remain.
func (r *writerTrial) checkRestore(later func()) {
	if r.T.Failed() {
		return
	}
	env := r.transfers()
	waitForIndexes := func() {
		waittest.Until(r.T, "the indexes are built", func() bool { return !strings.Contains(env.send("shop", "GET ~/tasks").Body, entity.TaskReindex) })
	}
	waitForIndexes()
	file := env.snapshot("shop")
	env.NewApp("copy")
	env.restore("copy", file, "")
	if d := cmp.Diff(contentOf(file), contentOf(env.snapshot("copy"))); d != "" {
		r.T.Fatalf("export of the copy (-want +got):\n%s", d)
	}
	later()
	env.restore("shop", file, "&replace=true")
	waitForIndexes()
	restored := contentOf(env.snapshot("shop"))
	for _, line := range contentOf(file) { // Sequence counters never decrease.
		if _, found := slices.BinarySearch(restored, line); !found && !strings.Contains(line, `"kind":"sequence"`) {
			r.T.Fatalf("the restored application lacks %s", line)
		}
	}
}

// checkImport compares an import of foreign data with plain requests.
func (r *writerTrial) checkImport() {
	s, env := r.settings(true), r.transfers()
	r.configure(s, "posts", "imports")
	for i := range testscale.Pick(8, 20) {
		// Every name is used twice, so the second line replaces the first.
		members := append(r.members(false), fmt.Sprintf(`"name":"n%d"`, i/2))
		members = slices.DeleteFunc(members, func(member string) bool { return strings.HasPrefix(member, `"id"`) }) // An import keeps the case of UUIDs.
		body, id := jsonObject(members), fmt.Sprintf("10000000-0000-4000-8000-%012d", i/2)
		operations := `{"method":"POST","path":"/posts","body":` + body + `}`
		if r.stored("posts")[fmt.Sprint("n", i/2)] != "" {
			operations = fmt.Sprintf(`{"method":"DELETE","path":"/posts/n%d"},%s`, i/2, operations)
		}
		posted := r.try(resttest.ShopRequest(r.AdminToken, "POST", "/_batch", `{"operations":[`+operations+`]}`))
		sum := env.Load("shop", r.AdminToken, `{"kind":"entity","collection":"imports","uuid":"`+id+`","created":1,"data":`+body+"}\n", "&replace=true")
		if (posted.Status == 200) != (sum.Failed == 0) {
			r.T.Fatalf("%s with %s:\n import: %s\nrequest: %s", body, s.fields, sum, posted.Text)
		}
	}
	r.requireEqual("imported entities", r.stored("imports"), r.stored("posts"))
}
