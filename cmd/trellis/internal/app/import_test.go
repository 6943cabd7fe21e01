package app

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"

	"github.com/trellisdb/trellis/cmd/trellis/internal/client"
	"github.com/trellisdb/trellis/storage/transfer"
)

func tokenClient(url string) client.AppClient {
	return client.AppClient{Client: client.Client{URL: url, AllowTokenAuth: true}}
}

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
		im := &importCommand{transferClient: transferClient{AppClient: tokenClient(node.URL + "/")}, stderr: t.Output()}
		var sum importResponse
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
	im := &importCommand{transferClient: transferClient{AppClient: tokenClient("http://127.0.0.1:1")}, stderr: t.Output()}
	if err := im.post(t.Context(), "/", nil, nil); err == nil || !strings.Contains(err.Error(), "set TRELLIS_TOKEN") {
		t.Errorf("import without credentials: %v", err)
	}
	o := &client.Client{URL: "http://127.0.0.1:1"}
	if err := o.Do(t.Context(), http.MethodGet, "/", nil); err == nil || !strings.Contains(err.Error(), "set TRELLIS_SUPERUSER_PASSWORD") {
		t.Errorf("superuser request without credentials: %v", err)
	}
	t.Setenv("TRELLIS_TOKEN", "secret")
	echo := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, req *http.Request) {
		fmt.Fprintf(w, `{"data":%q}`, req.Header.Get("Authorization"))
	}))
	defer echo.Close()
	t.Setenv("TRELLIS_URL", echo.URL)
	for password, want := range map[string]string{"": "Bearer secret", "password": "Basic "} {
		t.Setenv("TRELLIS_SUPERUSER_PASSWORD", password)
		cmd := &cobra.Command{}
		o.AddFlags(cmd)
		if err := cmd.PersistentPreRunE(cmd, nil); err != nil {
			t.Fatal(err)
		}
		var got string
		if err := o.Do(t.Context(), http.MethodGet, "/", &got); err != nil || !strings.HasPrefix(got, want) {
			t.Errorf("password %q: got %q and error %v, want %q", password, got, err, want)
		}
	}
}
