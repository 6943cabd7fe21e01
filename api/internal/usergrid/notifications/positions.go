package notifications

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/storage/record"
)

// transcodePositions encodes or decodes the saved position of a traversal over a notification's
// recipients. The encoding is a version byte (1), followed by these fields for each stepPosition:
//   - whether the current entity has been fully processed (1 byte)
//   - the entity's creation time (varint)
//   - the entity's sequence number (uvarint)
//   - the page cursor, prefixed with its length (uvarint)
func transcodePositions(c *record.Codec, positions []stepPosition) {
	c.Version(1)
	for i := range positions {
		p := &positions[i]
		c.Bool(&p.past)
		c.Varint(&p.at.created)
		c.Uvarint(&p.at.number)
		c.Text(&p.cursor)
		c.Check(len(p.cursor) <= cursor.MaxLength)
	}
}

func appendPositions(dst []byte, positions []stepPosition) []byte {
	c := record.Writer(dst)
	transcodePositions(&c, positions)
	return c.Written()
}

// decodePositions decodes the output of appendPositions for the given number of steps. Empty input
// represents the start of the traversal.
func decodePositions(b []byte, steps int) ([]stepPosition, error) {
	positions := make([]stepPosition, steps)
	if len(b) == 0 {
		return positions, nil
	}
	c := record.Reader(b)
	transcodePositions(&c, positions)
	if !c.Done() {
		return nil, fault.New(fault.IllegalArgument, "invalid or unsupported position in recipient list")
	}
	return positions, nil
}
