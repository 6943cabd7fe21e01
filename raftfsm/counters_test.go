package raftfsm

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

var eventRules = command.Rules{Collection: "events", Type: "event"}

// isCounter reports whether a key stores counter data.
func isCounter(k []byte) bool {
	return k[4]|k[5]|k[6]|k[7] != 0 && (k[8] == keys.KindCounter || k[8] == keys.KindCounterName)
}

// renderCounter adds a counter key to a state dump. Each series gets one line with its total and
// its minute, day and month buckets.
func renderCounter(all map[string]string, k, v []byte) {
	if name, ok := keys.DecodeCounterName(k); ok {
		c, _ := storage.DecodeCounter(v)
		all[fmt.Sprintf("n %q", name)] = fmt.Sprintf("%d named %v resets %d", c.ID, c.Named, c.Resets)
		return
	}
	key, _ := keys.DecodeCounter(k)
	line := fmt.Sprintf("N %d", key.Counter)
	if !key.Dimensions.User.IsZero() {
		line += fmt.Sprintf(" user #%d", number(key.Dimensions.User))
	}
	if !key.Dimensions.Group.IsZero() {
		line += fmt.Sprintf(" group #%d", number(key.Dimensions.Group))
	}
	if key.Dimensions.Category != "" {
		line += " " + key.Dimensions.Category
	}
	sum, _ := storage.DecodeSum(v)
	text := fmt.Sprintf("%d", sum.Value)
	if sum.Reset > 0 {
		text += fmt.Sprintf(" after reset %d", sum.Reset)
	}
	if key.Reset {
		line, text = line+" resets", fmt.Sprintf("reset %d", v[0])
	}
	switch key.Resolution {
	case entity.Whole:
		all[line] = text
	case entity.Minute, entity.Day, entity.Month:
		all[line] += fmt.Sprintf("; %d@%d: %s", key.Resolution, key.Bucket, text)
	}
}

// parseDeltas parses lines of the form "time user=1 group=2 category=x name:5 other:0!". An
// exclamation mark resets the counter.
func parseDeltas(t *testing.T, lines []string) (list []command.CounterDelta) {
	for _, line := range lines {
		var apply command.CounterDelta
		for i, field := range strings.Fields(line) {
			name, value, _ := strings.Cut(field, ":")
			dimension, text, ok := strings.Cut(field, "=")
			n, _ := strconv.Atoi(text)
			switch {
			case i == 0:
				at, err := strconv.ParseInt(field, 10, 64)
				if err != nil {
					t.Fatal(err)
				}
				apply.Time = at
			case ok && dimension == "user":
				apply.Dimensions.User = idOf(n)
			case ok && dimension == "group":
				apply.Dimensions.Group = idOf(n)
			case ok && dimension == "category":
				apply.Dimensions.Category = text
			default:
				digits, reset := strings.CutSuffix(value, "!")
				by, err := strconv.ParseInt(digits, 10, 64)
				if err != nil {
					t.Fatal(err)
				}
				apply.Increments = append(apply.Increments, command.Increment{Name: name, By: by, Reset: reset})
			}
		}
		list = append(list, apply)
	}
	return list
}

// counts holds the expected counter values by series and bucket.
type counts map[string]map[bucketAt]int64

type bucketAt struct {
	r  entity.Resolution
	at int64
}

func seriesOf(name string, d entity.Dimensions) string {
	return fmt.Sprintf("%s|%s|%s|%s", name, d.User, d.Group, d.Category)
}

func (n counts) add(name string, d entity.Dimensions, at, by int64) {
	for subset := range byte(8) {
		if subset&^d.Mask() != 0 {
			continue
		}
		s := seriesOf(name, d.Only(subset))
		if n[s] == nil {
			n[s] = map[bucketAt]int64{}
		}
		for r := range entity.Resolution(entity.Resolutions) {
			n[s][bucketAt{r, r.Bucket(at)}] += by
		}
	}
}

func (n counts) apply(t *command.CounterDelta) {
	for _, inc := range t.Increments {
		if inc.Name == "system" {
			continue
		}
		if inc.Reset {
			n.add(inc.Name, entity.Dimensions{}, t.Time, 0)
			for s, buckets := range n {
				if name, _, _ := strings.Cut(s, "|"); name != inc.Name {
					continue
				}
				for at := range buckets {
					if at.at == at.r.Bucket(t.Time) {
						buckets[at] = 0
					}
				}
			}
			continue
		}
		parts := strings.Split(inc.Name, ".")
		for i := range parts {
			if name := strings.Join(parts[:i+1], "."); name != "system" {
				n.add(name, t.Dimensions, t.Time, inc.By)
			}
		}
	}
}

// countsOf reads the actual counter values from a state.
func countsOf(t *rapid.T, s *storage.State, p entity.Partition, app entity.AppID, model counts) counts {
	v := s.View(p)
	got := counts{}
	for s := range model {
		f := strings.Split(s, "|")
		c, ok, err := storage.ReadCounter(v, app, f[0])
		if err != nil || !ok {
			t.Fatalf("counter %s: %v %v", f[0], ok, err)
		}
		query := storage.BucketQuery{Counter: c, To: 1 << 62}
		query.Dimensions.User, _ = entity.ParseID(f[1])
		query.Dimensions.Group, _ = entity.ParseID(f[2])
		query.Dimensions.Category = f[3]
		got[s] = map[bucketAt]int64{}
		for r := range entity.Resolution(entity.Resolutions) {
			query.Resolution = r
			list, _, all, err := storage.ReadBuckets(v, app, &query, 1000)
			if err != nil || !all {
				t.Fatalf("%s: %v %v", s, all, err)
			}
			for _, b := range list {
				got[s][bucketAt{r, b.At}] = b.Value
			}
		}
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
	return got
}

func drawDelta(t *rapid.T) command.CounterDelta {
	apply := command.CounterDelta{Time: rapid.SampledFrom([]int64{1, 59_999, 60_000, 3_600_000, 86_400_000, 2_591_999_999, 2_592_000_000}).Draw(t, "time")}
	if rapid.Bool().Draw(t, "user") {
		apply.Dimensions.User = idOf(rapid.IntRange(1, 2).Draw(t, "which"))
	}
	if rapid.Bool().Draw(t, "group") {
		apply.Dimensions.Group = idOf(9)
	}
	apply.Dimensions.Category = rapid.SampledFrom([]string{"", "", "a", "a\x00", "\x00\x01"}).Draw(t, "category")
	for range rapid.IntRange(0, 3).Draw(t, "increments") {
		apply.Increments = append(apply.Increments, command.Increment{
			Name:  rapid.SampledFrom([]string{"a", "a.b", "a.b.c", "ab", "system", "system.x"}).Draw(t, "name"),
			By:    rapid.Int64Range(-5, 5).Draw(t, "by"),
			Reset: rapid.IntRange(0, 4).Draw(t, "reset") == 0,
		})
	}
	return apply
}

// TestCountersAgreeWithAModel applies random increments and resets, with retries, restarts and
// varying Raft batch sizes. Every bucket of every series must match a simple model, and two
// replicas must store identical bytes.
func TestCountersAgreeWithAModel(t *testing.T) {
	rapid.Check(t, func(rt *rapid.T) {
		one, many := newFixture(t, 3, 0), newFixture(t, 3, 0)
		model := counts{}
		var log []*raft.Log
		var sent []command.Command
		for n := range rapid.IntRange(1, 30).Draw(rt, "commands") {
			cmd := command.Command{App: entity.FirstApp, Time: 1000, Request: requestOf(n + 1)}
			apply := drawDelta(rt)
			switch rapid.IntRange(0, 4).Draw(rt, "kind") {
			case 0:
				cmd.Op = command.Count{Deltas: []command.CounterDelta{apply}}
			case 1:
				item := command.NewEntity{ID: idOf(100 + n), Created: 1, JSON: []byte(`{"timestamp":1}`)}
				cmd.Op = command.CreateEvents{Create: command.CreateEntities{Rules: eventRules, Items: []command.NewEntity{item}}, Deltas: []command.CounterDelta{apply}}
			case 2:
				item := command.NewEntity{ID: idOf(100 + n%3), Created: 1, JSON: []byte(`{"timestamp":1}`)}
				cmd.Op = command.CountEvent{Rules: eventRules, ID: item.ID, Create: &item, CounterDelta: apply}
			case 3:
				apply = command.CounterDelta{}
				cmd.Op = command.DeleteEntity{Collection: "events", Target: command.Target{ID: idOf(100 + n%3)}}
			case 4:
				if len(sent) > 0 {
					cmd, apply = rapid.SampledFrom(sent).Draw(rt, "again"), command.CounterDelta{}
				} else {
					cmd.Op = command.Count{Deltas: []command.CounterDelta{apply}}
				}
			}
			model.apply(&apply)
			sent = append(sent, cmd)
			log = append(log, entryOf(uint64(n+1), cmd))
		}
		for _, entry := range log {
			one.machine.Apply(entry)
			if rapid.IntRange(0, 9).Draw(rt, "restart") == 0 {
				one.machine = one.open(3, 0)
			}
		}
		for rest := log; len(rest) > 0; {
			n := rapid.IntRange(1, len(rest)).Draw(rt, "batch")
			many.machine.ApplyBatch(rest[:n])
			rest = rest[n:]
		}
		for _, f := range []*fixture{one, many} {
			if f.halted != nil {
				rt.Fatal(f.halted)
			}
			got := countsOf(rt, f.state, 3, entity.FirstApp, model)
			for s, buckets := range model {
				if !maps.Equal(buckets, got[s]) {
					rt.Fatalf("%s: %v, want %v", s, got[s], buckets)
				}
			}
			f.mustVerify()
			if t.Failed() {
				rt.FailNow()
			}
		}
		if one.digest() != many.digest() {
			rt.Fatal("the replicas differ")
		}
	})
}

// value returns the total of a counter.
func (f *fixture) value(name string) int64 {
	f.t.Helper()
	v := f.state.View(f.machine.cfg.Partition)
	c, ok, err := storage.ReadCounter(v, entity.FirstApp, name)
	if err != nil {
		f.t.Fatal(err)
	}
	var list []storage.Bucket
	if ok {
		if list, _, _, err = storage.ReadBuckets(v, entity.FirstApp, &storage.BucketQuery{Counter: c}, 1); err != nil {
			f.t.Fatal(err)
		}
	}
	if err := v.Close(); err != nil {
		f.t.Fatal(err)
	}
	if len(list) == 0 {
		return -1
	}
	return list[0].Value
}

// TestHundredThousandIncrementsWithRetries verifies that each increment is counted once although it
// is sent up to three times.
func TestHundredThousandIncrementsWithRetries(t *testing.T) {
	f := newFixture(t, 3, 0)
	rng := rand.New(rand.NewPCG(7, 7))
	const perEntry = 500
	total := testscale.Pick(5_000, 100_000)
	var again []command.Command
	index := uint64(0)
	for n := 0; n < total; {
		var cmds []command.Command
		for range perEntry {
			n++
			cmds = append(cmds, command.Command{App: entity.FirstApp, Request: requestOf(n), Op: command.Count{
				Deltas: []command.CounterDelta{{Time: int64(n), Increments: []command.Increment{{Name: "hot.one", By: 1}}}},
			}})
		}
		mixed := slices.Concat(cmds, again, cmds[:perEntry/4])
		again = slices.Clone(cmds[perEntry/2:])
		rng.Shuffle(len(mixed), func(i, j int) { mixed[i], mixed[j] = mixed[j], mixed[i] })
		index++
		f.machine.Apply(entryOf(index, mixed...))
	}
	if hot, one := f.value("hot"), f.value("hot.one"); hot != int64(total) || one != int64(total) {
		t.Errorf("hot %d, hot.one %d, want %d", hot, one, total)
	}
	f.mustVerify()
}

func TestInvalidCountIsRejected(t *testing.T) {
	f := newFixture(t, 3, 0)
	app := entity.FirstApp
	count := func(t command.CounterDelta) command.Count { return command.Count{Deltas: []command.CounterDelta{t}} }
	named := func(names ...string) (apply command.CounterDelta) {
		for _, name := range names {
			apply.Increments = append(apply.Increments, command.Increment{Name: name, By: 1})
		}
		return apply
	}
	for _, name := range []string{"", ".", "a.", ".a", "a..b", strings.Repeat("x", command.MaxCounterName+1), strings.Repeat("a.", command.MaxCounterLevels) + "a"} {
		f.wantRejected(app, fault.IllegalArgument, count(named("fine", name)))
	}
	many := make([]string, command.MaxIncrements+1)
	for i := range many {
		many[i] = fmt.Sprint("n", i)
	}
	f.wantRejected(app, fault.IllegalArgument, count(named(many...)))
	f.wantRejected(app, fault.IllegalArgument, count(command.CounterDelta{Dimensions: entity.Dimensions{Category: strings.Repeat("c", command.MaxCategory+1)}}))
	deep := named(strings.Repeat("a.", command.MaxCounterLevels-1) + "a")
	deep.Dimensions = entity.Dimensions{User: idOf(1), Group: idOf(2), Category: "c"}
	deltas := make([]command.CounterDelta, command.MaxCounted/deep.Work()+1)
	for i := range deltas {
		deltas[i] = deep
	}
	f.wantRejected(app, fault.IllegalArgument, command.Count{Deltas: deltas})
	f.wantRejected(app, fault.IllegalArgument, command.CreateEvents{Deltas: deltas[:1]})
	if got := f.value("fine"); got != -1 {
		t.Errorf("a rejected command added %d to the counter", got)
	}
	f.mustApply(app, command.Count{Deltas: deltas[:len(deltas)-1]})

	// If an invalid event is skipped, its counter must not be incremented, even though the other
	// events in the command are created.
	f.mustApply(app, command.CreateEvents{
		Create: command.CreateEntities{Rules: eventRules, Partial: true, Items: []command.NewEntity{
			{ID: idOf(1), JSON: []byte(`{}`)}, {ID: idOf(1), JSON: []byte(`{}`)}, {JSON: []byte(`{}`)}, {ID: idOf(2), JSON: []byte(`{}`)},
		}},
		Deltas: []command.CounterDelta{named("first"), named("skipped"), named("skipped"), named("last")},
	})
	if a, b, c := f.value("first"), f.value("skipped"), f.value("last"); a != 1 || b != -1 || c != 1 {
		t.Errorf("first %d, skipped %d, last %d", a, b, c)
	}
	f.wantRejected(app, fault.Conflict, command.CreateEvents{
		Create: command.CreateEntities{Rules: eventRules, Items: []command.NewEntity{{ID: idOf(1), JSON: []byte(`{}`)}}},
		Deltas: []command.CounterDelta{named("first")},
	})
	f.wantRejected(app, fault.ServiceResourceNotFound, command.CountEvent{Rules: eventRules, ID: idOf(9), CounterDelta: named("first")})
	if got := f.value("first"); got != 1 {
		t.Errorf("a rejected event was counted: %d", got)
	}
	f.mustVerify()
}

// TestCountEventOutcomeIsNotOverwritten verifies that the outcome returned for a CountEvent command
// is not modified by later commands.
func TestCountEventOutcomeIsNotOverwritten(t *testing.T) {
	f := newFixture(t, 3, 0)
	var items []command.NewEntity
	var cmds []command.Command
	for n := 1; n <= 3; n++ {
		items = append(items, command.NewEntity{ID: idOf(n), JSON: fmt.Appendf(nil, `{"n":%d}`, n)})
		cmds = append(cmds, command.Command{App: entity.FirstApp, Op: command.CountEvent{Rules: eventRules, ID: idOf(n)}})
	}
	f.mustApply(entity.FirstApp, command.CreateEntities{Rules: eventRules, Items: items})
	for i, out := range f.apply(cmds...) {
		if got := string(out.Entities[0].JSON); got != string(items[i].JSON) {
			t.Errorf("event %d: %s", i+1, got)
		}
	}
}

// TestPurgedCountersAreForgotten verifies that purging an application evicts its cached counters
// and prevents further counting.
func TestPurgedCountersAreForgotten(t *testing.T) {
	f := newFixture(t, 3, 0)
	app := entity.FirstApp
	count := command.Count{Deltas: []command.CounterDelta{{Increments: []command.Increment{{Name: "a", By: 1}}}}}
	f.mustApply(app, count)
	out := f.apply(
		command.Command{App: app, Op: command.CreateEntities{Rules: eventRules, Items: []command.NewEntity{{ID: idOf(1), JSON: []byte(`{}`)}}}},
		command.Command{App: app, Op: command.PurgeApplication{}},
	)
	for _, o := range out {
		if o.Fault != nil {
			t.Fatal(o.Fault)
		}
	}
	f.wantRejected(app, fault.NotFound, count)
	v := f.state.View(3)
	it, err := v.Scan(keys.AppRange(3, app))
	if err != nil {
		t.Fatal(err)
	}
	if it.First() {
		t.Errorf("left key %x", it.Key())
	}
	if err := it.Close(); err != nil {
		t.Fatal(err)
	}
	if err := v.Close(); err != nil {
		t.Fatal(err)
	}
}

func TestVerifyFindsCorruptCounters(t *testing.T) {
	app := entity.FirstApp
	bucket := func(c entity.CounterID, d entity.Dimensions, r entity.Resolution, at int64) []byte {
		return keys.AppendBucket(keys.AppendCounterSeries(nil, 3, app, c, &d), r, at)
	}
	one := storage.AppendSum(nil, storage.Sum{Value: 1})
	none := entity.Dimensions{}
	for _, tc := range []struct {
		what    string
		corrupt func(b *storage.Batch)
	}{
		{"sums to 2 in resolution 4, but its total is 1", func(b *storage.Batch) { b.Merge(bucket(1, none, entity.Hour, 0), one) }},
		{"sums to 0 in resolution 7, but its total is 1", func(b *storage.Batch) { b.Delete(bucket(1, none, entity.Day, 0)) }},
		{"sums to 0 in resolution 1, but its total is 1", func(b *storage.Batch) { b.Delete(bucket(1, entity.Dimensions{Category: "c"}, entity.Minute, 0)) }},
		{"sums to 1 in resolution 1, but its total is 0", func(b *storage.Batch) { b.Set(bucket(2, entity.Dimensions{Category: "zz"}, entity.Minute, 0), one) }},
		{"has buckets in derived resolution 9", func(b *storage.Batch) { b.Set(bucket(1, none, entity.Month, 0), one) }},
		{"does not exist", func(b *storage.Batch) { b.Set(bucket(9, none, entity.Minute, 0), one) }},
		{"does not exist", func(b *storage.Batch) { b.Delete(keys.AppendCounterName(nil, 3, app, "a")) }},
		{"malformed sum", func(b *storage.Batch) { b.Set(bucket(1, none, entity.Minute, 0), []byte{0}) }},
		{"malformed sum", func(b *storage.Batch) {
			b.Set(bucket(3, none, entity.Minute, 0), storage.AppendSum(nil, storage.Sum{Reset: 2}))
		}},
		{"malformed counter key", func(b *storage.Batch) { b.Set(append(bucket(1, none, entity.Minute, 0), 0), one) }},
		{"malformed counter key", func(b *storage.Batch) { b.Set(bucket(1, none, entity.Minute, 7), one) }},
		{"malformed reset", func(b *storage.Batch) {
			b.Set(keys.AppendBucket(keys.AppendCounterResets(nil, 3, app, 3), entity.Minute, 0), []byte{2})
		}},
		{"malformed counter record", func(b *storage.Batch) { b.Set(keys.AppendCounterName(nil, 3, app, "b"), []byte("x")) }},
		{"duplicate ID", func(b *storage.Batch) {
			b.Set(keys.AppendCounterName(nil, 3, app, "b"), storage.AppendCounter(nil, &storage.Counter{ID: 1}))
		}},
		{"unallocated ID", func(b *storage.Batch) {
			b.Set(keys.AppendCounterName(nil, 3, app, "b"), storage.AppendCounter(nil, &storage.Counter{ID: 4}))
		}},
		{"unallocated ID", func(b *storage.Batch) { b.Delete(keys.AppendCounterName(nil, 3, app, "")) }},
		{"invalid counter name", func(b *storage.Batch) {
			b.Set(keys.AppendCounterName(nil, 3, app, "b..c"), storage.AppendCounter(nil, &storage.Counter{ID: 3}))
		}},
	} {
		f := newFixture(t, 3, 0)
		f.mustApply(app, command.Count{Deltas: []command.CounterDelta{
			{Dimensions: entity.Dimensions{Category: "c"}, Increments: []command.Increment{{Name: "a", By: 1}, {Name: "z", By: 5}}},
			{Increments: []command.Increment{{Name: "r", Reset: true}}},
		}})
		f.wantProblem(tc.what, tc.corrupt)
	}
}
