package measure

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/url"
	"strings"

	"github.com/trellisdb/trellis/bench/internal/client"
	"github.com/trellisdb/trellis/bench/internal/data"
	"github.com/trellisdb/trellis/bench/internal/harness"
)

const (
	itemCategories = 100
	itemScores     = 10_000_019 // a prime, so that this many items have different scores
	itemPage       = 100
	itemQueryLimit = 10
	itemLoaders    = 4

	itemJSON     = `{"name":"item-%07d","seq":%d,"category":"cat-%03d","city":"%s","score":%d,"price":%.2f,"active":%t,"note":"%.140s"}`
	itemCSV      = `item-%07d,%d,cat-%03d,%s,%d,%.2f,%t,%.140s`
	itemColumns  = "name, seq, category, city, score, price, active, note"
	itemSettings = `{"indexes":[["category","score desc"]]}`

	sqlNow          = "date_part('epoch', now()) * 1000"
	sqlEntity       = "uuid uuid default gen_random_uuid(), created bigint default " + sqlNow + ", modified bigint default " + sqlNow
	itemDefinitions = sqlEntity + ", name text not null, seq bigint, category text, city text, score bigint, price float8, active boolean, note text"
	itemScript      = `create table items (` + itemDefinitions + `);
		copy items from stdin (format csv);
		alter table items add primary key (uuid), add unique (name);
		create index on items (category, score);
		create index on items (seq);
		create table arrivals (like items including all)`

	// indexedItemScript creates the equivalent of the indexes of Trellis: one for every column, the
	// composite index, and one for the words of all strings. As in Trellis, they precede the load.
	indexedItemScript = `create table indexed_items (` + itemDefinitions + `, primary key (uuid), unique (name));
		create index on indexed_items (created);
		create index on indexed_items (modified);
		create index on indexed_items (seq);
		create index on indexed_items (category);
		create index on indexed_items (city);
		create index on indexed_items (score);
		create index on indexed_items (price);
		create index on indexed_items (active);
		create index on indexed_items (note);
		create index on indexed_items (category, score);
		create index on indexed_items using gin (to_tsvector('simple', name || ' ' || category || ' ' || city || ' ' || note));
		copy indexed_items from stdin (format csv);
		create table indexed_arrivals (like indexed_items including all)`
)

var (
	itemCities = strings.Fields("Lisbon Osaka Nairobi Quito Tromso Perth Austin Split")
	itemWords  = strings.Fields("amber basin cedar delta ember fjord grove harbor inlet jetty knoll ledge marsh north ocean prairie")
)

func itemScore(n int) int { return n % itemScores * 79_193 % itemScores }

func itemCategory(category int) string { return fmt.Sprintf("cat-%03d", category) }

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
	items, err := b.load(ctx, app, peerCollection{name: "items", settings: itemSettings, count: b.entities, connections: itemLoaders,
		tables: []peerTable{{name: "items", script: itemScript}, {name: "indexed_items", script: indexedItemScript, indexesFirst: true}},
		entity: func(dst []byte, n uint64) []byte { return appendItem(dst, itemJSON, int(n)) },
		row:    func(dst []byte, n int) []byte { return appendItem(dst, itemCSV, n) }})
	if err != nil {
		return nil, err
	}
	if err := harness.Send(ctx, app, http.MethodPut, "arrivals/_settings", itemSettings, nil); err != nil {
		return nil, err
	}
	systems := []*itemSystem{trellisItems(app.Target, "items", "arrivals", items, []itemUser{{token: app.Token}})}
	if b.postgres != nil {
		for _, peer := range []struct{ label, items, arrivals string }{
			{"PostgreSQL, 4 indexes", "items", "arrivals"},
			{"PostgreSQL, equal indexing", "indexed_items", "indexed_arrivals"},
		} {
			handler, err := b.startSQLHandler(ctx, peer.label, itemStatements(peer.items, peer.arrivals, itemColumns), "")
			if err != nil {
				return nil, err
			}
			b.Cleanups = append(b.Cleanups, handler.stop)
			systems = append(systems, postgresItems(handler.peerServer, items, []itemUser{{}}))
		}
	}
	return newItemData(b.entities, 1).workloads("", systems)
}

// priceUpdates returns requests that set the price of one of count entities, chosen at random.
func priceUpdates(count int, build func(n int, body []byte) []byte) peerRequests {
	return func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
		n := rng.IntN(count)
		price := float64(rng.IntN(100_000)) / 100
		return build(n, fmt.Appendf(nil, `{"price":%.2f}`, price)), expectedValues{"seq": {float64(n)}, "price": {price}}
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
		updates = append(updates, priceUpdates(len(stored), func(n int, body []byte) []byte {
			return t.user.Request(http.MethodPut, t.user.Path(c[0], stored[n].UUID), body)
		}))
	}
	return map[string]peerWorkload{"update-text": {trellis: updates[0], baseline: updates[1], description: "with unindexed text"}}, nil
}
