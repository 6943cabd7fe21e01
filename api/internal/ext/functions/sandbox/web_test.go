package sandbox

import (
	"encoding/base64"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"
)

// asyncBody wraps statements in a function in which pipe sends chunks through transform streams.
func asyncBody(code string) string {
	return `(async () => { const hex = Uint8Array.fromHex
		const pipe = (chunks, ...steps) => Array.fromAsync(steps.reduce((s, t) => s.pipeThrough(t), ReadableStream.from(chunks)))
		const parse = text => new Response(text, {headers: {'content-type': 'multipart/form-data; boundary=b'}}).formData()
		` + code + "})()"
}

func TestWebAPIs(t *testing.T) {
	p := evaluator(t, newEngine(t, 512<<20), 1)
	for _, c := range [][2]string{
		{"undefined", `return Object.getOwnPropertyNames(self).filter(name => self[name] === undefined)`},
		{"undefined,undefined,Trellis,true,1", `self.URL = 1; return [typeof process, typeof Buffer, navigator.userAgent, performance.now() < performance.timeOrigin, URL]`},
		{"capture,1,false,capture,true", `const t = new EventTarget(), log = []
			t.addEventListener('a', e => { log.push(e.detail); e.preventDefault() }, {once: true}); t.addEventListener('a', () => log.push('capture'), true)
			for (const detail of [1, 2]) log.push(t.dispatchEvent(new CustomEvent('a', {detail, cancelable: true}))); return log`},
		{"true,20", `const c = new AbortController(), s = AbortSignal.any([c.signal]); let code; s.onabort = e => code = e.target.reason.code; c.abort(); return [s instanceof EventTarget, code]`},
		{"true,5,true,7,f,true,2", `const b = Uint8Array.of(7), o = {m: new Map([[1, new Date(5)]]), b, f: new File([], 'f'), e: new RangeError('', {cause: 2})}; o.o = o
			const c = structuredClone(o, {transfer: [b.buffer]}); return [c.o === c && c !== o, +c.m.get(1), b.buffer.detached, c.b, c.f.name, c.e instanceof RangeError, c.e.cause]`},
		{`{"__proto__":{"a":1}}`, `return JSON.stringify(structuredClone(new Proxy(JSON.parse('{"__proto__":{"a":1}}'), {})))`},
		{"3,1,b", `const p = performance; p.mark('a', {startTime: 2}); p.mark('b', {startTime: 5})
			const times = [p.measure('m', 'a', 'b').duration, p.measure('m', {end: 'b', duration: 4}).startTime]
			p.clearMarks('a'); p.clearMeasures(); return [times, p.getEntries().map(e => e.name)]`},
		{"unhandled: Unhandled promise rejection: 1|rejectionhandled,1", `onunhandledrejection = e => e.promise.catch(() => {}); Promise.reject(1)
			const e = await new Promise(resolve => onrejectionhandled = resolve); return [e.type, e.reason]`},
		{"error: 1|Uncaught 1", `return new Promise(resolve => { onerror = resolve; reportError(1) })`},
		{"a=1; b=2", `return new Headers([['Cookie', 'a=1'], ['Cookie', 'b=2']]).get('cookie')`},
		{"7", `return new URLPattern({pathname: '/books/:id'}).exec('https://a.example/books/7').pathname.groups.id`},
		{"€\u0081é", `return new TextDecoder('latin1').decode(hex('8081e9'))`},
		{"日,本", `return pipe(['93', 'fa96', '7b'].map(s => hex(s)), new TextDecoderStream('sjis'))`},
		{"😀\uFFFD", `return pipe(['fffe3dd8', '00defdff'].map(s => hex(s)), new TextDecoderStream('utf-16', {fatal: true}))`},
		{"😀,😀,😀", `return Promise.all(['gzip', 'deflate', 'deflate-raw'].map(f => pipe(['\ud83d', '\ude00'], new TextEncoderStream(), new CompressionStream(f), new DecompressionStream(f), new TextDecoderStream())))`},
		{"97", `return pipe([hex('789c4b040000620062')], new DecompressionStream('deflate'))`},
		{"é\r\n,,a/\"é,x/y,0,255", `const f = new FormData(); f.set('a"', 'é\n'); f.set('e', ''); f.set('b', new Blob([hex('00ff')], {type: 'x/y'}), 'a/"é')
			const g = await new Response(f).formData(), b = g.get('b'); return [g.get('a"'), g.get('e'), b.name, b.type, await b.bytes()]`},
		{"a,b c", `return [...await new Response(new URLSearchParams({a: 'b c'})).formData()]`},
		{"false,97,true", `const r = new Response('a'), reader = r.body.getReader({mode: 'byob'}); return [r.bodyUsed, (await reader.read(new Uint8Array(4))).value, r.bodyUsed]`},
		{"a,b", `return [...new Headers([['Set-Cookie', 'a'], ['Set-Cookie', 'b']]).values()]`},
	} {
		if got, err := evaluate(p, time.Minute, asyncBody(c[1])); got != c[0] || err != nil {
			t.Errorf("%s\n got %q, %v; want %q", c[1], got, err, c[0])
		}
	}
	for _, c := range [][2]string{
		{"ctx.secrets", `process.env.KEY`},
		{"Uint8Array", `Buffer.from('')`},
		{"use a web API", `await import('node:fs')`},
		{"DataCloneError", `structuredClone({f() {}})`},
		{"DataCloneError", `structuredClone(new Headers())`},
		{"unknown encoding", `new TextDecoder('utf-7')`},
		{"not valid", `new TextDecoder('sjis', {fatal: true}).decode(hex('93'))`},
		{"must be gzip", `new CompressionStream('brotli')`},
		{"checksum", `await pipe([hex('789c4b040000620063')], new DecompressionStream('deflate'))`},
		{"after the end", `await pipe([hex('4b040000')], new DecompressionStream('deflate-raw'))`},
		{"at most 8 MiB", `const [z] = await pipe([new Uint8Array(1e5)], new CompressionStream('gzip')); await pipe(Array(90).fill(z), new DecompressionStream('gzip'))`},
		{"invalid multipart", `await parse('--b\r\nContent-Disposition: form-data; name=a\r\n')`},
		{"invalid multipart", `await parse('--b\r\nContent-Disposition: form-data; name=a\r\n\r\n1')`},
		{"10000 parts", `await parse('--b\r\nContent-Disposition: form-data; name=a\r\n\r\n1\r\n'.repeat(10001) + '--b--')`},
		{"crypto.subtle.digest", `await fetch('http://a', {integrity: 'sha256-a'})`},
		{"stream ends", `await fetch('http://a', {method: 'PUT', body: new ReadableStream({pull: c => c.enqueue(new Uint8Array(1e6))})})`},
		{"unknown module", `host('$module', '../prelude')`},
	} {
		if _, err := evaluate(p, time.Minute, asyncBody(c[1])); !strings.Contains(fmt.Sprint(err), c[0]) {
			t.Errorf("%s\n got %v; want %q", c[1], err, c[0])
		}
	}
	if got, err := evaluate(p, time.Minute, `onerror = text => console.log(text); queueMicrotask(() => { throw 1 })`); got != "log: Uncaught 1|" || err == nil {
		t.Errorf("got %q, %v; want a call of onerror and a failure", got, err)
	}
	if _, err := evaluate(p, 20*time.Millisecond, `for (;;) host('$compress:gzip', 'AAAA')`); !errors.Is(err, ErrCPU) {
		t.Errorf("got %v; want %v", err, ErrCPU)
	}
}

func TestUnusedGlobalsStayOutOfTheSnapshot(t *testing.T) {
	if size := evaluator(t, newEngine(t, 64<<20), 1).image.size; size > 640<<10 {
		t.Errorf("the snapshot has %d bytes", size)
	}
}

func TestRunsDoNotChangeAMappedSnapshot(t *testing.T) {
	p, err := load(newEngine(t, 128<<20), 1, Bundle{Code: `const large = new Uint8Array(4 << 20).fill(1);` + evalBundle})
	if err != nil {
		t.Fatal(err)
	}
	if runtime.GOOS == "linux" && p.image.file == nil {
		t.Error("the snapshot is not mapped")
	}
	for _, growth := range []int{0, 0, 8 << 20, 0} {
		if got, err := evaluate(p, time.Minute, fmt.Sprintf(`new Uint8Array(%d); large[1e6]++`, growth)); got != "1" || err != nil {
			t.Errorf("got %q, %v; want 1", got, err)
		}
	}
}

func FuzzCodecs(f *testing.F) {
	f.Add("gzip", []byte("\x1f\x8b\x08"))
	f.Add("gbk,fatal", []byte("\x81\x30"))
	f.Add("multipart/form-data; boundary=b", []byte("--b\r\nContent-Disposition: form-data; name=a\r\n\r\n1\r\n--b--"))
	p := &Program{engine: newEngine(f, 512<<20)}
	f.Fuzz(func(_ *testing.T, parameter string, data []byte) {
		r, payload := p.newRun(Options{}), base64.StdEncoding.EncodeToString(data)
		defer r.Close()
		_, _ = r.convert(decompress, parameter, payload)
		_, _ = r.transcode(parameter, payload)
		_, _ = r.parseMultipart(parameter + "\n" + payload)
	})
}
