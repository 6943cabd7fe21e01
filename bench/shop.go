package main

import (
	"bytes"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

const (
	shopUsers   = 10
	shopWords   = 1000 // number of distinct words in titles
	shopQueries = 200  // number of parameter sets that a read workload cycles through
	shopPage    = 20
	shopBatch   = 500 // number of entities that one request loads
	shopNote    = "Please leave the parcel at the side entrance"
)

// shopStatuses lists the statuses of an order in alphabetical order.
var shopStatuses = []string{"delivered", "open", "paid", "returned", "shipped"}

// shop is the data set of the features command. Users can read all products and their own orders.
// The number of an order and the SKU of a product are their indexes.
type shop struct {
	products, orders []shopItem
	queries          []shopQuery
}

// shopItem is an order or a product. A product has only a title and a price.
type shopItem struct {
	title                 string
	price                 float64
	user, status, product int
}

// shopQuery holds the parameters of a read request.
type shopQuery struct {
	user, status int
	word         string
}

func newShop(seed uint64, orders int) *shop {
	r := rand.New(rand.NewPCG(seed, 0))
	// All words and titles have the same length, so a ranked search returns the same result as a
	// substring search with the newest match first.
	word := func() string { return fmt.Sprintf("term%03d", r.IntN(shopWords)) }
	products := orders / 10
	items := make([]shopItem, products+orders)
	for i := range items {
		items[i] = shopItem{word() + " " + word() + " " + word(), float64(1+r.IntN(50_000)) / 100, r.IntN(shopUsers), r.IntN(len(shopStatuses)), r.IntN(products)}
	}
	s := &shop{products: items[:products], orders: items[products:]}
	for i := range shopQueries {
		s.queries = append(s.queries, shopQuery{i % shopUsers, r.IntN(len(shopStatuses)), word()})
	}
	return s
}

// load stores the shop by calling create, which returns the IDs of the new entities. The batches
// are sequential, so that entities with greater numbers are newer.
func (s *shop) load(userIDs []string, create func(collection string, bodies []string) ([]string, error)) error {
	var products, productIDs, orders []string
	for i, p := range s.products {
		products = append(products, fmt.Sprintf(`{"sku":%d,"title":%q,"price":%v,"note":%q}`, i, p.title, p.price, shopNote))
	}
	for batch := range slices.Chunk(products, shopBatch) {
		ids, err := create("products", batch)
		if err != nil {
			return err
		}
		productIDs = append(productIDs, ids...)
	}
	if len(productIDs) != len(products) {
		return fmt.Errorf("created %d products, want %d", len(productIDs), len(products))
	}
	for i, o := range s.orders {
		orders = append(orders, fmt.Sprintf(`{"number":%d,"owner":%q,"product":%q,"status":%q,"title":%q,"price":%v,"note":%q}`,
			i, userIDs[o.user], productIDs[o.product], shopStatuses[o.status], o.title, o.price, shopNote))
	}
	for batch := range slices.Chunk(orders, shopBatch) {
		if _, err := create("orders", batch); err != nil {
			return err
		}
	}
	return nil
}

// expected returns the correct result of a read workload.
func (s *shop) expected(workload string, q shopQuery, totalKey string) expectedValues {
	switch workload {
	case "count", "sum":
		counts, sums := make([]float64, len(shopStatuses)), make([]float64, len(shopStatuses))
		for _, o := range s.orders {
			if o.user == q.user {
				counts[o.status]++
				sums[o.status] += o.price
			}
		}
		if workload == "count" {
			sums = counts
		}
		return expectedValues{"result": slices.DeleteFunc(sums, func(v float64) bool { return v == 0 })}
	case "sum-shared":
		sum := 0.0
		for _, p := range s.products {
			sum += p.price
		}
		return expectedValues{"result": {sum}}
	case "search":
		page, _ := newestItems(s.orders, func(o shopItem) bool { return o.user == q.user && strings.Contains(o.title, q.word) })
		return expectedValues{"number": page}
	case "search-shared":
		page, _ := newestItems(s.products, func(p shopItem) bool { return strings.Contains(p.title, q.word) })
		return expectedValues{"sku": page}
	}
	page, total := newestItems(s.orders, func(o shopItem) bool { return o.user == q.user && o.status == q.status })
	want := expectedValues{"number": page}
	switch workload {
	case "total":
		want[totalKey] = []float64{float64(total)}
	case "expand":
		for _, number := range page {
			want["sku"] = append(want["sku"], float64(s.orders[int(number)].product))
		}
	}
	return want
}

// newestItems returns the indexes of the first page of matching items, and the number of matches.
func newestItems(items []shopItem, matches func(shopItem) bool) (page []float64, total int) {
	for i, item := range slices.Backward(items) {
		if matches(item) {
			if total++; total <= shopPage {
				page = append(page, float64(i))
			}
		}
	}
	return page, total
}

// expectedValues maps a JSON member name to the numbers that a response must have under that name,
// in document order.
type expectedValues map[string][]float64

// check verifies a response. It tolerates rounding errors of less than half a cent.
func (e expectedValues) check(resp []byte) error {
	for name, want := range e {
		if got := jsonNumbers(resp, name); !slices.EqualFunc(got, want, func(a, b float64) bool { return math.Abs(a-b) < 0.005 }) {
			return fmt.Errorf("response has %s %v, want %v: %.200s", name, got, want, resp)
		}
	}
	return nil
}

// jsonNumbers returns the numeric values of all members with the given name in compact JSON. It
// does not decode the document, because the client shares its CPUs with the server.
func jsonNumbers(document []byte, name string) (numbers []float64) {
	for key := []byte(`"` + name + `":`); ; {
		_, document, _ = bytes.Cut(document, key)
		end := bytes.IndexAny(document, ",}")
		if end < 0 {
			return numbers
		}
		if n, err := strconv.ParseFloat(string(document[:end]), 64); err == nil {
			numbers = append(numbers, n)
		}
	}
}

// functionArguments returns the request body for the function workload.
func (q shopQuery) functionArguments() []byte {
	return fmt.Appendf(nil, `{"status":%q,"limit":%d}`, shopStatuses[q.status], shopPage)
}
