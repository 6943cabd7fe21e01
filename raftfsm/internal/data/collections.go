package raftfsm

import (
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/work"
)

// open looks up a collection without writing to storage. If the collection does not exist, the
// result's Exists field is false. The last argument lists the properties whose values must be
// unique, and replaces the list from any earlier call for the same collection.
func (m *Machine) open(app entity.AppID, name string, unique []string) (*catalog.Collection, error) {
	if name == "" || len(name) > catalog.MaxName {
		return nil, command.Reject(fault.IllegalArgument, "invalid collection name length: %d bytes", len(name))
	}
	c := m.catalog.Cached(app, name)
	if c == nil {
		// Purging an application evicts its collections from the cache, so only a cache miss
		// requires checking for a purge.
		err := m.checkNotPurged(app)
		if err == nil {
			c, err = m.catalog.Read(app, name)
		}
		if err != nil {
			return nil, err
		}
	}
	for _, name := range unique {
		if name == "" || len(name) > catalog.MaxName {
			return nil, command.Reject(fault.IllegalArgument, "invalid unique property name length: %d bytes", len(name))
		}
	}
	if err := c.Prepare(unique); err != nil || c.Live() || !m.caller.subjectToRules {
		return c, err
	}
	return c, m.checkKnown(c)
}

// buildStoredEntries rebuilds the index entries of a stored entity in m.before.
func (m *Machine) buildStoredEntries(c *catalog.Collection, e *entity.Entity) error {
	plan, err := c.Plan(e)
	if err != nil {
		return err
	}
	err = m.before.Build(&c.Collection, plan, e)
	if fault.Is(err, fault.IllegalArgument) {
		// The stored JSON is malformed. Ignore the error, because the index entries that were built
		// in m.before still match the entries that are stored for the entity.
		return nil
	}
	return overBudget(err)
}

// buildError converts an indexing error into a rejection if the error was caused by invalid entity
// data. Storage errors are returned unchanged.
func buildError(err error) error {
	if fault.Is(err, fault.IllegalArgument) {
		return command.RejectWith(err)
	}
	return overBudget(err)
}

func (m *Machine) createCollections(cmd *command.Command, op *command.CreateCollections) (result, error) {
	created := uint64(0)
	for i, name := range op.Names {
		c, err := m.open(cmd.App, name, nil)
		if err == nil && !c.Live() {
			err = m.checkCollectionLimit(c, created)
			created++
		}
		if err != nil {
			return result{}, err
		}
		// Check in advance that the work budget also covers the loop below, which writes the
		// collections.
		if err := m.afford(work.Of(i+1, priceNewCollection)); err != nil {
			return result{}, err
		}
	}
	for _, name := range op.Names {
		c, err := m.open(cmd.App, name, nil)
		if err != nil {
			return result{}, err
		}
		m.meter.Add(priceNewCollection / 2)
		if err := c.Register(); err != nil {
			return result{}, err
		}
	}
	return result{}, nil
}

// pricePeek is the cost of [Machine.peek]. The collection is almost always cached.
const pricePeek = 2 * work.Microsecond

// peek returns a collection for reading. Unlike [Machine.open], it keeps any state that the current
// command has prepared for the collection.
func (m *Machine) peek(app entity.AppID, name string) (*catalog.Collection, error) {
	m.meter.Add(pricePeek)
	if c := m.catalog.Cached(app, name); c != nil {
		return c, nil
	}
	return m.catalog.Read(app, name)
}

// checkKnown rejects a user's command for a collection that does not exist, if the application
// forbids users to create collections.
func (m *Machine) checkKnown(c *catalog.Collection) error {
	a, err := m.appModel(c.App)
	if err == nil && a.NoAutoCreate && !entity.IsBuiltIn(c.Name) {
		err = command.Reject(fault.CollectionNotFound, "collection %s not found", command.Excerpt(c.Name))
	}
	return err
}

// checkCollectionLimit rejects a user's command that would create too many collections. pending is
// the number of other collections that the command is about to create.
func (m *Machine) checkCollectionLimit(c *catalog.Collection, pending uint64) error {
	if !m.caller.subjectToRules || c.Live() || !c.Settings.Modeled { // Only entity.AppModel.NameKeys makes a new collection modeled.
		return nil
	}
	a, err := m.appModel(c.App)
	if err != nil {
		return err
	}
	created, err := m.catalog.Created(c.App)
	if err == nil && created-a.Dropped+pending >= entity.MaxUserCollections {
		err = command.Reject(fault.IllegalArgument, "application has %d collections, so only an administrator can create more", entity.MaxUserCollections)
	}
	return err
}
