package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestGuestReadGrantsOnlyReading(t *testing.T) {
	const rules = `"rules":{"read":"published = true","update":"true","delete":"true"}`
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "guestread", accessConfig(`"posts":{`+rules+`},"notes":{`+rules+`}`))
	guest := app.As("")
	post := "/posts/" + resttest.UUIDOf(app.Rest, "POST", "/posts", `{"name":"public","published":true}`)
	app.OK("POST", "/posts", `{"name":"draft"}`)
	roles := app.OK("GET", "/roles/guest/permissions", "").Fields["data"]
	denial := func(path string) any {
		return guest.Fails("GET", path, "", 401, "unauthorized").Fields["error_description"]
	}
	for _, path := range []string{"/posts", post, "/posts/_changes", "/nothings"} {
		if got := denial(path); got != denial("/others") || !strings.Contains(got.(string), "guestRead") {
			t.Errorf("%s: got %q, want the same hint for every collection", path, got)
		}
	}

	public := accessConfig(`"posts":{"guestRead":true,` + rules + `},"notes":{` + rules + `}`)
	wantContains(t, app.Manage("PUT", "/config", public, 409), "access widens on 1 of 2", true)
	app.Fails("PUT", "/posts/_settings?strict=true", `{"guestRead":true}`, 409, "confirmation_required")
	app.Manage("PUT", "/config?allowWidening=true", public, 200)
	app.OK("PUT", "/posts/_settings", `{"readOnly":["score"]}`)
	wantContains(t, app.OK("GET", "/posts/_settings", ""), `"guestRead":true`, true)
	wantReadable(app.Rest, guest, "posts", "public")
	guest.Fails("PUT", post, `{"n":1}`, 401, "unauthorized")
	guest.Fails("DELETE", post, "", 401, "unauthorized")
	guest.Fails("POST", "/posts", `{}`, 401, "unauthorized")
	denial("/notes")
	keyWith(app, true, "get:/notes/**").Fails("GET", "/posts", "", 401, "unauthorized")
	app.SignUp("ana").OK("GET", post, "")
	if got := app.OK("GET", "/roles/guest/permissions", "").Fields["data"]; len(got.([]any)) != len(roles.([]any)) {
		t.Errorf("the role guest has %v, want %v", got, roles)
	}

	app.OK("PUT", "/posts/_settings", `{"guestRead":null}`)
	denial("/posts")
	app.OK("PUT", "/notes/_settings", `{"guestRead":true}`)
	guest.OK("GET", "/notes", "")
	app.Manage("PUT", "/config", accessConfig(`"notes":{`+rules+`}`), 200)
	denial("/notes")
	app.OK("PUT", "/notes/_settings", `{"guestRead":true}`)
	app.Manage("DELETE", "/collections/notes?confirm=notes", "", 200)
	denial("/notes")
	wantRuleRejects(app.Rest, "PUT", "/users/_settings", `{"guestRead":true}`, "guestRead")
}

func TestGuestReadWithoutReadRuleIsRejected(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "unread", "")
	wantContains(t, app.Manage("PUT", "/config", accessConfig(`"posts":{"guestRead":true}`), 400), "needs a read rule", true)
}

func TestGuestReadSurvivesExport(t *testing.T) {
	w := resttest.NewTransferEnv(t)
	w.NewApp("source")
	w.NewApp("copy")
	w.Must("PUT", "/acme/source/posts/_settings", w.Admin, `{"guestRead":true}`)
	w.Must("POST", "/acme/source/posts", w.Admin, `{"name":"first"}`)
	if totals := w.Load("copy", w.Admin, w.Export("source", w.Admin, ""), ""); totals.Failed > 0 {
		t.Fatal(totals)
	}
	if got := apitest.Names(w.Must("GET", "/acme/copy/posts", "", "")); got != "first" {
		t.Errorf("a guest read %q, want first", got)
	}
}

func TestAddingGuestPermissionCannotEndSignUpSilently(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewSharedRest(t), "signup", "")
	config := func(permissions string) string {
		return `{"version":1,"access":"owner","roles":{"guest":[` + permissions + `]}}`
	}
	wantContains(t, app.Manage("PUT", "/config", config(`"get:/posts/**"`), 409), "can no longer sign up", true)
	app.SignUp("ana")
	app.Manage("PUT", "/config?dryRun=true", config(`"post:/devices"`), 200)
	app.Manage("PUT", "/config", config(`"get:/posts/**","post:/users"`), 200)
	app.Manage("PUT", "/config?allowDestructive=true", config(`"get:/notes/**"`), 200)
	app.As("").Fails("POST", "/users", `{"username":"bo","password":"s3same-pw"}`, 401, "unauthorized")
}
