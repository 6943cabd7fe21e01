package extensions_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestIndexedSumsIncludeRepeatedNumbers(t *testing.T) {
	t.Parallel()
	const (
		settings = `{"rules":{"read":"team = 'red'"},"indexes":[["team","line.n desc"]]}`
		sales    = `[{"name":"a","team":"red","line":{"n":[5,5.0]}},{"name":"b","team":"red","line":{"n":7}},
			{"name":"c","team":"red","line":[{"n":2},{"n":2}]},{"name":"d","team":"blue","line":{"n":[6,6]}}]`
	)
	for name, indexFirst := range map[string]bool{"empty collection": true, "existing entities": false} {
		t.Run(name, func(t *testing.T) {
			guest := apitest.NewRest(t)
			admin := guest.As(guest.Admin)
			check := func(red, blue, all string) {
				t.Helper()
				for _, tc := range []struct{ got, want string }{
					{rawRows(admin, "/sales", "select count(*), sum(line.n)"), `[{"count":4,"sum":` + all + `}]`},
					{rawRows(guest, "/sales", "select count(*), sum(line.n)"), `[{"count":3,"sum":` + red + `}]`},
					{rawRows(guest, "/sales", "select team, sum(line.n) group by team"), `[{"team":"red","sum":` + red + `}]`},
					{rawRows(admin, "/sales", "select team, sum(line.n) group by team"), `[{"team":"blue","sum":` + blue + `},{"team":"red","sum":` + red + `}]`},
					{apitest.Names(runQuery(admin, "/sales", "order by line.n")), "c a d b"},
					{apitest.Names(runQuery(admin, "/sales", "team = 'red' order by line.n desc")), "b a c"},
					{apitest.Names(runQuery(guest, "/sales", "order by line.n desc")), "b a c"},
				} {
					if tc.got != tc.want {
						t.Errorf("got %s, want %s", tc.got, tc.want)
					}
				}
				admin.CheckConsistency()
			}
			if indexFirst {
				admin.OK("PUT", "/sales/_settings", settings)
				admin.OK("POST", "/sales", sales)
			} else {
				admin.OK("POST", "/sales", sales)
				admin.OK("PUT", "/sales/_settings", settings)
				check("21", "12", "33") // The reindex may still be running.
				admin.Await("/sales/_reindex", "COMPLETE")
			}
			check("21", "12", "33")

			// These updates change only the marks of the index entries, and not their keys.
			admin.OK("PUT", "/sales/a", `{"line":{"n":5}}`)
			admin.OK("PUT", "/sales/c", `{"line":{"n":2}}`)
			check("14", "12", "26")
			plan := admin.OK("GET", "/sales?explain=true&ql=select+sum(line.n)+where+team='red'", "").Fields["plan"]
			if got := at(plan, "examined"); got != "4" { // three entries and the end of the range
				t.Errorf("sum examined %s keys, want 4 from the composite index", got)
			}
			admin.OK("PUT", "/sales/d", `{"line":{"n":6}}`)
			check("14", "6", "20")
			admin.OK("PUT", "/sales/b", `{"line":{"n":[7,7,7]}}`)
			check("28", "6", "34")
		})
	}
}

func TestSumCanExceedTheRangeOfAFloat(t *testing.T) {
	r := apitest.NewSharedRest(t)
	r.OK("POST", "/sales", `[{"k":1,"n":[1e308,1.5e308]},{"k":2,"n":[1e308,1e308]},{"k":3,"n":1e308},
		{"k":4,"n":[-1e308,-1.5e308]},{"k":5,"n":[-1e308,-1e308]}]`)
	const want = `[{"k":4,"sum":-2.5e+308},{"k":5,"sum":-2e+308},{"k":3,"sum":1e+308},{"k":2,"sum":2e+308},{"k":1,"sum":2.5e+308}]`
	if got := rawRows(r, "/sales", "select k, sum(n) group by k order by sum"); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
