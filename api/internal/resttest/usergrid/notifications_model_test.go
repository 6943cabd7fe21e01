package usergrid_test

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

func nameOf(object []byte) string {
	var e struct{ Name string }
	if json.Unmarshal(object, &e) != nil {
		return "?"
	}
	return e.Name
}

// sortedNames returns the distinct names in list, sorted, as one string.
func sortedNames(list []string) string {
	list = slices.Clone(list)
	slices.Sort(list)
	return strings.Join(slices.Compact(list), " ")
}

// property returns the stored value of a notification's property.
func (r *notificationClient) property(id, property string) []byte {
	r.Helper()
	var body struct {
		Entities []map[string]json.RawMessage
	}
	if err := json.Unmarshal([]byte(r.OK("GET", "/notifications/"+id, "").Body), &body); err != nil || len(body.Entities) != 1 {
		r.Fatal(err, len(body.Entities))
	}
	return body.Entities[0][property]
}

// audienceModel is a simple in-memory model of users, groups and devices, keyed by name.
type audienceModel struct {
	devices map[string][]string // devices by user; the key "" holds devices without a user
	members map[string][]string // member users by group
	size    map[string]int      // value of the size property, by device
}

// of returns the devices that should receive a notification whose recipient path selects the given
// group, user and device.
func (a audienceModel) of(group, user, device string, n int) (list []string) {
	users := []string{}
	switch {
	case group != "":
		for name, members := range a.members {
			if group == "*" || group == name {
				users = append(users, members...)
			}
		}
	case user != "":
		for name := range a.devices {
			if name != "" {
				users = append(users, name)
			}
		}
	default:
		for name := range a.devices {
			users = append(users, name)
		}
	}
	for _, name := range users {
		if user != "" && user != "*" && user != name {
			continue
		}
		for _, d := range a.devices[name] {
			if (device == "" || device == "*" || device == d) && (n < 0 || a.size[d] == n) {
				list = append(list, d)
			}
		}
	}
	return list
}

// TestTargetsOfRandomAudiences verifies that the server finds the same recipients for a
// notification as audienceModel does. It reads the recipients in batches of random sizes while
// unrelated devices are created and deleted.
func TestTargetsOfRandomAudiences(t *testing.T) {
	r := newNotificationClient(t)
	r.Token = r.Admin
	seed := rand.Uint64()
	rng := rand.New(rand.NewPCG(seed, 0))
	t.Logf("seed %d", seed)
	r.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	a := audienceModel{devices: map[string][]string{}, members: map[string][]string{}, size: map[string]int{}}
	device := func(user string) {
		name := fmt.Sprintf("d%d", len(a.size))
		a.size[name] = rng.IntN(3)
		path := "/devices"
		if user != "" {
			path = "/users/" + user + "/devices"
		}
		r.OK("POST", path, fmt.Sprintf(`{"name":"%s","n":%d}`, name, a.size[name]))
		a.devices[user] = append(a.devices[user], name)
	}
	for range 3 {
		device("")
	}
	for u := range 5 {
		user := fmt.Sprintf("u%d", u)
		r.OK("POST", "/users", `{"username":"`+user+`"}`)
		a.devices[user] = nil
		for range rng.IntN(4) {
			device(user)
		}
	}
	for g := range 3 {
		group := fmt.Sprintf("g%d", g)
		r.OK("POST", "/groups", `{"path":"`+group+`"}`)
		a.members[group] = nil
		for u := range 5 {
			if rng.IntN(2) == 0 {
				user := fmt.Sprintf("u%d", u)
				r.OK("POST", "/groups/"+group+"/users/"+user, "")
				a.members[group] = append(a.members[group], user)
			}
		}
	}
	named := func(prefix string, n int) string {
		if k := rng.IntN(n + 2); k < n {
			return fmt.Sprint(prefix, k)
		}
		return "*"
	}
	for range 60 {
		path, group, user, dev, n := "", "", "", "", -1
		kind := rng.IntN(5)
		if kind >= 2 {
			group = named("g", 3)
			path = "/groups/" + group
		}
		if kind == 1 || kind >= 3 {
			user = named("u", 5)
			path += "/users/" + user
		}
		if kind == 0 || kind == 4 {
			dev = "*"
			if n = rng.IntN(3); rng.IntN(2) == 0 {
				path, n = path+"/devices/*", -1
			} else {
				path = fmt.Sprintf("%s/devices;ql=n=%d", path, n)
			}
		}
		if group != "" && group != "*" && user != "" && user != "*" && !slices.Contains(a.members[group], user) {
			r.Fails("POST", path+"/notifications", `{"payloads":{"fake":"x"}}`, 404, "service_resource_not_found")
			continue
		}
		id := apitest.UUIDOf(t, r.OK("POST", path+"/notifications", `{"payloads":{"fake":"x"}}`))
		if got, want := sortedNames(r.recipients(id, 1+rng.IntN(6))), sortedNames(a.of(group, user, dev, n)); got != want {
			t.Errorf("seed %d: %s: %s, want %s", seed, path, got, want)
		}
	}
}

// TestTraversalDuringConcurrentChanges reads a notification's recipients in batches and changes the
// data between batches. It verifies that every device that is a recipient for the entire time is
// returned.
func TestTraversalDuringConcurrentChanges(t *testing.T) {
	r := newNotificationClient(t)
	r.Token = r.Admin
	r.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	want := ""
	for u := range 4 {
		user := fmt.Sprintf("u%d", u)
		r.OK("POST", "/users", `{"username":"`+user+`"}`)
		for d := range 2 {
			r.OK("POST", "/users/"+user+"/devices", fmt.Sprintf(`{"name":"%s%d"}`, user, d))
			want += fmt.Sprintf(" %s%d", user, d)
		}
		r.OK("POST", "/users", `{"username":"gone`+user+`"}`)
		r.OK("POST", "/users/gone"+user+"/devices", `{"name":"gone`+user+`"}`)
	}
	target := r.property(apitest.UUIDOf(t, r.OK("POST", "/users/*/notifications", `{"payloads":{"fake":"x"}}`)), "pathQuery")
	var position []byte
	var got []string
	for step := 0; ; step++ {
		var next []byte
		r.withView(func(v *storage.View, app entity.AppID) error {
			devices, rest, err := r.Recipients.Devices(r.Context(), v, app, target, nil, false, position, 1)
			for i := range devices {
				got = append(got, nameOf(devices[i].JSON))
			}
			next = rest
			return err
		})
		if position = next; next == nil {
			break
		}
		if step < 4 { // Delete a user, which may be the user that the traversal is currently visiting.
			r.OK("DELETE", fmt.Sprintf("/users/goneu%d", 3-step), "")
		}
		r.OK("POST", "/users", fmt.Sprintf(`{"username":"new%d"}`, step))
	}
	got = slices.DeleteFunc(got, func(name string) bool { return strings.HasPrefix(name, "gone") })
	if sortedNames(got) != strings.TrimSpace(want) {
		t.Errorf("%v, want %s", got, want)
	}
	if _, _, err := r.devicesFromCorruptPosition(target); err == nil {
		t.Error("a corrupt position was accepted")
	}
}

func (r *notificationClient) devicesFromCorruptPosition(target []byte) (devices []entity.Recipient, next []byte, err error) {
	r.withView(func(v *storage.View, app entity.AppID) error {
		devices, next, err = r.Recipients.Devices(r.Context(), v, app, target, nil, false, []byte{1, 2, 3}, 1)
		return nil
	})
	return devices, next, err
}

func TestPushTargetFollowsReference(t *testing.T) {
	r := newNotificationClient(t)
	admin := r.as(r.Admin)
	admin.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	admin.OK("PUT", "/devices/_settings", `{"stamp":{"maker":"${user}"}}`)
	maker := apitest.UUIDOf(t, admin.OK("POST", "/users", `{"username":"ana","n":1}`))
	admin.OK("POST", "/devices", `[{"name":"in","maker":"`+maker+`"},{"name":"out","maker":{"n":1}}]`)
	id := apitest.UUIDOf(t, admin.OK("POST", "/devices;ql=maker.n=1/notifications", `{"payloads":{"web":"x"},"deliver":4000000000000}`))
	if got := strings.Join(admin.recipients(id, 10), " "); got != "in" {
		t.Errorf("recipients are %q, want in", got)
	}
}

func TestScheduledNotificationKeepsItsRecipients(t *testing.T) {
	r := newNotificationClient(t)
	admin := r.as(r.Admin)
	admin.OK("POST", "/notifiers", `{"name":"web","provider":"noop"}`)
	admin.OK("POST", "/devices", `[{"name":"in"},{"name":"out","optout":true}]`)
	const path, body = "/devices;ql=not%20optout=true/notifications", `{"payloads":{"web":"x"},"deliver":4000000000000}`
	earlier := apitest.UUIDOf(t, admin.OK("POST", path, body))
	admin.OK("PUT", "/devices/_settings", `{"fields":["model"]}`)
	admin.Fails("POST", path, body, 400, "illegal_argument")
	for _, id := range []string{earlier, apitest.UUIDOf(t, admin.OK("POST", path+"?strict=true", body))} {
		if got := strings.Join(admin.recipients(id, 10), " "); got != "in" {
			t.Errorf("recipients are %q, want only the device that has not opted out", got)
		}
	}
}

// TestFilterChecksEntitiesFromStorage passes entities to a filter as a handler would that has
// forgotten every check.
func TestFilterChecksEntitiesFromStorage(t *testing.T) {
	r := newNotificationClient(t)
	r.as(r.Admin).OK("PUT", "/groups/_settings", `{"rules":{"read":"open = true"},"hidden":["secret"]}`)
	open := &entity.Entity{ID: entity.NewID(), JSON: []byte(`{"open":true,"secret":7}`)}
	closed := &entity.Entity{ID: entity.NewID(), JSON: []byte(`{"open":false,"secret":7}`)}
	want := func(json string) func(visible.Entity, error) {
		return func(e visible.Entity, err error) {
			t.Helper()
			if got := string(e.Content().JSON); err != nil || got != json || e.IsZero() != (json == "") {
				t.Errorf("got %q and error %v, want %q", got, err, json)
			}
		}
	}
	r.withView(func(v *storage.View, app entity.AppID) error {
		reader := visible.User(app, entity.NewID())
		f, err := reader.Filter(v, schema.Group.Type())
		if err != nil {
			return err
		}
		want("")(f.Read(f.Row(open)))
		want("{}")(f.Written(f.Row(open)))
		want("")(f.Team(open))
		profileOf, err := f.Members(open.ID)
		if err != nil {
			return err
		}
		want("")(profileOf(open))

		permission, err := auth.ParsePermission("get:/groups/*")
		if err != nil {
			return err
		}
		*reader.Access = auth.Guest().Permissions([]*auth.Set{auth.NewSet([]*auth.Permission{permission})})
		want(`{"open":true}`)(f.Read(f.Row(open)))
		want("")(f.Read(f.Row(closed)))
		want("")(f.Referenced(f.Row(closed)))
		want("")(f.Read(&query.Row{Entity: *open})) // The row is not of the filter's collection.

		// The rule is not evaluated again for the same viewer, but it is for any other.
		for viewer, json := range map[query.Viewer]string{{User: reader.User}: `{"open":false}`, {}: ""} {
			row := f.Row(open)
			if _, err := viewer.Admit(v, app, row); err != nil {
				return err
			}
			row.Entity = *closed
			want(json)(f.Read(row))
		}

		outcome := &command.Outcome{Entities: []entity.Entity{*closed}}
		reader.Writes.RecordOutcome(command.Disconnect{}, outcome)
		want("")(f.Written(f.Row(closed)))
		reader.Writes.RecordOutcome(command.UpdateEntity{}, outcome)
		want(`{"open":false}`)(f.Written(f.Row(closed)))

		scope, err := query.NewScope(v, app, query.Collection{ID: f.Row(open).Collection}, nil, query.Viewer{})
		if err == nil {
			want(`{"open":true}`)(visible.InScope(scope, f.Row(open)))
			want("")(visible.InScope(scope, f.Row(closed)))
			want("")(visible.InScope(&query.Scope{}, &query.Row{Entity: *open}))
		}
		return err
	})
}
