package routes_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

// numberedList formats the numbers below n and joins the results with commas.
func numberedList(n int, format string) string {
	list := make([]string, n)
	for i := range list {
		list[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(list, ",")
}

func TestRepeatedValuesAreBounded(t *testing.T) {
	t.Parallel()
	s := apitest.Start(t)
	r := (&apitest.Rest{T: t, Server: s}).As(s.Admin)
	manage := func(method, path, body string, status int, want string) {
		t.Helper()
		a, err := s.Do(method, "/management/orgs/acme/apps/sandbox"+path, s.Admin, body)
		if err != nil || a.Status != status || !strings.Contains(a.Body, want) {
			t.Errorf("%s %s: got %d %.300s (%v), want %d with %q", method, path, a.Status, a.Body, err, status, want)
		}
	}
	long := strings.Repeat("x", 1000) + "s"

	// The access report repeats a name for each permission.
	group := apitest.UUIDOf(t, r.OK("POST", "/groups", `{"path":"`+long+`"}`))
	r.OK("POST", "/groups/"+group+"/permissions", `{"permission":"get:/a"}`)
	manage("GET", "/access", "", http.StatusOK, `"`+long[:256]+`…"`)

	// Each requested permission stands for all of its stored spellings.
	var spellings []string
	for i := range 100 {
		spellings = append(spellings, `"get`+strings.Repeat(" ", 900+i)+`:/a"`)
	}
	role := `{"kind":"entity","collection":"roles","uuid":"9d3a0000-0000-11e7-b24e-699740088e05","data":{"name":"padded"},"permissions":[`
	manage("POST", "/import?part=entities", role+strings.Join(spellings, ",")+"]}\n", http.StatusOK, "")
	if a := r.OK("DELETE", "/roles/padded/permissions", `{"permissions":[`+strings.Repeat(`"get:/a",`, 999)+`"get:/a"]}`); strings.Contains(a.Body, " :/a") {
		t.Errorf("a spelling remains: %.200s", a.Body)
	}

	// The path of each change repeats the collection's name.
	r.OK("PUT", "", `{"metadata":{"collections":{`+numberedList(48, `"c%d`+long[760:]+`":{}`)+`}}}`)
	collections := numberedList(48, `"c%d`+long[760:]+`":{"defaults":{`+numberedList(400, `"p%d":1`)+`}}`)
	manage("PUT", "/config?dryRun=true", `{"version":1,"access":"open","collections":{`+collections+`}}`, http.StatusBadRequest, "paths of the changes exceed")
}

// TestQueueDoesNotRetainNotifiers uses notifiers that together exceed the memory for responses.
func TestQueueDoesNotRetainNotifiers(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.MemoryBytes = 2 << 20 }})
	r := (&apitest.Rest{T: t, Server: s}).As(s.Admin)
	const notifiers = 24
	for i := range notifiers {
		r.OK("POST", "/notifiers", fmt.Sprintf(`{"name":"n%d","provider":"noop","large":%q}`, i, strings.Repeat("-", 60<<10)))
	}
	id := apitest.UUIDOf(t, r.OK("POST", "/devices/*/notifications", `{"deliver":4000000000,"payloads":{`+numberedList(notifiers, `"n%d":"x"`)+`}}`))
	r.OK("GET", "/notifications/"+id+"/queue", "")
}
