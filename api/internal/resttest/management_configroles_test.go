package resttest_test

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestConfigRoundTripKeepsGuestsLockedOut(t *testing.T) {
	t.Parallel()
	s := apitest.Start(t)
	send := func(method, path, token, body string, want int) apitest.Response {
		t.Helper()
		resp, err := s.Do(method, path, token, body)
		if err != nil || resp.Status != want {
			t.Fatalf("%s %s: want status %d, got %v %s", method, path, want, err, resp.Body)
		}
		return resp
	}
	const path = "/management/orgs/acme/apps/sandbox/config"
	send("DELETE", s.App+"/roles/guest", s.Admin, "", http.StatusOK)
	config, err := json.Marshal(send("GET", path, s.Admin, "", http.StatusOK).Fields["data"])
	if err != nil {
		t.Fatal(err)
	}
	send("PUT", path, s.Admin, string(config), http.StatusOK)
	send("POST", s.App+"/users", "", `{"username":"lee"}`, http.StatusUnauthorized)
}
