package routes_test

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"runtime/metrics"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/changes"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

var amplificationScale = flag.Int("amplification.scale", 1, "multiplier for the input sizes of TestAmplification; 100 reaches the limit of an entity")

// These constants limit the memory that one request may allocate. The total includes memory that is
// later freed and memory that the state machine allocates.
const (
	allocFixed = 3 << 20 // base allowance for every request
	// allocPerByte is the number of bytes that a request may allocate per byte of its decompressed
	// size. For a write, the size of the response also counts.
	allocPerByte = 64
	// allocPerWorkUnit is the number of bytes that a request may allocate per unit of work that it
	// causes in the state machine. This allowance covers the indexing of stored entities, whose
	// cost does not depend on the request size. Indexing an entity with many properties allocates
	// about half a byte per unit. The test limits the number of work units separately.
	allocPerWorkUnit = 1
	// allocPerBudgetByte is the number of bytes that a read request may allocate per byte that
	// it has charged to its budget.
	allocPerBudgetByte = 8
)

// Limits on the work that one request may cause in the state machine.
const (
	workFixed = 150_000_000 // work units allowed for any request; roughly the limit for one command
	// workPerByte is the number of work units allowed per byte of the request and the response. An
	// update by query may process entities that a row-level rule then hides from the response. For
	// such an update, the byte count therefore also includes the request's charges.
	workPerByte = 2000
)

// usage holds the resource counters that the test measures.
type usage struct {
	allocated int // allocated memory, in bytes
	work      int // work units used by the state machine, from the metric trellis_apply_work_units_total
}

// usage returns the resources that the server has used since it started.
func (w *victim) usage() (u usage) {
	for _, p := range w.Node.Partitions() {
		u.work += int(p.Work)
	}
	u.allocated = allocatedBytes()
	return u
}

func (u usage) minus(v usage) usage { return usage{u.allocated - v.allocated, u.work - v.work} }

func (u usage) within(limit usage) bool {
	return u.allocated <= limit.allocated && u.work <= limit.work
}

// attack turns an example into a request that consumes as many server resources as possible.
type attack struct {
	name   string
	reach  reach
	modify func(*exampleRequest)
	encode func(*exampleRequest) // applied after the size of the body is measured; may be nil
}

// isForAllCallers reports whether every kind of caller sends the attack. With the build tag e2e,
// that applies to one attack in each encoding and to those that must succeed. The least and the
// most privileged of the allowed callers send the others.
func (a attack) isForAllCallers() bool {
	return testscale.Pick(false, strings.HasPrefix(a.name, "zeros") || a.reach == reachesSuccess)
}

// reach specifies how far an attack must get if the example succeeds for the caller.
type reach int

const (
	reachesAuthentication reach = iota
	reachesHandler
	reachesSuccess
)

// TestAmplification inflates the example of every route, sends it as every kind of caller and in
// every body encoding, and checks that the resources used are proportional to the input. If the
// access matrix allows the caller, the request must reach the route's handler. Without the build
// tag e2e, the test sends only a sample, which has a successful request for each route.
//
// It measures the whole process, so it must not run in parallel with other tests.
func TestAmplification(t *testing.T) {
	if testing.Short() {
		t.Skip("sends inflated requests to every route")
	}
	size := *amplificationScale * 40 << 10
	w := &victim{size: size, statuses: map[int]int{}}
	opts := apitest.Options{Direct: true, Config: func(c *server.Config) {
		// Use a long timeout, so that the test fails if the server blocks waiting for a request
		// body.
		c.API.BodyTimeout = time.Hour
	}}
	// Many routes limit the size or the number of values of a body, and need the smaller attacks.
	sizes := []int{size, 6000, 600}
	access, common := readAccessMatrix(t), map[int][]attack{}
	for _, size := range sizes {
		common[size] = bodyAttacks(size)
	}
	test := func(rt *routeTest, row []string) {
		w.routeTest = rt
		defer w.disconnect()
		w.prepare()
		var bySize [][]attack
		for _, size := range sizes {
			if rt.entry.Method == "POST" || rt.entry.Method == "PUT" {
				bySize = append(bySize, slices.Concat(common[size], propertyAttacks(rt.request, size)))
			} else {
				bySize = append(bySize, queryAttacks(size))
			}
		}
		w.attackRoute(row, bySize)
	}
	forEachRoute(t, allRoutes(t), opts, func(rt *routeTest) {
		row := access[routeName(rt.entry)]
		if row == nil {
			rt.t.Fatalf("the route is new. %s", accessHelp)
		}
		if test(rt, row); routeName(rt.entry) == "GET "+route.InApp+"/{collection}" {
			w.checkSubqueries()
		}
	})
	forEachRoute(t, builtinOperations(), opts, func(rt *routeTest) {
		// These have no row in the matrix, and not all of them support every method.
		row := make([]string, len(callerKinds))
		rt.inSandbox = true
		for i, c := range callerKinds {
			if c.name == "guest" || c.name == "ann" || c.name == "super" {
				row[i] = outcomeOf(rt.sendExample(c.name))
				rt.record(row[i])
			}
		}
		test(rt, row)
	})
	t.Logf("responses to allowed callers, by status: %v", w.statuses)
}

// builtinOperations returns requests to the built-in collections and along connections. They have
// their own handlers, but the route table covers them only through generic placeholders. They run
// in a sandbox, where guests also have access.
func builtinOperations() []*route.Entry {
	var routes []route.Route
	for _, r := range [][2]string{
		{"/users", `{"username": "kim"}`},
		{"/users/{who}", `{"city": "Oslo"}`},
		{"/groups", `{"path": "guests"}`},
		{"/roles", `{"name": "clerk"}`},
		{"/devices", `{"name": "phone"}`},
		{"/events", `{"timestamp": 0, "counters": {"clicks": 1}}`},
		{"/activities", `{"verb": "post", "actor": {"displayName": "Ann"}}`},
		{"/notifiers", `{"name": "other", "provider": "noop"}`},
		{"/notifications", `{"payloads": {"fake": "Hi"}}`},
		{"/devices/{devices}/notifications", `{"payloads": {"fake": "Hi"}}`},
		{"/assets", `{"name": "logo", "path": "/logo", "owner": "` + annID + `"}`},
		{"/{collection}", `{"price": 3}`},
		{"/{collection}/{entity}", `{"price": 3}`},
		{"/{collection}/*/{verb}", `{"type": "item"}`},
		{"/{collection}/{entity}/{verb}/{other}", `{"price": 3}`},
	} {
		routes = append(routes, route.Route{
			Pattern: "GET,POST,PUT,DELETE " + route.InApp + r[0], Example: r[1], Doc: "Built in.",
			Request: route.Any{}, Response: route.Entities{},
		})
	}
	entries, err := route.Entries(route.DataOperations(routes))
	if err != nil {
		panic(err)
	}
	return entries
}

// victim sends attacks to one route at a time.
type victim struct {
	*routeTest
	size     int         // size of an attack
	statuses map[int]int // number of responses to allowed callers

	watched *exampleServer
	handled atomic.Pointer[route.Route] // route of the watched server whose handler ran last
	charged atomic.Int64                // bytes in the budget when that handler returned

	conn   net.Conn
	reader *bufio.Reader
}

// attackRoute sends the attacks, given the route's row of the access matrix. Each element of
// bySize holds the same attacks, in descending order of size.
func (w *victim) attackRoute(row []string, bySize [][]attack) {
	name, attacks := routeName(w.entry), bySize[0]
	var allowed []string
	for i, c := range callerKinds {
		if row[i] == succeeded {
			allowed = append(allowed, c.name)
		}
		if c.name != "func" && sampled(testscale.Pick(11, 1), name, c.name) {
			w.checkHugeLength(c.name)
		}
		for _, a := range attacks {
			if row[i] != succeeded && (a.isForAllCallers() || sampled(testscale.Pick(199, 11), name, c.name, a.name)) {
				w.check(c.name, a)
			}
		}
	}
	for i, caller := range allowed {
		for j, a := range attacks {
			inSample := i == choose(len(allowed), name, a.name) && (j == 0 || sampled(7, a.name, name))
			if inSample || a.isForAllCallers() || testscale.Pick(false, i == 0 || i == len(allowed)-1) {
				w.checkAllowed(caller, bySize, j)
			}
		}
	}
}

// checkAllowed sends ever smaller forms of the attack with index i, until the route accepts its
// size and it gets as far as it must. If the attack is rejected as invalid before the handler runs,
// checkAllowed also sends it under the names that the route declares.
func (w *victim) checkAllowed(caller string, bySize [][]attack, i int) {
	var got apitest.Response
	for _, attacks := range bySize {
		got = w.check(caller, attacks[i])
		w.statuses[got.Status]++
		if got.Status == http.StatusBadRequest && w.reachOf(got) < reachesHandler && attacks[i].reach == reachesHandler {
			got = w.check(caller, w.withDeclaredNames(attacks[i]))
			w.statuses[got.Status]++
		}
		if w.reachOf(got) >= attacks[i].reach && got.Status != http.StatusRequestEntityTooLarge {
			return
		}
	}
	if a := bySize[0][i]; w.reachOf(got) < a.reach {
		w.t.Errorf("as %s, %s: the example succeeds, but the inflated request is rejected too early to test the handler: %d %.200q",
			caller, a.name, got.Status, got.Body)
	}
}

// withDeclaredNames returns a variant of a that passes the check of undeclared input. It moves that
// input to a declared field and a declared parameter, which vary with the attack. If the route
// declares no field, the variant has the example's body.
func (w *victim) withDeclaredNames(a attack) attack {
	params, fields, checksFields := w.entry.DeclaredInput()
	pick := func(names []string) string {
		if len(names) == 0 {
			return ""
		}
		return names[choose(len(names), routeName(w.entry), a.name)]
	}
	encode := func(r *exampleRequest) {
		if a.encode != nil {
			a.encode(r)
		}
		r.query = moveParameters(r.query, params, pick(params))
	}
	variant := attack{a.name + ", with declared names", a.reach, a.modify, encode}
	switch {
	case checksFields && len(fields) == 0:
		variant.encode = nil
		variant.modify = func(r *exampleRequest) {
			inflated := *r
			a.modify(&inflated)
			encode(&inflated)
			r.query = inflated.query
		}
	case checksFields:
		variant.modify = func(r *exampleRequest) {
			a.modify(r)
			r.inflatedField = pick(fields)
			r.body = moveMembers(r.body, fields, r.inflatedField)
		}
	}
	return variant
}

// moveParameters makes the undeclared parameters of a query string the values of target. It drops
// them if target is empty.
func moveParameters(query string, declared []string, target string) string {
	values, _ := url.ParseQuery(query)
	var moved []string
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if !slices.Contains(declared, name) {
			moved = append(moved, values[name]...)
			values.Del(name)
		}
	}
	if target != "" && len(moved) > 0 {
		values[target] = moved
	}
	return values.Encode()
}

// moveMembers makes the undeclared members of a JSON object the value of target. If there are
// several, that value is an object with all of them. Any other body remains unchanged.
func moveMembers(body string, declared []string, target string) string {
	if !strings.HasPrefix(body, "{") {
		return body
	}
	var kept, moved []string
	var value string
	for m := range jsontext.Members([]byte(body)) {
		member := string(m.Key) + ":" + string(m.Value)
		if !slices.Contains(declared, m.Name()) {
			moved = append(moved, member)
			value = string(m.Value)
		} else if m.Name() != target {
			kept = append(kept, member)
		}
	}
	if len(moved) == 0 {
		return body
	}
	if len(moved) > 1 {
		value = "{" + strings.Join(moved, ",") + "}"
	}
	kept = append(kept, fmt.Sprintf("%q:%s", target, value))
	return "{" + strings.Join(kept, ",") + "}"
}

// check sends an attack, and checks its use of resources. Because background tasks also allocate, a
// limit counts as exceeded only if it is exceeded in all three attempts.
func (w *victim) check(caller string, a attack) apitest.Response {
	for attempt := 1; ; attempt++ {
		w.prepare()
		r := w.request
		a.modify(&r)
		size := len(r.body)
		if a.encode != nil {
			a.encode(&r)
		}
		if routeName(w.entry) == "PUT "+route.InApp+"/_functions/{name}" { // An endpoint receives the whole body.
			size = max(size, r.uncompressedBytes)
		}
		w.addData(r)
		got, response, used := w.measure(caller, r)
		w.record(outcomeOf(got))
		// An array can succeed in part, and a wrong password or code can use up an attempt.
		w.used = w.used || r.method != "GET" && outcomeOf(got) == embeddedError ||
			strings.HasPrefix(a.name, "long ") && got.Status != http.StatusUnauthorized

		problem := ""
		switch limit := w.limit(r, size, response, used.work); {
		case got.Status == http.StatusInternalServerError:
			problem = "internal error"
		case response > w.maxResponse():
			problem = fmt.Sprintf("a client that never reads would hold %d bytes, more than the budget", response)
		case used.within(limit):
			return got
		case attempt < 3:
			continue
		default:
			problem = fmt.Sprintf("used %+v, want at most %+v", used, limit)
		}
		w.t.Errorf("as %s, %s: %s: %d %.200q", caller, a.name, problem, got.Status, got.Body)
		return got
	}
}

// maxResponse returns the maximum size of a response that is held in memory. Live queries end
// a message with the entity that reaches its size limit.
func (w *victim) maxResponse() int {
	if w.entry.Flags.Has(route.Stream) {
		return changes.MaxMessageBytes + w.size + 16<<10 // The limit does not count metadata.
	}
	return max(int(w.charged.Load()), 24*w.size, 1<<20)
}

// limit returns the resources that r may use, given the sizes of its decompressed body and of the
// response, and the work that it caused.
func (w *victim) limit(r exampleRequest, size, response, work int) usage {
	limit := usage{allocFixed + allocPerByte*(size+len(r.query)) + allocPerWorkUnit*work, workFixed + workPerByte*size}
	if r.method != "GET" {
		limit.allocated += allocPerByte * response
		limit.work += workPerByte * response
	}
	// The profiles in a support bundle grow with the tests that this process has run.
	if routeName(w.entry) == "GET /system/cluster/debug" {
		limit.allocated += allocPerByte * response
	}
	budget := max(int(w.charged.Load()), 24*w.size) // Any request may read and drop some entities.
	byQuery := strings.Contains(r.query, "ql=")
	if r.method == "PUT" && byQuery {
		limit.work += workPerByte * budget
	}
	if byQuery || r.method == "GET" || r.method == "DELETE" {
		limit.allocated += allocPerBudgetByte * budget
	}
	// A subquery can load each inner entity twice: to list its values, and to probe one of them.
	limit.allocated += strings.Count(r.query, url.QueryEscape("(select ")) * 2 * largeEntities * w.size
	return limit
}

// reachOf returns how far the last request got.
func (w *victim) reachOf(a apitest.Response) reach {
	name := routeName(w.entry)
	if w.entry.IsDataOperation() {
		name = w.entry.Method + " " + route.Data
	}
	switch {
	case w.handled.Load() != w.routes[name].Route:
		return reachesAuthentication
	case outcomeOf(a) == succeeded:
		return reachesSuccess
	}
	return reachesHandler
}

// watch makes the handlers of the current server set w.handled. No request may be in progress.
func (w *victim) watch() {
	if w.watched == w.exampleServer {
		return
	}
	w.watched = w.exampleServer
	w.disconnect()
	for _, e := range w.routes {
		if handle := e.Handle; handle != nil {
			e.Handle = func(c *route.Call) (*wire.Response, error) {
				w.handled.Store(e.Route)
				defer func() { w.charged.Store(int64(c.Req.Budget().Used())) }()
				return handle(c)
			}
		}
	}
}

// largeEntities is the number of entities that [victim.addData] creates for a read.
const largeEntities = 32

// addData creates the entities that make r expensive: large ones for a read, and many for a write
// by query.
func (w *victim) addData(r exampleRequest) {
	switch path := w.entry.Path; {
	case w.app["data"] != "":
		return
	case w.readsOnly() && w.example.before == nil && strings.Contains(path, "{app}"):
		for i := range largeEntities {
			w.doAs("ann", "POST", route.InApp+"/items/{items}/likes/items", fmt.Sprintf(`{"n":%d,"b":"%s"}`, i, strings.Repeat("-", w.size)))
		}
	case strings.Contains(r.query, "limit=1000") && strings.HasPrefix(path, route.InApp+"/{collection}"):
		w.doAs("ann", "POST", route.InApp+"/items", "["+fill(800, `{"k":1}`)+"]")
	default:
		return
	}
	w.app["data"] = "added"
}

// fill repeats element, separated by commas, until the result is about size bytes long. It replaces
// any %x in element with a counter, so that the copies differ.
func fill(size int, element string) string {
	var b strings.Builder
	for i := 0; b.Len() < size; i++ {
		b.WriteString(strings.Replace(element, "%x", fmt.Sprintf("%x", i), 1) + ",")
	}
	return strings.TrimSuffix(b.String(), ",")
}

// pad returns a modification that enlarges a body without changing its meaning.
func pad(size int) func(*exampleRequest) {
	return func(r *exampleRequest) {
		if r.contentType == "" {
			r.body = cmp.Or(r.body, "{}") + strings.Repeat(" ", size)
		} else {
			r.body += strings.Repeat("\x00", size) // padding of an archive
		}
	}
}

// addMembers returns a modification that appends members to the example's JSON object.
func addMembers(members string) func(*exampleRequest) {
	return func(r *exampleRequest) {
		if r.setMembers(r.members()); r.body == "{}" {
			r.body = "{" + members + "}"
		} else {
			r.body = r.body[:len(r.body)-1] + "," + members + "}"
		}
	}
}

// setQuery makes r select up to 1000 entities, and keeps its other parameters.
func setQuery(r *exampleRequest, ql string) {
	query, _ := url.ParseQuery(r.query)
	query.Set("limit", "1000")
	query.Set("ql", ql)
	r.query = query.Encode()
}

// bodyAttacks returns the attacks on every route that accepts a body. The first one must succeed.
func bodyAttacks(size int) (all []attack) {
	zeros := addMembers(`"a":[` + fill(size/2, "0") + `]`) // A form is twice as long.
	for _, e := range bodyEncodings {
		a := attack{"zeros, " + e.name, reachesHandler, zeros, e.encode}
		if e.universal {
			all = append(all, attack{"padded, " + e.name, reachesSuccess, pad(size), e.encode})
			a.modify = addMembers(`"a":[` + fill(size, "0") + `]`)
		} else if e.name == "form with the token" {
			a.reach = reachesAuthentication // Some routes do not search the body for credentials.
		}
		all = append(all, a)
	}
	byQuery := func(r *exampleRequest) { setQuery(r, "select * where k = 1") }
	part, buckets := formPart("a", "b"), fill(size, "[]")
	return append(all, []attack{
		{"deep", reachesHandler, addMembers(strings.Repeat(`"a":{`, 95) + `"a":[` + fill(size, "{}") + `]` + strings.Repeat("}", 95)), nil},
		{"repeated", reachesHandler, addMembers(fill(size/2, `"uuid":0`) + `,"a":{` + fill(size/2, `"":0`) + `}`), nil},
		{"by query", reachesHandler, addMembers(`"b":"` + strings.Repeat("-", size) + `"`), byQuery},
		{"rejected late", reachesHandler, addMembers(`"owner":"01a2b3c4-5e11-41e7-8000-0242ac110002",` + fill(size, `"m%x":0`)), byQuery},
		{"number out of range", reachesAuthentication, addMembers(`"a":` + strings.Repeat("9", size)), nil},
		{"array", reachesHandler, func(r *exampleRequest) { r.body = "[" + fill(1000, cmp.Or(r.body, "{}")) + "]" }, nil},
		{"array of empty objects", reachesHandler, func(r *exampleRequest) { r.body = "[" + fill(1000, "{}") + "]" }, nil},
		{"import line", reachesHandler, func(r *exampleRequest) {
			r.body, r.query = `{"kind":"counter","buckets":[`+buckets+`]}`, "part=entities"
		}, nil},
		{"many parts", reachesHandler, func(r *exampleRequest) {
			encodeMultipart(r)
			r.body = strings.Repeat(part, size/len(part)) + r.body
		}, nil},
		// When decompressed, this body exceeds the small size limit of routes that accept only request
		// parameters. Only a quarter of it counts toward the allowance.
		{"compressed form", reachesHandler, pad(size), func(r *exampleRequest) {
			encodeURLForm(r)
			r.body += "&" + cmp.Or(r.inflatedField, "a") + "=" + strings.Repeat("\xff%", 2*size)
			encodeGzip(r)
		}},
	}...)
}

// propertyAttacks returns attacks that enlarge each member of the example's body, both within its
// type and by replacing it with a long array.
func propertyAttacks(example exampleRequest, size int) (all []attack) {
	for _, name := range slices.Sorted(maps.Keys(example.members())) {
		replace := func(enlarge func(string) string) func(*exampleRequest) {
			return func(r *exampleRequest) {
				members := r.members()
				members[name] = json.RawMessage(enlarge(string(members[name])))
				r.setMembers(members)
			}
		}
		all = append(all,
			attack{"long " + name, reachesHandler, replace(func(v string) string { return enlargeValue(v, size) }), nil},
			attack{"long array as " + name, reachesHandler, replace(func(string) string { return "[" + fill(size, `""`) + "]" }), nil})
	}
	return all
}

// enlargeValue repeats the contents of a JSON string, array or object. It replaces other values
// with a long number that is in range, so that the JSON parser passes it to the handler.
func enlargeValue(value string, size int) string {
	switch last := len(value) - 1; value[0] {
	case '"':
		return `"` + fill(size, value[1:last]) + `"`
	case '[':
		return "[" + fill(size, value[1:last]) + "]"
	case '{':
		return "{" + fill(size, strings.Replace(value[1:last], `":`, `%x":`, 1)) + "}"
	}
	return strings.Repeat("9", 299) + "." + strings.Repeat("9", min(size, 700))
}

// queryAttacks returns the attacks on GET and DELETE routes, which request as much stored data as
// possible. The first one must succeed.
func queryAttacks(size int) []attack {
	query := func(ql string) func(*exampleRequest) { return func(r *exampleRequest) { setQuery(r, ql) } }
	return []attack{
		{"unchanged", reachesSuccess, func(*exampleRequest) {}, nil},
		{"many parameters", reachesHandler, func(r *exampleRequest) { r.query += strings.Repeat("&a=0123456789", 240) }, nil},
		{"repeated columns", reachesHandler, query("select " + fill(20, "b")), nil},
		{"ordered", reachesHandler, query("select * order by n"), nil},
		{"subqueries", reachesHandler, query("select * where " + subqueries("in")), nil},
		{"body", reachesHandler, addMembers(`"a":[` + strings.Repeat("0,", size/2) + `0]`), encodeGzip},
	}
}

// subqueries returns a condition with the maximum number of subqueries and levels. Each of them
// reads all large entities of [victim.addData], and the condition matches those entities.
func subqueries(operator string) string {
	const nested = "uuid %[1]s (select uuid from items where uuid %[1]s (select uuid from items where n > %[2]d))"
	return fmt.Sprintf(nested, operator, -1) + " and " + fmt.Sprintf(nested, operator, -2)
}

// checkSubqueries sends the most expensive subqueries to a collection, where they must succeed.
func (w *victim) checkSubqueries() {
	defer w.disconnect()
	for _, operator := range []string{"in", "not in"} {
		for _, format := range []string{"select * where %s order by n", "select count(*) where %s"} {
			text := fmt.Sprintf(format, subqueries(operator))
			for _, caller := range []string{"ann", "super"} {
				w.checkAllowed(caller, [][]attack{{{text, reachesSuccess, func(r *exampleRequest) { setQuery(r, text) }, nil}}}, 0)
			}
		}
	}
}

// checkHugeLength checks that the server rejects a body of 10 TB without waiting for it.
func (w *victim) checkHugeLength(caller string) {
	w.prepare()
	w.watch()
	req := w.httpRequest(caller, w.request)
	var head bytes.Buffer
	fmt.Fprintf(&head, "%s %s HTTP/1.1\r\nHost: %s\r\nContent-Length: 10000000000000\r\n", req.Method, req.URL.RequestURI(), req.Host)
	_ = req.Header.Write(&head)
	head.WriteString("\r\n")
	if a, _ := w.exchange(head.Bytes()); a.Status != http.StatusRequestEntityTooLarge {
		w.t.Errorf("as %s: status %d for a Content-Length of 10 TB", caller, a.Status)
	}
}

// measure sends a request. It returns the start of the response, its size (unless it is streamed)
// and the resources used while the request ran.
func (w *victim) measure(caller string, r exampleRequest) (a apitest.Response, size int, used usage) {
	w.watch()
	req := w.httpRequest(caller, r)
	send := func() (apitest.Response, int) { return w.drain(w.roundTrip(caller, req)) }
	if caller != "func" {
		var text bytes.Buffer
		_ = req.Write(&text)
		send = func() (apitest.Response, int) { return w.exchange(text.Bytes()) }
	}
	w.handled.Store(nil)
	w.charged.Store(0)
	before := w.usage()
	a, size = send()
	return a, size, w.usage().minus(before)
}

// exchange sends a raw request. Unlike an HTTP client, it reads the response even if the server
// rejects the request without reading it.
func (w *victim) exchange(request []byte) (apitest.Response, int) {
	if w.conn == nil {
		conn, err := w.Dial(w.t.Context(), nil)
		w.must(err)
		w.conn, w.reader = conn, bufio.NewReader(conn)
	}
	conn, written := w.conn, make(chan struct{})
	_ = conn.SetDeadline(time.Now().Add(2 * time.Minute))
	go func() {
		defer close(written)
		_, _ = conn.Write(request)
	}()
	resp, err := http.ReadResponse(w.reader, nil)
	a, size := w.drain(resp, err)
	if resp.Close {
		w.disconnect()
	}
	<-written
	return a, size
}

// drain reads a response, and returns its start and its Content-Length.
func (w *victim) drain(resp *http.Response, err error) (apitest.Response, int) {
	w.must(err)
	defer resp.Body.Close()
	start, err := io.ReadAll(io.LimitReader(resp.Body, 16<<10))
	w.must(err)
	_, err = io.Copy(io.Discard, resp.Body)
	w.must(err)
	return apitest.Response{Status: resp.StatusCode, Header: resp.Header, Body: string(start)}, int(max(resp.ContentLength, 0))
}

func (w *victim) disconnect() {
	if w.conn != nil {
		_ = w.conn.Close()
		w.conn = nil
	}
}

// allocatedBytes returns the number of bytes that the process has allocated since it started.
func allocatedBytes() int {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}
