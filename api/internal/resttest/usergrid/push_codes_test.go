package usergrid_test

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/push/providertest"
)

// cannedResponse is a scripted response from a fake push service.
type cannedResponse = providertest.Response

// script configures the responses of a fake push service.
type script interface {
	On(device string, responses ...cannedResponse)
	Count(device string) int
}

// codeCase maps a sequence of push service responses to the expected delivery result.
type codeCase struct {
	responses []cannedResponse
	// expected state of the notification, followed by its numbers of sent messages, errors and
	// devices; defaults to "FINISHED 1 0 1"
	end      string
	code     string // expected errorCode of the receipt; empty means success
	attempts int    // number of attempts that the receipt should report; 0 skips the check
	requests int    // expected number of requests to the push service; 0 skips the check
	dead     bool   // whether the device's token should be removed
	words    string // expected substring of the errorMessage of a FAILED notification
}

// repeatResponse repeats a response n times.
func repeatResponse(n int, a cannedResponse) []cannedResponse {
	a.Times = n
	return []cannedResponse{a}
}

func once(status int, reason string) []cannedResponse {
	return []cannedResponse{{Status: status, Reason: reason}}
}

// These constants are the possible summaries of a notification that was sent to one device. A
// summary is the notification's state followed by the numbers of sent messages, errors and devices.
const (
	finished   = "FINISHED 1 0 1"
	failing    = "FINISHED 0 1 1" // failure attributed to the device
	pushFailed = "FAILED 0 1 1"   // failure attributed to the notifier or the push service
)

// runCodes runs the given error code test cases concurrently, each with its own notification,
// device and notifier.
func (w *pushWorld) runCodes(body map[string]any, payload string, service script, token func(device string) (text, name string), cases []codeCase) {
	w.Helper()
	type sent struct{ notifier, device, scripted, id string }
	var all []sent
	for i, tc := range cases {
		s := sent{notifier: fmt.Sprintf("%v-%d", body["name"], i), device: fmt.Sprintf("%v-d%d", body["name"], i)}
		own := map[string]any{}
		for key, value := range body {
			own[key] = value
		}
		own["name"] = s.notifier
		if n := w.notifier(own); n["verified"] == false {
			w.Errorf("notifier %v", n)
		}
		text, name := token(s.device)
		w.device(s.device, s.notifier, text)
		service.On(name, tc.responses...)
		s.scripted = name
		s.id = w.notify("/devices/"+s.device, fmt.Sprintf(`{%q:%s}`, s.notifier, payload), "")
		all = append(all, s)
	}
	for i, tc := range cases {
		w.Run(fmt.Sprintf("%d %s", i, describeResponses(tc.responses)), func(t *testing.T) {
			w.checkCode(t, tc, all[i].id, all[i].notifier, all[i].device)
			if got := service.Count(all[i].scripted); tc.requests != 0 && got != tc.requests {
				t.Errorf("%d requests, want %d", got, tc.requests)
			}
		})
	}
}

func (w *pushWorld) checkCode(t *testing.T, tc codeCase, id, notifier, device string) {
	t.Helper()
	n := w.awaitFinished(id)
	want := tc.end
	if want == "" {
		want = finished
	}
	if got := summary(n); got != want {
		t.Errorf("final state = %s, want %s; %v", got, want, n["errorMessage"])
	}
	message := fmt.Sprint(n["errorMessage"])
	if isFailed := strings.HasPrefix(want, "FAILED"); isFailed && (!strings.Contains(message, tc.code) || !strings.Contains(message, notifier) || !strings.Contains(message, tc.words)) ||
		!isFailed && n["errorMessage"] != nil {
		t.Errorf("errorMessage %q", message)
	}
	r := w.receipt(id)
	if got := r["errorCode"]; tc.code == "" && (got != nil || r["sent"] == nil) || tc.code != "" && (fmt.Sprint(got) != tc.code || r["sent"] != nil || fmt.Sprint(r["errorMessage"]) == "") {
		t.Errorf("receipt %v, want code %q", r, tc.code)
	}
	if got := fmt.Sprint(r["attempts"]); tc.attempts != 0 && got != fmt.Sprint(tc.attempts) {
		t.Errorf("%s attempts, want %d", got, tc.attempts)
	}
	if r["notifier"] != notifier || r["payload"] == nil || r["notifierId"] == nil || r["deviceId"] == nil {
		t.Errorf("receipt %v", r)
	}
	if w.isRegistered(device, notifier) == tc.dead {
		t.Errorf("the device is registered: %v", !tc.dead)
	}
}

func describeResponses(responses []cannedResponse) string {
	var parts []string
	for _, a := range responses {
		switch {
		case a.Abort:
			parts = append(parts, "cut")
		case a.Status != 0:
			parts = append(parts, strings.TrimSpace(fmt.Sprint(a.Status, " ", a.Reason)))
		case a.Reason != "":
			parts = append(parts, a.Reason)
		default:
			parts = append(parts, "other")
		}
	}
	return strings.Join(parts, ", ")
}

// hexOf returns an APNs token derived from a device name.
func hexOf(device string) string { return fmt.Sprintf("%064x", device) }

func codesOfAPNs(t *testing.T, w *pushWorld) {
	cases := []codeCase{
		{responses: nil, attempts: 1, requests: 1},
		{responses: once(400, "BadDeviceToken"), end: failing, code: "BadDeviceToken", attempts: 1},
		{responses: once(400, "DeviceTokenNotForTopic"), end: failing, code: "DeviceTokenNotForTopic"},
		{responses: once(400, "IdleTimeout"), attempts: 2},
		{responses: once(403, "ExpiredProviderToken"), requests: 2},
		{responses: once(404, "BadPath"), end: failing, code: "BadPath"},
		{responses: once(405, "MethodNotAllowed"), end: failing, code: "MethodNotAllowed"},
		{responses: once(410, "Unregistered"), end: failing, code: "Unregistered", attempts: 1, requests: 1, dead: true},
		{responses: once(410, "ExpiredToken"), end: failing, code: "ExpiredToken", dead: true},
		{responses: once(413, "PayloadTooLarge"), end: failing, code: "PayloadTooLarge"},
		{responses: once(429, "TooManyRequests"), attempts: 2, requests: 2},
		{responses: once(429, "TooManyProviderTokenUpdates"), attempts: 2},
		{responses: once(500, "InternalServerError"), attempts: 2},
		{responses: once(503, "ServiceUnavailable"), attempts: 2},
		{responses: once(503, "Shutdown"), attempts: 2},
		{responses: repeatResponse(9, cannedResponse{Status: 503, Reason: "ServiceUnavailable"}), attempts: 10, requests: 10},
		{responses: repeatResponse(2, cannedResponse{Status: 502, Body: "<html>Bad Gateway</html>"}), attempts: 3},
		{responses: []cannedResponse{{GoAway: true}}, attempts: 1},
		{responses: []cannedResponse{{Abort: true}}},
	}
	for _, reason := range []string{"BadTopic", "MissingTopic", "TopicDisallowed"} {
		cases = append(cases, codeCase{responses: once(400, reason), end: pushFailed, code: reason, attempts: 1})
	}
	for _, reason := range []string{"InvalidPushType", "BadPriority", "BadExpirationDate", "BadCollapseId", "BadMessageId", "PayloadEmpty", "DuplicateHeaders", "MissingDeviceToken"} {
		cases = append(cases, codeCase{responses: once(400, reason), end: failing, code: reason, requests: 1})
	}
	for _, reason := range []string{
		"BadCertificate", "BadCertificateEnvironment", "Forbidden", "InvalidProviderToken", "MissingProviderToken", "UnrelatedKeyIdInToken", "BadEnvironmentKeyIdInToken",
	} { // Expect four requests. Each of the first three rejections pauses the notifier, and the fourth fails the notification.
		cases = append(cases, codeCase{responses: repeatResponse(9, cannedResponse{Status: 403, Reason: reason}), end: pushFailed, code: reason, requests: 4})
	}
	w.runCodes(w.services.AppleBody(t, "ios"), `{"aps":{"alert":"hi"}}`, w.services.APNs, func(device string) (string, string) {
		return quoted(hexOf(device)), hexOf(device)
	}, cases)
}

func codesOfFCM(t *testing.T, w *pushWorld) {
	body := w.services.GoogleBody(t, "droid")
	invalidToken := `{"error":{"code":400,"status":"INVALID_ARGUMENT","message":"bad","details":[
		{"@type":"type.googleapis.com/google.rpc.BadRequest","fieldViolations":[{"field":"message.token","description":"x"}]},
		{"@type":"type.googleapis.com/google.firebase.fcm.v1.FcmError","errorCode":"INVALID_ARGUMENT"}]}}`
	w.runCodes(body, `{"n":3}`, w.services.FCM, func(device string) (string, string) { return quoted(device), device }, []codeCase{
		{attempts: 1, requests: 1},
		{responses: once(400, "INVALID_ARGUMENT"), end: failing, code: "INVALID_ARGUMENT", requests: 1},
		{responses: []cannedResponse{{Status: 400, Body: invalidToken}}, end: failing, code: "INVALID_ARGUMENT", dead: true},
		{responses: once(401, "THIRD_PARTY_AUTH_ERROR"), end: pushFailed, code: "THIRD_PARTY_AUTH_ERROR"},
		{responses: once(401, ""), attempts: 1, requests: 2}, // The sender refreshes the access token and retries.
		{responses: repeatResponse(99, cannedResponse{Status: 401}), end: pushFailed, code: "UNAUTHENTICATED", requests: 8},
		{responses: once(403, "SENDER_ID_MISMATCH"), end: pushFailed, code: "SENDER_ID_MISMATCH", attempts: 1},
		{responses: repeatResponse(9, cannedResponse{Status: 403}), end: pushFailed, code: "PERMISSION_DENIED", requests: 4},
		{responses: once(404, "UNREGISTERED"), end: failing, code: "UNREGISTERED", attempts: 1, requests: 1, dead: true},
		{responses: once(404, ""), end: pushFailed, code: "NOT_FOUND"},
		{responses: once(429, "QUOTA_EXCEEDED"), attempts: 2},
		{responses: once(500, "INTERNAL"), attempts: 2},
		{responses: once(502, "UNAVAILABLE"), attempts: 2},
		{responses: once(503, "UNAVAILABLE"), attempts: 2},
		{responses: []cannedResponse{{Status: 504, Body: "<html>Gateway Timeout</html>"}}, attempts: 2},
		{responses: repeatResponse(9, cannedResponse{Status: 503, Reason: "UNAVAILABLE"}), attempts: 10, requests: 10},
		{responses: once(400, "UNSPECIFIED_ERROR"), end: failing, code: "UNSPECIFIED_ERROR"},
		{responses: []cannedResponse{{Abort: true}}},
	})
}

func codesOfWNS(t *testing.T, w *pushWorld) {
	w.runCodes(w.services.WindowsBody("win"), `"hello"`, w.services.WNS, func(device string) (string, string) {
		return quoted(w.services.WNS.Channel(device)), device
	}, []codeCase{
		{attempts: 1, requests: 1},
		{responses: once(200, "dropped"), end: failing, code: "dropped", requests: 1},
		{responses: once(200, "channelthrottled"), attempts: 2},
		{responses: once(406, ""), attempts: 2},
		{responses: once(400, ""), end: failing, code: "400"},
		{responses: once(405, ""), end: failing, code: "405"},
		{responses: once(401, ""), attempts: 1, requests: 2}, // The sender refreshes the access token and retries.
		{responses: repeatResponse(99, cannedResponse{Status: 401}), end: pushFailed, code: "401", requests: 8},
		{responses: once(403, ""), end: pushFailed, code: "403"},
		{responses: once(404, ""), end: failing, code: "404", dead: true},
		{responses: once(410, ""), end: failing, code: "410", dead: true},
		{responses: once(413, ""), end: failing, code: "413"},
		{responses: once(500, ""), attempts: 2},
		{responses: once(503, ""), attempts: 2},
		{responses: repeatResponse(9, cannedResponse{Status: 503}), attempts: 10, requests: 10},
		{responses: []cannedResponse{{Abort: true}}},
	})
}

func codesOfWebPush(t *testing.T, w *pushWorld) {
	w.runCodes(w.services.WebPushBody("web"), `{"title":"hi"}`, w.services.WebPush, func(device string) (string, string) {
		return w.services.WebPush.Subscribe(device, ""), device
	}, []codeCase{
		{attempts: 1, requests: 1},
		{responses: once(200, "")},
		{responses: once(202, "")},
		{responses: once(400, ""), end: failing, code: "400"},
		{responses: once(401, ""), end: failing, code: "401"},
		{responses: once(403, ""), end: failing, code: "403"},
		{responses: once(404, ""), end: failing, code: "404", dead: true},
		{responses: once(410, ""), end: failing, code: "410", dead: true},
		{responses: once(413, ""), end: failing, code: "413"},
		{responses: once(429, ""), attempts: 2},
		{responses: once(500, ""), attempts: 2},
		{responses: once(503, ""), attempts: 2},
		{responses: repeatResponse(9, cannedResponse{Status: 503}), attempts: 10, requests: 10},
		{responses: []cannedResponse{{Abort: true}}},
	})
	// If a push service rejects messages for several subscriptions, the notifier's VAPID key is
	// assumed to be at fault, rather than the individual subscriptions.
	w.notifier(map[string]any{"name": "wrong", "provider": "webpush", "subject": "https://ops.example.test"})
	for i := range 5 {
		name := fmt.Sprintf("wrong%d", i)
		w.device(name, "wrong", w.services.WebPush.Subscribe(name, ""))
		w.services.WebPush.On(name, repeatResponse(9, cannedResponse{Status: http.StatusForbidden})...)
	}
	n := w.awaitFinished(w.notify("/devices;ql=name='wrong*'", `{"wrong":"x"}`, ""))
	if got := summary(n); got != "FINISHED 0 5 5" && got != "FAILED 0 5 5" {
		t.Errorf("final state = %s, want 5 failed deliveries", got)
	}
	levels := 0
	for i := range 5 {
		if w.isRegistered(fmt.Sprintf("wrong%d", i), "wrong") {
			levels++
		}
	}
	if levels != 5 {
		t.Errorf("%d devices have kept their tokens", levels)
	}
}
