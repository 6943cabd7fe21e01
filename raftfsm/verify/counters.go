package verify

import (
	"encoding/binary"
	"strings"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// appCounters holds the counters of the application that is being scanned.
type appCounters struct {
	app   entity.AppID
	next  entity.CounterID
	known map[entity.CounterID]namedCounter
	// The following fields identify the counter series that is being scanned and hold the sum of
	// its buckets for each time resolution.
	series keys.CounterKey
	open   bool
	sums   [entity.Resolutions]int64
}

type namedCounter struct {
	storage.Counter
	name string
}

// loadCounters loads the counter records of the application being scanned, unless they are already
// loaded.
func (c *checker) loadCounters() error {
	if c.counted.app == c.app && c.counted.known != nil {
		return nil
	}
	c.counted = appCounters{app: c.app, next: 1, known: make(map[entity.CounterID]namedCounter)}
	lower, upper := keys.CounterNameRange(c.view.Partition(), c.app)
	return c.view.Each(lower, upper, func(key, value []byte) error {
		name, ok := keys.DecodeCounterName(key)
		r, valid := storage.DecodeCounter(value)
		switch {
		case !ok || !valid:
			return nil // The malformed record is reported when the scan reaches it.
		case name == "":
			c.counted.next = r.ID
			return nil
		}
		if _, taken := c.counted.known[r.ID]; taken {
			c.problem(key, "counter %.256q has duplicate ID %d", name, r.ID)
		}
		c.counted.known[r.ID] = namedCounter{r, name}
		return nil
	})
}

// counterName checks a counter record.
func (c *checker) counterName(k, v []byte) error {
	if err := c.loadCounters(); err != nil {
		return err
	}
	name, ok := keys.DecodeCounterName(k)
	r, valid := storage.DecodeCounter(v)
	switch {
	case !ok || !valid:
		c.problem(k, "malformed counter record")
	case name == "":
	case r.ID >= c.counted.next:
		c.problem(k, "counter %.256q has unallocated ID %d", name, r.ID)
	case !isEntityCounter(name) && !command.ValidCounterName(name):
		c.problem(k, "invalid counter name %.256q", name)
	}
	return nil
}

// isEntityCounter reports whether name could belong to one of the built-in counters that count
// entities. The value of such a counter may be lower than the actual number of entities, because it
// omits entities that were created before the counter existed.
func isEntityCounter(name string) bool {
	return name == "application" || name == command.EntitiesCounter || name == command.CollectionCounter || strings.HasPrefix(name, command.CollectionCounter+".")
}

// sum checks one counter bucket. If a counter was never reset, the sum of its buckets must be the
// same at every stored time resolution.
func (c *checker) sum(k, v []byte) error {
	if err := c.loadCounters(); err != nil {
		return err
	}
	key, ok := keys.DecodeCounter(k)
	if !ok {
		c.problem(k, "malformed counter key")
		return nil
	}
	as, known := c.counted.known[key.Counter]
	if !known {
		c.problem(k, "counter %d does not exist", key.Counter)
		return nil
	}
	if key.Reset {
		c.endSeries()
		if n, size := binary.Uvarint(v); size != len(v) || n == 0 || n > as.Resets {
			c.problem(k, "malformed reset record for counter %q", as.name)
		}
		return nil
	}
	s, ok := storage.DecodeSum(v)
	if !ok || s.Reset > as.Resets {
		c.problem(k, "malformed sum for counter %q", as.name)
		return nil
	}
	at := keys.CounterKey{Counter: key.Counter, Dimensions: key.Dimensions}
	if !c.counted.open || at != c.counted.series {
		c.endSeries()
		c.counted.series, c.counted.open = at, true
	}
	if key.Resolution != key.Resolution.Base() && as.Resets == 0 {
		c.problem(k, "counter %q has buckets in derived resolution %d although it was never reset", as.name, key.Resolution)
	}
	c.counted.sums[key.Resolution] += s.Value
	return nil
}

// endSeries compares the per-resolution sums of a series after its last bucket has been visited.
func (c *checker) endSeries() {
	n := &c.counted
	as := n.known[n.series.Counter]
	if n.open && as.Resets == 0 && !isEntityCounter(as.name) {
		for r, sum := range n.sums {
			if r := entity.Resolution(r); r == r.Base() && sum != n.sums[entity.Whole] {
				key := keys.AppendCounterSeries(nil, c.view.Partition(), n.app, n.series.Counter, &n.series.Dimensions)
				c.problem(append(key, byte(r)), "counter %q sums to %d in resolution %d, but its total is %d", as.name, sum, r, n.sums[entity.Whole])
			}
		}
	}
	n.open = false
	n.sums = [entity.Resolutions]int64{}
}
