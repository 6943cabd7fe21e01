package validation

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/ext/validation/regex"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func declare(v *Validator, text string) error {
	_, err := v.ParseSchema(context.Background(), &schema.Type{}, []byte(text))
	return err
}

func validate(t testing.TB, v *Validator, schema, entity string) string {
	t.Helper()
	s := v.Start(context.Background())
	defer s.Close()
	reason, err := s.Validate(schema, []byte(entity))
	if err != nil {
		t.Fatal(err)
	}
	return reason
}

// list joins n items with commas. Each § in the item is replaced by its index.
func list(n int, item string) string {
	items := make([]string, n)
	for i := range items {
		items[i] = strings.ReplaceAll(item, "§", fmt.Sprint(i))
	}
	return strings.Join(items, ",")
}

// colliding returns n distinct arrays that collide under the jsonschema library's hash function,
// which ignores the signs of numbers.
func colliding(n int) string {
	items, signs := make([]string, n), strings.NewReplacer("0", "1,", "1", "-1,")
	for i := range items {
		items[i] = "[" + signs.Replace(fmt.Sprintf("%012b", i)) + "0]"
	}
	return strings.Join(items, ",")
}

func allocatedBy(f func()) uint64 {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	f()
	runtime.ReadMemStats(&after)
	return after.TotalAlloc - before.TotalAlloc
}

func TestReasonNamesTheProperty(t *testing.T) {
	const text = `{"type":"object","required":["price"],"additionalProperties":false,"properties":{"tags":{"uniqueItems":true,"contains":{},"maxContains":3},
		"price":{"type":"number","minimum":0},"mail":{"type":"string","format":"email"},"size":{"properties":{"w":{"type":"integer"}}},"code":{"pattern":"^[A-Z]+$"},"name":{}}}`
	v := NewValidator(DefaultConfig(), nil)
	for entity, want := range map[string]string{
		`{"price":2.5,"name":"x","file-metadata":{"content-length":3}}`: "",
		`{"name":"x"}`:                   "missing property 'price'",
		`{"price":"2"}`:                  "price: got string, want number",
		`{"price":-1}`:                   "price: minimum: got -1, want 0",
		`{"price":1,"size":{"w":1.5}}`:   "size.w: ",
		`{"price":1,"mail":"x"}`:         "mail: ",
		`{"price":1,"code":"a"}`:         "code: ",
		`{"price":1,"color":"red"}`:      "color",
		`{"price":1,"tags":[0,1,2,1.0]}`: "tags: items at 1 and 3 are equal",
		`{"price":1,"tags":[0,1,2,3]}`:   "tags: maxContains: got 4, want 3",
		`{"price":1e999999999}`:          "too large",
		`{"price":1,"name":1e300}`:       "",
	} {
		if got := validate(t, v, text, entity); (got == "") != (want == "") || !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", entity, got, want)
		}
	}
}

func TestOtherSpellingDoesNotEvadeSchema(t *testing.T) {
	const limited = `{"properties":{"n":{"maximum":0}}}`
	const draft7 = `{"$schema":"http://json-schema.org/draft-07/schema",`
	v := NewValidator(DefaultConfig(), nil)
	for _, text := range []string{
		limited,
		`{"if":true,"then":` + limited + `}`,
		`{"if":false,"else":` + limited + `}`,
		`{"if":` + limited + `,"else":false}`,
		`{"not":{"required":["n"]}}`,
		`{"dependentRequired":{"n":["b"]}}`,
		`{"dependentSchemas":{"n":false}}`,
		`{"dependentSchemas":{"a":` + limited + `}}`,
		draft7 + `"dependencies":{"n":["b"]}}`,
		draft7 + `"dependencies":{"a":` + limited + `}}`,
	} {
		if got, want := validate(t, v, text, `{"a":1,"N":1}`), `N: must be spelled "n"`; got != want {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

// fanOut returns a schema that uses nested $ref keywords to apply the given subschema 2^levels
// times to each element of the array property "a".
func fanOut(keyword string, levels int, leaf string) string {
	defs := `"d0":` + leaf
	for i := 1; i <= levels; i++ {
		defs += fmt.Sprintf(`,"d%d":{%q:[{"$ref":"#/$defs/d%d"},{"$ref":"#/$defs/d%[3]d"}]}`, i, keyword, i-1)
	}
	return fmt.Sprintf(`{"$defs":{%s},"properties":{"a":{"items":{"$ref":"#/$defs/d%d"}}}}`, defs, levels)
}

func TestCostlyOrInvalidSchemasAreRejected(t *testing.T) {
	long := strings.Repeat("x", 30_000)
	for name, text := range map[string]string{
		"external reference":       `{"$ref":"https://example.com/schema.json"}`,
		"file":                     `{"$ref":"file:///etc/passwd"}`,
		"unknown dialect":          `{"$schema":"https://example.com/dialect"}`,
		"infinite loop":            `{"properties":{"a":{"anyOf":[{"not":{"$ref":"#/properties/a"}}]}}}`,
		"other file":               `{"properties":{"a":{"$ref":"address.json"}}}`,
		"exponential recursion":    fanOut("allOf", 19, `{"items":{"$ref":"#"}}`),
		"empty repetitions":        `{"pattern":"(?:(?:){99999}){99999}"}`,
		"recursion through anchor": `{"$schema":"https://json-schema.org/draft/2019-09/schema","$recursiveAnchor":true,"$recursiveRef":"#/$defs/a","$defs":{"a":{"$recursiveAnchor":true}}}`,
		"exponential references":   fanOut("allOf", 19, `{"type":"string"}`),
		"large program":            `{"pattern":"(` + long[:3_000] + `){1000}"}`,
		"case-insensitive ranges":  `{"pattern":"(?i)[` + strings.Repeat(`B-\\x{1e942}`, 4_000) + `]"}`,
		"Unicode classes":          `{"pattern":"` + strings.Repeat(`\\pL`, 15_000) + `"}`,
		"invalid pattern":          `{"pattern":"(?>a)"}`,
		"invalid type":             `{"type":"thing"}`,
		"many subschemas":          `{"allOf":[` + list(20_000, `{}`) + `]}`,
		"long pointers":            `{"properties":{"` + long + `":{"allOf":[` + list(4_000, `{}`) + `]}}}`,
		"long base URL":            `{"$id":"http://a/` + long + `/","allOf":[` + list(2_000, `{"$id":"§"}`) + `]}`,
		"escaped base URL":         `{"$id":"http://a/` + strings.Repeat("é", 15_000) + `/","allOf":[` + list(400, `{"$id":"§"}`) + `]}`,
		"nested base URLs":         `{"$id":"http://a/","not":` + strings.Repeat(`{"$id":"`+long[:1_000]+`/","not":`, 20) + `{"allOf":[` + list(400, `{"$id":"§"}`) + `]}` + strings.Repeat("}", 21),
		"deep":                     strings.Repeat(`{"not":`, 900) + `{}` + strings.Repeat(`}`, 900),
		"many errors":              `{"allOf":[` + list(15_000, `1`) + `]}`,
		"colliding enum":           `{"$schema":"http://json-schema.org/draft-04/schema","enum":[` + colliding(1_500) + `]}`,
		"huge number":              `{"minimum":1e999999999}`,
		"array":                    `[]`,
		"too long":                 `{"title":"` + long + long + long + `"}`,
	} {
		var err error
		allocated := allocatedBy(func() { err = declare(NewValidator(DefaultConfig(), nil), text) })
		if !fault.Is(err, fault.IllegalArgument) || allocated > 64<<20 {
			t.Errorf("%s: allocated %d bytes, error %v", name, allocated, err)
		}
	}
}

func TestLargeOrdinarySchemaIsAccepted(t *testing.T) {
	text := `{"$id":"https://example.com/item","$defs":{` + list(200, `"t§":{"type":"object","properties":{"id":{"type":"string"},"size":{"enum":[1,2]}}}`) +
		`},"properties":{` + list(200, `"r§":{"$ref":"#/$defs/t§"}`) + `,` + list(900, `"property§":{"type":"string","maxLength":9}`) + `}}`
	if err := declare(NewValidator(DefaultConfig(), nil), text); err != nil {
		t.Error(err)
	}
}

// TestRelativeAddressesResolve includes schemas that earlier releases accepted, in which a relative
// reference resolves to the schema itself and $id appears only in data.
func TestRelativeAddressesResolve(t *testing.T) {
	const self = `"properties":{"a":{"$ref":"defs.json#/$defs/a"}},"$defs":{"a":{"type":"string"}}`
	v := NewValidator(DefaultConfig(), nil)
	for _, text := range []string{
		`{` + self + `,"examples":[{"$id":"1"}]}`,
		`{` + self + `,"default":{"$id":"1"}}`,
		`{` + self + `,"not":{"const":{"$id":"1"},"enum":[{"$id":"2"}]}}`,
		`{` + self + `,"x-note":{"$id":"1"}}`,
		`{"properties":{"a":{"$ref":"Text"},"b":{"$id":"Text","type":"string"}}}`,
		`{"$schema":"http://json-schema.org/draft-04/schema#","properties":{"a":{"$ref":"Text"},"b":{"id":"Text","type":"string"}}}`,
	} {
		if err := declare(v, text); err != nil {
			t.Errorf("%s: %v", text, err)
		} else if validate(t, v, text, `{"a":"x"}`) != "" || validate(t, v, text, `{"a":1}`) == "" {
			t.Errorf("%s does not restrict the property to strings", text)
		}
	}
	if declare(v, `{"properties":{"a":{"$id":"Text"},"b":{"$id":"Text","type":"string"}}}`) == nil {
		t.Error("a schema with a duplicate ID was accepted")
	}
}

func TestUnsupportedStoredSchemaRejectsEntities(t *testing.T) {
	if got := validate(t, NewValidator(DefaultConfig(), nil), `{"allOf":[`+list(20_000, `{}`)+`]}`, `{}`); !strings.Contains(got, "must be replaced: schema is too complex") {
		t.Errorf("got %q", got)
	}
}

// TestValidationIsBounded verifies that each validation finishes within the work limit and
// allocates no more memory than it reserved.
func TestValidationIsBounded(t *testing.T) {
	const tooCostly = "too large or complex"
	of := func(sub string) string { return `{"properties":{"a":` + sub + `}}` }
	zeros := `{"a":[` + list(2_000, "0") + `]}`
	for name, c := range map[string]struct{ schema, entity, want string }{
		"many errors":        {fanOut("allOf", 10, `{"type":"string"}`), zeros, "a.0: got number"},
		"many branches":      {fanOut("anyOf", 10, `{"type":"string"}`), zeros, "a.0: 'anyOf' failed"},
		"many successes":     {fanOut("allOf", 10, `{"type":"number"}`), zeros, tooCostly},
		"negated":            {`{"not":` + of(`{"items":{"allOf":[`+list(1_000, `{"minimum":0}`)+`]}}`) + `}`, zeros, tooCostly},
		"similar elements":   {of(`{"uniqueItems":true}`), `{"a":[` + colliding(4_000) + `]}`, ""},
		"large enum":         {of(`{"items":{"enum":[` + list(4_000, "§") + `]}}`), `{"a":[` + list(4_000, "§") + `]}`, ""},
		"small objects":      {of(`{"items":{"type":"object"}}`), `{"a":[` + list(50_000, `{"b":0}`) + `]}`, ""},
		"slow pattern":       {of(`{"pattern":"[ab]{400}c"}`), `{"a":"` + strings.Repeat("a", 100_000) + `"}`, tooCostly},
		"negated pattern":    {of(`{"not":{"pattern":"^(a+)+\\1b"}}`), `{"a":"` + strings.Repeat("a", 50) + `"}`, tooCostly},
		"backtracking stack": {of(`{"not":{"pattern":"^(?:a(){50})*\\1b"}}`), `{"a":"` + strings.Repeat("a", 50) + `"}`, tooCostly},
		"deep recursion":     {of(strings.Repeat(`{"not":`, 40) + `{"$ref":"#"}` + strings.Repeat(`}`, 40)), strings.Repeat(`{"a":`, 99) + `1` + strings.Repeat(`}`, 99), tooCostly},
		"recursive union":    {`{"oneOf":[` + list(9, `{"properties":{"a":{"$ref":"#"},"kind":{"const":§}}}`) + `]}`, strings.Repeat(`{"kind":8,"a":`, 99) + `{"kind":1}` + strings.Repeat(`}`, 99), ""},
		"long format":        {of(`{"format":"json-pointer"}`), `{"a":"` + strings.Repeat("/", 100_000) + `"}`, tooCostly},
		"long URI":           {of(`{"format":"uri"}`), `{"a":"data:,` + strings.Repeat("a", 500_000) + `"}`, ""},
		"regex format":       {of(`{"format":"regex"}`), `{"a":"` + strings.Repeat(`\\pL`, 15_000) + `"}`, tooCostly},
		"nested marks":       {of(strings.Repeat(`{"unevaluatedItems":true,"allOf":[`, 40) + `{}` + strings.Repeat(`]}`, 40)), zeros, tooCostly},
	} {
		v := NewValidator(DefaultConfig(), nil)
		v.entitySteps = 3_000_000
		if err := declare(v, c.schema); err != nil {
			t.Fatalf("%s: %v", name, err)
		}
		var got string
		allocated := allocatedBy(func() { got = validate(t, v, c.schema, c.entity) })
		if (got == "") != (c.want == "") || !strings.Contains(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
		cached, _ := v.schemas.Get(c.schema)
		if reserved := cached.memoryFor(extentOf([]byte(c.entity))); allocated > uint64(reserved+len(c.entity)+256<<10) {
			t.Errorf("%s: allocated %d bytes, reserved %d", name, allocated, reserved)
		}
	}
}

func TestPatternWorkIsLimitedForAWholeWrite(t *testing.T) {
	const tooCostly, mismatch = "simplify the pattern", "does not match"
	long := strings.Repeat("a", 15_000)
	for _, c := range []struct {
		pattern, text     string
		strings, entities int
		want              string // part of the reason for the last entity
	}{
		{`(?=.*\d)`, long, 1, 1, mismatch},
		{`(?=.*\d)`, strings.Repeat(long, 17), 1, 1, mismatch},
		{`(?=.*\d)(?=.*[A-Z])`, long + "\nA1", 3, 3, ""},
		{`^(?=.*\d)(?=.*[A-Z]).{8,20000}$`, long + "A1", 3, 3, ""},
		{`^(?!.*(\w)\1{3})`, strings.Repeat("ab", 7_500), 3, 3, ""},
		{`.{1,5000}b`, long, 1, 1, tooCostly},
		{`(?=.{0,5000}\d)`, long, 1, 1, tooCostly},
		{`(.*)\1b`, long, 1, 1, tooCostly},
		{`(.*)\1` + strings.Repeat("b", 200), long, 1, 1, tooCostly},
		{`^(a*)*\1b$`, long[:60], 1, 1000, tooCostly},
		{`^(a*)*\1b|a`, long[:12], 1, 1, ""},
		{`^(a*)*\1b|a`, long[:12], 1000, 1, tooCostly},
		{`^(a*)*\1b|a`, long[:12], 1, 1000, tooCostly},
	} {
		s := NewValidator(DefaultConfig(), nil).Start(t.Context())
		schema := fmt.Sprintf(`{"properties":{"a":{"items":{"pattern":%q}}}}`, c.pattern)
		var reason string
		var err error
		for range c.entities {
			reason, err = s.Validate(schema, []byte(`{"a":[`+list(c.strings, fmt.Sprintf("%q", c.text))+`]}`))
		}
		s.Close()
		if err != nil || (reason == "") != (c.want == "") || !strings.Contains(reason, c.want) || s.spent > 9_000_000 {
			t.Errorf("%s: got %q, %v after %d steps; want %q", c.pattern, reason, err, s.spent, c.want)
		}
	}
}

func TestCacheIsLimitedByBytes(t *testing.T) {
	cfg := DefaultConfig()
	cfg.CacheBytes = 100_000
	v := NewValidator(cfg, nil)
	numbered := func(i int) string { return fmt.Sprintf(`{"title":"%d%s"}`, i, strings.Repeat("x", 1_000)) }
	for i := range 50 {
		if err := declare(v, numbered(i)); err != nil {
			t.Fatal(err)
		}
	}
	if _, ok := v.schemas.Get(numbered(50 - 16)); ok {
		t.Error("cache has more than 15 schemas")
	}
	if got := v.schemas.Bytes(); got == 0 || got > cfg.CacheBytes {
		t.Errorf("cache has %d bytes", got)
	}
}

func from(ctx context.Context, client byte) context.Context {
	return context.WithValue(ctx, auth.AddressKey{}, netip.AddrFrom4([4]byte{10, 0, 0, client}))
}

// TestSlowValidationsYieldAndCancel runs validations that never finish on their own. It passes only
// if they yield to another session and stop when they are canceled.
func TestSlowValidationsYieldAndCancel(t *testing.T) {
	v := NewValidator(DefaultConfig(), nil)
	v.resources = fairshare.NewResources(fairshare.DefaultMemory, nil)
	v.resources.CPU, v.entitySteps = fairshare.NewQueue(1), 1<<60
	text := fanOut("allOf", 10, `{"pattern":"[ab]{4}c|a$"}`)
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error)
	for range 3 {
		go func() {
			s := v.Start(from(ctx, 1))
			_, err := s.Validate(text, []byte(`{"a":["`+strings.Repeat("a", 200_000)+`"]}`))
			s.Close()
			done <- err
		}()
	}
	waittest.Until(t, "a slow validation runs", func() bool { return v.schemas.Bytes() > 0 })
	s := v.Start(from(t.Context(), 1))
	reason, err := s.Validate(`{"required":["a"]}`, []byte(`{"a":[`+list(50_000, "0")+`]}`))
	if s.Close(); reason != "" || err != nil {
		t.Errorf("got %q, %v", reason, err)
	}
	cancel()
	for range 3 {
		if err := <-done; !fault.Is(err, fault.Overloaded) {
			t.Errorf("canceled validation returned %v", err)
		}
	}
}

func TestOnlyLargeValidationsWaitForMemory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const text = `{"required":["a"]}`
		v := NewValidator(DefaultConfig(), nil)
		validate(t, v, text, `{}`)
		v.resources = fairshare.NewResources(2<<20, nil)
		others := v.resources.NewBudget(fairshare.Client{})
		others.Overdraw(2 << 20)
		validate(t, v, text, `{"a":1}`)
		done := make(chan string, 1)
		go func() { done <- validate(t, v, text, `{"a":"`+strings.Repeat("x", freeMemory)+`"}`) }()
		if synctest.Wait(); len(done) > 0 {
			t.Error("a large entity was validated without a reservation")
		}
		others.Close()
		if reason := <-done; reason != "" || v.resources.Memory.Used() != 0 {
			t.Errorf("got %q, and %d bytes remain charged", reason, v.resources.Memory.Used())
		}
	})
}

func TestShortValidationsIgnoreUrgentWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		text := `{"description":"` + strings.Repeat("x", freeMemory/8) + `"}`
		v := NewValidator(DefaultConfig(), nil)
		validate(t, v, text, `{}`)
		v.resources = fairshare.NewResources(fairshare.DefaultMemory, nil)
		v.resources.Urgent = func() bool { t.Error("the validation checked for urgent work"); return false }
		validate(t, v, text, `{}`)
	})
}

func unlimited(int) bool { return true }

// unmeteredPattern is a valid regular expression for the library's evaluator.
type unmeteredPattern string

func (p unmeteredPattern) String() string { return string(p) }

func (p unmeteredPattern) MatchString(text string) bool {
	parsed, _ := regex.Parse(string(p), unlimited)
	program, _ := parsed.Compile(maxInstructions, unlimited)
	matched, _ := new(regex.Matcher).Match(program, []byte(text), unlimited)
	return matched
}

// compareWithLibrary checks that the evaluator and the jsonschema library agree. It returns false
// if the schema or the entity is unsuitable for the comparison.
func compareWithLibrary(t *testing.T, v *Validator, text, entity string) bool {
	var decoded map[string]any
	if !json.Valid([]byte(text)) || json.Unmarshal([]byte(entity), &decoded) != nil || !strings.HasPrefix(entity, "{") {
		return false
	}
	if err := declare(v, text); err != nil || text[0] != '{' {
		return false
	}
	reason := validate(t, v, text, entity)
	if reason == errTooCostly.Error() || strings.ToValidUTF8(entity, "") != entity {
		return false
	}
	delete(decoded, command.FileMetadata)
	var doc any
	json.Unmarshal([]byte(text), &doc)
	library := jsonschema.NewCompiler()
	registerFormats(library)
	library.UseRegexpEngine(func(text string) (jsonschema.Regexp, error) {
		_, err := regex.Parse(text, unlimited)
		return unmeteredPattern(text), err
	})
	library.AddResource(schemaURL, doc)
	if want := library.MustCompile(schemaURL).Validate(decoded); (want == nil) != (reason == "") {
		t.Fatalf("schema %s\nentity %s\ngot %q, library %v", text, entity, reason, want)
	}
	return true
}

// generator produces random test input by expanding placeholders in a template: §S becomes a
// schema, §V a value, §N a property name and §I a small integer.
type generator struct{ *rand.Rand }

func (g generator) pick(options ...string) string { return options[g.IntN(len(options))] }

func (g generator) expand(template string, depth int) string {
	var b strings.Builder
	for i, part := range strings.Split(template, "§") {
		if i > 0 {
			b.WriteString(g.generate(part[0], depth-1))
			part = part[1:]
		}
		b.WriteString(part)
	}
	return b.String()
}

func (g generator) generate(what byte, depth int) string {
	switch {
	case what == 'N':
		return g.pick(`"a"`, `"b"`, `"\u0061"`, `"cc"`)
	case what == 'I':
		return g.pick("0", "1", "2", "3")
	case what == 'V' && (depth <= 0 || g.IntN(4) == 0):
		return g.pick("null", "true", "false", "0", "-0", "1", "1.0", "2", "0.3", "-3", "1e300", `""`, `"a"`, `"\u0061"`, `"üü"`, `"a@b.c"`, `"("`)
	case what == 'V':
		return g.expand(g.pick("[]", "[§V]", "[§V,§V]", "[§V,§V,§V]", "{}", "{§N:§V}", "{§N:§V,§N:§V}", "{§N:§V,§N:§V,§N:§V}"), depth)
	case depth <= 0:
		return g.pick(`{}`, `{}`, `{"not":{}}`, `{"type":"number"}`, `{"type":["array","object"]}`, `{"maxLength":1}`)
	}
	keywords := make([]string, 1+g.IntN(3))
	for i := range keywords {
		keywords[i] = g.expand(g.pick(
			`"type":["integer","object","array"]`, `"const":§V`, `"enum":[§V,5]`, `"format":"email"`, `"format":"regex"`, `"$ref":"#/definitions/d"`,
			`"items":{"$ref":"#/properties/x"}`, `"additionalProperties":{"$ref":"#/definitions/d"}`,
			`"not":§S`, `"allOf":[§S,§S]`, `"anyOf":[§S,§S]`, `"oneOf":[§S,§S]`, `"if":§S,"then":§S,"else":§S`, `"if":§S`,
			`"minimum":§I`, `"maximum":§I`, `"exclusiveMinimum":§I`, `"exclusiveMaximum":§I`, `"multipleOf":2`, `"multipleOf":0.1`,
			`"minLength":§I`, `"maxLength":§I`, `"pattern":"^a"`, `"minItems":§I`, `"maxItems":§I`, `"uniqueItems":true`,
			`"items":§S`, `"prefixItems":[§S]`, `"items":[§S],"additionalItems":false`, `"items":[§S],"additionalItems":true`, `"items":[§S],"additionalItems":§S`,
			`"contains":§S`, `"contains":§S,"minContains":§I`, `"contains":§S,"maxContains":§I`, `"unevaluatedItems":§S`, `"unevaluatedItems":false`,
			`"minProperties":§I`, `"maxProperties":§I`, `"required":["cc",§N]`, `"properties":{§N:§S,§N:§S}`, `"patternProperties":{"^[ab]":§S}`,
			`"additionalProperties":§S`, `"additionalProperties":false`, `"additionalProperties":true`, `"propertyNames":§S`,
			`"dependencies":{§N:["b","a"],§N:§S}`, `"dependentRequired":{§N:["cc","a"]}`, `"dependentSchemas":{§N:§S}`,
			`"unevaluatedProperties":§S`, `"unevaluatedProperties":false`,
		), depth)
	}
	return "{" + strings.Join(keywords, ",") + "}"
}

func compareGenerated(t *testing.T, v *Validator, seed uint64) (compared int) {
	g := generator{rand.New(rand.NewPCG(seed, 0))}
	draft := g.pick("https://json-schema.org/draft/2020-12/schema", "https://json-schema.org/draft/2020-12/schema", "https://json-schema.org/draft/2019-09/schema",
		"http://json-schema.org/draft-07/schema", "http://json-schema.org/draft-06/schema", "http://json-schema.org/draft-04/schema")
	text := fmt.Sprintf(`{"$schema":%q,"definitions":{"d":%s},"properties":{"x":%s}}`, draft, g.generate('S', 1), g.generate('S', 1+g.IntN(3)))
	for range 8 {
		if !compareWithLibrary(t, v, text, `{"x":`+g.generate('V', 2)+`}`) {
			break
		}
		compared++
	}
	return compared
}

func TestEvaluatorAgreesWithLibrary(t *testing.T) {
	v, compared := NewValidator(DefaultConfig(), nil), 0
	for seed := range uint64(500) {
		compared += compareGenerated(t, v, seed)
	}
	if compared < 2_000 {
		t.Errorf("only %d cases were compared", compared)
	}
}

func FuzzGeneratedSchema(f *testing.F) {
	f.Add(uint64(0))
	v := NewValidator(DefaultConfig(), nil)
	f.Fuzz(func(t *testing.T, seed uint64) { compareGenerated(t, v, seed) })
}

func FuzzSchema(f *testing.F) {
	f.Add([]byte(`{"type":"object","properties":{"a":{"type":"string","pattern":"^a"}}}`), []byte(`{"a":"b"}`))
	f.Add([]byte(`{"allOf":[{"$ref":"#/$defs/a"}],"$defs":{"a":{"not":{}}}}`), []byte(`{"a":[1,{"b":null}]}`))
	f.Add([]byte(`{"$dynamicRef":"#a","unevaluatedProperties":false}`), []byte(`{}`))
	v := NewValidator(DefaultConfig(), nil)
	f.Fuzz(func(t *testing.T, schema, entity []byte) {
		validate(t, v, string(schema), string(entity))
		compareWithLibrary(t, v, string(schema), string(entity))
	})
}

func TestSharedSubschemaIsCheckedOnce(t *testing.T) {
	v := NewValidator(DefaultConfig(), nil)
	allocations := func(references int) float64 { // Folding a non-ASCII name allocates memory.
		text := `{"$defs":{"a":{"required":["` + strings.Repeat("É", 100) + `"]}},"allOf":[` + strings.Repeat(`{"$ref":"#/$defs/a"},`, references) + `true]}`
		return testing.AllocsPerRun(5, func() {
			if err := v.CheckSatisfiable(t.Context(), &text); err != nil {
				t.Fatal(err)
			}
		})
	}
	if one, many := allocations(1), allocations(100); many > one+300 {
		t.Errorf("got %v allocations for 100 references, and %v for one", many, one)
	}
}

func TestRecursiveSchemasApplyAtEveryDepth(t *testing.T) {
	node := func(ref string) string {
		return `"type":"object","required":["next"],"properties":{"n":{"type":"number"},"next":{"anyOf":[{"$ref":"` + ref + `"},{"type":"null"}]}}`
	}
	v := NewValidator(DefaultConfig(), nil)
	for _, text := range []string{
		`{` + node("#") + `}`,
		`{"$id":"Node",` + node("Node") + `}`,
		`{"$ref":"#node","$defs":{"a":{"$anchor":"node",` + node("#node") + `}}}`,
		`{"$ref":"#/$defs/a","$defs":{"a":{` + node("#/$defs/b") + `},"b":{` + node("#/$defs/a") + `}}}`,
	} {
		if got := validate(t, v, text, `{}`); got != "" {
			t.Errorf("%s: got %q after the top-level null was removed", text, got)
		}
		for leaf, valid := range map[string]bool{`{"n":1,"next":null}`: true, `{"n":"1","next":null}`: false, `{"N":"1","next":null}`: false, `{}`: false} {
			if got := validate(t, v, text, strings.Repeat(`{"next":`, 98)+leaf+strings.Repeat(`}`, 98)); (got == "") != valid {
				t.Errorf("%s: got %q for %s", text, got, leaf)
			}
		}
	}
}
