package sandbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
	"time"
)

// encodeCode reports how exchange has encoded a value, or else how the result is wrong.
const encodeCode = `{
  const make = () => (%s)
  let by = 'host'
  exchange('keep', make(), value => (by = 'guest', JSON.stringify(value)))
  const got = host('kept'), want = JSON.stringify(make())
  got === want ? by : got + ' instead of ' + want
}`

// parseCode is like encodeCode for the response to the operation "kept".
const parseCode = `{
  const same = (a, b) => typeof a !== 'object' || !a ? Object.is(a, b) :
    Object.getPrototypeOf(a) === Object.getPrototypeOf(b) && same(Reflect.ownKeys(a).join(), Reflect.ownKeys(b).join()) &&
    Reflect.ownKeys(a).every(key => {
      const [x, y] = [a, b].map(o => Object.getOwnPropertyDescriptor(o, key))
      return ['value', 'writable', 'enumerable', 'configurable'].every(name => same(x[name], y[name]))
    })
  Object.defineProperty(Object.prototype, 'setter', { set() { throw new Error('called a setter') } })
  const text = host('kept'), got = exchange('kept', null, String)
  got === text ? 'guest' : same(got, JSON.parse(text)) ? 'host' : JSON.stringify(got)
}`

// evaluateKeeping runs code with a host whose operation "keep" replaces the text that "kept"
// returns. It also reports whether the linear memory has grown.
func evaluateKeeping(p *Program, kept, code string) (result string, hasGrown bool, err error) {
	host := func(_ context.Context, _ *Run, op, payload string) (string, error) {
		switch op {
		case "keep":
			kept = payload
		case "result":
			result = payload
		}
		return kept, nil
	}
	r, err := p.Start(context.Background(), Options{Budget: p.newBudget(), CPU: time.Minute, Host: host})
	if err != nil {
		return "", false, err
	}
	defer r.Close()
	err = r.Call(context.Background(), "", code)
	return result, r.memory.linear > stackBytes+r.image.size, err
}

func TestExchangeEncodesLikeStringify(t *testing.T) {
	p := evaluator(t, newEngine(t, 512<<20), 1)
	for want, values := range map[string][]string{
		"host": {
			`{}`, `[]`, `[null, true, false, [[]], {}]`, `{a: undefined, b: 1, c: undefined}`,
			`[0, -0, -1, 2**31, -(2**31), 2**53 + 2, 1e21, 1e20, 1e-6, 1e-7, 0.1 + 0.2, 5e-324, -Number.MAX_VALUE]`,
			`['', 'é', '€😀', '\u2028<>&/\x7f\ufffd', '"\\\0\b\f\n\r\t\x1f']`, `['a'.repeat(9000) + 'é'.repeat(9000), 'abc'.repeat(999).slice(5, 2000)]`,
			`{b: 1, 2: 2, 1: 3, '': 4, 'é': 5, 'Ã©': 6, '\0"': 7, length: 8, toJSON: 9, ['__proto__']: 10, 4294967294: 11}`,
			`{[Symbol()]: 1}`, `Object.freeze([Object.freeze({a: 1})])`, `(shared => [shared, shared])({a: [1]})`,
			`Array.from({length: 600}, (_, i) => ({['n' + i % 300]: i}))`,
		},
		"guest": {
			`'text'`, `1`, `null`, `[NaN]`, `[-Infinity]`, `[undefined]`, `[, 1]`, `new Array(1)`, `{a() {}}`, `{a: Symbol()}`,
			`['\ud800']`, `{'\udc00': 1}`, `[new Date(0)]`, `[new String('a')]`, `[new Map]`, `[new Proxy({a: 1}, {})]`, `[JSON.rawJSON('1.0')]`,
			`{a: 1, get b() { return 2 }}`, `{toJSON: () => 1}`, `Object.defineProperty({}, 'toJSON', {value: () => 1})`,
			`Object.defineProperty({}, 'a', {value: 1})`, `Object.defineProperty([1], 0, {enumerable: false})`,
			`Object.assign([1], {toJSON: () => 2})`, `Object.assign([, 1], {a: 2})`, `Object.defineProperty([1], 'a', {value: 2})`,
			`[new class { toJSON() { return 1 } }]`, `Object.setPrototypeOf([], {toJSON: () => 1})`, `Object.setPrototypeOf({}, Array.prototype)`,
			`(Array.prototype.toJSON = () => 1, {a: []})`, `(Object.setPrototypeOf(Array.prototype, null), Object.prototype.toJSON = () => 1, [{}])`,
			`Array(40).fill().reduce(a => [a], [])`,
		},
	} {
		for _, value := range values {
			got, _, err := evaluateKeeping(p, "", fmt.Sprintf(encodeCode, value))
			if err != nil || got != want {
				t.Errorf("%s: got %.200s and error %v; want %s", value, got, err, want)
			}
		}
	}
}

func TestExchangeKeepsRandomNumbers(t *testing.T) {
	seed := rand.Uint64()
	t.Log("seed", seed)
	random := rand.New(rand.NewPCG(seed, 0))
	var numbers []string
	for range 500 {
		numbers = append(numbers, fmt.Sprintf("%de%d", random.Int64()>>random.IntN(63), random.IntN(60)-40))
	}
	text := "[" + strings.Join(numbers, ",") + "]"
	p := evaluator(t, newEngine(t, 512<<20), 1)
	for _, code := range []string{parseCode, fmt.Sprintf(encodeCode, text)} {
		got, _, err := evaluateKeeping(p, text, code)
		if err != nil || got != "host" {
			t.Errorf("got %s and error %v", got, err)
		}
	}
}

func FuzzExchangeParsesLikeParse(f *testing.F) {
	p := evaluator(f, newEngine(f, 512<<20), 1)
	names := map[string]int{}
	for i := range 2 * maxCachedNames {
		names[fmt.Sprint("n", i)] = i
	}
	manyNames, _ := json.Marshal(map[string]any{"outer": names})
	for want, texts := range map[string][]string{
		"host": {
			`{}`, `[null,true,false,[[]],{ "a" : 1 }]`, `[0,-0,1.0,1e3,2147483648,-2147483648,9007199254740993,1e-999,0.10000000000000000001]`,
			`["","é€😀","\u00e9\ud83d\ude00\/\"\\\n\u0000"]`, `{"a":{"b":1},"c":2,"\u0061":3}`, string(manyNames),
			`{"b":1,"2":2,"1":3,"":4,"Ã©":5,"é":6,"length":7,"__proto__":{"a":8},"setter":9}`,
		},
		"guest": {
			``, `null`, `"text"`, `!["reason"]`, `[1e999]`, `[{"a":["b","\ud800"]}]`, `{"\udc00":1}`, "[\"\xff\"]", `[1,`, `{"a"}`, `[1}`, `[1]x`,
			strings.Repeat("[", 40) + strings.Repeat("]", 40),
		},
	} {
		for _, text := range texts {
			got, _, err := evaluateKeeping(p, text, parseCode)
			if err != nil || got != want {
				f.Errorf("%.200s: got %.200s and error %v; want %s", text, got, err, want)
			}
			f.Add(text)
		}
	}
	f.Fuzz(func(t *testing.T, text string) {
		got, _, err := evaluateKeeping(p, text, parseCode)
		if err != nil || (got != "host" && got != "guest") {
			t.Errorf("got %s and error %v", got, err)
		}
	})
}

func TestExchangeFreesItsValues(t *testing.T) {
	// Each text is a new string, and together they exceed the free heap.
	const code = `const padding = 'x'.repeat(8000)
for (let i = 0; i < 80; i++) {
  const text = padding + i
  exchange('keep', [{ [text]: [text] }])
  exchange('keep', [{ get a() { return text } }], () => '[{"a":["' + text + '",1e999]}]')
}`
	_, hasGrown, err := evaluateKeeping(evaluator(t, newEngine(t, 512<<20), 1), "", code)
	if err != nil || hasGrown {
		t.Errorf("got error %v; the memory has grown: %t", err, hasGrown)
	}
}

func TestExchangeObeysTheLimits(t *testing.T) {
	const doubled = `exchange('echo', Array(30).fill().reduce(a => [a, a], %s), JSON.stringify)`
	p := evaluator(t, newEngine(t, 32<<20), 1)
	for _, c := range []struct {
		leaf string
		cpu  time.Duration
		want error
	}{{`1`, 20 * time.Millisecond, ErrCPU}, {`'x'.repeat(1e5)`, time.Minute, ErrMemory}} {
		if _, err := evaluate(p, c.cpu, fmt.Sprintf(doubled, c.leaf)); !errors.Is(err, c.want) {
			t.Errorf("%s: got %v; want %v", c.leaf, err, c.want)
		}
	}
	_, err := evaluate(p, time.Minute, `const a = []; a.push(a, a); exchange('echo', a, JSON.stringify)`)
	if err == nil || !strings.Contains(err.Error(), "circular") {
		t.Errorf("got %v for a circular array", err)
	}
}
