package data

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/usage"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file builds the copies of a deployment; see [entity.Copy]. Clients' writes obey only the
// active settings, and are not charged for keeping the copies current. The leader bounds that work
// before it proposes a command; see raftfsm.BuildGuard.

// builder holds one command's changes to the pending deployment. [UpdateBuild] stores them.
type builder struct {
	entity.Build

	tx     *Tx
	copies *catalog.Catalog
	marked bool // whether the command has made a copy incomplete
}

func newBuilder(tx *Tx, b *entity.Build) *builder {
	clone := *b
	clone.Copies, clone.Examples = slices.Clone(b.Copies), slices.Clip(b.Examples)
	return &builder{Build: clone, tx: tx, copies: tx.Catalog.ForCopies()}
}

// builderOf returns the command's builder, and creates it on first use.
func builderOf(tx *Tx) (*builder, error) {
	if tx.builder == nil {
		pending, err := tx.Build(tx.App)
		if err != nil {
			return nil, err
		}
		tx.builder = newBuilder(tx, pending)
	}
	return tx.builder, nil
}

// planCopy returns the copy that a collection needs before its settings can change from those of
// before to those of c, or nil if it needs none.
func planCopy(tx *Tx, before, c *catalog.Collection, migrates, allowInvalid bool) (*plannedCopy, error) {
	if before.Count == 0 || c.Settings.Dropping {
		return nil, nil
	}
	required, err := c.ReadRuleProperties()
	if err != nil {
		return nil, err
	}
	s, former := c.Settings, &before.Settings
	unindexed := slices.ContainsFunc(required, func(p string) bool {
		return s.Plan.Indexes() && s.Plan.VectorIndex(p) == nil && (!s.Usable(p) || c.PartiallyIndexed > 0 && !s.Requires(p))
	})
	unindexed = unindexed || slices.ContainsFunc(s.Plan.Constraints, func(k entity.Constraint) bool {
		return k.Kind == entity.LookupConstraint && s.Building(k.Number)
	})
	cp := &plannedCopy{entities: before.Count, Copy: entity.Copy{
		Collection: c.Name, ID: c.ID, Last: before.Next - 1, Migrates: migrates,
		Validates: !allowInvalid && s.Schema != "" && (s.Schema != former.Schema || !slices.Equal(s.Unvalidated, former.Unvalidated)),
	}}
	if !migrates && !unindexed && !model.AddsConstraint(former, &s) {
		if !cp.Validates {
			return nil, nil
		}
		cp.settings = s
		return cp, nil
	}
	s.Older, s.Unique, s.HasPartialEntities, s.Plan.Required, s.Plan.MarksRepeats = nil, nil, false, required, true
	s.Plan.GeoJSON = true // A migration can create points.
	cp.settings, cp.Storage, cp.Fixed = s, c.Storage.Other(), []string{command.FileMetadata}
	for _, r := range s.Model.References {
		cp.Targets = append(cp.Targets, r.Collection)
	}
	for _, k := range s.Plan.Constraints {
		if k.Kind == entity.SequenceConstraint && former.Plan.Constraint(k.Number) != nil {
			cp.Fixed = append(cp.Fixed, k.Properties...)
		}
	}
	if c.Name == users {
		cp.Fixed = append(cp.Fixed, model.AccountState()...)
	}
	err = eachReferrer(tx, c, func(_ *catalog.Collection, r *model.Reference) error {
		cp.Fixed = append(cp.Fixed, r.Match...)
		return nil
	})
	cp.Targets, cp.Fixed = sortedSet(cp.Targets), sortedSet(cp.Fixed)
	return cp, err
}

// addCopies starts copies. Each may replace a copy of its collection that stores nothing.
func (b *builder) addCopies(list []plannedCopy) {
	for i := range list {
		cp, n := &list[i], len(b.Copies)
		b.Copies = append(slices.DeleteFunc(b.Copies, func(o entity.Copy) bool { return o.ID == cp.ID }), cp.Copy)
		b.Total += cp.entities
		if len(b.Copies) == n {
			b.tx.Batch.DeleteRange(b.marks(&cp.Copy).Range(b.tx.Partition))
		}
		tables.CopySettings.In(b.tx.App).Put(b.tx.Batch, cp.ID, cp.settings)
	}
}

func (b *builder) marks(cp *entity.Copy) tables.Table[entity.Seq, struct{}] {
	return tables.Marks.In(b.tx.App).Of(cp.ID)
}

// violate records that an entity does not satisfy the deployment, which therefore fails.
func (b *builder) violate(collection string, id entity.ID, reason string) {
	b.Violations++
	if len(b.Examples) < entity.MaxViolations {
		b.Examples = append(b.Examples, entity.Violation{Collection: collection, Entity: id, Reason: fault.Ellipsize(reason, entity.MaxViolationText)})
	}
}

// free suspends the work budget until the returned function is called. The work in between is added
// to tx.CopyWork instead.
func free(tx *Tx) (resume func()) {
	meter := tx.Meter
	tx.Meter.Limit, tx.Meter.Ceiling = 0, 0
	return func() {
		tx.CopyWork += tx.Meter.Used - meter.Used
		meter.OnLarge = tx.Meter.OnLarge
		tx.Meter = meter
		if tx.CopyWork > work.Large {
			tx.Meter.MarkLarge()
		}
	}
}

// checkCopyWork stops a speculative command before it changes another entity, if the command has
// reached its limit of work on copies. The first entity therefore always passes.
func checkCopyWork(tx *Tx) error {
	if tx.MaxCopyWork == 0 || tx.CopyWork < tx.MaxCopyWork {
		return nil
	}
	tx.CopyWorkExceeded = true
	return errors.New("limit of work on copies exceeded")
}

// trackWrite must be called before an entity's record is created or changed. It overwrites tx.Key
// and tx.Value.
func trackWrite(tx *Tx, at entity.End) error {
	if err := checkCopyWork(tx); err != nil {
		return err
	}
	return invalidate(tx, at, true)
}

// trackChange is like [trackWrite] for an update, or for a deletion if next is nil. It also checks
// the references of the copies to the entity.
func trackChange(tx *Tx, c *catalog.Collection, old, next *entity.Entity) error {
	pending, err := tx.Build(tx.App)
	if err != nil || pending.ID == 0 {
		return err
	}
	if err := checkCopyWork(tx); err != nil {
		return err
	}
	err = invalidate(tx, entity.End{Collection: c.ID, Seq: old.Seq}, next != nil)
	for i := 0; i < len(pending.Copies) && err == nil; i++ {
		if cp := &pending.Copies[i]; slices.Contains(cp.Targets, c.Name) {
			err = checkTarget(tx, cp, c.Name, old, next)
		}
	}
	return err
}

// invalidate removes an entity from its collection's copy, and sets or removes its mark.
func invalidate(tx *Tx, at entity.End, mark bool) error {
	pending, err := tx.Build(tx.App)
	if cp := pending.Copy(at.Collection); err != nil || cp == nil || cp.IsAhead(at.Seq) {
		return err
	}
	defer free(tx)()
	b, err := builderOf(tx)
	if err != nil {
		return err
	}
	cp := b.Copy(at.Collection)
	if mark {
		b.marked = true
		b.marks(cp).Put(tx.Batch, at.Seq, struct{}{})
	} else {
		b.marks(cp).Delete(tx.Batch, at.Seq)
	}
	if cp.Storage == 0 {
		return nil
	}
	e, copied, err := b.entityAt(cp, at.Seq)
	if err != nil || !copied {
		return err
	}
	original, _, err := entityAt(tx, nil, cp.ID, at.Seq)
	if err != nil {
		return err
	}
	c, err := b.copies.Copy(tx.App, cp)
	if err == nil {
		err = tx.copied.Build(&c.Collection, &c.Settings.Plan, &e)
	}
	if err != nil {
		return err
	}
	tx.Batch.Delete(keys.AppendEntity(nil, tx.Partition, tx.App, cp.Storage, at.Seq))
	for _, entry := range tx.copied.Entries() {
		if keys.KindOf(entry.Key) != keys.KindUUID {
			tx.Batch.Delete(entry.Key)
		}
	}
	c.UpdateUses(at.Seq, tx.copied.Uses(), nil)
	c.UpdatePartiallyIndexed(tx.copied.HasOmissions(), false)
	if e.Rev != original.Rev {
		cp.Changed--
	}
	return b.grow(at, original.Usage()-e.Usage())
}

// entityAt reads an entity from a copy.
func (b *builder) entityAt(cp *entity.Copy, seq entity.Seq) (entity.Entity, bool, error) {
	raw, found, err := b.tx.Batch.Get(nil, keys.AppendEntity(nil, b.tx.Partition, b.tx.App, cp.Storage, seq))
	if err != nil || !found {
		return entity.Entity{}, false, err
	}
	e, err := entity.DecodeRecord(raw)
	return e, err == nil, err
}

// grow adds to the bytes with which the application and an entity's creator will be charged.
func (b *builder) grow(at entity.End, delta int64) error {
	tx := b.tx
	b.Growth += delta
	if u, _ := tx.Ledger.Get(tx.App); delta == 0 || u.Creators == 0 {
		return nil
	}
	creator, found, err := tables.Creators.In(tx.App).Get(tx.Batch, at)
	if err != nil || !found {
		return err
	}
	sum, _, err := tables.UserGrowth.In(tx.App).Get(tx.Batch, creator)
	tables.UserGrowth.In(tx.App).Put(tx.Batch, creator, sum+delta)
	return err
}

// checkTarget handles the update or deletion of an entity that a copy may refer to.
func checkTarget(tx *Tx, cp *entity.Copy, collection string, old, next *entity.Entity) error {
	defer free(tx)()
	b, err := builderOf(tx)
	if err != nil {
		return err
	}
	c, err := b.copies.Copy(tx.App, cp)
	for i := 0; err == nil && i < len(c.Model().References); i++ {
		r, affected := &c.Model().References[i], next == nil
		if r.Collection != collection {
			continue
		}
		if !affected {
			affected, err = differ(tx, old, next, r.Match)
		}
		if err != nil || !affected {
			continue
		}
		if next == nil { // A cascade or the client may still delete the dependents.
			tables.MissingTargets.In(tx.App).Of(tables.Constraint{Collection: cp.ID, Number: r.Number}).Put(tx.Batch, old.ID, struct{}{})
			b.marked = true
		} else {
			err = b.violateDependent(cp, r, old.ID)
		}
	}
	return err
}

// violateDependent records a violation if an entity in a copy refers to the given target.
func (b *builder) violateDependent(cp *entity.Copy, r *model.Reference, target entity.ID) error {
	c, err := b.copies.Copy(b.tx.App, cp)
	if err != nil {
		return err
	}
	seqs, err := otherEntities(b.tx, c, r.Number, target[:], 0, 1)
	if err != nil || len(seqs) == 0 {
		return err
	}
	e, _, err := b.entityAt(cp, seqs[0])
	b.violate(cp.Collection, e.ID, danglingReason(r))
	return err
}

func danglingReason(r *model.Reference) string {
	return fmt.Sprintf("property %s must be %s of a matching entity in collection %s", r.Name, model.ExpectedValue(&r.Reference), r.Collection)
}

// isBeingCascaded reports whether the dependents of a deleted target of r are still being removed.
func isBeingCascaded(tx *Tx, r *model.Reference, id entity.ID) (bool, error) {
	target, err := tx.Peek(r.Collection)
	if err != nil || !target.Exists {
		return false, err
	}
	return tables.Cascades.In(tx.App).Of(target.ID).Has(tx.Batch, id)
}

// isComplete reports whether no entity is marked and no reference lacks its target. It resolves
// missing targets until the command has done a slice of work.
func (b *builder) isComplete() (complete bool, err error) {
	tx := b.tx
	complete = true
	lower, upper := tables.Marks.In(tx.App).Range(tx.Partition)
	err = tx.Unmetered.Scan(lower, upper, func(_, _ []byte) bool { complete = false; return false })
	for i := 0; i < len(b.Copies) && err == nil; i++ {
		cp := &b.Copies[i]
		if len(cp.Targets) == 0 {
			continue
		}
		var c *catalog.Collection
		c, err = b.copies.Copy(tx.App, cp)
		for k := 0; err == nil && k < len(c.Model().References); k++ {
			var resolved bool
			resolved, err = b.resolveMissing(cp, &c.Model().References[k])
			complete = complete && resolved
		}
	}
	return complete, err
}

// maxResolved is the number of missing targets of one reference that a command resolves.
const maxResolved = 2000

// resolveMissing removes the missing targets of a reference whose cascades have finished, and
// reports whether none remain.
func (b *builder) resolveMissing(cp *entity.Copy, r *model.Reference) (resolved bool, err error) {
	tx := b.tx
	var ids []entity.ID
	missing := tables.MissingTargets.In(tx.App).Of(tables.Constraint{Collection: cp.ID, Number: r.Number})
	err = tables.Scan(tx.Batch, missing, entity.ID{}, func(id entity.ID, _ struct{}) (bool, error) {
		ids = append(ids, id)
		return len(ids) < maxResolved && tx.Meter.Used < tx.Slice, nil
	})
	resolved = len(ids) < maxResolved
	for _, id := range ids {
		if err != nil || tx.Meter.Used >= tx.Slice {
			return false, err
		}
		var waits bool
		waits, err = isBeingCascaded(tx, r, id)
		if resolved = resolved && !waits; err == nil && !waits {
			missing.Delete(tx.Batch, id)
			err = b.violateDependent(cp, r, id)
		}
	}
	return resolved, err
}

// BuildStep applies a [command.BuildStep].
func BuildStep(tx *Tx, op *command.BuildStep) (txn.Result, error) {
	b, err := builderFor(tx, op.Deployment)
	if err != nil {
		return txn.Result{}, err
	}
	cp := b.Copy(op.Collection)
	if cp == nil {
		return txn.Result{}, command.Reject(fault.EntityNotFound, "deployment %d is not building collection %d", b.ID, op.Collection)
	}
	active, err := Open(tx, cp.Collection, nil)
	if err != nil || op.Scans && op.After != cp.Cursor {
		return txn.Result{}, err
	}
	done, err := tx.EachItem(len(op.Items), func(i int) error {
		if op.Scans != cp.IsAhead(op.Items[i].Seq) {
			return nil
		}
		if i == 0 {
			tx.Meter.Limit = tx.RewriteLimit()
		}
		return b.process(cp, active, &op.Items[i], i == 0)
	})
	quota, composites := tx.Ledger.Quota(tx.App), tx.Ledger.Used(tx.App, tables.CompositeBytes)+uint64(max(b.CompositeGrowth, 0))
	if err == nil && (b.Growth > 0 && !tx.Ledger.Fits(tx.App, b.Growth) || b.CompositeGrowth > 0 && composites > uint64(usage.AdminCeiling)*tables.CompositeBytes.Limit(quota)) {
		err = command.Reject(fault.QuotaExceeded, "the new entities or indexes exceed the application's storage quota")
	}
	return txn.Result{Outcome: command.Outcome{Remaining: len(op.Items) - done}}, err
}

// process handles one item of a step. If the work limit stops it, it has changed nothing, unless
// mustFinish is set; the entity is then a violation.
func (b *builder) process(cp *entity.Copy, active *catalog.Collection, item *command.BuildItem, mustFinish bool) error {
	tx, scanning := b.tx, cp.IsAhead(item.Seq)
	if !scanning {
		if marked, err := b.marks(cp).Has(tx.Batch, item.Seq); err != nil || !marked {
			return err
		}
	}
	e, found, err := entityAt(tx, nil, cp.ID, item.Seq)
	stale := found && e.Rev != item.Rev
	// A tolerable entity is also copied, because a confirmation would not waive its other violations.
	if found && !stale && cp.Storage != 0 && (item.Violation == "" || item.Tolerable) {
		err = b.copyEntity(cp, active, &e, item.JSON)
	}
	switch rejection := command.RejectionCause(err); {
	case rejection != nil && (mustFinish || !txn.IsOverBudget(err)):
		b.violate(cp.Collection, e.ID, rejection.Message)
	case err != nil:
		return err
	case found && !stale && item.Violation != "":
		b.violate(cp.Collection, e.ID, item.Violation)
		if item.Tolerable {
			b.Tolerable++
		}
	}
	switch {
	case scanning && stale:
		b.marks(cp).Put(tx.Batch, item.Seq, struct{}{})
	case !scanning && !stale:
		b.marks(cp).Delete(tx.Batch, item.Seq)
	}
	if scanning {
		cp.Cursor = item.Seq
		if found {
			b.Scanned++
		}
	}
	return nil
}

// copyEntity stores an entity in a copy, with new properties unless migrated is empty. If it
// returns a rejection, it has written nothing.
func (b *builder) copyEntity(cp *entity.Copy, active *catalog.Collection, original *entity.Entity, migrated []byte) error {
	tx := b.tx
	c, err := b.copies.Copy(tx.App, cp)
	if err != nil {
		return err
	}
	var unique []string
	for _, u := range active.Settings.Unique {
		unique = append(unique, u.Name)
	}
	if err := c.Prepare(unique); err != nil {
		return err
	}
	e := *original
	e.Generation = c.Settings.Plan.Generation
	if len(migrated) > 0 {
		e.JSON, e.Rev, e.Modified = migrated, active.Next, max(tx.Time, e.Modified+1)
		if err := cmp.Or(checkMigrated(tx, cp, original, &e), modelError(model.CheckVectors(&tx.Meter, &c.Settings, original.JSON, e.JSON))); err != nil {
			return err
		}
	}
	if err := buildError(tx.copied.Build(&c.Collection, &c.Settings.Plan, &e)); err != nil {
		return err
	}
	writes, err := checkCopied(tx, c, active, &e)
	if err == nil && cp.IsAhead(e.Seq) {
		err = b.growComposites(active, original)
	}
	if err != nil {
		return err
	}
	if err := c.Register(); err != nil {
		return err
	}
	applyModelWrites(tx, writes)
	putEntity(tx, c, &e)
	for _, entry := range tx.copied.Entries() {
		if keys.KindOf(entry.Key) != keys.KindUUID { // The UUID maps to the collection, not to a storage.
			tx.Unmetered.Set(entry.Key, entry.Value)
		}
	}
	c.UpdateUses(e.Seq, nil, tx.copied.Uses())
	c.UpdatePartiallyIndexed(false, tx.copied.HasOmissions())
	if len(migrated) > 0 {
		active.Revised()
		cp.Changed++
	}
	return b.grow(entity.End{Collection: cp.ID, Seq: e.Seq}, e.Usage()-original.Usage())
}

// checkMigrated rejects the result of a migration if it is too large or changes a fixed property.
func checkMigrated(tx *Tx, cp *entity.Copy, original, e *entity.Entity) error {
	if err := revision.CheckSize(e.JSON); err != nil {
		return err
	}
	changed, err := differ(tx, original, e, cp.Fixed)
	for i := 0; changed && err == nil; i++ {
		if found, err := differ(tx, original, e, cp.Fixed[i:i+1]); found || err != nil {
			return cmp.Or(err, command.Reject(fault.IllegalArgument,
				"a migration must not change property %s, because the server, a sequence or the match of a reference depends on it", cp.Fixed[i]))
		}
	}
	return err
}

// checkCopied checks an entity, whose entries are in tx.copied, against the constraints of a copy,
// and charges for writing it. It returns the writes that must accompany the entity.
func checkCopied(tx *Tx, c, active *catalog.Collection, e *entity.Entity) ([]modelWrite, error) {
	d := &draft{entity: *e}
	for _, entry := range tx.copied.Entries() {
		if number, hash, ok := keys.DecodeKeyEntry(entry.Key); ok {
			if err := claimKey(tx, d, c, nil, c.Settings.Plan.Constraint(number), hash); err != nil {
				return nil, err
			}
		}
	}
	rules := &command.Rules{Collection: c.Name, Type: "entity"}
	if err := cmp.Or(checkKey(c, rules, tx.copied.InvalidKey(), d.violated), checkUnique(tx, c, rules, &tx.copied, nil, e)); err != nil {
		return nil, err
	}
	for _, r := range c.Model().References {
		r.MemberOf = "" // A membership is required only when a reference is written.
		values, err := propertyValues(tx, e, append([]string{r.Property}, r.Match...)...)
		if err != nil {
			return nil, err
		}
		ids, valid, err := targetsOf(tx, &r, values[0])
		for i := 0; i < len(ids) && valid && err == nil; i++ {
			valid, err = isValidReference(tx, &r, ids[i], values)
			if err == nil && !valid {
				valid, err = isBeingCascaded(tx, &r, ids[i])
				missing := tables.MissingTargets.In(tx.App).Of(tables.Constraint{Collection: c.ID, Number: r.Number})
				d.modelWrites = append(d.modelWrites, modelWrite{key: missing.Key(tx.Partition, ids[i])})
			}
		}
		if err != nil || !valid {
			return nil, cmp.Or(err, command.Reject(fault.InvalidReference, "%s", danglingReason(&r)))
		}
	}
	for i := range c.Model().Sequences {
		s := &c.Model().Sequences[i]
		if active.Settings.Plan.Constraint(s.Number) != nil {
			continue
		}
		n, err := numberingOf(tx, e, s)
		if err == nil && n.value != nil {
			err = cmp.Or(n.check(s), planCounter(tx, d, c, nil, s))
		}
		if err != nil {
			return nil, err
		}
	}
	return d.modelWrites, tx.Charge(recordCost(e) + tx.copied.Cost(txn.PriceSet, txn.PriceWriteByte))
}

// growComposites estimates the growth of the composite indexes, which matters only under a quota.
// It must be called only during the scan, so that no entity counts twice.
func (b *builder) growComposites(active *catalog.Collection, original *entity.Entity) error {
	tx := b.tx
	if tx.Ledger.Quota(tx.App) == 0 || tx.copied.CompositeBytes() == 0 && len(active.Settings.Plan.Composites)+len(active.Settings.Older) == 0 {
		return nil
	}
	err := buildStoredEntries(tx, active, original)
	if err == nil {
		b.CompositeGrowth += usage.CompositeGrowth(tx.before.CompositeBytes(), tx.copied.CompositeBytes())
	}
	return err
}

// maxRecountedNames limits the bytes of former property names, and of new ones, that an activation
// reads. It is part of the replication protocol.
const maxRecountedNames = 16 << 20

// switchTo replaces a collection's entities and indexes with a complete copy. The collection must
// already have its new settings.
func (b *builder) switchTo(cp *entity.Copy) error {
	tx := b.tx
	if cp.Storage == 0 {
		return nil
	}
	active, err := Open(tx, cp.Collection, nil)
	if err != nil {
		return err
	}
	// The deployment itself may have written roles or groups, which have no migrations.
	written, err := tables.Keys(tx.Batch, b.marks(cp))
	for i := 0; i < len(written) && err == nil; i++ {
		var e entity.Entity
		if e, _, err = entityAt(tx, nil, cp.ID, written[i]); err == nil && !e.ID.IsZero() {
			err = b.copyEntity(cp, active, &e, nil)
		}
	}
	if err != nil {
		return err
	}
	c, err := b.copies.Copy(tx.App, cp)
	if err = cmp.Or(err, b.copies.Flush()); err != nil {
		return err
	}
	tx.Ledger.ReplaceNames(tx.App, active.Storage, cp.Storage, maxRecountedNames/len(b.Copies))
	deleteStorage(tx, active.Storage)
	duplicates := tables.Duplicates.In(tx.App)
	lower, _ := duplicates.Of(tables.Constraint{Collection: cp.ID}).Range(tx.Partition)
	_, upper := duplicates.Of(tables.Constraint{Collection: cp.ID, Number: math.MaxUint32}).Range(tx.Partition)
	tx.Batch.DeleteRange(lower, upper)
	active.SwitchTo(c)
	tx.Notify(cp.ID)
	touch(tx, cp.Collection)
	if cp.Changed == 0 || !active.Journaled {
		return nil
	}
	// The journal lacks the migrations' changes, so its subscribers must start over.
	head, _, err := tables.Journals.Of(tx.App).Get(tx.Batch, cp.ID)
	head.Floor = tx.AppIndex()
	cutJournal(tx, cp.ID, head, head.Floor)
	return err
}
