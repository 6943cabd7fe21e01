package query

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestPropertyOmittedFromManyEntities covers a property that is left unindexed in many entities. A
// query that filters only on that property must fail with an error that names the property. The
// query must succeed if it also has another condition.
func TestPropertyOmittedFromManyEntities(t *testing.T) {
	w := newFixture(t).withSmallLimits(true)
	k := w.addCollection("things", "thing")
	w.engine.cfg.MaxKeys, w.engine.tune.maxUnindexed = 150, 25
	w.commit(func(b *storage.Batch) {
		for i := range 200 {
			kind := "other"
			if i%20 == 0 {
				kind = "avatar"
			}
			k.add(b, entity.ID{1, byte(i)}, 1, 1, fmt.Sprintf(`{"kind":%q,"data":"x y%d %s"}`, kind, i%40, strings.Repeat("long ", 100)))
		}
	})
	for viewer, want := range map[Viewer]string{
		Unrestricted: `more than 150 keys: "data" is not indexed in 25 entities or more`, {}: `too many keys: "data" is not indexed in some entities`,
	} {
		_, err := w.page(&Request{From: k.source(), For: viewer, Limit: 10, Query: mustParse(t, "data contains 'nothing'")})
		if !fault.Is(err, fault.QueryTooCostly) || !strings.Contains(err.Error(), want) {
			t.Errorf("for %v: %v", viewer, err)
		}
	}
	for text, want := range map[string]int{"kind = 'avatar' and data contains 'x'": 10, "kind = 'avatar' and data contains 'y20'": 5, "kind = 'avatar' and data contains 'y7'": 0} {
		page, err := w.page(&Request{From: k.source(), Limit: 100, Query: mustParse(t, text)})
		if err != nil || len(page.Rows) != want {
			t.Errorf("%s: %d rows, want %d: %v", text, len(page.Rows), want, err)
		}
	}
}
