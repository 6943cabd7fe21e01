package egress

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestHeaderFieldsAreLimited(t *testing.T) {
	c := NewClient(DefaultConfig(), ClientOptions{Connections: 1})
	defer c.Close()
	for _, fields := range []int{maxHeaderFields / 2, maxHeaderFields + 1} {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header()["A"] = make([]string, fields)
		}))
		if _, err := c.Post(t.Context(), Request{URL: s.URL}); (err != nil) != (fields > maxHeaderFields) {
			t.Errorf("%d fields: error %v", fields, err)
		}
		s.Close()
	}
}
