package extensions_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// This file extends TestWritersAgree to CSV imports, cascades and accounts.

// adminClient returns a client for a collection, and makes an administrator the trial's caller.
func (r *writerTrial) adminClient(collection string) *writerClient {
	r.token = r.AdminToken
	return &writerClient{writerTrial: r, collection: collection}
}

// checkCSV compares a CSV import with an administrator's POST of each row.
func (r *writerTrial) checkCSV() {
	s, env, c := r.settings(false), r.transfers(), r.adminClient("requests")
	r.configure(s, "rows", "requests")
	columns := [][]string{
		{"n", "1", "5", "-1"}, {"status", `"open"`, `"closed"`}, {"code", `"x"`, `"X"`, `"y"`}, {"draft", "true", "false"},
		{"target", `"` + r.target + `"`, `"00000000-0000-7000-8000-000000000001"`},
	}
	file, rejected := "name,n,status,code,draft,target", 0
	for i := range testscale.Pick(12, 40) {
		file += fmt.Sprint("\nrow", i)
		members := []string{fmt.Sprintf(`"name":"row%d"`, i)}
		for _, column := range columns {
			file += ","
			if r.oneIn(2) {
				value := r.pick(column[1:]...)
				file, members = file+value, append(members, fmt.Sprintf("%q:%s", column[0], value))
			}
		}
		if c.plain(logicalWrite{Op: "create", Body: json.RawMessage(jsonObject(members))}) != written {
			rejected++
		}
	}
	r.T.Logf("import with the settings %s:\n%s", s.fields, file)
	job := uploadImport(env.TransferEnv, resttest.ShopManagement, "rows", "csv", file)
	waitForJob(env.TransferEnv, job)
	r.requireEqual("imported rows", r.stored("rows"), r.stored("requests"))
	env.wantText("shop", "GET ~"+strings.TrimPrefix(job, resttest.ShopManagement), 200, fmt.Sprintf(`"failedLineCount":%d`, rejected))
}

// cascadeCollections are changed by cascades and by plain requests, respectively.
var cascadeCollections = []string{"dependents", "manuals"}

// checkCascades deletes a target through each writer, and compares the effect on its dependents
// with that of an administrator's requests.
func (r *writerTrial) checkCascades() {
	s, action := r.settings(true), r.pick("cascade", "clear")
	s.fields["references"] = json.RawMessage(`{"room":{"collection":"rooms","onDelete":"` + action + `"}}`)
	r.T.Logf("cascades with the settings %s", s.fields)
	r.configure(s, cascadeCollections...)
	dependents, manuals := r.adminClient("dependents"), r.adminClient("manuals")
	effect := logicalWrite{Op: map[string]string{"cascade": "delete", "clear": "update"}[action], Body: json.RawMessage(`{"room":null}`)}
	for i, kind := range r.kinds {
		room := r.AsAdmin("POST", "/rooms", apitest.Object{"name": kind.collection}).Str("entities", 0, "uuid")
		for k := range 3 {
			effect.Name = fmt.Sprint(kind.collection, k)
			members := append(r.members(true), fmt.Sprintf(`"name":%q`, effect.Name))
			if k > 0 {
				members = append(members, fmt.Sprintf(`"room":%q`, room))
			}
			create := logicalWrite{Op: "create", Body: json.RawMessage(jsonObject(members))}
			dependents.plain(create)
			if manuals.plain(create) == written && k > 0 {
				manuals.plain(effect)
			}
		}
		if class := r.send(i, r.adminClient("rooms"), logicalWrite{Op: "delete", Name: kind.collection}); class != written {
			r.T.Fatalf("deletion of a room through %s: %s", kind.collection, class)
		}
		waittest.Until(r.T, "the cascade has the effect of the requests", func() bool { return maps.Equal(r.stored("dependents"), r.stored("manuals")) })
	}
	r.WaitForQueue(0)
	r.requireEqual("triggers of cascades", r.triggers("dependents"), r.triggers("manuals"))
}

// checkAccounts applies the same changes to one user for each writer. The users must then have the
// same status, and their tokens and passwords must be equally valid.
func (r *writerTrial) checkAccounts() {
	const password = "correct horse battery"
	changes := make([]string, testscale.Pick(4, 10))
	for k := range changes {
		changes[k] = r.pick(`"disabled":true`, `"disabled":false`, `"activated":false`, `"activated":true`, `"confirmed":true`,
			`"email":"new.NAME@example.org"`, `"email":null`, `"oldpassword":"`+password+`","newpassword":"another long password"`)
	}
	var want []string
	for i, kind := range r.kinds {
		name := kind.collection
		r.AsAdmin("POST", "/users", apitest.Object{"username": name, "name": name, "email": name + "@example.org", "password": password})
		token := r.UserToken("acme/shop", name, password)
		var got []string
		for k, change := range changes {
			body := fmt.Sprintf(`{%s,"step":%d}`, strings.ReplaceAll(change, "NAME", name), k)
			class := r.send(i, r.adminClient("users"), logicalWrite{Op: "update", Name: name, Body: json.RawMessage(body)})
			user := r.entitiesOf(r.AsAdmin("GET", "/users/"+name, nil))[0]
			user["deactivated"], user["picture"] = user["deactivated"] != nil, nil
			session := r.try(resttest.ShopRequest(token, "GET", "/users/me", ""))
			got = append(got, fmt.Sprintln(change, class, strings.ReplaceAll(encodeSorted(user), name, "NAME"), session.Status))
		}
		signIn := r.try(resttest.ShopRequest("", "POST", "/token", apitest.Object{"grant_type": "password", "username": name, "password": password}))
		got = append(got, signIn.Str("error_description"))
		if i == 0 {
			want = got
		} else if !slices.Equal(got, want) {
			r.T.Errorf("account changes through %s:\n got %s\nwant %s", name, got, want)
		}
	}
}
