package measure

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/harness"
	"github.com/trellisdb/trellis/bench/internal/pocketbase"
	"github.com/trellisdb/trellis/bench/internal/postgres"
)

const (
	ownedPrefix   = "user-" // starts the names of the workloads
	ownedItems    = "owned_items"
	ownedArrivals = "owned_arrivals"

	maxOwners        = 16
	minItemsPerOwner = 500

	ownedSettings = `{"indexes":[["owner","category","score desc"],["owner","seq"]],"stamp":{"owner":"${user}"},
		"rules":{"read":"owner = ${user}","create":"owner = ${user}","update":"owner = ${user}","delete":"owner = ${user}"}}`

	// Because of the subquery, PostgreSQL determines the user once per statement, not once per row.
	ownedPolicy = "using (owner = (select " + postgres.CurrentUser + "))"
	ownedScript = `create table owned_items (` + itemDefinitions + `, owner uuid not null);
		copy owned_items from stdin (format csv);
		alter table owned_items add primary key (uuid), add unique (name), enable row level security;
		create index on owned_items (owner, category, score);
		create index on owned_items (owner, seq);
		create table owned_arrivals (like owned_items including all);
		alter table owned_arrivals enable row level security;
		create policy owner on owned_items ` + ownedPolicy + `;
		create policy owner on owned_arrivals ` + ownedPolicy + `;
		create role ` + postgres.UserRole + `;
		grant select, insert, update, delete on owned_items, owned_arrivals to ` + postgres.UserRole

	// pocketBaseCollection is a format whose argument is the name of the collection.
	pocketBaseCollection = `{"name":"%[1]s","type":"base","fields":[
		{"name":"created","type":"autodate","onCreate":true},
		{"name":"modified","type":"autodate","onCreate":true,"onUpdate":true},
		{"name":"name","type":"text","required":true},
		{"name":"seq","type":"number"},
		{"name":"category","type":"text"},
		{"name":"city","type":"text"},
		{"name":"score","type":"number"},
		{"name":"price","type":"number"},
		{"name":"active","type":"bool"},
		{"name":"note","type":"text"},
		{"name":"owner","type":"relation","collectionId":"_pb_users_auth_","maxSelect":1,"required":true}],
		"indexes":[
		"create unique index %[1]s_name on %[1]s (name)",
		"create index %[1]s_score on %[1]s (owner, category, score)",
		"create index %[1]s_seq on %[1]s (owner, seq)"],
		"listRule":"owner = @request.auth.id",
		"viewRule":"owner = @request.auth.id",
		"createRule":"owner = @request.auth.id",
		"updateRule":"owner = @request.auth.id && @request.body.owner:isset = false",
		"deleteRule":"owner = @request.auth.id"}`
)

var ownedWorkloads = []string{"user-get", "user-query", "user-page", "user-update", "user-create", "user-mixed"}

// openOwned returns the item workloads for signed-in users, who can access only their own items.
func (b *peerBench) openOwned(ctx context.Context) (map[string]peerWorkload, error) {
	app := b.Application(0)
	d := newItemData(b.entities, min(maxOwners, b.entities/minItemsPerOwner))
	users, err := b.signInOwners(ctx, app, len(d.owned))
	if err != nil {
		return nil, err
	}
	stored, err := b.load(ctx, app, peerCollection{name: ownedItems, settings: ownedSettings, count: b.entities, connections: itemLoaders,
		tables: []peerTable{{name: ownedItems, script: ownedScript}},
		entity: func(dst []byte, n uint64) []byte {
			return addProperty(appendItem(dst, itemJSON, int(n)), "owner", users[d.owner(int(n))].id)
		},
		row: func(dst []byte, n int) []byte {
			return fmt.Appendf(appendItem(dst, itemCSV, n), ",%s", users[d.owner(n)].id)
		}})
	if err != nil {
		return nil, err
	}
	if err := harness.Send(ctx, app, http.MethodPut, ownedArrivals+"/_settings", ownedSettings, nil); err != nil {
		return nil, err
	}
	systems := []*itemSystem{trellisItems(app.Target, ownedItems, ownedArrivals, stored, users)}
	if b.postgres != nil {
		s, err := b.postgresOwned(ctx, stored, users)
		if err != nil {
			return nil, err
		}
		systems = append(systems, s)
	}
	if b.pocketBase != nil {
		s, err := b.pocketBaseOwned(ctx, d)
		if err != nil {
			return nil, fmt.Errorf("prepare PocketBase: %w", err)
		}
		systems = append(systems, s)
	}
	b.note("users", "%d own equal shares of %s; each request has the token of a random user", len(users), ownedItems)
	return d.workloads(ownedPrefix, systems)
}

// signInOwners creates the users in Trellis if necessary, and signs in.
func (b *peerBench) signInOwners(ctx context.Context, app client.Application, count int) ([]itemUser, error) {
	created, err := loadOnce(b, "owners", func() (int, error) {
		accounts := harness.NumberedJSON(`{"username":"owner%d","password":"secret-owner%[1]d"}`, count)
		return count, harness.Send(ctx, app, http.MethodPost, "users", "["+accounts+"]", nil)
	})
	if err != nil {
		return nil, err
	}
	if created != count {
		return nil, errors.New("--entities must be the same as in the run that loaded --data-dir")
	}
	users := make([]itemUser, count)
	for i := range users {
		user, id, err := harness.SignInAs(ctx, app, fmt.Sprint("owner", i))
		if err != nil {
			return nil, err
		}
		users[i] = itemUser{id: id, token: user.Token}
	}
	return users, nil
}

// postgresOwned returns PostgreSQL with row-level security. Its users have the same IDs as those of
// Trellis.
func (b *peerBench) postgresOwned(ctx context.Context, stored []storedEntity, trellisUsers []itemUser) (*itemSystem, error) {
	const tokenLifetime = 7 * 24 * time.Hour
	handler, err := b.startSQLHandler(ctx, "PostgreSQL, row-level security", itemStatements(ownedItems, ownedArrivals, itemColumns+", owner"), b.Password)
	if err != nil {
		return nil, err
	}
	b.Cleanups = append(b.Cleanups, handler.stop)
	var users []itemUser
	for _, u := range trellisUsers {
		users = append(users, itemUser{id: u.id, token: postgres.NewToken(b.Password, u.id, time.Now().Add(tokenLifetime))})
	}
	return postgresItems(handler.peerServer, stored, users), nil
}

// PocketBase requires IDs of 15 characters.
func pocketBaseItemID(n int) string    { return fmt.Sprintf("item%011d", n) }
func pocketBaseUserID(user int) string { return fmt.Sprintf("user%011d", user) }

// pocketBaseOwned loads the items into PocketBase if necessary, and signs in.
func (b *peerBench) pocketBaseOwned(ctx context.Context, d *itemData) (*itemSystem, error) {
	pb := b.pocketBase
	s := &itemSystem{peerServer: peerServer{label: "PocketBase", addr: pb.Addr, usage: processUsage(pb.PID())}}
	_, err := loadOnce(b, ownedItems+"-pocketbase", func() (bool, error) { return true, b.loadPocketBase(ctx, d, s.peerServer) })
	if err != nil {
		return nil, err
	}
	for user := range d.owned {
		id := pocketBaseUserID(user)
		token, err := pb.SignIn(id)
		if err != nil {
			return nil, err
		}
		s.users = append(s.users, itemUser{id: id, token: token})
	}
	items, arrivals := pocketbase.RecordsPath(ownedItems), pocketbase.RecordsPath(ownedArrivals)
	// Without skipTotal, PocketBase would also count the matches, which the other systems do not.
	list := func(token, filter, sort string, limit int) []byte {
		path := fmt.Sprint(items, "?skipTotal=true&filter=", url.QueryEscape(filter), "&sort=", sort, "&perPage=", limit)
		return s.request(http.MethodGet, path, token, nil)
	}
	s.get = func(token string, n int) []byte {
		return s.request(http.MethodGet, items+"/"+pocketBaseItemID(n), token, nil)
	}
	s.query = func(token, category string) []byte {
		return list(token, "category = '"+category+"'", "-score", itemQueryLimit)
	}
	s.page = func(token string, first int) []byte {
		return list(token, fmt.Sprint("seq >= ", first), "seq", itemPage)
	}
	s.update = func(token string, n int, body []byte) []byte {
		return s.request(http.MethodPatch, items+"/"+pocketBaseItemID(n), token, body)
	}
	s.create = func(token string, body []byte) []byte { return s.request(http.MethodPost, arrivals, token, body) }
	return s, nil
}

func (b *peerBench) loadPocketBase(ctx context.Context, d *itemData, server peerServer) error {
	pb := b.pocketBase
	if err := pb.CreateCollection(fmt.Sprintf(pocketBaseCollection, ownedItems)); err != nil {
		return fmt.Errorf("%w; if an earlier load was interrupted, use an empty --data-dir", err)
	}
	for user := range d.owned {
		if err := pb.CreateUser(pocketBaseUserID(user)); err != nil {
			return err
		}
	}
	method := fmt.Sprintf("batches of %d over one HTTP connection, with the indexes in place", pocketbase.BatchSize)
	err := b.measureLoad(ctx, ownedItems, b.entities, server, method, func() error {
		return pb.Load(ctx, ownedItems, b.entities, func(n int) []byte {
			item := addProperty(appendItem(nil, itemJSON, n), "id", pocketBaseItemID(n))
			return addProperty(item, "owner", pocketBaseUserID(d.owner(n)))
		})
	})
	if err != nil {
		return err
	}
	// This step is last, because a change of the schema makes PocketBase run "pragma optimize".
	return pb.CreateCollection(fmt.Sprintf(pocketBaseCollection, ownedArrivals))
}

// selectsOwned reports whether a value of --workloads selects a workload of this data set.
func selectsOwned(name string) bool {
	return name == allPeerSets || name == "owned" || strings.HasPrefix(name, ownedPrefix)
}
