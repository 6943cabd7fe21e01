package usergrid_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// newPush returns a client for a sandbox application that contains a notifier, users, a group and
// their devices.
func newPush(t *testing.T) *notificationClient {
	r := newNotificationClient(t)
	r.Token = r.Admin
	r.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	r.OK("POST", "/groups", `{"path":"team/red"}`)
	for _, name := range []string{"ana", "bo", "cy"} {
		r.OK("POST", "/users", `{"username":"`+name+`","city":"c-`+name+`"}`)
		for i := range 2 {
			r.OK("POST", "/users/"+name+"/devices", fmt.Sprintf(`{"name":"%s%d","n":%d,"fake.notifier.id":"%[1]s%[2]d"}`, name, i, i))
		}
	}
	r.OK("POST", "/devices", `{"name":"lone","location":{"latitude":37.5,"longitude":-122.2},"fake.notifier.id":"t"}`)
	r.OK("POST", "/groups/team/red/users/ana", "")
	r.OK("POST", "/groups/team/red/users/bo", "")
	return r
}

// withView calls f with a view of the sandbox application.
func (r *notificationClient) withView(f func(v *storage.View, app entity.AppID) error) {
	r.Helper()
	v, err := r.Node.View(r.Context(), entity.FirstApp)
	if err == nil {
		err = f(v, entity.FirstApp)
	}
	if err != nil {
		r.Fatal(err)
	}
	if err := v.Close(); err != nil {
		r.Error(err)
	}
}

// taskOf returns the task of a notification, or the zero value if it has none.
func (r *notificationClient) taskOf(id string) (task entity.Task) {
	r.Helper()
	r.withView(func(v *storage.View, app entity.AppID) error {
		n, _ := entity.ParseID(id)
		var err error
		task, _, err = tables.Tasks.Get(v, entity.PushTask(app, n))
		return err
	})
	return task
}

// updateAsEngine updates a notification by proposing a command directly, as the push delivery code
// does, bypassing the API.
func (r *notificationClient) updateAsEngine(id, patch string) {
	r.Helper()
	n, _ := entity.ParseID(id)
	out, err := r.Node.Propose(r.Context(), entity.FirstApp, command.Command{App: entity.FirstApp, Op: command.UpdateEntity{
		Rules: command.Rules{Collection: "notifications", Type: "notification"}, Target: command.Target{ID: n}, Patch: []byte(patch),
	}})
	if err != nil || out.Fault != nil {
		r.Fatal(err, out.Fault)
	}
}

// receipt stores a receipt by proposing a command directly, as the push delivery code does,
// bypassing the API.
func (r *notificationClient) receipt(notification, device, extra string) string {
	r.Helper()
	id := entity.NewID()
	out, err := r.Node.Propose(r.Context(), entity.FirstApp, command.Command{App: entity.FirstApp, Op: command.CreateEntities{
		Rules: command.Rules{Collection: "receipts", Type: "receipt"},
		Items: []command.NewEntity{{ID: id, Created: 1, Modified: 1, JSON: []byte(`{"notificationUUID":"` + notification + `","deviceId":"` + device + `"` + extra + `}`)}},
	}})
	if err != nil || out.Fault != nil {
		r.Fatal(err, out.Fault)
	}
	return id.String()
}

// recipients returns the names of the devices that a notification is addressed to, in order.
func (r *notificationClient) recipients(id string, limit int) []string {
	r.Helper()
	target := r.property(id, "pathQuery")
	var list []string
	r.withView(func(v *storage.View, app entity.AppID) error {
		var position []byte
		for batches := 0; ; batches++ {
			devices, next, err := r.Recipients.Devices(r.Context(), v, app, target, r.property(id, "filters"), string(r.property(id, "useGraph")) == "true", position, limit)
			if err != nil {
				return err
			}
			if len(devices) > limit || batches > 1000 {
				r.Fatalf("%d devices, limit %d; %d batches", len(devices), limit, batches)
			}
			for i := range devices {
				list = append(list, nameOf(devices[i].JSON))
			}
			if position = next; next == nil {
				return nil
			}
		}
	})
	return list
}

func TestCreateNotification(t *testing.T) {
	r := newPush(t)
	before := time.Now().UnixMilli()
	a := r.OK("POST", "/users/ana/notifications", `{"payloads":{"fake":{"aps":{"alert":"Order shipped","location":{"lat":1}}},"FAKE":null},"debug":true,"expire":4000000000,
		"priority":"HIGH","type":"/users/ana/notifications","queued":1,"started":2,"state":"FINISHED","statistics":{"sent":9},"errorMessage":"x","note":7}`)
	e := a.Entity()
	id := apitest.UUIDOf(t, a)
	ana := apitest.UUIDOf(t, r.OK("GET", "/users/ana", ""))
	r.WantProps(e, `{"debug":true,"deviceProcessedCount":0,"expire":4000000000000,"filters":{},"note":7,"pathQuery":{"pathTokens":[{"collection":"users","identifier":{"type":"UUID","value":"`+ana+`"}}]},`+
		`"payloads":{"FAKE":null,"fake":{"aps":{"alert":"Order shipped","location":{"lat":1}}}},"priority":"high","processingFinished":0,"saveReceipts":true,"scheduled":false,"state":"CREATED","useGraph":false}`)
	if !strings.Contains(a.Body, `"payloads":{"fake":`) {
		t.Errorf("the order of payloads is not the client's: %s", a.Body)
	}
	if a.Fields["path"] != "/users/"+ana+"/notifications" || e["type"] != "notification" {
		t.Errorf("envelope %s", a.Body)
	}
	if got, want := apitest.Metadata(e), fmt.Sprintf("map[collections:map[queue:/notifications/%[1]s/queue receipts:/notifications/%[1]s/receipts] path:/notifications/%[1]s]", id); got != want {
		t.Errorf("metadata %s", got)
	}
	if task := r.taskOf(id); task.Kind != "push" || string(task.Body) != string(mustID(id)) || task.NotBefore < before-1000 || task.NotBefore > time.Now().UnixMilli() {
		t.Errorf("task %+v", task)
	}
	if got := r.OK("GET", "/notifications/"+id, "").Entity(); apitest.Props(got) != apitest.Props(e) {
		t.Errorf("read: %v", got)
	}
	if got := apitest.UUIDOf(t, r.Query("/notifications", "state = 'CREATED' order by created desc")); got != id {
		t.Errorf("by state: %s", got)
	}

	// A delivery time may be given in seconds or in milliseconds.
	at := time.Now().Unix() + 3600
	for _, deliver := range []int64{at, at * 1000} {
		a := r.OK("POST", "/devices/lone/notifications", fmt.Sprintf(`{"payloads":{"fake":"x"},"deliver":%d}`, deliver))
		e := a.Entity()
		if apitest.Number(e["deliver"]) != at*1000 || e["state"] != "SCHEDULED" || e["scheduled"] != true || r.taskOf(apitest.UUIDOf(t, a)).NotBefore != at*1000 {
			t.Errorf("scheduled: %s", a.Body)
		}
	}
	// A delivery time less than half a second in the past means immediate delivery.
	a = r.OK("POST", "/devices/lone/notifications", fmt.Sprintf(`{"payloads":{"fake":"x"},"deliver":%d}`, time.Now().UnixMilli()))
	if a.Entity()["state"] != "CREATED" || a.Entity()["deliver"] != nil {
		t.Errorf("now: %s", a.Body)
	}
	for body, state := range map[string]string{
		`"expired":1000000000`:                        "EXPIRED",
		`"canceled":true`:                             "CANCELED",
		`"cancelled":true`:                            "CANCELED",
		`"deliver":null,"expire":null,"debug":null`:   "CREATED",
		`"priority":"urgent","filters":{"a":1}`:       "CREATED",
		`"saveReceipts":"false","canceled":false`:     "CREATED",
		`"deliver":4000000000,"expire":3000000000000`: "SCHEDULED",
	} {
		if a := r.OK("POST", "/notifications", `{"payloads":{},`+body+`}`); a.Entity()["state"] != state || a.Entity()["pathQuery"] != nil {
			t.Errorf("%s: %s", body, a.Body)
		}
	}
	a = r.OK("POST", "/notifications", `{"payloads":{},"deliver":4000000000,"expire":3000000000000}`)
	if task := r.taskOf(apitest.UUIDOf(t, a)); task.NotBefore != 3000000000000 {
		t.Errorf("task of a notification that expires before its delivery time is due at %d", task.NotBefore)
	}
	// An array creates one notification per element.
	a = r.OK("POST", "/users;ql=city='c-bo'/notifications", `[`+strings.Repeat(`{"payloads":{"fake":"x"}},`, 119)+`{"payloads":{"fake":"last"}}]`)
	if len(a.Entities()) != 120 || !strings.Contains(fmt.Sprint(a.Entities()[119]["payloads"]), "last") {
		t.Errorf("array: %d", len(a.Entities()))
	}
	for _, e := range []int{0, 50, 119} {
		if r.taskOf(fmt.Sprint(a.Entities()[e]["uuid"])).Kind == "" {
			t.Errorf("element %d has no task", e)
		}
	}
}

func mustID(s string) []byte {
	id, _ := entity.ParseID(s)
	return id[:]
}

func TestInvalidNotificationsAreRejected(t *testing.T) {
	r := newPush(t)
	past := time.Now().UnixMilli() - 1000
	for _, tc := range []struct{ path, body, code, text string }{
		{"/notifications", `{}`, "required_property_not_found", "payloads"},
		{"/notifications", ``, "required_property_not_found", "payloads"},
		{"/notifications", `{"payloads":null}`, "required_property_not_found", "payloads"},
		{"/notifications", `{"payloads":"x"}`, "illegal_argument", "payloads"},
		{"/notifications", `{"payloads":["x"]}`, "illegal_argument", "payloads"},
		{"/users/ana/notifications", `{"payloads":{"nobody":"x"}}`, "illegal_argument", "nobody"},
		{"/users/ana/notifications", `{"payloads":{"` + vendorID + `":"x"}}`, "illegal_argument", vendorID},
		{"/users/ana/notifications", `{"payloads":{"fake":"x","Fake":7}}`, "illegal_argument", "payload"},
		{"/users/ana/notifications", `{"payloads":{"fake":"x"},"deliver":"1700000000"}`, "illegal_argument", "Property 'deliver' must be a number"},
		{"/users/ana/notifications", `{"payloads":{"fake":"x"},"deliver":true}`, "illegal_argument", "Property 'deliver' must be a number"},
		{"/users/ana/notifications", fmt.Sprintf(`{"payloads":{"fake":"x"},"deliver":%d}`, past), "illegal_argument", "Property 'deliver' cannot have a value in the past"},
		{"/users/ana/notifications", `{"payloads":{"fake":"x"},"deliver":0}`, "illegal_argument", "in the past"},
		{"/users/ana/notifications", `{"payloads":{"fake":"x"},"expire":"soon"}`, "illegal_argument", "Property 'expire' must be a number"},
		{"/users/ana/notifications", `{"payloads":{"fake":"x"},"canceled":"yes"}`, "illegal_argument", "canceled"},
		{"/users/ana/notifications", `{"payloads":{"fake":"x"},"filters":[1]}`, "illegal_argument", "filters"},
		{"/devices;ql=n=1/notifications", `{"payloads":{"fake":"x"},"useGraph":true}`, "illegal_argument", "useGraph"},
		{"/users/ana/devices;ql=n=1/notifications", `{"payloads":{"fake":"x"},"useGraph":true}`, "illegal_argument", "useGraph"},
		{"/users/ana/notifications", `[{"payloads":{"fake":"x"}},{"payloads":{"fake":7}}]`, "illegal_argument", "payload"},
		{"/devices;ql=n=/notifications", `{"payloads":{"fake":"x"}}`, "query_parse", ""},
	} {
		a := r.Fails("POST", tc.path, tc.body, 400, tc.code)
		if !strings.Contains(fmt.Sprint(a.Fields["error_description"]), tc.text) {
			t.Errorf("%s %s: %s", tc.path, tc.body, a.Body)
		}
	}
	if n := len(r.OK("GET", "/notifications", "").Entities()); n != 0 {
		t.Errorf("rejected requests stored %d notifications", n)
	}
	// A notification that is addressed to a nonexistent entity is rejected.
	for _, path := range []string{"/devices/x", "/devices/" + vendorID, "/users/x", "/users/me", "/users/ana/devices/bo0", "/users/x/devices/*", "/groups/team", "/groups/team/red/users/cy", "/groups/*/users/x"} {
		if a := r.Request("POST", path+"/notifications", `{"payloads":{"fake":"x"}}`); a.Status != 404 {
			t.Errorf("%s: %d %s", path, a.Status, a.Body)
		}
	}
	// A POST to a path that does not select recipients creates no notification.
	r.OK("POST", "/items", `{"name":"i"}`)
	for _, path := range []string{"/items/i/notifications", "/users/ana/likes/notifications", "/devices/lone/users/notifications", "/groups/team/red/devices/notifications", "/users/ana/groups/*/notifications"} {
		if a := r.Request("POST", path, `{"payloads":{"fake":"x"}}`); a.Status < 400 {
			t.Errorf("%s: %d %s", path, a.Status, a.Body)
		}
	}
	if n := len(r.OK("GET", "/notifications", "").Entities()); n != 0 {
		t.Errorf("rejected requests stored %d notifications", n)
	}
}

// TestTargets covers every way of addressing the devices of a notification.
func TestTargets(t *testing.T) {
	r := newPush(t)
	ids := map[string]string{}
	for _, path := range []string{"/users/ana", "/groups/team/red", "/devices/ana0"} {
		ids[path] = apitest.UUIDOf(t, r.OK("GET", path, ""))
	}
	everyone := "ana0 ana1 bo0 bo1 cy0 cy1 lone"
	for _, tc := range []struct{ path, want string }{
		{"/notifications", ""},
		{"/notifications?ql=x=1", ""},
		{"/notification", ""},
		{"/devices/*/notifications", everyone},
		{"/devices/all/notifications", everyone},
		{"/device/*/notification", everyone},
		{"/devices/notifications", everyone},
		{"/devices;ql=/notifications", everyone},
		{"/devices;ql=*/notifications", everyone},
		{"/devices/*;ql=n=1/notifications", "ana1 bo1 cy1"},
		{"/devices;ql=n=1;limit=1/notifications", "ana1 bo1 cy1"},
		{"/devices;ql=n%20=%201;cursor=x/notifications", "ana1 bo1 cy1"},
		{"/devices;ql=select+*+where+n=1+order+by+name/notifications", "ana1 bo1 cy1"},
		{"/devices;ql=location%20within%20500%20of%2037.5,-122.2/notifications", "lone"},
		{"/devices;ql=n=7/notifications", ""},
		{"/devices?ql=location%20within%20500%20of%2037.5,-122.2", "lone"},
		{"/devices;ql=n=0", "ana0 bo0 cy0"},
		{"/devices/ana0/notifications", "ana0"},
		{"/devices/" + ids["/devices/ana0"] + "/notifications/", "ana0"},
		{"/devices;ql=direct%20cy1,ana0/notifications", "ana0 cy1"},
		{"/users/ana/notifications", "ana0 ana1"},
		{"/user/" + ids["/users/ana"] + "/notifications", "ana0 ana1"},
		{"/users/*/notifications", "ana0 ana1 bo0 bo1 cy0 cy1"},
		{"/users/all/notifications", "ana0 ana1 bo0 bo1 cy0 cy1"},
		{"/users;ql=city='c-*'/notifications", "ana0 ana1 bo0 bo1 cy0 cy1"},
		{"/users;ql=select%20*%20where%20username%20=%20'bo'/notifications", "bo0 bo1"},
		{"/users;ql=username='nobody'/notifications", ""},
		{"/users/ana/devices/ana1/notifications", "ana1"},
		{"/users/ana/devices/*/notifications", "ana0 ana1"},
		{"/users/ana/devices/notifications", "ana0 ana1"},
		{"/users/ana/devices;ql=n=0/notifications", "ana0"},
		{"/users/*/devices;ql=n=0/notifications", "ana0 bo0 cy0"},
		{"/users;ql=username='bo'/devices/*;ql=n=0/notifications", "bo0"},
		{"/groups/team/red/notifications", "ana0 ana1 bo0 bo1"},
		{"/groups/" + ids["/groups/team/red"] + "/notifications", "ana0 ana1 bo0 bo1"},
		{"/groups/*/notifications", "ana0 ana1 bo0 bo1"},
		{"/groups;ql=path='team%2Fred'/notifications", "ana0 ana1 bo0 bo1"},
		{"/groups/team/red/users/ana/notifications", "ana0 ana1"},
		{"/groups/team/red/users/*/notifications", "ana0 ana1 bo0 bo1"},
		{"/group/team/red/user;ql=username='bo'/notifications", "bo0 bo1"},
		{"/groups/team/red/users/bo/devices/bo1/notifications", "bo1"},
		{"/groups/*/users/*/devices/*/notifications", "ana0 ana1 bo0 bo1"},
	} {
		a := r.OK("POST", tc.path, `{"payloads":{"fake":"x"}}`)
		if a.Entity()["type"] != "notification" {
			t.Errorf("%s: %s", tc.path, a.Body)
			continue
		}
		for _, limit := range []int{1, 3, 1000} {
			if got := sortedNames(r.recipients(apitest.UUIDOf(t, a), limit)); got != tc.want {
				t.Errorf("%s with limit %d: got %s, want %s; %v", tc.path, limit, got, tc.want, a.Entity()["pathQuery"])
			}
		}
	}
	// A user can notify their own devices, and filters narrow the set of recipients.
	r.Request("PUT", "/users/ana/password", `{"newpassword":"sunny-day-1"}`)
	ana := r.as(r.Login("/acme/sandbox", "ana", "sunny-day-1"))
	if got := sortedNames(r.recipients(apitest.UUIDOf(t, ana.OK("POST", "/users/me/notifications", `{"payloads":{"fake":"x"}}`)), 10)); got != "ana0 ana1" {
		t.Errorf("unexpected result for /users/me: %s", got)
	}
	for filters, want := range map[string]string{`{}`: everyone, `{"n":1}`: "ana1 bo1 cy1", `{"N":1.0,"name":"LONE"}`: "ana1 bo1 cy1 lone", `{"n":"1"}`: ""} {
		a := r.OK("POST", "/devices/*/notifications", `{"payloads":{"fake":"x"},"useGraph":true,"filters":`+filters+`}`)
		if got := sortedNames(r.recipients(apitest.UUIDOf(t, a), 2)); got != want {
			t.Errorf("filters %s: %s, want %s", filters, got, want)
		}
	}
	a := r.OK("POST", "/devices/*/notifications", `{"payloads":{"fake":"x"},"filters":{"n":1}}`)
	if got := sortedNames(r.recipients(apitest.UUIDOf(t, a), 100)); got != everyone {
		t.Errorf("filters without useGraph: %s", got)
	}
	// A POST to /devices creates a device, unless it has both a query and a "payloads" property.
	if a := r.OK("POST", "/devices?ql=n=1", `{"name":"made"}`); a.Entity()["type"] != "device" {
		t.Errorf("created %s", a.Body)
	}
	if a := r.OK("POST", "/devices", `{"name":"made too","payloads":{"fake":"x"}}`); a.Entity()["type"] != "device" {
		t.Errorf("got %s, want a new device", a.Body)
	}
}
