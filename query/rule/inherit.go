package rule

import (
	"errors"

	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// Inherits reports whether the rule has "readable" or "updatable".
func (r *Rule) Inherits() bool { return r.inherits }

// WithoutInherited returns the rule without the conditions that it inherits, for checks that the
// rules of the other collections undergo themselves. The result may be unresolved.
func (r *Rule) WithoutInherited() *Rule {
	if !r.inherits {
		return r
	}
	return r.Unresolved()
}

// dropInherited removes the inherited conditions from the subqueries of a condition, in place.
func dropInherited(root ql.Node) {
	walk(root, func(n ql.Node) {
		if s, ok := n.(*ql.Subquery); ok && s.IsInherited() {
			s.Where = &ql.Truth{Value: true}
			s.DeniesOrphans = false
		}
	})
}

// exceptOrphans returns a function that is like accept, but rejects the orphans of a collection. It
// also rejects an entity that has too many ancestors to check, as the collection's own rule does.
func (src *Source) exceptOrphans(collection string, accept func(*entity.Entity) (bool, error)) func(*entity.Entity) (bool, error) {
	return func(e *entity.Entity) (bool, error) {
		ok, err := accept(e)
		if err != nil {
			return false, err
		}
		if !ok {
			return false, nil
		}
		orphan, err := src.isOrphan(collection, e)
		if errors.Is(err, ErrTooManyAncestors) {
			return false, nil
		}
		if err != nil {
			return false, err
		}
		return !orphan, nil
	}
}

// isOrphan reports whether a pending cascade will delete an entity of a collection, which must
// exist.
func (src *Source) isOrphan(collection string, e *entity.Entity) (bool, error) {
	app, _, err := tables.AppModel.In(src.App).Get(src.Reader)
	if err != nil {
		return false, err
	}
	if app.Queued == 0 {
		return false, nil
	}
	settings, err := src.Settings(collection)
	if err != nil {
		return false, err
	}
	return src.HasAncestor(settings, e, src.IsQueued)
}
