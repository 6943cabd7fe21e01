package measure

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	itemCategories = 100
	itemScores     = 10_000_019 // a prime, so that this many items have different scores
	itemPage       = 100

	itemJSON     = `{"name":"item-%07d","seq":%d,"category":"cat-%03d","city":"%s","score":%d,"price":%.2f,"active":%t,"note":"%.140s"}`
	itemCSV      = `item-%07d,%d,cat-%03d,%s,%d,%.2f,%t,%.140s`
	itemColumns  = "name, seq, category, city, score, price, active, note"
	itemSettings = `{"indexes":[["category","score desc"]]}`

	sqlNow     = "date_part('epoch', now()) * 1000"
	sqlEntity  = "uuid uuid default gen_random_uuid(), created bigint default " + sqlNow + ", modified bigint default " + sqlNow
	itemScript = `create table items (` + sqlEntity + `, name text not null, seq bigint, category text, city text,
			score bigint, price float8, active boolean, note text);
		copy items from stdin (format csv);
		alter table items add primary key (uuid), add unique (name);
		create index on items (category, score);
		create index on items (seq);
		create table arrivals (like items including all)`
)

var (
	itemCities = strings.Fields("Lisbon Osaka Nairobi Quito Tromso Perth Austin Split")
	itemWords  = strings.Fields("amber basin cedar delta ember fjord grove harbor inlet jetty knoll ledge marsh north ocean prairie")
)

func itemScore(n int) int { return n % itemScores * 79_193 % itemScores }

// appendItem appends item n in the format itemJSON or itemCSV.
func appendItem(dst []byte, format string, n int) []byte {
	rng := rand.New(rand.NewPCG(1, uint64(n)))
	note := make([]byte, 0, 150)
	for len(note) < 140 {
		note = append(append(note, itemWords[rng.IntN(len(itemWords))]...), ' ')
	}
	return fmt.Appendf(dst, format, n, n, n%itemCategories, itemCities[n%len(itemCities)], itemScore(n), float64(n*37%10_000)/100, n%3 == 0, note)
}

// queryRequest returns a request for a query. The argument params holds further URL parameters.
func queryRequest(t client.Target, collection, ql, params string) []byte {
	return t.Request(http.MethodGet, t.Path(collection)+"?ql="+url.QueryEscape(ql)+"&"+params, nil)
}

// openItems returns the simple requests of an administrator.
func (b *peerBench) openItems(ctx context.Context) (map[string]peerWorkload, error) {
	app := b.Application(0)
	items, err := b.load(ctx, app, peerCollection{name: "items", settings: itemSettings, count: b.entities, connections: 4, script: itemScript,
		entity: func(dst []byte, n uint64) []byte { return appendItem(dst, itemJSON, int(n)) },
		row:    func(dst []byte, n int) []byte { return appendItem(dst, itemCSV, n) }})
	if err != nil {
		return nil, err
	}
	var scores [itemCategories][]float64
	seqs := make([]float64, len(items))
	for n := range items {
		seqs[n], scores[n%itemCategories] = float64(n), append(scores[n%itemCategories], float64(itemScore(n)))
	}
	for _, s := range scores {
		slices.Sort(s)
		slices.Reverse(s)
	}
	var serial atomic.Int64
	serial.Store(time.Now().UnixMicro()) // Names must differ from those of earlier runs.
	itemPath, createPath := app.Path("items")+"/", app.Path("arrivals")

	get := func(build func(id string) []byte) peerRequests {
		return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			n := rng.IntN(len(items))
			return build(items[n].UUID), expectedValues{"seq": {float64(n)}}
		}
	}
	query := func(build func(category string) []byte) peerRequests {
		return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
			c := rng.IntN(itemCategories)
			return build(fmt.Sprintf("cat-%03d", c)), expectedValues{"score": scores[c][:10]}
		}
	}
	// A connection starts at a random item, and pages by key to the end of the collection.
	page := func(build func(first string) []byte) peerRequests {
		return func(rng *rand.Rand, previous []byte) ([]byte, expectedValues) {
			first := rng.IntN(len(items) - itemPage)
			last := jsonNumbers(previous[max(0, bytes.LastIndex(previous, []byte(`"seq":`))):], "seq")
			if len(last) == 1 && int(last[0])+itemPage < len(items) {
				first = int(last[0]) + 1
			}
			return build(strconv.Itoa(first)), expectedValues{"seq": seqs[first : first+itemPage]}
		}
	}
	create := func(build func(body []byte) []byte) peerRequests {
		return func(*rand.Rand, []byte) ([]byte, expectedValues) {
			n := int(serial.Add(1))
			return build(appendItem(nil, itemJSON, n)), expectedValues{"seq": {float64(n)}}
		}
	}
	withParam := func(param string) []byte { return sqlRequest(nil, param) }
	w := map[string]peerWorkload{
		"get": {
			trellis:  get(func(id string) []byte { return app.Request(http.MethodGet, itemPath+id, nil) }),
			baseline: get(withParam),
			sql:      "select row_to_json(t) from items t where uuid = $1",
		},
		"query": {
			trellis: query(func(category string) []byte {
				return queryRequest(app.Target, "items", "category = '"+category+"' order by score desc", "limit=10")
			}),
			baseline: query(withParam),
			sql:      sqlList("select * from items where category = $1 order by score desc limit 10"),
		},
		"page": {
			trellis: page(func(first string) []byte {
				return queryRequest(app.Target, "items", "seq >= "+first+" order by seq", "limit=100")
			}),
			baseline: page(withParam),
			sql:      sqlList("select * from items where seq >= $1 order by seq limit 100"),
		},
		"update": {
			trellis:  priceUpdates(items, func(id string, body []byte) []byte { return app.Request(http.MethodPut, itemPath+id, body) }),
			baseline: priceUpdates(items, func(id string, body []byte) []byte { return sqlRequest(body, id) }),
			sql:      "update items t set price = ($2::json->>'price')::float8, modified = default where uuid = $1 returning row_to_json(t)",
		},
		"create": {
			trellis:  create(func(body []byte) []byte { return app.Request(http.MethodPost, createPath, body) }),
			baseline: create(func(body []byte) []byte { return sqlRequest(body) }),
			sql:      "insert into arrivals as t (" + itemColumns + ") select " + itemColumns + " from json_populate_record(null::arrivals, $1) returning row_to_json(t)",
		},
	}
	w["mixed"] = mixWorkloads(w["get"], w["get"], w["query"], w["update"], w["create"])
	return w, harness.Send(ctx, app, http.MethodPut, "arrivals/_settings", itemSettings, nil)
}

// priceUpdates returns requests that set the price of a random entity.
func priceUpdates(entities []storedEntity, build func(id string, body []byte) []byte) peerRequests {
	return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
		n := rng.IntN(len(entities))
		price := float64(rng.IntN(100_000)) / 100
		return build(entities[n].UUID, fmt.Appendf(nil, `{"price":%.2f}`, price)), expectedValues{"seq": {float64(n)}, "price": {price}}
	}
}

// openDocuments returns a team member's updates of 20 KB documents, with and without text indexes.
func (b *peerBench) openDocuments(ctx context.Context) (map[string]peerWorkload, error) {
	t, err := b.openTracker(ctx)
	if err != nil {
		return nil, err
	}
	var updates []peerRequests
	for _, c := range [][2]string{{"documents", `"search":["text"]`}, {"drafts", `"fields":["team","owner","seq","price"]`}} {
		stored, err := b.load(ctx, t.admin, peerCollection{name: c[0], settings: "{" + teamSettings + "," + c[1] + "}", count: min(100, b.entities/100),
			entity: func(dst []byte, n uint64) []byte {
				text := t.text(rand.New(rand.NewPCG(2, n)), 20_000/len(data.Word(0)+" "))
				return fmt.Appendf(dst, `{"team":%q,"seq":%d,"price":0,"text":%q}`, t.teams[0].UUID, n, text)
			}})
		if err != nil {
			return nil, err
		}
		updates = append(updates, priceUpdates(stored, func(id string, body []byte) []byte {
			return t.user.Request(http.MethodPut, t.user.Path(c[0], id), body)
		}))
	}
	return map[string]peerWorkload{"update-text": {trellis: updates[0], baseline: updates[1], description: "with unindexed text"}}, nil
}
