package functions_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// contendedMutations lists the bodies of mutations whose concurrent calls all conflict. In each, t
// is an empty collection and i is the number of the call. maxRuns bounds the runs of any one call.
var contendedMutations = []struct {
	name, code string
	maxRuns    int
}{
	{"absent", `await bump(t, 'a')`, 5},
	{"recreated", `const e = await t.get('a'); await (e ? t.delete(e) : t.create({name: 'a'}))`, 5},
	{"replaced", `const e = await t.get('a'); if (e) await t.delete(e); await t.create({name: 'a'})`, 5},
	{"key", js(`const e = await t.find~where key = 1~.first(); await (e ? t.update(e, {n: i}) : t.create({key: 1}))`), 5},
	{"range", js(`const [e] = await t.find~where n > 0 order by n desc~.take(1); await t.create({n: (e?.n ?? 0) + 1})`), 5},
	{"queryOrName", `if (i % 2) { const e = await t.first(); await t.upsert('a', {n: (e?.n ?? 0) + 1}) } else await bump(t, 'a')`, 6},
	{"pairs", `await bump(t, 'a' + i % 4); await bump(t, 'a' + (i + 1) % 4)`, 5},
	{"manyOrOne", `for (let k = 0; k < 20; k++) if (i % 4 === 0 || k === 19 - i % 12) await bump(t, 'a' + k)`, 5},
	{"skew", `const e = await t.get('a' + i % 2); await t.add('a' + (i + 1) % 2, {n: 1})`, 10},
}

// TestContendedMutationsRunFewTimes verifies that a call that has conflicted is not overtaken
// repeatedly, whichever way it has read the data and whichever node has received it.
func TestContendedMutationsRunFewTimes(t *testing.T) {
	if testing.Short() {
		t.Skip("runs contended mutations on one node and on three")
	}
	t.Parallel()
	code := `const bump = async (t, name) => t.upsert(name, {n: ((await t.get(name))?.n ?? 0) + 1});`
	for _, m := range contendedMutations {
		code += fmt.Sprintf("export const %s = mutation(async (ctx, i) => {const t = ctx.collection('%[1]s_items'); %s});", m.name, m.code)
	}
	for name, start := range map[string]func(*testing.T) *apitest.World{"node": apitest.NewWorld, "cluster": apitest.NewClusterWorld} {
		t.Run(name, func(t *testing.T) {
			s := resttest.ShopIn(start(t))
			s.Deploy(code)
			callers := testscale.Pick(16, 64)
			const callsEach = 3
			for _, m := range contendedMutations {
				terms := sumOfTerms(t, s.Cluster)
				var wg sync.WaitGroup
				for caller := range callers {
					wg.Go(func() {
						for range callsEach {
							if a, err := s.Try(resttest.FunctionCall(s.AdminToken, m.name, fmt.Sprint(caller))); err != nil || a.Status != 200 {
								t.Errorf("%s: %v %s", m.name, err, a.Text)
							}
						}
					})
				}
				wg.Wait()
				var runs []int
				total := 0
				for _, entry := range functionLogs(s, m.name).Get("data").([]any) {
					count := int(entry.(map[string]any)["attempts"].(float64))
					runs, total = append(runs, count), total+count
				}
				t.Logf("%s: %d calls, %d runs, at most %d for one call", m.name, len(runs), total, slices.Max(runs))
				// The queues are local to the leader, so a call starts again after each election.
				if limit := m.maxRuns * (1 + sumOfTerms(t, s.Cluster) - terms); slices.Max(runs) > limit {
					t.Errorf("%s: a call ran %d times, want at most %d", m.name, slices.Max(runs), limit)
				}
			}
		})
	}
}

// sumOfTerms returns a number that grows with each election in a cluster, or 0 if c is nil.
func sumOfTerms(t *testing.T, c *apitest.Cluster) (sum int) {
	if c != nil {
		for _, s := range c.Servers {
			sum = max(sum, int(s.Metric(t, "trellis_partition_term")))
		}
	}
	return sum
}
