package functions

import (
	"context"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/api/internal/ext/functions/history"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file finds the changes of functions that need confirmation.

// Limits on the part of a queue that one request compares with new code.
const (
	maxCheckedCalls = 100_000
	maxCheckedBytes = 32 << 20
)

// DestructiveChanges maps the name of each function whose change needs confirmation to the reason,
// which includes a remedy.
type DestructiveChanges map[string]string

// ErrDestructive calls [ErrUnconfirmed] for the destructive change at a path.
func ErrDestructive(path string, reasons []string) error {
	return ErrUnconfirmed(fmt.Sprintf("change of %.300s is destructive", path), reasons, "allowDestructive")
}

// ErrUnconfirmed returns the ConfirmationRequired error for a problem that the parameters confirm.
// The first line of its message names them, and the command line reads them from there. Each
// further line is one of the first few reasons.
func ErrUnconfirmed(problem string, reasons []string, parameters ...string) error {
	const maxReasons = 10
	message := fmt.Sprintf("%s; set %s=true to apply it (nothing was changed)", problem, strings.Join(parameters, "=true and "))
	for _, reason := range reasons[:min(len(reasons), maxReasons)] {
		message += "\n" + reason
	}
	if len(reasons) > maxReasons {
		message += fmt.Sprintf("\n%d further changes also need confirmation", len(reasons)-maxReasons)
	}
	return fault.New(fault.ConfirmationRequired, "%s", message)
}

// findDestructiveChanges sets p.Destructive, p.Guards and p.Empty.
func (s *Service) findDestructiveChanges(ctx context.Context, v *storage.View, app entity.AppID, p *Plan) (err error) {
	p.Destructive, err = s.findStrandedCalls(ctx, v, app, &p.Previous, &p.Deploy.Manifest)
	if err != nil {
		return err
	}
	p.Guards, err = s.readCallGuards(v, app, &p.Previous, &p.Deploy.Manifest)
	if err != nil {
		return err
	}
	if err := p.findMigratedEntities(v, app); err != nil {
		return err
	}
	return p.findMissingMigrations(v, app)
}

const reversalAdvice = "to reverse it, keep it in the code and add a migration that makes the opposite change"

// findMigratedEntities adds each pending migration to p.Destructive if its collection has entities,
// and otherwise adds the collection to p.Empty.
func (p *Plan) findMigratedEntities(v *storage.View, app entity.AppID) error {
	for i := range p.Migrations {
		m := &p.Migrations[i]
		c, _, err := storage.ReadCollection(v, app, m.Collection)
		if err != nil {
			return err
		}
		if c.Count == 0 {
			p.Empty = append(p.Empty, m.Collection)
			continue
		}
		p.Destructive[m.Name] = fmt.Sprintf("migration %s changes the stored entities of collection %s (%d), and deploying earlier code does not undo that; %s",
			m.Name, m.Collection, c.Count, reversalAdvice)
	}
	return nil
}

// findMissingMigrations adds the finished migrations that the new bundle lacks to p.Destructive. If
// an active bundle also lacks one, its removal has already been confirmed.
func (p *Plan) findMissingMigrations(v *storage.View, app entity.AppID) error {
	active, _, err := tables.Bundle.In(app).Get(v)
	if err != nil {
		return err
	}
	all, err := history.All(v, app)
	if err != nil {
		return err
	}
	for i := range all {
		name, progress := all[i].Key, &all[i].Value
		isMissing := progress.Finished != 0 && !isMigration(p.Deploy.Manifest.Function(name))
		isConfirmed := active.Live && !isMigration(p.Previous.Function(name))
		if isMissing && !isConfirmed {
			p.Destructive[name] = fmt.Sprintf("migration %s has run on collection %s, and the entities keep their new form although this code lacks it; %s",
				name, progress.Collection, reversalAdvice)
		}
	}
	return nil
}

// callConflict describes why the queued calls of a function may fail with new code.
type callConflict struct {
	kind    entity.CallKind
	change  string
	remedy  string
	schema  string // if not empty, only the calls whose arguments violate it fail
	failing int    // number of such calls
}

// conflictOf returns nil if every call that can run as f can also run as next. next is the function
// of the same name in the new code, or nil. The conditions are those of [Service.callFunction].
func conflictOf(f, next *entity.Function) *callConflict {
	const keepName = "keep the former name as a second export, with its own definition, until its calls have run"
	if f.Kind == entity.FunctionAfter {
		if next != nil && next.Kind == f.Kind && next.Collection == f.Collection {
			return nil
		}
		return &callConflict{
			kind: entity.CallTrigger, change: "is no longer the trigger of collection " + f.Collection,
			remedy: "keep the trigger's name and collection until its calls have run",
		}
	}
	switch {
	case !isSchedulable(f):
		return nil
	case next == nil:
		return &callConflict{kind: entity.CallFunction, change: "is removed", remedy: keepName}
	case !isSchedulable(next):
		return &callConflict{kind: entity.CallFunction, change: "is no longer a mutation or an action", remedy: "keep its kind until its calls have run, and give the new function another name"}
	case next.Args != "" && next.Args != f.Args:
		return &callConflict{kind: entity.CallFunction, change: "has another schema in args", remedy: "accept the former arguments until its calls have run", schema: next.Args}
	}
	return nil
}

// findStrandedCalls returns the functions of current whose queued calls would fail with next. If
// the queue is too long to check, it returns all functions for which that is possible.
func (s *Service) findStrandedCalls(ctx context.Context, v *storage.View, app entity.AppID, current, next *entity.Manifest) (DestructiveChanges, error) {
	conflicts := map[string]*callConflict{}
	for i := range current.Functions {
		f := &current.Functions[i]
		if c := conflictOf(f, next.Function(f.Name)); c != nil {
			conflicts[f.Name] = c
		}
	}
	changes := DestructiveChanges{}
	if len(conflicts) == 0 {
		return changes, nil
	}
	complete, err := s.countFailingCalls(ctx, v, app, conflicts)
	if err != nil {
		return nil, err
	}
	for name, c := range conflicts {
		if !complete {
			changes[name] = fmt.Sprintf("function %s %s, so its queued calls may fail (at least %d; the queue is too long to check them all); %s", name, c.change, c.failing, c.remedy)
		} else if c.failing > 0 {
			changes[name] = fmt.Sprintf("function %s %s, so %d of its queued calls would fail; %s", name, c.change, c.failing, c.remedy)
		}
	}
	return changes, nil
}

// countFailingCalls sets the field failing of the conflicts, which are keyed by function name. It
// reports whether it has checked the whole queue.
func (s *Service) countFailingCalls(ctx context.Context, v *storage.View, app entity.AppID, conflicts map[string]*callConflict) (complete bool, err error) {
	budget := fairshare.BudgetOf(ctx)
	calls, size := 0, uint64(0)
	complete = true
	err = tables.Scan(v.Transient(), tables.Calls.In(app), entity.ID{}, func(_ entity.ID, call entity.Call) (bool, error) {
		calls++
		size += call.Size()
		if calls > maxCheckedCalls || size > maxCheckedBytes {
			complete = false
			return false, nil
		}
		return true, budget.Compute(ctx, int(call.Size()), func() error { return s.countIfFailing(ctx, &call, conflicts[call.Function]) })
	})
	return complete, err
}

// countIfFailing counts a call if c, which may be nil, makes it fail.
func (s *Service) countIfFailing(ctx context.Context, call *entity.Call, c *callConflict) error {
	if c == nil || call.Kind != c.kind {
		return nil
	}
	// A deployment removes the call of a cron schedule together with the schedule.
	if call.State == entity.CallFailed || call.Cron != "" {
		return nil
	}
	if c.schema == "" {
		c.failing++
		return nil
	}
	session := s.parts.Validator.Start(ctx)
	defer session.Close()
	reason, err := session.Validate(c.schema, call.Args)
	if reason != "" {
		c.failing++
	}
	return err
}
