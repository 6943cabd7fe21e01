package validation

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/readbudget"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	freeGuardBytes = 64 << 10 // number of bytes that a command's check may scan without a CPU slot
	decodedWeight  = 70       // memory for decoding a JSON value, in bytes per byte
)

// cachedGuard is a guard, which may be nil, and the settings from which it was compiled.
type cachedGuard struct {
	guard    *model.Guard
	settings *entity.Settings
	outer    map[string]*entity.Settings // settings of the dependents, by name
}

// guardCheck applies the [model.Guard] of each written collection to one command.
//
// A top-level value that a guard rejects is allowed if the entity already has it. The check then
// removes it from the patch, and prevents an upsert from creating the entity. No proposed command
// therefore contains such a value, even if the entity changes before the command is applied.
//
// Mutations check their own writes, so that they can catch the error.
type guardCheck struct {
	p   *Proposer
	ctx context.Context
	app entity.AppID
	by  command.Caller

	view    *storage.View // opened on first use
	session *Session      // holds a CPU slot; nil while the check is cheap
	scanned int           // total size of the examined JSON, in bytes
	meter   work.Meter

	guards  map[string]*model.Guard // by collection
	earlier []command.UpdateEntity  // checked updates of guarded collections

	isUpload bool                // whether the command attaches a file
	position int                 // 1-based position of the current operation in its batch, or 0
	skipped  []command.ItemError // rejected items of a partial creation
	kept     []int               // original index of each of its other items
}

// rejection returns the results of [Proposer.Propose] for an error of the check. A client's error
// has the form of a rejection by the state machine.
func (c *guardCheck) rejection(err error) (command.Outcome, error) {
	f := fault.ClientError(revision.ClientError(err))
	if f == nil {
		return notWritten(err)
	}
	f = fault.Wrap(cluster.ErrNotProposed, f.Code, "%s", f.Message).WithProperty(f.Property)
	return command.Outcome{Fault: f, Handled: c.position}, nil
}

// run calls [guardCheck.check], and releases the view and the CPU slot.
func (c *guardCheck) run(op command.Op) (checked command.Op, err error) {
	defer func() {
		if c.session != nil {
			c.session.Close()
		}
		if c.view != nil {
			err = cmp.Or(c.view.Close(), err)
		}
	}()
	return c.check(op)
}

// check returns the operation to propose instead of op, which it does not modify. Every operation
// that can contain a client's properties needs a case, unless its collection cannot have rules.
func (c *guardCheck) check(op command.Op) (_ command.Op, err error) {
	switch op := op.(type) {
	case command.Batch:
		op.Ops = slices.Clone(op.Ops)
		for i := 0; i < len(op.Ops) && err == nil; i++ {
			c.position = i + 1
			op.Ops[i], err = c.check(op.Ops[i])
		}
		return op, err
	case command.Together:
		op.First, err = c.check(op.First)
		op.Then = slices.Clone(op.Then)
		for i := 0; i < len(op.Then) && err == nil; i++ {
			op.Then[i], err = c.check(op.Then[i])
		}
		return op, err
	case command.ChangeAccount:
		if op.Event.Kind == account.SignUp && len(op.Ops) > 0 {
			op.Ops = slices.Clone(op.Ops)
			op.Ops[0], err = c.check(op.Ops[0])
		}
		return op, err
	case command.When:
		op.Op, err = c.check(op.Op)
		if err != nil {
			return nil, err
		}
		return op, c.checkIncrements(&op)
	case command.CreateEntities:
		err = c.checkCreation(&op)
		return op, err
	case command.Post:
		err = c.checkCreation(&op.Create)
		return op, err
	case command.CreateTeam:
		return op, c.checkObject(op.Rules.Collection, op.Team.JSON)
	case command.UpdateEntity:
		err = c.checkUpdate(&op)
		return op, err
	case command.AttachBlob:
		c.isUpload = true
		err = c.checkUpdate(&op.Change)
		return op, err
	case command.Connect:
		change := command.UpdateEntity{Rules: op.Rules, Target: op.Target.Target, Patch: op.Patch, Create: op.Create}
		err = c.checkUpdate(&change)
		op.Patch, op.Create = change.Patch, change.Create
		return op, err
	case command.UpdateEntities:
		op.Patch, err = c.checkPatch(op.Rules.Collection, op.Patch, targetsOf(op.IDs...))
		return op, err
	case command.UpdateTeam:
		op.Patch, err = c.checkPatch(op.Rules.Collection, op.Patch, targetsOf(op.Team))
		return op, err
	case command.ReviseEntity:
		op.Patch, err = c.checkPatch(op.Rules.Collection, op.Patch, targetsOf(op.ID))
		return op, err
	}
	return op, nil
}

func targetsOf(ids ...entity.ID) []command.Target {
	targets := make([]command.Target, len(ids))
	for i, id := range ids {
		targets[i].ID = id
	}
	return targets
}

// checkObject checks the properties of a new entity.
func (c *guardCheck) checkObject(collection string, object []byte) error {
	g, err := c.guardFor(collection, object)
	if err != nil {
		return err
	}
	return g.Check(&c.meter, object, c.by.SubjectToRules)
}

// checkCreation checks new entities. If the operation is partial, it removes the invalid ones.
func (c *guardCheck) checkCreation(op *command.CreateEntities) error {
	for i := range op.Items {
		err := c.checkObject(op.Rules.Collection, op.Items[i].JSON)
		switch {
		case err == nil && op.Partial:
			c.kept = append(c.kept, i)
		case op.Partial && fault.Is(err, fault.IllegalArgument):
			f := fault.ClientError(err)
			c.skipped = append(c.skipped, command.ItemError{Index: i, Code: f.Code, Message: f.Message, Property: f.Property})
		case err != nil:
			return err
		}
	}
	if op.Partial && len(c.skipped) > 0 {
		items := make([]command.NewEntity, len(c.kept))
		for i, at := range c.kept {
			items[i] = op.Items[at]
		}
		op.Items = items
	}
	return nil
}

// reportSkipped converts the outcome of a partial creation to that of the original items.
func (c *guardCheck) reportSkipped(out *command.Outcome) {
	total := len(c.kept) + len(c.skipped)
	if out.Remaining > 0 && out.Remaining <= len(c.kept) {
		out.Remaining = total - c.kept[len(c.kept)-out.Remaining]
	}
	errs := slices.DeleteFunc(c.skipped, func(e command.ItemError) bool { return e.Index >= total-out.Remaining })
	for _, e := range out.Errors {
		if e.Index < len(c.kept) { // A replayed outcome can predate a change of the rules.
			e.Index = c.kept[e.Index]
		}
		errs = append(errs, e)
	}
	slices.SortFunc(errs, func(a, b command.ItemError) int { return a.Index - b.Index })
	out.Errors = errs
}

// checkIncrements checks the spelling of incremented paths, because missing properties are created.
func (c *guardCheck) checkIncrements(op *command.When) error {
	change, _ := op.Op.(command.UpdateEntity)
	for _, a := range op.Add {
		path := append(strings.Split(a.Property, "."), a.Nested...)
		object := []byte("0")
		for _, name := range slices.Backward(path[:min(len(path), command.MaxAddendDepth)]) {
			object = jsontext.ObjectOf(jsontext.Member{Key: model.Quote(name), Value: object})
		}
		err := c.checkObject(change.Rules.Collection, object)
		if err != nil {
			return err
		}
	}
	return nil
}

// checkUpdate checks an update or upsert, and removes the values that only need to stay unchanged.
func (c *guardCheck) checkUpdate(op *command.UpdateEntity) error {
	collection := op.Rules.Collection
	patch, err := c.checkPatch(collection, op.Patch, []command.Target{op.Target})
	if err != nil {
		return err
	}
	if len(patch) < len(op.Patch) {
		op.Patch, op.Create = patch, nil
	}
	if c.position > 0 && c.guards[collection] != nil {
		c.earlier = append(c.earlier, *op)
	}
	if op.Create == nil {
		return nil
	}
	return c.checkObject(collection, op.Create.JSON)
}

// checkPatch returns a patch without its invalid values, provided that the targets already have
// them. Otherwise it returns the error of such a value.
func (c *guardCheck) checkPatch(collection string, patch []byte, targets []command.Target) ([]byte, error) {
	g, err := c.guardFor(collection, patch)
	if err != nil || g == nil {
		return patch, err
	}
	var unchanged []string
	for m := range jsontext.Members(patch) {
		invalid := g.CheckMember(&c.meter, m, c.by.SubjectToRules)
		if invalid == nil {
			continue
		}
		if errors.Is(invalid, work.ErrExceeded) {
			return nil, invalid
		}
		same, err := c.isUnchanged(collection, m, targets)
		if err != nil || !same {
			return nil, cmp.Or(err, invalid)
		}
		unchanged = append(unchanged, m.Name())
	}
	if len(unchanged) == 0 {
		return patch, nil
	}
	var rest jsontext.Builder
	for m := range jsontext.Members(patch) {
		if len(unchanged) > 0 && m.IsExactly(unchanged[0]) {
			unchanged = unchanged[1:]
			continue
		}
		rest.Key(m.Key).Raw(m.Value)
	}
	return rest.Finish(), nil
}

// isUnchanged reports whether some target exists, and all that exist have the property m. Entities
// and properties that the caller cannot read count as missing, so that the result reveals nothing.
func (c *guardCheck) isUnchanged(collection string, m jsontext.Member, targets []command.Target) (same bool, err error) {
	viewer := query.Unrestricted
	if c.by.SubjectToRules {
		viewer = query.Viewer{User: c.by.User}
	}
	id, exists, err := storage.ReadCollectionID(c.view, c.app, collection)
	if err != nil || !exists {
		return false, err
	}
	mask, err := viewer.MaskIn(c.view, c.app, id)
	if err != nil {
		return false, err
	}
	for i := range targets {
		e, found, err := c.findReadable(viewer, collection, id, &targets[i])
		if err != nil {
			return false, err
		}
		if !found {
			continue
		}
		err = c.admit(len(e.JSON))
		if err != nil {
			return false, err
		}
		stored, found := jsontext.Find(e.JSON, m.Name())
		if !found || stored.Name() != m.Name() || mask.For(e.ID).Hides(m.Folded()) || c.isWrittenEarlier(collection, e.ID, m) {
			return false, nil
		}
		same, err = c.equal(stored.Value, m.Value)
		if err != nil || !same {
			return false, err
		}
	}
	return same, nil
}

// findReadable returns the entity that a target identifies, if the viewer may read it.
func (c *guardCheck) findReadable(viewer query.Viewer, collection string, id entity.CollectionID, t *command.Target) (e entity.Entity, found bool, err error) {
	v := c.view.Transient()
	if !t.ID.IsZero() {
		e, found, err = storage.ReadEntityByID(v, c.app, id, t.ID)
	}
	for i := 0; t.ID.IsZero() && i < len(t.Aliases) && !found && err == nil; i++ {
		e, found, err = viewer.FindByName(v, c.app, id, t.Aliases[i].Property, t.Aliases[i].Value)
	}
	if err != nil || !found || e.ID == c.by.User && collection == schema.User.Type().Collection {
		return e, found, err
	}
	found, err = viewer.Admit(v, c.app, &query.Row{Collection: id, Entity: e})
	return e, found, err
}

// isWrittenEarlier reports whether an earlier operation of the batch may write the property m of
// the entity with the given UUID. A target without a UUID may identify any entity.
func (c *guardCheck) isWrittenEarlier(collection string, id entity.ID, m jsontext.Member) bool {
	return slices.ContainsFunc(c.earlier, func(op command.UpdateEntity) bool {
		if op.Rules.Collection != collection || op.Target.ID != id && !op.Target.ID.IsZero() || len(op.Patch) == 0 {
			return false
		}
		if !c.meter.Charge(jsontext.SkipCost(op.Patch)) {
			return true
		}
		_, found := jsontext.Find(op.Patch, m.Name())
		return found
	})
}

// equal is like [model.Equal], but reserves the memory for decoding.
func (c *guardCheck) equal(a, b []byte) (bool, error) {
	memory := decodedWeight * (len(a) + len(b))
	if memory > freeMemory && !bytes.Equal(a, b) {
		err := c.reserve(memory)
		if err != nil {
			return false, err
		}
	}
	return model.Equal(&c.meter, a, b)
}

// admit accounts for scanning n bytes. It waits for a CPU slot after each freeGuardBytes, so that a
// long check lets other clients run.
func (c *guardCheck) admit(n int) error {
	c.scanned += n
	if c.scanned <= freeGuardBytes {
		return nil
	}
	c.scanned = 0
	return c.reserve(2 * n)
}

// reserve waits for a CPU slot and n bytes of memory, which replace any earlier reservation.
func (c *guardCheck) reserve(n int) error {
	if c.session == nil {
		c.session = c.p.validator.Start(c.ctx)
	}
	return c.session.reserve(n)
}

// guardFor returns the guard that must check an object, or nil if there is none.
func (c *guardCheck) guardFor(collection string, object []byte) (*model.Guard, error) {
	if len(object) == 0 || c.app == entity.Management || c.isUpload && hasOnlyFile(object) {
		return nil, nil
	}
	g, known := c.guards[collection]
	if !known {
		var err error
		g, err = c.loadGuard(collection)
		if err != nil {
			return nil, err
		}
		if c.guards == nil {
			c.guards = map[string]*model.Guard{}
		}
		c.guards[collection] = g
	}
	if g == nil {
		return nil, nil
	}
	return g, c.admit(len(object))
}

// hasOnlyFile reports whether the properties of an upload are only those that the server derives
// from the file: its metadata and its text. Such an upload needs no view, so it can finish on a
// node that has deleted its copy of the application after a move.
func hasOnlyFile(object []byte) bool {
	for m := range jsontext.Members(object) {
		isText := m.IsExactly("file") && (jsontext.First(m.Value) == '"' || jsontext.IsEmpty(m.Value))
		if !isText && !m.IsExactly(command.FileMetadata) {
			return false
		}
	}
	return true
}

// openView opens c.view without contacting other nodes in the usual case. Authorizing a user's
// request has already brought the local replica up to date, which also suffices after the request
// has written or has stored a file. For other writers, only the spelling is checked, which does not
// justify a round trip to the leader.
func (c *guardCheck) openView() (err error) {
	ctx := c.ctx
	if entity.FreshnessOf(ctx).Wrote || c.isUpload || !c.by.SubjectToRules {
		ctx = entity.WithFreshness(ctx, entity.Freshness{Stale: true})
	}
	// Other readers may be waiting for the CPU slot, so reads must not wait for memory.
	c.view, err = c.p.inner.View(readbudget.NoWait(ctx), c.app)
	return err
}

// loadGuard returns the current guard of a collection, which it compiles if the settings of the
// collection or of a dependent have changed.
func (c *guardCheck) loadGuard(collection string) (*model.Guard, error) {
	if c.view == nil {
		err := c.openView()
		// The server also writes to applications that have moved, or have no replica on this node.
		if !c.by.SubjectToRules && (fault.Is(err, fault.NoReplica) || fault.Is(err, fault.NoQuorum)) {
			return nil, nil
		}
		if err != nil {
			return nil, err
		}
	}
	s, size, err := c.settingsOf(collection)
	if err != nil {
		return nil, err
	}
	hasWriteRules := s.Rules[entity.RuleCreate].Tree != "" || s.Rules[entity.RuleUpdate].Tree != ""
	if len(s.Dependents) == 0 && (!c.by.SubjectToRules || !hasWriteRules) {
		return nil, nil
	}
	next := cachedGuard{settings: s, outer: map[string]*entity.Settings{}}
	for _, d := range s.Dependents {
		outer, outerSize, err := c.settingsOf(d.Collection)
		if err != nil {
			return nil, err
		}
		next.outer[d.Collection], size = outer, size+outerSize
	}
	key := collectionKey{c.app, collection}
	cached, ok := c.p.guards.Get(key)
	// Unchanged settings usually have the same address, which DeepEqual compares first.
	if ok && reflect.DeepEqual(cached.settings, s) && reflect.DeepEqual(cached.outer, next.outer) {
		return cached.guard, nil
	}
	if s.Schema != "" || len(s.Dependents) > 0 {
		err = c.reserve(size)
		if err != nil {
			return nil, err
		}
	}
	inner, err := model.InnerPaths(collection, s, func(name string) (*entity.Settings, error) { return next.outer[name], nil })
	if err != nil {
		return nil, err
	}
	next.guard = model.CompileGuard(collection, s, inner)
	size = 1024 + 4*size // allows for the decoded settings
	if next.guard != nil {
		size += next.guard.Size * model.BytesPerStep
	}
	c.p.guards.Add(key, next, size)
	return next.guard, nil
}

// settingsOf returns the settings that apply to a write, which must not be modified, and their
// encoded size.
func (c *guardCheck) settingsOf(collection string) (*entity.Settings, int, error) {
	col, exists, err := storage.ReadCollection(c.view, c.app, collection)
	if err != nil {
		return nil, 0, err
	}
	if exists && !col.Dropped {
		return storage.SharedSettings(c.view, c.app, col.ID)
	}
	initial, err := storage.InitialSettings(c.view, c.app, collection)
	return &initial, 0, err
}
