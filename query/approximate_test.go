package query

import (
	"context"
	"encoding/base64"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// embedding returns a vector near a center. Like those of some models, its elements are positive.
func (m generator) embedding(center []float64) string {
	data := make([]byte, len(center))
	for i := range data {
		data[i] = byte(min(127, math.Abs(40+10*center[i]+10*m.NormFloat64())))
	}
	return base64.RawURLEncoding.EncodeToString(data)
}

// embeddedNotes returns 2,000 entities. searchOwner owns every second one. hidden returns the
// vectors of the others, and of a few that have other dimensions.
func embeddedNotes(t *testing.T, centers [][]float64, hidden func() string) *testCollection {
	m := newGenerator(1230)
	k := newFixture(t).withSegmentBytes(64 << 20).notesWithRule("owner = ${user}")
	k.settings.Plan.Constraints = []entity.Constraint{{Number: 1, Kind: entity.VectorConstraint, Properties: []string{"v"}}}
	k.w.commit(func(b *storage.Batch) {
		k.putSettings(b)
		for i := range 2000 {
			vector := m.embedding(pick(m, centers...)[bit(i%100 == 0):])
			if i%2 == 1 {
				vector = hidden()
			}
			k.add(b, entity.NewID(), 1, 1, fmt.Sprintf(`{"owner":%q,"n":%d,"v":%q}`, entity.ID{byte(1 + i%2)}, i%5, vector))
		}
	})
	return k
}

func TestApproximateSearch(t *testing.T) {
	m := newGenerator(1231)
	centers := make([][]float64, 20)
	for i := range 20 * 200 {
		centers[i%20] = append(centers[i%20], m.NormFloat64())
	}
	k := embeddedNotes(t, centers, func() string { return m.embedding(centers[0]) })
	other := embeddedNotes(t, centers, func() string { return "AQI" })
	columns := k.w.columnEngine(1 << 40)
	search := func(e *Engine, k *testCollection, text string) (seqs []entity.Seq, cursor string) {
		v := k.w.state.View(testPartition)
		defer v.Close()
		page, err := e.Run(context.Background(), v, &Request{App: testApp, From: k.source(), For: searchOwner, Query: mustParse(t, text), Limit: 10})
		if err != nil {
			t.Fatal(err)
		}
		for i := range page.Rows {
			seqs = append(seqs, page.Rows[i].Entity.Seq)
		}
		return seqs, page.Cursor
	}
	found := 0
	for i := range 10 {
		filter := []string{"", "n > 0 and "}[i%2]
		text := fmt.Sprintf("%sv near '%s'", filter, m.embedding(centers[i/2]))
		exact, _ := search(k.w.engine, k, text)
		want, cursor := search(k.w.engine, k, text+" approximately")
		if len(want) != 10 || cursor != "" {
			t.Fatalf("got %d entities and the cursor %q", len(want), cursor)
		}
		withColumns, _ := search(columns, k, text+" approximately")
		withoutHidden, _ := search(other.w.engine, other, text+" approximately")
		if !slices.Equal(withColumns, want) || !slices.Equal(withoutHidden, want) {
			t.Errorf("got %v with columns, and %v with other hidden vectors, want %v", withColumns, withoutHidden, want)
		}
		for _, seq := range exact {
			found += bit(slices.Contains(want, seq))
		}
	}
	if found < 95 || columnWins(columns) != 10 {
		t.Errorf("found %d of the 100 nearest entities, and %d of 10 results came from columns", found, columnWins(columns))
	}

	v := k.w.state.View(testPartition)
	defer v.Close()
	_, err := NewScope(v, testApp, k.source(), mustParse(t, "v near 'AQI' approximately"), searchOwner)
	if !fault.Is(err, fault.IllegalArgument) {
		t.Errorf("a live query got %v", err)
	}
}
