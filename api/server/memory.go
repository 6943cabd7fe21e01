package server

import (
	"cmp"
	"errors"
	"log/slog"
	"math"
	"runtime/debug"
	"sync"

	"github.com/KimMachineGun/automemlimit/memlimit"

	"github.com/trellisdb/trellis/node"
)

// referenceBudget is the budget, in bytes, for which the sizes in [DefaultConfig] are chosen.
const referenceBudget = 1536 << 20

// maxBudget caps the budget from which sizes are derived, so that they stay within the limits of
// their settings.
const maxBudget = 256 << 30

// minBlockCache is the smallest derived size of the block cache, in bytes.
const minBlockCache = 8 << 20

// Limits of the state memtable, relative to its size for referenceBudget. The upper limit keeps the
// log replay after a crash below 15 seconds; see docs/design/storage.md#tuning.
const (
	minMemtableFactor = 0.25
	maxMemtableFactor = 3
)

// MemoryBudget is the amount of memory from which a node derives the sizes of its caches and pools.
// See docs/design/storage.md#tuning.
type MemoryBudget struct {
	Bytes int64
	// Explicit is true if Bytes is the Go runtime's memory limit, which GOMEMLIMIT sets.
	Explicit bool

	source string // origin of the budget, for the log
	err    error  // failure to read one of the limits
}

// ProcessMemory returns the memory budget of this process. That is the Go runtime's memory limit if
// one is set, and otherwise three quarters of the physical memory or of the cgroup's limit,
// whichever is lower. The first call determines the result, because "trellis serve" changes the
// runtime's limit afterward. It is safe for concurrent use.
func ProcessMemory() MemoryBudget { return processMemory() }

var processMemory = sync.OnceValue(func() MemoryBudget {
	return detectMemory(debug.SetMemoryLimit(-1), memlimit.FromSystem, memlimit.FromCgroup)
})

func detectMemory(goLimit int64, physical, cgroup memlimit.Provider) MemoryBudget {
	if goLimit != math.MaxInt64 {
		return MemoryBudget{Bytes: goLimit, Explicit: true, source: "GOMEMLIMIT"}
	}
	budget := MemoryBudget{Bytes: referenceBudget, source: "default"}
	lowest := uint64(math.MaxInt64)
	consider := func(source string, read memlimit.Provider) {
		limit, err := read()
		if errors.Is(err, memlimit.ErrNoLimit) || errors.Is(err, memlimit.ErrNoCgroup) || errors.Is(err, memlimit.ErrCgroupsNotSupported) {
			return
		}
		if err != nil {
			budget.err = errors.Join(budget.err, err)
			return
		}
		if limit < lowest {
			lowest, budget.source = limit, source
			budget.Bytes = int64(limit / 4 * 3) // #nosec G115 -- below math.MaxInt64
		}
	}
	consider("physical memory", physical)
	consider("cgroup limit", cgroup)
	return budget
}

// scale adjusts a size that was chosen for referenceBudget to this budget. The size shrinks in
// proportion to the budget, to at least size/maxDivisor. It grows at an eighth of that rate,
// because additional memory is more useful in the block cache.
func (b MemoryBudget) scale(size, maxDivisor int64) int64 {
	factor := float64(min(b.Bytes, maxBudget)) / referenceBudget
	if factor > 1 {
		factor = 1 + (factor-1)/8
	}
	return max(int64(float64(size)*factor), size/maxDivisor)
}

// blockCacheBytes returns the default size of the block cache: a twelfth of the budget up to
// referenceBudget, plus a fifth of the rest. This is at most 15% of the machine's memory, which
// leaves most of it to the page cache and lets three nodes share a machine.
func (b MemoryBudget) blockCacheBytes() int64 {
	base := min(b.Bytes, referenceBudget)
	return max(minBlockCache, base/12+(min(b.Bytes, maxBudget)-base)/5)
}

// scaleMemtable adjusts the state memtable, and the log size that triggers a marker, to the budget.
// A larger memtable saves compaction. The size of the block cache must already be set.
func (b MemoryBudget) scaleMemtable(c *node.Config) {
	reference := float64(c.Storage.StateMemtableBytes)
	size := reference * float64(b.Bytes) / referenceBudget

	// A memtable must not displace a small block cache, and its flush must fit in the disk reserve.
	room := float64(min(uint64(c.Storage.CacheBytes), c.MinFreeBytes) / 2) // #nosec G115 -- positive
	size = min(size, max(room, reference), reference*maxMemtableFactor)
	size = max(size, reference*minMemtableFactor)
	c.Storage.StateMemtableBytes = uint64(size)

	// A marker flushes the memtable, so frequent markers would keep a large one from filling.
	c.MarkerLogBytes = uint64(float64(c.MarkerLogBytes) * max(size/reference, 1))
}

// applyMemoryDefaults derives the sizes of the caches and pools from the budget, except for memory
// settings that are not 0. The argument reference holds the sizes for referenceBudget.
func (c *Config) applyMemoryDefaults(budget MemoryBudget, reference *Config) {
	c.memory = budget
	budget.ScalePools(c)
	wholeMiB := func(size int64) int64 { return size >> 20 << 20 }
	scaled := func(size int) int { return int(wholeMiB(budget.scale(int64(size), 4))) }
	c.Functions.Memory = cmp.Or(c.Functions.Memory, wholeMiB(budget.scale(reference.Functions.Memory, 4)))
	c.Thumbnails.MemoryBytes = cmp.Or(c.Thumbnails.MemoryBytes, scaled(reference.Thumbnails.MemoryBytes))

	sc := &c.Node.Storage
	sc.CacheBytes = cmp.Or(sc.CacheBytes, wholeMiB(budget.blockCacheBytes()))
	sc.RowCacheBytes = budget.scale(sc.RowCacheBytes, 4)
	sc.SegmentBytes = min(budget.Bytes, maxBudget) / (referenceBudget / reference.Node.Storage.SegmentBytes)
	sc.HintBytes = budget.scale(sc.HintBytes, 4)
	budget.scaleMemtable(&c.Node)
}

// ScalePools adjusts the pools and caches that have no setting to the budget.
func (b MemoryBudget) ScalePools(sc *Config) {
	// The pool shrinks faster than the budget, because connections and the runtime do not shrink.
	shortfall := max(0, referenceBudget-b.Bytes)
	sc.MemoryBytes = max(b.scale(sc.MemoryBytes, 3)-shortfall/8, sc.MemoryBytes/3)

	// Requests and applies use memory that no pool counts, so their number follows the whole budget.
	sc.API.Handlers = max(int(int64(sc.API.Handlers)*min(b.Bytes, maxBudget)/referenceBudget), sc.API.Handlers/4)
	sc.Node.LargeSlots = max(int(int64(sc.Node.LargeSlots)*min(b.Bytes, maxBudget)/referenceBudget), 1)

	sc.Validation.CacheBytes = int(b.scale(int64(sc.Validation.CacheBytes), 4))
	sc.Sites.CacheBytes = b.scale(sc.Sites.CacheBytes, 4)
	sc.Directory.CacheEntries = int(b.scale(int64(sc.Directory.CacheEntries), 4))
}

// logMemory logs the memory budget and the sizes that result from it.
func (c *Config) logMemory(log *slog.Logger) {
	log = log.With("part", "serve")
	if c.memory.err != nil {
		log.Warn("failed to read a memory limit; set GOMEMLIMIT if the budget is too high", "error", c.memory.err)
	}
	log.Info("memory budget", "budget_mb", c.memory.Bytes>>20, "source", c.memory.source, "pool_mb", c.MemoryBytes>>20, "cache_mb", c.Node.Storage.CacheBytes>>20,
		"functions_mb", c.Functions.Memory>>20, "thumbnail_memory_mb", c.Thumbnails.MemoryBytes>>20)
	if c.Node.Storage.PebbleBytes() > c.memory.Bytes/4*3 {
		log.Warn("block cache and memtables exceed three quarters of the memory budget; raise GOMEMLIMIT (with a unit, as in 384MiB), lower --cache-mb or add memory")
	}
}
