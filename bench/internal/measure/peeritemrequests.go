package measure

import (
	"bytes"
	"cmp"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

var itemWorkloads = []string{"get", "query", "page", "update", "create", "mixed"}

// itemUser is a caller of the item workloads. The ID is empty if the items have no owner property.
type itemUser struct{ id, token string }

// itemSystem builds the requests of the item workloads for one system. An empty token is a guest's.
type itemSystem struct {
	peerServer
	users []itemUser // one for each owner in [itemData]

	get    func(token string, n int) []byte
	query  func(token, category string) []byte  // lists the items with the highest scores
	page   func(token string, first int) []byte // lists items in order, starting at number first
	update func(token string, n int, body []byte) []byte
	create func(token string, body []byte) []byte
}

func (s *itemSystem) request(method, path, token string, body []byte) []byte {
	return client.AppendRequest(nil, method, path, s.addr, token, body)
}

// trellisItems returns Trellis. New items go to the collection arrivals.
func trellisItems(app client.Target, items, arrivals string, stored []storedEntity, users []itemUser) *itemSystem {
	s := &itemSystem{peerServer: peerServer{label: "Trellis", addr: app.Addr}, users: users}
	itemPath, createPath := app.Path(items)+"/", app.Path(arrivals)
	list := func(token, ql string, limit int) []byte {
		caller := app
		caller.Token = token
		return queryRequest(caller, items, ql, "limit="+strconv.Itoa(limit))
	}
	s.get = func(token string, n int) []byte {
		return s.request(http.MethodGet, itemPath+stored[n].UUID, token, nil)
	}
	s.query = func(token, category string) []byte {
		return list(token, "category = '"+category+"' order by score desc", itemQueryLimit)
	}
	s.page = func(token string, first int) []byte {
		return list(token, "seq >= "+strconv.Itoa(first)+" order by seq", itemPage)
	}
	s.update = func(token string, n int, body []byte) []byte {
		return s.request(http.MethodPut, itemPath+stored[n].UUID, token, body)
	}
	s.create = func(token string, body []byte) []byte { return s.request(http.MethodPost, createPath, token, body) }
	return s
}

// itemStatements returns the statements for [postgresItems]. A create stores the given columns in
// the table arrivals.
func itemStatements(items, arrivals, columns string) string {
	return strings.Join([]string{
		"select row_to_json(t) from " + items + " t where uuid = $1",
		sqlList(fmt.Sprint("select * from ", items, " where category = $1 order by score desc limit ", itemQueryLimit)),
		sqlList(fmt.Sprint("select * from ", items, " where seq >= $1 order by seq limit ", itemPage)),
		"update " + items + " t set price = ($2::json->>'price')::float8, modified = default where uuid = $1 returning row_to_json(t)",
		fmt.Sprintf("insert into %[1]s as t (%[2]s) select %[2]s from json_populate_record(null::%[1]s, $1) returning row_to_json(t)", arrivals, columns),
	}, ";")
}

// postgresItems returns PostgreSQL behind a handler that runs [itemStatements].
func postgresItems(handler peerServer, stored []storedEntity, users []itemUser) *itemSystem {
	s := &itemSystem{peerServer: handler, users: users}
	s.get = func(token string, n int) []byte {
		return s.request(http.MethodGet, "/"+stored[n].UUID+"?0", token, nil)
	}
	s.query = func(token, category string) []byte { return s.request(http.MethodGet, "/"+category+"?1", token, nil) }
	s.page = func(token string, first int) []byte {
		return s.request(http.MethodGet, "/"+strconv.Itoa(first)+"?2", token, nil)
	}
	s.update = func(token string, n int, body []byte) []byte {
		return s.request(http.MethodPost, "/"+stored[n].UUID+"?3", token, body)
	}
	s.create = func(token string, body []byte) []byte { return s.request(http.MethodPost, "/?4", token, body) }
	return s
}

// itemData holds the expected results of the item workloads, which are the same for all systems.
// It is safe for concurrent use.
type itemData struct {
	count  int
	owned  [][]float64                 // numbers of each owner's items, in ascending order
	best   [][itemCategories][]float64 // numbers of the query's results, by owner and category
	serial atomic.Int64                // number of the last created item
}

// newItemData divides count items among the owners. Each owner must get more than one page.
func newItemData(count, owners int) *itemData {
	d := &itemData{count: count, owned: make([][]float64, owners), best: make([][itemCategories][]float64, owners)}
	d.serial.Store(time.Now().UnixMicro()) // Names must differ from those of earlier runs.
	for n := range count {
		owner, category := d.owner(n), n%itemCategories
		d.owned[owner] = append(d.owned[owner], float64(n))
		d.best[owner][category] = append(d.best[owner][category], float64(n))
	}
	for owner := range d.best {
		for category, items := range d.best[owner] {
			slices.SortFunc(items, func(a, b float64) int { return cmp.Compare(itemScore(int(b)), itemScore(int(a))) })
			d.best[owner][category] = items[:min(itemQueryLimit, len(items))]
		}
	}
	return d
}

// owner returns the owner of item n. The owners alternate in blocks with one item of each category.
func (d *itemData) owner(n int) int { return n / itemCategories % len(d.owned) }

// newItem returns the body of a request that creates an item, and the expected response.
func (d *itemData) newItem(owner itemUser) ([]byte, expectedValues) {
	n := int(d.serial.Add(1))
	body := appendItem(nil, itemJSON, n)
	if owner.id != "" {
		body = addProperty(body, "owner", owner.id)
	}
	return body, expectedValues{"seq": {float64(n)}}
}

// addProperty adds a string property to the JSON object at the end of dst, which must not be empty.
func addProperty(dst []byte, name, value string) []byte {
	return fmt.Appendf(dst[:len(dst)-1], ",%q:%q}", name, value)
}

// requests returns a system's requests for each of [itemWorkloads].
func (d *itemData) requests(s *itemSystem) map[string]peerRequests {
	get := func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
		n := rng.IntN(d.count)
		return s.get(s.users[d.owner(n)].token, n), expectedValues{"seq": {float64(n)}}
	}
	query := func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
		owner, category := rng.IntN(len(s.users)), rng.IntN(itemCategories)
		return s.query(s.users[owner].token, itemCategory(category)), expectedValues{"seq": d.best[owner][category]}
	}
	page := func(rng *rand.Rand, previous []byte) ([]byte, expectedValues) {
		owner, items := d.nextPage(rng, previous)
		return s.page(s.users[owner].token, int(items[0])), expectedValues{"seq": items}
	}
	update := priceUpdates(d.count, func(n int, body []byte) []byte { return s.update(s.users[d.owner(n)].token, n, body) })
	create := func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) {
		owner := s.users[rng.IntN(len(s.users))]
		body, want := d.newItem(owner)
		return s.create(owner.token, body), want
	}
	mix := []peerRequests{get, get, query, update, create}
	mixed := func(rng *rand.Rand, _ []byte) ([]byte, expectedValues) { return mix[rng.IntN(len(mix))](rng, nil) }
	return map[string]peerRequests{"get": get, "query": query, "page": page, "update": update, "create": create, "mixed": mixed}
}

// nextPage returns the page that follows the previous response. If there is no such full page, it
// starts at a random item of a random owner.
func (d *itemData) nextPage(rng *rand.Rand, previous []byte) (owner int, items []float64) {
	last := jsonNumbers(previous[max(0, bytes.LastIndex(previous, []byte(`"seq":`))):], "seq")
	if len(last) == 1 {
		owner = d.owner(max(0, int(last[0])))
		next, _ := slices.BinarySearch(d.owned[owner], last[0]+1)
		if next+itemPage <= len(d.owned[owner]) {
			return owner, d.owned[owner][next : next+itemPage]
		}
	}
	owner = rng.IntN(len(d.owned))
	first := rng.IntN(len(d.owned[owner]) - itemPage)
	return owner, d.owned[owner][first : first+itemPage]
}

// workloads verifies the systems, of which the first must be Trellis, and returns their workloads.
// Each name starts with prefix.
func (d *itemData) workloads(prefix string, systems []*itemSystem) (map[string]peerWorkload, error) {
	for _, s := range systems {
		if err := d.verify(s); err != nil {
			return nil, fmt.Errorf("verify %s: %w", s.label, err)
		}
	}
	workloads := map[string]peerWorkload{}
	for name, requests := range d.requests(systems[0]) {
		w := peerWorkload{trellis: requests}
		for _, s := range systems[1:] {
			w.peers = append(w.peers, peerSide{peerServer: s.peerServer, requests: d.requests(s)[name]})
		}
		workloads[prefix+name] = w
	}
	return workloads, nil
}
