package faults

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing/fstest"
)

// fixtureModule is the fixture's deployment. It leaves a call in the queue, and reveals a secret so
// that the fixture can check that the secret is still decrypted correctly.
const fixtureModule = `import { action, mutation } from 'trellis'
export const reveal = action((ctx) => ctx.secrets.GREETING)
export const later = mutation(() => null)
export const enqueue = mutation((ctx) => ctx.schedule(later, { n: 1 }, { at: Date.now() + 86400000 }))`

// fixtureConfig is the configuration of the application "closed".
const fixtureConfig = `{"version":1,"access":"owner","teams":{"roles":["admin","member"],"invitationUrl":"https://example.com/join"},
	"collections":{"plans":{"rules":{"read":"team = ${groups:admin}","create":"team = ${groups}"},
	"immutable":["team"],"references":{"team":{"collection":"groups","onDelete":"cascade"}}}}}`

// fixtureWrites02 extends fixtureWrites with the kinds of data that release 0.2 introduced. In a
// path or body, {team} is the UUID of a team in the application "closed".
var fixtureWrites02 = []fixtureRequest{
	{"tia", "POST", "/{org}/closed/_teams/{team}/invitations", `{"email":"cai@example.com"}`},
	{"tia", "POST", "/{org}/closed/plans", `{"team":"{team}"}`},
	{"root", "PUT", "{app}/tickets/_settings", `{"unique":[["status","title"]],"sequences":{"number":{}},"defaults":{"status":"open"},
		"hidden":["cost"],"immutable":["title"],"search":["title"],"indexes":[["status","points"]]}`},
	{"app", "POST", "{app}/tickets", `[{"title":"Café is closed","points":3,"cost":1},{"title":"Door أحمد イヤホン 한국어","points":0.5}]`},
	{"root", "PUT", "/management/orgs/{org}/apps/{name}/functions/secrets/GREETING", `{"value":"good morning"}`},
	{"app", "POST", "{app}/_functions/enqueue", `{}`},
	{"root", "PUT", "/management/orgs/{org}/apps/closed/quota", `{"bytes":100000000,"userBytes":1048576}`},
	{"root", "PUT", "/system/hosts/closed.example.org", `{"application":"{org}/closed"}`},
}

// fixtureReads02 extends fixtureReads in the same way.
var fixtureReads02 = []fixtureRequest{
	{caller: "tia", path: "/{org}/closed/_teams"},
	{caller: "tia", path: "/{org}/closed/_teams/{team}/members"},
	{caller: "tia", path: "/{org}/closed/_teams/{team}/invitations"},
	{caller: "tia", path: "/{org}/closed/users/me/_sessions"},
	{caller: "tia", path: "/{org}/closed/plans?total=true&expand=team"},
	{caller: "bob", path: "{app}/tickets"},
	{caller: "key", path: "{app}/tickets?ql=search('cafe', title)"},
	{caller: "key", path: "{app}/tickets?ql=search('أحمد イヤホン 한국', title)"},
	{caller: "key", path: "{app}/tickets?ql=select sum(points) where status = 'open'"},
	{caller: "root", path: "{app}/tickets/_settings"},
	{caller: "app", method: "POST", path: "{app}/_functions/reveal"},
	{caller: "eve", path: "/management/orgs/{org}/apps/{name}/functions"},
	{caller: "eve", path: "/management/orgs/{org}/apps/{name}/functions/calls"},
	{caller: "eve", path: "/management/orgs/{org}/apps/closed/site"},
	{caller: "eve", path: "/management/orgs/{org}/apps/closed/quota"},
}

// addRelease02 writes the data that requires release 0.2, and adds the requests that read it.
func (s *upgradeFixture) addRelease02(ctx context.Context) error {
	var site strings.Builder
	archive := tar.NewWriter(&site)
	module, err := json.Marshal(map[string]string{"code": fixtureModule})
	var team struct{ Entities [1]struct{ UUID string } }
	var key struct{ Data struct{ Key string } }
	if err := errors.Join(err,
		archive.AddFS(fstest.MapFS{"index.html": {Data: []byte("<p>Hello")}}), archive.Close(),
		s.do(ctx, fixtureRequest{"root", "PUT", "/management/orgs/{org}/apps/closed/site", site.String()}, nil),
		s.do(ctx, fixtureRequest{"root", "PUT", "/management/orgs/{org}/apps/{name}/functions", string(module)}, nil),
		s.do(ctx, fixtureRequest{"root", "POST", "/management/orgs/{org}/apps/{name}/keys", `{"name":"reports","permissions":["get:/tickets/**"]}`}, &key),
		s.do(ctx, fixtureRequest{"root", "PUT", "/management/orgs/{org}/apps/closed/config", fixtureConfig}, nil),
		s.do(ctx, fixtureRequest{"root", "POST", "/{org}/closed/users", `{"username":"tia","password":"secret-tia"}`}, nil),
		s.signIn(ctx, "tia", "/{org}/closed/token"),
		s.do(ctx, fixtureRequest{"tia", "POST", "/{org}/closed/_teams", `{"name":"Support"}`}, &team),
	); err != nil {
		return err
	}
	s.team, s.callers["key"] = team.Entities[0].UUID, "Authorization: Bearer "+key.Data.Key
	s.reads = slices.Concat(s.reads, fixtureReads02)
	return s.doAll(ctx, fixtureWrites02)
}
