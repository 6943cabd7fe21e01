package extensions_test

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestSettingsRoundTrip verifies that an export includes an application's properties, rate limits
// and identity providers. Secrets are included only if password hashes are also exported. An import
// does not change the settings of an application that already has data.
func TestSettingsRoundTrip(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const apps = "/management/orgs/acme/apps/"
	w.Must("PUT", "/acme/shop", w.Admin, `{"redirect_uris":["https://todo.example/"],"motto":"fresh"}`)
	w.Must("PUT", apps+"shop/ratelimits", w.Admin, `{"address":5000,"all":90000}`)
	w.Must("POST", apps+"shop/sia-provider?provider_key=google", w.Admin, `{"issuer":"https://accounts.google.com","client_ids":["web"],"client_secret":"hush-hush"}`)
	bare, whole := w.Export("shop", w.Admin, ""), w.Export("shop", w.SuperToken, "&credentials=true")
	if strings.Contains(bare, "hush-hush") || !strings.Contains(whole, "hush-hush") {
		t.Errorf("provider secrets must be exported if and only if credentials=true:\n%s\n%s", bare, whole)
	}
	readSettings := func(app string) (all string) {
		for _, path := range []string{"/acme/" + app, apps + app + "/ratelimits", apps + app + "/sia-provider"} {
			all += w.Must("GET", path, w.Admin, "").Body
		}
		return all
	}
	wanted := []string{`"motto":"fresh"`, `"https://todo.example/"`, `"address":5000,"user":0,"all":90000`, `"client_ids":["web"]`}
	w.NewApp("copy")
	if sum := w.Load("copy", w.Admin, bare, ""); sum.Failed > 0 {
		t.Errorf("import: %s", sum)
	}
	for _, text := range wanted {
		if got := readSettings("copy"); !strings.Contains(got, text) {
			t.Errorf("the copy lacks %s: %s", text, got)
		}
	}
	w.NewApp("used")
	envFor(w, "used", "POST", "/items", `{"name":"a"}`)
	w.Load("used", w.Admin, bare, "")
	for _, text := range wanted {
		if got := readSettings("used"); strings.Contains(got, text) {
			t.Errorf("import applied setting %s to a non-empty application", text)
		}
	}
	wrong := strings.NewReplacer(`"address":5000`, `"address":-1`, `"https://accounts`, `"http://accounts`).Replace(bare)
	if sum := w.Load("used", w.Admin, wrong, "&replace=true"); sum.Failed != 1 || !strings.Contains(readSettings("used"), `"motto":"fresh"`) {
		t.Errorf("invalid settings should fail one line and the valid settings should be applied: %s", sum)
	}
}

// TestImportCannotOpenGroupsUsedByRules verifies that an imported role cannot let every user join
// the groups that row-level rules depend on.
func TestImportCannotOpenGroupsUsedByRules(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"teams","access":"owner"}`)
	role := func(permission string) string {
		return `{"kind":"entity","collection":"roles","uuid":"9d3a0000-0000-11e7-b24e-699740088e05","data":{"name":"Default"},"permissions":["` + permission + `"]}` + "\n"
	}
	w.Must("POST", "/acme/teams/notes", w.Admin, `{"name":"a"}`)
	w.Must("PUT", "/acme/teams/notes/_settings", w.Admin, `{"rules":{"read":"team = ${groups}"}}`)
	if sum := w.Load("teams", w.Admin, role("get,post:/**"), "&replace=true"); len(sum.Errors) != 1 || sum.Errors[0].Error != "illegal_argument" {
		t.Errorf("role that lets any user join any group: %s", sum)
	}
	if sum := w.Load("teams", w.Admin, role("get:/notes/**"), "&replace=true"); sum.Failed > 0 {
		t.Errorf("role that does not allow joining groups: %s", sum)
	}
	// The same check applies when rules are imported into an application whose users may already
	// join groups.
	envFor(w, "shop", "POST", "/items", `{"name":"a"}`)
	rules := `{"kind":"collection","name":"notes","settings":{"fields":"all","rules":{"read":"team = ${groups}"}}}` + "\n"
	if sum := w.Load("shop", w.Admin, rules, ""); len(sum.Errors) != 1 || sum.Errors[0].Error != "illegal_argument" {
		t.Errorf("rules that any user could bypass: %s", sum)
	}
	// In a new application, which has only the default roles, the import succeeds and removes those
	// roles' permission to join groups.
	w.Must("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"written","access":"open"}`)
	if sum := w.Load("written", w.Admin, rules, ""); sum.Failed > 0 {
		t.Errorf("rules with groups in a new application: %s", sum)
	}
	if got := w.Must("GET", "/management/orgs/acme/apps/written/access", w.Admin, "").Body; !strings.Contains(got, `"open":[]`) || !strings.Contains(got, `"access":"open"`) {
		t.Errorf("any user may join the groups that the rules depend on: %s", got)
	}
}

// TestOmittedProviderSecretsDoNotFailImport verifies that the application line does not fail,
// because "trellis import" would then stop before it sends any data.
func TestOmittedProviderSecretsDoNotFailImport(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const line = `{"kind":"application","access":"open","providers":{"github":{"type":"github","client_ids":["a"]},` +
		`"apple":{"type":"apple","client_ids":["a"],"team_id":"t","key_id":"k"},"facebook":{"app_id":"1"}}}`
	got := w.Must("POST", "/management/orgs/acme/apps/shop/import?part=entities", w.Admin, line).Body
	if !strings.Contains(got, `"failed":0`) || strings.Count(got, "configure the provider again") != 3 {
		t.Errorf("got %s, want three warnings and no failed line", got)
	}
}

func TestImportRecordsMigrationsDespiteInvalidSetting(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const line = `{"kind":"application","access":"open","rates":{"all":-1},"migrations":[{"name":"toCents","collection":"items","finished":5}]}`
	if sum := w.Load("shop", w.Admin, line, ""); sum.Failed != 1 {
		t.Errorf("import: %s, want one failed line", sum)
	}
	if got := w.Export("shop", w.Admin, ""); !strings.Contains(got, `"toCents"`) {
		t.Errorf("the migration was not recorded:\n%s", got)
	}
}
