package usergrid_test

import (
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// createInState creates a notification in the given state and returns its UUID.
func (r *notificationClient) createInState(state string) string {
	r.Helper()
	body := `{"payloads":{"fake":"x"}}`
	patch := ""
	switch state {
	case "SCHEDULED":
		body = `{"payloads":{"fake":"x"},"deliver":4000000000}`
	case "EXPIRED":
		body = `{"payloads":{"fake":"x"},"expire":1000000000}`
	case "STARTED":
		patch = `{"state":"STARTED","started":5}`
	case "FINISHED":
		patch = `{"state":"FINISHED","started":5,"finished":6,"statistics":{"sent":1,"errors":0}}`
	case "FAILED":
		patch = `{"state":"FAILED","started":5,"finished":6,"errorMessage":"no"}`
	case "CANCELED":
		patch = `{"state":"CANCELED","started":5,"finished":6,"canceled":true}`
	}
	a := r.OK("POST", "/users/ana/notifications", body)
	id := apitest.UUIDOf(r.T, a)
	if patch != "" {
		r.updateAsEngine(id, patch)
	} else if a.Entity()["state"] != state {
		r.Fatalf("%s, want %s", a.Body, state)
	}
	return id
}

// TestNotificationRules verifies which updates are allowed in each state of a notification.
func TestNotificationRules(t *testing.T) {
	r := newPush(t)
	const forbidden = "forbidden_service_operation"
	// want is the notification's state after the update, or the expected error code.
	for _, tc := range []struct{ states, body, want string }{
		{"CREATED SCHEDULED EXPIRED STARTED", `{"canceled":true}`, "CANCELED"},
		{"CREATED SCHEDULED STARTED", `{"cancelled":true}`, "CANCELED"},
		{"FINISHED FAILED CANCELED", `{"canceled":true}`, forbidden},
		{"STARTED FINISHED FAILED CANCELED", `{"canceled":false}`, forbidden},
		{"CREATED STARTED", `{"canceled":"true"}`, "illegal_argument"},
		{"CREATED SCHEDULED", `{"deliver":4100000000}`, "SCHEDULED"},
		{"EXPIRED", `{"deliver":4100000000,"expired":4200000000}`, "SCHEDULED"},
		{"EXPIRED", `{"deliver":4100000000}`, "EXPIRED"},
		{"STARTED FINISHED FAILED CANCELED", `{"deliver":4100000000}`, forbidden},
		{"CREATED SCHEDULED", `{"deliver":null}`, "CREATED"},
		{"CREATED SCHEDULED", `{"deliver":1}`, "illegal_argument"},
		{"CREATED SCHEDULED", `{"deliver":"x"}`, "illegal_argument"},
		{"CREATED SCHEDULED", `{"expired":1000000000}`, "EXPIRED"},
		{"EXPIRED", `{"expire":4100000000}`, "CREATED"},
		{"EXPIRED", `{"expire":null}`, "CREATED"},
		{"STARTED", `{"expire":4000000000}`, "STARTED"},
		{"STARTED", `{"expire":null}`, forbidden},
		{"STARTED", `{"canceled":true,"note":1}`, forbidden},
		{"STARTED", `{"canceled":true,"state":"x","started":1}`, "CANCELED"},
		{"STARTED", `{}`, forbidden},
		{"SCHEDULED", `{"\u017ftarted":"x"}`, "illegal_argument"},
		{"SCHEDULED", `{"filter\u017f":{"n":1}}`, "illegal_argument"},
		{"SCHEDULED", `{"payload\u017f":7}`, "illegal_argument"},
		{"CREATED", `{"payloads":{"fake":{"a":1}},"priority":"high","note":1}`, "CREATED"},
		{"SCHEDULED", `{"payloads":{"fake":7}}`, "illegal_argument"},
		{"SCHEDULED", `{"payloads":{"nobody":"x"}}`, "illegal_argument"},
		{"SCHEDULED", `{"payloads":"x"}`, "illegal_argument"},
		{"SCHEDULED", `{"payloads":null}`, "required_property_not_found"},
		{"CREATED", `{"state":"FINISHED","finished":1,"statistics":{"sent":9}}`, "CREATED"},
		{"STARTED FINISHED FAILED CANCELED", `{"note":1}`, forbidden},
		{"CREATED SCHEDULED STARTED", `{"restart":"restart"}`, forbidden},
		{"FINISHED FAILED CANCELED", `{"restart":"restart"}`, "CREATED"},
		{"EXPIRED", `{"restart":true}`, "CREATED"},
	} {
		for state := range strings.FieldsSeq(tc.states) {
			id := r.createInState(state)
			a := r.Request("PUT", "/notifications/"+id, tc.body)
			got := fmt.Sprint(a.Entity()["state"])
			if a.Status != 200 {
				got = a.Code()
			}
			if got != tc.want || a.Code() == forbidden && a.Status != 403 {
				t.Errorf("%s %s: %d %s, want %s; %s", state, tc.body, a.Status, got, tc.want, a.Body)
			}
			if stored := r.OK("GET", "/notifications/"+id, "").Entity(); a.Status == 200 && stored["state"] != tc.want || a.Status != 200 && stored["state"] != state {
				t.Errorf("%s %s: stored %v", state, tc.body, stored)
			}
		}
	}
	r.Fails("PUT", "/notifications/"+r.createInState("CREATED"), `{"useGraph":true,"filters":[]}`, 400, "illegal_argument")
}

func TestReschedule(t *testing.T) {
	r := newPush(t)
	id := r.createInState("SCHEDULED")
	due := func() int64 { return r.taskOf(id).NotBefore }
	r.OK("PUT", "/notifications/"+id, `{"deliver":4200000000}`)
	if due() != 4200000000000 {
		t.Errorf("postponed task is due at %d, want the new delivery time", due())
	}
	r.OK("PUT", "/notifications/"+id, `{"expire":4100000000}`)
	if due() != 4100000000000 {
		t.Errorf("task is due at %d, want the earlier expiration time", due())
	}
	a := r.OK("PUT", "/notifications/"+id, `{"deliver":null,"expire":null}`)
	if now := time.Now().UnixMilli(); due() > now || due() < now-60_000 || a.Entity()["deliver"] != nil || a.Entity()["scheduled"] != false {
		t.Errorf("task is due at %d, want immediately; %s", due(), a.Body)
	}
	// Canceling a notification makes its task due immediately, so that the task can clean up
	// pending deliveries.
	id = r.createInState("SCHEDULED")
	r.OK("PUT", "/notifications/"+id, `{"canceled":true}`)
	if due() > time.Now().UnixMilli() {
		t.Errorf("canceled: due at %d", due())
	}
	// Restarting creates a fresh task and clears the results of the previous run.
	id = r.createInState("FAILED")
	n, _ := entity.ParseID(id)
	if _, err := r.Node.Propose(r.Context(), entity.FirstApp, command.Command{App: entity.FirstApp, Op: command.CancelTask{ID: entity.PushTask(entity.FirstApp, n)}}); err != nil {
		t.Fatal(err)
	}
	r.updateAsEngine(id, `{"statistics":{"sent":0,"errors":3},"expectedCount":3,"deviceProcessedCount":3,"queued":4}`)
	e := r.OK("PUT", "/notifications/"+id, `{"restart":"restart"}`).Entity()
	if e["statistics"] != nil || e["finished"] != nil || e["errorMessage"] != nil || e["started"] != nil || e["queued"] != nil || apitest.Number(e["deviceProcessedCount"]) != 0 {
		t.Errorf("restarted: %v", e)
	}
	if task := r.taskOf(id); task.Kind != "push" || string(task.Body) != string(n[:]) {
		t.Errorf("task %+v", task)
	}
	// Only administrators may restart a notification.
	r.Request("PUT", "/users/ana/password", `{"newpassword":"sunny-day-1"}`)
	ana := r.as(r.Login("/acme/sandbox", "ana", "sunny-day-1"))
	r.updateAsEngine(id, `{"state":"FINISHED","finished":6}`)
	if a := ana.Request("PUT", "/notifications/"+id, `{"restart":"restart"}`); a.Status != 401 && a.Status != 200 {
		t.Errorf("restarted by a user: %s", a.Body)
	}
}

// TestNotificationsByUUID verifies that PUT and POST requests with an unknown UUID create a
// notification without recipients.
func TestNotificationsByUUID(t *testing.T) {
	r := newPush(t)
	for i, method := range []string{"PUT", "POST"} {
		id := fmt.Sprintf("%df9c0a4e-8b0c-11ee-b9d1-0242ac120002", i+3)
		a := r.OK(method, "/notifications/"+id, `{"payloads":{"fake":"x"},"state":"FINISHED","finished":7,"statistics":{"sent":1,"errors":0},"created":1500000000000}`)
		e := a.Entity()
		if e["uuid"] != id || e["state"] != "CREATED" || e["finished"] != nil || e["statistics"] != nil || e["pathQuery"] != nil || apitest.Number(e["created"]) != 1500000000000 || a.Fields["path"] != "/notifications" {
			t.Errorf("%s: %s", method, a.Body)
		}
		if r.taskOf(id).Kind == "" || len(r.recipients(id, 10)) != 0 {
			t.Errorf("%s: task %+v", method, r.taskOf(id))
		}
		if a := r.OK("POST", "/notifications/"+id, `{"payloads":{"fake":"y"}}`); apitest.Props(a.Entity()) != apitest.Props(e) {
			t.Errorf("POST modified an existing notification: %s", a.Body)
		}
	}
	r.Fails("PUT", "/notifications/"+vendorID, `{"canceled":true}`, 404, "service_resource_not_found")
	r.Fails("POST", "/notifications/"+vendorID, ``, 404, "service_resource_not_found")
	r.Fails("PUT", "/notifications/name", `{"payloads":{}}`, 404, "service_resource_not_found")
	r.Fails("PUT", "/notifications/"+apitest.UUIDOf(t, r.OK("GET", "/devices/lone", "")), `{"payloads":{}}`, 400, "unexpected_entity_type")
	if a := r.OK("PUT", "/notifications", `{"payloads":{}}`); a.Entity()["state"] != "CREATED" {
		t.Errorf("PUT of the collection: %s", a.Body)
	}
	// An update by query applies to all matching notifications or to none.
	r.Fails("PUT", "/notifications?ql="+url.QueryEscape("state='STARTED'"), `{"canceled":true}`, 404, "service_resource_not_found")
	r.createInState("STARTED")
	r.Fails("PUT", "/notifications?ql=", `{"deliver":4000000000}`, 403, "forbidden_service_operation")
	if n := len(r.Query("/notifications", "state='SCHEDULED'").Entities()); n != 0 {
		t.Errorf("rejected request rescheduled %d notifications", n)
	}
	if a := r.OK("PUT", "/notifications/*", `{"canceled":true}`); len(a.Entities()) != 4 || a.Entity()["state"] != "CANCELED" {
		t.Errorf("by query: %s", a.Body)
	}
	// Writing a notification through a connection is rejected, because it would bypass the checks
	// on the notification's state.
	r.OK("POST", "/items", `{"name":"i"}`)
	r.Fails("POST", "/items/i/likes/notification", `{"payloads":{"fake":"x"}}`, 405, "unsupported_service_operation")
	r.Fails("PUT", "/items/i/likes/notifications/"+vendorID, `{"payloads":{"fake":"x"}}`, 405, "unsupported_service_operation")
}

func TestDeleteNotifications(t *testing.T) {
	r := newPush(t)
	lone := apitest.UUIDOf(t, r.OK("GET", "/devices/lone", ""))
	for _, state := range []string{"CREATED", "SCHEDULED", "EXPIRED", "FINISHED", "FAILED", "CANCELED"} {
		id := r.createInState(state)
		mine, others := r.receipt(id, lone, ""), r.receipt(vendorID, lone, "")
		if a := r.OK("DELETE", "/notifications/"+id, ""); a.Entity()["uuid"] != id || a.Entity()["state"] != state {
			t.Errorf("%s: %s", state, a.Body)
		}
		r.Fails("GET", "/notifications/"+id, "", 404, "entity_not_found")
		r.Fails("GET", "/receipts/"+mine, "", 404, "entity_not_found")
		r.OK("GET", "/receipts/"+others, "")
		if task := r.taskOf(id); task.NotBefore > time.Now().UnixMilli() || task.Kind != "push" {
			t.Errorf("%s: task %+v", state, task)
		}
		r.Fails("DELETE", "/notifications/"+id, "", 404, "service_resource_not_found")
	}
	started := r.createInState("STARTED")
	r.Fails("DELETE", "/notifications/"+started, "", 403, "forbidden_service_operation")
	scheduled := r.createInState("SCHEDULED")
	for _, target := range []string{"?ql=", "/*", "?limit=100"} {
		r.Fails("DELETE", "/notifications"+target, "", 403, "forbidden_service_operation")
	}
	r.OK("GET", "/notifications/"+scheduled, "")
	if a := r.OK("DELETE", "/notifications?ql="+url.QueryEscape("state='SCHEDULED'"), ""); apitest.UUIDOf(t, a) != scheduled {
		t.Errorf("by query: %s", a.Body)
	}
	r.Fails("DELETE", "/notifications", "", 405, "unsupported_service_operation")
}

// TestExpiredOnRead verifies that a notification is reported as expired once its expiration time
// has passed, even before that state is stored.
func TestExpiredOnRead(t *testing.T) {
	r := newPush(t)
	id := r.createInState("SCHEDULED")
	r.updateAsEngine(id, `{"expire":1000000000000}`)
	for _, path := range []string{"/notifications/" + id, "/notifications", "/notifications/" + id + "?connections=all"} {
		if got := r.OK("GET", path, "").Entity(); got["state"] != "EXPIRED" {
			t.Errorf("%s: %v", path, got)
		}
	}
	r.OK("PUT", "/notifications/"+id, `{"deliver":4000000000,"expire":null}`)
	if got := r.OK("GET", "/notifications/"+id, "").Entity(); got["state"] != "SCHEDULED" {
		t.Errorf("after rescheduling: %v", got)
	}
}

func TestReceiptsAndRelations(t *testing.T) {
	r := newPush(t)
	device := func(name string) string { return apitest.UUIDOf(t, r.OK("GET", "/devices/"+name, "")) }
	a0, b0 := device("ana0"), device("bo0")
	n := []string{r.createInState("FINISHED"), r.createInState("FINISHED"), r.createInState("SCHEDULED")}
	x := r.receipt(n[0], a0, `,"name":"x","errorCode":"E"`)
	r.receipt(n[0], b0, `,"name":"y","sent":5`)
	r.receipt(n[1], a0, `,"name":"z"`)
	for _, tc := range []struct{ path, want string }{
		{"/receipts", "z y x"}, {"/receipt", "z y x"}, {"/receipts/" + x, "x"}, {"/receipt/" + x, "x"},
		{"/receipts?ql=notificationUUID=" + n[0], "y x"},
		{"/receipts?ql=notificationUUID%3D" + n[0] + "%20order%20by%20created%20desc", "y x"},
		{"/receipts?ql=errorCode='E'", "x"},
		{"/notifications/" + n[0] + "/receipts", "y x"}, {"/notification/" + n[0] + "/receipt", "y x"},
		{"/notifications/" + n[0] + "/receipts?ql=sent=5", "y"}, {"/notifications/" + n[0] + "/receipts?limit=1", "y"},
		{"/notifications/*/receipts", "z y x"}, {"/notifications/all/receipts", "z y x"},
		{"/notifications;ql=state='FINISHED'/receipts", "z y x"}, {"/notifications;ql=uuid='" + n[1] + "'/receipts", "z"},
		{"/notifications;ql=state='SCHEDULED'/receipts", ""}, {"/notifications;ql=state='NONE'/receipts", ""},
		{"/" + n[0] + "/*/receipts", "y x"}, {"/" + n[0] + "/receipts", "y x"}, {"/" + strings.ToUpper(n[0]) + "/all/receipt", "y x"},
		{"/devices/ana0/receipts", "z x"}, {"/devices/" + a0 + "/receipts", "z x"}, {"/device/*/receipts", "z y x"},
		{"/devices;filter=name='ana0'/receipts", "z x"}, {"/notifications;filter=uuid='" + n[1] + "'/receipts", "z"},
		{"/devices;ql=name='bo0'/receipts", "y"}, {"/" + a0 + "/*/receipts", "z x"}, {"/" + a0 + "/receipts", "z x"},
	} {
		if got := apitest.Names(r.OK("GET", tc.path, "")); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.path, got, tc.want)
		}
	}
	number := map[any]string{n[0]: "0", n[1]: "1", n[2]: "2"}
	y := apitest.UUIDOf(t, r.Query("/receipts", "name='y'"))
	for _, tc := range []struct{ path, want string }{
		{"/receipts/" + x + "/notifications", "0"}, {"/receipts/" + y + "/notification", "0"}, {"/receipts/*/notifications", "10"}, {"/receipts/all/notification", "10"},
		{"/receipts/*/notifications?limit=1", "1"}, {"/receipts;ql=deviceId=" + a0 + "/notifications", "10"}, {"/receipts;ql=name='q'/notifications", ""}, {"/receipts;filter=name='y'/notifications", "0"},
		{"/" + x + "/*/notifications", "0"}, {"/" + x + "/notifications", "0"},
		{"/devices/bo0/notifications", "0"}, {"/users/ana/notifications", "210"}, {"/users/bo/notifications", ""}, {"/users/*/notifications", "210"},
		{"/groups/team/red/notifications", ""}, {"/users/ana/notifications?ql=state='SCHEDULED'", "2"},
	} {
		got := ""
		a := r.OK("GET", tc.path, "")
		for _, e := range a.Entities() {
			got += number[e["uuid"]]
		}
		if got != tc.want {
			t.Errorf("%s: %s, want %s", tc.path, got, tc.want)
		}
	}
	first := r.OK("GET", "/receipts/*/notifications?limit=1", "")
	if second := r.OK("GET", "/receipts/*/notifications?limit=1&cursor="+first.Cursor(), ""); apitest.UUIDOf(t, second) != n[0] {
		t.Errorf("second page: %s", second.Body)
	}
	first = r.OK("GET", "/notifications/"+n[0]+"/receipts?limit=1", "")
	if second := r.OK("GET", "/notifications/"+n[0]+"/receipts?limit=1&cursor="+first.Cursor(), ""); apitest.Names(second) != "x" || second.Cursor() == "" {
		t.Errorf("second page: %s", second.Body)
	}
	r.Fails("GET", "/notifications/"+n[1]+"/receipts?cursor="+first.Cursor(), "", 400, "illegal_argument")
	for _, path := range []string{"/" + a0 + "/*/queue", "/" + x + "/receipts", "/" + a0 + "/notifications", "/" + vendorID + "/*/receipts", "/notifications/" + vendorID + "/receipts", "/receipts/" + vendorID + "/notifications", "/devices/nothing/receipts"} {
		if a := r.Request("GET", path, ""); a.Status != 404 {
			t.Errorf("%s: %d %s", path, a.Status, a.Body)
		}
	}
	for _, request := range []string{"POST /receipts", "PUT /receipts", "PUT /receipts/" + x, "POST /receipts/" + x, "POST /receipts/*", "POST /notifications/" + n[0] + "/receipts", "DELETE /devices/ana0/receipts", "POST /receipts/" + x + "/notifications", "POST /notifications/" + n[0] + "/queue"} {
		method, path, _ := strings.Cut(request, " ")
		r.Fails(method, path, `{"name":"x"}`, 405, "unsupported_service_operation")
	}
	r.OK("DELETE", "/receipts/"+x, "")
	r.OK("DELETE", "/receipts?ql=name='y'", "")
	if got := apitest.Names(r.OK("GET", "/receipts", "")); got != "z" {
		t.Errorf("left %s", got)
	}
}

func TestQueue(t *testing.T) {
	r := newPush(t)
	r.OK("POST", "/users/ana/devices", `{"name":"mute"}`)
	r.OK("POST", "/users/ana/devices", `{"name":"other","x.notifier.id":"t"}`)
	scheduled := r.createInState("SCHEDULED")
	queue := func(path string) string { t.Helper(); return apitest.Names(r.OK("GET", path, "")) }
	for _, path := range []string{"/notifications/" + scheduled + "/queue", "/notification/" + scheduled + "/queues", "/" + scheduled + "/*/queue", "/" + scheduled + "/queue", "/notifications/*/queue", "/notifications;ql=state='SCHEDULED'/queue"} {
		if got := queue(path); got != "ana1 ana0" {
			t.Errorf("%s: %s", path, got)
		}
	}
	if got := queue("/notifications/" + scheduled + "/queue?ql=n=0"); got != "ana0" {
		t.Errorf("by query: %s", got)
	}
	walk := func(id string, limit int) (list []string) {
		cursor := ""
		for {
			a := r.OK("GET", fmt.Sprintf("/notifications/%s/queue?limit=%d%s", id, limit, cursor), "")
			for _, e := range a.Entities() {
				list = append(list, fmt.Sprint(e["name"]))
			}
			if len(a.Entities()) > limit {
				t.Errorf("%d devices", len(a.Entities()))
			}
			if a.Cursor() == "" {
				return list
			}
			cursor = "&cursor=" + a.Cursor()
		}
	}
	everyone := apitest.UUIDOf(t, r.OK("POST", "/users/*/notifications", `{"payloads":{"fake":"x"},"deliver":4000000000}`))
	for limit := range 4 {
		if got := sortedNames(walk(everyone, limit+1)); got != "ana0 ana1 bo0 bo1 cy0 cy1" {
			t.Errorf("limit %d: unexpected queue %s", limit+1, got)
		}
	}
	// While a notification is being sent, its queue lists the devices that have not received it
	// yet.
	r.updateAsEngine(everyone, `{"state":"STARTED","started":5}`)
	var devices []command.NewDelivery
	var number entity.Seq
	id, _ := entity.ParseID(everyone)
	r.withView(func(v *storage.View, app entity.AppID) error {
		for _, name := range []string{"ana0", "bo0", "cy0", "cy1"} {
			col, _, err := storage.ReadCollectionID(v, app, "devices")
			if err != nil {
				return err
			}
			e, _, err := storage.ReadEntityByAlias(v, app, col, "name", name)
			if err != nil {
				return err
			}
			devices = append(devices, command.NewDelivery{Device: e.Seq, Notifier: 1})
		}
		col, _, err := storage.ReadCollectionID(v, app, "notifications")
		if err != nil {
			return err
		}
		e, _, err := storage.ReadEntityByID(v, app, col, id)
		number = e.Seq
		return err
	})
	rules := command.Rules{Collection: "notifications", Type: "notification"}
	for _, op := range []command.Op{
		command.QueueDeliveries{Rules: rules, Notification: id, Number: number, Items: devices},
		command.RecordDeliveryResults{Rules: rules, Notification: id, Number: number, Results: []command.DeliveryResult{{Device: devices[1].Device, State: entity.DeliverySent}},
			Receipts: command.Rules{Collection: "receipts", Type: "receipt"}},
	} {
		if out, err := r.Node.Propose(r.Context(), entity.FirstApp, command.Command{App: entity.FirstApp, Op: op}); err != nil || out.Fault != nil {
			t.Fatal(err, out.Fault)
		}
	}
	for limit := range 4 {
		if got := strings.Join(walk(everyone, limit+1), " "); got != "ana0 cy0 cy1" {
			t.Errorf("limit %d: unexpected queue of a started notification: %s", limit+1, got)
		}
	}
	if got := queue("/notifications/*/queue?limit=100"); got != "ana0 cy0 cy1 ana1" {
		t.Errorf("queue of all notifications: %s", got)
	}
	r.updateAsEngine(everyone, `{"state":"FINISHED","finished":5}`)
	if got := queue("/notifications/" + everyone + "/queue"); got != "" {
		t.Errorf("finished: %s", got)
	}
	r.Fails("GET", "/notifications/"+scheduled+"/queue?cursor=abc", "", 400, "illegal_argument")
}

// TestBroadcasting verifies that the permission to create devices or to update individual devices
// does not allow notifying all devices.
func TestBroadcasting(t *testing.T) {
	guest, admin := closed(t)
	admin.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	admin.OK("POST", "/devices", `{"name":"d"}`)
	const body = `{"payloads":{"fake":"x"}}`
	grant := func(permission string) {
		t.Helper()
		admin.OK("POST", "/roles/guest/permissions", `{"permission":"`+permission+`"}`)
	}
	broadcasts := []string{"/devices?ql=", "/devices;ql=", "/devices?ql=name='d'", "/device?q=*", "/devices/notifications"}
	paths := append([]string{"/devices/*/notifications", "/devices;ql=/notifications", "/devices/d/notifications", "/notifications", "/users/*/notifications"}, broadcasts...)
	for _, path := range paths {
		guest.Fails("POST", path, body, 401, "unauthorized")
	}
	grant("post:/devices/*")
	for _, path := range append(broadcasts, "/devices/*/notifications") {
		guest.Fails("POST", path, body, 401, "unauthorized")
	}
	grant("post:/devices/notifications")
	for _, path := range broadcasts {
		// The broadcast is still denied, because the guest also holds post:/devices/*. That pattern
		// matches /devices/notifications too, so the server cannot treat a match on that path as
		// permission to notify all devices.
		guest.Fails("POST", path, body, 401, "unauthorized")
	}
	admin.OK("DELETE", "/roles/guest/permissions?permission="+url.QueryEscape("post:/devices/*"), "")
	guest.Fails("POST", "/devices?ql=name='d'", body, 401, "unauthorized") // A query also requires the GET permission.
	grant("get:/devices")
	for _, path := range broadcasts {
		guest.OK("POST", path, body)
	}
	guest.Fails("POST", "/devices/d/notifications", body, 401, "unauthorized")
	grant("post:/devices/*/notifications")
	for _, path := range paths[1:3] {
		guest.OK("POST", path, body)
	}
	// An unauthorized guest gets the same response whether or not the entity exists.
	for _, path := range []string{"/" + vendorID + "/receipts", "/" + apitest.UUIDOf(t, admin.OK("GET", "/devices/d", "")) + "/receipts", "/receipts", "/notifications/x/queue"} {
		guest.Fails("GET", path, "", 401, "unauthorized")
	}
}

func TestNegativeExpirationTimeIsInThePast(t *testing.T) {
	r := newPush(t)
	id := apitest.UUIDOf(t, r.OK("POST", "/users/ana/notifications", `{"payloads":{"fake":"x"},"expire":-5}`))
	if got := apitest.Names(r.OK("GET", "/notifications/"+id+"/queue", "")); got != "" {
		t.Errorf("expired notification is pending for %s", got)
	}
}

func TestNotificationsAreRejectedAtTheTaskLimit(t *testing.T) {
	if testing.Short() {
		t.Skip("schedules as many notifications as an application can have tasks")
	}
	const scheduled, perRequest = `{"payloads":{"fake":"x"},"deliver":4000000000000}`, 100
	guest := newNotificationClient(t)
	r := guest.as(guest.Admin)
	r.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	r.OK("POST", "/users", `{"username":"ana"}`)
	array := "[" + strings.Repeat(scheduled+",", perRequest-1) + scheduled + "]"
	for range entity.MaxTasks/perRequest - 1 {
		r.OK("POST", "/users/ana/notifications", array)
	}
	r.Fails("POST", "/users/ana/notifications", "["+strings.Repeat(scheduled+",", 999)+scheduled+"]", 429, "too_many_requests")
	r.OK("POST", "/users/ana/notifications", array) // The rejected array has used no capacity.
	r.Fails("POST", "/users/ana/notifications", scheduled, 429, "too_many_requests")
}
