package extensions_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// banShop is an application in which lee has every permission and belongs to two groups.
type banShop struct {
	*resttest.Shop
	banned string // UUID of the group
}

func newBanShop(t *testing.T) *banShop {
	t.Parallel()
	w := apitest.NewWorld(t)
	s := &banShop{Shop: &resttest.Shop{World: w, AdminToken: w.Acme.Owner, LeeToken: w.Acme.User}}
	s.configure(`{}`)
	s.AsAdmin("POST", "/users/lee/permissions", `{"permission": "get,post,put,delete:/**"}`)
	s.banned = s.AsAdmin("POST", "/users/lee/groups/banned", nil).Str("entities", 0, "uuid")
	s.AsAdmin("POST", "/users/lee/groups/chess", nil)
	return s
}

func (s *banShop) configure(collections string) apitest.Result {
	s.T.Helper()
	body := `{"version": 1, "access": "owner", "groups": ["banned", "chess"], "teams": {"roles": ["admin", "member", "muted"]}, "collections": ` + collections + `}`
	return s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/config?allowDestructive=true", Token: s.AdminToken, Body: body})
}

// setRule sets the read rule of the collection posts.
func (s *banShop) setRule(rule string) {
	s.T.Helper()
	s.configure(`{"rooms": {}, "posts": {"rules": {"read": "` + rule + `"}, "immutable": ["team"],
		"references": {"room": {"collection": "rooms"}, "team": {"collection": "groups"}}}}`)
}

func (s *banShop) asLee(method, path string, body any) apitest.Result {
	s.T.Helper()
	return s.OK(resttest.ShopRequest(s.LeeToken, method, path, body))
}

func (s *banShop) deniesLee(method, path string, body any) {
	s.T.Helper()
	s.Fails("401 unauthorized", "only an administrator may", resttest.ShopRequest(s.LeeToken, method, path, body))
}

func TestUserCannotLeaveNegatedGroup(t *testing.T) {
	s := newBanShop(t)
	for _, c := range []struct {
		rule    string
		negated string // groups that lee cannot leave
	}{
		{"${groups} != 'banned'", "banned"},
		{"not ${groups} = 'banned' and ${groups} = 'chess'", "banned"},
		{"not (closed = true or ${groups} = 'banned')", "banned"},
		{"not (not ${groups} != 'banned')", "banned"},
		{"room in (select uuid from rooms where ${groups} != 'banned')", "banned"},
		{"room not in (select uuid from rooms where ${groups} = 'banned')", "banned"},
		{"not room in (select uuid from rooms where ${groups} = 'banned')", "banned"},
		{"blocked != ${groups}", "banned chess"},
		{"room.blocked != ${groups}", "banned chess"},
		{"team != ${groups:member}", "banned chess"},
		{"team != ${groups:muted}", ""},
		{"not ${groups} != 'banned'", ""},
		{"room not in (select uuid from rooms where ${groups} != 'banned')", ""},
		{"team = ${groups} and ${groups} != '$anonymous' and owner != ${user}", ""},
	} {
		t.Log(c.rule)
		s.setRule(c.rule)
		for _, group := range []string{"banned", "chess"} {
			path := "/users/lee/groups/" + group
			if strings.Contains(c.negated, group) {
				s.deniesLee("DELETE", path, nil)
				s.deniesLee("DELETE", "/groups/"+group, nil)
				s.AsAdmin("DELETE", path, nil)
			} else {
				s.asLee("DELETE", path, nil)
			}
			s.AsAdmin("POST", path, nil)
		}
	}
}

func TestNoRouteLiftsBan(t *testing.T) {
	s := newBanShop(t)
	s.configure(`{"posts": {"rules": {"read": "${groups} != 'banned'"}}, "rooms": {"rules": {"read": "true", "update": "true", "delete": "true"}},
		"floors": {"rules": {"read": "true", "delete": "true"}}}`)
	s.AsAdmin("PUT", "/rooms/_settings", `{"uniqueName": true, "references": {"floors": {"collection": "floors", "onDelete": "cascade", "list": true}}}`)
	s.AsAdmin("PUT", "/groups/_settings", `{"references": {"room": {"collection": "rooms", "onDelete": "cascade"}}}`)
	floor := s.AsAdmin("POST", "/floors", `{"a": 1}`).Str("entities", 0, "uuid")
	room := s.AsAdmin("POST", "/rooms", `{"name": "hall", "floors": ["`+floor+`"]}`).Str("entities", 0, "uuid")
	other := s.AsAdmin("POST", "/rooms", `{"name": "other"}`).Str("entities", 0, "uuid")
	s.AsAdmin("PUT", "/groups/banned", `{"room": "`+room+`"}`)
	s.AsAdmin("POST", "/users", `{"username": "kim"}`)
	s.AsAdmin("POST", "/users/kim/groups/banned", nil)
	s.AsAdmin("POST", "/posts", `{"name": "secret"}`)
	query := func(text string) string { return "?ql=" + url.QueryEscape(text) }

	for _, path := range []string{
		"/users/me/groups/banned", "/user/LEE/group/" + s.banned, "/groups/banned/users/me", "/groups/banned/users/kim",
		"/groups/chess/users/lee/groups/banned", "/users/me/groups" + query("path = 'banned'"), "/groups/banned/users" + query("select *"),
		"/groups/banned/users" + query("username = 'lee' or username = 'kim'"),
		"/groups/banned", "/groups/" + s.banned, "/rooms/hall", "/floors/" + floor,
	} {
		s.deniesLee("DELETE", path, nil)
	}
	for _, path := range []string{"/groups/banned", "/groups/" + s.banned, "/users/me/groups/banned"} {
		s.deniesLee("PUT", path, `{"Path": "free"}`)
		s.deniesLee("PUT", path, `{"room": "`+other+`"}`)
	}
	s.deniesLee("POST", "/_batch", `{"operations": [{"method": "DELETE", "path": "/rooms/hall"}]}`)
	otherFloor := s.AsAdmin("POST", "/floors", `{"a": 2}`).Str("entities", 0, "uuid")
	s.deniesLee("POST", "/_batch", `{"operations": [{"method": "PUT", "path": "/rooms/`+room+`", "body": {"name": "x"}},
		{"method": "DELETE", "path": "/rooms/x"}]}`)
	s.deniesLee("POST", "/_batch", `{"operations": [{"method": "PUT", "path": "/rooms/`+room+`", "body": {"floors": ["`+otherFloor+`"]}},
		{"method": "DELETE", "path": "/floors/`+otherFloor+`"}]}`)
	// These requests fail for another reason, or skip the group.
	for _, c := range [][3]string{
		{"DELETE", "/groups" + query("path = 'banned'")},
		{"DELETE", "/rooms" + query("name = 'hall'")},
		{"DELETE", "/floors" + query("select *")},
		{"DELETE", "/users/me/connections/groups/banned"},
		{"DELETE", "/_teams/" + s.banned + "/members/me"},
		{"PUT", "/groups" + query("path = 'banned'"), `{"path": "free"}`},
		{"PUT", "/users/me/groups" + query("path = 'banned'"), `{"path": "free"}`},
		{"POST", "/_batch", `{"operations": [{"method": "DELETE", "path": "/users/me/groups/groups/banned"}]}`},
		{"POST", "/_batch", `{"operations": [{"method": "DELETE", "path": "/groups/banned"}]}`},
	} {
		a := s.Request(resttest.ShopRequest(s.LeeToken, c[0], c[1], c[2]))
		if a.Status >= 500 {
			t.Errorf("%v: got %s", c, a.Text)
		}
	}
	if got := s.AsAdmin("GET", "/groups/banned/users", nil).Each("entities", "username"); len(got) != 2 {
		t.Errorf("got the members %v, want kim and lee", got)
	}
	s.AsAdmin("GET", "/floors/"+floor, nil)
	s.AsAdmin("GET", "/rooms/hall", nil)

	s.asLee("PUT", "/groups/banned", `{"path": "banned", "title": "Banned"}`)
	s.asLee("PUT", "/groups/chess", `{"path": "go"}`)
	s.asLee("DELETE", "/groups/go", nil)
	s.asLee("DELETE", "/rooms/"+other, nil)
	for want, lift := range []string{"/groups/banned/users/lee", "/groups/banned"} {
		if got := s.asLee("GET", "/posts", nil).Each("entities", "name"); len(got) != want {
			t.Errorf("got the posts %v, want %d", got, want)
		}
		s.AsAdmin("DELETE", lift, nil)
	}
}

func TestUserCannotDropNegatedTeamRole(t *testing.T) {
	s := newBanShop(t)
	team := "/_teams/" + s.asLee("POST", "/_teams", `{"name": "Acme"}`).Str("entities", 0, "uuid")
	lee := team + "/members/" + s.asLee("GET", "/users/me", nil).Str("entities", 0, "uuid")
	kim := team + "/members/" + s.AsAdmin("POST", "/users", `{"username": "kim"}`).Str("entities", 0, "uuid")
	group := strings.Replace(team, "_teams", "groups", 1)

	s.setRule("team != ${groups:muted}")
	s.AsAdmin("PUT", kim, `{"role": "muted"}`)
	s.asLee("PUT", kim, `{"role": "admin"}`) // A team admin manages the roles of the other members.
	s.asLee("PUT", lee, `{"role": "muted"}`)
	s.deniesLee("DELETE", lee, nil)
	s.deniesLee("DELETE", "/users/me"+group, nil)
	s.AsAdmin("PUT", "/rooms/_settings", `{"rules": {"read": "true", "delete": "true"}}`)
	s.AsAdmin("PUT", "/groups/_settings", `{"references": {"room": {"collection": "rooms", "onDelete": "cascade"}}}`)
	room := s.AsAdmin("POST", "/rooms", `{"a": 1}`).Str("entities", 0, "uuid")
	s.AsAdmin("PUT", group, `{"room": "`+room+`"}`)
	s.deniesLee("DELETE", "/rooms/"+room, nil)
	s.AsAdmin("PUT", lee, `{"role": "admin"}`)

	s.setRule("team != ${groups:admin,muted}")
	s.deniesLee("PUT", lee, `{"role": "member"}`)
	s.deniesLee("DELETE", team, nil)

	s.setRule("team != ${groups}")
	s.deniesLee("DELETE", kim, nil)
	s.deniesLee("DELETE", team, nil)
	s.asLee("PUT", lee, `{"role": "member"}`)
	s.deniesLee("DELETE", team+"/members/me", nil)

	s.setRule("team != ${groups:muted}")
	s.asLee("DELETE", team+"/members/me", nil)
}
