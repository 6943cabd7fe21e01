//go:build browser

package browser_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestBrowserPortalSuggestsRelations(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	const references = `"references":{"room":{"collection":"rooms"},"member":{"collection":"users"}}`
	admin.OK("PUT", "/rooms/_settings", `{"stamp":{"host":"${user}"}}`)
	admin.OK("PUT", "/memberships/_settings", `{`+references+`,"defaults":{"rank":1}}`)
	admin.OK("PUT", "/blocks/_settings", `{"stamp":{"blocker":"${user}"},"references":{"blocked":{"collection":"users"}},"unique":[["blocker","blocked"]]}`)
	admin.OK("PUT", "/posts/_settings", `{`+references+`,"defaults":{"blocked":false}}`)
	admin.OK("PUT", "/users/_settings", `{"readOnly":["plan"]}`)
	d := designer{visit(t, s.URL), s}
	d.signIn("dana", "dana-secret")
	d.open("#" + s.App + "/design/posts?tab=rules")

	for _, c := range [][2]string{
		{" and room.h", "room.host"},
		{"ost = 1 and room in (select room from mem", "memberships"},
		{"berships where (ra", "rank"},
		{"nk != ${user.p", "${user.plan}"},
	} {
		const editor = `div[aria-label="read rule"]`
		d.tap(editor)
		d.run(fmt.Sprintf(`(e => (e.focus(), getSelection().selectAllChildren(e), getSelection().collapseToEnd()))(document.querySelector(%q))`, editor))
		d.do(chromedp.KeyEvent(c[0]))
		d.see(fmt.Sprintf(`//span[@class="cm-completionLabel"][.=%q]`, c[1]))
	}

	presets := map[string]string{
		"read":   "room in (select room from memberships where member = ${user})",
		"create": "member not in (select blocker from blocks where blocked = ${user})",
		"delete": "room.host = ${user}",
	}
	for name, rule := range presets {
		d.write(name+" rule", rule)
		d.see(fmt.Sprintf(`//div[@aria-label="%s rule"][.=%q]`, name, rule))
	}
	// A subquery does not use the outer property of the same name.
	d.click("Properties")
	d.tap(`[title="Remove blocked"]`)
	d.save()
	got := admin.OK("GET", "/posts/_settings", "").Body
	for _, rule := range presets {
		if !strings.Contains(got, rule) || strings.Contains(got, `"blocked"`) {
			t.Errorf("got settings %s, want the rule %q and no default", got, rule)
		}
	}
	for _, complaint := range d.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}

// TestBrowserPortalRuleMenus checks the entries of the menus, and that the server accepts each
// rule.
func TestBrowserPortalRuleMenus(t *testing.T) {
	m := startAppManager(t, "dana", "dana-secret")
	m.call("POST", "/management/orgs/acme/apps", `{"name":"forum","access":"owner"}`)
	const owned = `"stamp":{"owner":"${user}"},"rules":{"read":"owner = ${user}","update":"owner = ${user}"}`
	m.call("PUT", "/management/orgs/acme/apps/forum/config", `{"version":1,"access":"owner",
		"teams":{"invitationUrl":"https://app.example/join"},"collections":{
		"posts":{`+owned+`},
		"tags":{},
		"notices":{"references":{"recipient":{"collection":"users"},"post":{"collection":"posts"},
			"tag":{"collection":"tags"},"previous":{"collection":"notices"}},"rules":{"read":"false"}},
		"drafts":{"references":{"team":{"collection":"groups"}}},
		"issues":{"stamp":{"owner":"${user}"},"immutable":["team"],"references":{"team":{"collection":"groups"}}}}}`)
	const (
		owner, registered = "owner = ${user}", "${groups} = '$registered'"
		members, admins   = "team = ${groups:admin,member}", "team = ${groups:admin}"
		recipient         = "recipient = ${user}"
	)
	for collection, menus := range map[string]map[string][]string{
		"posts": {
			"read":   {"false", owner, registered, "true"},
			"create": {"false", owner, registered, "true"},
			"delete": {"false", owner},
		},
		"notices": {
			"read":   {"false", recipient, "readable(post)", "true"},
			"create": {"false", "readable(post)", "updatable(post)"},
			"update": {"false", recipient, "updatable(post)"},
		},
		"drafts": {
			"update": {"false", "team = ${groups}"},
		},
		"issues": {
			"read":   {"false", owner, "team = ${groups}", admins, "true"},
			"create": {"false", members, admins},
			"delete": {"false", owner, members, admins, owner + " or " + admins},
		},
	} {
		m.open("#/acme/forum/design/" + collection + "?tab=rules")
		m.see(`//select[@aria-label="Who can read"]`)
		for operation, want := range menus {
			menu := fmt.Sprintf(`[aria-label="Who can %s"]`, operation)
			got := m.run(fmt.Sprintf(`[...document.querySelector(%q).options].flatMap(o => o.value || []).join("\n")`, menu))
			if got != strings.Join(want, "\n") {
				t.Errorf("the %s menu of %s is %q, want %q", operation, collection, got, want)
			}
			for _, rule := range want {
				// The rules read and update must remain, because another collection inherits them.
				rules := map[string]string{"read": "true", "update": "true"}
				rules[operation] = rule
				body, err := json.Marshal(map[string]any{"rules": rules})
				if err != nil {
					t.Fatal(err)
				}
				m.call("PUT", "/acme/forum/"+collection+"/_settings", string(body))
			}
		}
	}
}

func TestBrowserPortalKeepsListsAndExactKeys(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	admin.OK("PUT", "/posts/_settings", `{"defaults":{"code":"a","rank":1},"unique":[["code"]]}`)
	d := designer{visit(t, s.URL), s}
	d.signIn("dana", "dana-secret")
	d.open("#" + s.App + "/design/posts")
	d.addProperty("readers", "reference", "collection", "groups")
	d.tap(`[title="Edit readers"]`)
	d.tap("dialog [name=list]")
	d.fill("dialog [name=collection]", "users")
	d.click("Done")
	d.click("Keys and indexes")
	d.tap("[name=exact]")
	d.fill(`[aria-label="Add to unique key 1"]`, "rank")
	d.save()
	d.expect("posts", `{"defaults": {"code": "a", "rank": 1},
		"unique": [{"properties": ["code", "rank"], "exact": true}],
		"references": {"readers": {"collection": "users", "onDelete": "clear", "list": true}},
		"schema": {"type": "object", "properties": {"readers": {"type": "array", "items": {"type": "string"}}}}}`)
}

func TestBrowserPortalListsReferrers(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	const room, user = "11111111-1111-4111-8111-111111111111", "22222222-2222-4222-8222-222222222222"
	admin.OK("PUT", "/rooms/"+room, `{"name":"lobby"}`)
	admin.OK("PUT", "/users/"+user, `{"username":"ana"}`)
	admin.OK("PUT", "/posts/_settings", `{"stamp":{"author":"${user}"},"references":{
		"room":{"collection":"rooms","onDelete":"cascade"},"origin":{"collection":"rooms"}}}`)
	for i := range 12 {
		admin.OK("POST", "/posts", fmt.Sprintf(`{"title":"<i>post %d","room":%q}`, i, room))
	}
	admin.OK("POST", "/posts", `{"title":"elsewhere","author":"`+user+`"}`)
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")

	v.open("#" + s.App + "/data/rooms/lobby")
	v.click("Referenced by")
	const list = `//section[@aria-label="posts.room"][h3/span="12"][contains(p, "also deletes")]`
	v.see(list + `//tbody[count(tr)=10]`)
	v.see(`//section[@aria-label="posts.origin"][contains(., "No entities")]`)
	v.checkScreen("referrers")
	v.click("Next")
	v.see(list + `//tbody[count(tr)=2]`)
	v.click("Previous")
	v.click("<i>post 11")
	v.see(`//dialog//input[@id="property-title"]`)
	v.click("Referenced by")
	v.see(`//p[.="No collection has a reference to posts."]`)

	v.open("#" + s.App + "/data/users/ana")
	v.see(`//dialog//input[@id="property-username"]`)
	v.click("Referenced by")
	v.click("posts.author")
	v.see(`//main[not(.//dialog)]//tbody[count(tr)=1][contains(., "elsewhere")]`)
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}
