package fcm

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/egress"
	"github.com/trellisdb/trellis/push/provider"
)

const (
	quotaBackoff = time.Minute
	errorBackoff = 10 * time.Second
)

// fcmError is the type URL of the error detail that contains the FCM error code.
const fcmError = "type.googleapis.com/google.firebase.fcm.v1.FcmError"

// legacyNames maps v1 error codes to their legacy API names, which clients may depend on.
var legacyNames = map[string]string{
	"UNREGISTERED": "NotRegistered", "SENDER_ID_MISMATCH": "MismatchSenderId", "QUOTA_EXCEEDED": "DeviceMessageRateExceeded",
	"UNAVAILABLE": "Unavailable", "INTERNAL": "InternalServerError",
}

// apiError is an error response from the v1 API.
type apiError struct {
	code string // FCM error code, or the response's status if it has no error code; empty if the response is malformed
	// whether the code field holds an FCM-specific error code rather than the response's generic
	// "status" value
	reason   bool
	message  string
	badToken bool // whether the error is caused by an invalid device token
}

// parseError parses an error response. It returns the zero value if the body is malformed.
func parseError(body []byte) apiError {
	var parsed struct {
		Error struct {
			Status  string `json:"status"`
			Message string `json:"message"`
			Details []struct {
				Type       string `json:"@type"`
				ErrorCode  string `json:"errorCode"`
				Violations []struct {
					Field string `json:"field"`
				} `json:"fieldViolations"`
			} `json:"details"`
		} `json:"error"`
	}
	if egress.CountValues(body) > egress.MaxValues || json.Unmarshal(body, &parsed) != nil {
		return apiError{}
	}
	f := apiError{code: parsed.Error.Status, message: parsed.Error.Message}
	for _, d := range parsed.Error.Details {
		if d.Type == fcmError && d.ErrorCode != "" && !f.reason {
			f.code, f.reason = d.ErrorCode, true
		}
		for _, v := range d.Violations {
			f.badToken = f.badToken || v.Field == "message.token" || v.Field == "message.fid"
		}
	}
	text := strings.ToLower(f.message)
	f.badToken = f.badToken || (strings.Contains(text, "registration token") && strings.Contains(text, "valid"))
	if len(f.code) > 64 {
		f.code = ""
	}
	return f
}

// v1Result converts a v1 API response to a provider.Result.
func v1Result(a egress.Response, now time.Time) provider.Result {
	if a.Status == http.StatusOK {
		var parsed struct {
			Name string `json:"name"`
		}
		if err := json.Unmarshal(a.Body, &parsed); err != nil || parsed.Name == "" {
			return provider.Transient(provider.NotifierLevel, provider.CodeBadResponse, "FCM returned status 200 without a message name")
		}
		return provider.Result{ProviderID: provider.ClipID(parsed.Name)}
	}
	f := parseError(a.Body)
	r := f.result(a.Status)
	if r.Outcome == provider.Retry {
		r.RetryAfter = egress.RetryAfter(a.Header, now)
	}
	return r
}

func (f apiError) result(status int) provider.Result {
	text := f.text(status)
	switch {
	case status == http.StatusTooManyRequests || f.code == "QUOTA_EXCEEDED":
		r := provider.Transient(provider.NotifierLevel, f.codeOr("QUOTA_EXCEEDED"), text)
		r.Backoff, r.SlowDown = quotaBackoff, true
		return r
	case f.code == "UNSPECIFIED_ERROR":
		return provider.Fail(f.code, text)
	case status >= 500:
		r := provider.Transient(provider.NotifierLevel, f.codeOr(serverCode(status)), text)
		r.Backoff = errorBackoff
		return r
	case f.code == "UNREGISTERED":
		return provider.FailInvalidToken(f.code, text, time.Time{})
	case f.code == "INVALID_ARGUMENT":
		r := provider.Fail(f.code, text)
		r.TokenInvalid = f.badToken
		return r
	case f.code == "SENDER_ID_MISMATCH", f.code == "THIRD_PARTY_AUTH_ERROR":
		return provider.FailNotifier(f.code, text)
	case status == http.StatusUnauthorized, status == http.StatusForbidden:
		return provider.Block(f.codeOr(http.StatusText(status)), text)
	case status == http.StatusNotFound:
		return provider.FailNotifier(f.codeOr("NOT_FOUND"), text)
	}
	return provider.Fail(f.codeOr(provider.CodeBadResponse), text)
}

// serverCode returns the error code to report for a 5xx response that contains no error code of its
// own.
func serverCode(status int) string {
	if status == http.StatusInternalServerError {
		return "INTERNAL"
	}
	return "UNAVAILABLE"
}

func (f apiError) codeOr(code string) string {
	if f.code == "" {
		return code
	}
	return f.code
}

// text returns the error message, prefixed with the legacy error name if one exists.
func (f apiError) text(status int) string {
	text := f.message
	if text == "" {
		text = fmt.Sprintf("%d from FCM", status)
	}
	name := legacyNames[f.code]
	if f.code == "INVALID_ARGUMENT" && f.badToken {
		name = "InvalidRegistration"
	}
	if name == "" {
		return text
	}
	return "(" + name + ") " + text
}
