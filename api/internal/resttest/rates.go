package resttest

import (
	"fmt"
	"net/http"
	"strings"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// RateClient is a client for an application with rate limits.
type RateClient struct{ *apitest.Rest }

// Get sends a GET request to the application.
func (l RateClient) Get(token string, headers ...string) (int, http.Header, string) {
	l.Helper()
	if token != "" {
		headers = append(headers, "Authorization", "Bearer "+token)
	}
	return l.Exchange("GET", l.App+"/items", "", headers...)
}

// WaitUntilLimited waits until the given rate limit policy rejects the caller's requests.
func (l RateClient) WaitUntilLimited(policy, token string) {
	l.Helper()
	waittest.Until(l, policy+" rejects requests", func() bool {
		status, header, text := l.Get(token)
		if status == 200 {
			return false
		}
		isLimited := status == 429 && strings.Contains(text, `"error":"too_many_requests"`)
		hasHeaders := header.Get("Retry-After") != "" && strings.HasPrefix(header.Get("RateLimit"), fmt.Sprintf("%q;r=0;t=", policy))
		if !isLimited || !hasHeaders {
			l.Fatalf("%s: %d %v %s", policy, status, header, text)
		}
		return true
	})
}
