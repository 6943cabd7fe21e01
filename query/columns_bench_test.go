package query

import (
	"context"
	"fmt"
	"math/rand/v2"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// benchTickets returns 50,000 tickets, of which searchOwner owns half.
func benchTickets(b *testing.B) *testCollection {
	m := newGenerator(1)
	zipf := rand.NewZipf(m.Rand, 1.05, 2, 20_000)
	text := func(words int) (list []string) {
		for range words {
			list = append(list, "w"+strconv.FormatUint(zipf.Uint64()*7919%46656, 36)+"x")
		}
		return list
	}
	k := newFixture(b).withSegmentBytes(64 << 20).notesWithRule("owner = ${user}")
	k.settings.Plan.All = false
	k.settings.Plan.Fields = []string{"owner", "status", "agent", "minutes", "cost", "opened", "title"}
	for i, name := range []string{"title", "body"} {
		search := entity.Constraint{Number: uint32(i + 1), Kind: entity.SearchConstraint, AllScripts: true, Symbols: true, Properties: []string{name}}
		k.settings.Plan.Constraints = append(k.settings.Plan.Constraints, search)
	}
	for range 50 {
		k.w.commit(func(batch *storage.Batch) {
			k.putSettings(batch)
			for range 1000 {
				k.add(batch, entity.NewID(), 1, 1, fmt.Sprintf(`{"owner":%q,"status":"s%d","agent":"a%d","minutes":%d,"cost":%.2f,"opened":%d,"title":%q,"body":%q}`,
					entity.ID{byte(1 + m.IntN(2)*m.IntN(99))}, m.IntN(5), m.IntN(50), m.IntN(480), float64(m.IntN(1e5))/100, 1.9e12+m.Int64N(3e10),
					strings.Join(text(6), " "), strings.Join(text(30), " ")))
			}
		})
	}
	if err := k.w.state.Flush(); err != nil {
		b.Fatal(err)
	}
	return k
}

// BenchmarkColumns measures queries without segments, with an empty cache, and with a warm one.
func BenchmarkColumns(b *testing.B) {
	k := benchTickets(b)
	for _, bc := range [][2]string{
		{"count", "select count(*)"},
		{"average", "select agent, avg(minutes) group by agent"},
		{"decimals", "select status, agent, sum(cost) group by status, agent"},
		{"months", "select month(opened, 'Europe/Berlin'), sum(minutes) group by month"},
		{"range", "select agent, sum(minutes) where opened >= 1910000000000 and opened < 1912500000000 group by agent"},
		{"page", "agent = 'a7' and minutes > 240 order by opened desc"},
		{"sorted", "not status = 's1' order by status, cost"},
		{"word", "search('w0x', title, body)"},
		{"words", "search('w0x w63zx', title, body)"},
		{"letters", "search('wa', title, body)"},
	} {
		req := Request{App: testApp, From: k.source(), For: searchOwner, Query: mustParse(b, bc[1]), Limit: 20, MaxGroups: 1000}
		run := func(e *Engine) {
			v := k.w.state.View(testPartition)
			defer v.Close()
			if _, err := e.Run(context.Background(), v, &req); err != nil {
				b.Fatal(err)
			}
		}
		measure := func(name string, e *Engine, prepare func()) {
			b.Run(bc[0]+"/"+name, func(b *testing.B) {
				runtime.LockOSThread()
				defer runtime.UnlockOSThread()
				var spent int64
				for b.Loop() {
					prepare()
					started := threadTime()
					run(e)
					spent += threadTime() - started
				}
				b.ReportMetric(float64(spent)/float64(b.N), "cpu-ns/op")
			})
		}
		measure("without", k.w.engine, func() {})
		measure("cold", k.w.columnEngine(0), func() { k.dropSegments() })
		run(k.w.columnEngine(1 << 40))
		measure("warm", k.w.columnEngine(0), func() {})
	}
}

// dropSegments empties the cache by deleting a range that has no entities.
func (k *testCollection) dropSegments() {
	k.w.commit(func(b *storage.Batch) {
		key := func(seq entity.Seq) []byte {
			return keys.AppendEntity(nil, testPartition, testApp, k.id.FirstStorage(), seq)
		}
		b.DeleteRange(key(k.next+1), key(k.next))
	})
}
