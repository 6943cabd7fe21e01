// Package compiled compiles a collection's settings outside the state machine, within the budget
// of the caller. References let a schema of a few kilobytes expand to megabytes of paths, so the
// size of a request or of the settings does not bound this work.
package compiled

import (
	"bytes"
	"encoding/json"
	"math"
	"slices"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/revision"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// ResourceBudget pays for a compilation. A *wire.Request is a ResourceBudget.
type ResourceBudget interface {
	// Compute calls f, in a CPU slot if size is large.
	Compute(size int, f func() error) error
	// Reserve reserves n bytes until the caller has finished.
	Reserve(n int) error
}

// InSlot is the [ResourceBudget] of a caller that already holds a slot, such as a function run. The
// function reserves memory.
type InSlot func(n int64) error

// Compute implements [ResourceBudget].
func (InSlot) Compute(_ int, f func() error) error { return f() }

// Reserve implements [ResourceBudget].
func (reserve InSlot) Reserve(n int) error { return reserve(int64(n)) }

// run calls compile in a CPU slot. If compile returns paths, run reserves their memory before it
// leaves the slot, so that the number of slots bounds the memory that is not reserved.
func run(b ResourceBudget, compile func() (kept *model.Paths, err error)) error {
	return b.Compute(math.MaxInt/2, func() error {
		kept, err := compile()
		if err != nil {
			return err
		}
		if kept == nil {
			return nil
		}
		return b.Reserve(kept.Size * model.BytesPerStep)
	})
}

// Paths returns the declared paths of a collection whose dependents are stored in v, or the error
// of the budget.
func Paths(b ResourceBudget, v *storage.View, app entity.AppID, collection string, s *entity.Settings) (paths *model.Paths, err error) {
	inner, err := InnerPaths(v, app, collection, s)
	if err != nil {
		return nil, err
	}
	if err := run(b, func() (*model.Paths, error) {
		paths = model.CompilePaths(collection, s)
		paths.AddRules(collection, s, inner)
		return paths, nil
	}); err != nil {
		return nil, err
	}
	return paths, nil
}

// InitialPaths returns the declared paths of a collection that does not exist yet. It needs no
// budget, because initial settings have no schema.
func InitialPaths(r storage.Reader, app entity.AppID, collection string) (*model.Paths, error) {
	initial, err := storage.InitialSettings(r, app, collection)
	if err != nil {
		return nil, err
	}
	return model.CompilePaths(collection, &initial), nil
}

// InnerPaths returns the [model.InnerPaths] of a collection whose dependents are stored in v.
func InnerPaths(v *storage.View, app entity.AppID, collection string, s *entity.Settings) ([]model.RulePath, error) {
	return model.InnerPaths(collection, s, rule.ViewSource(v, app).Settings)
}

// SpellingWarnings returns the [model.Paths.Warnings] of a collection that has the given inner
// paths, or the error of the budget.
func SpellingWarnings(b ResourceBudget, collection string, s *entity.Settings, inner []model.RulePath) (warnings []string, err error) {
	if len(inner) == 0 {
		return nil, nil
	}
	err = run(b, func() (*model.Paths, error) {
		paths := model.CompilePaths(collection, s)
		paths.AddRules(collection, s, inner)
		warnings = paths.Warnings
		return nil, nil
	})
	return warnings, err
}

// DeclaredTimes returns the [model.DeclaredTimes] of a JSON Schema, or the error of the budget.
func DeclaredTimes(b ResourceBudget, text string) (times []string, err error) {
	if text == "" {
		return nil, nil
	}
	err = run(b, func() (*model.Paths, error) {
		times = model.DeclaredTimes(nil, text)
		return nil, nil
	})
	return times, err
}

// Writer is like [Paths], but returns a writer without a host.
func Writer(b ResourceBudget, v *storage.View, app entity.AppID, collection string, s *entity.Settings) (w *revision.Writer, err error) {
	inner, err := InnerPaths(v, app, collection, s)
	if err != nil {
		return nil, err
	}
	if err := run(b, func() (*model.Paths, error) {
		w = revision.New(nil, app, collection, s)
		w.Paths.AddRules(collection, s, inner)
		return w.Paths, nil
	}); err != nil {
		return nil, err
	}
	return w, nil
}

// WithModel calls use with a collection's model. The function processes size bytes, and must
// neither block nor keep the model. A model does not expand, so small ones need no slot.
func WithModel(b ResourceBudget, collection string, s *entity.Settings, size int, use func(*model.Model) error) error {
	for _, name := range slices.Concat(s.Model.ReadOnly, s.Model.Immutable, s.Model.Hidden, s.Model.Writable, s.Model.Choices) {
		size += len(name)
	}
	return b.Compute(size, func() error { return use(model.CompileFor(collection, s)) })
}

// maxModelDots bounds the paths of a model that the state machine has yet to validate. A valid
// model names only top-level properties, apart from a few short paths.
const maxModelDots = 16 << 10

// CheckChange calls [schema.CheckPaths] within a budget. It also returns an IllegalArgument error
// if the new model is too large to compile.
func CheckChange(b ResourceBudget, collection string, stored entity.Settings, change *command.CollectionChange) error {
	text, err := json.Marshal(&change.Model)
	if err != nil {
		return err
	}
	if bytes.Count(text, []byte{'.'}) > maxModelDots {
		return fault.New(fault.IllegalArgument, "data modeling settings must name top-level properties")
	}
	return run(b, func() (*model.Paths, error) { return nil, schema.CheckPaths(collection, stored, change) })
}
