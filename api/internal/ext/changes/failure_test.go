package changes

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/storagetest"
)

// feedWithoutCluster returns a feed that panics when it needs the cluster.
func feedWithoutCluster(t *testing.T) *feed {
	h := &Handlers{
		Parts: Parts{Log: slog.New(slog.DiscardHandler), Engine: query.New(query.DefaultConfig()), Resources: fairshare.NewResources(2<<20, nil)},
		ctx:   t.Context(), counts: newCounts(nil),
	}
	h.Data = entities.New(entities.Parts{Engine: h.Engine})
	h.mu.tails = map[entity.AppID]*tailer{}
	f := &feed{handlers: h, app: &wire.Application{Number: 7}, results: feedResults{shared: &sharedResults{}}}
	f.setClient(fairshare.Client{})
	return f
}

// subscribe makes the server itself subscribe to a window or an aggregate over an empty collection.
func subscribe(t *testing.T, f *feed, v *storage.View, text string) *query.LiveResult {
	q, err := ql.Parse(text)
	if err != nil {
		t.Fatal(err)
	}
	f.internal, f.principal = true, &auth.Principal{Kind: auth.AppClient}
	s, err := query.NewScope(v, f.app.Number, query.Collection{Name: "items", Type: "item"}, q, f.viewer)
	if err = errors.Join(err, f.add("items", q, []string{"1"})); err != nil {
		t.Fatal(err)
	}
	f.scopes = []*query.Scope{s}
	if f.results.shared.live[0], err = f.handlers.Engine.NewLiveResult(f.request(0), s); err != nil {
		t.Fatal(err)
	}
	return f.results.shared.live[0]
}

func TestPanicStopsOnlyTheTailer(t *testing.T) {
	f := feedWithoutCluster(t)
	tail := f.handlers.acquireTailer(f)
	f.handlers.running.Wait()
	if tail.ctx.Err() == nil || len(f.handlers.mu.tails) != 0 {
		t.Error("the tailer was not shut down")
	}
}

func TestPanicClosesOnlyTheStream(t *testing.T) {
	released := make(chan struct{})
	s := &stream{feed: feedWithoutCluster(t), release: func() { close(released) }}
	s.tail, s.results.behind = &tailer{ctx: t.Context()}, true
	s.wake()
	<-released
}

func TestPanicDiscardsSharedResults(t *testing.T) {
	f := feedWithoutCluster(t)
	shared := f.results.shared
	f.results.locked, shared.last = true, &update{}
	if _, err := f.finishWithResults(f.newWorker(t.Context()), nil, 0, nil, &draft{}, false); err == nil || shared.last != nil {
		t.Errorf("error %v, last update %v", err, shared.last)
	}
}

func TestRefreshReportsAShortageOfMemory(t *testing.T) {
	f, v := feedWithoutCluster(t), storagetest.Open(t, storagetest.NewDisk()).State().View(1)
	defer v.Close()
	w := f.newWorker(t.Context())
	w.base = f.budget.Limit() + freeBytes
	_, err := f.refresh(w, v, 0, subscribe(t, f, v, "select count(*)"), &update{})
	if !errors.Is(err, errNoMemory) {
		t.Errorf("got %v, want the error of the reservation", err)
	}
}

// unchangingCluster implements only the method Version of a [Cluster].
type unchangingCluster struct{ Cluster }

func (unchangingCluster) Version(context.Context, entity.AppID) (entity.Version, error) {
	return entity.Version{}, nil
}

func TestReadSetsAreAlwaysCharged(t *testing.T) {
	f, v := feedWithoutCluster(t), storagetest.Open(t, storagetest.NewDisk()).State().View(1)
	defer v.Close()
	subscribe(t, f, v, "a = 1")
	f.handlers.Cluster, f.queries[0].expand = unchangingCluster{}, []string{"room@rooms"}
	f.message = f.budget.Reservation(0)
	w, u := f.newWorker(t.Context()), &update{watches: &watchSet{}}
	if err := errors.Join(f.bind(w, v), f.refreshResults(w, v, nil, u)); err != nil {
		t.Fatal(err)
	}
	reads := u.results[0].readsSize
	if got, want := f.budget.Used(), f.compiled+u.size()+reads; got < want || reads == 0 {
		t.Errorf("%d bytes are charged, want %d, including %d for read sets", got, want, reads)
	}
	if _, err := f.messageOf(w, u); err != nil || f.readsSize != reads {
		t.Errorf("the feed keeps %d bytes for read sets, want %d (error: %v)", f.readsSize, reads, err)
	}
}

func TestAppliedChangesAreCharged(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	const window, aggregate = "b = 1", "select a as x, a as y, a as z, count(*) group by x, y, z"
	for _, tc := range []struct {
		query        string
		size, copies int // copies is 0 if the memory must be denied
	}{{window, 10 << 10, 2}, {window, 1 << 20, 0}, {aggregate, 10 << 10, 9}, {aggregate, 128 << 10, 0}} {
		f, state := feedWithoutCluster(t), storagetest.Open(t, storagetest.NewDisk()).State()
		e := &entity.Entity{ID: entity.NewID(), Seq: 1, Rev: 1, Generation: 1, JSON: []byte(`{"a":"` + strings.Repeat("x", tc.size) + `"}`)}
		b := state.NewBatch(1)
		b.Set(keys.AppendEntity(nil, 1, f.app.Number, 1, e.Seq), entity.AppendRecord(nil, e))
		must(errors.Join(b.Commit(), b.Close()))
		v, w, shared := state.View(1), f.newWorker(t.Context()), f.results.shared
		_, err := f.refresh(w, v, 0, subscribe(t, f, v, tc.query), &update{})
		must(err)
		err = errors.Join(f.applyChange(w, v, 1, &entity.JournalEntry{Seq: e.Seq}, []int{0}), w.count(tc.size), v.Close())
		charge, denied := f.message.Size(), errors.Is(err, errNoMemory) || shared.live[0].Stale()
		if denied != (tc.copies == 0) || !denied && charge < max(tc.copies*tc.size, shared.live[0].GroupsSize()) {
			t.Errorf("%+v: %d bytes are charged (error: %v)", tc, charge, err)
		}
	}
}

func TestRemovingALargeGroupRequestsATrim(t *testing.T) {
	for size, want := range map[int]bool{freeBytes: false, 1 << 20: true} {
		tail, f := &tailer{wake: make(chan struct{}, 1)}, &feed{}
		f.waiter.subscriberGroup = &subscriberGroup{feed: f, refs: 1, size: size}
		if tail.unsubscribeLocked(&f.waiter); tail.trimDue.Load() != want || (len(tail.wake) == 1) != want {
			t.Errorf("size %d: trimDue is %t, with %d signals", size, tail.trimDue.Load(), len(tail.wake))
		}
	}
}

func TestFeedsShareOnlyQueriesThatTheyPayFor(t *testing.T) {
	keyOf := func(parsed int) fingerprint {
		f := feedWithoutCluster(t)
		f.parsed = parsed
		return f.computeSharingKey()
	}
	if keyOf(100) != keyOf(freeBytes) || keyOf(40<<10) != keyOf(60<<10) {
		t.Error("feeds with similar charges do not share a group")
	}
	if keyOf(100) == keyOf(60<<10) {
		t.Error("a free feed can keep the queries of a large one in memory")
	}
}
