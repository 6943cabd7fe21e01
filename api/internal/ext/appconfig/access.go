package appconfig

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file builds the access report, which evaluates permissions and rules for a guest and for a
// new user on a sample of the stored entities. policy.go has the evaluation.

const (
	// sampleEnd is the number of oldest entities in a sample, and the number of newest ones.
	sampleEnd = 100

	// maxReportWork limits the work of one report. It is counted instead of timed, so that the load
	// of a node does not decide whether a deployment needs confirmation.
	maxReportWork = 2000 * work.Millisecond
	priceRead     = 5 * work.Microsecond // cost of reading one entity, in addition to its size
	priceKiB      = work.Microsecond     // cost of reading 1 KiB
)

// CollectionAccess is one row of the access report.
type CollectionAccess struct {
	Collection string          `json:"collection"`
	Sampled    int             `json:"sampled" doc:"number of evaluated entities, from the oldest 100 and the newest 100"`
	Guest      OperationCounts `json:"guest" doc:"access of a caller without credentials"`
	NewUser    OperationCounts `json:"newUser" doc:"access of a user who has just signed up"`
	Cascaded   int             `json:"cascaded" doc:"number of sampled entities that a cascade deletes if some user deletes a team, an account or another entity"`
	Widened    int             `json:"widened" doc:"number of sampled entities on which the deployment gives either caller another operation, or that it lets users delete through another cascade"`
	Incomplete bool            `json:"incomplete" doc:"whether a part of the sample was not evaluated"`
}

// OperationCounts holds the number of sampled entities that a caller can read, update and delete.
type OperationCounts struct {
	Read   int `json:"read"`
	Update int `json:"update"`
	Delete int `json:"delete"`
}

func (c *OperationCounts) add(allowed operationSet) {
	if allowed.has(entity.RuleRead) {
		c.Read++
	}
	if allowed.has(entity.RuleUpdate) {
		c.Update++
	}
	if allowed.has(entity.RuleDelete) {
		c.Delete++
	}
}

// Widening describes a row whose Widened is not 0.
func (a *CollectionAccess) Widening() string {
	text := fmt.Sprintf("access widens on %d of %d sampled entities of collection %s: a guest could read/update/delete %d/%d/%d, and a new user %d/%d/%d",
		a.Widened, a.Sampled, a.Collection, a.Guest.Read, a.Guest.Update, a.Guest.Delete, a.NewUser.Read, a.NewUser.Update, a.NewUser.Delete)
	if a.Cascaded > 0 {
		text += fmt.Sprintf("; users could delete %d through a cascade, whatever the delete rule (use onDelete: restrict to keep them)", a.Cascaded)
	}
	return text
}

// AccessChange holds the parts of a deployment that can change access. The zero value changes
// nothing.
type AccessChange struct {
	Collections []command.CollectionChange
	Drop        []string
	Roles       map[string][]string // permissions of all roles; nil keeps the stored ones
	Renames     entity.Renames      // renames in addition to the stored ones
	Migrated    []string            // collections that have pending migrations
	// Declared holds the migrations of those collections whose pending migrations have no handlers.
	Declared map[string]DeclaredMigrations
	// OnlyAffected omits the collections whose access cannot change.
	OnlyAffected bool
}

// AccessReport describes the access of a guest and of a new user after a change.
type AccessReport struct {
	// Rows is sorted by name, and is not nil. It has the collections that have entities and support
	// rules.
	Rows []CollectionAccess
	// Unverified describes each collection whose access can change, but was not fully evaluated.
	Unverified []string
	Warnings   []string
	// Empty lists the collections whose changed rules have no row, because they have no entities.
	Empty []string

	closed []closedCollection
}

// ReportAccess returns the access report for a change that has not been applied. A collection whose
// new rules are invalid is incomplete, because the state machine validates them.
func (s *Service) ReportAccess(req *wire.Request, app entity.AppID, change *AccessChange) (*AccessReport, error) {
	r := &reporter{req: req, app: app, change: change, remaining: maxReportWork}
	r.report.Rows = []CollectionAccess{}
	// Counted work can take long on a slow disk, and the request needs time for the deployment.
	if deadline, ok := req.Context().Deadline(); ok {
		r.deadline = time.Now().Add(time.Until(deadline) / 2)
	}
	err := cluster.Read(req.Context(), s.Cluster, app, func(v *storage.View) error {
		r.view = v.Streaming()
		return req.Compute(0, r.run)
	})
	return &r.report, err
}

// reporter builds one access report from one view.
type reporter struct {
	req    *wire.Request
	view   *storage.View
	app    entity.AppID
	change *AccessChange

	counts       map[string]uint64 // number of entities, by collection name
	active, next *policy
	affected     map[string]bool // see [reporter.findAffected]

	remaining work.Units
	meter     *work.Meter // limits the work for the current collection
	yielded   work.Units  // used work of meter at the last call of [wire.Request.Yield]
	deadline  time.Time   // zero if the request has none

	report AccessReport
}

func (r *reporter) run() error {
	all, err := storage.Collections(r.view, r.app)
	if err != nil {
		return err
	}
	r.counts = make(map[string]uint64, len(all))
	for i := range all {
		r.counts[all[i].Name] = all[i].Count
	}
	if err := r.loadPolicies(); err != nil {
		return err
	}
	if err := r.findAffected(); err != nil {
		return err
	}
	for _, affected := range []bool{true, false} {
		if !affected && r.change.OnlyAffected {
			break
		}
		for i := range all {
			if r.isAffected(all[i].Name) != affected {
				continue
			}
			if err := r.addCollection(&all[i]); err != nil {
				return err
			}
		}
	}
	slices.SortFunc(r.report.Rows, func(a, b CollectionAccess) int { return strings.Compare(a.Collection, b.Collection) })
	return nil
}

// isAffected reports whether the change can alter the access to a collection.
func (r *reporter) isAffected(collection string) bool {
	return r.affected[collection] || r.next.permissions != r.active.permissions
}

// charge counts work, and lets other requests run. It returns [work.ErrExceeded] if the report must
// continue with the next collection.
func (r *reporter) charge(cost work.Units) error {
	isLate := !r.deadline.IsZero() && time.Now().After(r.deadline)
	if isLate || !r.meter.Charge(cost) {
		return work.ErrExceeded
	}
	if r.meter.Used()-r.yielded < work.Millisecond {
		return nil
	}
	r.yielded = r.meter.Used()
	return r.req.Yield()
}

// chargeRead calls [reporter.charge] for reading a value of the given size.
func (r *reporter) chargeRead(size int) error {
	return r.charge(priceRead + work.Of(size>>10, priceKiB))
}

// errMigrated means that the stored entities do not show what a rule will read.
var errMigrated = errors.New("rule reads data that the deployment migrates")

// addCollection adds the row and the warnings for one collection, if it belongs in the report.
func (r *reporter) addCollection(col *storage.Collection) error {
	typ, err := schema.Lookup(col.Name, r.active.permissions.renames)
	if err != nil { // The server's own collections have reserved names.
		return nil //nolint:nilerr // Clients cannot address such a collection.
	}
	if col.Count == 0 || typ.NoRowRules || slices.Contains(r.change.Drop, col.Name) {
		return nil
	}
	stored, err := r.settings(r.active, col.Name)
	if err != nil {
		return err
	}
	if stored.Dropping {
		return nil
	}
	// One costly collection must leave work for the others. A meter without a limit has the limit 0.
	r.meter = work.NewMeter(max(r.remaining/2, 1))
	r.yielded = 0
	s := &sampler{reporter: r, col: col, typ: typ, row: CollectionAccess{Collection: col.Name}}
	err = s.run()
	r.remaining -= r.meter.Used()
	switch {
	case errors.Is(err, errMigrated):
		s.skipMigrated()
	case errors.Is(err, work.ErrExceeded):
		s.skip("its rules need too much work")
	case isRuleFailure(err):
		s.skip(fault.ClientError(err).Message)
	case err != nil:
		return err
	}
	r.report.Rows = append(r.report.Rows, s.row)
	s.addWarnings()
	return nil
}

// isRuleFailure reports whether err means that a rule or a permission cannot be evaluated.
func isRuleFailure(err error) bool {
	return fault.Is(err, fault.IllegalArgument) || fault.Is(err, fault.Conflict) || fault.Is(err, fault.QueryTooCostly)
}

// sampler evaluates the sample of one collection.
type sampler struct {
	*reporter
	col *storage.Collection
	typ *schema.Type

	after  []*evaluator // the guest and the new user under the next policy
	before []*evaluator // the same under the active policy; nil if the collection is not affected

	cascadesAfter, cascadesBefore *cascadeGraph

	row          CollectionAccess
	skipReason   string // first reason why an entity was not evaluated
	exposed      int    // number of entities for which [evaluator.hiddenSource] has a result
	hiddenSource string // first such result
}

func (s *sampler) skip(reason string) {
	s.row.Incomplete = true
	s.skipReason = cmp.Or(s.skipReason, reason)
}

func (s *sampler) run() (err error) {
	if err := s.charge(priceRead); err != nil {
		return err
	}
	s.after, err = s.evaluators(s.next, s.col)
	if err != nil {
		return err
	}
	if s.isAffected(s.col.Name) {
		s.before, err = s.evaluators(s.active, s.col)
		if err != nil {
			return err
		}
		if err := s.compareWriters(); err != nil {
			return err
		}
	}
	if s.readsMigratedData(s.col.Name, s.after[0]) {
		return errMigrated
	}
	s.cascadesAfter = s.newCascadeGraph(s.next)
	s.cascadesBefore = s.newCascadeGraph(s.active)
	it, err := storage.ScanEntities(s.view, s.app, s.col.ID, 0, 0)
	if err != nil {
		return err
	}
	defer func() { err = cmp.Or(err, it.Close()) }()
	newest := min(s.col.Count, sampleEnd)
	if err := s.scan(it, it.First, it.Next, newest); err != nil {
		return err
	}
	return s.scan(it, it.Last, it.Prev, min(s.col.Count-newest, sampleEnd))
}

// scan evaluates n entities. It positions it with start, and then with step.
func (s *sampler) scan(it *storage.Iterator, start, step func() bool, n uint64) error {
	for move := start; n > 0 && move(); move = step {
		n--
		value := it.Value()
		if err := cmp.Or(it.Err(), s.chargeRead(len(value))); err != nil {
			return err
		}
		e, err := entity.DecodeRecord(value)
		if err != nil {
			return err
		}
		err = s.evaluate(&e)
		if isRuleFailure(err) { // One user's entity must not hide the widening of the others.
			s.skip(fault.ClientError(err).Message)
		} else if err != nil {
			return err
		}
	}
	return it.Err()
}

// evaluate adds one entity to the row. It changes nothing if it fails.
func (s *sampler) evaluate(e *entity.Entity) error {
	path := entityPath(s.typ, e)
	converted, err := s.nextForm(s.typ, s.after[0].own, e)
	if err != nil {
		return err
	}
	cascades, err := s.cascadesAfter.startersOf(s.after[0].own, converted)
	if err != nil {
		return err
	}
	var formerCascades starterSet
	if s.before != nil {
		formerCascades, err = s.cascadesBefore.startersOf(s.before[0].own, e)
		if err != nil {
			return err
		}
	}
	var allowed [2]operationSet
	widened := s.before != nil && cascades&^formerCascades&byRelatedUsers != 0
	hiddenSource := ""
	for i, caller := range s.after {
		allowed[i], err = caller.operations(path, converted)
		if err != nil {
			return err
		}
		allowed[i] |= cascades.operationsOf(i)
		if s.before != nil && allowed[i] != 0 {
			former, err := s.before[i].operations(path, e)
			if err != nil {
				return err
			}
			former |= formerCascades.operationsOf(i)
			widened = widened || allowed[i]&^former != 0
		}
		if hiddenSource == "" && allowed[i].has(entity.RuleRead) {
			hiddenSource, err = caller.hiddenSource(converted)
			if err != nil {
				return err
			}
		}
	}
	s.row.Sampled++
	s.row.Guest.add(allowed[0])
	s.row.NewUser.add(allowed[1])
	if cascades != 0 {
		s.row.Cascaded++
	}
	if widened {
		s.row.Widened++
	}
	if hiddenSource != "" {
		s.exposed++
		s.hiddenSource = cmp.Or(s.hiddenSource, hiddenSource)
	}
	return nil
}

func (s *sampler) addWarnings() {
	if s.exposed > 0 {
		s.report.Warnings = append(s.report.Warnings, fmt.Sprintf("access: %d of %d sampled entities of collection %s are readable only because its read rule "+
			"matches entities of collection %s that the caller cannot read; a subquery or path does not apply the inner read rule, so use readable(REFERENCE)",
			s.exposed, s.row.Sampled, s.col.Name, s.hiddenSource))
	}
	if s.skipReason != "" && s.isAffected(s.col.Name) {
		problem := fmt.Sprintf("the report on collection %s is incomplete, so review its rules yourself: %s", s.col.Name, s.skipReason)
		s.report.Unverified = append(s.report.Unverified, problem)
		s.report.Warnings = append(s.report.Warnings, "access: "+problem)
	}
}
