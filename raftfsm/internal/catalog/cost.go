package catalog

import (
	"slices"

	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage/entity"
)

// Costs of catalog operations, in work units. They are part of the replication protocol; see
// package work. Because caches differ between replicas, a command is charged for every collection
// and property as if it were not cached.
const (
	priceCollection = 20 * work.Microsecond // cost of reading a collection and writing it back
	priceProperty   = 10 * work.Microsecond // cost of finding or registering a property and updating its statistics
	priceVerb       = 4 * work.Microsecond  // cost of finding a verb

	priceField    work.Units = 300 // cost of each property listed in a collection's index plans
	priceNameByte work.Units = 10  // cost per byte of a property path
	priceSizeByte work.Units = 4   // cost per byte of [Collection.SettingsSize]
	priceName     work.Units = 300 // cost of each collection name that NameOf may have to scan
)

// StartCommand marks the start of a new command for the purpose of work accounting.
func (cat *Catalog) StartCommand() {
	cat.command++
	cat.freeable = nil
	cat.uses = slices.Delete(cat.uses, 0, len(cat.uses))
}

// firstUse reports whether this is the current command's first use of a collection or property, and
// records the use so that it is charged only once. The argument points to the paid field of that
// collection or property.
func (cat *Catalog) firstUse(paid *uint64) bool {
	first := *paid != cat.command
	*paid = cat.command
	if first {
		cat.uses = append(cat.uses, paid)
	}
	return first
}

// Uses returns the number of collections and properties for which the current command has paid.
func (c *Collection) Uses() int { return len(c.catalog.uses) }

// ForgetUses makes the command pay again for all but the first n of its [Collection.Uses]. A caller
// that refunds work must call it.
func (c *Collection) ForgetUses(n int) {
	cat := c.catalog
	for _, paid := range cat.uses[n:] {
		*paid = cat.command - 1
	}
	cat.uses = slices.Delete(cat.uses, n, len(cat.uses))
}

// cost returns the cost of reading the collection and its settings.
func (c *Collection) cost() work.Units {
	fields := len(c.Settings.Plan.Fields) + 2*len(c.Settings.Plan.Words.Paths)
	for i := range c.Settings.Older {
		fields += len(c.Settings.Older[i].Fields) + len(c.Settings.Older[i].Words.Paths)
	}
	m := &c.Settings.Model
	fields += len(m.ReadOnly) + len(m.Immutable) + len(m.Hidden) + len(m.Public) + len(m.Writable) + len(m.Choices) + 4*len(c.Settings.Plan.Constraints) + len(c.Settings.Referrers)
	for _, d := range c.Settings.Dependents {
		fields += 1 + len(d.Required) + len(d.Paths)
	}
	return priceCollection + model.NamesCost(m) + work.Of(fields, priceField) + work.Units(len(c.Settings.Schema))
}

// ChargeLoad charges for reading and compiling the collection's settings, once per command and
// whether or not they were cached.
func (c *Collection) ChargeLoad() {
	if c.catalog.firstUse(&c.paid) {
		c.Meter.Add(c.cost())
		c.Meter.Add(work.Of(c.SettingsSize(), priceSizeByte))
	}
}

// SettingsSize returns the approximate size, in bytes, of the settings that can be large.
func (c *Collection) SettingsSize() int {
	s := &c.Settings
	size := planSize(&s.Plan) + len(s.Schema) + len(s.Stamp) + len(s.Model.Defaults) + namesSize(s.Times)
	for i := range s.Older {
		size += planSize(&s.Older[i])
	}
	for _, d := range s.Dependents {
		size += len(d.Collection) + namesSize(d.Required) + d.PathsSize()
	}
	for i := range s.Rules {
		size += len(s.Rules[i].Text) + len(s.Rules[i].Tree)
	}
	return size
}

func planSize(p *entity.IndexPlan) int {
	size := namesSize(p.Fields) + namesSize(p.Declared) + namesSize(p.Stamped) + namesSize(p.Required)
	for i := range p.Constraints {
		size += namesSize(p.Constraints[i].Properties) + namesSize(p.Constraints[i].NeededBy)
	}
	for i := range p.Composites {
		for _, key := range p.Composites[i].Keys {
			size += len(key.Property)
		}
	}
	return size
}

func namesSize(names []string) (size int) {
	for _, name := range names {
		size += len(name)
	}
	return size
}
