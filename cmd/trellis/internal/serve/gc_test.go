package serve

import (
	"testing"

	"github.com/trellisdb/trellis/api/server"
)

func TestGoMemoryLimit(t *testing.T) {
	for name, tc := range map[string]struct {
		budget, caches, live, external, want int64 // MiB
		explicit, inHeap                     bool
	}{
		"small container":          {budget: 384, caches: 80, inHeap: true, want: 384},
		"small container with cgo": {budget: 384, caches: 80, want: 304},
		"GOMEMLIMIT with cgo":      {budget: 384, caches: 80, explicit: true, want: 384},
		"oversized cache with cgo": {budget: 384, caches: 500, want: 96},
		"functions":                {budget: 768, caches: 144, inHeap: true, external: 200, want: 632},
		"functions with cgo":       {budget: 768, caches: 144, external: 344, want: 488},
		"functions and GOMEMLIMIT": {budget: 768, caches: 144, explicit: true, external: 344, want: 768},
		"oversized functions":      {budget: 768, caches: 144, external: 900, want: 208},
		"large machine":            {budget: 6000, caches: 2000, inHeap: true, want: 3024},
		"large machine with cgo":   {budget: 6000, caches: 2000, want: 1024},
		"large live heap":          {budget: 6000, caches: 2000, inHeap: true, live: 3200, want: 3850},
		"live heap near budget":    {budget: 6000, caches: 2000, inHeap: true, live: 5500, want: 6000},
	} {
		policy := newGCPolicy(server.MemoryBudget{Bytes: tc.budget << 20, Explicit: tc.explicit}, tc.caches<<20, tc.inHeap)
		if got := policy.limit(tc.live<<20, tc.external<<20) >> 20; got != tc.want {
			t.Errorf("%s: got %d MiB, want %d", name, got, tc.want)
		}
	}
}

func TestHugePageBytes(t *testing.T) {
	for name, tc := range map[string]struct {
		budget, caches, want int64 // MiB
		inHeap               bool
	}{
		"512 MiB container": {budget: 384, caches: 80, inHeap: true},
		"2 GiB container":   {budget: 1536, caches: 272, inHeap: true},
		"large machine":     {budget: 6144, caches: 1193, inHeap: true, want: 1193},
		"oversized cache":   {budget: 6144, caches: 8000, inHeap: true, want: 1536},
		"cgo":               {budget: 6144, caches: 1193},
	} {
		policy := newGCPolicy(server.MemoryBudget{Bytes: tc.budget << 20}, tc.caches<<20, tc.inHeap)
		if got := policy.hugePageBytes() >> 20; got != tc.want {
			t.Errorf("%s: got %d MiB, want %d", name, got, tc.want)
		}
	}
}
