package main

import (
	"bytes"
	"compress/gzip"
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// gzipEncoding is the header line for a request with a gzip-compressed body.
const gzipEncoding = "Content-Encoding: gzip"

// tenant is an application with the access mode "owner", in which users register themselves and see
// only their own entities.
type tenant struct {
	admin client.Application // client authenticated with the application's client credentials
	user  client.Application // client authenticated as a self-registered user
	other client.Application // client authenticated as a second user

	otherID string // UUID of the second user
}

// newTenant creates an organization, an application with the access mode "owner", and two users.
func (b *testCluster) newTenant(ctx context.Context, org string) (*tenant, error) {
	setup := client.Setup{Addr: b.apps[0].Addr, Org: org, App: "open", Superuser: b.superuser, Password: b.password}
	open, err := client.Prepare(setup)
	if err != nil {
		return nil, err
	}
	conn := client.NewConn(setup.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	setup.App, open.Token = "owned", ""
	app := map[string]string{"name": setup.App, "access": "owner"}
	if err := open.CallWith(conn, http.MethodPost, "/management/orgs/"+org+"/apps", app, nil, client.Basic(b.superuser, b.password)); err != nil {
		return nil, err
	}
	t := &tenant{admin: client.Application{Nodes: b.application(0).Nodes}}
	if t.admin.Target, err = client.Prepare(setup); err != nil {
		return nil, err
	}
	if t.user, _, err = signUp(ctx, t.admin, "user"); err != nil {
		return nil, err
	}
	t.other, t.otherID, err = signUp(ctx, t.admin, "other")
	return t, err
}

// signUp registers a new user without authentication and signs in. It returns a client that uses
// the user's token, and the user's UUID.
func signUp(ctx context.Context, app client.Application, name string) (user client.Application, id string, err error) {
	app.Token = ""
	if err := send(ctx, app, http.MethodPost, "users", fmt.Sprintf(`{"username":%q,"password":"secret-%s"}`, name, name), nil); err != nil {
		return app, "", err
	}
	return signInAs(ctx, app, name)
}

// signInAs is like signUp, but for a user that signUp has already created.
func signInAs(ctx context.Context, app client.Application, name string) (user client.Application, id string, err error) {
	app.Token = ""
	var grant struct {
		Token string `json:"access_token"`
		User  struct{ UUID string }
	}
	err = send(ctx, app, http.MethodPost, "token", signInBody(name), &grant)
	app.Token = grant.Token
	return app, grant.User.UUID, err
}

// signInBody returns the body of a token request for a user created by signUp.
func signInBody(name string) string {
	return fmt.Sprintf(`{"grant_type":"password","username":%q,"password":"secret-%s"}`, name, name)
}

// send sends a request to a path under the application, and retries on status 429 or 5xx.
func send(ctx context.Context, app client.Application, method, path, body string, out any) error {
	caller := app.Caller(0)
	defer caller.Close() //nolint:errcheck // no request is in flight
	var in []byte
	var key string
	if body != "" {
		in, key = []byte(body), rand.Text()
	}
	return caller.Call(ctx, method, app.Path()+"/"+path, in, key, out)
}

// maxEntities is the maximum number of entities that one request can create, update or list.
const maxEntities = 1000

// createSmallEntities creates n entities with the body {"k":1}, owned by the tenant's user.
func (t *tenant) createSmallEntities(ctx context.Context, collection string, n int) error {
	return send(ctx, t.user, http.MethodPost, collection, "["+repeatJSON(`{"k":1}`, n)+"]", nil)
}

// updateByQuery returns a compressed request that merges body into the entities created by
// createSmallEntities.
func (t *tenant) updateByQuery(collection, body string) []byte {
	path := t.user.Path(collection) + "?ql=" + url.QueryEscape("k = 1")
	return t.user.Request(http.MethodPut, path, compress(body), gzipEncoding)
}

// rejectedUpdate returns an update request with 100,000 properties. The request tries to change the
// server-assigned owner, so the server rejects the update of every matching entity. The request is
// nevertheless expensive in release 0.1.0, which merges the body into each entity before rejecting
// the update.
func (t *tenant) rejectedUpdate(collection string) []byte {
	return t.updateByQuery(collection, fmt.Sprintf(`{%s,"owner":%q}`, numberedJSON(`"m%d":0`, 100_000), t.otherID))
}

// repeatJSON returns n copies of an array element, separated by commas.
func repeatJSON(element string, n int) string {
	return strings.TrimSuffix(strings.Repeat(element+",", n), ",")
}

// numberedJSON applies format to each number from 0 to n-1 and joins the results with commas.
func numberedJSON(format string, n int) string {
	parts := make([]string, n)
	for i := range parts {
		parts[i] = fmt.Sprintf(format, i)
	}
	return strings.Join(parts, ",")
}

// compress returns body in the gzip format.
func compress(body string) []byte {
	var b bytes.Buffer
	w := gzip.NewWriter(&b)
	_, _ = w.Write([]byte(body)) // Writing to a bytes.Buffer cannot fail.
	_ = w.Close()
	return b.Bytes()
}
