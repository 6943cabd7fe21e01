package usergrid_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestPropertiesOfOrganizations verifies that an organization's properties are merged, and that
// null removes a property.
func TestPropertiesOfOrganizations(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	put := func(body any) apitest.Result {
		return w.OK(apitest.Call{Method: "PUT", Path: "/management/organizations/ACME", Token: w.Acme.ClientToken, Body: body})
	}
	properties := func() string {
		return fmt.Sprint(w.OK(apitest.Call{Path: "/management/orgs/acme", Token: w.Acme.Owner}).Get("organization", "properties"))
	}
	if a := put(apitest.Object{"properties": apitest.Object{"plan": "gold", "city": "Oslo", "none": nil, "deep": apitest.Object{"a": []int{1}, "password": "x"}}, "name": "other", "uuid": "x"}); a.Str("action") != "put" || a.Get("params") == nil {
		t.Error(a.Text)
	}
	if got := properties(); got != "map[city:Oslo deep:map[a:[1]] plan:gold]" {
		t.Error(got)
	}
	put(apitest.Object{"properties": apitest.Object{"plan": "silver", "city": ""}})
	if got := properties(); got != "map[deep:map[a:[1]] plan:silver]" {
		t.Error(got)
	}
	put(apitest.Object{"other": 1})
	put(nil)
	if got := properties(); got != "map[deep:map[a:[1]] plan:silver]" {
		t.Error(got)
	}
	for body, want := range map[string]string{
		`[]`: "400 json_mapping", `{`: "400 json_parse", `{"properties":7}`: "400 json_mapping", `{"properties":{"":1}}`: resttest.IllegalArgument,
		`{"properties":{"` + strings.Repeat("x", 300) + `":1}}`: resttest.IllegalArgument, `{"properties":{"a":"` + strings.Repeat("x", 70000) + `"}}`: "413 request_too_large",
	} {
		w.Rejected(want, apitest.Call{Method: "PUT", Path: "/management/orgs/acme", Token: w.Acme.Owner, Body: body})
	}

	// A recently used password cannot be reused.
	put(apitest.Object{"properties": apitest.Object{"passwordHistorySize": "1"}})
	if a := w.OK(apitest.Call{Path: "/management/orgs/acme", Token: w.Acme.Owner}); a.Get("organization", "passwordHistorySize") != 1.0 {
		t.Error(a.Text)
	}
	change := func(old, next string) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/password", Body: apitest.Object{"oldpassword": old, "newpassword": next}}
	}
	w.Rejected("409 recently_used_password", change(apitest.Password, apitest.Password))
	w.OK(change(apitest.Password, "second-one"))
	a := w.Rejected("409 recently_used_password", change("second-one", apitest.Password))
	if a.Str("exception") != "org.apache.usergrid.management.exceptions.RecentlyUsedPasswordException" {
		t.Error(a.Text)
	}
	w.OK(change("second-one", "third-one"))
	w.Rejected("409 recently_used_password", change("third-one", "second-one"))
	w.OK(change("third-one", apitest.Password)) // The original password has dropped out of the history, so it can be reused.
	put(apitest.Object{"properties": apitest.Object{"passwordHistorySize": ""}})
	w.OK(change(apitest.Password, apitest.Password))
}

func TestOrganizationMembers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	users := "/management/organizations/acme/users"
	kim := w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Acme.Owner, Body: apitest.Object{
		"email": "kim@example.org", "username": "kim", "name": "Kim", "password": "pw4kim", "city": "Oslo", "activated": false, "adminUser": false}})
	if kim.Str("action") != "create user" || kim.Get("data", "user", "activated") != true || kim.Str("data", "user", "properties", "city") != "Oslo" {
		t.Error(kim.Text)
	}
	reset := w.Emails.Take(t, "admin-password-reset", "kim@example.org")
	if reset.Subject != "Password Reset" || !strings.Contains(reset.Link, "/management/users/"+kim.Str("data", "user", "uuid")+"/resetpw?token=ZW0t") || !strings.HasSuffix(reset.Text, reset.Link) {
		t.Errorf("%+v", reset)
	}
	if m := w.Emails.Take(t, "admin-invited", "kim@example.org"); m.Subject != "User Invited To Organization" || !strings.Contains(m.Text, "acme") {
		t.Errorf("%+v", m)
	}
	token := w.Login("kim", "pw4kim")
	w.Usable(token, "/management/orgs/acme")
	w.Usable(token, "/acme/shop/users")
	// Adding a member twice succeeds. When the superuser adds an existing administrator, the
	// membership takes effect immediately, without an invitation to accept.
	w.OK(apitest.Call{Method: "POST", Path: users, Token: token, Body: apitest.Object{"email": "KIM@example.org", "password": ""}})
	w.OK(apitest.Call{Method: "POST", Path: users, Token: w.Super, Body: apitest.Form("email", "other@example.org"), Type: "application/x-www-form-urlencoded"})
	w.Emails.Take(t, "admin-invited", "other@example.org")
	w.Usable(w.Other.Owner, "/management/orgs/acme")
	w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: users, Token: token, Body: apitest.Object{"email": "kim@example.org", "invite": false}})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: users, Token: token, Body: apitest.Object{"email": "x@example.org", "invite": "perhaps"}})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: users, Token: token, Body: apitest.Object{"username": "x"}})
	// A new member can be created with an empty password.
	w.OK(apitest.Call{Method: "POST", Path: users, Token: token, Body: apitest.Object{"email": "pat@example.org", "password": ""}})
	list := w.OK(apitest.Call{Path: users, Token: w.Acme.ClientToken})
	if got := strings.Join(list.Each("data", "username"), " "); strings.Count(got, " ") != 3 || !strings.Contains(got, "kim") {
		t.Error(list.Text)
	}

	remove := func(who, by string) apitest.Call {
		return apitest.Call{Method: "DELETE", Path: "/management/orgs/acme/users/" + who, Token: by}
	}
	if a := w.OK(remove("other@example.org", token)); a.Str("action") != "remove user from organization" || a.Str("data", "user", "username") != "otherowner" {
		t.Error(a.Text)
	}
	w.OK(remove("otherowner", token)) // Removing an administrator who is no longer a member also succeeds.
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/management/orgs/acme", Token: w.Other.Owner})
	w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/users", Token: w.Other.Owner})
	w.Rejected(resttest.ManagementError, remove("nobody", token))
	for _, who := range []string{"otherowner", "other@example.org", w.Other.OwnerID} {
		if a := w.OK(apitest.Call{Method: "PUT", Path: users + "/" + who, Token: w.Super}); a.Str("action") != "add user to organization" || a.Str("data", "user", "uuid") != w.Other.OwnerID {
			t.Error(a.Text)
		}
		// The new member's existing token now grants access to the organization's application.
		w.Usable(w.Other.Owner, "/acme/shop/users")
		w.OK(remove(who, token))
		w.Emails.Take(t, "admin-invited", "other@example.org")
	}
	w.OK(apitest.Call{Method: "PUT", Path: users + "/otherowner", Token: w.Super, Body: apitest.Object{"city": "ignored"}})
	w.OK(apitest.Call{Method: "PUT", Path: users + "/otherowner", Token: token, Body: apitest.Object{}})
	w.Emails.Take(t, "admin-invited", "other@example.org")
	w.Rejected(resttest.ManagementError, apitest.Call{Method: "PUT", Path: users + "/nobody", Token: token})
	// Members can update their own accounts, but not those of other members.
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "PUT", Path: users + "/otherowner", Token: token, Body: apitest.Object{"city": "Oslo"}})
	if a := w.OK(apitest.Call{Method: "PUT", Path: users + "/me", Token: token, Body: apitest.Object{"city": "Bergen"}}); a.Str("action") != "update user info" {
		t.Error(a.Text)
	}

	mine := "/management/users/kim/organizations"
	if a := w.OK(apitest.Call{Path: mine, Token: token}); a.Str("action") != "get user management" || a.Str("data", "acme") != w.Acme.ID {
		t.Error(a.Text)
	}
	if a := w.OK(apitest.Call{Method: "DELETE", Path: "/management/users/otherowner/orgs/" + w.Acme.ID, Token: w.Other.Owner}); a.Str("action") != "remove user from organization" || a.Str("data", "name") != "acme" {
		t.Error(a.Text)
	}
	if a := w.OK(apitest.Call{Method: "PUT", Path: "/management/users/otherowner/organizations/acme", Token: w.Super}); a.Str("action") != "add user to organization" || a.Str("data", "uuid") != w.Acme.ID {
		t.Error(a.Text)
	}
	w.Rejected(resttest.Unauthorized, apitest.Call{Method: "PUT", Path: "/management/users/kim/organizations/other", Token: token})
	for _, who := range []string{"otherowner", "pat@example.org", "acmeowner"} {
		w.OK(remove(who, token))
	}
	a := w.Rejected("400 unable_to_leave_organization", remove("kim", token))
	if a.Str("exception") != "org.apache.usergrid.management.exceptions.UnableToLeaveOrganizationException" {
		t.Error(a.Text)
	}
	w.Rejected("400 unable_to_leave_organization", apitest.Call{Method: "DELETE", Path: mine + "/acme", Token: token})
	w.OK(apitest.Call{Path: "/management/users/acmeowner", Token: w.Acme.Owner}) // The former member's account still exists.

	// Create another organization, with a sandbox, for the same administrator.
	a = w.OK(apitest.Call{Method: "POST", Path: mine, Token: token, Body: apitest.Object{"organization": "kims"}})
	if a.Str("action") != "new organization for user" || a.Str("data", "name") != "kims" {
		t.Error(a.Text)
	}
	w.OK(apitest.Call{Method: "POST", Path: "/kims/sandbox/books", Body: apitest.Object{"name": "dune"}})
	w.Usable(token, "/management/orgs/kims")
	w.Rejected(resttest.ManagementError, apitest.Call{Method: "POST", Path: mine, Token: token, Body: apitest.Object{}})
	w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: mine, Token: token, Body: apitest.Object{"organization": "KIMS"}})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "POST", Path: mine, Token: token, Body: apitest.Object{"organization": ".."}})
	for _, m := range w.Emails.All() {
		if m.Key != "admin-password-reset" && m.Key != "admin-invited" {
			t.Errorf("with everything off: %+v", m)
		}
	}
}

// TestUpdateAdmin verifies which account fields administrators can update, and which fields no
// request body can set.
func TestUpdateAdmin(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	put := func(body any) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/", Token: w.Acme.Owner, Body: body}
	}
	show := func() apitest.Result { return w.OK(apitest.Call{Path: "/management/users/me", Token: w.Acme.Owner}) }
	before := show()
	a := w.OK(put(apitest.Object{
		"name": "Dana", "city": "Oslo", "company": nil, "password": nil, "pin": "1", "token": "x", "uuid": "0d3f6f9c-5c31-11ee-8c99-0242ac120002", "activated": false,
		"confirmed": false, "disabled": true, "adminUser": false, "ADMINUSER": false, "superuser": true, "credentials": apitest.Object{"x": 1}, "organizations": apitest.Object{},
	}))
	if a.Str("action") != "update user info" {
		t.Error(a.Text)
	}
	after := show()
	if after.Str("data", "name") != "Dana" || fmt.Sprint(after.Get("data", "properties")) != "map[city:Oslo]" {
		t.Error(after.Text)
	}
	for _, same := range []string{"uuid", "username", "email", "activated", "confirmed", "disabled", "adminUser"} {
		if before.Get("data", same) != after.Get("data", same) {
			t.Errorf("%s became %v", same, after.Get("data", same))
		}
	}
	w.Login("acmeowner", apitest.Password)
	const odd = "\" \u0001 \U000e0067 <&>" // Some JSON libraries encode these characters incorrectly.
	w.OK(put(apitest.Object{"name": odd, "odd" + odd: odd}))
	if a := show(); a.Str("data", "name") != odd || a.Str("data", "properties", "odd"+odd) != odd {
		t.Error(a.Text)
	}
	w.OK(put(apitest.Object{"odd" + odd: nil}))
	w.OK(put(apitest.Object{"username": "", "email": " ", "name": ""})) // Empty values leave the fields unchanged.
	w.OK(put(apitest.Object{"username": "dana", "email": "dana@example.org"}))
	w.Login("dana@example.org", apitest.Password)
	w.Rejected(resttest.Unauthorized, put(apitest.Object{"name": "x"})) // The old username no longer refers to this account.
	put2 := func(body any) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/management/users/dana", Token: w.Acme.Owner, Body: body}
	}
	w.Rejected("400 duplicate_unique_property_exists", put2(apitest.Object{"username": "OTHEROWNER"}))
	w.Rejected("400 duplicate_unique_property_exists", put2(apitest.Object{"email": "other@example.org"}))
	w.Rejected(resttest.IllegalArgument, put2(apitest.Object{"username": "Me"}))
	w.Rejected("400 duplicate_unique_property_exists", put2(apitest.Object{"username": "ROOT"}))
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: "/management/users/root", Token: w.Super, Body: apitest.Object{"username": "boss"}})
	w.Rejected(resttest.IllegalArgument, put2(nil))
	w.Rejected("400 json_mapping", put2("[]"))
	// The admin portal changes a password by updating the account with "oldpassword" and
	// "newpassword" fields.
	w.Rejected("400 auth_invalid_username_or_password", put2(apitest.Object{"oldpassword": "wrong", "newpassword": "next-one"}))
	// An incomplete password change must fail, so that the caller does not assume that it
	// succeeded.
	for _, half := range []apitest.Object{{"password": "next-one"}, {"newpassword": "next-one"}, {"oldpassword": apitest.Password}, {"password": apitest.Password, "newpassword": "next-one"}} {
		w.Rejected("400 illegal_argument", put2(half))
	}
	for _, none := range []apitest.Object{{"password": apitest.Password}, {"password": nil}, {"oldpassword": "", "newpassword": nil}} {
		w.OK(put2(none))
	}
	w.OK(put2(apitest.Object{"oldpassword": apitest.Password, "newpassword": "next-one", "city": ""}))
	w.Login("dana", "next-one")
	if got := fmt.Sprint(show().Get("data", "properties")); got != "map[]" {
		t.Error(got)
	}
}

func TestFeeds(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	kim := w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/users", Token: w.Acme.Owner, Body: apitest.Object{"email": "kim@example.org", "username": "kim", "password": "pw4kim"}})
	for i := range 12 {
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: w.Acme.Owner, Body: apitest.Object{"name": fmt.Sprint("app", i)}})
	}
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: w.Acme.ClientToken, Body: apitest.Object{"name": "quiet"}})
	feed := w.OK(apitest.Call{Path: "/management/orgs/acme/feed", Token: w.Acme.ClientToken})
	if feed.Str("action") != "get organization feed" || feed.Str("status") != "ok" || strings.Contains(feed.Text, "audience") || strings.Contains(feed.Text, "quiet") {
		t.Error(feed.Text)
	}
	first, _ := feed.Get("entities", 0).(apitest.Object)
	if first["type"] != "activity" || first["verb"] != "create" || first["category"] != "admin" || first["published"] != first["created"] {
		t.Error(feed.Text)
	}
	if title := feed.Str("entities", 0, "title"); title != `<a href="mailto:acme@example.org">Dana &lt;Roe&gt; (acme@example.org)</a> created a new application named app11` {
		t.Error(title)
	}
	if feed.Str("entities", 0, "actor", "uuid") != w.Acme.OwnerID || feed.Str("entities", 0, "object", "displayName") != "app11" || feed.Str("entities", 0, "object", "entityType") != "application_info" {
		t.Error(feed.Text)
	}
	walk := func(path, token string) string {
		var all []string
		cursor := ""
		for range 20 {
			a := w.OK(apitest.Call{Path: path + "?limit=4&cursor=" + cursor, Token: token})
			list, _ := a.Get("entities").([]any)
			for i := range list {
				all = append(all, a.Str("entities", i, "object", "displayName"))
			}
			if cursor = a.Str("cursor"); cursor == "" {
				break
			}
		}
		return strings.Join(all, " ")
	}
	const apps = "app11 app10 app9 app8 app7 app6 app5 app4 app3 app2 app1 app0"
	if got := walk("/management/orgs/acme/feed", w.Acme.Owner); got != apps+" shop acme" {
		t.Error(got)
	}
	if got := walk("/management/users/acmeowner/feed", w.Acme.Owner); got != apps+" shop acme" {
		t.Error(got)
	}
	// A member's feed contains only the activities recorded after the member joined the
	// organization.
	if got := walk("/management/organizations/acme/users/kim/feed", w.Login("kim", "pw4kim")); got != apps {
		t.Errorf("%s\n%s", got, kim.Text)
	}
	if got := walk("/management/users/otherowner/feed", w.Other.Owner); got != "shop other" {
		t.Error(got)
	}
	a := w.OK(apitest.Call{Path: "/management/orgs/acme/feed", Token: w.Acme.Owner})
	if len(a.Each("entities", "uuid")) != 10 || a.Str("cursor") == "" {
		t.Error(a.Text)
	}
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: "/management/orgs/other/feed?cursor=" + a.Str("cursor"), Token: w.Super})
	w.Rejected(resttest.IllegalArgument, apitest.Call{Path: "/management/orgs/acme/feed?cursor=x", Token: w.Super})
	// A new organization's feed has one entry.
	const odd = `<b>"x"`
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{"organization": odd, "email": "e'<i>@example.org", "name": "<script>", "password": apitest.Password}})
	a = w.OK(apitest.Call{Path: "/management/orgs/" + url.PathEscape(odd) + "/feed", Token: w.Login("e'<i>@example.org", apitest.Password)})
	const want = `<a href="mailto:e&#39;&lt;i&gt;@example.org">&lt;script&gt; (e&#39;&lt;i&gt;@example.org)</a> created a new organization account named &lt;b&gt;&#34;x&#34;`
	if got := a.Each("entities", "title"); len(got) != 1 || got[0] != want {
		t.Errorf("%q", got)
	}
}

func TestOrganizationSettings(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	config := func(query string) apitest.Call {
		return apitest.Call{Path: "/management/orgs/acme/config" + query, Token: w.Super}
	}
	put := func(query string, body any) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/management/orgs/acme/config" + query, Token: w.Super, Body: body}
	}
	const view = "usergrid.view.management.users.user.activate"
	if a := w.OK(config("")); a.Str("action") != "get organization configuration" || a.Str("configuration", "usergrid.rest.default-connection-param") != "all" {
		t.Error(a.Text)
	}
	a := w.OK(put("?only_changed=true", apitest.Object{"usergrid.api.url.base": "https://api.acme.example", view: "https://acme.example/welcome"}))
	if a.Str("action") != "put organization configuration" || len(a.Get("configuration").(apitest.Object)) != 2 {
		t.Error(a.Text)
	}
	if a := w.OK(put("", apitest.Object{"usergrid.rest.default-connection-param": "none"})); a.Str("configuration", view) == "" {
		t.Error(a.Text)
	}
	a = w.OK(config("?separate_defaults=true"))
	if len(a.Get("orgConfiguration").(apitest.Object)) != 3 || a.Get("configuration") != nil || a.Str("defaults", "usergrid.rest.default-connection-param") != "all" {
		t.Error(a.Text)
	}
	if a := w.OK(config("?items=" + view + ",other")); len(a.Get("configuration").(apitest.Object)) != 1 {
		t.Error(a.Text)
	}
	w.OK(put("", apitest.Object{view: ""}))
	if a := w.OK(config("")); a.Get("configuration", view) != nil {
		t.Error(a.Text)
	}
	for _, body := range []apitest.Object{
		{"other": "x"}, {view: 7}, {view: "javascript:alert(1)"}, {view: "https://x\r\ny"}, {"usergrid.rest.default-connection-param": "some"},
		{"usergrid.api.url.base": "ftp://x"}, {"usergrid.admin.sysadmin.email": "nobody"}, {"usergrid.view." + strings.Repeat("x", 300): "https://x"},
	} {
		w.Rejected(resttest.IllegalArgument, put("", body))
	}
	if a := w.Rejected(resttest.IllegalArgument, put("", apitest.Object{"a": "1", "b": "2"})); !strings.Contains(a.Str("error_description"), `"a","b"`) {
		t.Error(a.Text)
	}
	w.Rejected("400 json_mapping", put("", "[]"))
	w.Rejected(resttest.IllegalArgument, put("", nil))
	// An organization's settings do not affect the applications of other organizations.
	for _, app := range []string{"/acme/shop", "/other/shop"} {
		w.OK(apitest.Call{Method: "POST", Path: app + "/items", Token: w.Super, Body: apitest.Object{"name": "a"}})
		w.OK(apitest.Call{Method: "POST", Path: app + "/items/a/likes/items/a", Token: w.Super})
		plain, withConnections := w.OK(apitest.Call{Path: app + "/items", Token: w.Super}), w.OK(apitest.Call{Path: app + "/items?connections=all", Token: w.Super})
		own := app == "/acme/shop"
		if strings.HasPrefix(plain.Str("uri"), "https://api.acme.example/acme/shop/items") != own || strings.Contains(plain.Text, "connecting") == own || !strings.Contains(withConnections.Text, "connecting") {
			t.Errorf("%s: %s", app, plain.Text)
		}
	}
	// Links for admin users use the server's base URL.
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/users", Token: w.Acme.Owner, Body: apitest.Object{"email": "kim@example.org", "password": "pw4kim"}})
	if m := w.Emails.Take(t, "admin-password-reset", "kim@example.org"); !strings.HasPrefix(m.Link, w.URL+"/management/users/") {
		t.Errorf("%+v", m)
	}
}

// Since Unicode 16, U+A7CB is the uppercase form of U+0264. Stored names follow Unicode 15, in
// which the two letters are unrelated.
func TestNamesDoNotFollowNewCasePairs(t *testing.T) {
	r := apitest.NewRest(t)
	send := func(method, path, token, body string, status int) apitest.Response {
		t.Helper()
		a, err := r.Do(method, path, token, body)
		if err != nil || a.Status != status {
			t.Fatalf("%s %+q: %v, %d %s; want status %d", method, path, err, a.Status, a.Body, status)
		}
		return a
	}
	register := func(org, user string) (token string) {
		t.Helper()
		account := fmt.Sprintf(`"username":%q,"password":"0pen-sesame-9"`, user)
		send("POST", "/management/orgs", "", fmt.Sprintf(`{"organization":%q,"email":"%s@example.org",%s}`, org, user, account), 200)
		login := send("POST", "/management/token", "", `{"grant_type":"password",`+account+`}`, 200)
		return fmt.Sprint(login.Fields["access_token"])
	}
	victim, attacker := register("a\u0264", "victim"), register("a\ua7cb", "attacker")
	send("POST", "/management/orgs/a\u0264/apps", victim, `{"name":"shop"}`, 200)
	const credentials = "/management/orgs/a\ua7cb/apps/shop/credentials"
	send("GET", credentials, attacker, "", 404)
	send("POST", "/management/orgs/a\ua7cb/apps", attacker, `{"name":"shop"}`, 200)
	send("GET", credentials, attacker, "", 200)

	send("POST", r.App+"/x\ua7cbs", r.Admin, `{"name":"a"}`, 200)
	send("GET", r.App+"/x\u0264s/a", r.Admin, "", 404)

	// A PUT must not create an entity under another name than the one that was authorized.
	for inPath, inBody := range map[string]string{"a\u0264": "a\ua7cb", "\u017fam": "sam"} {
		send("PUT", r.App+"/things/"+inPath, r.Admin, `{"name":"`+inBody+`"}`, 200)
		send("GET", r.App+"/things/"+inPath, r.Admin, "", 200)
		send("GET", r.App+"/things/"+inBody, r.Admin, "", 404)
	}
}
