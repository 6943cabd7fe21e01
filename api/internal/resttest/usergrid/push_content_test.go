package usergrid_test

import (
	"fmt"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/push/providertest"
)

// createNotifiers creates the notifiers ios, droid, win and web.
func (w *pushWorld) createNotifiers() {
	w.notifier(w.services.AppleBody(w.T, "ios"))
	w.notifier(w.services.GoogleBody(w.T, "droid"))
	w.notifier(w.services.WindowsBody("win"))
	w.notifier(w.services.WebPushBody("web"))
}

// platform is the fake service of a notifier.
type platform struct {
	notifier string
	service  interface {
		Shown(device string) []providertest.Alert
		Total() int
		Crash()
		Fail(providertest.Response)
		Recover()
	}
	token  func(name string) string // JSON value
	device func(name string) string // name at the service
}

func (w *pushWorld) platforms() []platform {
	s := w.services
	same := func(name string) string { return name }
	return []platform{
		{"ios", s.APNs, func(name string) string { return quoted(hexOf(name)) }, hexOf},
		{"droid", s.FCM, quoted, same},
		{"win", s.WNS, func(name string) string { return quoted(s.WNS.Channel(name)) }, same},
		{"web", s.WebPush, func(name string) string { return s.WebPush.Subscribe(name, "") }, same},
	}
}

func TestMessageIsShownOnEveryPlatform(t *testing.T) {
	w := newPushWorld(t, pushOptions{})
	w.createNotifiers()
	w.ok("POST", "/users", `{"username":"ana"}`)
	for _, p := range w.platforms() {
		w.device(p.notifier, p.notifier, p.token("own"))
		w.device("multi", p.notifier, p.token("shared"))
		w.ok("POST", "/users/ana/devices/"+p.notifier, "")
	}
	w.ok("POST", "/users/ana/devices/multi", "")
	const installation = "cAbCdEfGhIjKlMnOpQrS-_"
	w.ok("POST", "/users/ana/devices", `{"DROID.notifier.id":"`+installation+`","unknown.notifier.id":"x"}`)

	for i, c := range []struct {
		message map[string]any
		want    providertest.Alert
	}{
		{map[string]any{"body": "Shipped"}, providertest.Alert{Body: "Shipped"}},
		{
			map[string]any{"title": `{"aps":1}`, "body": `<b>Tom & \"Jerry\"</b> 日本`, "url": "https://shop.example.test/?a=1&b=2", "data": map[string]any{"id": `"17"`}},
			providertest.Alert{Title: `{"aps":1}`, Body: `<b>Tom & \"Jerry\"</b> 日本`, Data: map[string]any{"id": `"17"`, "url": "https://shop.example.test/?a=1&b=2"}},
		},
		{
			map[string]any{"Title": "Order", "body": "Shipped", "url": "/orders/17", "data": nil, "payloads": nil},
			providertest.Alert{Title: "Order", Body: "Shipped", Data: map[string]any{"url": "/orders/17"}},
		},
	} {
		w.wantEnd(entityUUID(w.ok("POST", "/users/ana/notifications", marshal(t, c.message))), "FINISHED 9 0 9")
		for _, p := range w.platforms() {
			for _, name := range []string{"own", "shared"} {
				if got := p.service.Shown(p.device(name)); len(got) != i+1 || !reflect.DeepEqual(got[i], c.want) {
					t.Errorf("%s shows %+v on %s, want %+v as alert %d", p.notifier, got, name, c.want, i)
				}
			}
		}
	}
	if body := string(w.services.FCM.Last(installation).Body); !strings.Contains(body, `"fid":"`+installation) {
		t.Errorf("installation ID is not sent as fid: %s", body)
	}

	// FCM takes only strings as data. Payloads make the other properties custom ones.
	w.wantEnd(entityUUID(w.ok("POST", "/devices/droid/notifications", `{"title":"a","data":{"n":3,"o":{"p":[true]}}}`)), "FINISHED 1 0 1")
	if got := w.services.FCM.Shown("own")[3].Data; !reflect.DeepEqual(got, map[string]any{"n": "3", "o": `{"p":[true]}`}) {
		t.Errorf("data on Android = %v", got)
	}
	w.wantEnd(entityUUID(w.ok("POST", "/devices/multi/notifications", `{"title":7,"payloads":{"ios":"Native"}}`)), "FINISHED 1 0 1")
	if got := w.services.APNs.Shown(hexOf("shared"))[3]; !reflect.DeepEqual(got, providertest.Alert{Body: "Native"}) {
		t.Errorf("payload shows %+v", got)
	}
}

func TestInvalidMessages(t *testing.T) {
	inQuietWorld(t, nil, func(w *pushWorld) {
		w.device("phone", "quiet", `"phone"`)
		later := entityUUID(w.ok("POST", "/devices/phone/notifications", fmt.Sprintf(`{"title":"Soon","deliver":%d}`, time.Now().Add(time.Minute).UnixMilli())))
		for body, words := range map[string]string{
			`{"title":" "}`:                                   "not empty",
			`{"title":["a"]}`:                                 "must be a string",
			`{"title":"a","url":"orders/17"}`:                 `"url"`,
			`{"title":"a","url":"JavaScript:alert(1)"}`:       `"url"`,
			`{"title":"a","url":"//other.example.test"}`:      `"url"`,
			`{"title":"a","data":"text"}`:                     "must be a JSON object",
			`{"title":"a","data":{"from":"ana"}}`:             "reserves",
			`{"title":"a","data":{"aps":{}}}`:                 "reserves",
			`{"title":"a","url":"/a","data":{"url":"/b"}}`:    `must not contain "url"`,
			`{"body":"` + strings.Repeat("a", 4000) + `"}`:    "too long",
			`{"body":"` + strings.Repeat("&", 1500) + `"}`:    "too long",
			`{"body":"` + strings.Repeat("a", 100_000) + `"}`: "too long",
		} {
			w.fails("POST", "/devices/phone/notifications", body, 400, "illegal_argument", words)
			w.fails("PUT", "/notifications/"+later, body, 400, "illegal_argument", words)
		}
		w.fails("POST", "/notifications", `{"title":"a"}`, 400, "required_property_not_found", "recipients")
		w.fails("POST", "/devices/phone/notifications", `{"url":"/a"}`, 400, "required_property_not_found", "payloads")

		w.ok("PUT", "/notifications/"+later, `{"body":"Now","debug":true}`)
		if got := w.ok("GET", "/notifications/"+later+"/queue", "").Entities(); len(got) != 1 {
			t.Errorf("queue = %v, want the phone", got)
		}
		time.Sleep(time.Minute)
		w.wantEnd(later, "FINISHED 1 0 1")
		if got := marshal(t, w.receipt(later)["payload"]); got != `{"body":"Now","title":"Soon"}` {
			t.Errorf("payload = %s", got)
		}
		w.wantEnd(entityUUID(w.ok("POST", "/devices?ql=name%3D'phone'", `{"title":"a"}`)), "FINISHED 1 0 1")
	})
}

// A page of devices has more deliveries than one command can queue.
func TestMessageToDevicesWithManyTokens(t *testing.T) {
	inQuietWorld(t, nil, func(w *pushWorld) {
		w.ok("POST", "/notifiers", `{"name":"a","provider":"noop"}`)
		w.ok("POST", "/notifiers", `{"name":"b","provider":"noop"}`)
		var bodies []string
		for i := range 400 {
			bodies = append(bodies, fmt.Sprintf(`{"a.notifier.id":"t%d","b.notifier.id":"t%[1]d","quiet.notifier.id":"t%[1]d"}`, i))
		}
		w.ok("POST", "/devices", "["+strings.Join(bodies, ",")+"]")
		w.wantEnd(entityUUID(w.ok("POST", "/devices/*/notifications", `{"title":"a"}`)), "FINISHED 1200 0 1200")
	})
}

func TestOwnerApplicationRejectsTextNextToPayloads(t *testing.T) {
	inQuietWorld(t, nil, func(w *pushWorld) {
		w.App = "/management/orgs/acme"
		w.ok("POST", "/apps", `{"name":"store","access":"owner"}`)
		w.App = "/acme/store"
		w.ok("POST", "/notifiers", `{"name":"quiet","provider":"noop"}`)
		const all, later = "/devices/*/notifications", `"deliver":4000000000`
		native := "/notifications/" + entityUUID(w.ok("POST", all, `{"payloads":{"quiet":"x"},`+later+`}`))
		common := "/notifications/" + entityUUID(w.ok("POST", all, `{"title":"x",`+later+`}`))
		for _, c := range []struct{ method, path, body, want string }{
			{"POST", all, `{"title":"a","payloads":{"quiet":"x"}}`, `must not have a "title"`},
			{"POST", all, `[{"Body":"a","payloads":{}}]`, `must not have a "body"`},
			{"POST", all, `{"url":"/a"}`, `or a "title" or "body"`},
			{"PUT", native, `{"title":"a"}`, `must not have a "title"`},
			{"PUT", common, `{"payloads":{"quiet":"x"}}`, `must not have a "title"`},
		} {
			a := w.do(c.method, c.path, c.body)
			if a.Status != 400 || !strings.Contains(fmt.Sprint(a.Fields["error_description"]), c.want) {
				t.Errorf("%s %s: %d %s", c.method, c.body, a.Status, a.Body)
			}
		}
		w.ok("PUT", common, `{"title":null,"payloads":{"quiet":"x"}}`)
		w.ok("PUT", native, `{"canceled":true}`)
	})
}
