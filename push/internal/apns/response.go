package apns

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/push/provider"
)

// failureKind classifies an APNs error reason.
type failureKind int

const (
	messageRejected     failureKind = iota // this message failed permanently
	topicRejected                          // the topic is invalid, which affects all of the notifier's messages
	credentialsRejected                    // the notifier's credentials were rejected
	notifierThrottled                      // the notifier is being rate limited
	serviceUnavailable                     // APNs has a temporary problem
	deviceThrottled                        // too many messages were sent to this device
	tokenInvalid                           // the device token is no longer valid
)

// reasons maps APNs error reasons to failure kinds. It lists only the reasons that cannot be
// classified by their HTTP status.
var reasons = map[string]failureKind{
	"BadTopic": topicRejected, "MissingTopic": topicRejected, "TopicDisallowed": topicRejected,
	"IdleTimeout":    serviceUnavailable,
	"BadCertificate": credentialsRejected, "BadCertificateEnvironment": credentialsRejected, "Forbidden": credentialsRejected, "InvalidProviderToken": credentialsRejected,
	"MissingProviderToken": credentialsRejected, "UnrelatedKeyIdInToken": credentialsRejected, "BadEnvironmentKeyIdInToken": credentialsRejected, "ExpiredProviderToken": credentialsRejected,
	"Unregistered": tokenInvalid, "ExpiredToken": tokenInvalid,
	"TooManyRequests": deviceThrottled, "TooManyProviderTokenUpdates": notifierThrottled,
	"InternalServerError": serviceUnavailable, "ServiceUnavailable": serviceUnavailable, "Shutdown": serviceUnavailable,
}

// kindForStatus classifies an error by HTTP status when its reason is not listed in reasons.
func kindForStatus(status int) failureKind {
	switch {
	case status == http.StatusForbidden:
		return credentialsRejected
	case status == http.StatusGone:
		return tokenInvalid
	case status == http.StatusTooManyRequests:
		return deviceThrottled
	case status >= 500:
		return serviceUnavailable
	}
	return messageRejected
}

// result converts an APNs response to a provider.Result.
func (s *sender) result(a egress.Response) provider.Result {
	id := provider.ClipID(a.Header.Get("apns-id"))
	if a.Status == http.StatusOK {
		return provider.Result{ProviderID: id}
	}
	var body struct {
		Reason    string  `json:"reason"`
		Timestamp float64 `json:"timestamp"` // Unix milliseconds
	}
	if err := json.Unmarshal(a.Body, &body); err != nil || body.Reason == "" || len(body.Reason) > 64 {
		// The body contains no valid "reason" field, perhaps because the response came from a
		// proxy. Use the HTTP status code as the reason.
		body.Reason = strconv.Itoa(a.Status)
	}
	kind, known := reasons[body.Reason]
	if !known {
		kind = kindForStatus(a.Status)
	}
	message := fmt.Sprintf("%d from APNs", a.Status)
	var r provider.Result
	switch kind {
	case topicRejected:
		r = provider.FailNotifier(body.Reason, message)
	case credentialsRejected:
		r = provider.Block(body.Reason, message)
	case tokenInvalid:
		r = provider.FailInvalidToken(body.Reason, message, parseTimestamp(body.Timestamp))
	case deviceThrottled:
		r = provider.Transient(provider.TokenLevel, body.Reason, message)
	case serviceUnavailable, notifierThrottled:
		r = provider.Transient(provider.NotifierLevel, body.Reason, message)
		r.SlowDown = kind == notifierThrottled
	default:
		r = provider.Fail(body.Reason, message)
		r.TokenInvalid = body.Reason == "BadDeviceToken" && s.cfg.APNSClearBadTokens
	}
	if body.Reason == "IdleTimeout" {
		s.client.Reconnect()
	}
	r.RetryAfter = egress.RetryAfter(a.Header, s.cfg.Now())
	r.ProviderID = id
	return r
}

// parseTimestamp converts an APNs timestamp. It returns the zero time if the value is out of range.
func parseTimestamp(ms float64) time.Time {
	if ms <= 0 || ms > 1e14 {
		return time.Time{}
	}
	return time.UnixMilli(int64(ms))
}
