package raftfsm

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// follower keeps a query result up to date using only the collection's change journal.
type follower struct {
	at   uint64               // log index that the result reflects
	rows map[entity.ID]string // current result; nil if it must be rebuilt
}

// follow brings the result up to date with a storage view. It first removes the rows of entities
// that have changed and then adds those that currently match.
func (f *follower) follow(v *storage.View, app entity.AppID, c entity.CollectionID, matches func(*entity.Entity) bool) error {
	was := map[entity.Seq][]entity.ID{}
	lower := keys.AppendChange(nil, v.Partition(), app, c, keys.Change{Index: f.at + 1})
	_, upper := keys.ChangeRange(v.Partition(), app, c)
	err := v.Each(lower, upper, func(_, value []byte) error {
		r, err := entity.DecodeJournalEntry(value)
		if err != nil {
			return err
		}
		was[r.Seq] = was[r.Seq][:len(was[r.Seq]):len(was[r.Seq])]
		if len(r.Former) == 0 {
			return nil
		}
		former, err := entity.DecodeRecord(r.Former)
		if err == nil && matches(&former) {
			was[r.Seq] = append(was[r.Seq], former.ID)
		}
		return err
	})
	now := map[entity.ID]string{}
	for seq, ids := range was {
		e, found, readErr := storage.ReadEntity(v, app, c, seq)
		err = errors.Join(err, readErr)
		if found && matches(&e) {
			now[e.ID] = versionString(&e)
			continue
		}
		for _, id := range ids {
			delete(f.rows, id)
		}
	}
	maps.Copy(f.rows, now)
	return err
}

func versionString(e *entity.Entity) string { return fmt.Sprint(e.Rev, e.Modified, string(e.JSON)) }

// TestJournalReproducesQueryResult applies random logs with all kinds of commands to a replica.
// Query results that are maintained from the journal must match the state, regardless of how the
// journal is trimmed.
func TestJournalReproducesQueryResult(t *testing.T) {
	compared, changed := 0, 0
	for seed := range uint64(max(20, *manyLogs/10)) {
		rng := rand.New(rand.NewPCG(seed, 9))
		log := randomLog(rng, 20+rng.IntN(80), testWindow)
		for i, entry := range log {
			if i%7 == 3 {
				log[i] = entryOf(entry.Index, command.Command{Time: 5, App: 16, Op: command.KeepChanges{Collection: "items", Until: int64(i)}})
			}
		}
		r := newReplica(t)
		word := []byte([]string{`"a"`, `"c"`, `"name"`, `{`}[rng.IntN(4)])
		matches := func(e *entity.Entity) bool { return bytes.Contains(e.JSON, word) }
		const app = 16
		followers := make([]follower, 4)
		r.machine.ApplyBatch(log[:1])
		for rest := log[1:]; len(rest) > 0; {
			n := min(1+rng.IntN(12), len(rest))
			r.apply(rest[:n], rng, 12, map[uint64][]command.Outcome{})
			rest = rest[n:]
			v := r.store.State().View(testPartition)
			x, err := v.Applied()
			if err != nil {
				t.Fatal(err)
			}
			id, known, err := storage.ReadCollectionID(v, app, "items")
			if err != nil {
				t.Fatal(err)
			}
			head, journaled, err := tables.Journals.Of(app).Get(v, id)
			if err != nil {
				t.Fatal(err)
			}
			want := map[entity.ID]string{}
			if known {
				lower, upper := keys.EntityRange(testPartition, app, id.FirstStorage())
				if err := v.Each(lower, upper, func(_, value []byte) error {
					e, err := entity.DecodeRecord(value)
					if err == nil && matches(&e) {
						want[e.ID] = versionString(&e)
					}
					return err
				}); err != nil {
					t.Fatal(err)
				}
			}
			for i := range followers {
				f := &followers[i]
				switch {
				case !journaled:
					f.rows = nil
					continue
				case rng.IntN(i+1) > 0:
					continue // Skip this update to simulate a follower that lags behind.
				case f.rows == nil || f.at < head.Floor:
					f.rows, f.at = maps.Clone(want), x
					continue
				}
				before := len(f.rows)
				if err := f.follow(v, app, id, matches); err != nil {
					t.Fatal(err)
				}
				f.at = x
				compared++
				if len(f.rows) != before {
					changed++
				}
				if !maps.Equal(f.rows, want) {
					t.Fatalf("seed %d at %d: have %v, want %v", seed, x, f.rows, want)
				}
			}
			if err := v.Close(); err != nil {
				t.Fatal(err)
			}
		}
		r.clean()
		r.stop()
	}
	if compared < 20 || changed < 5 {
		t.Errorf("%d results compared, of which %d had changed", compared, changed)
	}
}

// TestJournalLifecycle verifies that a journal is created and removed by its commands, that changes
// trigger notifications, and that a purge removes the journal.
func TestJournalLifecycle(t *testing.T) {
	f := newFixture(t, 3, 0)
	var notified []ChangeScope
	f.machine.cfg.OnChange = func(a ChangeScope) { notified = append(notified, a) }
	changes := func() (n int, head entity.Journal, ok bool) {
		t.Helper()
		v := f.state.View(3)
		lower, upper := keys.ChangeRange(3, 16, 1)
		err := v.Each(lower, upper, func(_, _ []byte) error { n++; return nil })
		head, ok, readErr := tables.Journals.Of(16).Get(v, 1)
		if err := errors.Join(err, readErr, v.Close()); err != nil {
			t.Fatal(err)
		}
		return n, head, ok
	}
	// This command must not create a journal, because the collection does not exist yet.
	f.run(command.KeepChanges{Collection: "items", Until: 50})
	f.apply(createItem(1, 1, `{}`))
	f.apply(createItem(9, 9, `{}`))
	if n, _, ok := changes(); n != 0 || ok || len(notified) != 1 || notified[0] != (ChangeScope{App: 16}) {
		t.Errorf("%d changes without a subscriber, journal %t, notifications %v", n, ok, notified)
	}
	notified = nil
	f.run(command.KeepChanges{Collection: "items", Until: 50})
	created := f.index
	f.apply(createItem(2, 2, `{}`), createItem(3, 3, `{}`))
	f.run(command.KeepChanges{Collection: "items", Until: 40})
	if n, head, _ := changes(); n != 2 || head != (entity.Journal{Floor: created, Until: 50}) || len(notified) != 1 || notified[0] != (ChangeScope{16, 1}) {
		t.Errorf("%d changes, %+v, notifications %v", n, head, notified)
	}
	f.apply(createItem(4, 4, `{}`))
	f.machine = f.open(3, 0)
	f.run(command.CutChanges{Collection: "items", Before: f.index})
	f.apply(createItem(5, 5, `{}`))
	if n, head, _ := changes(); n != 2 || head.Floor != f.index-3 {
		t.Errorf("%d changes remain after trimming; index %d, floor %d", n, f.index, head.Floor)
	}
	f.run(command.CutChanges{Collection: "items", Until: 40})
	if _, _, ok := changes(); !ok {
		t.Error("journal was removed although a subscriber had extended it")
	}
	f.run(command.CutChanges{Collection: "items", Until: 50})
	f.apply(createItem(6, 6, `{}`))
	if n, _, ok := changes(); ok || n != 0 {
		t.Errorf("journal was not removed after it expired; %d changes remain", n)
	}
	f.mustVerify()
	f.run(command.KeepChanges{Collection: "items", Until: 50})
	f.run(command.PurgeApplication{})
	if _, _, ok := changes(); ok {
		t.Error("a purged application has a journal")
	}
	f.mustVerify()
}

func TestVerifyFindsCorruptJournals(t *testing.T) {
	entry := func(r entity.JournalEntry) []byte { return record.Append(nil, &r) }
	at := func(index uint64) []byte { return keys.AppendChange(nil, 3, 16, 1, keys.Change{Index: index}) }
	for _, tc := range []struct {
		what    string
		corrupt func(b *storage.Batch)
	}{
		{"which has no journal", func(b *storage.Batch) { tables.Journals.Of(16).Delete(b, 1) }},
		{"which does not exist", func(b *storage.Batch) {
			tables.Journals.Of(16).Put(b, 7, entity.Journal{})
		}},
		{"malformed journal header", func(b *storage.Batch) { b.Set(tables.Journals.Of(16).Key(b.Partition(), 1), nil) }},
		{"precedes the journal's floor 2", func(b *storage.Batch) { b.Set(at(1), entry(entity.JournalEntry{Seq: 1})) }},
		{"applied index 3", func(b *storage.Batch) { b.Set(at(9), entry(entity.JournalEntry{Seq: 1})) }},
		{"previous version is entity 4", func(b *storage.Batch) {
			b.Set(at(3), entry(entity.JournalEntry{Seq: 1, Former: entity.AppendRecord(nil, &entity.Entity{Seq: 4, Rev: 4})}))
		}},
		{"malformed journal entry", func(b *storage.Batch) { b.Set(at(3), nil) }},
		{"invalid header", func(b *storage.Batch) { b.Set(at(3), entry(entity.JournalEntry{Seq: 1, Former: []byte("x")})) }},
	} {
		f := newFixture(t, 3, 0)
		f.apply(createItem(1, 1, `{}`))
		f.run(command.KeepChanges{Collection: "items", Until: 50})
		f.apply(createItem(2, 2, `{}`))
		f.wantProblem(tc.what, tc.corrupt)
	}
}
