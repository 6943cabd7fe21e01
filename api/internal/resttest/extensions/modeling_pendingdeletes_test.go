package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

func TestDeletionKeepsItsDeleteAction(t *testing.T) {
	const issues = 2000 // A cascade needs several steps for this number.
	config := func(onDelete string) string {
		return `{"version":1,"access":"owner","collections":{"projects":{},"issues":{"references":{"project":{"collection":"projects","onDelete":"` + onDelete + `"}}}}}`
	}
	r := apitest.NewRest(t)
	file := resttest.NewModeledApp(r, "source", config("cascade")).Request("GET", "/export?format=ndjson", "").Body
	for name, change := range map[string]struct{ method, path, body string }{
		"settings": {"PUT", "/acme/settings/issues/_settings", `{"references":{"project":{"collection":"projects","onDelete":"cascade"}}}`},
		"config":   {"PUT", "/management/orgs/acme/apps/config/config?allowDestructive=true", config("cascade")},
		"import":   {"POST", "/management/orgs/acme/apps/import/import?part=entities&replace=true", file},
	} {
		app := resttest.NewModeledApp(r, name, config("clear"))
		project := resttest.UUIDOf(app.Rest, "POST", "/projects", `{"title":"p"}`)
		issue := `{"project":"` + project + `"}`
		for range issues / 1000 {
			app.OK("POST", "/issues", "["+strings.Repeat(issue+",", 999)+issue+"]")
		}
		app.OK("DELETE", "/projects/"+project, "")
		waittest.Until(t, "the delete action has changed", func() bool {
			a, err := r.Do(change.method, change.path, r.Admin, change.body)
			if err != nil || a.Status != 200 && a.Status != 409 {
				t.Fatalf("%s: %v %s", name, err, a.Body)
			}
			return strings.Contains(app.OK("GET", "/issues/_settings", "").Body, "cascade")
		})
		waittest.Until(t, "no issue has a project", func() bool { return len(app.Query("/issues", "project is not null").Entities()) == 0 })
		if body := app.Query("/issues", "select count(*)").Body; !strings.Contains(body, fmt.Sprintf(`{"count":%d}`, issues)) {
			t.Errorf("%s: got %s, want %d issues", name, body, issues)
		}
	}
}
