package workload

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/trellisdb/trellis/bench/internal/client"
)

// fillBatchSize is the number of entities created per request.
const fillBatchSize = 500

// Entities generates the entities of a collection. Its Append function appends the JSON encoding of
// the nth entity to dst.
type Entities struct {
	Collection string
	Append     func(dst []byte, n uint64) []byte
}

// AppendBatch appends a JSON array of the entities with numbers in the range [first, last) to dst.
func (e Entities) AppendBatch(dst []byte, first, last uint64) []byte {
	dst = append(dst, '[')
	for n := first; n < last; n++ {
		if n > first {
			dst = append(dst, ',')
		}
		dst = e.Append(dst, n)
	}
	return append(dst, ']')
}

// Fill stores the first n entities, skipping any whose name already exists. If progress is not nil,
// it is called from multiple goroutines with the number of entities stored so far.
func (e Entities) Fill(ctx context.Context, a client.Application, n int, progress func(stored int)) error {
	runID := time.Now().UnixNano() // The timestamp makes the idempotency keys unique to this call.
	var stored atomic.Int64
	err := a.Each(ctx, (n+fillBatchSize-1)/fillBatchSize, func(ctx context.Context, c *client.Caller, i int) error {
		first := i * fillBatchSize
		last := min(n, (i+1)*fillBatchSize)
		body := e.AppendBatch(nil, uint64(first), uint64(last))
		key := fmt.Sprintf("fill-%d-%d", runID, i)
		var page client.Page
		if err := c.Call(ctx, http.MethodPost, a.Path(e.Collection), body, key, &page); err != nil {
			return err
		}
		if progress != nil {
			progress(int(stored.Add(int64(last - first))))
		}
		return checkStored(page, last-first)
	})
	if err != nil {
		return fmt.Errorf("populate collection %s: %w", e.Collection, err)
	}
	return nil
}

// checkStored returns an error unless every entity in a batch was either stored or rejected as a
// duplicate.
func checkStored(page client.Page, want int) error {
	for _, e := range page.Errors {
		if e.Error != "duplicate_unique_property_exists" {
			return fmt.Errorf("store batch element %d: %s", e.Index, e.Error)
		}
	}
	if len(page.Entities)+len(page.Errors) != want {
		return fmt.Errorf("batch response has %d results, want %d", len(page.Entities)+len(page.Errors), want)
	}
	return nil
}
