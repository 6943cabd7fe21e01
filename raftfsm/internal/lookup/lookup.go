// Package lookup opens collections and finds entities for the command that is being applied. It
// writes no entity and evaluates no row-level rule.
package lookup

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Finder reads collections and entities, including the uncommitted changes of earlier commands. It
// charges its reads to the command. It is not safe for concurrent use.
type Finder struct {
	tx     *txn.Tx
	stored []byte // record of the entity that was found last
}

// New returns a Finder for the commands of tx.
func New(tx *txn.Tx) *Finder { return &Finder{tx: tx} }

// EndEntry releases the buffer of [Finder.Find] if it is large.
func (f *Finder) EndEntry() { f.stored = f.emptyBuffer() }

// Open looks up a collection without writing to storage. If the collection does not exist, the
// result's Exists field is false. The last argument lists the properties whose values must be
// unique, and replaces the list from any earlier call for the same collection.
func (f *Finder) Open(name string, unique []string) (*catalog.Collection, error) {
	if name == "" || len(name) > catalog.MaxName {
		return nil, command.Reject(fault.IllegalArgument, "invalid collection name length: %d bytes", len(name))
	}
	c, err := f.load(name)
	if err != nil {
		return nil, err
	}
	for _, property := range unique {
		if property == "" || len(property) > catalog.MaxName {
			return nil, command.Reject(fault.IllegalArgument, "invalid unique property name length: %d bytes", len(property))
		}
	}
	if err := c.Prepare(unique); err != nil {
		return c, err
	}
	if c.Live() || !f.tx.By.SubjectToRules {
		return c, nil
	}
	return c, f.checkAutoCreate(c)
}

func (f *Finder) load(name string) (*catalog.Collection, error) {
	tx := f.tx
	if c := tx.Catalog.Cached(tx.App, name); c != nil {
		return c, nil
	}
	// Purging an application evicts its collections, so only a cache miss needs this check.
	if err := tx.CheckNotPurged(tx.App); err != nil {
		return nil, err
	}
	return tx.Catalog.Read(tx.App, name)
}

// checkAutoCreate rejects a user's command for a collection that does not exist, if the application
// forbids users to create collections.
func (f *Finder) checkAutoCreate(c *catalog.Collection) error {
	app, err := f.AppModel()
	if err != nil {
		return err
	}
	if !app.NoAutoCreate || c.Settings.Model.IsBuiltIn(c.Name) {
		return nil
	}
	remedy := ""
	if f.tx.Has(protocol.AutoCreateRemedy) {
		remedy = ", and users cannot create collections; list it in trellis.yaml, or create it as an administrator"
	}
	return command.Reject(fault.CollectionNotFound, "collection %s not found%s", command.Excerpt(c.Name), remedy)
}

// OpenByID is like [Finder.Open] for the ID of a collection that exists.
func (f *Finder) OpenByID(id entity.CollectionID) (*catalog.Collection, error) {
	name, err := f.tx.Catalog.NameOf(f.tx.App, id)
	if err != nil {
		return nil, err
	}
	return f.Open(name, nil)
}

// OpenActivities opens the built-in collection of activities under its current name.
func (f *Finder) OpenActivities() (*catalog.Collection, error) { return f.OpenBuiltIn(txn.Activities) }

// OpenBuiltIn opens the collection that has the given name in Usergrid, under its current name.
func (f *Finder) OpenBuiltIn(name string) (*catalog.Collection, error) {
	renames, err := f.tx.Batch.Renames(f.tx.App)
	if err != nil {
		return nil, err
	}
	return f.Open(renames.NameOf(name), nil)
}

// CheckNotDropping rejects a write to a collection that is being dropped.
func CheckNotDropping(c *catalog.Collection) error {
	if c.Settings.Dropping {
		return command.Reject(fault.Conflict, "collection %s is being dropped; retry later", c.Name)
	}
	return nil
}

// ErrRenamed returns the rejection of a command that was prepared before a built-in collection was
// renamed.
func ErrRenamed(collection string) error {
	return command.Reject(fault.Conflict, "the setting builtIn of collection %s changed during the request; retry", collection)
}

// AppModel returns the application's data modeling settings. The read is not metered, because
// released protocols fix the price of the commands that call it.
func (f *Finder) AppModel() (entity.AppModel, error) {
	app, _, err := tables.AppModel.In(f.tx.App).Get(f.tx.Unmetered)
	return app, err
}

// EachReferrer calls visit for each reference that targets a collection, until visit returns an
// error.
func (f *Finder) EachReferrer(c *catalog.Collection, visit func(source *catalog.Collection, r *model.Reference) error) error {
	for _, referrer := range c.Settings.Referrers {
		source, err := f.tx.Peek(referrer.Collection)
		if err != nil {
			return err
		}
		r := source.Model().Reference(referrer.Number)
		if r == nil {
			return fault.New(fault.Corrupt, "collection %s lists a reference that collection %s does not declare", c.Name, source.Name)
		}
		if err := visit(source, r); err != nil {
			return err
		}
	}
	return nil
}

// RuleSource returns the source from which rules read other entities and settings. It caches
// nothing, so it sees the earlier writes of the command.
func (f *Finder) RuleSource() *rule.Source {
	return &rule.Source{
		Reader: f.tx.Batch, App: f.tx.App, Meter: f.tx.Meter, Collection: f.InnerCollection,
		RejectsExempt: !f.tx.Has(protocol.ExemptProbes),
	}
}

// InnerCollection implements [rule.Source.Collection].
func (f *Finder) InnerCollection(name string) (entity.CollectionID, *entity.Settings, error) {
	c, err := f.tx.Peek(name)
	if err := f.tx.CheckBudgetAfter(err); err != nil {
		return 0, nil, err
	}
	if !c.Live() {
		return 0, nil, nil
	}
	return c.ID, &c.Settings, nil
}

// MaskOf returns the mask of an entity's properties that the caller cannot read, or nil.
func (f *Finder) MaskOf(c *catalog.Collection, id entity.ID) *model.Mask {
	if !f.tx.By.SubjectToRules {
		return nil
	}
	f.tx.Meter.Add(model.FoldCost(c.Settings.Model.Hidden, c.Settings.Model.Public))
	return model.MaskOf(&c.Settings, f.tx.By.User).For(id)
}

// Mask removes the properties that are hidden from the caller.
func (f *Finder) Mask(c *catalog.Collection, e *entity.Entity) {
	if mask := f.MaskOf(c, e.ID); mask != nil {
		f.tx.Meter.Add(mask.Cost(e.JSON))
		mask.Apply(e)
	}
}

// TeamRole is a user's role record together with its key.
type TeamRole struct {
	entity.TeamRole
	Key []byte
}

// TeamRoles returns the role records of a user.
func (f *Finder) TeamRoles(user entity.End) ([]TeamRole, error) {
	var roles []TeamRole
	table := tables.TeamRoles.In(f.tx.App).Of(user)
	err := tables.Each(f.tx.Batch, table, func(team entity.End, role entity.TeamRole) {
		roles = append(roles, TeamRole{TeamRole: role, Key: table.Key(f.tx.Partition, team)})
	})
	return roles, err
}

// TeamRolesOf is like [Finder.TeamRoles] for any entity. It is free unless e is a user who has
// connections in an application that has teams.
func (f *Finder) TeamRolesOf(c *catalog.Collection, e *entity.Entity) ([]TeamRole, error) {
	if c.Name != txn.Users || !e.HasOut {
		return nil, nil
	}
	app, err := f.AppModel()
	if err != nil {
		return nil, err
	}
	if !app.HasTeams {
		return nil, nil
	}
	return f.TeamRoles(entity.End{Collection: c.ID, Seq: e.Seq})
}
