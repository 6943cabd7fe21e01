package resttest

import (
	"strings"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

const (
	// PostsBySeat holds the settings of a collection whose create rule requires a seat in the post's
	// room.
	PostsBySeat = `{"rules":{"create":"room in (select room from seats where member = ${user})"}}`
	// KeyedSeats holds the settings of the collection that [PostsBySeat] refers to.
	KeyedSeats = `{"unique":[["room","member"]]}`
)

// ModeledApp is an application with the access mode "owner". The embedded client is its
// administrator.
type ModeledApp struct {
	*apitest.Rest
	ManagementPath string // path of the application in the management API
}

// Member is a signed-in user.
type Member struct {
	*apitest.Rest
	ID, Email string
}

// NewModeledApp creates an application in the organization of r, and applies config unless it is
// empty.
func NewModeledApp(r *apitest.Rest, name, config string) *ModeledApp {
	r.Helper()
	org := strings.Split(r.App, "/")[1]
	server := *r.Server
	server.App = "/" + org + "/" + name
	a := &ModeledApp{&apitest.Rest{T: r.T, Server: &server, Token: r.Admin}, "/management/orgs/" + org + "/apps"}
	a.Manage("POST", "", `{"name":"`+name+`","access":"owner"}`, 200)
	a.ManagementPath += "/" + name
	if config != "" {
		a.Manage("PUT", "/config", config, 200)
	}
	return a
}

// Manage sends the administrator's request to a path under the application in the management API,
// and checks the status of the response.
func (a *ModeledApp) Manage(method, path, body string, status int) apitest.Response {
	a.Helper()
	resp, err := a.Do(method, a.ManagementPath+path, a.Admin, body)
	if err != nil || resp.Status != status {
		a.Fatalf("%s %s: got status %d, want %d: %v %s", method, path, resp.Status, status, err, resp.Body)
	}
	return resp
}

// SignUp creates a user and signs in as that user.
func (a *ModeledApp) SignUp(name string) Member {
	a.Helper()
	email := name + "@example.org"
	id := UUIDOf(a.As(""), "POST", "/users", `{"username":%q,"name":%q,"email":%q,"password":"s3same-pw"}`, name, name, email)
	return Member{a.As(a.Login(a.App, name, "s3same-pw")), id, email}
}

// AwaitStatus waits until the settings of a collection report the given state.
func (a *ModeledApp) AwaitStatus(collection, state string) {
	a.Helper()
	waittest.Until(a, collection+" is "+state, func() bool {
		return strings.Contains(a.OK("GET", "/"+collection+"/_settings", "").Body, `"status":{"state":"`+state+`"`)
	})
}
