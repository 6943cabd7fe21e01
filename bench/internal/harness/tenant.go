package harness

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// Tenant is an application with the access mode "owner", in which users register themselves and see
// only their own entities.
type Tenant struct {
	Admin client.Application // client authenticated with the application's client credentials
	User  client.Application // client authenticated as a self-registered user
	Other client.Application // client authenticated as a second user

	OtherID string // UUID of the second user
}

// NewTenant creates an organization, an application with the access mode "owner", and two users.
func (b *TestCluster) NewTenant(ctx context.Context, org string) (*Tenant, error) {
	setup := client.Setup{Addr: b.Apps[0].Addr, Org: org, App: "open", Superuser: b.Superuser, Password: b.Password}
	open, err := client.Prepare(setup)
	if err != nil {
		return nil, err
	}
	conn := client.NewConn(setup.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	setup.App, open.Token = "owned", ""
	app := map[string]string{"name": setup.App, "access": "owner"}
	if err := open.CallWith(conn, http.MethodPost, "/management/orgs/"+org+"/apps", app, nil, client.Basic(b.Superuser, b.Password)); err != nil {
		return nil, err
	}
	t := &Tenant{Admin: client.Application{Nodes: b.Application(0).Nodes}}
	if t.Admin.Target, err = client.Prepare(setup); err != nil {
		return nil, err
	}
	if t.User, _, err = SignUp(ctx, t.Admin, "user"); err != nil {
		return nil, err
	}
	t.Other, t.OtherID, err = SignUp(ctx, t.Admin, "other")
	return t, err
}

// SignUp registers a new user without authentication and signs in. It returns a client that uses
// the user's token, and the user's UUID.
func SignUp(ctx context.Context, app client.Application, name string) (user client.Application, id string, err error) {
	app.Token = ""
	if err := Send(ctx, app, http.MethodPost, "users", fmt.Sprintf(`{"username":%q,"password":"secret-%s"}`, name, name), nil); err != nil {
		return app, "", err
	}
	return SignInAs(ctx, app, name)
}

// SignInAs is like SignUp, but for a user that SignUp has already created.
func SignInAs(ctx context.Context, app client.Application, name string) (user client.Application, id string, err error) {
	app.Token = ""
	var grant struct {
		Token string `json:"access_token"`
		User  struct{ UUID string }
	}
	err = Send(ctx, app, http.MethodPost, "token", SignInBody(name), &grant)
	app.Token = grant.Token
	return app, grant.User.UUID, err
}

// SignInBody returns the body of a token request for a user created by SignUp.
func SignInBody(name string) string {
	return fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"secret-%s"}`, name, name)
}

// Send sends a request to a path under the application, and retries on status 429 or 5xx.
func Send(ctx context.Context, app client.Application, method, path, body string, out any) error {
	caller := app.Caller(0)
	defer caller.Close() //nolint:errcheck // no request is in flight
	var in []byte
	var key string
	if body != "" {
		in, key = []byte(body), rand.Text()
	}
	return caller.Call(ctx, method, app.Path()+"/"+path, in, key, out)
}

// NumberedJSON applies format to each number from 0 to n-1 and joins the results with commas.
func NumberedJSON(format string, n int) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(parts, ",")
}
