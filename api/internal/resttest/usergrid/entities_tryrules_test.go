package usergrid_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

// TestTryRules verifies that _rules/try reports to an administrator whether a caller's request
// would be allowed and, if not, why.
func TestTryRules(t *testing.T) {
	s := newRestrictedApp(t)
	s.grant("get,put,post,delete:/${data}/**")
	mods := apitest.UUIDOf(t, s.admin.OK("POST", "/groups", `{"path":"staff/mods"}`))
	s.admin.OK("POST", "/groups/staff/mods/users/bo", "")
	s.admin.OK("POST", "/notes", fmt.Sprintf(`[{"name":"milk","owner":%q,"shared":true},{"name":"salt","owner":%q},{"name":"tea","owner":%q}]`, s.boID, s.anaID, s.boID))
	s.admin.OK("PUT", "/notes/_settings", `{"rules":{"read":"owner = ${user} or shared = true or ${groups} = 'staff/mods'","create":"price < 5 and not free = true","update":"owner = ${user} and not price = 0","delete":"${groups} = 'staff/mods'"},
		"stamp":{"owner":"${user}"}}`)
	yes := func(method, path string) string {
		return fmt.Sprintf(`{"allowed":true,"permission":{"granted":"%s:/${data}/**","needed":"%s:%s"}`, method, method, path)
	}
	no := func(method, path, rule, on, part string) string {
		return fmt.Sprintf(`{"allowed":false,"permission":{"granted":"%s:/${data}/**","needed":"%s:%s"},"rule":{"failed":%q,"name":%q,"on":%q}}`, method, method, path, part, rule, on)
	}
	const read = "owner = ${user} or shared = true or ${groups} = 'staff/mods'"
	for _, tc := range []struct{ body, want string }{
		{`{"as":"ana","method":"GET","entity":"milk"}`, yes("get", "/notes/milk") + "}"},
		{`{"as":"ana@example.test","entity":"tea"}`, no("get", "/notes/tea", "read", "stored", read)},
		{`{"as":"` + s.anaID + `","method":"put","entity":"milk","body":{"price":3}}`, no("put", "/notes/milk", "update", "stored", "owner = ${user}")},
		{`{"as":"ana","method":"PUT","entity":"salt","body":{"price":3}}`, yes("put", "/notes/salt") + "}"},
		{`{"as":"ana","method":"PUT","entity":"salt","body":{"price":0}}`, no("put", "/notes/salt", "update", "new", "not price = 0")},
		{`{"as":"ana","method":"PUT","entity":"salt","body":{"owner":"x"}}`, no("put", "/notes/salt", "stamp", "new", `The property "owner" is set by the server, and cannot be changed`)},
		{`{"as":"ana","method":"DELETE","entity":"salt"}`, no("delete", "/notes/salt", "delete", "stored", "${groups} = 'staff/mods'")},
		{`{"as":"ana","method":"POST","body":{"price":3}}`, yes("post", "/notes") + "}"},
		{`{"as":"ana","method":"POST","body":{"price":7}}`, no("post", "/notes", "create", "new", "price < 5")},
		{`{"as":"ana","method":"PUT","entity":"new","body":{"price":7}}`, no("put", "/notes/new", "create", "new", "price < 5")},
		{`{"as":"ana","entity":"tea","settings":{"rules":{"read":"true"}}}`, yes("get", "/notes/tea") + "}"},
		{`{"as":"ana","entity":"milk","settings":{"rules":{"read":"price = 1"}}}`, no("get", "/notes/milk", "read", "stored", "price = 1")},
		{`{"as":"ana","method":"POST","settings":{"rules":{"create":"author = ${user} and price = 9"},"stamp":{"author":"${user}"},"defaults":{"price":9}}}`, yes("post", "/notes") + "}"},
		{`{"as":"ana"}`, yes("get", "/notes") + `,"query":"owner = '` + s.anaID + `' or shared = true"}`},
		{`{"method":"GET"}`, `{"allowed":false,"permission":{"granted":null,"needed":"get:/notes"},"query":"shared = true"}`},
		{`{"as":null,"method":"GET","entity":"tea"}`, fmt.Sprintf(`{"allowed":false,"permission":{"granted":null,"needed":"get:/notes/tea"},"rule":{"failed":%q,"name":"read","on":"stored"}}`, read)},
	} {
		a := s.admin.Request("POST", "/notes/_rules/try", tc.body)
		var got, want any
		if err := errors.Join(json.Unmarshal([]byte(dataField(t, a.Body)), &got), json.Unmarshal([]byte(tc.want), &want)); err != nil {
			t.Fatalf("%s: %v", tc.body, err)
		}
		if a.Status != 200 || a.Fields["action"] != "try rules" || !reflect.DeepEqual(got, want) {
			t.Errorf("%s:\n%s, want\n%s", tc.body, a.Body, tc.want)
		}
	}
	if got := apitest.Names(s.admin.OK("GET", "/notes?ql="+url.QueryEscape("order by name"), "")); got != "milk salt tea" {
		t.Errorf("dry run modified data: %s", got)
	}
	s.admin.OK("DELETE", "/groups/"+mods, "")
	s.ana.Fails("POST", "/notes/_rules/try", `{}`, 401, "unauthorized")
	for body, want := range map[string]int{`{"as":"nobody"}`: 400, `{"settings":[]}`: 400, `{"settings":{"rules":{"read":"a ="}}}`: 400, `[]`: 400, ``: 400, `{"as":7}`: 400, `{"method":"PATCH"}`: 400, `{"method":"DELETE"}`: 400, `{"entity":"nothing"}`: 404, `{"method":"POST","body":[]}`: 400} {
		if a := s.admin.Request("POST", "/notes/_rules/try", body); a.Status != want {
			t.Errorf("%s: %d %s, want %d", body, a.Status, a.Body, want)
		}
	}
	s.admin.Fails("GET", "/notes/_rules/try", "", 405, "unsupported_service_operation")
}

func TestTryRulesLimitsWork(t *testing.T) {
	s := newRestrictedApp(t)
	list := func(format string, n int) string {
		items := make([]string, n)
		for i := range items {
			items[i] = fmt.Sprintf(format, i)
		}
		return strings.Join(items, ",")
	}
	s.admin.OK("POST", "/notes", `{"name":"milk",`+list(`"é%d":1`, 500)+`}`)
	// Each protected path is looked up in the stored entity.
	s.admin.Fails("POST", "/notes/_rules/try", `{"method":"PUT","entity":"milk","settings":{"readOnly":["p"]},"body":{`+list(`"p.%d":null`, 1000)+`}}`, 413, "request_too_large")
	s.admin.Fails("POST", "/notes/_rules/try", `{"settings":{"hidden":[`+list(`"p%d"`, 65)+`]}}`, 400, "illegal_argument")
}
