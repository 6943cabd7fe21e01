// Package visibletest constructs visible entities for the tests of encoders.
package visibletest

import (
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/entity"
)

// Whole returns an entity as the superuser sees it.
func Whole(tb testing.TB, e entity.Entity) *visible.Entity {
	tb.Helper()
	access, err := (&auth.Principal{Kind: auth.Superuser}).In(auth.Application{ID: entity.NewID()})
	if err != nil {
		tb.Fatal(err)
	}
	f, err := visible.Reader{Access: &access, Writes: &visible.Writes{}}.Filter(nil, schema.User.Type())
	if err != nil {
		tb.Fatal(err)
	}
	whole, err := f.Read(f.Row(&e))
	if err != nil {
		tb.Fatal(err)
	}
	return &whole
}
