package teams

import (
	"bytes"
	"fmt"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
)

const (
	defaultLimit = 200     // default page size; a user has at most this many teams
	maxPageBytes = 4 << 20 // size of the entities after which a page ends early
	maxScanned   = 5000    // number of keys after which a page ends early
)

// A visitor may add the entity for a key to a list. It returns the number of bytes that it read.
type visitor func(key, value []byte) (size int, err error)

// listWriter builds either one page of a response or a complete [LiveList].
type listWriter struct {
	add     func(e *visible.Entity, shape *wire.Shape, role string)
	addJSON func(text []byte)
	scan    func(v *storage.View, lower, upper []byte, visit visitor) error
}

// pageOf returns a writer that adds the requested page to resp.
func (c *call) pageOf(resp *wire.Response) listWriter {
	return listWriter{
		add: func(e *visible.Entity, shape *wire.Shape, role string) {
			resp.Append(e, shape, &wire.Details{Role: role})
		},
		addJSON: func(text []byte) { resp.AppendRaw(text) },
		scan: func(v *storage.View, lower, upper []byte, visit visitor) error {
			return c.writePage(v, resp, lower, upper, visit)
		},
	}
}

// writePage scans one page of the keys in [lower, upper) and sets the response's cursor.
func (c *call) writePage(v *storage.View, resp *wire.Response, lower, upper []byte, visit visitor) error {
	for _, name := range append([]string{"filter"}, wire.QueryAliases...) {
		if c.Req.HasQuery(name) {
			return fault.New(fault.IllegalArgument, "parameter %s is not supported for teams and invitations", name)
		}
	}
	if err := c.RejectUnknownInRead("limit", "cursor"); err != nil {
		return err
	}
	limit := entities.LimitOf(c.Req.Query("limit"), defaultLimit)
	// The binding omits the partition, so that a cursor survives a move.
	binding := fmt.Appendf(nil, "teams in %x", lower[4:])
	prefix := len(lower)
	if text := c.Req.Query("cursor"); text != "" {
		position, err := c.QueryEngine().DecodeCursor(binding, text)
		if err != nil {
			return err
		}
		lower = append(bytes.Clone(lower), position...)
	}
	scanned, total := 0, 0
	return v.While(lower, upper, func(key, value []byte) (bool, error) {
		scanned++
		if resp.Len() == limit || total > maxPageBytes || scanned > maxScanned {
			resp.Cursor(c.QueryEngine().EncodeCursor(binding, key[prefix:]))
			return false, nil
		}
		size, err := visit(key, value)
		total += size
		if err == nil {
			err = c.Req.Compute(size, func() error { return nil }) // Charge the client for reading the entity.
		}
		return true, err
	})
}
