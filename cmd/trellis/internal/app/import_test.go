package main

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage/transfer"
)

// TestImportRetriesTemporaryErrors verifies that a batch is retried after a temporary error, but
// not after a permanent error.
func TestImportRetriesTemporaryErrors(t *testing.T) {
	t.Setenv("TRELLIS_TOKEN", "secret")
	for _, tc := range []struct {
		statuses []int // status code of each successive response
		wantErr  string
	}{
		{[]int{200}, ""},
		{[]int{503, 429, 200}, ""},
		{[]int{503, 400}, "400 Bad Request: code: text"},
		{[]int{401}, "401 Unauthorized: code: text"},
	} {
		var got []int
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
			body, err := io.ReadAll(req.Body)
			if err != nil || string(body) != "{}\n" || req.Header.Get("Authorization") != "Bearer secret" || req.Header.Get("Content-Type") != transfer.MediaType {
				t.Errorf("%v %q %v", err, body, req.Header)
			}
			status := tc.statuses[len(got)]
			got = append(got, status)
			w.WriteHeader(status)
			fmt.Fprint(w, `{"data":{"imported":3},"error":"code","error_description":"text"}`)
		}))
		im := &importCommand{transferClient: transferClient{apiClient: apiClient{url: node.URL + "/", allowTokenAuth: true}}, stderr: t.Output()}
		var sum transfer.Result
		err := im.post(t.Context(), "/import", []byte("{}\n"), &sum)
		node.Close()
		if !slices.Equal(got, tc.statuses) || (err == nil) != (tc.wantErr == "") || err != nil && !strings.HasSuffix(err.Error(), tc.wantErr) {
			t.Errorf("statuses %v: got %v, %v", tc.statuses, got, err)
		}
		if err == nil && sum.Imported != 3 {
			t.Errorf("statuses %v: got result %+v", tc.statuses, sum)
		}
	}
}

// TestCommandsRequireCredentials verifies that missing credentials are reported without retries,
// and that TRELLIS_TOKEN is used by the superuser's commands only if there is no password.
func TestCommandsRequireCredentials(t *testing.T) {
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", "")
	im := &importCommand{transferClient: transferClient{apiClient: apiClient{url: "http://127.0.0.1:1", allowTokenAuth: true}}, stderr: t.Output()}
	if err := im.post(t.Context(), "/", nil, nil); err == nil || !strings.Contains(err.Error(), "set TRELLIS_TOKEN") {
		t.Errorf("import without credentials: %v", err)
	}
	o := &apiClient{url: "http://127.0.0.1:1"}
	if err := o.do(t.Context(), http.MethodGet, "/", nil); err == nil || !strings.Contains(err.Error(), "set TRELLIS_SUPERUSER_PASSWORD") {
		t.Errorf("superuser request without credentials: %v", err)
	}
	t.Setenv("TRELLIS_TOKEN", "secret")
	for password, want := range map[string]string{"": "Bearer secret", "password": "Basic "} {
		o.password = password
		req := &http.Request{Header: http.Header{}}
		if err := o.authorize(req); err != nil || !strings.HasPrefix(req.Header.Get("Authorization"), want) {
			t.Errorf("password %q: got %v and error %v, want %q", password, req.Header, err, want)
		}
	}
}
