package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// shopModule defines a function that returns the same orders as the list workload.
const shopModule = `import { query } from 'trellis'
export const orders = query({ allow: 'users' }, (ctx, { status, limit }) =>
  ctx.collection('orders').find` + "`owner = ${ctx.user.uuid} and status = ${status} order by number desc`.take(limit))"

// shopSettings lists each collection with the changes to its initial settings, which give users
// access only to their own entities.
var shopSettings = [][2]string{
	{"products", `{"rules":{"read":"true","create":"true"},"search":["title"]}`},
	{"orders", `{"search":["title"],"references":{"product":{"collection":"products"}},
		"indexes":[["owner","status","number desc"],["owner","status","price"]]}`},
	{"reviews", `{"unique":[["owner","number"]],"schema":{"type":"object","required":["number","stars"],"properties":{
		"number":{"type":"integer"},"stars":{"type":"integer","minimum":1,"maximum":5},"note":{"type":"string","maxLength":200}}}}`},
	{"messages", `{"rules":{"read":"true","create":"true"}}`},
}

// loadTrellis creates an application that stores the shop.
func (b *featureBench) loadTrellis(ctx context.Context) (*shopBackend, error) {
	t, err := b.newTenant(ctx, b.org)
	if err != nil {
		return nil, err
	}
	app := t.admin
	s := &shopBackend{name: "Trellis", usage: b.firstNodeUsage, totalKey: "total", path: func(collection string) string { return app.Path(collection) }}
	s.reads = func(q shopQuery) map[string][]byte { return trellisReads(s.users[q.user], q) }
	s.listen = func(ctx context.Context, user client.Target) (*sseStream, error) {
		// The condition excludes the messages of earlier rounds from the initial result.
		stream, _, err := openSSE(ctx, user, app.Path("messages", "_changes")+"?ql="+url.QueryEscape(fmt.Sprint("number > ", b.serial.Load())))
		return stream, err
	}
	for i := range shopUsers {
		user, id, err := signUp(ctx, app, fmt.Sprint("user", i))
		if err != nil {
			return nil, err
		}
		s.users, s.userIDs = append(s.users, user.Target), append(s.userIDs, id)
	}
	for _, c := range shopSettings {
		if err := send(ctx, app, http.MethodPut, c[0]+"/_settings", c[1], nil); err != nil {
			return nil, err
		}
	}
	if err := b.functions(app.Target).Deploy(ctx, shopModule, b.ready); err != nil {
		return nil, err
	}
	if err := s.checkConstraints(); err != nil {
		return nil, err
	}
	return s, b.shop.load(s.userIDs, func(collection string, bodies []string) (ids []string, err error) {
		var created struct{ Entities []struct{ UUID string } }
		err = send(ctx, app, http.MethodPost, collection, "["+strings.Join(bodies, ",")+"]", &created)
		for _, e := range created.Entities {
			ids = append(ids, e.UUID)
		}
		return ids, err
	})
}

func trellisReads(user client.Target, q shopQuery) map[string][]byte {
	get := func(collection, query, parameters string) []byte {
		return user.Request(http.MethodGet, fmt.Sprintf("%s?limit=%d&ql=%s%s", user.Path(collection), shopPage, url.QueryEscape(query), parameters), nil)
	}
	list, search := "status = '"+shopStatuses[q.status]+"' order by number desc", "search('"+q.word+"', title)"
	return map[string][]byte{
		"list":          get("orders", list, ""),
		"total":         get("orders", list, "&total=true"),
		"expand":        get("orders", list, "&expand=product"),
		"count":         get("orders", "select status, count(*) as result group by status", ""),
		"sum":           get("orders", "select status, sum(price) as result group by status", ""),
		"sum-shared":    get("products", "select sum(price) as result", ""),
		"search":        get("orders", search, ""),
		"search-shared": get("products", search, ""),
		"function":      user.Request(http.MethodPost, user.Path("_functions", "orders"), q.functionArguments()),
	}
}
