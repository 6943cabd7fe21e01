package extensions_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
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

func TestEscapedRulesAreLimited(t *testing.T) {
	app := resttest.NewModeledApp(apitest.NewRest(t), "shop", "")
	app.OK("POST", "/roles/guest/permissions", `{"permission":"post:/**"}`)
	file := app.Request("GET", "/export?format=ndjson", "").Body
	app.OK("DELETE", "/roles/guest", "")
	app.OK("DELETE", "/roles/default", "")
	rules := fmt.Sprintf(`{"rules":{"read":%[1]q,"create":%[1]q,"update":%[1]q,"delete":%[1]q}}`, "k = ${groups} and a = '"+strings.Repeat("<", 950)+"'")
	for i := range 90 {
		app.OK("PUT", fmt.Sprintf("/c%ditems/_settings", i), rules)
	}
	// The padding leaves about 1.7 MiB for stored settings, which the rules exceed only as JSON.
	app.Manage("PUT", "/config?dryRun=true", `{"version":1`+strings.Repeat(" ", 1_000_000)+"}", http.StatusRequestEntityTooLarge)

	report := app.Manage("POST", "/import?part=entities&replace=true", file, http.StatusOK).Body
	if locked := strings.Count(report, "was locked"); locked != 90 || len(report) > 512<<10 {
		t.Errorf("report of %d bytes lists %d locked collections: %.300s", len(report), locked, report)
	}
}
