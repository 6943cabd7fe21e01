package extensions_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestSchemaIsEnforcedOnAllWritePaths declares a schema for a collection with existing entities,
// and then attempts to write entities that violate the schema.
func TestSchemaIsEnforcedOnAllWritePaths(t *testing.T) {
	r := apitest.NewRest(t)
	r.Token = r.Admin
	r.OK("POST", "/items", `[{"name":"old","price":"dear"},{"name":"milk","price":2}]`)
	a := r.OK("PUT", "/items/_settings", `{"schema":{"type":"object","required":["price"],"properties":{"price":{"type":"number","minimum":0}}}}`)
	invalid, _ := a.Fields["unfit"].(map[string]any)
	if fmt.Sprintf("%v %v", invalid["count"], invalid["compared"]) != "1 2" || !strings.Contains(fmt.Sprint(invalid["first"]), "price: ") {
		t.Errorf("unexpected report of entities that violate the schema: %v", a.Fields["unfit"])
	}

	wantRejected := func(method, path, body string) {
		t.Helper()
		if a := r.Fails(method, path, body, 400, "illegal_argument"); !strings.Contains(a.Body, "price: ") {
			t.Errorf("%s %s %s does not name the property: %s", method, path, body, a.Body)
		}
	}
	wantRejected("POST", "/items", `{"name":"tea","price":-1}`)
	// No entity named "tea" exists, so this PUT would create an invalid one.
	wantRejected("PUT", "/items/tea", `{"price":-1}`)
	wantRejected("PUT", "/items/milk", `{"price":"much"}`)
	// The patch is valid, but the rest of the existing entity violates the schema.
	wantRejected("PUT", "/items/old", `{"color":"red"}`)
	wantRejected("PUT", "/items?ql=name='milk'", `{"price":-1}`)
	wantRejected("POST", "/_batch", `{"operations":[{"method":"PUT","path":"/items/milk","add":{"price":-1}},{"method":"PUT","path":"/items/milk","add":{"price":-2}}]}`)
	wantRejected("POST", "/_batch", `{"operations":[{"method":"POST","path":"/items","body":{"price":-1}}]}`)
	r.OK("POST", "/users", `{"username":"ann"}`)
	wantRejected("POST", "/users/ann/likes/items", `{"name":"tea","price":-1}`)
	if a := r.OK("POST", "/items", `[{"name":"a","price":1},{"name":"b","price":-1},{"name":"c","price":3}]`); apitest.Names(a) != "a c" || !strings.Contains(a.Body, "price: ") {
		t.Errorf("array with one invalid entity: got %s, want a, c and an error", a.Body)
	}

	lines := `{"kind":"entity","collection":"items","uuid":"01000000-0000-7000-8000-000000000001","created":1,"modified":9,"data":{"name":"in","price":1}}
{"kind":"entity","collection":"items","uuid":"01000000-0000-7000-8000-000000000002","created":1,"modified":9,"data":{"name":"out","price":-1}}
`
	imported, err := r.Do("POST", "/management/orgs/acme/apps/sandbox/import?part=entities", r.Admin, lines)
	if sum, _ := imported.Fields["data"].(map[string]any); err != nil || fmt.Sprintf("%v %v", sum["imported"], sum["failed"]) != "1 1" || !strings.Contains(imported.Body, "price: ") {
		t.Errorf("an import: %v %s", err, imported.Body)
	}

	r.OK("PUT", "/items/milk", `{"price":3.5}`)
	r.OK("PUT", "/items/tea", `{"price":4}`)
	r.OK("POST", "/_batch", `{"operations":[{"method":"POST","path":"/items","body":{"name":"jam","price":1}},{"method":"PUT","path":"/items/jam","add":{"price":1}},{"method":"PUT","path":"/items/jam","add":{"price":1}}]}`)
	if a := r.OK("GET", "/items/jam", ""); fmt.Sprint(a.Entity()["price"]) != "3" {
		t.Errorf("entity after the batch = %s, want price 3", a.Body)
	}

	// Concurrent updates of one entity must not be lost. If the entity changes during schema
	// validation, the server retries the write.
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			for range 3 {
				a, err := r.Do("POST", r.App+"/_batch", r.Token, `{"operations":[{"method":"PUT","path":"/items/jam","add":{"price":1}}]}`)
				if err != nil || a.Status != 200 {
					t.Errorf("add to jam: %v, %d %s", err, a.Status, a.Body)
				}
			}
		})
	}
	all.Wait()
	if a := r.OK("GET", "/items/jam", ""); fmt.Sprint(a.Entity()["price"]) != "27" {
		t.Errorf("jam after 24 additions: %s", a.Body)
	}

	r.Fails("PUT", "/items/_settings", `{"schema":{"$ref":"http://127.0.0.1:1/schema"}}`, 400, "illegal_argument")
	r.Fails("PUT", "/roles/_settings", `{"schema":{"type":"object"}}`, 400, "illegal_argument")
	r.OK("PUT", "/items/_settings", `{"schema":null}`)
	r.OK("PUT", "/items/old", `{"color":"red"}`)
}

// TestContendedWritesWithSchema updates one entity concurrently through three nodes, in a
// collection that has a schema. Some requests increment a shared number, and the others each set a
// different property. The last request waits for about 100 consecutive proposals, so the test does
// not share the process with tests that compile or run JavaScript.
func TestContendedWritesWithSchema(t *testing.T) {
	if testing.Short() {
		t.Skip("updates one entity from 48 clients on three nodes")
	}
	const clients, writes = 48, 2
	s, err := apitest.StartCluster(t).NewOrganization()
	if err != nil {
		t.Fatal(err)
	}
	r := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	r.OK("PUT", "/items/_settings", `{"schema":{"type":"object"}}`)
	r.OK("POST", "/items", `{"name":"jam","n":0}`)
	var all sync.WaitGroup
	for client := range clients {
		all.Go(func() {
			for i := range writes {
				method, path, body := "POST", "/_batch", `{"operations":[{"method":"PUT","path":"/items/jam","add":{"n":1}}]}`
				if client%2 == 1 {
					method, path, body = "PUT", "/items/jam", fmt.Sprintf(`{"p%d":%d}`, client, i)
				}
				if a, err := r.Do(method, r.App+path, r.Token, body); err != nil || a.Status != 200 {
					t.Errorf("%s %s: %v, %d %s", method, path, err, a.Status, a.Body)
				}
			}
		})
	}
	all.Wait()
	if a := r.OK("GET", "/items/jam", ""); apitest.Number(a.Entity()["n"]) != clients/2*writes {
		t.Errorf("additions were lost: %s", a.Body)
	}
}

// TestDependentWritesWithSchema sends batches that have more dependent operations than a command
// has attempts.
func TestDependentWritesWithSchema(t *testing.T) {
	r := apitest.NewRest(t)
	r.Token = r.Admin
	r.OK("PUT", "/items/_settings", `{"schema":{"properties":{"n":{"maximum":500}}}}`)
	increments := strings.Repeat(`{"method":"PUT","path":"/items/jam","add":{"n":1}},`, 300)
	r.OK("POST", "/_batch", `{"operations":[`+increments+`{"method":"POST","path":"/logs","body":{"n":1}}]}`)

	// Only intermediate versions violate the schema, and the last operation needs no validation.
	a := r.Fails("POST", "/_batch", `{"operations":[`+increments+`{"method":"DELETE","path":"/items/jam"}]}`, 400, "illegal_argument")
	if got := apitest.Number(a.Fields["operation"]); got != 200 {
		t.Errorf("rejected operation: got %d, want 200", got)
	}
	r.WantProps(r.OK("GET", "/items/jam", "").Entity(), `{"n":300,"name":"jam"}`)

	var chain strings.Builder
	for i := range 240 {
		fmt.Fprintf(&chain, `{"method":"PUT","path":"/items/i%d","body":{"n":1}},{"method":"PUT","path":"/items/i%[1]d","ifMatch":"*","add":{"n":1}},`, i)
	}
	r.OK("POST", "/_batch", `{"operations":[`+strings.TrimSuffix(chain.String(), ",")+`]}`)
	if n := len(r.OK("GET", "/logs", "").Entities()); n != 1 {
		t.Errorf("got %d log entities, want 1", n)
	}
}

func TestPermissionsAreLimitedBySize(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.Token = r.Admin
	r.OK("POST", "/users", `{"username":"ann"}`)
	for i := 0; ; i++ {
		a := r.Request("POST", "/users/ann/permissions", fmt.Sprintf(`{"permission":"get:/c%d/%s"}`, i, strings.Repeat("*?", 500)))
		if a.Status == 400 && i > 10 {
			break
		}
		if a.Status != 200 || i == 20 {
			t.Fatalf("permission %d: %d %.200s", i, a.Status, a.Body)
		}
	}
}
