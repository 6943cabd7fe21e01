package query

import (
	"testing"

	"github.com/trellisdb/trellis/storage"
)

// pageBudget records the charges of pages. A query must not use the other methods of its view's
// budget, because it would then pay for hidden entities.
type pageBudget struct {
	storage.ReadBudget
	kept, transient int
}

func (b *pageBudget) Keep(size int) error             { b.kept += size; return nil }
func (b *pageBudget) Charge(_ []byte, size int) error { b.transient += size; return nil }
func (b *pageBudget) Close() error                    { return nil }

func TestPagesAreChargedToTheView(t *testing.T) {
	body := `{"a":` + padding(100<<10) + `}`
	k := collectionOf(t, body, body)
	for name, tc := range map[string]struct {
		req             Request
		kept, transient int
	}{
		"default":     {kept: 2},
		"Transient":   {req: Request{Transient: true}, transient: 2},
		"OmitJSON":    {req: Request{OmitJSON: true}},
		"HasCapacity": {req: Request{HasCapacity: func(int, int) bool { return false }}, transient: 1},
	} {
		v, budget := k.w.state.View(testPartition), new(pageBudget)
		v.SetBudget(budget)
		tc.req.App, tc.req.From, tc.req.Limit = testApp, k.source(), 10
		_, err := k.w.engine.Run(t.Context(), v, &tc.req)
		if err != nil || budget.kept != tc.kept*len(body) || budget.transient != tc.transient*len(body) {
			t.Errorf("%s: charged %+v, error %v", name, budget, err)
		}
		v.Close()
	}
}
