package providertest

import (
	"encoding/json"
	"encoding/xml"
	"net/http"
	"slices"
)

// Alert is a notification as a device shows it.
type Alert struct {
	Title, Body string
	Data        map[string]any // values that the app receives; nil if there are none
}

// Shown returns the alerts that a device has shown, oldest first.
func (s *service) Shown(device string) []Alert {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.mu.shown[device])
}

// AllowSilent lets the service accept messages that a device would not show. By default, each one
// fails the test, unless its type declares that it is for the app instead of the user.
func (s *service) AllowSilent() { s.silent.Store(true) }

// display records the alert of an accepted message, or a violation if it has no text.
func (s *service) display(device string, a Alert, body []byte) {
	if a.Title == "" && a.Body == "" {
		if !s.silent.Load() {
			s.reportViolation("message for %s is accepted, but never shown: %s", device, body)
		}
		return
	}
	if len(a.Data) == 0 {
		a.Data = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.mu.shown[device] = append(s.mu.shown[device], a)
}

// show presents a message of the push type "alert", which needs an alert, a badge or a sound in its
// "aps" dictionary. See
// https://developer.apple.com/documentation/usernotifications/generating-a-remote-notification.
func (a *APNs) show(h http.Header, device string, body []byte) {
	if h.Get("apns-push-type") != "alert" {
		return
	}
	var payload map[string]any
	_ = json.Unmarshal(body, &payload) // A malformed payload shows nothing.
	aps, _ := payload["aps"].(map[string]any)
	delete(payload, "aps")
	alert := Alert{Data: payload}
	switch text := aps["alert"].(type) {
	case string:
		alert.Body = text
	case map[string]any:
		alert.Title, _ = text["title"].(string)
		alert.Body, _ = text["body"].(string)
	default:
		if aps["badge"] != nil || aps["sound"] != nil {
			return
		}
	}
	a.display(device, alert, body)
}

// show presents a message. The SDK displays only a notification message, and passes a data message
// to the app. See
// https://firebase.google.com/docs/cloud-messaging/customize-messages/set-message-type.
func (f *FCM) show(m *fcmMessage, body []byte) {
	alert := Alert{Title: m.Notification.Title, Body: m.Notification.Body, Data: map[string]any{}}
	for key, value := range m.Data {
		alert.Data[key] = value
	}
	f.display(m.device(), alert, body)
}

// show presents a toast, whose binding needs a known template and a text. See
// https://learn.microsoft.com/uwp/schemas/tiles/toastschema/element-binding.
func (s *WNS) show(h http.Header, device string, body []byte) {
	if h.Get("X-WNS-Type") != "wns/toast" {
		return
	}
	var toast struct {
		Launch  string `xml:"launch,attr"`
		Binding struct {
			Template string   `xml:"template,attr"`
			Lines    []string `xml:"text"`
		} `xml:"visual>binding"`
	}
	_ = xml.Unmarshal(body, &toast) // A malformed toast shows nothing.
	var alert Alert
	_ = json.Unmarshal([]byte(toast.Launch), &alert.Data) // The argument can be any text.
	lines := toast.Binding.Lines
	switch {
	case !slices.Contains([]string{"ToastGeneric", "ToastText01", "ToastText02"}, toast.Binding.Template):
	case len(lines) == 1:
		alert.Body = lines[0]
	case len(lines) > 1:
		alert.Title, alert.Body = lines[0], lines[1]
	}
	s.display(device, alert, body)
}

// show presents a message as the SDK's service worker does. A browser requires a notification for
// each message; see https://www.w3.org/TR/push-api/#dom-pushsubscriptionoptions-uservisibleonly.
func (s *WebPush) show(device string, plain []byte) {
	var alert Alert
	if json.Unmarshal(plain, &alert) != nil {
		alert = Alert{Body: string(plain)}
	}
	var link struct{ URL string }
	_ = json.Unmarshal(plain, &link) // Plain text has no URL.
	if link.URL != "" {
		if alert.Data == nil {
			alert.Data = map[string]any{}
		}
		alert.Data["url"] = link.URL
	}
	s.display(device, alert, plain)
}
