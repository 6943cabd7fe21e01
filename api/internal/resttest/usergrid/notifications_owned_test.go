package usergrid_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestReadsOfOwnedDevices verifies that the receipts, notifications and notifiers of devices can
// also be listed through the devices' owners.
func TestReadsOfOwnedDevices(t *testing.T) {
	r := newPush(t)
	device := func(name string) string { return apitest.UUIDOf(t, r.OK("GET", "/devices/"+name, "")) }
	n := apitest.UUIDOf(t, r.OK("POST", "/users/ana/devices/ana0/notifications", `{"payloads":{"fake":"x"},"name":"n"}`))
	other := apitest.UUIDOf(t, r.OK("POST", "/users/bo/notifications", `{"payloads":{"fake":"x"},"name":"o"}`))
	r.receipt(n, device("ana0"), `,"name":"x"`)
	r.receipt(n, device("ana1"), `,"name":"y","sent":5`)
	r.receipt(other, device("bo0"), `,"name":"z"`)
	for _, tc := range []struct{ path, want string }{
		{"/users/ana/devices/ana0/receipts", "x"},
		{"/user/ana/device/" + device("ana1") + "/receipt", "y"},
		{"/users/ana/devices/*/receipts", "y x"},
		{"/users/ana/devices/receipts", "y x"},
		{"/users/ana/devices;ql=n=1/receipts", "y"},
		{"/users/ana/devices;filter=n=1/receipts", "y"},
		{"/users/ana/devices/*/receipts?ql=sent=5", "y"},
		{"/users/*/devices/*/receipts", "z y x"},
		{"/users/cy/devices/*/receipts", ""},
		{"/groups/team/red/users/ana/devices/ana0/receipts", "x"},
		{"/groups/team/red/users/*/devices/*/receipts?limit=2", "z y"},
		// The notification is listed because the device has a receipt for it.
		{"/users/ana/devices/ana1/notifications", "n"},
		{"/users/bo/devices/bo0/notifications", "o"},
		{"/users/bo/devices/bo1/notifications", ""},
		{"/users/ana/devices/ana0/notifiers", "fake"},
	} {
		a := r.OK("GET", tc.path, "")
		var list []string
		for _, e := range a.Entities() {
			list = append(list, fmt.Sprint(e["name"]))
		}
		if got := strings.Join(list, " "); got != tc.want {
			t.Errorf("%s: %s, want %s", tc.path, got, tc.want)
		}
	}
	if got, want := r.OK("GET", "/users/ana/devices/ana0/receipts", "").Fields["path"], "/users/"+apitest.UUIDOf(t, r.OK("GET", "/users/ana", ""))+"/devices/"+device("ana0")+"/receipts"; got != want {
		t.Errorf("path %v, want %s", got, want)
	}
	for _, path := range []string{"/users/ana/devices/bo0/receipts", "/users/nobody/devices/ana0/receipts", "/users/ana/devices/nothing/notifications"} {
		if a := r.Request("GET", path, ""); a.Status != 404 {
			t.Errorf("%s: %d %s", path, a.Status, a.Body)
		}
	}
	r.Fails("DELETE", "/users/ana/devices/ana0/receipts", "", 405, "unsupported_service_operation")
	r.Fails("GET", "/users/ana/devices/*/notifiers", "", 405, "unsupported_service_operation")
}

// TestReceiptsOfOwnDevicesNeedTheirPermission verifies that the permission to read everything under
// a user's path does not grant access to receipts.
func TestReceiptsOfOwnDevicesNeedTheirPermission(t *testing.T) {
	guest, admin := closed(t)
	admin.OK("POST", "/users", `{"username":"ana"}`)
	admin.OK("POST", "/users/ana/devices", `{"name":"phone"}`)
	grant := func(permission string) {
		t.Helper()
		admin.OK("POST", "/roles/guest/permissions", `{"permission":"`+permission+`"}`)
	}
	one, all := "/users/ana/devices/phone/receipts", "/users/ana/devices/*/receipts"
	grant("get:/users/**")
	guest.Fails("GET", one, "", 401, "unauthorized")
	guest.Fails("GET", all, "", 401, "unauthorized")
	grant("get:/devices/phone/receipts")
	guest.OK("GET", one, "")
	guest.Fails("GET", all, "", 401, "unauthorized")
	grant("get:/devices/*/receipts")
	guest.OK("GET", all, "")
}

// TestRegistrations verifies that the server records when a device registered a token, and that
// clients cannot set this time.
func TestRegistrations(t *testing.T) {
	r := newNotificationClient(t)
	r.Token = r.Admin
	registered := func(device, notifier string) any {
		t.Helper()
		return r.OK("GET", "/devices/"+device, "").Entity()[notifier+".notifier.registration"]
	}
	at := func(device, notifier string) int64 {
		t.Helper()
		note, _ := registered(device, notifier).(map[string]any)
		return apitest.Number(note["at"])
	}
	start := time.Now().UnixMilli()
	r.OK("PUT", "/devices/d", `{"ios.notifier.id":"a","IOS.notifier.registration":{"at":7},"x.notifier.registration":{"at":7}}`)
	first := at("d", "ios")
	if first < start || registered("d", "x") != nil {
		t.Errorf("registered at %d, not before %d; %v", first, start, registered("d", "x"))
	}
	r.OK("PUT", "/devices/d", `{"place":"elsewhere","ios.notifier.registration":null}`)
	if again := at("d", "ios"); again != first {
		t.Errorf("registration time after an unrelated update = %d, want %d", again, first)
	}
	for time.Now().UnixMilli() <= first { // Wait for the next millisecond.
	}
	r.OK("PUT", "/devices/d", `{"ios.notifier.id":"a"}`)
	if again := at("d", "ios"); again <= first {
		t.Errorf("time after registering the same token again = %d, want later than %d", again, first)
	}
	r.Fails("PUT", "/devices/d", `{"later.notifier.id":"`+strings.Repeat("x", 16<<10)+`"}`, 400, "illegal_argument")
	r.OK("PUT", "/devices/d", `{"ios.notifier.id":""}`)
	if note := registered("d", "ios"); note != nil {
		t.Errorf("registration of a removed token: %v", note)
	}
}

// TestFindDevicesBySubscription verifies that a push subscription is found regardless of how its
// JSON is formatted.
func TestFindDevicesBySubscription(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Notifications.UniqueTokens = false }})
	r := notificationClientFor(t, s, s.Admin)
	const endpoint = "https://push.example.test/v1/Abc"
	for name, value := range map[string]string{
		"object":  `{"endpoint":"` + endpoint + `","keys":{"p256dh":"x","auth":"y"}}`,
		"order":   `{"keys":{"auth":"y","p256dh":"x"},"expirationTime":null,"endpoint":"` + endpoint + `"}`,
		"text":    fmt.Sprintf("%q", `{"endpoint":"`+endpoint+`","keys":{}}`),
		"spaced":  fmt.Sprintf("%q", " \n{ \"keys\" : {} ,\n\"endpoint\" : \""+endpoint+"\" } "),
		"escaped": fmt.Sprintf("%q", `{"endpoint":"https:\/\/push.example.test\/v1\u002fAbc"}`),
		"case":    fmt.Sprintf("%q", `{"ENDPOINT":"`+endpoint+`"}`),
		"plain":   fmt.Sprintf("%q", endpoint),
		"other":   fmt.Sprintf("%q", `{"endpoint":"`+strings.ToLower(endpoint)+`"}`),
		"another": `{"endpoint":"` + endpoint + `/x"}`,
		"broken":  fmt.Sprintf("%q", `{"endpoint":"`+endpoint),
	} {
		r.OK("PUT", "/devices/"+name, `{"web.notifier.id":`+value+`}`)
	}
	var list []string
	r.withView(func(v *storage.View, app entity.AppID) error {
		found, err := r.Recipients.DevicesWithToken(r.Context(), v, app, "WEB.notifier.id", endpoint, 100)
		for i := range found {
			if found[i].JSON != nil {
				t.Error("the JSON of a device was retained")
			}
			list = append(list, fmt.Sprint(r.OK("GET", "/devices/"+found[i].ID.String(), "").Entity()["name"]))
		}
		return err
	})
	if got, want := sortedNames(list), "case escaped object order plain spaced text"; got != want {
		t.Errorf("devices with the subscription = %s, want %s", got, want)
	}
}

func TestRecipientBatchesAreLimitedInBytes(t *testing.T) {
	r := newPush(t)
	for i := range 3 {
		r.OK("POST", "/users/ana/devices", fmt.Sprintf(`{"name":"big%d","pad":%q}`, i, strings.Repeat("x", 2<<20)))
	}
	id := apitest.UUIDOf(t, r.OK("POST", "/users/ana/notifications", `{"payloads":{"fake":"x"}}`))
	target := r.property(id, "pathQuery")
	r.withView(func(v *storage.View, app entity.AppID) error {
		found, _, err := r.Recipients.Devices(r.Context(), v, app, target, nil, false, nil, 100)
		if len(found) != 2 {
			t.Errorf("the first batch has %d devices, want 2", len(found))
		}
		return err
	})
	if got, want := sortedNames(r.recipients(id, 100)), "ana0 ana1 big0 big1 big2"; got != want {
		t.Errorf("recipients = %s, want %s", got, want)
	}
}

// TestRevokedDevicesAreNotRecipients verifies that a device receives no notifications for its user
// while it waits to be unlinked after a recovery.
func TestRevokedDevicesAreNotRecipients(t *testing.T) {
	r := newPush(t)
	var links entity.DeviceLinks
	r.withView(func(v *storage.View, app entity.AppID) (err error) {
		id, _ := entity.ParseID(apitest.UUIDOf(t, r.OK("GET", "/users/ana", "")))
		links.User, _, err = storage.LocateID(v, app, id)
		return err
	})
	links.Before = 2 // ana0 has the application's first edge.
	out, err := r.Node.Propose(r.Context(), entity.FirstApp, command.Command{App: entity.FirstApp, Op: command.PutTask{Task: command.NewTask{
		ID: entity.EdgeTaskID(entity.TaskUnlinkDevices, entity.FirstApp, links.User, 0), Kind: entity.TaskUnlinkDevices,
		Body: entity.AppendDeviceLinks(nil, &links), NotBefore: time.Now().Add(time.Hour).UnixMilli(),
	}}})
	if err != nil || out.Fault != nil {
		t.Fatal(err, out.Fault)
	}
	for path, want := range map[string]string{
		"/users/ana": "[ana1]", "/users/ana/devices/ana0": "[]", "/groups/team/red": "[bo1 bo0 ana1]", "/devices/ana0": "[ana0]",
	} {
		id := apitest.UUIDOf(t, r.OK("POST", path+"/notifications", `{"payloads":{"fake":"x"}}`))
		if got := fmt.Sprint(r.recipients(id, 10)); got != want {
			t.Errorf("%s: recipients are %s, want %s", path, got, want)
		}
	}
}

// notifierSizeCheck fails a test if a push token is checked against a large notifier.
type notifierSizeCheck struct {
	apitest.Providers
	t *testing.T
}

func (p notifierSizeCheck) CheckToken(notifier, _ []byte) error {
	if len(notifier) > 100 || !strings.Contains(string(notifier), `"provider":"noop"`) {
		p.t.Errorf("token was checked against a notifier of %d bytes: %.100s", len(notifier), notifier)
	}
	return nil
}

func (p notifierSizeCheck) HasToken(notifier, value []byte) bool {
	return p.CheckToken(notifier, value) == nil
}

func TestTokenChecksDoNotParseWholeNotifier(t *testing.T) {
	t.Parallel()
	w := apitest.NewWorldWith(t, apitest.Options{Config: func(c *server.Config) { c.CheckPush = notifierSizeCheck{t: t} }})
	post := func(path string, body apitest.Object) string {
		return w.OK(apitest.Call{Method: "POST", Path: "/acme/shop" + path, Token: w.Acme.Owner, Body: body}).Str("entities", 0, "uuid")
	}
	post("/notifiers", apitest.Object{"name": "n", "provider": "noop", "padding": strings.Repeat("x", 1000)})
	device := post("/devices", apitest.Object{"n.notifier.id": "token"})
	id := post("/devices/*/notifications", apitest.Object{"payloads": apitest.Object{"n": "x"}, "deliver": time.Now().Add(time.Hour).UnixMilli()})
	for _, path := range []string{"/notifications/" + id + "/queue", "/devices/" + device + "/notifiers"} {
		if a := w.OK(apitest.Call{Path: "/acme/shop" + path, Token: w.Acme.Owner}); len(a.Each("entities", "uuid")) != 1 {
			t.Errorf("%s: got %s, want one entity", path, a.Text)
		}
	}
}
