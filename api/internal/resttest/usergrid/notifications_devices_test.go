package usergrid_test

import (
	"fmt"
	"strings"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

const vendorID = "2f9c0a4e-8b0c-11ee-b9d1-0242ac120002"

func TestDevices(t *testing.T) {
	r := newNotificationClient(t)
	r.Token = r.Admin
	// Register a device as the SDKs do: create it with a PUT to a new UUID, and then link it to a
	// user with a POST.
	a := r.OK("PUT", "/device/"+vendorID, `{"type":"device","uuid":"`+vendorID+`","ios.notifier.id":"ab12cd34","deviceModel":"Phone 9"}`)
	if a.Entity()["uuid"] != vendorID || apitest.Props(a.Entity()) != `{"deviceModel":"Phone 9","ios.notifier.id":"ab12cd34"}` || a.Fields["path"] != "/devices" {
		t.Fatalf("put %s", a.Body)
	}
	if got, want := apitest.Metadata(a.Entity()), fmt.Sprintf("map[collections:map[receipts:/devices/%[1]s/receipts users:/devices/%[1]s/users] path:/devices/%[1]s]", vendorID); got != want {
		t.Errorf("metadata %s", got)
	}
	// The dots in the token property's name are literal and do not denote nested properties.
	for _, ql := range []string{"ios.notifier.id = 'ab12cd34'", "select * where ios.notifier.id='AB12cd34'", "IOS.Notifier.id = 'ab12*'", "not ios.notifier.id = 'x'"} {
		if got := r.Query("/devices", ql).Entity()["uuid"]; got != vendorID {
			t.Errorf("%s: %v", ql, got)
		}
	}
	a = r.OK("PUT", "/devices/"+vendorID, `{"IOS.notifier.id":"new","badge":"3"}`)
	r.WantProps(a.Entity(), `{"badge":3,"deviceModel":"Phone 9","ios.notifier.id":"new"}`)
	a = r.OK("PUT", "/devices/"+vendorID, `{"ios.notifier.id":"","x":{"notifier":{"id":"nested"}}}`)
	r.WantProps(a.Entity(), `{"badge":3,"deviceModel":"Phone 9","x":{"notifier":{"id":"nested"}}}`)
	// A device can be registered by name, and a deleted device can be registered again.
	if a := r.OK("PUT", "/devices/tablet", `{"droid.notifier.id":"t"}`); a.Entity()["name"] != "tablet" {
		t.Errorf("put by name: %s", a.Body)
	}
	r.OK("PUT", "/devices/TABLET", `{"droid.notifier.id":"u"}`)
	r.Fails("POST", "/devices", `{"name":"tablet"}`, 400, "duplicate_unique_property_exists")
	r.OK("DELETE", "/devices/"+vendorID, "")
	r.OK("PUT", "/devices/"+vendorID, `{"ios.notifier.id":"again"}`)
	if n := len(r.OK("GET", "/devices", "").Entities()); n != 2 {
		t.Errorf("%d devices", n)
	}
}

// TestGuestsRegisterDevices verifies that guests may register and overwrite devices but do nothing
// else with them.
func TestGuestsRegisterDevices(t *testing.T) {
	guest, _ := closed(t)
	guest.OK("POST", "/devices", `{"name":"g"}`)
	guest.OK("PUT", "/devices/"+vendorID, `{"name":"h"}`)
	guest.Fails("GET", "/devices", "", 401, "unauthorized")
}

func TestDeviceHasOneUser(t *testing.T) {
	r := newNotificationClient(t)
	r.Token = r.Admin
	for _, name := range []string{"ana", "bo"} {
		r.OK("POST", "/users", `{"username":"`+name+`"}`)
	}
	r.OK("POST", "/groups", `{"path":"team/red"}`)
	r.OK("POST", "/groups/team/red/users/ana", "")
	of := func(user string) string { return apitest.Names(r.OK("GET", "/users/"+user+"/devices", "")) }
	check := func(ana, bo string) {
		t.Helper()
		if of("ana") != ana || of("bo") != bo {
			t.Errorf("ana has %q, bo has %q; want %q, %q", of("ana"), of("bo"), ana, bo)
		}
	}
	phone := apitest.UUIDOf(t, r.OK("POST", "/users/ana/devices", `{"name":"phone"}`))
	r.OK("PUT", "/devices/"+vendorID, `{"name":"tablet"}`)
	check("phone", "")
	a := r.OK("POST", "/users/ana/devices/"+vendorID, "")
	if apitest.Names(a) != "tablet" {
		t.Errorf("link: %s", a.Body)
	}
	check("tablet phone", "")
	// A device belongs to the user most recently linked to it, regardless of how the link was
	// created.
	r.OK("POST", "/users/bo/devices/tablet", "")
	check("phone", "tablet")
	a = r.OK("PUT", "/users/ana/devices/"+vendorID, `{"deviceModel":"Tab 1"}`)
	r.WantProps(a.Entity(), `{"deviceModel":"Tab 1","name":"tablet"}`)
	check("tablet phone", "")
	r.OK("POST", "/users/ana/devices/tablet", "")
	check("tablet phone", "")
	r.OK("POST", "/devices/phone/users/bo", "")
	check("tablet", "phone")
	if got := r.OK("GET", "/devices/phone/users", ""); apitest.Field(got, "username") != "bo" {
		t.Errorf("users of a device: %s", got.Body)
	}
	r.OK("PUT", "/users/bo/devices/tablet", "")
	check("", "tablet phone")
	// A PUT under a user's path creates the device if it does not exist, and links it to the user.
	const fresh = "3f9c0a4e-8b0c-11ee-b9d1-0242ac120002"
	if a := r.OK("PUT", "/users/ana/devices/"+fresh, `{"name":"watch"}`); a.Entity()["uuid"] != fresh {
		t.Errorf("put: %s", a.Body)
	}
	r.OK("PUT", "/users/ana/devices/glasses", `{"x":1}`)
	check("glasses watch", "tablet phone")
	r.Fails("POST", "/users/ana/devices/nothing", "", 404, "service_resource_not_found")

	r.OK("GET", "/users/ana/devices/watch", "")
	r.Fails("GET", "/users/ana/devices/"+phone, "", 404, "service_resource_not_found")
	r.Fails("DELETE", "/users/ana/devices/"+phone, "", 404, "service_resource_not_found")
	if got := apitest.Names(r.OK("GET", "/groups/team/red/users/ana/devices", "")); got != "glasses watch" {
		t.Errorf("devices of a group: %s", got)
	}
	r.OK("DELETE", "/users/ana/devices/watch", "")
	r.OK("GET", "/devices/watch", "")
	check("glasses", "tablet phone")

	// If several users link the device concurrently, exactly one of them owns it.
	var wg sync.WaitGroup
	for i := range 8 {
		wg.Go(func() {
			a, err := r.Do("POST", r.App+"/users/"+[]string{"ana", "bo"}[i%2]+"/devices/watch", r.Token, "")
			if err != nil || a.Status != 200 {
				t.Errorf("%v %s", err, a.Body)
			}
		})
	}
	wg.Wait()
	if n := len(r.OK("GET", "/devices/watch/users", "").Entities()); n != 1 {
		t.Errorf("%d users of one device", n)
	}
}

func TestTokens(t *testing.T) {
	r := newNotificationClient(t)
	r.Token = r.Admin
	r.OK("POST", "/notifiers", `{"name":"web","provider":"webpush"}`)
	fake := apitest.UUIDOf(t, r.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`))
	for _, body := range []string{`{"name":"d","web.notifier.id":"text"}`, `{"name":"d","WEB.notifier.id":{"keys":{}}}`} {
		r.Fails("POST", "/devices", body, 400, "illegal_argument")
		r.Fails("PUT", "/devices/"+vendorID, body, 400, "illegal_argument")
		r.Fails("PUT", "/devices/d", body, 400, "illegal_argument")
	}
	r.OK("POST", "/devices", `{"name":"d","web.notifier.id":{"endpoint":"https://push.example.test/1","keys":{"p256dh":"x","auth":"y"}},"fake.notifier.id":"","unknown.notifier.id":"kept"}`)
	r.Fails("PUT", "/devices?ql=", `{"web.notifier.id":"text"}`, 400, "illegal_argument")
	if got := apitest.Names(r.OK("GET", "/devices/d/notifiers", "")); got != "web" {
		t.Errorf("notifiers %s", got)
	}
	r.OK("PUT", "/devices/d", `{"`+fake+`.notifier.id":"t"}`)
	for _, path := range []string{"/devices/d/notifiers", "/device/d/notifier", "/devices/d/notifiers?limit=1000"} {
		if got := apitest.Names(r.OK("GET", path, "")); got != "fake web" {
			t.Errorf("%s: %s", path, got)
		}
	}
	if got := apitest.Names(r.OK("GET", "/devices/d/notifiers?ql=provider='noop'", "")); got != "fake" {
		t.Errorf("by query: %s", got)
	}
	r.Fails("GET", "/devices/nothing/notifiers", "", 404, "entity_not_found")
	r.Fails("POST", "/devices/d/notifiers", `{"provider":"noop"}`, 405, "unsupported_service_operation")
	// By default, a push token belongs to one device.
	r.OK("POST", "/devices", `{"name":"e","fake.notifier.id":"same"}`)
	r.OK("POST", "/devices", `{"name":"f","fake.notifier.id":"same"}`)
	if got := apitest.Names(r.Query("/devices", "fake.notifier.id='same'")); got != "f" {
		t.Errorf("devices with the same token = %s, want f", got)
	}
}

// TestUniqueTokens verifies that with the UniqueTokens option, only the device that registered a
// token last keeps it.
func TestUniqueTokens(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Config: func(c *server.Config) { c.Notifications.UniqueTokens = true }})
	r := notificationClientFor(t, s, s.Admin)
	r.OK("POST", "/devices", `[{"name":"a","x.notifier.id":"T*k"},{"name":"b","x.notifier.id":"t*k"},{"name":"c","y.notifier.id":"T*k"},{"name":"d","x.notifier.id":"Took"}]`)
	r.OK("POST", "/users", `{"username":"ana"}`)
	r.OK("PUT", "/users/ana/devices/e", `{"X.notifier.id":"T*k"}`)
	var list []string
	for _, e := range r.OK("GET", "/devices", "").Entities() {
		list = append(list, apitest.Props(e))
	}
	want := `{"X.notifier.id":"T*k","name":"e"} {"name":"d","x.notifier.id":"Took"} {"name":"c","y.notifier.id":"T*k"} {"name":"b","x.notifier.id":"t*k"} {"name":"a"}`
	if got := strings.Join(list, " "); got != want {
		t.Errorf("%s\nwant %s", got, want)
	}
}

// TestUpdateByNameRequiresReadPermission verifies that a caller who may write devices but not read
// them cannot update a device by name.
func TestUpdateByNameRequiresReadPermission(t *testing.T) {
	guest, admin := apitest.NewPrivateApp(t)
	phone := apitest.UUIDOf(t, admin.OK("POST", "/devices", `{"name":"phone"}`))
	for _, path := range []string{"/devices/phone", "/device/PHONE"} {
		guest.Fails("PUT", path, `{"x":1}`, 401, "unauthorized")
	}
	guest.OK("PUT", "/devices/tablet", `{"x":1}`)
	guest.OK("PUT", "/devices/"+phone, `{"x":1}`)
	admin.OK("PUT", "/devices/phone", `{"x":2}`)
}

func TestPostOfNotificationArrayToDeviceQuery(t *testing.T) {
	guest, admin := closed(t)
	admin.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	const array = ` [{"payloads":{"fake":"a"}}, {"payloads":{"fake":"b"}}]`
	for _, path := range []string{"/devices?ql=n=1", "/devices;ql=n=1", "/devices/*?ql=n=1", "/devices?queryStatement=n=1", "/devices?filter=n=1"} {
		a := admin.OK("POST", path, array)
		if list := a.Entities(); len(list) != 2 || list[0]["type"] != "notification" || list[1]["pathQuery"] == nil {
			t.Errorf("%s: got %s, want two notifications", path, a.Body)
		}
		guest.Fails("POST", path, array, 401, "unauthorized")
	}
	admin.Fails("POST", "/devices?ql=n=1", `[{"name":"phone"},{"payloads":{"fake":"a"}}]`, 400, "required_property_not_found")
	if a := admin.OK("GET", "/devices", ""); len(a.Entities()) != 0 {
		t.Errorf("devices were created: %s", a.Body)
	}
}

func TestIgnoredFilterRejectsNotification(t *testing.T) {
	r := newPush(t)
	for _, path := range []string{
		"/devices/*/notifications?ql=n=1", "/devices/notifications?queryStatement=n=1", "/users/*/notifications?filter=n=1",
		"/devices/%7B%22name%22:%22x%22%7D/notifications", "/devices;limit=1;name=x/notifications", "/devices;ql=;q=n=1;q=n=2/notifications",
		"/devices;ql=?ql=n=1", "/devices?ql=&name=x",
	} {
		r.Fails("POST", path, `{"payloads":{"fake":"x"}}`, 400, "illegal_argument")
	}
}
