package storage_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
	"github.com/trellisdb/trellis/storage/tables"
)

// TestCachedMembershipsMatchTheirView compares views with long views, which bypass the row cache,
// while keys change in every way that the store supports.
func TestCachedMembershipsMatchTheirView(t *testing.T) {
	const p, app, verb = 2, 16, 1
	store := storagetest.Open(t, storagetest.NewDisk())
	state := store.State()
	id, user := entity.ID{1}, entity.End{Collection: 1, Seq: 255}
	roles := tables.TeamRoles.In(app).Of(user)
	read := func(v *storage.View) string {
		edges, edgesErr := storage.Edges(v, app, user, keys.Outbound, verb)
		byTeam, rolesErr := storage.RolesOf(v, app, id)
		anonymous, err := storage.IsAnonymous(v, app, id)
		if err := errors.Join(edgesErr, rolesErr, err); err != nil {
			t.Fatal(err)
		}
		return fmt.Sprint(edges, byTeam, anonymous)
	}
	rng := rand.New(rand.NewPCG(1, 2))
	for step := range 600 {
		if step%100 == 99 {
			if err := store.Drop(t.Context(), p); err != nil {
				t.Fatal(err)
			}
		}
		old, b := state.View(p), state.NewBatch(p)
		before := read(old)
		team := entity.End{Collection: 2, Seq: entity.Seq(1 + rng.IntN(3))}
		edge := keys.AppendEdge(nil, p, app, keys.Outbound, user, verb, team.Seq, team)
		record := tables.Records.In(app).Key(p, entity.AnonymousRecord(id))
		switch key := [][]byte{edge, record, roles.Key(p, team)}[rng.IntN(3)]; rng.IntN(3) {
		case 0:
			b.Set(edge, nil)
			b.Set(record, []byte{1})
			roles.Put(b, team, entity.TeamRole{Team: entity.ID{byte(team.Seq)}, Role: fmt.Sprint("role", step)})
		case 1:
			b.Delete(key)
		case 2:
			prefix := func() []byte { return key[:min(len(key), 8+rng.IntN(1<<rng.IntN(7)))] }
			b.DeleteRange(prefix(), keys.Successor(prefix()))
		}
		b.Set(keys.AppendUUID(nil, p, app, id), keys.AppendEnd(nil, user))
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		current, uncached := state.View(p), state.LongView(p)
		for range 2 {
			if got := read(old); got != before {
				t.Errorf("step %d: an open view changed from %s to %s", step, before, got)
			}
			if got, want := read(current), read(uncached); got != want {
				t.Errorf("step %d: got %s, want %s", step, got, want)
			}
		}
		read(current.CacheOnly())
		if err := errors.Join(old.Close(), current.Close(), uncached.Close()); err != nil {
			t.Fatal(err)
		}
	}
}

func TestSharedSettingsAreDecodedOncePerVersion(t *testing.T) {
	const p, app, c = 2, 16, 1
	state, want := storagetest.Open(t, storagetest.NewDisk()).State(), entity.DefaultSettings()
	for want.Updated = range int64(300) { // There are more versions than cache slots.
		b := state.NewBatch(p)
		b.Set(keys.AppendSettings(nil, p, app, c), entity.AppendSettings(nil, &want))
		if err := b.Commit(); err != nil {
			t.Fatal(err)
		}
		v := state.View(p)
		first, _, firstErr := storage.SharedSettings(v, app, c)
		second, _, err := storage.SharedSettings(v, app, c)
		if err := errors.Join(firstErr, err, v.Close()); err != nil || first != second || first.Updated != want.Updated {
			t.Fatalf("version %d: got %+v, shared %t, error %v", want.Updated, first, first == second, err)
		}
	}
}
