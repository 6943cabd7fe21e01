package egress

import (
	"errors"
	"net/http"
	"strconv"
	"time"
)

// maxRetryAfter caps the delay that a service can request.
const maxRetryAfter = 24 * time.Hour

// RetryAfter parses the Retry-After header, which is a number of seconds or a date. It returns 0 if
// the header is absent or invalid.
func RetryAfter(h http.Header, now time.Time) time.Duration {
	text := h.Get("Retry-After")
	if text == "" {
		return 0
	}
	seconds, err := strconv.ParseUint(text, 10, 32) // A number that is out of range saturates.
	if err == nil || errors.Is(err, strconv.ErrRange) {
		return min(time.Duration(seconds)*time.Second, maxRetryAfter)
	}
	at, err := http.ParseTime(text)
	if err != nil {
		return 0
	}
	return min(max(at.Sub(now), 0), maxRetryAfter)
}
