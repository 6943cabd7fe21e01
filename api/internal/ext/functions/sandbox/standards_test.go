package sandbox

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox/intl"
	"github.com/trellisdb/trellis/api/internal/ext/functions/sandbox/webcrypto"
)

// To record the expected results again, run `node testdata/node/record.mjs crypto intl`.
func TestMatchesNode(t *testing.T) {
	p := evaluator(t, newEngine(t, 512<<20), 1)
	for _, name := range []string{"crypto", "intl"} {
		t.Run(name, func(t *testing.T) {
			must := func(b []byte, err error) []byte {
				if err != nil {
					t.Fatal(err)
				}
				return b
			}
			read := func(file string) []byte { return must(os.ReadFile("testdata/node/" + file)) }
			record, err := gzip.NewReader(bytes.NewReader(read(name + ".json.gz")))
			if err != nil {
				t.Fatal(err)
			}
			code := fmt.Sprintf("%s%scompare(%s, main)", read("harness.js"), read(name+".js"), must(io.ReadAll(record)))
			if differences, err := evaluate(p, time.Hour, code); differences != "" || err != nil {
				t.Errorf("error: %v\n%s", err, differences)
			}
		})
	}
}

func TestDifferencesFromNodeAreExplicit(t *testing.T) {
	p := evaluator(t, newEngine(t, 512<<20), 1)
	const setup = `const { subtle } = crypto, date = new Date(0), rsa = { name: 'RSA-PSS', hash: 'SHA-256', publicExponent: Uint8Array.of(3) }, ones = n => '_'.repeat(n);`
	for _, c := range [][2]string{
		{`date.toLocaleString('es-BO')`, `['es-BO', 'es']`},
		{`date.toLocaleString('th')`, `set calendar to 'gregory'`},
		{`date.toLocaleString('en', { timeZoneName: 'longGeneric' })`, `must be one of short, long`},
		{`date.toLocaleTimeString('en', { hour12: false, timeZone: '+00:30' })`, `00:30:00`},
		{`1..toLocaleString('en-u-nu-thai')`, `must be one of latn`},
		{`1..toLocaleString('en', { notation: 'scientific' })`, `must be one of standard, compact`},
		{`new Intl.Segmenter().segment('a'.repeat(1e5))`, `use slice`},
		{`['C', 'b', 'a'].map(s => '語'.repeat(6000) + s).sort(Intl.Collator().compare).map(s => s.at(-1))`, `a,b,C`},
		{`'a'.localeCompare('b', 'bo')`, `use 'und'`},
		{`Intl.Collator(['bo', 'sv']).resolvedOptions().locale + Intl.Collator.supportedLocalesOf(['bo', 'xx', 'nb'])`, `svxx,nb`},
		{`Intl.Collator('en', { collation: 'phonebk' })`, `remove it`},
		{`[...'aAbB'].sort(Intl.Collator('da').compare) + Intl.Collator('da').resolvedOptions().caseFirst`, `A,a,B,bupper`},
		{`['A', 'á'].map(s => s.localeCompare('a', 'en', { sensitivity: 'case' }))`, `1,0`},
		{`['a', '张', '重庆', '大连'].sort(Intl.Collator('zh').compare)`, `重庆,大连,张,a`},
		{`date.toLocaleDateString('en', { calendar: 'iso8601' })`, `1/1/1970`},
		{`new Date('0000-01-01').toLocaleDateString('en-US-u-ca-indian')`, `Invalid Date`},
		{`Intl.DateTimeFormat('en', { timeZone: 'US/Eastern' }).resolvedOptions().timeZone`, `America/New_York`},
		{`subtle.importKey('spki', Uint8Array.of(48, 0), rsa, true, [])`, `openssl x509 -pubkey`},
		{`new Intl.DisplayNames()`, `not supported`},
		{`subtle.generateKey({ ...rsa, modulusLength: 16384 }, true, ['sign'])`, `from 1024 to 4096`},
		{`subtle.importKey('jwk', { kty: 'RSA', n: ones(4000), e: 'AQAB' }, rsa, true, [])`, `1024 to 8192 bits`},
		{`subtle.importKey('jwk', { kty: 'RSA', n: ones(400), e: 'AQAB', d: 'Aw', p: ones(4000), q: 'Aw', dp: 'Aw', dq: 'Aw', qi: 'Aw' }, rsa, true, ['sign'])`, `primes of similar size`},
		{`subtle.importKey('jwk', { kty: 'OKP', crv: 'Ed25519', x: ones(43), d: ones(43) }, 'Ed25519', true, ['sign'])`, `does not match`},
		{`subtle.generateKey('Ed25519', true, ['sign']).then(({ publicKey: k }) => (k.usages.push('sign'), subtle.sign('Ed25519', k, new Uint8Array())))`, `must include sign`},
	} {
		if got, err := evaluate(p, time.Minute, setup+c[0]); !strings.Contains(fmt.Sprint(got, err), c[1]) {
			t.Errorf("%s: got %q, %v; want %q", c[0], got, err, c[1])
		}
	}
}

func TestKeyDerivationObeysTheCPULimit(t *testing.T) {
	_, err := evaluate(evaluator(t, newEngine(t, 64<<20), 1), 100*time.Millisecond, `const salt = new Uint8Array(8)
		crypto.subtle.importKey('raw', salt, 'PBKDF2', false, ['deriveBits'])
			.then(key => crypto.subtle.deriveBits({ name: 'PBKDF2', hash: 'SHA-512', salt, iterations: 4e9 }, key, 8192)).catch(() => {})`)
	if !errors.Is(err, ErrCPU) {
		t.Errorf("got %v; want %v", err, ErrCPU)
	}
}

func TestRSAKeyGenerationYields(t *testing.T) {
	checks := 0
	for range 5 {
		if _, err := webcrypto.Do("generate", `{"name":"RSA-PSS","modulusLength":1024,"publicExponent":"Aw=="}`, func() { checks++ }); err != nil {
			t.Fatal(err)
		}
	}
	if checks < 100 { // Ten primes need about 3,500 candidates.
		t.Errorf("got %d checks; want one for each candidate", checks)
	}
}

func TestGeneratedKeysNeverEnterASnapshot(t *testing.T) {
	const generate = `crypto.subtle.generateKey({ name: 'AES-GCM', length: 128 }, true, ['encrypt'])`
	e := newEngine(t, 64<<20)
	if _, err := load(e, 1, Bundle{Code: "export default await " + generate}); err == nil || !strings.Contains(err.Error(), "top-level") {
		t.Errorf("got %v; want an error about top-level code", err)
	}
	p, seen := evaluator(t, e, 1), map[string]bool{}
	for range 3 {
		key, err := evaluate(p, time.Minute, generate+`.then(key => crypto.subtle.exportKey('jwk', key)).then(jwk => jwk.k)`)
		if err != nil || seen[key] {
			t.Errorf("got %q, %v; want a new key", key, err)
		}
		seen[key] = true
	}
}

func TestRandomValuesNeverEnterASnapshot(t *testing.T) {
	e := newEngine(t, 64<<20)
	for _, seed := range []string{"Math.random()", "await crypto.randomUUID()", "crypto.getRandomValues(new Uint8Array(16))"} {
		p, err := load(e, 1, Bundle{Code: "const seed = " + seed + "; console.log('loading'); Promise.reject(1); export default () => (console.log('running'), seed) // comment"})
		if err != nil {
			t.Fatal(err)
		}
		seen := map[string]bool{}
		for range 3 {
			got, err := evaluate(p, time.Minute, "")
			lines := strings.Split(got, "|")
			if err != nil || seen[got] || len(lines) != 3 || !strings.Contains(lines[0], "bundle.js:1") || lines[1] != "log: running" {
				t.Errorf("%s: got %q, %v; want a hint, the handler's output and a new value", seed, got, err)
			}
			seen[got] = true
		}
	}
}

func TestDeferredTopLevelCodeKeepsItsRestrictions(t *testing.T) {
	e := newEngine(t, 64<<20)
	for code, want := range map[string]string{
		"host('get')":                 "not in top-level code",
		"await new Promise(() => {})": "never settles",
		"":                            "of 20ms",
		"await crypto.subtle.generateKey('Ed25519', true, ['sign'])": "not allowed in top-level code",
	} {
		p, err := load(e, 1, Bundle{Code: evalBundle + "; Math.random();" + code})
		if err != nil {
			t.Fatal(err)
		}
		if _, err := evaluate(p, 20*time.Millisecond, "for (;;);"); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v; want %q", code, err, want)
		}
	}
}

func FuzzWebCrypto(f *testing.F) {
	f.Add("decrypt", `{"name":"AES-GCM","key":"AAAAAAAAAAAAAAAAAAAAAA==","iv":"AAAA","tagLength":32}`, []byte("12345678"))
	f.Add("import", `{"name":"RSA-PSS","format":"jwk"}`, []byte(`{"n":"Dw==","e":"Aw==","d":"Aw==","p":"Aw==","q":"BQ==","dp":"AA==","dq":"AA==","qi":"AA=="}`))
	f.Add("import", `{"name":"Ed25519","format":"pkcs8"}`, []byte("0.\x02\x01\x000\x05\x06\x03+ep\x04\"\x04 "+strings.Repeat("k", 32)))
	f.Fuzz(func(t *testing.T, op, header string, data []byte) {
		checks := 0
		_, _ = webcrypto.Do(op, header+"\n"+base64.StdEncoding.EncodeToString(data), func() {
			if checks++; checks > 100 {
				t.SkipNow()
			}
		})
	})
}

func FuzzIntl(f *testing.F) {
	f.Add("tag", "zh-Hant-TW-u-kn-hc-h23")
	f.Add("lookup", "de EUR")
	f.Add("offset", "Europe/Paris 1")
	f.Add("sortKey", "de-u-ks-level1-co-phonebk ä")
	f.Fuzz(func(_ *testing.T, op, payload string) { _, _ = intl.Do(op, payload) })
}
