package extensions_test

import (
	"bufio"
	"fmt"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/api/server"
)

const (
	acmeApps      = "/management/orgs/acme/apps"
	openByDefault = "403 forbidden_service_operation"
)

// startLaptop starts a loopback server without options, whose sandbox has one item.
func startLaptop(t *testing.T, dir string) *apitest.World {
	w := resttest.StartConfigured(t, dir, nil)
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs", Token: w.Super,
		Body: apitest.Object{"organization": "acme", "username": "dana", "email": "dana@example.org", "password": apitest.Password}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/items", Body: apitest.Object{"name": "milk"}})
	return w
}

// restartWith closes w, and starts its data directory as a public server with further settings.
func restartWith(w *apitest.World, dir string, settings map[string]any) *apitest.World {
	if err := w.Close(); err != nil {
		w.T.Fatal(err)
	}
	settings["base-url"] = "https://" + resttest.APIName
	return resttest.StartConfigured(w.T, dir, settings)
}

// wantOnlyLocalCallers checks who may use the sandbox of a loopback server.
func wantOnlyLocalCallers(w *apitest.World) {
	const items = "/acme/sandbox/items"
	for _, header := range []map[string]string{
		nil, {"Origin": "http://localhost:5173"}, {"Origin": "http://127.0.0.1:3000"}, {"X-Forwarded-For": "127.0.0.1"},
	} {
		w.OK(apitest.Call{Path: items, Header: header})
	}
	for _, header := range []map[string]string{
		{"Origin": "https://evil.example"}, {"Origin": "null"}, {"Origin": "null", "Sec-Fetch-Site": "same-origin"},
		{"X-Forwarded-For": "203.0.113.7"}, {"Forwarded": "for=203.0.113.7"}, {"X-Forwarded-Host": "tunnel.example"},
		{"Via": "1.1 proxy"}, {"X-Forwarded-Proto": "https"}, {"CF-Connecting-IP": "203.0.113.7"},
	} {
		w.Rejected(openByDefault, apitest.Call{Path: items, Header: header})
		w.Rejected(openByDefault, apitest.Call{Path: items + "/_changes", Header: header})
		w.Rejected(openByDefault, apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Header: header, Body: apitest.Object{"username": "eve"}})
		w.OK(apitest.Call{Path: items, Header: header, Token: w.Super})
	}
	jsonp := w.Request(apitest.Call{Path: items + "?callback=f", Header: map[string]string{"Sec-Fetch-Site": "cross-site"}})
	if !strings.Contains(jsonp.Text, "open by default") {
		w.T.Errorf("JSONP from another site: got %s", jsonp.Text)
	}
	if apitest.HTTP2() {
		return
	}
	conn, err := net.Dial("tcp", strings.TrimPrefix(w.URL, "http://"))
	if err != nil {
		w.T.Fatal(err)
	}
	defer conn.Close()
	fmt.Fprintf(conn, "GET %s HTTP/1.0\r\nHost: localhost\r\n\r\n", items)
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		w.T.Fatal(err)
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusForbidden {
		w.T.Errorf("HTTP/1.0, as from an unconfigured nginx: got status %d", resp.StatusCode)
	}
}

func TestLocalSandboxAdmitsOnlyLocalCallers(t *testing.T) {
	t.Parallel()
	w := startLaptop(t, t.TempDir())
	wantOnlyLocalCallers(w)
	if status := w.OK(apitest.Call{Path: "/system/cluster", Token: w.Super}); strings.Contains(status.Text, "acme/sandbox") {
		t.Errorf("the status names the sandbox of a loopback server: %s", status.Text)
	}
}

func TestLocalSandboxThroughAnotherNode(t *testing.T) {
	t.Parallel()
	s := apitest.StartWith(t, apitest.Options{Forward: true, Config: func(c *server.Config) {
		c.API.LocalOnly, c.Management.NewApplications, c.Management.LocalSandboxes = true, "owner", true
	}})
	w := &apitest.World{T: t, Server: s}
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	wantOnlyLocalCallers(w)
}

func TestNewApplicationsAreOwnedOnLaptop(t *testing.T) {
	t.Parallel()
	w := startLaptop(t, t.TempDir())
	w.OK(apitest.Call{Method: "POST", Path: acmeApps, Token: w.Super, Body: apitest.Object{"name": "shop"}})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/users", Body: apitest.Object{"username": "lee", "password": apitest.Password}})
	denied := w.Rejected(resttest.Unauthorized, apitest.Call{Path: "/acme/shop/users", Token: w.UserToken("acme/shop", "lee", apitest.Password)})
	if !strings.Contains(denied.Str("error_description"), `access "owner"`) {
		t.Errorf("the denial does not name the setting: %s", denied.Text)
	}
}

func TestOpenByDefaultUntilChosen(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	w := startLaptop(t, dir)
	w.OK(apitest.Call{Method: "POST", Path: acmeApps, Token: w.Super, Body: apitest.Object{"name": "wide", "access": "open"}})
	items := apitest.Call{Path: "/acme/sandbox/items"}
	named := func() string {
		return fmt.Sprint(w.OK(apitest.Call{Path: "/system/cluster", Token: w.Super}).Get("data", "openByDefault"))
	}

	w = restartWith(w, dir, map[string]any{})
	w.Rejected(openByDefault, items)
	w.OK(apitest.Call{Method: "POST", Path: "/acme/wide/users", Body: apitest.Object{"username": "lee"}})
	if log := w.Log.String(); !strings.Contains(log, "app=acme/sandbox") || strings.Contains(log, "app=acme/wide") {
		t.Errorf("the log must name only the sandbox:\n%s", log)
	}
	report := w.OK(apitest.Call{Path: acmeApps + "/sandbox/access", Token: w.Super})
	if got := named(); got != "[acme/sandbox]" || report.Get("data", "openByDefault") != true {
		t.Errorf("the status names %s, and the report is %s", got, report.Text)
	}

	for _, settings := range []map[string]any{{"open-applications": "other/app,ACME/sandbox"}, {"new-applications": "open"}} {
		w = restartWith(w, dir, settings)
		w.OK(items)
		if got := named(); got != "<nil>" {
			t.Errorf("with %v, the status names %s", settings, got)
		}
	}

	// Saving the configuration as it was read is not a choice.
	w = restartWith(w, dir, map[string]any{"open-applications": "acme/other,acme/wide"})
	if log := w.Log.String(); !strings.Contains(log, "app=acme/other") || strings.Contains(log, "app=acme/wide") {
		t.Errorf("the log must name only the missing application:\n%s", log)
	}
	config := w.OK(apitest.Call{Path: acmeApps + "/sandbox/config", Token: w.Super}).Get("data").(apitest.Object)
	config["rateLimits"] = apitest.Object{"all": 1000}
	deploy := apitest.Call{Method: "PUT", Path: acmeApps + "/sandbox/config", Token: w.Super, Body: config}
	w.OK(deploy)
	w.Rejected(openByDefault, items)
	w.Rejected(resttest.IllegalArgument, apitest.Call{Method: "PUT", Path: acmeApps + "/wide/config", Token: w.Super, Body: config})
	config["access"] = "open"
	w.Rejected("409 confirmation_required", deploy)
	deploy.Path += "?allowWidening=true"
	w.OK(deploy)
	w.OK(items)
}
