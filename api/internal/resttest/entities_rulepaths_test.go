package resttest_test

import (
	"strings"
	"testing"
)

func TestRulesCannotFollowReferences(t *testing.T) {
	_, r := newDefaultApp(t)
	const rules, references = `"rules":{"create":"Room.members = ${user}"}`, `"references":{"room":{"collection":"rooms"}}`
	rejected := func(path, body string) {
		t.Helper()
		if a, err := r.Do("PUT", path, r.Token, body); err != nil || a.Status != 400 || !strings.Contains(a.Body, "follow") {
			t.Errorf("PUT %s %s: %v %d %.300s", path, body, err, a.Status, a.Body)
		}
	}
	rejected(r.App+"/posts/_settings", "{"+rules+","+references+"}")
	r.OK("PUT", "/notes/_settings", "{"+rules+"}")
	rejected(r.App+"/notes/_settings", "{"+references+"}")
	rejected(r.App+"/notes/_settings", `{"stamp":{"room":"${user}"}}`)
	r.OK("PUT", "/links/_settings", "{"+references+"}")
	rejected(r.App+"/links/_settings", "{"+rules+"}")
	r.OK("PUT", "/links/_settings", "{"+rules+`,"references":null}`)
	rejected("/management/orgs/acme/apps/shop/config", `{"version":1,"access":"open","collections":{"chats":{`+rules+","+references+"}}}")
}
