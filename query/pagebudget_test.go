package query

import (
	"context"
	"testing"

	"github.com/trellisdb/trellis/internal/fault"
)

type fixedPageBudget struct{ left int }

func (b *fixedPageBudget) KeepPage(bytes int) { b.left -= bytes }

func (b *fixedPageBudget) ReservePage(bytes int) error {
	if bytes > b.left {
		return fault.New(fault.Overloaded, "no memory")
	}
	return nil
}

func TestPagesAddUp(t *testing.T) {
	const body = `{"a":1}`
	k := collectionOf(t, body, body)
	for _, tc := range []struct {
		transient, omit bool
		rows, wantPages int
	}{{false, false, 5, 2}, {true, false, 2, 4}, {true, false, 1, 0}, {false, true, 0, 4}} {
		budget := &fixedPageBudget{tc.rows * len(body)}
		k.w.engine.cfg.Pages = func(context.Context) PageBudget { return budget }
		req, err := k.request("select *", 10)
		if err != nil {
			t.Fatal(err)
		}
		req.Transient, req.OmitJSON = tc.transient, tc.omit
		for i := range 4 {
			page, err := k.w.page(req)
			if i >= tc.wantPages {
				if !fault.Is(err, fault.Overloaded) {
					t.Errorf("%+v: page %d returned %v, want Overloaded", tc, i, err)
				}
			} else if err != nil || len(page.Rows) != 2 || (page.Rows[0].Entity.JSON == nil) != tc.omit {
				t.Errorf("%+v: page %d is %+v, %v", tc, i, page, err)
			}
		}
	}
}
