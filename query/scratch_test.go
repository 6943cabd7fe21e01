package query

import (
	"strings"
	"testing"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestAggregationChargesAndReleasesScratch(t *testing.T) {
	const size = 100_000
	q, err := ql.Parse("select min(a) as x, min(a) as y, min(a) as z")
	if err != nil {
		t.Fatal(err)
	}
	m := &searchMeter{ctx: t.Context(), limit: size, check: size}
	a := &Aggregation{spec: q.Aggregate, computed: []int{0, 1, 2}, maxGroups: 1, maxWork: size, meter: m}
	a.current = entityValues{aggregation: a, outputs: map[string][]int{"a": a.computed}, paths: []string{"a"}, values: make([]outputValues, 3)}
	a.reset()
	if err := a.add(&entity.Entity{JSON: []byte(`{"a":["` + strings.Repeat("z", size) + `","A"]}`)}, "item", 1); err != nil {
		t.Fatal(err)
	}
	if rows, _ := a.Rows(1); string(rows) != `[{"x":"A","y":"A","z":"A"}]` {
		t.Errorf("rows are %.100s", rows)
	}
	if m.scratch < size || m.scratch >= 3*size {
		t.Errorf("charged %d bytes for a string of %d bytes", m.scratch, size)
	}
	if v := &a.current; cap(v.text) >= size || v.entity.JSON != nil || v.spellings != nil || v.values[0].best.String != "" {
		t.Error("the entity or its values are retained")
	}
}
