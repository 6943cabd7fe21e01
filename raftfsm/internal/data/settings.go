package data

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/constraints"
	"github.com/trellisdb/trellis/raftfsm/internal/lookup"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/raftfsm/internal/write"
	"github.com/trellisdb/trellis/raftfsm/internal/writepause"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// PutSettings applies a [command.PutSettings].
func PutSettings(tx *Tx, op *command.PutSettings) (txn.Result, error) {
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	next, err := nextSettings(tx, c, op, false)
	if err != nil {
		return txn.Result{}, err
	}
	if err := checkConstants(tx, c, &next); err != nil {
		return txn.Result{}, err
	}
	keepRestoreLock(c, &next)
	if err := expandRules(&next); err != nil {
		return txn.Result{}, err
	}
	if next.Modeled {
		if err := completeModel(tx, c, &next, declared); err != nil {
			return txn.Result{}, err
		}
	}
	if err := listTimes(tx, c, &next, &command.CollectionChange{Settings: *op}, declared); err != nil {
		return txn.Result{}, err
	}
	saved := savedRules{c.Name, c.Settings.Rules, op.By == importAuthor, c.Settings.Model}
	if err := applySettings(tx, c, next, op.Task); err != nil {
		return txn.Result{}, err
	}
	return txn.Result{}, resolveSaved(tx, declared, saved)
}

// nextSettings validates op and returns the settings that result from applying it to a collection.
func nextSettings(tx *Tx, c *catalog.Collection, op *command.PutSettings, allowRoles bool) (next entity.Settings, err error) {
	if err := lookup.CheckNotDropping(c); err != nil {
		return next, err
	}
	next = c.Settings
	if op.Replace {
		next = withDefaultIndexes(next)
	}
	if err := tx.Charge(settingsCost(op, &c.Settings)); err != nil {
		return next, err
	}
	if f := op.Fields; f != nil {
		if next.Plan.Fields, err = fieldsOf(f.List); err != nil {
			return next, err
		}
		if next.Plan.Declared, err = fieldsOf(f.Declared); err != nil {
			return next, err
		}
		next.Plan.None, next.Plan.All = f.None, f.All && !f.None
	}
	if op.Composites != nil {
		if next.Plan.Composites, err = compositesOf(*op.Composites); err != nil {
			return next, err
		}
	}
	for _, text := range []struct {
		to   *string
		from *string
	}{{&next.QueueIndex, op.QueueIndex}, {&next.IndexConsistency, op.IndexConsistency}, {&next.Region, op.Region}, {&next.UpdatedBy, &op.By}} {
		if text.from == nil {
			continue
		}
		if len(*text.from) > catalog.MaxName {
			return next, command.Reject(fault.IllegalArgument, "setting value is too long: %d bytes", len(*text.from))
		}
		*text.to = *text.from
	}
	if err := setRules(&next, op.Rules, op.Stamp, allowRoles, true); err != nil {
		return next, err
	}
	if s := op.Schema; s != nil {
		if len(*s) > entity.MaxSchema {
			return next, command.Reject(fault.IllegalArgument, "schema is too large: %d bytes (maximum %d)", len(*s), entity.MaxSchema)
		}
		next.Schema = *s
	}
	next.Declared, next.Updated = true, tx.Time
	return next, nil
}

// settingsCost returns the cost of validating new settings, and of comparing them with the current
// ones.
func settingsCost(op *command.PutSettings, current *entity.Settings) work.Units {
	fields := current.Plan.Fields
	if op.Fields != nil {
		fields = slices.Concat(op.Fields.List, op.Fields.Declared)
	}
	cost := txn.PriceNewCollection
	for _, field := range fields { // The cost is quadratic because the fields are compared pairwise.
		cost += work.Of(min(len(fields), entity.MaxFields), 10+work.Units(len(field)/8))
	}
	if op.Schema != nil {
		cost += work.Of(len(*op.Schema), txn.PriceWriteByte)
	}
	rules := cmp.Or(op.Rules, &current.Rules)
	for i := range rules {
		cost += work.Of(len(rules[i].Tree), txn.PriceRuleByte)
	}
	return cost
}

// ClearSettings applies a [command.ClearSettings].
func ClearSettings(tx *Tx, op *command.ClearSettings) (txn.Result, error) {
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	if !c.Live() {
		return txn.Result{}, nil
	}
	next := withDefaultIndexes(c.Settings)
	next.Declared = false
	next.Updated = 0
	next.UpdatedBy = ""
	keepRestoreLock(c, &next)
	return txn.Result{}, applySettings(tx, c, next, op.Task)
}

// setRules replaces the row-level rules and the server-assigned properties in next. A nil argument
// keeps the current value. New rules may use team roles only if allowRoles is set, and subqueries
// only if allowSubqueries is set.
func setRules(next *entity.Settings, rules *entity.RowRules, stamp *string, allowRoles, allowSubqueries bool) error {
	if rules != nil {
		next.Rules = *rules
	}
	if stamp != nil {
		next.Stamp = *stamp
	}
	parsed, err := rule.ParseStamp(next.Stamp)
	if err != nil {
		return command.RejectWith(err)
	}
	next.Plan.Stamped = parsed.Folded()
	for i := range next.Rules {
		if next.Rules[i].Tree == "" {
			continue
		}
		r, err := rule.Decode(next.Rules[i].Tree)
		if err != nil {
			return command.Reject(fault.IllegalArgument, "malformed %s rule", entity.RuleNames[i])
		}
		if rules != nil && usesDisallowedFeature(r, allowRoles, allowSubqueries) {
			return command.Reject(fault.IllegalArgument, "malformed %s rule", entity.RuleNames[i])
		}
	}
	return nil
}

// usesDisallowedFeature reports whether a rule uses roles or subqueries without being allowed to.
func usesDisallowedFeature(r *rule.Rule, allowRoles, allowSubqueries bool) bool {
	if !allowRoles && r.UsesRoles() {
		return true
	}
	return !allowSubqueries && len(r.Subqueries()) > 0
}

// withDefaultIndexes returns s with its index settings reset to the defaults. The index generation
// number, row-level rules and schema are preserved.
func withDefaultIndexes(s entity.Settings) entity.Settings {
	s.Plan = entity.IndexPlan{Generation: s.Plan.Generation, All: true, Stamped: s.Plan.Stamped, Constraints: s.Plan.Constraints, OrdinaryName: s.Plan.OrdinaryName, Words: s.Plan.Words}
	s.QueueIndex = ""
	s.IndexConsistency = ""
	s.Region = ""
	return s
}

// fieldsOf validates, case-folds and deduplicates a list of property names.
func fieldsOf(list []string) (fields []string, err error) {
	if len(list) > entity.MaxFields {
		return nil, command.Reject(fault.IllegalArgument, "too many indexed fields: %d (maximum %d)", len(list), entity.MaxFields)
	}
	for _, name := range list {
		name = casefold.String(name)
		if name == "" || len(name) > index.MaxPath {
			return nil, command.Reject(fault.IllegalArgument, "invalid field name length: %d bytes", len(name))
		}
		if !slices.Contains(fields, name) {
			fields = append(fields, name)
		}
	}
	return fields, nil
}

// compositesOf validates and case-folds composite index definitions. The returned indexes are not
// numbered yet.
func compositesOf(list [][]entity.CompositeKey) (composites []entity.Composite, err error) {
	if len(list) > entity.MaxComposites {
		return nil, command.Reject(fault.IllegalArgument, "too many composite indexes: %d (maximum %d)", len(list), entity.MaxComposites)
	}
	for _, declared := range list {
		if n := len(declared); n < entity.MinCompositeKeys || n > entity.MaxCompositeKeys {
			return nil, command.Reject(fault.IllegalArgument, "composite index must have %d to %d properties (got %d)", entity.MinCompositeKeys, entity.MaxCompositeKeys, n)
		}
		c := entity.Composite{Keys: make([]entity.CompositeKey, len(declared))}
		for i, key := range declared {
			name := casefold.String(key.Property)
			switch {
			case name == "" || len(name) > index.MaxPath:
				return nil, command.Reject(fault.IllegalArgument, "invalid property name length in composite index: %d bytes", len(name))
			case name == "type":
				return nil, command.Reject(fault.IllegalArgument, "composite index must not include \"type\", because all entities in a collection have the same type")
			case slices.ContainsFunc(c.Keys[:i], func(k entity.CompositeKey) bool { return k.Property == name }):
				return nil, command.Reject(fault.IllegalArgument, "duplicate property %s in composite index", command.Excerpt(name))
			}
			c.Keys[i] = entity.CompositeKey{Property: name, Desc: key.Desc}
		}
		if slices.ContainsFunc(composites, func(o entity.Composite) bool { return slices.Equal(o.Keys, c.Keys) }) {
			return nil, command.Reject(fault.IllegalArgument, "duplicate composite index")
		}
		composites = append(composites, c)
	}
	return composites, nil
}

// maxReplannedBytes is the size of a collection's settings above which it gets no further older
// plan. It bounds the memory of a cascade, which loads all referrers regardless of its budget.
const maxReplannedBytes = 512 << 10

// canAddPlan reports whether a collection with the given older plans may get another one.
func canAddPlan(c *catalog.Collection, older []entity.IndexPlan) bool {
	return len(older) == 0 || (len(older) < entity.MaxPlans && c.SettingsSize() <= maxReplannedBytes)
}

// applySettings replaces a collection's settings. If the index plan changes, it schedules a task
// that reindexes the existing entities. Until then, those entities keep the index entries of the
// old plan.
func applySettings(tx *Tx, c *catalog.Collection, next entity.Settings, task entity.ID) error {
	if err := planRuleIndexes(c, &next); err != nil {
		return err
	}
	next.Plan.GeoJSON = next.Plan.GeoJSON || c.Settings.Plan.GeoJSON
	changes := numberComposites(&next, &c.Settings.Plan) || !samePlan(&next.Plan, &c.Settings.Plan)
	current := c.Count
	for _, o := range c.Older {
		current -= o.Count
	}
	// The marks alone do not justify a reindex.
	next.Plan.MarksRepeats = c.Settings.Plan.MarksRepeats || changes || current == 0
	older := c.Older
	if changes {
		if current > 0 {
			if !canAddPlan(c, next.Older) {
				return command.Reject(fault.Conflict, "%d earlier settings changes are still being indexed; retry later", len(next.Older))
			}
			next.Older = append(slices.Clip(next.Older), c.Settings.Plan)
			older = append(slices.Clip(older), storage.GenerationCount{Generation: c.Settings.Plan.Generation, Count: current})
		}
		next.Plan.Generation++
	}
	var job *entity.Task
	if changes && len(older) > 0 {
		var err error
		if job, err = planReindex(tx, c, next.Plan.Generation, task, 0); err != nil {
			return err
		}
		job.Total = c.Count
		next.Job = task
	}
	if err := c.Register(); err != nil {
		return err
	}
	c.SetSettings(next, older)
	tx.Notify(c.ID) // Live queries can depend on the settings of a collection without a journal.
	if job != nil {
		return tx.PutTask(job)
	}
	return nil
}

// samePlan reports whether two index plans cover the same properties and require the same
// properties to be indexed in oversized entities. It ignores composite indexes.
func samePlan(a, b *entity.IndexPlan) bool {
	covers := func(a, b *entity.IndexPlan) bool {
		missing := func(field string) bool {
			return !slices.Contains(b.Fields, field) && !slices.Contains(b.Declared, field)
		}
		return !slices.ContainsFunc(a.Fields, missing) && !slices.ContainsFunc(a.Declared, missing)
	}
	sameEntries := func(x, y entity.Constraint) bool {
		return x.Number == y.Number && x.ListsExempt == y.ListsExempt && x.Symbols == y.Symbols
	}
	if a.OrdinaryName != b.OrdinaryName || !slices.EqualFunc(a.Constraints, b.Constraints, sameEntries) {
		return false
	}
	if a.Words.Limited != b.Words.Limited || !slices.Equal(a.Words.Paths, b.Words.Paths) {
		return false
	}
	return a.None == b.None && a.All == b.All && a.GeoJSON == b.GeoJSON && slices.Equal(a.Stamped, b.Stamped) && slices.Equal(a.Required, b.Required) &&
		(a.All || (covers(a, b) && covers(b, a)))
}

// numberComposites assigns numbers to the composite indexes in s and reports whether the set of
// indexes differs from the previous plan. An index that exists in the previous plan keeps its
// number.
func numberComposites(s *entity.Settings, before *entity.IndexPlan) (changes bool) {
	s.Plan.Composites = slices.Clone(s.Plan.Composites)
	for i := range s.Plan.Composites {
		c := &s.Plan.Composites[i]
		at := slices.IndexFunc(before.Composites, func(o entity.Composite) bool { return slices.Equal(o.Keys, c.Keys) })
		if at >= 0 {
			c.Number = before.Composites[at].Number
			continue
		}
		s.Composites++
		c.Number, changes = s.Composites, true
	}
	return changes || len(s.Plan.Composites) != len(before.Composites)
}

// planReindex validates and returns a task that reindexes a collection.
func planReindex(tx *Tx, c *catalog.Collection, generation uint32, id entity.ID, updated int64) (*entity.Task, error) {
	t := &entity.Task{
		ID: id, Kind: entity.TaskReindex, App: tx.App, Priority: entity.Normal, State: entity.TaskReady,
		Created: tx.Time, NotBefore: max(tx.Time, 0),
		Body: entity.AppendWalk(nil, &entity.Walk{Collection: c.Name, Next: 1, Until: c.Next, Generation: generation, Time: updated}),
	}
	if err := txn.CheckTask(t); err != nil {
		return nil, err
	}
	_, known, err := tables.Tasks.Get(tx.Batch, id)
	if err != nil {
		return t, err
	}
	if known {
		return t, command.Reject(fault.Conflict, "task %s already exists", id)
	}
	return t, tx.CheckTaskLimit()
}

// Reindex applies a [command.Reindex].
func Reindex(tx *Tx, op *command.Reindex) (txn.Result, error) {
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	if !c.Live() {
		return txn.Result{}, command.Reject(fault.ServiceResourceNotFound, "collection %s not found", command.Excerpt(op.Collection))
	}
	if op.Task.IsZero() {
		return txn.Result{}, resolveAgain(tx, declared, c.Name)
	}
	if hasOutdatedSearch(tx, &c.Settings) && canAddPlan(c, c.Settings.Older) {
		if err := upgradeSearch(tx, c, op.Task); err != nil {
			return txn.Result{}, err
		}
		if c.Settings.Job == op.Task { // An empty collection has no task yet.
			return txn.Result{}, nil
		}
	}
	if replan, err := reindexNeedsPlan(c); err != nil {
		return txn.Result{}, err
	} else if replan {
		next := c.Settings
		next.Reindexed = tx.Time
		return txn.Result{}, applySettings(tx, c, next, op.Task)
	}
	t, err := planReindex(tx, c, c.Settings.Plan.Generation, op.Task, op.Updated)
	if err != nil {
		return txn.Result{}, err
	}
	for _, o := range c.Older {
		t.Total += o.Count
	}
	next := c.Settings
	next.Reindexed, next.Job = tx.Time, op.Task
	c.SetSettings(next, c.Older)
	return txn.Result{}, tx.PutTask(t)
}

func checkSeqCount(seqs []entity.Seq) error {
	if len(seqs) > command.MaxSeqs {
		return command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(seqs), command.MaxSeqs)
	}
	return nil
}

// eachEntity calls visit for each existing entity in seqs, and stops under the same conditions as
// [txn.Tx.EachItem]. The callback receives the entity's index in seqs. The returned result records
// how many elements of seqs were not processed.
func eachEntity(tx *Tx, c *catalog.Collection, seqs []entity.Seq, visit func(i int, e *entity.Entity) error) (txn.Result, error) {
	if !c.Exists {
		return txn.Result{}, nil
	}
	done, err := tx.EachItem(len(seqs), func(i int) error {
		e, found, err := tx.Finder.EntityAt(c.ID, seqs[i])
		if err != nil || !found {
			return err
		}
		return visit(i, &e)
	})
	return txn.Result{Outcome: command.Outcome{Remaining: len(seqs) - done}}, err
}

// ReindexStep applies a [command.ReindexStep].
func ReindexStep(tx *Tx, op *command.ReindexStep) (txn.Result, error) {
	if err := checkSeqCount(op.Seqs); err != nil {
		return txn.Result{}, err
	}
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	tx.pause.NoteWrite(writepause.Subject{Collection: c.Name}) // Reindexing invalidates the reads of queries.
	return eachEntity(tx, c, op.Seqs, func(i int, e *entity.Entity) error {
		if e.Generation == c.Settings.Plan.Generation {
			return nil
		}
		return tx.WithLargeFirstItem(i, func() error { return reindexEntity(tx, c, i, e) })
	})
}

// reindexEntity reindexes item i of a step. An entity that cannot be reindexed keeps its old index
// entries, and the task reports it.
func reindexEntity(tx *Tx, c *catalog.Collection, i int, e *entity.Entity) error {
	c.DiscardProvisional()
	d, err := tx.Writer.PrepareUpdate(write.Reindex, c, nil, e, nil)
	if command.RejectionCause(err) != nil && !tx.StopsAt(i, err) {
		return nil
	}
	if err != nil {
		return err
	}
	_, err = tx.Writer.Commit(d)
	return err
}

// ClearStep applies a [command.ClearStep].
func ClearStep(tx *Tx, op *command.ClearStep) (txn.Result, error) {
	if tx.App == entity.Management {
		return txn.Result{}, errManagementDeletion()
	}
	if err := checkSeqCount(op.Seqs); err != nil {
		return txn.Result{}, err
	}
	c, err := tx.Finder.Open(op.Collection, nil)
	if err != nil {
		return txn.Result{}, err
	}
	var res txn.Result
	err = tx.Writer.DeleteMany(write.Clear, func(deleter *write.Deleter) (err error) {
		res, err = eachEntity(tx, c, op.Seqs, func(_ int, e *entity.Entity) error {
			if op.Before != 0 && e.Modified >= op.Before {
				return nil
			}
			err := deleter.Delete(c, e)
			if constraints.IsRestricted(err) {
				return nil
			}
			return err
		})
		return err
	})
	return res, err
}
