package functions

import (
	"cmp"
	"context"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/ext/functions/spelling"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// storedPaths loads the current declared paths of a collection at most once. It implements
// [compiled.ResourceBudget].
type storedPaths struct {
	ctx    context.Context
	budget *fairshare.ResourceBudget
	memory fairshare.Reservation // must be released after the last use
	get    spelling.Declared
}

// newStoredPaths requires a context with a budget.
func (s *Service) newStoredPaths(ctx context.Context, app entity.AppID, collection string) *storedPaths {
	budget := fairshare.BudgetOf(ctx)
	p := &storedPaths{ctx: ctx, budget: budget, memory: budget.Reservation(storage.FreeValueBytes)}
	var paths *model.Paths
	read := func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, app, collection)
		if err != nil {
			return err
		}
		paths, err = compiled.Paths(p, v, app, collection, &settings)
		return err
	}
	p.get = sync.OnceValues(func() (_ *model.Paths, err error) {
		pauseErr := budget.Pause(ctx, func() { err = cluster.Read(ctx, s.parts.Cluster, app, read) })
		return paths, cmp.Or(pauseErr, err)
	})
	return p
}

// Compute implements [compiled.ResourceBudget].
func (p *storedPaths) Compute(size int, f func() error) error {
	return p.budget.Compute(p.ctx, size, f)
}

// Reserve implements [compiled.ResourceBudget].
func (p *storedPaths) Reserve(n int) error { return p.memory.Grow(p.ctx, n) }
