package usergrid_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestCreateOrganization verifies that the caller who registers an organization becomes its owner.
func TestCreateOrganization(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), nil)
	form := func(name string) string {
		return apitest.Form("organization", name, "username", name, "email", name+"@example.org", "password", apitest.Password)
	}
	const formType = "application/x-www-form-urlencoded"
	for _, c := range []struct {
		name string
		call apitest.Call
	}{
		{"Json", apitest.Call{Body: apitest.Object{"organization": "Json", "username": "Json", "name": "J <b>", "email": "json@example.org", "password": apitest.Password,
			"company": "Acme", "nested": apitest.Object{"password": "x", "y": 1}, "properties": apitest.Object{"plan": "gold", "passwordHistorySize": "3"}, "oldpassword": "y"}}},
		{"form", apitest.Call{Body: form("form"), Type: formType}},
		{"curl", apitest.Call{Body: `{"organization":"curl","username":"curl","email":"curl@example.org","password":"` + apitest.Password + `"}`, Type: formType}},
		{"mixed", apitest.Call{Path: "?organization=mixed&email=mixed@example.org", Body: "username=mixed&password=" + apitest.Password, Type: formType}},
	} {
		c.call.Method, c.call.Path = "POST", "/management/orgs"+c.call.Path
		a := w.OK(c.call)
		if a.Str("action") != "new organization" || a.Str("status") != "ok" || a.Str("data", "organization", "name") != c.name {
			t.Errorf("%s: %s", c.name, a.Text)
		}
		owner, _ := a.Get("data", "owner").(apitest.Object)
		if owner["username"] != c.name || owner["activated"] != true || owner["adminUser"] != true || owner["applicationId"] != entity.ManagementID.String() {
			t.Errorf("%s: owner %v", c.name, owner)
		}
		if strings.Contains(strings.ToLower(a.Text), "password\"") {
			t.Errorf("%s: response contains a password: %s", c.name, a.Text)
		}
		token := w.Login(c.name, apitest.Password)
		org := w.OK(apitest.Call{Path: "/management/orgs/" + strings.ToUpper(c.name), Token: token})
		apps, _ := org.Get("organization", "applications").(apitest.Object)
		if _, ok := apps[strings.ToLower(c.name)+"/sandbox"]; !ok || len(apps) != 1 || org.Get("action") != nil {
			t.Errorf("%s: %s", c.name, org.Text)
		}
		if _, ok := org.Get("organization", "users", c.name).(apitest.Object); !ok {
			t.Errorf("%s: %s", c.name, org.Text)
		}
	}
	token := w.Login("Json", apitest.Password)
	org := w.OK(apitest.Call{Path: "/management/orgs/json", Token: token})
	if org.Str("organization", "properties", "plan") != "gold" || org.Get("organization", "passwordHistorySize") != 3.0 {
		t.Error(org.Text)
	}
	me := w.OK(apitest.Call{Path: "/management/users/json", Token: token})
	properties, _ := me.Get("data", "properties").(apitest.Object)
	nested, _ := properties["nested"].(apitest.Object)
	if len(properties) != 2 || properties["company"] != "Acme" || len(nested) != 1 {
		t.Errorf("properties of the owner: %s", me.Text)
	}
	if me.Str("data", "displayEmailAddress") != "J <b> <json@example.org>" ||
		me.Str("data", "htmldisplayEmailAddress") != `J &lt;b&gt; &lt;<a href="mailto:json@example.org">json@example.org</a>&gt;` {
		t.Error(me.Text)
	}

	full := apitest.Object{"organization": "x", "username": "x", "email": "x@example.org", "password": apitest.Password}
	for _, tc := range []struct {
		change apitest.Object
		want   string
	}{
		{apitest.Object{"organization": nil}, "400 illegal_argument"}, {apitest.Object{"organization": "  "}, "400 illegal_argument"}, {apitest.Object{"email": nil}, "400 illegal_argument"},
		{apitest.Object{"organization": "System"}, "400 illegal_argument"}, {apitest.Object{"organization": "a/b"}, "400 illegal_argument"},
		{apitest.Object{"organization": "1f0c9a52-5c31-11ee-8c99-0242ac120002"}, "400 illegal_argument"}, {apitest.Object{"organization": strings.Repeat("x", 300)}, "400 illegal_argument"},
		{apitest.Object{"username": "Me"}, "400 illegal_argument"}, {apitest.Object{"username": "resetpw"}, "400 illegal_argument"},
		{apitest.Object{"username": "1f0c9a52-5c31-11ee-8c99-0242ac120002"}, "400 illegal_argument"},
		{apitest.Object{"password": "abc"}, "400 error_password_policy_violation"}, {apitest.Object{"properties": 7}, "400 json_mapping"},
		{apitest.Object{"username": apitest.SuperuserName}, "400 duplicate_unique_property_exists"},
	} {
		body := apitest.Object{}
		for k, v := range full {
			body[k] = v
		}
		for k, v := range tc.change {
			body[k] = v
		}
		w.Rejected(tc.want, apitest.Call{Method: "POST", Path: "/management/orgs", Body: body})
	}
	w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: "/management/orgs?" + form("query"), Type: formType})
	w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: "/management/orgs?" + form("query"), Type: "application/json"})
	w.Rejected("400 json_mapping", apitest.Call{Method: "POST", Path: "/management/orgs?" + form("query"), Body: "[]"})
	w.Rejected("400 json_parse", apitest.Call{Method: "POST", Path: "/management/orgs", Body: "{"})
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: full}) // None of the rejected requests left any state behind.
}

func TestDuplicateNameLeavesNoPartialState(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for _, body := range []apitest.Object{
		{"organization": "ACME", "username": "n1", "email": "n1@example.org", "password": apitest.Password},
		{"organization": "n2", "username": "AcmeOwner", "email": "n2@example.org", "password": apitest.Password},
		{"organization": "n3", "username": "n3", "email": "ACME@example.org", "password": apitest.Password},
	} {
		a := w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: "/management/orgs", Body: body})
		if !strings.Contains(a.Str("exception"), "DuplicateUniquePropertyExistsException") {
			t.Error(a.Text)
		}
	}
	for _, n := range []string{"n1", "n2", "n3"} {
		w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: "/management/token",
			Body: apitest.Object{"grant_type": "password", "username": n + "@example.org", "password": apitest.Password}})
		w.Rejected("400 management", apitest.Call{Path: "/management/orgs/" + n, Token: w.Super})
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{"organization": n, "username": n, "email": n + "@example.org", "password": apitest.Password}})
	}
}

// TestConcurrentOrganizationCreationHasOneWinner verifies that exactly one of many concurrent
// requests to create the same organization succeeds.
func TestConcurrentOrganizationCreationHasOneWinner(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), nil)
	results := make([]string, 16)
	var wg sync.WaitGroup
	for i := range results {
		wg.Go(func() {
			a, err := w.Try(apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{
				"organization": []string{"race", "RACE", "Race"}[i%3], "username": fmt.Sprint("u", i), "email": fmt.Sprintf("u%d@example.org", i), "password": apitest.Password}})
			if results[i] = a.Error(); err != nil {
				results[i] = err.Error()
			}
		})
	}
	wg.Wait()
	slices.Sort(results)
	if results[0] != "200" || results[1] != "400 duplicate_unique_property_exists" || results[15] != results[1] {
		t.Errorf("%v", results)
	}
	if all := w.OK(apitest.Call{Path: "/management/orgs", Basic: apitest.SuperuserName + ":" + apitest.SuperuserPassword}); all.Get("count") != 1.0 {
		t.Error(all.Text)
	}
}

// TestRetriedCreationIsIdempotent verifies that a retry with the same Idempotency-Key returns the
// result of the first attempt.
func TestRetriedCreationIsIdempotent(t *testing.T) {
	t.Parallel()
	w := apitest.NewEmptyWorld(t, t.TempDir(), nil)
	c := apitest.Call{Method: "POST", Path: "/management/orgs", Header: map[string]string{"Idempotency-Key": "k1"},
		Body: apitest.Object{"organization": "once", "username": "once", "email": "once@example.org", "password": apitest.Password}}
	first, second := w.OK(c), w.OK(c)
	if a, b := first.Str("data", "organization", "uuid"), second.Str("data", "organization", "uuid"); a != b || a == "" {
		t.Errorf("organization UUID is %s, but the retry returned %s", a, b)
	}
	token := w.Login("once", apitest.Password)
	c = apitest.Call{Method: "POST", Path: "/management/orgs/once/credentials", Token: token, Header: map[string]string{"Idempotency-Key": "k2"}}
	if a, b := w.OK(c).Str("credentials", "client_secret"), w.OK(c).Str("credentials", "client_secret"); a != b || a == "" {
		t.Error("retry returned a different or empty client secret")
	}
}

// TestListOrganizations tests organization listings, including the superuser's list of all
// organizations.
func TestListOrganizations(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	for i := range 5 {
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Body: apitest.Object{
			"organization": fmt.Sprint("org", i), "email": fmt.Sprintf("o%d@example.org", i), "password": apitest.Password}})
	}
	var names []string
	path := "/management/orgs?limit=3"
	for range 10 {
		a := w.OK(apitest.Call{Path: path, Token: w.Super})
		list, _ := a.Get("organizations").([]any)
		if a.Get("count") != float64(len(list)) {
			t.Error(a.Text)
		}
		for i := range list {
			names = append(names, a.Str("organizations", i, "name"))
			if apps, _ := a.Get("organizations", i, "applications").(apitest.Object); len(apps) == 0 {
				t.Error(a.Text)
			}
		}
		cursor := a.Str("cursor")
		if cursor == "" {
			break
		}
		path = "/management/orgs?limit=3&cursor=" + cursor
	}
	if got := strings.Join(names, " "); got != "org4 org3 org2 org1 org0 other acme" {
		t.Errorf("listed %s", got)
	}
	w.Rejected("400 illegal_argument", apitest.Call{Path: "/management/orgs?cursor=!", Token: w.Super})
	w.OK(apitest.Call{Path: "/management/orgs?limit=x", Token: w.Super})
	all := w.OK(apitest.Call{Path: "/apps", Token: w.Super})
	if apps, _ := all.Get("applications").(apitest.Object); len(apps) != 9 || apps["acme/shop"] != w.Acme.AppID {
		t.Error(all.Text)
	}
}

func TestOrganizationCredentials(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	orgID, _ := entity.ParseID(w.Acme.ID)
	appID, _ := entity.ParseID(w.Acme.AppID)
	for _, tc := range []struct{ path, before, get, generate, id string }{
		{"/management/orgs/acme/credentials", w.Acme.Client, "get organization client credentials", "generate organization client credentials", auth.ClientID(auth.OwnerOrganization, orgID)},
		{"/management/orgs/acme/apps/shop/credentials", w.Acme.App, "get application client credentials", "generate application client credentials", auth.ClientID(auth.OwnerApplication, appID)},
		{"/acme/shop/credentials", "", "get application keys", "generate application keys", auth.ClientID(auth.OwnerApplication, appID)},
	} {
		a := w.OK(apitest.Call{Path: tc.path, Token: w.Acme.Owner})
		before := a.Str("credentials", "client_id") + ":" + a.Str("credentials", "client_secret")
		if a.Str("action") != tc.get || apitest.ClientID(before) != tc.id || (tc.before != "" && tc.before != before) {
			t.Errorf("%s: %s", tc.path, a.Text)
		}
		old := w.TokenOf("/acme/shop/token", before)
		a = w.OK(apitest.Call{Method: "POST", Path: tc.path, Token: w.Acme.Owner})
		after := a.Str("credentials", "client_id") + ":" + a.Str("credentials", "client_secret")
		if a.Str("action") != tc.generate || apitest.ClientID(after) != tc.id || before == after || len(apitest.ClientSecret(after)) != 31 {
			t.Errorf("%s: %s", tc.path, a.Text)
		}
		w.Rejected("401 auth_invalid_credentials", apitest.Call{Path: "/acme/shop/users", Basic: before})
		w.OK(apitest.Call{Path: "/acme/shop/users", Basic: after})
		w.Rejected(resttest.AuthInvalid, apitest.Call{Path: "/acme/shop/users", Token: old})
	}
}

// TestApplications tests creating, reading and deleting applications. TestRestore covers restoring
// them.
func TestApplications(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	apps := "/management/orgs/acme/apps"
	post := func(name any) apitest.Call {
		return apitest.Call{Method: "POST", Path: apps, Token: w.Acme.Owner, Body: apitest.Object{"name": name}}
	}
	made := w.OK(post("acme/Second"))
	second := made.Str("data", "acme/second")
	if second == "" || made.Str("entities", 0, "uuid") != second || made.Str("entities", 0, "name") != "acme/second" ||
		made.Str("action") != "new application for organization" || made.Get("entities", 0, "metadata", "collections", "users", "count") != 0.0 {
		t.Error(made.Text)
	}
	got := w.OK(apitest.Call{Path: apps + "/SECOND?x=1&access_token=" + w.Acme.Owner})
	if got.Str("application") != second || got.Str("applicationName") != "second" || got.Str("organization") != "acme" ||
		!strings.HasSuffix(got.Str("uri"), "/acme/second") || got.Str("params", "x", 0) != "1" || strings.Contains(got.Text, w.Acme.Owner) {
		t.Error(got.Text)
	}
	if list := w.OK(apitest.Call{Path: apps, Token: w.Acme.Owner}); list.Str("data", "acme/second") != second || list.Str("data", "acme/sandbox") == "" {
		t.Error(list.Text)
	}
	// The data API and the management API return the same application entity, with up-to-date
	// collection counts.
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/second", Token: w.Acme.Owner, Body: apitest.Object{"accesstokenttl": 5000, "color": "red"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/second/users", Token: w.Acme.Owner, Body: apitest.Object{"username": "kim", "password": "pw4kim"}})
	kim := w.UserToken("acme/second", "kim", "pw4kim")
	w.Usable(kim, "/acme/second/users/me")
	root, managed := w.OK(apitest.Call{Path: "/acme/second", Token: w.Acme.Owner}), w.OK(apitest.Call{Path: apps + "/second", Token: w.Acme.Owner})
	if diff := cmp.Diff(root.Get("entities"), managed.Get("entities")); diff != "" {
		t.Errorf("-application +management:\n%s", diff)
	}
	if e := "entities"; managed.Str(e, 0, "color") != "red" || managed.Get(e, 0, "metadata", "collections", "users", "count") != 1.0 ||
		managed.Get(e, 0, "metadata", "collections", "roles", "count") != 3.0 || managed.Get(e, 0, "partition") != nil {
		t.Error(managed.Text)
	}
	w.Rejected("409 application_already_exists", post("SECOND"))
	for _, name := range []any{nil, "", " ", "a b", "x/y", "other/x", "acme/", "ünï", "a", "apps", "1f0c9a52-5c31-11ee-8c99-0242ac120002", strings.Repeat("x", 300)} {
		w.Rejected("400 illegal_argument", post(name))
	}
	remove := func(path string) apitest.Call {
		return apitest.Call{Method: "DELETE", Path: apps + path, Token: w.Acme.Owner}
	}
	w.Rejected("400 illegal_argument", remove("/second"))
	w.Rejected("400 illegal_argument", remove("/second?confirm_application_identifier=shop"))
	w.Rejected("400 illegal_argument", remove("/second?confirm_application_identifier="+second))
	deleted := w.OK(remove("/second?confirm_application_identifier=second"))
	if deleted.Str("action") != "delete" || deleted.Str("application") != second || deleted.Str("params", "confirm_application_identifier", 0) != "second" {
		t.Error(deleted.Text)
	}
	w.Rejected("404 entity_not_found", remove("/second?confirm_application_identifier=second"))
	w.Rejected("404 entity_not_found", apitest.Call{Path: apps + "/second", Token: w.Acme.Owner})
	w.Rejected("404 organization_application_not_found", apitest.Call{Path: "/acme/second/users", Token: w.Acme.Owner})
	w.Rejected("404 organization_application_not_found", apitest.Call{Path: "/" + second + "/users", Token: w.Acme.Owner})
	// Tokens of the deleted application's users are invalid.
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/acme/second/users", Token: kim})
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/acme/shop/users", Token: kim})
	if list := w.OK(apitest.Call{Path: apps, Token: w.Acme.Owner}); list.Get("data", "acme/second") != nil {
		t.Error(list.Text)
	}
	if list := w.OK(apitest.Call{Path: apps + "?deleted=true", Token: w.Acme.Owner}); list.Str("data", "acme/second") != second {
		t.Error(list.Text)
	}
	again := w.OK(post("second")).Str("data", "acme/second")
	if again == second || again == "" {
		t.Error("recreated application did not get a new UUID")
	}
	w.Rejected("409 conflict", remove("/"+again+"?confirm_application_id="+again))
	w.OK(remove("/" + w.Acme.AppID + "?confirm_application_id=" + w.Acme.AppID))
	// Deleting the application invalidates the token of its OAuth client.
	w.Rejected("401 auth_bad_access_token", apitest.Call{Path: "/acme/second/users", Token: w.Acme.AppToken})
}

// TestAdminUsers tests administrator accounts and their JSON representations.
func TestAdminUsers(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	made := w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{
		"username": "kim", "email": "kim@example.org", "password": "pw4kim", "city": "Oslo", "activated": false, "disabled": true}})
	if made.Str("action") != "create user" || made.Str("data", "user", "username") != "kim" || made.Get("data", "user", "activated") != true ||
		made.Get("data", "user", "disabled") != false || made.Str("data", "user", "properties", "city") != "Oslo" || made.Str("data", "user", "name") != "kim@example.org" {
		t.Error(made.Text)
	}
	kim := w.Login("kim", "pw4kim")
	got := w.OK(apitest.Call{Path: "/management/users/kim@example.org", Token: kim})
	if got.Str("data", "token") != kim || got.Get("data", "organizations") == nil {
		t.Error(got.Text)
	}
	w.OK(apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Form("email", "pat@example.org", "password", "pw4pat"), Type: "application/x-www-form-urlencoded"})
	w.Login("pat@example.org", "pw4pat")
	w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "x"}})
	w.Rejected("400 duplicate_unique_property_exists", apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"username": "x", "email": "KIM@example.org"}})
	w.Rejected("400 error_password_policy_violation", apitest.Call{Method: "POST", Path: "/management/users", Body: apitest.Object{"email": "x@example.org", "password": "abc"}})

	owner := w.OK(apitest.Call{Path: "/management/users/me", Token: w.Acme.Owner})
	if owner.Str("data", "token") != w.Acme.Owner || owner.Str("data", "organizations", "acme", "applications", "acme/shop") != w.Acme.AppID ||
		owner.Str("data", "organizations", "acme", "users", "acmeowner", "uuid") != w.Acme.OwnerID {
		t.Error(owner.Text)
	}
	shallow := w.OK(apitest.Call{Path: "/management/users/me?shallow=true", Token: w.Acme.Owner})
	if shallow.Str("data", "organizations", "acme", "uuid") != w.Acme.ID || shallow.Get("data", "organizations", "acme", "users") != nil {
		t.Error(shallow.Text)
	}
	bySuper := w.OK(apitest.Call{Path: "/management/users/acmeowner", Basic: apitest.SuperuserName + ":" + apitest.SuperuserPassword})
	w.Usable(bySuper.Str("data", "token"), "/management/orgs/acme")
	byClient := w.OK(apitest.Call{Path: "/management/orgs/acme/users/acmeowner", Token: w.Acme.ClientToken})
	if byClient.Get("data", "token") != nil || byClient.Str("data", "organizations", "acme", "uuid") != w.Acme.ID {
		t.Error(byClient.Text)
	}
	members := w.OK(apitest.Call{Path: "/management/orgs/acme/users", Token: w.Acme.ClientToken})
	if list, _ := members.Get("data").([]any); len(list) != 1 || members.Str("data", 0, "email") != "acme@example.org" {
		t.Error(members.Text)
	}
}

// TestPasswords tests password changes, and creating an organization for an existing administrator.
func TestPasswords(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	change := func(body apitest.Object, token string) apitest.Call {
		return apitest.Call{Method: "PUT", Path: "/management/users/acmeowner/password", Body: body, Token: token}
	}
	w.Rejected("400 auth_invalid_username_or_password", change(apitest.Object{"oldpassword": "wrong", "newpassword": "next-one"}, ""))
	w.Rejected("400 illegal_argument", change(apitest.Object{"newpassword": "next-one"}, w.Acme.Owner))
	w.Rejected("400 error_password_policy_violation", change(apitest.Object{"oldpassword": apitest.Password, "newpassword": "abc"}, ""))
	before := w.OK(apitest.Call{Path: "/management/me", Token: w.Acme.Owner}).Get("passwordChanged").(float64)
	if a := w.OK(change(apitest.Object{"oldpassword": apitest.Password, "newpassword": "next-one"}, w.Acme.Owner)); a.Str("action") != "set user password" {
		t.Error(a.Text)
	}
	w.Login("acmeowner", "next-one")
	after := w.OK(apitest.Call{Path: "/management/me", Token: w.Acme.Owner}).Get("passwordChanged").(float64) // The token remains valid.
	if after <= before {
		t.Errorf("passwordChanged %f, then %f", before, after)
	}
	w.OK(change(apitest.Object{"newpassword": "third-one"}, w.Super))
	w.OK(change(apitest.Object{"password": "third-one", "newpassword": strings.Repeat("long", 40)}, ""))
	w.Login("acmeowner", strings.Repeat("long", 40))
	w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: "/management/token",
		Body: apitest.Object{"grant_type": "password", "username": "acmeowner", "password": strings.Repeat("long", 39) + "lon!"}})

	earlier := w.Login("acmeowner", strings.Repeat("long", 40))
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Token: w.Super, Body: apitest.Object{"organization": "second", "email": "acme@example.org"}})
	token := w.Login("acmeowner", strings.Repeat("long", 40))
	me := w.OK(apitest.Call{Path: "/management/users/me", Token: token})
	if me.Get("data", "organizations", "second") == nil || me.Get("data", "organizations", "acme") == nil {
		t.Error(me.Text)
	}
	w.Usable(earlier, "/management/orgs/second") // Tokens issued earlier also grant access to the new organization.
	w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: "/management/orgs", Token: w.Super, Body: apitest.Object{"organization": "third", "email": "nobody@example.org"}})

	user := "/acme/shop/users/lee/password"
	w.Rejected("400 auth_invalid_username_or_password", apitest.Call{Method: "PUT", Path: user, Body: apitest.Object{"oldpassword": "x", "newpassword": "pw4lee2"}})
	w.OK(apitest.Call{Method: "PUT", Path: user, Body: apitest.Object{"oldpassword": "pw4lee", "newpassword": "pw4lee2"}})
	w.OK(apitest.Call{Method: "PUT", Path: user, Body: apitest.Object{"newpassword": "pw4lee3"}, Token: w.Acme.AppToken})
	w.UserToken("acme/shop", "lee", "pw4lee3")
}

// TestSecretsStaySecret verifies that secrets never appear in the log or in echoed parameters, even
// when a request fails.
func TestSecretsStaySecret(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorld(t)
	a := w.OK(apitest.Call{Path: "/acme/shop/users?access_token=" + w.Acme.Owner + "&client_id=q1&client_secret=q2&password=q3&token=q4&Username=q5&limit=1"})
	params, _ := a.Get("params").(apitest.Object)
	if text, _ := json.Marshal(params); string(text) != `{"limit":["1"]}` {
		t.Errorf("params %s", text)
	}
	w.Request(apitest.Call{Path: "/acme/shop/users", Token: "YWMt-not-a-token"})
	w.Request(apitest.Call{Path: "/management/token?" + apitest.Form("grant_type", "password", "username", "acmeowner", "password", "wrong-secret")})
	log := w.Log.String()
	for _, s := range []string{apitest.Password, "pw4lee", "wrong-secret", apitest.SuperuserPassword, "YWMt", w.Acme.Owner, w.Acme.User, apitest.ClientSecret(w.Acme.Client), apitest.ClientSecret(w.Acme.App), "$2a$"} {
		if strings.Contains(log, s) {
			t.Errorf("the log repeats %q", s)
		}
	}
	if !strings.Contains(log, "level=") {
		t.Error("nothing was logged at all")
	}
}

// TestOrganizationsSurviveRestart verifies that accounts, tokens and client credentials survive a
// restart.
func TestOrganizationsSurviveRestart(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	first := apitest.NewEmptyWorld(t, dir, nil)
	acme := first.NewOrg("acme")
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	w := apitest.NewEmptyWorld(t, dir, nil)
	w.Acme = acme
	w.Usable(w.Acme.Owner, "/management/orgs/acme")
	w.Usable(w.Acme.User, "/acme/shop/users/me")
	w.Usable(w.Acme.AppToken, "/acme/shop/users")
	w.UserToken("acme/shop", "lee", "pw4lee")
	w.OK(apitest.Call{Path: "/acme/shop/users", Basic: w.Acme.Client})
	w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
}
