package entities

import (
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/storage"
)

// MaxNames is the maximum number of property or counter names listed in one response.
const MaxNames = 20_000

// maxNamesBytes is the total length of property names after which a page ends.
const maxNamesBytes = 1 << 20

// NamesAfter decodes the request's cursor for a paginated list of names, and returns the last name
// of the previous page. It returns an empty string for the first page, and an IllegalArgument error
// if the cursor was not created by [Call.NamesCursor].
func (c *Call) NamesAfter() (string, error) {
	text := c.Req.Query("cursor")
	if text == "" {
		return "", nil
	}
	position, err := c.handlers.parts.Engine.DecodeCursor(namesBinding(c), text)
	return string(position), err
}

// NamesCursor returns the cursor for the page of names that follows the given name.
func (c *Call) NamesCursor(last string) string {
	return c.handlers.parts.Engine.EncodeCursor(namesBinding(c), []byte(last))
}

func namesBinding(c *Call) []byte { return fmt.Appendf(nil, "names %q", c.Segments()) }

// WriteIndexNames adds the sorted names of the indexed properties of the given collections to a
// response, together with the number of partially indexed entities. It returns an Unauthorized
// error if a read rule restricts the caller in any of the collections.
func (c *Call) WriteIndexNames(resp *wire.Response, v *storage.View, collections []string) error {
	after, err := c.NamesAfter()
	if err != nil {
		return err
	}
	names, last := []string{}, ""
	leftOut := uint64(0)
	for _, collection := range collections {
		col, ok, err := storage.ReadCollection(v, c.Req.App.Number, collection)
		if err != nil {
			return err
		}
		if !ok {
			continue
		}
		if restricted, err := c.Viewer().RestrictedIn(v, c.Req.App.Number, col.ID); err != nil {
			return err
		} else if restricted { // Property names could reveal information about entities that are hidden from the caller.
			return c.RequireAdmin()
		}
		if col.Count == 0 { // Check this after the rule, because the count includes hidden entities.
			continue
		}
		own, next, err := storage.IndexedProperties(v, c.Req.App.Number, col.ID, after, MaxNames)
		if err != nil {
			return err
		}
		mask, err := c.Viewer().MaskIn(v, c.Req.App.Number, col.ID)
		if err != nil {
			return err
		}
		own = slices.DeleteFunc(own, mask.Hides)
		if mask != nil && next != "" { // The cursor would contain a name that may be hidden.
			return c.RequireAdmin()
		}
		if next != "" && (last == "" || next < last) {
			last = next
		}
		names, last = pageOfNames(append(append(names, own...), "created", "modified", "type", "uuid"), after, last)
		leftOut += col.LeftOut
	}
	resp.Field("data", names)
	if leftOut > 0 {
		resp.Field("leftOut", leftOut)
	}
	if last != "" {
		resp.Field("cursor", c.NamesCursor(last))
	}
	return nil
}

// pageOfNames returns the first page of the distinct names in the range (after, last], and the end
// of the range that the page covers. An empty end means that the range is unbounded.
func pageOfNames(names []string, after, last string) (page []string, end string) {
	names = slices.DeleteFunc(names, func(name string) bool { return name <= after || (last != "" && name > last) })
	slices.Sort(names)
	names = slices.Compact(names)
	size := 0
	for i, name := range names {
		if i == MaxNames || size >= maxNamesBytes {
			return slices.Delete(names, i, len(names)), names[i-1]
		}
		size += len(name)
	}
	return names, last
}
