package providertest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"
)

// Limits of FCM.
const (
	maxFCMPayload = 4096
	maxFCMTTL     = 28 * 24 * time.Hour
)

// fcmRequest is the body of a request to send a message. FCM rejects unknown fields, and data
// values that are not strings. See
// https://firebase.google.com/docs/reference/fcm/rest/v1/projects.messages.
type fcmRequest struct {
	ValidateOnly bool       `json:"validate_only"`
	Message      fcmMessage `json:"message"`
}

// fcmMessage omits the targets "topic" and "condition", which would reach other devices.
type fcmMessage struct {
	Token        string            `json:"token"`
	FID          string            `json:"fid"`
	Data         map[string]string `json:"data"`
	Notification struct{ Title, Body, Image string }
	Options      map[string]string `json:"fcm_options"`
	Android      struct {
		TTL          string            `json:"ttl"`
		Priority     string            `json:"priority"`
		CollapseKey  string            `json:"collapse_key"`
		Data         map[string]string `json:"data"`
		Notification map[string]any    `json:"notification"`
	}
	APNs struct {
		Headers map[string]string
		Payload map[string]any
	}
	WebPush struct {
		Headers map[string]string
		Options struct{ Link string } `json:"fcm_options"`
	}
}

func (m *fcmMessage) device() string { return cmp.Or(m.FID, m.Token) }

var installationID = regexp.MustCompile(`^[A-Za-z0-9_-]{22}$`)

// parseFCMRequest decodes a request, and returns the reason why FCM would reject it.
func parseFCMRequest(body []byte) (r fcmRequest, problem error) {
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&r); err != nil {
		return r, fmt.Errorf("malformed message: %w", err)
	}
	m := &r.Message
	switch link := m.WebPush.Options.Link; {
	case (m.Token == "") == (m.FID == ""):
		return r, errors.New("message must have either a token or a fid")
	case m.FID != "" && !installationID.MatchString(m.FID):
		return r, fmt.Errorf("invalid fid %q", m.FID)
	case !slices.Contains([]string{"", "HIGH", "NORMAL"}, strings.ToUpper(m.Android.Priority)):
		return r, fmt.Errorf("invalid priority %q", m.Android.Priority)
	case link != "" && !strings.HasPrefix(link, "https://"):
		return r, fmt.Errorf("link %q must use HTTPS", link)
	}
	return r, errors.Join(checkFCMTTL(m.Android.TTL), checkFCMPayload(m))
}

func checkFCMTTL(text string) error {
	ttl, err := time.ParseDuration(cmp.Or(text, "0s"))
	if err != nil {
		return fmt.Errorf("invalid ttl: %w", err)
	}
	if ttl < 0 || ttl > maxFCMTTL {
		return fmt.Errorf("ttl %s is out of range", text)
	}
	return nil
}

// checkFCMPayload applies the size limit and the reserved keys of
// https://firebase.google.com/docs/cloud-messaging/customize-messages/set-message-type.
func checkFCMPayload(m *fcmMessage) error {
	size := len(m.Notification.Title) + len(m.Notification.Body)
	for key, value := range m.Data {
		hasReservedPrefix := strings.HasPrefix(key, "google.") || strings.HasPrefix(key, "gcm.")
		if key == "from" || key == "message_type" || hasReservedPrefix {
			return fmt.Errorf("data has the reserved key %q", key)
		}
		size += len(key) + len(value)
	}
	if size > maxFCMPayload {
		return fmt.Errorf("payload has %d bytes", size)
	}
	return nil
}
