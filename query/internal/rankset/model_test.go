package rankset

import (
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"
)

// entities is the number of existing entities, whose ranks are consecutive. The model also covers
// the next rank, which only a set that is not finite can contain.
const entities = 24

// A universe is the ranks that a model covers, in ascending order.
type universe []uint64

// drawUniverse returns the lowest or the highest ranks, as the two default orders do.
func drawUniverse(t *rapid.T) universe {
	first := rapid.SampledFrom([]uint64{0, End - entities - 1}).Draw(t, "first")
	u := make(universe, entities+1)
	for i := range u {
		u[i] = first + uint64(i)
	}
	return u
}

func (u universe) where(keep func(rank uint64) bool) []uint64 {
	return slices.DeleteFunc(slices.Clone(u), func(rank uint64) bool { return !keep(rank) })
}

// A model pairs a set with a plain slice of its members.
type model struct {
	set     Superset
	members []uint64
}

func (m model) has(rank uint64) bool { return slices.Contains(m.members, rank) }

// next returns the first member at or after rank, or End.
func (m model) next(rank uint64) uint64 {
	for _, member := range m.members {
		if member >= rank {
			return member
		}
	}
	return End
}

func (u universe) drawList(t *rapid.T) model {
	ranks := rapid.SliceOfN(rapid.SampledFrom(u[:entities]), 0, 2*entities).Draw(t, "ranks")
	slices.Sort(ranks)
	return model{Superset{Filter: List(ranks), Finite: true, Runs: 1}, slices.Clone(ranks)}
}

// drawSet returns a random expression with at most depth levels of operations.
func (u universe) drawSet(t *rapid.T, depth int) model {
	if depth == 0 {
		return u.drawList(t)
	}
	kind := rapid.SampledFrom([]string{"unite", "intersect", "eager", "complement", "list", "empty", "all"}).Draw(t, "kind")
	switch kind {
	case "unite":
		sets, counts := u.drawOperands(t, depth-1)
		return model{Unite(sets...), u.where(func(rank uint64) bool { return counts[rank] > 0 })}
	case "intersect":
		sets, counts := u.drawOperands(t, depth-1)
		return model{Intersect(sets...), u.where(func(rank uint64) bool { return counts[rank] == len(sets) })}
	case "eager":
		return u.drawEagerIntersection(t, depth-1)
	case "complement":
		operand := u.drawFinite(t, depth-1)
		return model{Complement(operand.set), u.where(func(rank uint64) bool { return !operand.has(rank) })}
	case "empty":
		return model{set: Empty()}
	case "all":
		return model{members: u}
	}
	return u.drawList(t)
}

// drawOperands returns random sets and, for each rank, the number of those sets that contain it.
func (u universe) drawOperands(t *rapid.T, depth int) (sets []Superset, counts map[uint64]int) {
	counts = map[uint64]int{}
	for range rapid.IntRange(0, 3).Draw(t, "operands") {
		operand := u.drawSet(t, depth)
		sets = append(sets, operand.set)
		for _, rank := range u.where(operand.has) {
			counts[rank]++
		}
	}
	return sets, counts
}

// drawFiltered is like drawSet, but returns a set whose filter is not nil.
func (u universe) drawFiltered(t *rapid.T, depth int) model {
	if m := u.drawSet(t, depth); m.set.Filter != nil {
		return m
	}
	return u.drawList(t)
}

// drawFinite is like drawSet, but returns a finite set.
func (u universe) drawFinite(t *rapid.T, depth int) model {
	if m := u.drawSet(t, depth); m.set.Finite {
		return m
	}
	return u.drawList(t)
}

func (u universe) drawEagerIntersection(t *rapid.T, depth int) model {
	list, other := u.drawList(t), u.drawFiltered(t, depth)
	set := Superset{Filter: IntersectEagerly(list.set.Filter, other.set.Filter), Finite: true}
	return model{set, u.where(func(rank uint64) bool { return list.has(rank) && other.has(rank) })}
}

// drawProbes returns ranks in random order, with repetitions.
func (u universe) drawProbes(t *rapid.T) []uint64 {
	return rapid.SliceOfN(rapid.SampledFrom(u), entities, 2*entities).Draw(t, "probes")
}

func checkSeek(t *rapid.T, it Iterator, m model, rank uint64) {
	t.Helper()
	want := m.next(rank)
	got, ok := it.Seek(rank)
	if ok != (want != End) || ok && got != want {
		t.Fatalf("Seek(%d) = %d, %t; the members are %v", rank, got, ok, m.members)
	}
}

func TestSetsMatchSlices(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		u := drawUniverse(t)
		m := u.drawSet(t, 3)
		if m.set.Finite && m.has(u[entities]) {
			t.Fatal("a finite set contains a rank that has no entity")
		}
		for _, rank := range u.drawProbes(t) {
			if got := m.set.Contains(rank); got != m.has(rank) {
				t.Fatalf("Contains(%d) = %t; the members are %v", rank, got, m.members)
			}
			if m.set.Filter == nil {
				continue
			}
			if bound := m.set.Filter.LowerBound(rank); bound < rank || bound > m.next(rank) {
				t.Fatalf("LowerBound(%d) = %d; the members are %v", rank, bound, m.members)
			}
			if m.set.Finite {
				checkSeek(t, &m.set, m, rank)
			}
		}
	})
}

func TestEagerIntersectionReturnsOnlyMembers(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		u := drawUniverse(t)
		m := u.drawEagerIntersection(t, 2)
		for _, rank := range u.drawProbes(t) {
			if got := m.set.Filter.LowerBound(rank); got != m.next(rank) {
				t.Fatalf("LowerBound(%d) = %d; the members are %v", rank, got, m.members)
			}
		}
	})
}

func TestWithinMatchesSlices(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		u := drawUniverse(t)
		source, filter := u.drawList(t), u.drawSet(t, 2)
		both := model{members: u.where(func(rank uint64) bool { return source.has(rank) && filter.has(rank) })}
		it := Within(&source.set, filter.set)
		for _, rank := range slices.Sorted(slices.Values(u.drawProbes(t))) {
			checkSeek(t, it, both, rank)
		}
	})
}

// recorder is a filter that appends its position among the operands to calls whenever it is used.
type recorder struct {
	Filter
	position int
	calls    *[]int
}

func (r recorder) LowerBound(rank uint64) uint64 {
	*r.calls = append(*r.calls, r.position)
	return r.Filter.LowerBound(rank)
}

// TestOperandsAreNeverReordered verifies that an operation consults its operands from the first to
// the one that decides the result, regardless of earlier calls.
func TestOperandsAreNeverReordered(t *testing.T) {
	for _, tc := range []struct {
		name         string
		combine      func(...Superset) Superset
		stopIfMember bool
	}{
		{"Unite", Unite, true},
		{"Intersect", Intersect, false},
	} {
		t.Run(tc.name, rapid.MakeCheck(func(t *rapid.T) {
			u := drawUniverse(t)
			var calls []int
			operands := make([]model, 4)
			sets := make([]Superset, len(operands))
			for i := range operands {
				operands[i] = u.drawList(t)
				sets[i].Filter = recorder{operands[i].set.Filter, i, &calls}
			}
			set := tc.combine(sets...)
			for _, rank := range u.drawProbes(t) {
				var want []int
				for i, operand := range operands {
					want = append(want, i)
					if operand.has(rank) == tc.stopIfMember {
						break
					}
				}
				calls = nil
				set.Contains(rank)
				if !slices.Equal(calls, want) {
					t.Fatalf("Contains(%d) consulted operands %v, want %v", rank, calls, want)
				}
			}
		}))
	}
}

func TestOperationsTrackFinitenessAndRuns(t *testing.T) {
	finite := Superset{Filter: List{1}, Finite: true, Runs: 2}
	infinite := Complement(finite)
	for _, tc := range []struct {
		name   string
		set    Superset
		finite bool
		runs   int
	}{
		{"empty", Empty(), true, 0},
		{"complement", infinite, false, 2},
		{"intersection", Intersect(infinite, Superset{}, finite, infinite), true, 6},
		{"finite union", Unite(finite, finite), true, 4},
		{"infinite union", Unite(infinite, finite), false, 4},
		{"union with every rank", Unite(finite, Superset{}), false, 0},
	} {
		if tc.set.Finite != tc.finite || tc.set.Runs != tc.runs {
			t.Errorf("%s: Finite = %t, Runs = %d; want %t, %d", tc.name, tc.set.Finite, tc.set.Runs, tc.finite, tc.runs)
		}
	}
}

func Example() {
	mine := Superset{Filter: List{1, 4, 7}, Finite: true}
	public := Superset{Filter: List{2, 4, 9}, Finite: true}
	archived := Superset{Filter: List{2, 7}, Finite: true}
	set := Intersect(Unite(mine, public), Complement(archived))
	for rank, ok := set.Seek(0); ok; rank, ok = set.Seek(rank + 1) {
		fmt.Println(rank)
	}
	// Output:
	// 1
	// 4
	// 9
}
