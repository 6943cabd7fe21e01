package raftfsm

import (
	"crypto/sha256"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// benchEntity returns 255 bytes of entity JSON with a unique name.
func benchEntity(n int) []byte {
	head := fmt.Sprintf(`{"name":"item-%012d","price":12.5,"tags":["steel","hand"],"text":"`, n)
	return []byte(head + strings.Repeat("x", 255-len(head)-2) + `"}`)
}

// BenchmarkCreate measures creating 255-byte entities, one per log entry, at various batch sizes.
// Times and allocations are per entity and include decoding, the deduplication record and the
// commit.
func BenchmarkCreate(b *testing.B) {
	rules := command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}
	for _, size := range []int{1, 16, 64} {
		b.Run(fmt.Sprintf("batch=%d", size), func(b *testing.B) {
			f := newFixture(b, 3, 0)
			log := make([]*raft.Log, b.N)
			for i := range log {
				log[i] = entryOf(uint64(i+1), command.Command{
					Request: requestOf(i + 1), Time: 1600000000000, App: 16,
					Op: command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: entity.NewID(), Created: 1600000000000, Modified: 1600000000000, JSON: benchEntity(i)}}},
				})
			}
			b.ReportAllocs()
			b.ResetTimer()
			for i := 0; i < len(log); i += size {
				f.machine.ApplyBatch(log[i:min(i+size, len(log))])
			}
			b.StopTimer()
			if f.machine.Applied() != uint64(b.N) || f.halted != nil {
				b.Fatalf("applied %d of %d: %v", f.machine.Applied(), b.N, f.halted)
			}
		})
	}
}

// BenchmarkCreateKeyed is like BenchmarkCreate for requests with an idempotency key.
func BenchmarkCreateKeyed(b *testing.B) {
	rules := command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}
	for _, keyed := range []bool{false, true} {
		b.Run(fmt.Sprintf("keyed=%v", keyed), func(b *testing.B) {
			f := newFixture(b, 3, 0)
			log := make([]*raft.Log, b.N)
			for i := range log {
				cmd := command.Command{Request: command.RequestID(entity.NewID()), Time: 1600000000000, App: 16, Op: command.CreateEntities{
					Rules: rules, Items: []command.NewEntity{{ID: entity.NewID(), Created: 1600000000000, Modified: 1600000000000, JSON: benchEntity(i)}},
				}}
				if keyed {
					key := sha256.Sum256(cmd.Request[:])
					cmd.Idempotent = &command.Idempotent{Key: command.RequestID(key[:16]), Fingerprint: command.RequestID(key[16:])}
				}
				log[i] = entryOf(uint64(i+1), cmd)
			}
			b.ReportAllocs()
			b.ResetTimer()
			for i := 0; i < len(log); i += 16 {
				f.machine.ApplyBatch(log[i:min(i+16, len(log))])
			}
		})
	}
}

// BenchmarkUpdate measures patching one property of a 255-byte entity.
func BenchmarkUpdate(b *testing.B) {
	rules := command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}
	const entities = 1000
	f := newFixture(b, 3, 0)
	for i := range entities {
		f.apply(command.Command{App: 16, Op: command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: idOf(i + 1), JSON: benchEntity(i)}}}})
	}
	log := make([]*raft.Log, b.N)
	for i := range log {
		log[i] = entryOf(f.index+uint64(i)+1, command.Command{Request: requestOf(i + 1), App: 16, Op: command.UpdateEntity{
			Rules: rules, Target: command.Target{ID: idOf(1 + i%entities)}, Patch: []byte(fmt.Sprintf(`{"price":%d}`, i)),
		}})
	}
	b.ReportAllocs()
	b.ResetTimer()
	for i := 0; i < len(log); i += 16 {
		f.machine.ApplyBatch(log[i:min(i+16, len(log))])
	}
}

// productOf returns the JSON of a sample product. It has 12 properties, is about 400 bytes long,
// and contains about 30 words.
func productOf(n int) []byte {
	return fmt.Appendf(nil, `{"name":"item-%012d","price":%d.5,"category":"Tools","stock":%d,"tags":["steel","hand","workshop"],`+
		`"location":{"latitude":%d.77,"longitude":-122.41},"active":%v,"rating":4.5,"brand":"Hammer & Sons","colour":"grey",`+
		`"description":"A hammer of good steel, hardly used, with a handle of ash wood; comes in a box","seller":{"city":"San Francisco"}}`,
		n, n%500, n%40, n%80, n%3 == 0)
}

// BenchmarkCreateLarge measures creating entities that are as expensive as possible, one per log
// entry. The measured time is how long such an entity delays other writes to the partition.
func BenchmarkCreateLarge(b *testing.B) {
	rules := command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}
	members := func(n int, member func(i int) string) string {
		var s strings.Builder
		for i := range n {
			fmt.Fprintf(&s, ",%q:%s", fmt.Sprint("m", i), member(i))
		}
		return "{" + s.String()[1:] + "}"
	}
	rng := rand.New(rand.NewPCG(1, 1))
	random := make([]byte, 3_000_000)
	for i := range random {
		random[i] = "abcdefghijklmnopqrstuvwxyz0123456789+/ABCDEFGHIJKLMNOPQRSTUVWXYZ"[rng.IntN(64)]
	}
	words := make([]string, 36_000)
	for i := range words {
		words[i] = string(random[6*i : 6*i+6])
	}
	for name, value := range map[string]string{
		"picture": `"` + string(random[:1_300_000]) + `"`,
		"numbers": "[" + strings.Repeat("1.5,", 25_000) + "2]",
		"map":     members(100_000, strconv.Itoa),
		"maps":    members(900, func(int) string { return members(400, strconv.Itoa) }),
		"words":   `"` + strings.Join(words, " ") + `"`,
	} {
		b.Run(name, func(b *testing.B) {
			f := newFixture(b, 3, 0)
			log := make([]*raft.Log, b.N)
			for i := range log {
				log[i] = entryOf(uint64(i+1), command.Command{Request: requestOf(i + 1), Time: 1600000000000, App: 16, Op: command.CreateEntities{
					Rules: rules, Items: []command.NewEntity{{ID: entity.NewID(), Created: 1600000000000, JSON: fmt.Appendf(nil, `{"name":"n%d","kind":"avatar","data":%s}`, i, value)}},
				}})
			}
			b.ResetTimer()
			for i := range log {
				f.machine.ApplyBatch(log[i : i+1])
			}
			if f.machine.Applied() != uint64(b.N) || f.halted != nil {
				b.Fatalf("applied %d of %d: %v", f.machine.Applied(), b.N, f.halted)
			}
		})
	}
}

// BenchmarkCreateIndexed measures creating entities with 12 properties in batches of 16 log
// entries: with no indexes, with all properties indexed, and with two additional composite indexes.
// The keys and bytes metrics report the amount that each entity adds to the storage batch.
func BenchmarkCreateIndexed(b *testing.B) {
	rules := command.Rules{Collection: "items", Type: "item", Unique: []string{"name"}}
	composites := [][]entity.CompositeKey{{{Property: "category"}, {Property: "price", Desc: true}}, {{Property: "brand"}, {Property: "created", Desc: true}}}
	for name, settings := range map[string]command.PutSettings{
		"none":       {Collection: "items", Fields: &command.Fields{None: true}},
		"all":        {Collection: "items"},
		"composites": {Collection: "items", Composites: &composites},
	} {
		b.Run(name, func(b *testing.B) {
			f := newFixture(b, 3, 0)
			f.apply(command.Command{App: 16, Op: settings})
			log := make([]*raft.Log, b.N)
			for i := range log {
				log[i] = entryOf(uint64(i+2), command.Command{
					Request: requestOf(i + 1), Time: 1600000000000, App: 16,
					Op: command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: entity.NewID(), Created: 1600000000000 + int64(i), JSON: productOf(i)}}},
				})
			}
			b.ReportAllocs()
			b.ResetTimer()
			for i := 0; i < len(log); i += 16 {
				f.machine.ApplyBatch(log[i:min(i+16, len(log))])
			}
			b.StopTimer()
			if f.machine.Applied() != uint64(b.N)+1 || f.halted != nil {
				b.Fatalf("applied %d of %d: %v", f.machine.Applied(), b.N, f.halted)
			}
			if _, err := f.machine.run(entryOf(uint64(b.N)+2, command.Command{App: 16, Op: command.CreateEntities{Rules: rules, Items: []command.NewEntity{{ID: idOf(1), JSON: productOf(b.N)}}}})); err != nil {
				b.Fatal(err)
			}
			b.ReportMetric(float64(f.machine.tx.Batch.Len()), "keys")
			b.ReportMetric(float64(f.machine.tx.Batch.Size()), "bytes")
		})
	}
}
