package resttest_test

import (
	"bufio"
	"bytes"
	"compress/gzip"
	"flag"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"regexp"
	"runtime/metrics"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/storage/testscale"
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
	// allocPerBudgetByte is the number of bytes that a read request may allocate per byte of the
	// server's memory budget for responses. That budget limits how much stored data a read loads,
	// renders and sends.
	allocPerBudgetByte = 8
)

// Limits on the work that one request may cause in the state machine.
const (
	workFixed = 150_000_000 // work units allowed for any request; roughly the limit for one command
	// workPerByte is the number of work units allowed per byte of the request and the response. An
	// update by query may process entities that a row-level rule then hides from the response. For
	// such an update, the byte count therefore also includes the server's memory budget for
	// responses.
	workPerByte = 2000
)

// usage holds the resource counters that the test measures.
type usage struct {
	allocated int // allocated memory, in bytes
	work      int // work units used by the state machine, from the metric trellis_apply_work_units_total
}

// usage returns the resources that the server has used since it started.
func (w *victim) usage() (u usage) {
	for _, p := range w.s.Node.Partitions() {
		u.work += int(p.Work)
	}
	u.allocated = allocatedBytes()
	return u
}

func (u usage) minus(v usage) usage { return usage{u.allocated - v.allocated, u.work - v.work} }

func (u usage) within(limit usage) bool {
	return u.allocated <= limit.allocated && u.work <= limit.work
}

// operation is an HTTP method and a path pattern that the test sends requests to.
type operation struct {
	method, pattern string
	properties      []string // properties of the documented request body
}

// attack is a request input that is designed to consume as many server resources as possible.
type attack struct {
	name    string
	query   string
	headers string
	body    []byte
	size    int // body size after decompression, in bytes
}

// TestAmplification sends worst-case inputs to every operation as every type of caller, and checks
// that the resources used are proportional to the input. New routes are covered automatically.
// Without the build tag e2e, it sends only a sample of the combinations.
//
// It measures the whole process, so it must not run in parallel with other tests.
func TestAmplification(t *testing.T) {
	size := *amplificationScale * 40 << 10
	budget := 24 * size
	s := newGreedyClient(t, func(c *server.Config) {
		c.API.ResponsesBytes = int64(max(budget, 1<<20))
		// Use a long timeout, so that the test fails if the server blocks waiting for a request
		// body.
		c.API.BodyTimeout = time.Hour
	}).s
	w := &victim{s: s, size: size}
	defer w.disconnect()
	common := bodyAttacks(size)
	statuses, combinations := map[int]int{}, 0
	for _, op := range operations(t, s) {
		attacks := queryAttacks()
		if op.method == "POST" || op.method == "PUT" {
			attacks = slices.Concat(common, propertyAttacks(op, size))
		}
		t.Run(op.method+strings.ReplaceAll(op.pattern, "/", "_"), func(t *testing.T) {
			w.t = t
			w.repair()
			for _, caller := range slices.Sorted(maps.Keys(w.callers)) {
				if status, _, _ := w.send(op, caller, attack{headers: "Content-Length: 10000000000000\r\n"}); status != http.StatusRequestEntityTooLarge {
					t.Errorf("as %s: status %d for a Content-Length of 10 TB", caller, status)
				}
				for _, a := range attacks {
					if combinations++; combinations%testscale.Pick(13, 1) != 0 {
						continue
					}
					status, excess := w.measure(op, caller, a, budget)
					statuses[status]++
					if excess != "" {
						t.Errorf("as %s, %s: status %d: %s", caller, a.name, status, excess)
					}
				}
			}
		})
	}
	t.Logf("responses by status: %v", statuses)
	if statuses[http.StatusOK] < statuses[http.StatusNotFound]/2 {
		t.Error("too few requests succeeded, so the inputs do not reach the handlers")
	}
}

// measure sends a worst-case request and returns its status and a description of the limit that it
// exceeded, if any. Because background tasks also allocate, a limit counts as exceeded only if it
// is exceeded in all three attempts.
func (w *victim) measure(op operation, caller string, a attack, budget int) (status int, excess string) {
	for range 3 {
		var response int
		var used usage
		status, response, used = w.send(op, caller, a)
		limit := usage{allocFixed + allocPerByte*(a.size+len(a.query)), workFixed + workPerByte*a.size}
		limit.allocated += allocPerWorkUnit * used.work
		if op.method == "PUT" && a.query != "" {
			limit.work += workPerByte * budget
		}
		if op.method != "GET" {
			limit.allocated += allocPerByte * response
			limit.work += workPerByte * response
		}
		if a.query != "" {
			limit.allocated += allocPerBudgetByte * budget
		}
		switch {
		case status == http.StatusInternalServerError:
			return status, "internal error"
		case response > max(budget, 1<<20):
			return status, fmt.Sprintf("a client that never reads would hold %d bytes, more than the budget", response)
		case used.within(limit):
			return status, ""
		}
		excess = fmt.Sprintf("used %+v, want at most %+v", used, limit)
	}
	return status, excess
}

// operations returns the method and path pattern of every route and every documented path. DELETE
// operations come last, so that the test data rarely has to be recreated.
func operations(t *testing.T, s *apitest.Server) (all []operation) {
	d, err := apitest.FetchDescription(http.DefaultClient, s.URL)
	if err != nil {
		t.Fatal(err)
	}
	http.DefaultClient.CloseIdleConnections()
	found := map[apitest.Route][]string{}
	for pattern, item := range d.Doc["paths"].(map[string]any) {
		for method, described := range item.(map[string]any) {
			for _, step := range []string{"requestBody", "content", "application/json", "example"} {
				object, _ := described.(map[string]any)
				described = object[step]
			}
			properties, _ := described.(map[string]any)
			if method != "parameters" {
				found[apitest.Route{Method: strings.ToUpper(method), Pattern: pattern}] = slices.Sorted(maps.Keys(properties))
			}
		}
	}
	text, err := s.Metrics()
	if err != nil {
		t.Fatal(err)
	}
	for route := range apitest.Routes(text) {
		if _, documented := found[route]; !documented && !strings.Contains(route.Pattern, "*") {
			found[route] = nil
		}
	}
	// Add the built-in collections and the paths that follow connections. They have their own
	// handlers, but the OpenAPI description covers them only through generic placeholders.
	for _, path := range []string{
		"/users", "/users/{who}", "/groups", "/roles", "/devices", "/events", "/activities", "/notifiers", "/notifications", "/assets",
		"/{collection}/*/{verb}", "/{collection}/{entity}/{verb}/{other}",
	} {
		for _, method := range []string{"GET", "POST", "PUT", "DELETE"} {
			found[apitest.Route{Method: method, Pattern: "/{org}/{app}" + path}] = []string{"counters", "payloads"}
		}
	}
	for route, properties := range found {
		all = append(all, operation{route.Method, route.Pattern, properties})
	}
	order := func(op operation) string {
		return fmt.Sprint(strings.Index("GET POST PUT DELETE", op.method)+10, op.pattern)
	}
	slices.SortFunc(all, func(a, b operation) int { return strings.Compare(order(a), order(b)) })
	return all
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

func gzipped(text string) []byte {
	var b bytes.Buffer
	z := gzip.NewWriter(&b)
	_, _ = io.WriteString(z, text)
	_ = z.Close()
	return b.Bytes()
}

func jsonAttack(name, text string) attack {
	return attack{name: name, headers: "Content-Type: application/json\r\n", body: []byte(text), size: len(text)}
}

// bodyAttacks returns the worst-case request bodies that the test sends to every route. They
// include the parameters that most routes require, so that the server does as much work as possible
// before rejecting a request.
func bodyAttacks(size int) []attack {
	const valid = `"grant_type":"password","organization":"taken","username":"taken","email":"taken@example.test","password":"long enough",`
	zeros := `{` + valid + `"a":[` + fill(size, "0") + `]}`
	compressed := jsonAttack("compressed", zeros)
	compressed.headers, compressed.body = compressed.headers+"Content-Encoding: gzip\r\n", gzipped(zeros)
	// When decompressed, this body exceeds the small size limit of routes that accept only request
	// parameters.
	bomb := attack{name: "compressed form", headers: "Content-Type: application/x-www-form-urlencoded\r\nContent-Encoding: gzip\r\n", size: size}
	bomb.body = gzipped("a=" + strings.Repeat("\xff%", 2*size))
	byQuery := jsonAttack("by query", `{"b":"`+strings.Repeat("-", size)+`"}`)
	byQuery.query = "ql=" + url.QueryEscape("select * where k = 1") + "&limit=1000"
	rejected := jsonAttack("rejected late", `{"owner":"01a2b3c4-5e11-41e7-8000-0242ac110002",`+fill(size, `"m%x":0`)+`}`)
	rejected.query = byQuery.query
	part := "--x\r\nContent-Disposition: form-data; name=\"a\"\r\n\r\nb\r\n"
	form := strings.Repeat(part, size/len(part)) + "--x--"
	line := jsonAttack("import line", `{"kind":"counter","buckets":[`+fill(size, "[]")+`]}`)
	line.query = "part=entities"
	return []attack{
		compressed, bomb, line,
		jsonAttack("deep", `{`+valid+strings.Repeat(`"a":{`, 95)+`"a":[`+fill(size, "{}")+`]`+strings.Repeat("}", 96)),
		jsonAttack("repeated", `{`+valid+fill(size/2, `"uuid":0`)+`,"a":{`+fill(size/2, `"":0`)+`}}`),
		jsonAttack("array", `[`+fill(min(size, 2000)/2, "{}")+`]`),
		{name: "multipart", headers: "Content-Type: multipart/form-data; boundary=x\r\n", body: []byte(form), size: len(form)},
		rejected, byQuery,
	}
}

// propertyAttacks returns bodies that put a long array into each documented property.
func propertyAttacks(op operation, size int) (all []attack) {
	for _, name := range op.properties {
		all = append(all, jsonAttack("long "+name, fmt.Sprintf(`{%q:[%s]}`, name, fill(size, `""`))))
	}
	return all
}

// queryAttacks returns queries that request as much stored data as possible.
func queryAttacks() []attack {
	query := func(name, ql string) attack {
		return attack{name: name, query: "limit=1000&ql=" + url.QueryEscape(ql)}
	}
	return []attack{
		query("repeated columns", "select "+fill(600, "b")),
		query("ordered", "select * order by n"),
	}
}

// victim holds the organization and the access tokens that the test uses for its worst-case
// requests.
type victim struct {
	t       *testing.T
	s       *apitest.Server
	size    int
	n       int               // number of organizations created so far
	org     string            // name of the current organization and of its administrator
	callers map[string]string // access tokens by caller type, except for the superuser
	// The team routes use a second application, in which the user is the admin of one team.
	team, teamUser string

	conn   net.Conn
	reader *bufio.Reader
}

func (w *victim) do(method, path, token, body string) apitest.Response {
	w.t.Helper()
	a, err := w.s.Do(method, path, token, body)
	if err != nil || a.Status != http.StatusOK {
		w.t.Fatalf("%s %s: %v %d %.300s", method, path, err, a.Status, a.Body)
	}
	return a
}

// repair replaces the test organization with a new one if an earlier request has revoked one of its
// tokens or deleted its data.
func (w *victim) repair() {
	intact := w.org != ""
	for _, caller := range []string{"admin", "user"} {
		if intact {
			status, _, _ := w.send(operation{method: "GET", pattern: "/{org}/{app}/items/box/has/items/first"}, caller, attack{})
			intact = status == http.StatusOK
		}
	}
	if intact {
		if status, _, _ := w.send(operation{method: "GET", pattern: "/{org}/{app}/_teams/{team}/invitations"}, "user", attack{}); status == http.StatusOK {
			return
		}
	}
	w.n++
	w.org = fmt.Sprintf("victim%d", w.n)
	app, login := "/"+w.org+"/sandbox", fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"long enough"}`, w.org)
	account := fmt.Sprintf(`"username":%q,"email":"%[1]s@example.test","password":"long enough"`, w.org)
	w.do("POST", "/management/orgs", "", fmt.Sprintf(`{"organization":%q,%s}`, w.org, account))
	admin := w.do("POST", "/management/token", "", login).Fields["access_token"].(string)
	w.do("POST", app+"/users", admin, "{"+account+"}")
	user := w.do("POST", app+"/token", "", login).Fields["access_token"].(string)
	w.callers = map[string]string{"anonymous": "", "user": user, "admin": admin, "superuser": ""}

	tracker := "/" + w.org + "/tracker"
	w.do("POST", "/management/orgs/"+w.org+"/apps", admin, `{"name":"tracker","access":"owner"}`)
	w.do("PUT", "/management/orgs/"+w.org+"/apps/tracker/config", admin, `{"version":1,"access":"owner","teams":{"invitationUrl":"https://example.test/join"}}`)
	w.do("POST", tracker+"/users", admin, "{"+account+"}")
	w.teamUser = w.do("POST", tracker+"/token", "", login).Fields["access_token"].(string)
	w.team = apitest.UUIDOf(w.t, w.do("POST", tracker+"/_teams", w.teamUser, `{"name":"team"}`))

	w.do("POST", app+"/notes/_settings", admin, `{"stamp":{"owner":"${user}"}}`)
	w.do("POST", app+"/notes", user, `[{"name":"box"},{"name":"first"},`+fill(800, `{"k":1}`)+`]`)
	w.do("POST", app+"/notes/box/has/notes/first", user, "")
	w.do("POST", app+"/items", admin, `[{"name":"box"},{"name":"first"}]`)
	w.do("POST", app+"/items/box/has/items/first", admin, "")
	if w.n > 1 {
		// Only the read tests need the large entities created below, and those tests run first,
		// against the first organization.
		return
	}
	for i := range 32 {
		w.do("POST", app+"/items/box/has/items", admin, fmt.Sprintf(`{"n":%d,"b":"%s"}`, i, strings.Repeat("-", w.size)))
	}
}

var placeholder = regexp.MustCompile(`\{[^}]*\}`)

// request returns the raw HTTP request for an attack.
func (w *victim) request(op operation, caller string, a attack) []byte {
	// Write to a different collection than the one that GET requests read, so that its data stays
	// unchanged.
	collection := "notes"
	if op.method == "GET" {
		collection = "items"
	}
	names := map[string]string{
		"{org}": w.org, "{app}": "sandbox", "{user}": w.org, "{who}": w.org, "{collection}": collection, "{entity}": "box",
		"{verb}": "has", "{other}": collection, "{target}": "first",
	}
	token := w.callers[caller]
	if strings.Contains(op.pattern, "/_teams") || strings.Contains(op.pattern, "/_invitations") {
		names["{app}"], names["{team}"], names["{member}"] = "tracker", w.team, "me"
		if caller == "user" {
			token = w.teamUser
		}
	}
	for kind, name := range map[string]string{"users": w.org, "roles": "guest"} {
		if strings.Contains(op.pattern, "/"+kind+"/{entity}") {
			names["{entity}"] = name
		}
	}
	path := placeholder.ReplaceAllStringFunc(op.pattern, func(p string) string {
		if name, ok := names[p]; ok {
			return name
		}
		return "01a2b3c4-5e11-41e7-8000-0242ac110002"
	})
	b := fmt.Appendf(nil, "%s %s?%s HTTP/1.1\r\nHost: x\r\n%s", op.method, path, a.query, a.headers)
	if caller == "superuser" {
		basic := http.Request{Header: http.Header{}}
		basic.SetBasicAuth(apitest.SuperuserName, apitest.SuperuserPassword)
		b = fmt.Appendf(b, "Authorization: %s\r\n", basic.Header.Get("Authorization"))
	} else if token != "" {
		b = fmt.Appendf(b, "Authorization: Bearer %s\r\n", token)
	}
	if a.body != nil {
		b = fmt.Appendf(b, "Content-Length: %d\r\n", len(a.body))
	}
	return append(append(b, "\r\n"...), a.body...)
}

// send sends a request. It returns the status, the response size (unless the response is streamed)
// and the resources used while the request ran.
func (w *victim) send(op operation, caller string, a attack) (status, response int, used usage) {
	request := w.request(op, caller, a)
	if w.conn == nil {
		conn, err := w.s.Dial(w.t.Context(), nil)
		if err != nil {
			w.t.Fatal(err)
		}
		w.conn, w.reader = conn, bufio.NewReader(conn)
	}
	_ = w.conn.SetDeadline(time.Now().Add(2 * time.Minute))
	before := w.usage()
	written := make(chan struct{})
	go func() {
		defer close(written)
		_, _ = w.conn.Write(request) // the server may reject the request without reading it
	}()
	resp, err := http.ReadResponse(w.reader, nil)
	if err == nil {
		_, err = io.Copy(io.Discard, resp.Body)
	}
	used = w.usage().minus(before)
	if err != nil {
		w.t.Fatalf("%s %s as %s, %s: %v", op.method, op.pattern, caller, a.name, err)
	}
	if resp.Close {
		_ = w.conn.Close()
	}
	if <-written; resp.Close {
		w.conn = nil
	}
	return resp.StatusCode, int(max(resp.ContentLength, 0)), used
}

func (w *victim) disconnect() {
	if w.conn != nil {
		_ = w.conn.Close()
	}
}

// allocatedBytes returns the number of bytes that the process has allocated since it started.
func allocatedBytes() int {
	sample := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(sample)
	return int(sample[0].Value.Uint64())
}
