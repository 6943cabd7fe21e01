package raftfsm

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/work"
)

func (m *Machine) putSettings(cmd *command.Command, op *command.PutSettings) (result, error) {
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil {
		return result{}, err
	}
	next, err := m.nextSettings(cmd, c, op, false)
	if err == nil && next.Modeled {
		err = m.completeModel(c, &next)
	}
	if err != nil {
		return result{}, err
	}
	return result{}, m.applySettings(cmd, c, next, op.Task)
}

// nextSettings validates op and returns the settings that result from applying it to a collection.
func (m *Machine) nextSettings(cmd *command.Command, c *catalog.Collection, op *command.PutSettings, allowRoles bool) (next entity.Settings, err error) {
	if err := checkNotDropping(c); err != nil {
		return next, err
	}
	if next = c.Settings; op.Replace {
		next = withDefaultIndexes(next)
	}
	if err := m.charge(settingsCost(op, &c.Settings)); err != nil {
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
	if err := setRules(&next, op.Rules, op.Stamp, allowRoles); err != nil {
		return next, err
	}
	if s := op.Schema; s != nil {
		if len(*s) > entity.MaxSchema {
			return next, command.Reject(fault.IllegalArgument, "schema is too large: %d bytes (maximum %d)", len(*s), entity.MaxSchema)
		}
		next.Schema = *s
	}
	next.Declared, next.Updated = true, cmd.Time
	return next, nil
}

// settingsCost returns the cost of validating new settings, and of comparing them with the current
// ones.
func settingsCost(op *command.PutSettings, current *entity.Settings) work.Units {
	fields := current.Plan.Fields
	if op.Fields != nil {
		fields = slices.Concat(op.Fields.List, op.Fields.Declared)
	}
	cost := priceNewCollection
	for _, field := range fields { // The cost is quadratic because the fields are compared pairwise.
		cost += work.Of(min(len(fields), entity.MaxFields), 10+work.Units(len(field)/8))
	}
	if op.Schema != nil {
		cost += work.Of(len(*op.Schema), priceWriteByte)
	}
	rules := cmp.Or(op.Rules, &current.Rules)
	for i := range rules {
		cost += work.Of(len(rules[i].Tree), priceRuleByte)
	}
	return cost
}

func (m *Machine) clearSettings(cmd *command.Command, op *command.ClearSettings) (result, error) {
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil || !c.Live() {
		return result{}, err
	}
	next := withDefaultIndexes(c.Settings)
	next.Declared, next.Updated, next.UpdatedBy = false, 0, ""
	return result{}, m.applySettings(cmd, c, next, op.Task)
}

// setRules replaces the row-level rules and the server-assigned properties in next. A nil argument
// keeps the current value. It always verifies that the indexes support the read rule, because the
// index settings may have changed.
// New rules may use team roles only if allowRoles is set, because replicas that run an earlier
// protocol reject such rules.
func setRules(next *entity.Settings, rules *entity.RowRules, stamp *string, allowRoles bool) error {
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
		if err != nil || rules != nil && !allowRoles && r.UsesRoles() {
			return command.Reject(fault.IllegalArgument, "malformed %s rule", entity.RuleNames[i])
		}
		if i != entity.RuleRead {
			continue
		}
		if err := r.ValidateIndexes(&next.Plan); err != nil {
			return command.RejectWith(err)
		}
	}
	return nil
}

// withDefaultIndexes returns s with its index settings reset to the defaults. The index generation
// number, row-level rules and schema are preserved.
func withDefaultIndexes(s entity.Settings) entity.Settings {
	s.Plan = entity.IndexPlan{Generation: s.Plan.Generation, All: true, Stamped: s.Plan.Stamped, Constraints: s.Plan.Constraints, OrdinaryName: s.Plan.OrdinaryName}
	s.QueueIndex, s.IndexConsistency, s.Region = "", "", ""
	return s
}

// fieldsOf validates, case-folds and deduplicates a list of property names.
func fieldsOf(list []string) (fields []string, err error) {
	if len(list) > entity.MaxFields {
		return nil, command.Reject(fault.IllegalArgument, "too many indexed fields: %d (maximum %d)", len(list), entity.MaxFields)
	}
	for _, name := range list {
		if name = keys.Fold(name); name == "" || len(name) > index.MaxPath {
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
			name := keys.Fold(key.Property)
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

// applySettings replaces a collection's settings. If the index plan changes, it schedules a task
// that reindexes the existing entities. Until then, those entities keep the index entries of the
// old plan.
func (m *Machine) applySettings(cmd *command.Command, c *catalog.Collection, next entity.Settings, task entity.ID) error {
	if err := m.planRuleIndexes(c, &next); err != nil {
		return err
	}
	changes := numberComposites(&next, &c.Settings.Plan) || !samePlan(&next.Plan, &c.Settings.Plan)
	current := c.Count
	for _, o := range c.Older {
		current -= o.Count
	}
	// Only protocol 11 makes a collection modeled. The marks alone do not justify a reindex.
	next.Plan.MarksRepeats = c.Settings.Plan.MarksRepeats || next.Modeled && (changes || current == 0)
	older := c.Older
	if changes {
		if current > 0 {
			if len(next.Older) >= entity.MaxPlans {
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
		if job, err = m.planReindex(cmd, c, next.Plan.Generation, task, 0); err != nil {
			return err
		}
		job.Total = c.Count
		next.Job = task
	}
	if err := c.Register(); err != nil {
		return err
	}
	c.SetSettings(next, older)
	if c.Journaled { // Wake live queries, because the new row-level rules may change their results.
		m.noteChange(c.App, c.ID)
	}
	if job != nil {
		return m.recordTask(job)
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
	if a.OrdinaryName != b.OrdinaryName || !slices.EqualFunc(a.Constraints, b.Constraints, func(x, y entity.Constraint) bool { return x.Number == y.Number }) {
		return false
	}
	return a.None == b.None && a.All == b.All && slices.Equal(a.Stamped, b.Stamped) && slices.Equal(a.Required, b.Required) &&
		(a.All || covers(a, b) && covers(b, a))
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
func (m *Machine) planReindex(cmd *command.Command, c *catalog.Collection, generation uint32, id entity.ID, updated int64) (*entity.Task, error) {
	t := &entity.Task{
		ID: id, Kind: entity.TaskReindex, App: cmd.App, Priority: entity.Normal, State: entity.TaskReady,
		Created: cmd.Time, NotBefore: max(cmd.Time, 0),
		Body: entity.AppendWalk(nil, &entity.Walk{Collection: c.Name, Next: 1, Until: c.Next, Generation: generation, Time: updated}),
	}
	if err := checkTask(t); err != nil {
		return nil, err
	}
	_, known, err := storage.ReadTask(m.batch, id)
	if err == nil && known {
		err = command.Reject(fault.Conflict, "task %s already exists", id)
	}
	if err == nil {
		err = m.checkTaskLimit(cmd.App)
	}
	return t, err
}

func (m *Machine) reindex(cmd *command.Command, op *command.Reindex) (result, error) {
	c, err := m.open(cmd.App, op.Collection, nil)
	if err == nil && !c.Live() {
		err = command.Reject(fault.ServiceResourceNotFound, "collection %s not found", command.Excerpt(op.Collection))
	}
	if err != nil {
		return result{}, err
	}
	if replan, err := m.reindexNeedsPlan(c); err != nil {
		return result{}, err
	} else if replan {
		next := c.Settings
		next.Reindexed = cmd.Time
		return result{}, m.applySettings(cmd, c, next, op.Task)
	}
	t, err := m.planReindex(cmd, c, c.Settings.Plan.Generation, op.Task, op.Updated)
	if err != nil {
		return result{}, err
	}
	for _, o := range c.Older {
		t.Total += o.Count
	}
	next := c.Settings
	next.Reindexed, next.Job = cmd.Time, op.Task
	c.SetSettings(next, c.Older)
	return result{}, m.recordTask(t)
}

func checkSeqCount(seqs []entity.Seq) error {
	if len(seqs) > command.MaxSeqs {
		return command.Reject(fault.IllegalArgument, "too many entities: %d (maximum %d)", len(seqs), command.MaxSeqs)
	}
	return nil
}

// eachEntity calls visit for each existing entity in seqs, and stops under the same conditions as
// [Machine.eachItem]. The callback receives the entity's index in seqs and must not retain the
// entity. The returned result records how many elements of seqs were not processed.
func (m *Machine) eachEntity(c *catalog.Collection, seqs []entity.Seq, visit func(i int, e *entity.Entity) error) (result, error) {
	if !c.Exists {
		return result{}, nil
	}
	done, err := m.eachItem(len(seqs), func(i int) error {
		if cap(m.stored) > maxArena {
			m.stored = nil
		}
		m.key = keys.AppendEntity(m.key[:0], c.Partition, c.App, c.ID, seqs[i])
		raw, ok, err := m.batch.Get(m.stored[:0], m.key)
		if err != nil || !ok {
			return err
		}
		m.stored = raw
		e, err := entity.DecodeRecord(raw)
		if err != nil {
			return err
		}
		return visit(i, &e)
	})
	return result{Outcome: command.Outcome{Remaining: len(seqs) - done}}, err
}

func (m *Machine) reindexStep(cmd *command.Command, op *command.ReindexStep) (result, error) {
	if err := checkSeqCount(op.Seqs); err != nil {
		return result{}, err
	}
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil {
		return result{}, err
	}
	return m.eachEntity(c, op.Seqs, func(i int, e *entity.Entity) error {
		if e.Generation == c.Settings.Plan.Generation {
			return nil
		}
		d := m.draftAt(0)
		d.entity = *e
		c.DiscardProvisional()
		m.extendForFirstItem(i)
		if err := m.rebuild(d, c, e); command.RejectionCause(err) != nil && !m.stopsAt(i, err) {
			// Skip an entity that cannot be reindexed. It keeps its old index entries, and the
			// reindex task reports it.
			return nil
		} else if err != nil {
			return err
		}
		if err := c.Register(); err != nil {
			return err
		}
		if err := m.replace(c, e, d); err != nil {
			return err
		}
		return nil
	})
}

func (m *Machine) clearStep(cmd *command.Command, op *command.ClearStep) (result, error) {
	if cmd.App == entity.Management {
		return result{}, command.Reject(fault.ForbiddenOperation, "entities of the management application cannot be deleted directly")
	}
	if err := checkSeqCount(op.Seqs); err != nil {
		return result{}, err
	}
	c, err := m.open(cmd.App, op.Collection, nil)
	if err != nil {
		return result{}, err
	}
	var connected []entity.End
	res, err := m.eachEntity(c, op.Seqs, func(_ int, e *entity.Entity) error {
		if op.Before != 0 && e.Modified >= op.Before {
			return nil
		}
		if err := m.remove(c, e); isRestricted(err) {
			return nil
		} else if err != nil {
			return err
		}
		m.touch(cmd.App, c.Name)
		if mayHaveEdges(c, e) {
			connected = append(connected, entity.End{Collection: c.ID, Seq: e.Seq})
		}
		return m.removeAccessData(c, e.ID)
	})
	if err == nil {
		err = m.unlinkDeleted(cmd, connected)
	}
	return res, err
}
