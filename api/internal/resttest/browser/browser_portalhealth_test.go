//go:build browser

package browser_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestBrowserOverviewShowsHealth(t *testing.T) {
	m := startAppManager(t, apitest.SuperuserName, apitest.SuperuserPassword)
	m.call("POST", "/management/orgs/acme/apps", `{"name":"store","access":"owner"}`)
	m.open("#/acme/store")
	m.see(`//h2[.="Connect your app"]`)
	m.open("#/acme/store") // The portal's own requests do not count.
	m.see(`//main[.//h2="Connect your app"][not(.//figure)]`)

	m.call("PUT", "/management/orgs/acme/apps/store/config", `{"version":1,"access":"owner","collections":{"teas":{"defaults":{"hot":true}}}}`)
	m.call("PUT", "/management/orgs/acme/apps/store/functions",
		`{"code":"import { query } from 'trellis'; export const crash = query(() => { throw Error('out of tea') })"}`)
	m.call("POST", "/acme/store/teas", `{"name":"sencha"}`)
	for _, path := range []string{"/_functions/crash", "/_functions/absent"} {
		if _, err := m.api.Do("POST", "/acme/store"+path, m.api.Admin, `{}`); err != nil {
			t.Fatal(err)
		}
	}
	m.open("#/acme/store")
	for _, label := range []string{"Requests in the last hour: 3.", "Errors in the last hour: 2.", "Latency in the last hour: "} {
		m.see(fmt.Sprintf(`//*[@role="img"][starts-with(@aria-label, %q)]`, label))
	}
	m.see(`//div[small="Last deployment"]//span[.="active"]`)
	m.see(`//section[.//h2="Recent failed requests"]//tr[contains(., "404")][contains(., "/_functions/absent")]`)
	m.see(`//section[.//h2="Recent function errors"]//tr[contains(., "crash")][contains(., "out of tea")]`)
	m.see(`//section[.//h2="Recent deployments"]//tbody[tr[1]//span="active"][tr[2]//span="applied"]`)
	m.see(`//main[not(.//*[@class="cards steps"])][not(contains(., "Loading"))][not(contains(., "client_id"))]`)
	m.do(chromedp.Click(chromedp.CSS(".chart-table summary")))
	m.see(`//details//th[.="Server (5xx)"]`)
	m.fill("[aria-label=Period]", "day")
	m.see(`//*[@role="img"][starts-with(@aria-label, "Requests in the last 24 hours: 3.")]`)
	m.checkScreen("health")
	m.click("POST /acme/store/_functions/crash")
	m.see(`//dialog//dd[contains(., "function_failed")]`)

	m.open("#/acme/store/settings")
	m.see(`//p[starts-with(., "The client ID is public.")]`)
	m.click("Delete store …")
	m.choose("Delete application and data", "name", "store")
	m.see(`//h1[.="acme"]`)
}

func TestBrowserOverviewSnippetFollowsTheSettings(t *testing.T) {
	m := startAppManager(t, apitest.SuperuserName, apitest.SuperuserPassword)
	client, err := filepath.Abs("../../../../sdk/client.js")
	if err != nil {
		t.Fatal(err)
	}
	commands := map[string][]string{"Node.js": {"node", "--input-type=module"}, "curl": {"bash", "-e"}}
	const hook = `"functions":{"code":"import { before } from 'trellis'; export const no = before('users', () => { throw Error() })"},`
	for i, test := range []struct{ functions, settings, description string }{
		{"", `"autoCreateCollections":true`, "signs up a user"},
		{"", `"collections":{"examples":{"schema":{"required":["title"]}}}`, "signs up a user"},
		{"", `"roles":{"guest":[]}`, "Guests cannot sign up"},
		{"", `"roles":{"default":["get:/**"]}`, "Users have no permission"},
		{"", `"auth":{"requireEmailConfirmation":true}`, "must verify"},
		{"", `"auth":{"signIn":{"requireMfa":true}}`, "second factor"},
		{"", `"autoCreateCollections":false`, "cannot create collections"},
		{"", `"collections":{"users":{"schema":{"additionalProperties":false,"properties":{"name":{"maxLength":9}}}}}`, "signs up a user"},
		{"", `"collections":{"users":{"schema":{"required":["name"]}}}`, "must match your schema"},
		{"", `"collections":{"users":{"rules":{"read":"true","create":"true"}}}`, "signs up a user"},
		{"", `"collections":{"users":{"rules":{"read":"true"}}}`, "A rule applies"},
		{hook, `"autoCreateCollections":true`, "A function handles"},
	} {
		name := fmt.Sprint("app", i)
		management := "/management/orgs/acme/apps/" + name
		m.call("POST", "/management/orgs/acme/apps", fmt.Sprintf(`{"name":%q,"access":"owner"}`, name))
		m.call("POST", management+"/deployments", `{`+test.functions+`"config":{"version":1,"access":"owner",`+test.settings+`}}`)
		created, _ := m.call("POST", management+"/keys", `{"name":"example","fullAccess":true}`).Fields["data"].(map[string]any)
		m.open("#/acme/" + name)
		m.see(fmt.Sprintf(`//section[.//h2="Connect your app"]//p[contains(., %q)]`, test.description))
		snippets := map[string]string{} // Read them all first, because the card disappears once one has run.
		for platform := range commands {
			m.click(platform)
			m.see(fmt.Sprintf(`//button[@aria-selected="true"][.=%q]`, platform))
			snippets[platform] = m.run(`document.querySelector(".snippet pre").textContent`)
		}
		for platform, snippet := range snippets {
			command := commands[platform]
			cmd := exec.CommandContext(t.Context(), command[0], command[1:]...)
			cmd.Stdin = strings.NewReader(strings.ReplaceAll(snippet, "@trellisdb/client", client))
			cmd.Env = append(os.Environ(), fmt.Sprint("TRELLIS_TOKEN=", created["key"]))
			out, err := cmd.CombinedOutput()
			if err != nil || !strings.Contains(string(out), "Hello, Trellis") {
				t.Errorf("with %s, the snippet failed: %v\n%s\n%s", test.settings, err, snippet, out)
			}
		}
	}
}

func TestBrowserPortalWarnsOfTheNextDeployment(t *testing.T) {
	m := startAppManager(t, apitest.SuperuserName, apitest.SuperuserPassword)
	wantWarning := func(want bool, pages ...string) {
		t.Helper()
		for _, page := range pages {
			m.open("#" + managedApp + "/" + page)
			if got := m.run(`document.body.innerText.includes("The next trellis deploy overwrites")`); got != fmt.Sprint(want) {
				t.Errorf("page %s: warning is %s, want %t", page, got, want)
			}
		}
	}
	const config = `{"version":1,"access":"owner"}`
	m.call("PUT", managedSettings+"/config", config) // The portal edits settings in this way.
	m.call("POST", managedSettings+"/deployments?dryRun=true", `{"config":`+config+`}`)
	wantWarning(false, "access")

	m.call("POST", managedSettings+"/deployments", `{"config":`+config+`}`) // It changes nothing.
	wantWarning(true, "design", "data/roles", "teams", "sign-in", "email", "access", "webhooks", "transfer")
	wantWarning(false, "users", "secrets", "functions", "site")

	m.call("POST", managedSettings+"/deployments", `{"functions":{"code":"import { query } from 'trellis'; export const one = query(() => 1)"}}`)
	wantWarning(true, "functions", "access")
}
