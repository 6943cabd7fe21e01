package entities

import (
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
)

// Normalize calls [document.Normalize] for the call's collection, within the request's CPU budget.
// For a strict request or a function, it calls [document.NormalizeStrict].
func (c *Call) Normalize(text []byte, p document.Purpose, now int64) (doc *document.Document, err error) {
	normalize := document.Normalize
	if c.strict {
		normalize = document.NormalizeStrict
	}
	err = c.Req.Compute(len(text), func() (err error) {
		doc, err = normalize(c.Type, text, p, now)
		return err
	})
	return doc, err
}

// MaxSettingsBody is the maximum size, in bytes, of a request body that contains settings or
// permissions rather than entities. It is large enough for a JSON Schema or for the maximum number
// of permissions of a role.
const MaxSettingsBody = 2 << 20

// skippedBytes is the approximate size of the error report for one element of an array.
const skippedBytes = 128

// maxGrowth limits the bytes that one bulk write adds to its entities, because the log, the state
// machine, the outcomes and the response each hold a copy of them.
const maxGrowth = 16 << 20

// wholeEntities is a query that selects all properties of each entity.
var wholeEntities = &ql.Query{}

// selectWithinBudget selects the entities for a bulk write and waits for the response's memory. If
// they would exceed the request's budget, the page ends early with a cursor, so that the write
// never modifies an entity that it cannot return. The path argument is the prefix of each entity's
// path in the response.
func selectWithinBudget(c *Call, v *storage.View, queryReq *query.Request, path string, run func() (*query.Page, error)) (*query.Page, error) {
	growth := growth(c)
	maxSize := c.Req.MaxPageBytes()
	queryReq.HasCapacity = func(_, bytes int) bool { return bytes <= maxSize && c.Req.ReserveResponse(bytes) == nil }
	page, err := run()
	if err != nil {
		return nil, err
	}
	s := c.NewPageWriter(v, &query.Request{Query: wholeEntities}, nil, func(*schema.Type) string { return path })
	size := 0
	for i := range page.Rows {
		if i*growth > maxGrowth {
			return page, truncate(c, page, i, fault.New(fault.QueryTooCostly, "update would add more than %d bytes; select fewer entities", maxGrowth))
		}
		row := &page.Rows[i]
		shape, err := s.shape(row.Collection)
		if err != nil {
			return nil, err
		}
		var d wire.Details
		if _, err := s.verbs(&d, row.Collection, &row.Entity); err != nil {
			return nil, err
		}
		size += shape.Size(&row.Entity, &d) + growth
		if i > 0 && size > maxSize {
			return page, truncate(c, page, i, fault.New(fault.QueryTooCostly, "response would exceed %d bytes; select fewer entities", maxSize))
		}
		if err := c.Req.ReserveResponse(size); err != nil {
			return page, truncate(c, page, i, err)
		}
	}
	return page, nil
}

// growth returns the maximum number of bytes that a bulk write can add to each entity.
func growth(c *Call) int {
	if c.Req.Method() == "DELETE" {
		return 0
	}
	body, _ := c.Req.Body() // The handler reports any error when it parses the body.
	return len(body)
}

// truncate shortens a page to n rows because there is not enough memory for the rest. The cause
// argument is the error from the failed memory reservation. If the client would have no way to
// request the remaining rows, truncate returns that error instead of shortening the page.
func truncate(c *Call, page *query.Page, n int, cause error) error {
	if n == 0 {
		return cause
	}
	return c.Req.Compute(len(page.Rows[n-1].Entity.JSON), func() error {
		truncated, err := page.Truncate(n)
		if err != nil {
			return err
		}
		if !truncated {
			return cause
		}
		return nil
	})
}
