package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/server"
)

const (
	pocketBaseAdmin = "admin@example.com"

	pocketBaseOwned  = `"listRule":"owner = @request.auth.id","viewRule":"owner = @request.auth.id"`
	pocketBaseShared = `"listRule":"@request.auth.id != ''","viewRule":"@request.auth.id != ''"`
	pocketBaseCommon = `{"name":"note","type":"text","max":200},
		{"name":"created","type":"autodate","onCreate":true},{"name":"updated","type":"autodate","onCreate":true,"onUpdate":true}`
	pocketBaseItem   = pocketBaseCommon + `,{"name":"title","type":"text"},{"name":"price","type":"number"}`
	pocketBaseReview = `"createRule":"owner = @request.auth.id","fields":[` + pocketBaseCommon + `,{"name":"owner","type":"text"},
		{"name":"number","type":"number","required":true,"onlyInt":true},{"name":"stars","type":"number","required":true,"onlyInt":true,"min":1,"max":5}]`
)

// pocketBaseCollections is the equivalent of [shopSettings]. Every aggregate has a covering index.
var pocketBaseCollections = []string{
	`{"id":"shop_products","name":"products","type":"base",` + pocketBaseShared + `,"fields":[` + pocketBaseItem + `,{"name":"sku","type":"number"}],
		"indexes":["CREATE INDEX products_search ON products (sku, title)","CREATE INDEX products_sum ON products (price)"]}`,
	`{"name":"orders","type":"base",` + pocketBaseOwned + `,"fields":[` + pocketBaseItem + `,{"name":"number","type":"number"},
		{"name":"owner","type":"text"},{"name":"status","type":"text"},{"name":"product","type":"relation","collectionId":"shop_products","maxSelect":1}],
		"indexes":["CREATE INDEX orders_list ON orders (owner, status, number)","CREATE INDEX orders_sum ON orders (owner, status, price)",
			"CREATE INDEX orders_search ON orders (owner, number, title)"]}`,
	`{"name":"reviews","type":"base",` + pocketBaseOwned + `,` + pocketBaseReview + `,"indexes":["CREATE UNIQUE INDEX reviews_key ON reviews (owner, number)"]}`,
	`{"name":"messages","type":"base",` + pocketBaseShared + `,` + pocketBaseReview + `}`,
	`{"name":"counts","type":"view",` + pocketBaseOwned + `,"viewQuery":"SELECT (owner || status) AS id, owner, status, count(*) AS result FROM orders GROUP BY owner, status"}`,
	`{"name":"sums","type":"view",` + pocketBaseOwned + `,"viewQuery":"SELECT (owner || status) AS id, owner, status, total(price) AS result FROM orders GROUP BY owner, status"}`,
	`{"name":"prices","type":"view",` + pocketBaseShared + `,"viewQuery":"SELECT ('all') AS id, total(price) AS result FROM products"}`,
}

// pocketBaseHook is the equivalent of [shopModule].
const pocketBaseHook = `routerAdd('POST', '/orders', (e) => {
  const { status, limit } = e.requestInfo().body
  const filter = 'owner = {:owner} && status = {:status}'
  return e.json(200, $app.findRecordsByFilter('orders', filter, '-number', limit, 0, { owner: e.auth.id, status }))
}, $apis.requireAuth())`

func pocketBasePath(collection string) string { return "/api/collections/" + collection + "/records" }

// callPocketBase sends one request with a JSON body, and decodes the response into out.
func callPocketBase(t client.Target, method, path, body string, out any) error {
	conn := client.NewConn(t.Addr, client.Timeout)
	defer conn.Close() //nolint:errcheck // no request is in flight
	status, resp, err := conn.Do(t.Request(method, path, []byte(body)))
	switch {
	case err == nil && status >= http.StatusMultipleChoices:
		return fmt.Errorf("%s %s: status %d: %.500s", method, path, status, resp)
	case err == nil && out != nil:
		return json.Unmarshal(resp, out)
	}
	return err
}

// startPocketBase starts a server that runs until the command ends. It does not wait until the
// server is ready.
func (b *featureBench) startPocketBase(ctx context.Context) (addr string, pid int, err error) {
	dir := filepath.Join(b.scratch, "pocketbase", "data")
	hooks := filepath.Join(filepath.Dir(dir), "pb_hooks")
	if err := errors.Join(os.MkdirAll(hooks, 0o700), os.WriteFile(filepath.Join(hooks, "shop.pb.js"), []byte(pocketBaseHook), 0o600)); err != nil {
		return "", 0, err
	}
	if out, err := exec.CommandContext(ctx, b.pocketBase, "superuser", "upsert", pocketBaseAdmin, b.password, "--dir", dir, "--dev=false").CombinedOutput(); err != nil {
		return "", 0, fmt.Errorf("create superuser: %w: %s", err, out)
	}
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return "", 0, err
	}
	addr = l.Addr().String()
	if err := l.Close(); err != nil {
		return "", 0, err
	}
	// A binary in the temporary directory defaults to development mode, which prints all queries.
	cmd := exec.CommandContext(ctx, b.pocketBase, "serve", "--http", addr, "--dir", dir, "--dev=false")
	cmd.Env, cmd.Stderr = append(os.Environ(), "PB_SYNC=FULL"), os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		return "", 0, err
	}
	b.cleanups = append(b.cleanups, func() {
		_ = cmd.Process.Kill() // The process may have exited already.
		_ = cmd.Wait()
	})
	return addr, cmd.Process.Pid, nil
}

// loadPocketBase starts a PocketBase server that stores the shop.
func (b *featureBench) loadPocketBase(ctx context.Context) (*shopBackend, error) {
	addr, pid, err := b.startPocketBase(ctx)
	if err != nil {
		return nil, err
	}
	s := &shopBackend{name: "PocketBase", totalKey: "totalItems", path: pocketBasePath, listen: listenToPocketBase}
	s.reads = func(q shopQuery) map[string][]byte { return pocketBaseReads(s.users[q.user], q) }
	s.usage = func() []server.Usage {
		u, err := server.Read(pid, "", "")
		if err != nil {
			return nil
		}
		return []server.Usage{u}
	}
	signIn := func(collection, email string) (client.Target, error) {
		var grant struct{ Token string }
		err := callPocketBase(client.Target{Addr: addr}, http.MethodPost, "/api/collections/"+collection+"/auth-with-password", fmt.Sprintf(`{"identity":%q,"password":%q}`, email, b.password), &grant)
		return client.Target{Addr: addr, Token: grant.Token}, err
	}
	var admin client.Target
	if err := client.Retry(ctx, b.ready, func() (err error) { admin, err = signIn("_superusers", pocketBaseAdmin); return err }); err != nil {
		return nil, err
	}
	// Disable the request log, because Trellis does not log requests either.
	settings := fmt.Sprintf(`{"logs":{"maxDays":0},"batch":{"enabled":true,"maxRequests":%d,"timeout":30}}`, shopBatch)
	if err := callPocketBase(admin, http.MethodPatch, "/api/settings", settings, nil); err != nil {
		return nil, err
	}
	for _, definition := range pocketBaseCollections {
		if err := callPocketBase(admin, http.MethodPost, "/api/collections", definition, nil); err != nil {
			return nil, err
		}
	}
	create := func(collection string, bodies []string) (ids []string, err error) {
		head := `{"method":"POST","url":"` + pocketBasePath(collection) + `","body":`
		var created []struct{ Body struct{ ID string } }
		err = callPocketBase(admin, http.MethodPost, "/api/batch", `{"requests":[`+head+strings.Join(bodies, "},"+head)+"}]}", &created)
		for _, c := range created {
			ids = append(ids, c.Body.ID)
		}
		return ids, err
	}
	for i := range shopUsers {
		email := fmt.Sprintf("user%d@example.com", i)
		ids, err := create("users", []string{fmt.Sprintf(`{"email":%q,"password":%[2]q,"passwordConfirm":%[2]q}`, email, b.password)})
		if err != nil {
			return nil, err
		}
		user, err := signIn("users", email)
		if err != nil {
			return nil, err
		}
		s.users, s.userIDs = append(s.users, user), append(s.userIDs, ids...)
	}
	if err := s.checkConstraints(); err != nil {
		return nil, err
	}
	return s, b.shop.load(s.userIDs, create)
}

func pocketBaseReads(user client.Target, q shopQuery) map[string][]byte {
	get := func(collection, filter, parameters string) []byte {
		return user.Request(http.MethodGet, fmt.Sprintf("%s?perPage=%d&filter=%s&%s", pocketBasePath(collection), shopPage, url.QueryEscape(filter), parameters), nil)
	}
	list, search := "status = '"+shopStatuses[q.status]+"'", "title ~ '"+q.word+"'"
	return map[string][]byte{
		"list":          get("orders", list, "skipTotal=1&sort=-number"),
		"total":         get("orders", list, "sort=-number"),
		"expand":        get("orders", list, "skipTotal=1&sort=-number&expand=product"),
		"count":         get("counts", "", "skipTotal=1&sort=status"),
		"sum":           get("sums", "", "skipTotal=1&sort=status"),
		"sum-shared":    get("prices", "", "skipTotal=1"),
		"search":        get("orders", search, "skipTotal=1&sort=-number"),
		"search-shared": get("products", search, "skipTotal=1&sort=-sku"),
		"function":      user.Request(http.MethodPost, "/orders", q.functionArguments()),
	}
}

func listenToPocketBase(ctx context.Context, user client.Target) (*sseStream, error) {
	stream, first, err := openSSE(ctx, user, "/api/realtime")
	if err != nil {
		return nil, err
	}
	var connected struct{ ClientID string }
	if err := json.Unmarshal(first, &connected); err != nil {
		return nil, err
	}
	return stream, callPocketBase(user, http.MethodPost, "/api/realtime", fmt.Sprintf(`{"clientId":%q,"subscriptions":["messages/*"]}`, connected.ClientID), nil)
}
