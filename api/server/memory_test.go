package server

import (
	"errors"
	"log/slog"
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

func TestDetectMemory(t *testing.T) {
	const unset = math.MaxInt64
	mb := func(n uint64) memlimit.Provider { return memlimit.Limit(n << 20) }
	fails := func(err error) memlimit.Provider { return func() (uint64, error) { return 0, err } }
	unreadable := errors.New("permission denied")
	for name, tc := range map[string]struct {
		goLimit          int64
		physical, cgroup memlimit.Provider
		wantMB           int64
		wantErr          error
	}{
		"no cgroup limit":    {unset, mb(8192), fails(memlimit.ErrNoLimit), 6144, nil},
		"container":          {unset, mb(8192), mb(512), 384, nil},
		"oversized cgroup":   {unset, mb(1024), mb(8192), 768, nil},
		"unreadable cgroup":  {unset, mb(1024), fails(unreadable), 768, unreadable},
		"unknown platform":   {unset, fails(memlimit.ErrNoLimit), fails(memlimit.ErrCgroupsNotSupported), 1536, nil},
		"GOMEMLIMIT is used": {2048 << 20, mb(8192), mb(512), 2048, nil},
	} {
		got := detectMemory(tc.goLimit, tc.physical, tc.cgroup)
		if got.Bytes != tc.wantMB<<20 || got.Explicit != (tc.goLimit != unset) || !errors.Is(got.err, tc.wantErr) {
			t.Errorf("%s: got %+v, want %d MiB and error %v", name, got, tc.wantMB, tc.wantErr)
		}
	}
}

// configFor returns the configuration that results from a memory budget, and the startup log.
func configFor(t *testing.T, values map[string]any, budgetMB int64) (Config, string) {
	t.Helper()
	var log strings.Builder
	settings, err := parseSettings(values, MemoryBudget{Bytes: budgetMB << 20})
	if err != nil {
		t.Fatalf("budget of %d MiB: %v", budgetMB, err)
	}
	cfg, err := settings.Resolve(slog.New(slog.NewTextHandler(&log, nil)))
	if err != nil {
		t.Fatalf("budget of %d MiB: %v", budgetMB, err)
	}
	return cfg, log.String()
}

// TestSizesFollowTheMemoryBudget includes the table in docs/explanation/performance.md.
func TestSizesFollowTheMemoryBudget(t *testing.T) {
	type sizes struct{ cache, memtable, rows, pool, functions, thumbnails int64 }
	for budgetMB, want := range map[int64]sizes{
		0:       {8, 16, 4, 256, 48, 128},
		384:     {32, 16, 4, 256, 48, 128},
		1536:    {128, 64, 16, 768, 192, 512},
		6144:    {1049, 192, 22, 1056, 264, 704},
		24576:   {4736, 192, 46, 2208, 552, 1472},
		1 << 40: {52249, 192, 355, 17056, 4264, 11370},
	} {
		cfg, _ := configFor(t, nil, budgetMB)
		store := cfg.Node.Storage
		got := sizes{store.CacheBytes >> 20, int64(store.StateMemtableBytes >> 20), store.RowCacheBytes >> 20, cfg.MemoryBytes >> 20,
			cfg.Functions.Memory >> 20, int64(cfg.Thumbnails.MemoryBytes >> 20)}
		if got != want {
			t.Errorf("budget of %d MiB: got %+v, want %+v", budgetMB, got, want)
		}
	}
}

func TestMemtableGrowsOnlyIfThereIsRoom(t *testing.T) {
	for name, tc := range map[string]struct {
		budgetMB           int64
		values             map[string]any
		memtableMB, markMB uint64
	}{
		"512 MiB":            {384, nil, 16, 32},
		"2 GiB":              {1536, nil, 64, 32},
		"4 GiB":              {3072, nil, 128, 64},
		"8 GiB":              {6144, nil, 192, 96},
		"small cache":        {6144, map[string]any{"cache-mb": 32}, 64, 32},
		"small disk reserve": {6144, map[string]any{"min-free-mb": 256}, 128, 64},
		"large cache":        {1536, map[string]any{"cache-mb": 1024}, 64, 32},
	} {
		cfg, _ := configFor(t, tc.values, tc.budgetMB)
		memtableMB := cfg.Node.Storage.StateMemtableBytes >> 20
		markMB := cfg.Node.MarkerLogBytes >> 20
		if memtableMB != tc.memtableMB || markMB != tc.markMB {
			t.Errorf("%s: got a memtable of %d MiB and a marker every %d MiB, want %d and %d", name, memtableMB, markMB, tc.memtableMB, tc.markMB)
		}
	}
}

func TestInternalLimitsFollowTheMemoryBudget(t *testing.T) {
	for budgetMB, want := range map[int64][]int{
		384:  {16, 8, 2500, 1},
		1536: {64, 32, 10_000, 3},
		6144: {88, 44, 13_750, 12},
	} {
		c, _ := configFor(t, nil, budgetMB)
		got := []int{c.Validation.CacheBytes >> 20, int(c.Sites.CacheBytes >> 20), c.Directory.CacheEntries, c.Node.LargeSlots}
		if !slices.Equal(got, want) {
			t.Errorf("budget of %d MiB: got %v, want %v", budgetMB, got, want)
		}
	}
}

func TestExplicitSizesOverrideTheMemoryBudget(t *testing.T) {
	if _, log := configFor(t, nil, 384); !strings.Contains(log, "budget_mb=384") || strings.Contains(log, "WARN") {
		t.Errorf("unexpected log with default sizes:\n%s", log)
	}
	cfg, log := configFor(t, map[string]any{"cache-mb": 300, "functions-mb": 40}, 384)
	if cfg.Node.Storage.CacheBytes != 300<<20 || cfg.Functions.Memory != 40<<20 {
		t.Errorf("got %d bytes for the cache and %d for functions", cfg.Node.Storage.CacheBytes, cfg.Functions.Memory)
	}
	if !strings.Contains(log, "lower --cache-mb") {
		t.Errorf("no warning about the oversized cache:\n%s", log)
	}
}

// TestDefaultConfigMatchesDeclarations detects a default in a DefaultConfig function that differs
// from the field's tag. Tests would use the former, and production the latter.
func TestDefaultConfigMatchesDeclarations(t *testing.T) {
	parsed, err := parseSettings(nil, MemoryBudget{Bytes: referenceBudget})
	if err != nil {
		t.Fatal(err)
	}
	var compare func(got, want reflect.Value)
	compare = func(got, want reflect.Value) {
		for field, value := range got.Fields() {
			declared := want.FieldByIndex(field.Index)
			if key := field.Tag.Get("key"); key != "" && !reflect.DeepEqual(value.Interface(), declared.Interface()) {
				t.Errorf("%s is %v in DefaultConfig, but its declared default is %v", key, value, declared)
			} else if value.Kind() == reflect.Struct {
				compare(value, declared)
			}
		}
	}
	defaults := DefaultConfig("")
	defaults.applyExposedDefaults() // Some defaults depend on the address instead of a tag.
	compare(reflect.ValueOf(defaults), reflect.ValueOf(*parsed))
}
