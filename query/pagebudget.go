package query

import (
	"cmp"
	"context"
	"slices"

	"github.com/trellisdb/trellis/storage"
)

// A PageBudget accounts for the pages that one request holds after their queries have returned.
type PageBudget interface {
	// ReservePage reserves memory for the kept pages and one more page of the given size. It must
	// not block.
	ReservePage(bytes int) error
	// KeepPage adds a reserved page to those that are charged until the request ends.
	KeepPage(bytes int)
}

// runCharged runs a query and charges its rows to budget as they are loaded. It fails if memory is
// low, because the caller would silently miss entities if the page ended early.
func (e *Engine) runCharged(ctx context.Context, v *storage.View, req Request, budget PageBudget) (*Page, error) {
	var denied error
	req.HasCapacity = func(_, bytes int) bool {
		denied = cmp.Or(denied, budget.ReservePage(bytes))
		return denied == nil
	}
	page, err := e.run(ctx, v, &req)
	if err = cmp.Or(err, denied); err != nil {
		return nil, err
	}
	if !req.Transient {
		size := 0
		for i := range page.Rows {
			size += len(page.Rows[i].Entity.JSON)
		}
		budget.KeepPage(size)
	}
	return page, nil
}

// dropJSON removes all references to the JSON of entities, including those in the search and in the
// spare capacity of the rows.
func (p *Page) dropJSON() {
	p.Rows, p.search = slices.Clone(p.Rows), nil
	for i := range p.Rows {
		p.Rows[i].Entity.JSON = nil
	}
}
