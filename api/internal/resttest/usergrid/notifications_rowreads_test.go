package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestRecipientsFollowSendersReadRules verifies that a notification reaches only the recipients
// that its sender may read, even if it is delivered later.
func TestRecipientsFollowSendersReadRules(t *testing.T) {
	guest := newNotificationClient(t)
	admin := guest.as(guest.Admin)
	admin.OK("POST", "/notifiers", `{"name":"fake","provider":"noop"}`)
	ids := map[string]string{}
	for _, name := range []string{"ana", "bo"} {
		ids[name] = apitest.UUIDOf(t, admin.OK("POST", "/users", `{"username":"`+name+`","password":"sunny-day-1"}`))
	}
	for _, name := range []string{"ana", "bo"} {
		admin.OK("POST", "/users/"+name+"/devices", fmt.Sprintf(`{"name":"of-%s","owner":%q,"fake.notifier.id":"t-%s"}`, name, ids[name], name))
	}
	admin.OK("POST", "/devices", `{"name":"shared","owner":"all","fake.notifier.id":"t"}`)
	ana := guest.as(guest.Login(guest.App, "ana", "sunny-day-1"))
	payload := `{"payloads":{"fake":"x"},"deliver":4000000000000}`
	sent := map[string]string{}
	for who, r := range map[string]*notificationClient{"ana": ana, "guest": guest, "admin": admin} {
		for _, path := range []string{"/devices/*", "/users/*", "/devices/of-bo"} {
			sent[who+path] = apitest.UUIDOf(t, r.OK("POST", path+"/notifications", payload))
		}
	}
	admin.OK("PUT", "/devices/_settings", `{"rules":{"read":"owner = ${user} or owner = 'all'"}}`)
	for request, want := range map[string]string{
		"ana/devices/*": "shared of-ana", "ana/users/*": "of-ana", "ana/devices/of-bo": "",
		"guest/devices/*": "shared", "guest/users/*": "", "guest/devices/of-bo": "",
		"admin/devices/*": "shared of-bo of-ana", "admin/users/*": "of-bo of-ana", "admin/devices/of-bo": "of-bo",
	} {
		target := admin.property(sent[request], "pathQuery")
		var got []string
		admin.withView(func(v *storage.View, app entity.AppID) error {
			devices, _, err := admin.Recipients.Devices(admin.Context(), v, app, target, nil, false, nil, 10)
			for i := range devices {
				got = append(got, nameOf(devices[i].JSON))
			}
			return err
		})
		if strings.Join(got, " ") != want {
			t.Errorf("%s reaches %q, want %q", request, got, want)
		}
		// The queue lists only the devices that the caller may read.
		queue := apitest.Field(ana.OK("GET", "/notifications/"+sent[request]+"/queue", ""), "name")
		if strings.Contains(queue, "bo") {
			t.Errorf("ana sees %s in the queue of %s", queue, request)
		}
	}
	ana.Fails("POST", "/devices/of-bo/notifications", payload, 404, "service_resource_not_found")
}
