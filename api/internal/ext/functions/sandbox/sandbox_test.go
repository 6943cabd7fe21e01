package sandbox

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/testutil/leaktest"
	"github.com/trellisdb/trellis/storage/entity"
)

func TestMain(m *testing.M) {
	leaktest.Exit(m.Run())
}

var testLibrary = &Library{
	Precompiled: []string{"trellis"},
	Modules: map[string]string{
		"trellis":      `export { host, exchange } from 'trellis:host'`,
		"trellis:main": `import { host } from 'trellis:host'; import run from 'trellis:bundle'; export default async (op, code) => host('result', String(await run(code)))`,
	},
}

const evalBundle = `import { host, exchange } from 'trellis'; export default code => eval(code)`

// newEngine returns an engine that must have released all memory at the end of the test.
func newEngine(tb testing.TB, memory int64) *Engine {
	tb.Helper()
	resources := fairshare.NewResources(2*memory, nil)
	resources.CPU = fairshare.NewQueue(1)
	e, err := New(Config{Resources: resources, CacheBytes: memory / 4})
	if err != nil {
		tb.Fatal(err)
	}
	tb.Cleanup(func() {
		e.Close()
		if resources.Memory.Used() != 0 || e.instances.Load() != 0 || e.cachedBytes() != 0 {
			tb.Errorf("leaked %d bytes, %d instances and %d cached bytes", resources.Memory.Used(), e.instances.Load(), e.cachedBytes())
		}
	})
	return e
}

func load(e *Engine, org byte, bundle Bundle) (*Program, error) {
	p := e.NewProgram(Source{Org: entity.ID{org}, Library: testLibrary, Bundle: func(context.Context) (Bundle, error) { return bundle, nil }})
	r, err := p.Start(context.Background(), Options{})
	if err == nil {
		r.Close()
	}
	return p, err
}

func evaluator(tb testing.TB, e *Engine, org byte) *Program {
	tb.Helper()
	p, err := load(e, org, Bundle{Code: evalBundle})
	if err != nil {
		tb.Fatal(err)
	}
	return p
}

// evaluate runs code and returns its console output followed by its result.
func evaluate(p *Program, cpu time.Duration, code string) (string, error) {
	var out strings.Builder
	host := func(_ context.Context, _ *Run, op, payload string) (string, error) {
		switch op {
		case "result":
			out.WriteString(payload)
		case "throw":
			return "", ThrowError(payload)
		case "panic":
			panic(payload)
		}
		return payload, nil
	}
	r, err := p.Start(context.Background(), Options{Budget: p.newBudget(), CPU: cpu, Host: host, Console: func(level, text string) { fmt.Fprintf(&out, "%s: %s|", level, text) }})
	if err != nil {
		return "", err
	}
	defer r.Close()
	err = r.Call(context.Background(), "", code)
	return out.String(), err
}

func TestStartStopsWaitingForTheCompilation(t *testing.T) {
	e := newEngine(t, 64<<20)
	e.compiling.Do(func() {}) // The compilation never finishes.
	p := e.NewProgram(Source{Library: testLibrary, Bundle: func(context.Context) (Bundle, error) {
		return Bundle{}, errors.New("the load started before the compilation finished")
	}})
	defer p.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
	defer cancel()
	if _, err := p.Start(ctx, Options{}); !errors.Is(err, ErrOverloaded) {
		t.Errorf("got %v, want %v", err, ErrOverloaded)
	}
}

func TestEngineIsPinned(t *testing.T) {
	if got := fmt.Sprintf("%x", sha256.Sum256(engineWasm)); got != "c1241b248bfb581220b8876206020ca88a746cc64e705116bbdf5e4db800a689" {
		t.Errorf("checksum is %s", got)
	}
	c, err := compileOnce()
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, f := range c.module.ImportedFunctions() {
		_, name, _ := f.Import()
		names = append(names, name)
	}
	const want = "host_get_timezone_offset host_interrupt host_promise_rejection host_module_normalize host_module_load host_call clock_time_get fd_close fd_fdstat_get fd_seek fd_write random_get"
	if got := strings.Join(names, " "); got != want {
		t.Errorf("imports are %s", got)
	}
}

func TestGlobals(t *testing.T) {
	p := evaluator(t, newEngine(t, 512<<20), 1)
	for code, want := range map[string]string{
		`host('echo', 'a\0é\ud800')`:                                                                                       "a\x00é\uFFFD",
		`try { host('throw', 'no') } catch (e) { e.message }`:                                                              "no",
		`var a = null; for (var i = 0; i < 1e5; i++) a = { a }; a = null; 1`:                                               "1",
		`import('trellis:host').catch(e => e)`:                                                                             `cannot import "trellis:host": a bundle can import only "trellis"`,
		`typeof __host + new Date().getTimezoneOffset() + (Date.now() > 1.7e12)`:                                           "undefined0true",
		`(function f(n) { return n ? f(n - 1) + 1 : 0 })(900)`:                                                             "900",
		`JSON.parse(host('echo', JSON.stringify(Array(1e5).fill('12345678')))).length`:                                     "100000",
		`Promise.reject(1); Promise.reject(2).catch(() => {}); 3`:                                                          "3unhandled: Unhandled promise rejection: 1|",
		`var o = { a: [1, 'x'], m: new Map([[1, 2n]]) }; console.log('%s=%d', 'a', 1, o); ''`:                              "log: a=1 { a: [ 1, 'x' ], m: Map(1) { 1 => 2n } }|",
		`var o = {}; o.o = o; console.warn(o); ''`:                                                                         "warn: { o: [Circular] }|",
		`btoa('hi') + atob('aGk=') + new TextEncoder().encode('é€').toHex()`:                                               "aGk=hic3a9e282ac",
		`new TextDecoder().decode(Uint8Array.fromHex('efbbbf61e282ff62'))`:                                                 "a\uFFFD\uFFFDb",
		`var d = new TextDecoder(); d.decode(Uint8Array.of(0xe2, 0x82), { stream: true }) + d.decode(Uint8Array.of(0xac))`: "€",
		`var u = new URL('../x y?a=1#h', 'https://Bücher.example:443/a/b/c'); u.searchParams.append('b', 'é &'); u`:        "https://xn--bcher-kva.example/a/x%20y?a=1&b=%C3%A9+%26#h",
		`[URL.canParse('x'), new URLSearchParams('?a=%C3%A9+%').get('a'), crypto.randomUUID().length]`:                     "false,é %,36",
		`crypto.subtle.digest('SHA-256', new Uint8Array()).then(b => new Uint8Array(b).toHex().slice(0, 8))`:               "e3b0c442",
		`crypto.subtle.digest('MD5', new Uint8Array()).catch(e => e.name)`:                                                 "NotSupportedError",
		`var b = s => new TextEncoder().encode(s), mac = Uint8Array.fromHex('5bdcc146bf60754e6a042426089575c75a003f089d2739839dec58b964ec3843')
		crypto.subtle.importKey('raw', b('Jefe'), { name: 'HMAC', hash: 'SHA-256' }, false, ['verify']).then(k =>
			Promise.all([mac, mac.slice(1)].map(m => crypto.subtle.verify('HMAC', k, m, b('what do ya want for nothing?')))))`: "true,false",
	} {
		if got, err := evaluate(p, time.Minute, code); got != want || err != nil {
			t.Errorf("%s\n got %q, %v; want %q", code, got, err, want)
		}
	}
	got, err := evaluate(p, time.Minute, `for (let i = 0; i < 1000; i++) console.log('x'.repeat(100)); ''`)
	if err != nil || len(got) > MaxConsoleBytes+100 || strings.Count(got, truncatedMarker) != 1 {
		t.Errorf("log flood: got %d bytes, %v", len(got), err)
	}
}

func TestAttacksAreStopped(t *testing.T) {
	if testing.Short() {
		t.Skip("runs each attack until it reaches a limit")
	}
	p := evaluator(t, newEngine(t, 512<<20), 1)
	for want, attacks := range map[error][]string{
		ErrCPU: {
			`for(;;){}`, `for(;;){try{for(;;){}}catch(e){}}`, `/^(?=a)(a+)+\1$/.test('a'.repeat(60)+'b')`,
			`Array.prototype.indexOf.call({length:2**53-1},1)`, `'a'.repeat(8e6).indexOf('a'.repeat(4e6)+'b')`,
			`var t=new Uint8Array(4e7);for(;;)t.copyWithin(0,1)`, `for(;;)((1n<<500000n)**2n).toString()`,
			`(function f(){Promise.resolve().then(f)})()`, `for(;;)host('echo','')`, `for(;;)console.log(1)`, `throw {get a(){},get [Symbol.iterator](){},__proto__:{get constructor(){for(;;);}}}`,
		},
		ErrMemory: {`var a=[];for(;;)a.push(new Uint8Array(1<<24).fill(1))`, `'x'.repeat(1e9).toUpperCase().length`, `var a=[];for(;;){try{a.push({})}catch(e){}}`},
		ErrStack: {
			`try{(function f(n){return f(n+1)+1})(0)}catch(e){}`, `JSON.parse('['.repeat(5e6))`, `eval('('.repeat(3e6))`,
			`var p={};for(var i=0;i<2e4;i++)p=new Proxy(p,{});p.x`, `function*g(){yield*g()};[...g()]`, `var a=[];a.push(a);a.flat(Infinity)`, `new RegExp('(?:'.repeat(1e6))`,
		},
		ErrMisuse:   {`host('echo',{toString(){return host('echo',this)}})`, `host(1)`, `host('x'.repeat(300))`, `host('echo','x'.repeat(17<<20))`, `host('$unknown')`},
		ErrInternal: {`try{host('panic')}catch(e){}`},
	} {
		cpu := time.Minute
		if errors.Is(want, ErrCPU) {
			cpu = 20 * time.Millisecond
		}
		for _, code := range attacks {
			if _, err := evaluate(p, cpu, code); !errors.Is(err, want) {
				t.Errorf("%s: got %v; want %v", code, err, want)
			}
		}
	}
}

// The first run never ends by itself and a client has one slot, so the test finishes only if the
// run yields to the garbage collector and to other organizations and runs.
func TestEndlessBuiltinBlocksNothing(t *testing.T) {
	e := newEngine(t, 512<<20)
	hog, other := evaluator(t, e, 1), evaluator(t, e, 2)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	started := make(chan struct{})
	r, err := hog.Start(ctx, Options{Budget: hog.newBudget(), CPU: time.Hour, Host: func(context.Context, *Run, string, string) (string, error) { close(started); return "", nil }})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	var wg sync.WaitGroup
	wg.Go(func() {
		if err := r.Call(ctx, "", `host('started'); Array.prototype.indexOf.call({length:2**53-1},1)`); !errors.Is(err, ErrCanceled) {
			t.Errorf("got %v; want %v", err, ErrCanceled)
		}
	})
	<-started
	runtime.GC()
	for _, p := range []*Program{other, hog} {
		if _, err := evaluate(p, time.Second, `1`); err != nil {
			t.Error(err)
		}
	}
	cancel()
	wg.Wait()
}

func TestRunsStartFreshDespiteEviction(t *testing.T) {
	e := newEngine(t, 16<<20)
	var programs []*Program
	for range 6 {
		programs = append(programs, evaluator(t, e, 1))
	}
	seen := map[string]bool{}
	for i := range 24 {
		got, err := evaluate(programs[i/2%6], time.Minute, `globalThis.n = (globalThis.n ?? 0) + 1; n + ' ' + Math.random()`)
		if err != nil || !strings.HasPrefix(got, "1 ") || seen[got] {
			t.Fatalf("run %d: got %q, %v", i, got, err)
		}
		seen[got] = true
	}
}

func TestBackgroundRunsKeepStateWithinTheirBudget(t *testing.T) {
	p := evaluator(t, newEngine(t, 32<<20), 1)
	var result atomic.Value
	r, err := p.Start(t.Context(), Options{Budget: p.newBudget(), CPU: time.Minute, Background: true, Host: func(_ context.Context, r *Run, _, payload string) (string, error) {
		return "", r.Block(func() { result.Store(payload) })
	}})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	if err := errors.Join(r.Call(t.Context(), "", `globalThis.n = 1`), r.Call(t.Context(), "", `n + 1`)); err != nil || result.Load() != "2" {
		t.Fatalf("got %v, %v", result.Load(), err)
	}
	if err := r.Charge(32 << 20); !errors.Is(err, ErrMemory) {
		t.Errorf("got %v; want %v", err, ErrMemory)
	}
}

func TestBackgroundRunsReuseAFreshInstance(t *testing.T) {
	p := evaluator(t, newEngine(t, 32<<20), 1)
	instances := map[*instance]bool{}
	for range 3 {
		var result string
		r, err := p.Start(t.Context(), Options{Budget: p.newBudget(), CPU: time.Minute, Background: true, Host: func(_ context.Context, _ *Run, _, payload string) (string, error) {
			result = payload
			return "", nil
		}})
		if err != nil {
			t.Fatal(err)
		}
		instances[r.instance] = true
		if int64(r.options.Budget.Used()) < r.instance.footprint() || strings.Trim(string(r.instance.memory.bytes()[:stackBytes]), "\x00") != "" {
			t.Errorf("the instance is charged %d of %d bytes, or its stack is not clear", r.options.Budget.Used(), r.instance.footprint())
		}
		if err := r.Call(t.Context(), "", `globalThis.n = (globalThis.n ?? 0) + 1`); err != nil || result != "1" {
			t.Errorf("got %q, %v; want 1", result, err)
		}
		if r.Close(); r.options.Budget.Used() != 0 {
			t.Errorf("%d bytes of background memory are still charged", r.options.Budget.Used())
		}
	}
	if len(instances) != 1 {
		t.Errorf("got %d instances, want 1", len(instances))
	}
}

func TestErrorsNameTheOriginalSource(t *testing.T) {
	e := newEngine(t, 512<<20)
	const sourceMap = `{"sources":["shop.ts"],"mappings":"AAAA;AASA"}`
	for code, want := range map[string]string{
		"export default 1\nthrow new Error('x')":                   "shop.ts:10:1",
		"export default 1\nlet let let":                            "shop.ts:10:1",
		"import 'fs'; export default 1":                            `cannot import "fs"`,
		"import {host} from 'trellis'; export default host('get')": "top-level",
		"export default await new Promise(() => {})":               "never settles",
	} {
		_, err := load(e, 1, Bundle{Code: code, SourceMap: sourceMap})
		var exception *Exception
		if !errors.As(err, &exception) || !strings.Contains(exception.Message+exception.Stack, want) || strings.Contains(exception.Stack, "trellis:") {
			t.Errorf("%s: got %#v; want %s", code, err, want)
		}
	}
}

func FuzzSourceMap(f *testing.F) {
	f.Add(`{"sources":["a"],"mappings":"AAAA,CDDD;g"}`, "    at f (bundle.js:1:2)")
	f.Fuzz(func(_ *testing.T, text, stack string) {
		(&sourceMap{text: text}).rewrite(stack, func() error { return nil })
	})
}

func FuzzBuiltinParsers(f *testing.F) {
	f.Add("host", `["http://a/","b:1"]`)
	f.Fuzz(func(_ *testing.T, parameter, payload string) {
		_, _ = parseURL(parameter, payload)
		decodeUTF8([]byte(payload))
	})
}

func BenchmarkTrivialRun(b *testing.B) {
	p := evaluator(b, newEngine(b, 512<<20), 1)
	for b.Loop() {
		if _, err := evaluate(p, time.Second, `1`); err != nil {
			b.Fatal(err)
		}
	}
}
