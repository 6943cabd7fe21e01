package sandbox

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"strconv"
	"strings"
	"testing"
	"time"
	"weak"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestGreedyOrganizationDoesNotEmptyOtherCaches(t *testing.T) {
	e := newEngine(t, 16<<20)
	victim := evaluator(t, e, 1)
	for range 8 {
		evaluator(t, e, 2)
	}
	if victim.image == nil || e.cachedBytes() > e.config.CacheBytes {
		t.Errorf("the snapshot was evicted, or the cache is too large with %d bytes", e.cachedBytes())
	}
}

func TestWaitingRunIsChargedForItsChangedPages(t *testing.T) {
	if _, err := openPageMap(); err != nil {
		t.Skip(err)
	}
	e := newEngine(t, 64<<20)
	p, err := load(e, 1, Bundle{Code: `const table = new Uint8Array(12 << 20).fill(1);` + evalBundle})
	if err != nil {
		t.Fatal(err)
	}
	budget := p.newBudget()
	r, err := p.Start(t.Context(), Options{Budget: budget, CPU: time.Minute, Background: true, Host: func(context.Context, *Run, string, string) (string, error) { return "", nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for _, step := range []struct {
		code     string
		min, max int // MiB
	}{{`table.indexOf(2)`, 1, 4}, {`void table.fill(1)`, 1, 4}, {`void table.fill(2, 4 << 20)`, 8, 10}, {`void (globalThis.more = table.slice())`, 20, 22}} {
		err := r.Call(t.Context(), "", step.code)
		if got := budget.Used() >> 20; err != nil || got < step.min || got > step.max {
			t.Errorf("%s: got %d MiB and error %v; want %d to %d MiB", step.code, got, err, step.min, step.max)
		}
	}
	p.Close()
	if got := int(e.config.Resources.Memory.Used()) - budget.Used(); got < 12<<20 {
		t.Errorf("the evicted snapshot is charged %d bytes", got)
	}
}

func TestLoadReadsTheBundleOnlyWithMemory(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Millisecond)
	defer cancel()
	e := newEngine(t, 16<<20)
	other := e.config.Resources.NewBudget(fairshare.Client{})
	defer other.Close()
	other.Overdraw(32 << 20)
	_, err := e.NewProgram(Source{Org: entity.ID{1}, Library: testLibrary, Bundle: func(context.Context) (Bundle, error) {
		t.Error("the bundle was read")
		return Bundle{}, nil
	}}).Start(ctx, Options{})
	if !errors.Is(err, ErrOverloaded) {
		t.Errorf("got %v; want %v", err, ErrOverloaded)
	}
}

func TestLoadOutlivesItsCaller(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	loads := 0
	p := newEngine(t, 64<<20).NewProgram(Source{Library: testLibrary, Bundle: func(context.Context) (Bundle, error) {
		loads++
		cancel()
		return Bundle{Code: evalBundle}, nil
	}})
	if r, err := p.Start(ctx, Options{}); err == nil {
		r.Close()
	}
	if _, err := evaluate(p, time.Minute, `1`); err != nil || loads != 1 {
		t.Errorf("got %v after %d loads; want 1 load", err, loads)
	}
}

func TestCloseStopsALoad(t *testing.T) {
	var p *Program
	p = newEngine(t, 64<<20).NewProgram(Source{Library: testLibrary, Bundle: func(context.Context) (Bundle, error) {
		p.Close()
		return Bundle{Code: `for (;;);` + evalBundle}, nil
	}})
	if _, err := p.Start(t.Context(), Options{}); !errors.Is(err, ErrClosed) {
		t.Errorf("got %v; want %v", err, ErrClosed)
	}
}

func TestBundleThatNeverFitsNamesTheSetting(t *testing.T) {
	_, err := load(newEngine(t, 32<<20), 1, Bundle{Code: `const large = new Uint8Array(9 << 20);` + evalBundle})
	if err == nil || !strings.Contains(err.Error(), "--functions-mb") {
		t.Errorf("got %v", err)
	}
}

func TestSourceMapScanObeysTheLimits(t *testing.T) {
	m, checks := &sourceMap{text: `{"sources":["a"],"mappings":"` + strings.Repeat("A,", 3*checkInterval) + `A"}`}, 0
	m.rewrite("    at f (bundle.js:1:2)", func() error { checks++; return ErrCPU })
	if checks != 1 {
		t.Errorf("got %d checks", checks)
	}
}

func TestBlockCountedChargesTheRun(t *testing.T) {
	const limit = 50 * time.Millisecond
	r, err := evaluator(t, newEngine(t, 64<<20), 1).Start(t.Context(), Options{CPU: limit, Host: func(_ context.Context, r *Run, _, _ string) (string, error) {
		return "", r.BlockCounted(func() {
			for start := threadCPU(); threadCPU()-start < limit; {
				runtime.Gosched()
			}
		})
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if err := r.Call(t.Context(), "", `1`); !errors.Is(err, ErrCPU) {
		t.Errorf("got %v; want %v", err, ErrCPU)
	}
}

func TestClosedRunDoesNotKeepItsImage(t *testing.T) {
	p := evaluator(t, newEngine(t, 64<<20), 1)
	r, err := p.Start(t.Context(), Options{CPU: time.Minute})
	if err != nil {
		t.Fatal(err)
	}
	img := weak.Make(r.image)
	r.Close()
	p.Close()
	if runtime.GC(); img.Value() != nil {
		t.Error("the image is still in memory")
	}
	runtime.KeepAlive(r)
}

func TestNativeStacksAreCharged(t *testing.T) {
	liveHeap := func() int64 {
		var stats runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&stats)
		return int64(stats.HeapAlloc)
	}
	p := evaluator(t, newEngine(t, 512<<20), 1)
	before := liveHeap()
	r, err := p.Start(t.Context(), Options{CPU: time.Minute, Host: func(_ context.Context, r *Run, _, _ string) (string, error) {
		if used, charged := liveHeap()-before, int64(r.nativeStack+instanceOverhead); used > charged {
			t.Errorf("used %d bytes, charged %d", used, charged)
		}
		return "", nil
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if err := r.Call(t.Context(), "", `(async () => { const f = n => n && 1 + f(n - 1); f(1900); await 0; f(1900) })()`); err != nil {
		t.Error(err)
	}
}

func TestIdleInstanceKeepsOnlyShallowStacks(t *testing.T) {
	e := newEngine(t, 512<<20)
	p, err := load(e, 1, Bundle{Code: `const f = n => n && 1 + f(n - 1); export default depth => f(Number(depth))`})
	if err != nil {
		t.Fatal(err)
	}
	var initial int64
	for _, step := range []struct{ depth, want int }{{0, 0}, {depthStep, maxKeptStack}, {0, maxKeptStack}, {2 * depthStep, 0}} {
		_, err := evaluate(p, time.Minute, strconv.Itoa(step.depth))
		initial = cmp.Or(initial, e.cachedBytes())
		if got := e.cachedBytes() - initial; err != nil || got != int64(step.want) {
			t.Errorf("depth %d: got %d more bytes and error %v; want %d", step.depth, got, err, step.want)
		}
	}
}
