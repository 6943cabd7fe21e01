package extensions_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// postWithKey sends a batch with the given Idempotency-Key header.
func postWithKey(r *apitest.Rest, key, operations string) apitest.Response {
	r.Helper()
	req, err := http.NewRequest(http.MethodPost, r.URL+r.App+"/_batch", strings.NewReader(`{"operations":[`+operations+`]}`))
	if err != nil {
		r.Fatal(err)
	}
	if key != "" {
		req.Header.Set("Idempotency-Key", key)
	}
	if r.Token != "" {
		req.Header.Set("Authorization", "Bearer "+r.Token)
	}
	a, err := r.Send(req)
	if err != nil {
		r.Fatal(err)
	}
	return a
}

// mustRun runs a batch that must succeed and returns the results from the response.
func mustRun(r *apitest.Rest, operations string) string {
	r.Helper()
	a := postWithKey(r, "", operations)
	if a.Status != http.StatusOK {
		r.Fatalf("%s: %d %s", operations, a.Status, a.Body)
	}
	return rawDataOf(r, a)
}

func rawDataOf(r *apitest.Rest, a apitest.Response) string {
	r.Helper()
	var body struct{ Data json.RawMessage }
	if err := json.Unmarshal([]byte(a.Body), &body); err != nil {
		r.Fatalf("%v: %s", err, a.Body)
	}
	return string(body.Data)
}

// wantRejected runs a batch and checks that it fails at the given operation index. A negative index
// means that the error must not identify an operation.
func wantRejected(r *apitest.Rest, operations string, status int, code string, operation int64) apitest.Response {
	r.Helper()
	a := postWithKey(r, "", operations)
	if a.Status != status || a.Code() != code || apitest.Number(a.Fields["operation"]) != operation {
		r.Errorf("%.300s\n%d %.500s\nwant %d %s at %d", operations, a.Status, a.Body, status, code, operation)
	}
	return a
}

// setUpOrder creates a user, a milk item and the user's cart. It returns a client that is
// authenticated as the user.
func setUpOrder(r *apitest.Rest) *apitest.Rest {
	r.Helper()
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	r.OK("POST", "/items", `{"name":"milk","stock":42}`)
	r.OK("POST", "/carts", `{"name":"ana"}`)
	return r.As(r.Login(r.App, "ana", "sunny-day-1"))
}

const order = `{"id": "o", "method": "POST", "path": "/orders", "body": {"total": 12.5}},
  {"method": "PUT", "path": "/items/milk", "add": {"stock": -1}, "if": "stock >= 1"},
  {"method": "PUT", "path": "/users/me", "body": {"lastOrder": "{o}"}, "ifMatch": "%s"},
  {"method": "POST", "path": "/users/me/placed/orders/{o}"},
  {"method": "DELETE", "path": "/carts/ana"}`

func TestOrderIsAtomic(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		ana := setUpOrder(r)
		me, milk, cart := ana.OK("GET", "/users/me", ""), r.OK("GET", "/items/milk", ""), r.OK("GET", "/carts/ana", "")
		a := postWithKey(ana, "", fmt.Sprintf(order, resttest.ETagOf(me)))
		orders := r.OK("GET", "/orders", "")
		if a.Status != 200 || len(orders.Entities()) != 1 {
			t.Fatalf("%d %s\n%s", a.Status, a.Body, orders.Body)
		}
		placed := orders.Entity()["uuid"]
		want := fmt.Sprintf(`[{"result":"created","uuid":"%v","etag":"%s"},{"result":"changed","uuid":"%v","etag":"%s","added":{"stock":41}},`+
			`{"result":"changed","uuid":"%v","etag":"%s"},{"result":"connected","uuid":"%[1]v"},{"result":"deleted","uuid":"%[7]v"}]`,
			placed, resttest.ETagOf(orders), milk.Entity()["uuid"], resttest.ETagOf(r.OK("GET", "/items/milk", "")), me.Entity()["uuid"], resttest.ETagOf(ana.OK("GET", "/users/me", "")), cart.Entity()["uuid"])
		if got := rawDataOf(r, a); got != want {
			t.Errorf("got response\n%s\nwant\n%s", got, want)
		}
		if a.Fields["action"] != "post" || !strings.Contains(a.Body, `"params":{},"uri":"`) || !strings.Contains(a.Body, `"entities":[],"data":[`) || a.Fields["path"] != nil {
			t.Errorf("unexpected response envelope: %s", a.Body)
		}
		if last := ana.OK("GET", "/users/me", "").Entity()["lastOrder"]; last != placed {
			t.Errorf("the last order is %v", last)
		}
		if got := ana.OK("GET", "/users/me/placed", "").Entity()["uuid"]; got != placed {
			t.Errorf("unexpected orders for the user: %v", got)
		}

		r.OK("PUT", "/items/milk", `{"stock":0}`)
		before := r.OK("GET", "/items/milk", "")
		a = wantRejected(ana, fmt.Sprintf(order, resttest.ETagOf(ana.OK("GET", "/users/me", ""))), 412, "precondition_failed", 1)
		if !strings.HasPrefix(a.Body, `{"error":"precondition_failed","operation":1,"timestamp":`) || a.Fields["exception"] != "org.apache.usergrid.persistence.exceptions.PreconditionFailedException" ||
			a.Fields["error_description"] != "item milk: stock >= 1 does not hold" {
			t.Errorf("unexpected error for an out-of-stock item: %s", a.Body)
		}
		if n := len(r.OK("GET", "/orders", "").Entities()); n != 1 || resttest.ETagOf(r.OK("GET", "/items/milk", "")) != resttest.ETagOf(before) {
			t.Errorf("found %d orders after a rejected batch", n)
		}
	})
}

func TestOperationsSeeEarlierWrites(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/items", `{"name":"milk","n":1}`)
	got := mustRun(r, `{"method":"DELETE","path":"/items/milk"},{"method":"POST","path":"/items","id":"new","body":{"name":"Milk","n":5}},
		{"method":"PUT","path":"/items/{new}","add":{"n":0.5,"m":3}},{"method":"GET","path":"/items/milk","if":"n = 5.5 and m = 3"},
		{"method":"PUT","path":"/items/bread","body":{"next":["{new}",{"{new}":"{old}"}]}},{"method":"POST","path":"/items/bread/beside/items/milk"},
		{"method":"DELETE","path":"/items/bread/beside/items/{new}"},{"method":"PUT","path":"/items/eggs","add":{"n":2},"ifNoneMatch":"*"}`)
	var results []string
	for _, m := range regexp.MustCompile(`"result":"(\w+)"`).FindAllStringSubmatch(got, -1) {
		results = append(results, m[1])
	}
	if all := strings.Join(results, " "); all != "deleted created changed checked created connected disconnected created" {
		t.Errorf("unexpected operation results: %s", got)
	}
	if !strings.Contains(got, `"added":{"n":5.5,"m":3}`) {
		t.Errorf("response lacks the expected sums: %s", got)
	}
	id := r.OK("GET", "/items/milk", "").Entity()["uuid"]
	if next := r.OK("GET", "/items/bread", "").Body; !strings.Contains(next, fmt.Sprintf(`"next":["%v",{"{new}":"{old}"}]`, id)) {
		t.Errorf("the reference became %s", next)
	}
	wantRejected(r, `{"method":"POST","path":"/items","body":{"name":"x"}},{"method":"POST","path":"/items","body":{"name":"X"}}`, 400, "duplicate_unique_property_exists", 1)
	r.Fails("GET", "/items/x", "", 404, "entity_not_found")
}

// TestConcurrentDecrementsDoNotOversell verifies that when many clients concurrently order an item
// until it sells out, the number of successful orders equals the initial stock.
func TestConcurrentDecrementsDoNotOversell(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		r.OK("POST", "/items", `{"name":"milk","stock":20}`)
		var taken, none atomic.Int64
		var clients sync.WaitGroup
		for c := range 8 {
			clients.Go(func() {
				for i := 0; ; i++ {
					a := postWithKey(r, fmt.Sprint(c, "-", i), `{"method":"PUT","path":"/items/milk","add":{"stock":-1},"if":"stock >= 1"}`)
					switch a.Status {
					case 200:
						taken.Add(1)
					case 503:
						i-- // The batch may have been applied, so retry with the same idempotency key.
					case 412:
						none.Add(1)
						return
					default:
						t.Errorf("%d %s", a.Status, a.Body)
						return
					}
				}
			})
		}
		clients.Wait()
		if left := apitest.Number(r.OK("GET", "/items/milk", "").Entity()["stock"]); taken.Load() != 20 || none.Load() != 8 || left != 0 {
			t.Errorf("got %d successful decrements, %d rejections and stock %d; want 20, 8 and 0", taken.Load(), none.Load(), left)
		}
	})
}

// TestRetryReplaysResponse verifies that a retried batch receives the original response from any
// node, even if the entities have since changed.
func TestRetryReplaysResponse(t *testing.T) {
	apitest.RunOnNodeAndCluster(t, func(t *testing.T, r *apitest.Rest) {
		r.OK("POST", "/items", `{"name":"milk","stock":1}`)
		const take = `{"method":"PUT","path":"/items/milk","add":{"stock":-1},"if":"stock >= 1"},{"id":"o","method":"POST","path":"/orders","body":{"of":"milk"}}`
		first, second := postWithKey(r, "a", take), postWithKey(r, "b", take)
		if first.Status != 200 || second.Status != 412 {
			t.Fatalf("%d %s\n%d %s", first.Status, first.Body, second.Status, second.Body)
		}
		r.OK("PUT", "/items/milk", `{"stock":100}`)
		for range 3 {
			for key, want := range map[string]apitest.Response{"a": first, "b": second} {
				again := postWithKey(r, key, take)
				if again.Status != want.Status || timingFields.ReplaceAllString(again.Body, "") != timingFields.ReplaceAllString(want.Body, "") {
					t.Errorf("again: %d %s\nfirst: %d %s", again.Status, again.Body, want.Status, want.Body)
				}
			}
		}
		if a := postWithKey(r, "a", `{"method":"DELETE","path":"/items/milk"}`); a.Code() != "idempotency_key_reused" {
			t.Errorf("different batch with the same key: got %d %s, want idempotency_key_reused", a.Status, a.Body)
		}
		if stock, orders := apitest.Number(r.OK("GET", "/items/milk", "").Entity()["stock"]), len(r.OK("GET", "/orders", "").Entities()); stock != 100 || orders != 1 {
			t.Errorf("the stock is %d, and there are %d orders", stock, orders)
		}
	})
}

// TestInvalidOperationsAreRejected verifies that the error identifies the invalid operation by
// index and that the batch has no effect.
func TestInvalidOperationsAreRejected(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/items", `{"name":"milk","text":"a","n":1}`)
	r.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	const illegal, deleted, mapping, conversion = "illegal_argument", "service_resource_not_found", "json_mapping", "property_type_conversion"
	for operation, want := range map[string]struct {
		status int
		code   string
	}{
		`7`:                                 {400, illegal},
		`{}`:                                {400, illegal},
		`{"method":"POST","path":"/items"}`: {400, "json_parse"},
		`{"method":"POST","path":"/items","body":[{"a":1}]}`:                                                                {400, mapping},
		`{"method":"POST","path":"/items","body":{}}`:                                                                       {400, illegal},
		`{"method":"PATCH","path":"/items/milk","body":{"a":1}}`:                                                            {400, illegal},
		`{"method":"PUT","path":"/items/milk"}`:                                                                             {400, "json_parse"},
		`{"method":"PUT","path":"items/milk","body":{"a":1}}`:                                                               {400, illegal},
		`{"method":"PUT","path":"/items","body":{"a":1}}`:                                                                   {400, illegal},
		`{"method":"PUT","path":"/items/milk?ql=x","body":{"a":1}}`:                                                         {400, illegal},
		`{"method":"PUT","path":"/items/all","body":{"a":1}}`:                                                               {400, illegal},
		`{"method":"PUT","path":"/items/x;ql=a","body":{"a":1}}`:                                                            {400, illegal},
		`{"method":"PUT","path":"/items/_settings","body":{"a":1}}`:                                                         {400, illegal},
		`{"method":"PUT","path":"/items/{o}","body":{"a":1}}`:                                                               {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"iff":"a = 1"}`:                                                {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"if":"owner = ${user}"}`:                                       {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"if":"${groups} = 'x'"}`:                                       {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"if":"a ="}`:                                                   {400, "query_parse"},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"if":7}`:                                                       {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"if":"` + strings.Repeat("a", 1025) + `"}`:                     {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"ifMatch":[]}`:                                                 {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"ifMatch":"x"}`:                                                {412, "precondition_failed"},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"ifNoneMatch":"x"}`:                                            {400, illegal},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"ifNoneMatch":"*"}`:                                            {412, "precondition_failed"},
		`{"method":"PUT","path":"/items/milk","body":{"a":1},"ifNoneMatch":"*","ifMatch":"*"}`:                              {400, illegal},
		`{"method":"PUT","path":"/items/none","body":{"a":1},"ifMatch":"*"}`:                                                {404, deleted},
		`{"method":"PUT","path":"/items/none","body":{"a":1},"if":"not a = 1"}`:                                             {404, deleted},
		`{"method":"GET","path":"/items/none"}`:                                                                             {404, "entity_not_found"},
		`{"method":"GET","path":"/items/milk","body":{}}`:                                                                   {400, illegal},
		`{"method":"GET","path":"/items"}`:                                                                                  {400, illegal},
		`{"method":"DELETE","path":"/items/none"}`:                                                                          {404, deleted},
		`{"method":"DELETE","path":"/items"}`:                                                                               {400, illegal},
		`{"method":"PUT","path":"/items/milk","add":{"text":1}}`:                                                            {400, conversion},
		`{"method":"PUT","path":"/items/milk","add":{"n":"1"}}`:                                                             {400, conversion},
		`{"method":"PUT","path":"/items/milk","add":{"n":1,"N":1}}`:                                                         {400, illegal},
		`{"method":"PUT","path":"/items/milk","add":{"n":1},"body":{"N":1}}`:                                                {400, illegal},
		`{"method":"PUT","path":"/items/milk","add":{"created":1}}`:                                                         {400, illegal},
		`{"method":"PUT","path":"/items/milk","add":{"name":1}}`:                                                            {400, illegal},
		`{"method":"PUT","path":"/users/ana","add":{"activated":1}}`:                                                        {400, illegal},
		`{"method":"POST","path":"/users","body":{"username":"bo"}}`:                                                        {400, illegal},
		`{"method":"PUT","path":"/users/bo","body":{"username":"bo"}}`:                                                      {404, deleted},
		`{"method":"DELETE","path":"/users/ana"}`:                                                                           {400, illegal},
		`{"method":"PUT","path":"/users/ana/password","body":{"a":1}}`:                                                      {400, illegal},
		`{"method":"PUT","path":"/groups/a","body":{"path":"a"}}`:                                                           {400, illegal},
		`{"method":"POST","path":"/events","body":{"timestamp":0}}`:                                                         {400, illegal},
		`{"method":"POST","path":"/users/ana/following/users/ana"}`:                                                         {400, illegal},
		`{"method":"POST","path":"/users/ana/roles/items/milk"}`:                                                            {400, illegal},
		`{"method":"POST","path":"/items/milk/connecting/items/milk"}`:                                                      {400, illegal},
		`{"method":"POST","path":"/items/milk/likes/roles/admin"}`:                                                          {400, illegal},
		`{"method":"POST","path":"/items/milk/likes/items/none"}`:                                                           {404, deleted},
		`{"method":"POST","path":"/items/milk/likes/items/milk","ifMatch":"*"}`:                                             {400, illegal},
		`{"method":"POST","path":"/token","body":{"a":1}}`:                                                                  {400, illegal},
		`{"id":"Ö","method":"POST","path":"/items","body":{"a":1}}`:                                                         {400, illegal},
		`{"id":"x","method":"PUT","path":"/items/milk","body":{"a":1}}`:                                                     {400, illegal},
		`{"method":"POST","path":"/items","body":{"a":1}},{"method":"PUT","method":"PUT","path":"/items/a","body":{"a":1}}`: {400, illegal},
	} {
		at := int64(1)
		if strings.Contains(operation, "},{") {
			at = 2
		}
		a := wantRejected(r, `{"method":"POST","path":"/items","body":{"left":true}},`+operation, want.status, want.code, at)
		if a.Fields["error_description"] == nil {
			t.Errorf("%s: %s", operation, a.Body)
		}
	}
	wantRejected(r, `{"id":"x","method":"POST","path":"/items","body":{"a":1}},{"id":"x","method":"POST","path":"/items","body":{"a":1}}`, 400, illegal, 1)
	if n := len(r.OK("GET", "/items", "").Entities()); n != 1 {
		t.Errorf("got %d items, want 1", n)
	}
	for body, code := range map[string]string{"": "json_parse", `{`: "json_parse", `[]`: illegal, `{}`: illegal, `{"operations":{}}`: illegal, `{"operations":[]}`: illegal, `{"operations":[{}],"more":1}`: illegal} {
		r.Fails("POST", "/_batch", body, 400, code)
	}
	r.Fails("GET", "/_batch", "", 405, "not_allowed")
	r.OK("POST", "/_batches", `{"name":"a collection"}`)
	r.OK("GET", "/_batches", "")
}

// TestBatchLimits tests batches that are just within and just beyond each limit.
func TestBatchLimits(t *testing.T) {
	r := apitest.NewRest(t)
	many := func(n int) string {
		return strings.TrimSuffix(strings.Repeat(`{"method":"POST","path":"/items","body":{"a":1}},`, n), ",")
	}
	if got := strings.Count(mustRun(r, many(500)), `"created"`); got != 500 {
		t.Errorf("%d were created", got)
	}
	wantRejected(r, many(501), 400, "illegal_argument", -1)
	large := func(n int) string {
		const around = `{"operations":[{"method":"POST","path":"/items","body":{"a":1}}]}`
		return strings.Repeat(" ", n-len(around)) + around
	}
	r.OK("POST", "/_batch", large(4<<20))
	r.Fails("POST", "/_batch", large(4<<20+1), 413, "request_too_large")
}

// TestBatchPermissions verifies that an operation in a batch requires the same permissions as a
// standalone request, and that a single unauthorized operation causes the whole batch to be
// rejected.
func TestBatchPermissions(t *testing.T) {
	if testing.Short() {
		t.Skip("compares batches with single requests for each permission and operation")
	}
	guest, admin := apitest.NewPrivateApp(t)
	admin.OK("POST", "/users", `{"username":"ana","password":"sunny-day-1"}`)
	ana := admin.As(guest.Login("/acme/shop", "ana", "sunny-day-1"))
	for _, role := range []string{"guest", "default"} {
		admin.Request("DELETE", "/roles/"+role+"/permissions?permission=get,put,post,delete:/**", "")
	}
	operations := []struct{ method, path, body string }{
		{"POST", "/notes", `{"a":1}`}, {"PUT", "/notes/one", `{"a":1}`}, {"PUT", "/notes/new", `{"a":1}`}, {"DELETE", "/notes/one", ""}, {"GET", "/notes/one", ""}, {"GET", "/notes/none", ""},
		{"POST", "/notes/one/likes/notes/two", ""}, {"DELETE", "/notes/one/likes/notes/two", ""}, {"GET", "/users/me", ""}, {"PUT", "/users/me", `{"a":1}`},
		{"POST", "/users/me/likes/notes/one", ""}, {"POST", "/users/ana/likes/notes/none", ""},
	}
	for _, permission := range []string{
		"", "get:/notes/*", "put:/notes/*", "put:/notes/one", "get,put:/notes/**", "post:/notes", "post,delete:/notes/**", "get,post,delete:/notes/**", "delete:/notes/one",
		"post:/users/${user}/likes/**", "get,post:/**", "put:/users/${user}", "get,put,post,delete:/**",
	} {
		if permission != "" {
			admin.OK("POST", "/users/ana/permissions", fmt.Sprintf(`{"permission":%q}`, permission))
		}
		for _, op := range operations {
			reset := func() {
				admin.OK("PUT", "/notes/one", `{"a":0}`)
				admin.OK("PUT", "/notes/two", `{"a":0}`)
				admin.Request("DELETE", "/notes/new", "")
			}
			reset()
			standalone := ana.Request(op.method, op.path, op.body)
			reset()
			text := fmt.Sprintf(`{"method":%q,"path":%q`, op.method, op.path)
			if op.body != "" {
				text += `,"body":` + op.body
			}
			batch := postWithKey(ana, "", text+"}")
			if standalone.Status != batch.Status || standalone.Code() != batch.Code() {
				t.Errorf("with permission %q, %s %s returned\n%d %.300s as a standalone request and\n%d %.300s in a batch", permission, op.method, op.path, standalone.Status, standalone.Body, batch.Status, batch.Body)
			}
		}
		if permission != "" {
			admin.OK("DELETE", "/users/ana/permissions?permission="+permission, "")
		}
	}
	admin.OK("POST", "/users/ana/permissions", `{"permission":"post:/notes"}`)
	before := len(admin.OK("GET", "/notes", "").Entities())
	wantRejected(ana, `{"method":"POST","path":"/notes","body":{"a":1}},{"method":"POST","path":"/secrets","body":{"a":1}}`, 401, "unauthorized", 1)
	if n := len(admin.OK("GET", "/notes", "").Entities()); n != before {
		t.Errorf("rejected batch created %d notes", n-before)
	}
}

// TestConditionsDoNotLeakHiddenEntities verifies that row-level rules apply to each operation, and
// that the result of a condition is not revealed to a caller who cannot read the entity.
func TestConditionsDoNotLeakHiddenEntities(t *testing.T) {
	guest, admin := apitest.NewPrivateApp(t)
	user := func(name string) *apitest.Rest {
		admin.OK("POST", "/users", fmt.Sprintf(`{"username":%q,"password":"sunny-day-1"}`, name))
		return admin.As(guest.Login("/acme/shop", name, "sunny-day-1"))
	}
	ana, bob := user("ana"), user("bob")
	admin.OK("POST", "/notes", `{"name":"first"}`)
	admin.OK("PUT", "/notes/_settings", `{"rules":{"read":"owner = ${user} or shared = true","update":"owner = ${user}","delete":"owner = ${user}"},"stamp":{"owner":"${user}"}}`)
	mustRun(ana, `{"method":"PUT","path":"/notes/hers","body":{"n":1}},{"method":"PUT","path":"/notes/shared","body":{"n":1,"shared":true}}`)
	etag := resttest.ETagOf(ana.OK("GET", "/notes/hers", ""))
	for _, condition := range []string{`"if":"n = 1"`, `"if":"n = 2"`, `"ifMatch":"` + etag + `"`, `"ifMatch":"1.1"`, `"ifMatch":"*"`} {
		for _, method := range []string{"GET", "PUT", "DELETE"} {
			body, missing := "", "service_resource_not_found"
			switch method {
			case "GET":
				missing = "entity_not_found"
			case "PUT":
				body = `,"body":{"n":3}`
			}
			for _, note := range []string{"hers", "none"} {
				wantRejected(bob, fmt.Sprintf(`{"method":%q,"path":"/notes/%s",%s%s}`, method, note, condition, body), 404, missing, 0)
			}
		}
	}
	wantRejected(bob, `{"method":"PUT","path":"/notes/shared","add":{"n":1}}`, 401, "unauthorized", 0)
	mustRun(bob, `{"method":"GET","path":"/notes/shared","if":"n = 1"},{"method":"PUT","path":"/notes/his","add":{"n":1}}`)
	mustRun(ana, `{"method":"PUT","path":"/notes/hers","add":{"n":1},"ifMatch":["1.1","`+etag+`"]}`)
}

// TestBatchReadVolumeIsLimited verifies that a batch that repeatedly reads a large entity is
// rejected, because concurrent writes must wait for the batch.
func TestBatchReadVolumeIsLimited(t *testing.T) {
	r := apitest.NewRest(t)
	r.OK("POST", "/items", `{"name":"large","n":1,"text":"`+strings.Repeat("x", 1_000_000)+`"}`)
	const both = `{"method":"GET","path":"/items/large","if":"n = 1 and not m = 1"}`
	mustRun(r, both+strings.Repeat(","+both, 9))
	for _, operation := range []string{both, `{"method":"GET","path":"/items/large"}`, `{"method":"POST","path":"/items/large/likes/items/large"}`} {
		a := wantRejected(r, operation+strings.Repeat(","+operation, 499), 413, "request_too_large", -1)
		if a.Fields["operation"] != nil || !strings.Contains(a.Body, "reads more than 67108864 bytes") {
			t.Errorf("unexpected response: %s", a.Body)
		}
	}
}
