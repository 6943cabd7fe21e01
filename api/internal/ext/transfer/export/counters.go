package export

import (
	"encoding/binary"
	"strings"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/transfer"
)

// counters writes all counters except the system counters, in name order.
func (e *exporter) counters() error {
	lower, upper := keys.CounterNameRange(e.view.Partition(), e.App)
	return e.scan(lower, upper, func(key, value []byte) error {
		name, valid := keys.DecodeCounterName(key)
		c, decoded := storage.DecodeCounter(value)
		if !valid || !decoded {
			return e.corrupt("counter", key)
		}
		if name == "" || name == systemCounters || strings.HasPrefix(name, systemCounters+".") {
			return nil
		}
		w := &counterWriter{exporter: e, line: transfer.Counter{Name: name, Named: c.Named, Resets: c.Resets}}
		if err := w.buckets(c.ID, false); err != nil {
			return err
		}
		if c.Resets == 0 {
			return nil
		}
		return w.buckets(c.ID, true)
	})
}

// systemCounters is the name prefix of the system counters, which count requests and entities.
// These counters are not exported. The entity counts are rebuilt as the entities are imported.
const systemCounters = "application"

// counterWriter collects counter buckets into output lines.
type counterWriter struct {
	exporter *exporter
	line     transfer.Counter
}

// buckets exports the time buckets of a counter. If cleared is false, it writes the buckets that
// hold the counter's values. If cleared is true, it writes the buckets that record when the counter
// was reset.
func (w *counterWriter) buckets(c entity.CounterID, cleared bool) error {
	lower, upper := keys.CounterRange(w.exporter.view.Partition(), w.exporter.App, c, cleared)
	err := w.exporter.scan(lower, upper, func(k, value []byte) error {
		key, valid := keys.DecodeCounter(k)
		cell := entity.CounterCell{Resolution: key.Resolution, Bucket: key.Bucket, Clears: cleared}
		if !valid || !readCell(&cell, value) {
			return w.exporter.corrupt("counter", k)
		}
		if w.line.Resets == 0 && cell.Resolution != entity.Minute {
			return nil // The import recomputes coarser resolutions from the minute buckets.
		}
		if w.needsNewLine(&key, &cell) {
			w.flush()
			if err := w.exporter.checkAborted(); err != nil {
				return err
			}
		}
		w.line.Dimensions = key.Dimensions
		w.line.Cells = append(w.line.Cells, cell)
		return nil
	})
	if err != nil {
		return err
	}
	w.flush()
	return w.exporter.writer.Err()
}

func readCell(cell *entity.CounterCell, value []byte) bool {
	if cell.Clears {
		n, size := binary.Uvarint(value)
		cell.Reset = n
		return size == len(value) && n > 0
	}
	sum, ok := storage.DecodeSum(value)
	cell.Value, cell.Reset = sum.Value, sum.Reset
	return ok
}

// needsNewLine reports whether a bucket must start a new output line.
func (w *counterWriter) needsNewLine(key *keys.CounterKey, cell *entity.CounterCell) bool {
	if len(w.line.Cells) == 0 {
		return false
	}
	if key.Dimensions != w.line.Dimensions || len(w.line.Cells) >= transfer.MaxCells {
		return true
	}
	return w.line.Resets == 0 && entity.Day.Bucket(cell.Bucket) != entity.Day.Bucket(w.line.Cells[0].Bucket)
}

// flush writes the buffered buckets as one output line.
func (w *counterWriter) flush() {
	if len(w.line.Cells) > 0 {
		w.exporter.writer.Counter(&w.line)
	}
	w.line.Cells = w.line.Cells[:0]
}
