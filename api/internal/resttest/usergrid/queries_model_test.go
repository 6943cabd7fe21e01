package usergrid_test

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"math/big"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// ticket is an entity of the query model. A nil slice or an empty string is a missing property.
type ticket struct {
	Name  string    `json:"name"`
	Team  string    `json:"team"`
	State string    `json:"state,omitempty"`
	Tags  []string  `json:"tags,omitempty"`
	N     []float64 `json:"n,omitempty"`
	Title string    `json:"title,omitempty"`
}

// words returns the normalized words of the title.
func (k *ticket) words() []string {
	return strings.Fields(strings.NewReplacer("é", "e", "ß", "ss", "-", " ").Replace(strings.ToLower(k.Title)))
}

// predicate is a condition together with its naive evaluation.
type predicate struct {
	text    string
	matches func(*ticket) bool
}

var largeTicketInterval = testscale.Pick(301, 97)

type ticketGenerator struct{ *rand.Rand }

func (g ticketGenerator) pick(list ...string) string { return list[g.IntN(len(list))] }

func (g ticketGenerator) ticket(i int, large bool) ticket {
	k := ticket{Name: fmt.Sprint("t", i), Team: g.pick("red", "blue", "green"), State: g.pick("open", "Open", "done", "a*", "")}
	for range g.IntN(3) {
		k.Tags = append(k.Tags, g.pick("x", "X", "y", "z"))
		k.N = append(k.N, []float64{0, 1, 5, 0.1, 1e17, -1e17, 7}[g.IntN(7)])
	}
	for range g.IntN(4) {
		k.Title += g.pick("Login ", "log ", "bug ", "Café ", "Straße ", "e-mail ", "build ")
	}
	if large && i%largeTicketInterval == 0 { // These values are too large to be indexed.
		k.Title += strings.Repeat("pad ", 80_000)
		k.Tags = append(k.Tags, slices.Repeat([]string{"z"}, 40_000)...)
	}
	return k
}

func (g ticketGenerator) predicate(depth int) predicate {
	state, tag, n := g.pick("open", "done"), g.pick("x", "y"), float64(g.IntN(6))
	isState := func(k *ticket) bool { return strings.EqualFold(k.State, state) }
	hasTag := func(k *ticket) bool {
		return slices.ContainsFunc(k.Tags, func(t string) bool { return strings.EqualFold(t, tag) })
	}
	leaves := []predicate{
		{"state = '" + state + "'", isState},
		{"state != '" + state + "'", func(k *ticket) bool { return !isState(k) }},
		{"state in ('a*', '" + state + "')", func(k *ticket) bool { return isState(k) || k.State == "a*" }},
		{"state in ('o*')", func(*ticket) bool { return false }},
		{"tags not in ('" + tag + "')", func(k *ticket) bool { return !hasTag(k) }},
		{"tags not in ()", func(*ticket) bool { return true }},
		{`"tags" = '` + tag + "'", hasTag},
		{"team = 'red'", func(k *ticket) bool { return k.Team == "red" }},
		{"state is null", func(k *ticket) bool { return k.State == "" }},
		{"n is not null", func(k *ticket) bool { return k.N != nil }},
		{fmt.Sprint("n > ", n), func(k *ticket) bool { return slices.ContainsFunc(k.N, func(v float64) bool { return v > n }) }},
		{"name >= 't2'", func(k *ticket) bool { return k.Name >= "t2" }},
	}
	if depth == 0 || g.IntN(3) == 0 {
		return leaves[g.IntN(len(leaves))]
	}
	a, b := g.predicate(depth-1), g.predicate(depth-1)
	switch g.IntN(4) {
	case 0:
		return predicate{"not (" + a.text + ")", func(k *ticket) bool { return !a.matches(k) }}
	case 1:
		return predicate{"(" + a.text + " or " + b.text + ")", func(k *ticket) bool { return a.matches(k) || b.matches(k) }}
	}
	return predicate{a.text + " and " + b.text, func(k *ticket) bool { return a.matches(k) && b.matches(k) }}
}

// searchRank returns the rank of a ticket in a search of its title, or -1 if it does not match.
func searchRank(k *ticket, wanted []string) int {
	words, last := k.words(), wanted[len(wanted)-1]
	for _, word := range wanted[:len(wanted)-1] {
		if !slices.Contains(words, word) {
			return -1
		}
	}
	switch {
	case slices.Contains(words, last):
		return min(len(words), 16)
	case slices.ContainsFunc(words, func(w string) bool { return strings.HasPrefix(w, last) }):
		return 100 + min(len(words), 16)
	}
	return -1
}

// naiveGroups returns the rows of "select g, count(*), sum(n), max(n)" for matches, which are
// newest first. If counts is set, it omits the sum and the maximum.
func naiveGroups(matches []ticket, values func(*ticket) []string, counts bool) string {
	type group struct {
		row map[string]any
		sum big.Rat
	}
	groups := map[string]*group{}
	for _, k := range matches {
		spellings := map[string]any{}
		for _, value := range slices.Backward(values(&k)) {
			spellings[strings.ToLower(value)] = value
		}
		if len(spellings) == 0 {
			spellings["\xff"] = nil
		}
		for key, spelling := range spellings {
			if groups[key] == nil {
				groups[key] = &group{row: map[string]any{"g": spelling, "count": 0, "sum": 0, "max": nil}}
			}
			g := groups[key]
			g.row["count"] = g.row["count"].(int) + 1
			for _, n := range k.N {
				decimal, _ := new(big.Rat).SetString(fmt.Sprint(n)) // 0.1 counts as exactly a tenth.
				g.row["sum"], _ = g.sum.Add(&g.sum, decimal).Float64()
				if most, ok := g.row["max"].(float64); !ok || n > most {
					g.row["max"] = n
				}
			}
		}
	}
	rows := []map[string]any{}
	for _, key := range slices.Sorted(maps.Keys(groups)) {
		if rows = append(rows, groups[key].row); counts {
			delete(groups[key].row, "sum")
			delete(groups[key].row, "max")
		}
	}
	text, _ := json.Marshal(rows)
	return string(text)
}

// rowsOf returns the rows of an aggregate with sorted keys, and with numbers rounded to float64.
func rowsOf(t *testing.T, resp apitest.Response) string {
	t.Helper()
	var body struct{ Rows []map[string]any }
	if err := json.Unmarshal([]byte(resp.Body), &body); err != nil {
		t.Fatal(err)
	}
	text, _ := json.Marshal(body.Rows)
	return string(text)
}

// TestQueriesMatchNaiveEvaluation compares pages, totals and aggregates of random queries with a
// naive evaluation, for an administrator and for a caller who is subject to a rule.
func TestQueriesMatchNaiveEvaluation(t *testing.T) {
	if testing.Short() {
		t.Skip("compares random queries with a model under several index settings")
	}
	t.Parallel()
	const indexes = `,"search":["title"],"indexes":[["team","state desc"],["team","tags","n"],["state","tags"]]`
	for name, variant := range map[string]struct {
		settings string
		large    bool
	}{"default indexes": {}, "declared indexes": {indexes, false}, "large entities": {indexes, true}} {
		t.Run(name, func(t *testing.T) {
			guest := apitest.NewRest(t)
			admin, g := guest.As(guest.Admin), ticketGenerator{rand.New(rand.NewPCG(5, uint64(len(name))))}
			tickets := make([]ticket, 600)
			for i := range tickets {
				tickets[i] = g.ticket(i, variant.large)
			}
			if variant.large { // The rule hides one large entity and shows another.
				tickets[0].Team, tickets[largeTicketInterval].Team = "red", "green"
			}
			body, _ := json.Marshal(tickets)
			admin.OK("POST", "/tickets", string(body))
			slices.Reverse(tickets)
			// The first queries run while the indexes are being built.
			admin.OK("PUT", "/tickets/_settings", `{"rules":{"read":"team = 'red' or team = 'blue'"}`+variant.settings+`}`)
			rounds := testscale.Pick(40, 400)
			if variant.large {
				rounds = testscale.Pick(12, 400)
			}
			for range rounds {
				condition := g.predicate(g.IntN(3))
				checkTicketQueries(admin, g, tickets, condition)
				checkTicketQueries(guest, g, slices.DeleteFunc(slices.Clone(tickets), func(k ticket) bool { return k.Team == "green" }), condition)
			}
			admin.CheckConsistency()
		})
	}
}

func checkTicketQueries(r *apitest.Rest, g ticketGenerator, readable []ticket, condition predicate) {
	where, wanted := condition.text, []string(nil)
	if g.IntN(3) == 0 {
		wanted = strings.Fields(g.pick("log", "login bu", "cafe", "strasse e", "mail b", "pad"))
		where += " and search('" + strings.ToUpper(strings.Join(wanted, " ")) + "', title)"
	}
	matches := slices.DeleteFunc(slices.Clone(readable), func(k ticket) bool {
		return !condition.matches(&k) || wanted != nil && searchRank(&k, wanted) < 0
	})
	states := func(k *ticket) []string { return strings.Fields(k.State) }
	for ql, want := range map[string]string{
		"select count(*) where " + where:                                             fmt.Sprintf(`[{"count":%d}]`, len(matches)),
		"select state as g, count(*) where " + where + " group by g":                 naiveGroups(matches, states, true),
		"select tags as g, count(*) where " + where + " group by g":                  naiveGroups(matches, func(k *ticket) []string { return k.Tags }, true),
		"select state as g, count(*), sum(n), max(n) where " + where + " group by g": naiveGroups(matches, states, false),
	} {
		if got := rowsOf(r.T, r.Query("/tickets", ql)); got != want {
			r.Fatalf("%s:\ngot  %s\nwant %s", ql, got, want)
		}
	}
	order := g.pick("", "", " order by team desc", " order by name collate 'und'")
	slices.SortStableFunc(matches, func(a, b ticket) int {
		switch {
		case order == " order by team desc":
			return strings.Compare(b.Team, a.Team)
		case order != "":
			return strings.Compare(a.Name, b.Name)
		case wanted != nil:
			return cmp.Compare(searchRank(&a, wanted), searchRank(&b, wanted))
		}
		return 0
	})
	offset := g.IntN(2) * g.IntN(len(matches)+5)
	path := fmt.Sprintf("/tickets?strict=true&total=true&offset=%d&ql=%s", offset, url.QueryEscape("select name where "+where+order+" limit 7"))
	var got, want []string
	for page, cursor := 0, ""; page < 2 && (page == 0 || cursor != ""); page++ {
		resp := r.OK("GET", path+"&cursor="+cursor, "")
		if got, cursor = append(got, strings.Fields(apitest.Names(resp))...), resp.Cursor(); apitest.Number(resp.Fields["total"]) != int64(len(matches)) {
			r.Fatalf("%s: total is %v, want %d", where, resp.Fields["total"], len(matches))
		}
	}
	for _, k := range matches[min(offset, len(matches)):min(offset+14, len(matches))] {
		want = append(want, k.Name)
	}
	if !slices.Equal(got, want) {
		r.Fatalf("%s%s at offset %d:\ngot  %v\nwant %v", where, order, offset, got, want)
	}
}
