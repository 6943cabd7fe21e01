package extensions_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// namesIn returns a property of each entity of a collection, separated by spaces.
func namesIn(s *resttest.Shop, collection, property string) string {
	var names []string
	all, _ := s.AsAdmin("GET", "/"+collection+"?limit=1000", nil).Get("entities").([]any)
	for _, e := range all {
		names = append(names, fmt.Sprint(e.(map[string]any)[property]))
	}
	return strings.Join(names, " ")
}

// addDevice links a new device to a user, and stores receipts whose notifierId is the device's
// name.
func addDevice(s *resttest.Shop, user, name string, receipts int) {
	id := s.AsAdmin("POST", "/users/"+user+"/devices", apitest.Object{"name": name}).Str("entities", 0, "uuid")
	items := make([]command.NewEntity, receipts)
	for i := range items {
		items[i] = command.NewEntity{ID: entity.NewID(), Created: 1, Modified: 1, JSON: fmt.Appendf(nil, `{"deviceId":%q,"notifierId":%q}`, id, name)}
	}
	app := s.Application().Number
	for chunk := range slices.Chunk(items, 300) {
		op := command.CreateEntities{Rules: command.Rules{Collection: "receipts", Type: "receipt"}, Items: chunk}
		out, err := s.Node.Propose(s.T.Context(), app, command.Command{App: app, Op: op})
		if err != nil || out.Fault != nil {
			s.T.Fatal(err, out.Fault)
		}
	}
}

func TestDeletedUserLeavesNoDevices(t *testing.T) {
	for name, tc := range map[string]struct {
		access, deletion string
		receipts         int
		want             string
	}{
		"single": {"owner", "/users/ana", 1, "other"},
		"query":  {"owner", "/users?ql=username%3D'ana'", 1, "other"},
		"task":   {"owner", "/users/ana", 2100, "other"}, // more than one command deletes
		"open":   {"open", "/users/ana", 1, "other tablet phone"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := resttest.ShopIn(apitest.NewWorld(t))
			s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/access", Token: s.AdminToken, Body: apitest.Object{"access": tc.access}})
			s.AsAdmin("POST", "/users", `[{"username":"ana"},{"username":"bo"}]`)
			addDevice(s, "ana", "phone", tc.receipts)
			addDevice(s, "ana", "tablet", 0)
			addDevice(s, "bo", "other", 1)
			s.AsAdmin("DELETE", tc.deletion, nil)
			waittest.Until(t, "the remaining devices and receipts", func() bool {
				return namesIn(s, "devices", "name") == tc.want && namesIn(s, "receipts", "notifierId") == strings.Replace(tc.want, " tablet", "", 1)
			})
		})
	}
}

func TestDeletedUserDestroysOnlyOwnDeviceData(t *testing.T) {
	for name, tc := range map[string]struct{ rules, want string }{
		"no rules":         {`{}`, ""},
		"read-only":        {`{"read":"true","update":"false","delete":"false"}`, "phone"},
		"other owner":      {`{"read":"true","update":"owner = ${user}","delete":"true"}`, "phone"},
		"owner":            {`{"read":"true","update":"holder = ${user} or team = ${groups}","delete":"holder = ${user}"}`, ""},
		"undeletable":      {`{"read":"true","update":"true","delete":"false"}`, "phone"},
		"negated property": {`{"read":"true","update":"not name = ${user.blocked}","delete":"true"}`, "phone"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := resttest.ShopIn(apitest.NewWorld(t))
			s.OK(apitest.Call{Method: "PUT", Path: resttest.ShopManagement + "/access", Token: s.AdminToken, Body: apitest.Object{"access": "owner"}})
			users := s.AsAdmin("POST", "/users", `[{"username":"ana"},{"username":"mal"}]`)
			addDevice(s, "ana", "phone", 1)
			owners := apitest.Object{"owner": users.Str("entities", 0, "uuid"), "holder": users.Str("entities", 1, "uuid")}
			device := s.AsAdmin("PUT", "/devices/phone", owners).Str("entities", 0, "uuid")
			s.AsAdmin("PUT", "/users/_settings?allowDestructive=true", `{"readOnly":["blocked"]}`)
			if tc.rules != `{}` {
				s.AsAdmin("PUT", "/devices/_settings", `{"rules":`+tc.rules+`}`)
			}
			for range 2 { // Repeating the link must not extend it to earlier receipts.
				s.AsAdmin("POST", "/users/mal/devices/"+device, nil)
			}
			s.AsAdmin("DELETE", "/users/mal", nil)
			devices := namesIn(s, "devices", "name")
			receipts := namesIn(s, "receipts", "notifierId")
			if devices != tc.want || receipts != tc.want {
				t.Errorf("devices = %q and receipts = %q, want %q for both", devices, receipts, tc.want)
			}
		})
	}
}

func TestReusedUUIDDoesNotStopErasure(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	ana := s.AsAdmin("POST", "/users", `{"username":"ana"}`).Str("entities", 0, "uuid")
	activity := `{"verb":"post","actor":{"uuid":"` + ana + `","displayName":"Ana"}}`
	for range 3 { // more than one command retracts
		s.AsAdmin("POST", "/activities", "["+activity+strings.Repeat(","+activity, 699)+"]")
	}
	// One command deletes the user and reuses the UUID, so that the task cannot finish in between.
	id, _ := entity.ParseID(ana)
	doc := command.NewEntity{ID: id, Created: 1, Modified: 1, JSON: []byte(`{}`)}
	op := command.Batch{Ops: []command.Op{
		command.DeleteEntity{Collection: "users", Target: command.Target{ID: id}},
		command.CreateEntities{Rules: command.Rules{Collection: "docs", Type: "doc"}, Items: []command.NewEntity{doc}},
	}}
	app := s.Application().Number
	out, err := s.Node.Propose(t.Context(), app, command.Command{App: app, Op: op})
	if err != nil || out.Fault != nil {
		t.Fatal(err, out.Fault)
	}
	waittest.Until(t, "activities without Ana's name", func() bool {
		left, _ := s.AsAdmin("GET", "/activities?ql=actor.displayName%3D'Ana'", nil).Get("entities").([]any)
		return len(left) == 0
	})
}

func TestDeletedUserLeavesNoProfileThatWasSentWithoutUUID(t *testing.T) {
	t.Parallel()
	s := resttest.ShopIn(apitest.NewWorld(t))
	s.AsAdmin("POST", "/groups", `{"path":"club"}`)
	for _, path := range []string{"/activities", "/groups/club/activities", "/groups/club/feed", "/users/me/feed"} {
		for _, actor := range []string{`{"displayName":"Lee"}`, `{"username":"LEE"}`, `{"email":"lee@example.org"}`, `{"username":"bot"}`} {
			s.OK(apitest.Call{Method: "POST", Path: resttest.ShopPath + path, Token: s.LeeToken, Body: `{"verb":"post","actor":` + actor + `}`})
		}
	}
	s.AsAdmin("PUT", "/users/lee", `{"proven":true}`)
	for _, path := range []string{"/activities", "/groups/club/activities", "/groups/club/feed"} {
		for _, actor := range []string{`{"username":"LEE"}`, `{"email":"lee@example.org","displayName":"Lee"}`} {
			s.AsAdmin("POST", path, `{"verb":"post","actor":`+actor+`}`)
		}
	}
	s.AsAdmin("DELETE", "/users/lee", nil)
	waittest.Until(t, "activities without Lee's profile", func() bool {
		actors := strings.ToLower(namesIn(s, "activities", "actor"))
		return !strings.Contains(actors, "lee") && strings.Count(actors, "map[username:bot]") == 4
	})
}

func TestUnlistedActivitiesLoseDeletedActor(t *testing.T) {
	for name, settings := range map[string]string{"indexed": `{"fields":"all"}`, "not indexed": `{"fields":["verb"]}`} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := resttest.ShopIn(apitest.NewWorld(t))
			s.AsAdmin("PUT", "/activities/_settings", settings)
			ana := s.AsAdmin("POST", "/users", `{"username":"ana"}`).Str("entities", 0, "uuid")
			s.AsAdmin("POST", "/activities", `{"verb":"post","actor":{"displayName":"Bo"}}`)
			activity := `{"verb":"post","actor":{"uuid":"` + strings.ToUpper(ana) + `","displayName":"Ana"}}`
			s.AsAdmin("POST", "/activities", "["+activity+strings.Repeat(","+activity, 149)+"]")
			s.AsAdmin("DELETE", "/users/ana", nil)
			waittest.Until(t, "activities without Ana's name", func() bool {
				actors := namesIn(s, "activities", "actor")
				return !strings.Contains(actors, "Ana") && strings.Contains(actors, "Bo") && strings.Count(actors, ana) == 150
			})
		})
	}
}
