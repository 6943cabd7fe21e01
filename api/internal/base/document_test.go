package base_test

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
)

func typeNamed(t testing.TB, name string) *schema.Type {
	t.Helper()
	typ, err := schema.Of(name)
	if err != nil {
		t.Fatal(err)
	}
	return typ
}

func TestNormalize(t *testing.T) {
	const now = 1500000000000
	const upper, lower = "83E9B7EA-E8F5-11E2-84DF-E94123890C7A", "83e9b7ea-e8f5-11e2-84df-e94123890c7a"
	for _, tc := range []struct {
		name, typ, body string
		create, update  string // expected JSON; both are empty if an error is expected
		code            fault.Code
	}{
		{name: "empty", body: ` { } `, create: `{}`, update: `{}`},
		{name: "system properties go", body: `{"uuid":"x","TYPE":1,"created":2,"Modified":3,"metadata":{"a":1},"a":1}`, create: `{"a":1}`, update: `{"a":1}`},
		{name: "dropped only from updates", body: `{"membership":1,"Connection":2}`, create: `{"membership":1,"Connection":2}`, update: `{}`},
		{name: "white space", body: "{ \"a\" : [ 1 ,\t2 ] ,\n\"b\":{ \"c\" : \" x \" } }", create: `{"a":[1,2],"b":{"c":" x "}}`, update: `{"a":[1,2],"b":{"c":" x "}}`},
		{name: "null and empty", body: `{"a":null,"b":"","c":[null,""],"d":{"e":null,"f":""}}`,
			create: `{"c":[null,""],"d":{"e":null,"f":""}}`, update: `{"a":null,"b":null,"c":[null,""],"d":{"e":null,"f":""}}`},
		{name: "last value, first spelling", body: `{"testProp":1,"TESTPROP":2}`, create: `{"testProp":2}`, update: `{"testProp":2}`},
		{name: "empty value last", body: `{"a":1,"A":null}`, create: `{}`, update: `{"a":null}`},
		{name: "repeated nested keys", body: `{"a":{"x":1,"X":2,"x":3}}`, create: `{"a":{"x":3,"X":2}}`, update: `{"a":{"x":3,"X":2}}`},
		{name: "escaped key is the same key", body: `{"\u0061":1,"a":2}`, create: `{"\u0061":2}`, update: `{"\u0061":2}`},
		{name: "numbers keep every digit", body: `{"a":9223372036854775807,"b":-0.10,"c":1e3,"d":123456789012345678901234567890}`,
			create: `{"a":9223372036854775807,"b":-0.10,"c":1e3,"d":123456789012345678901234567890}`, update: `{"a":9223372036854775807,"b":-0.10,"c":1e3,"d":123456789012345678901234567890}`},
		{name: "uuid-like", body: `{"ref":"` + upper + `","name":"` + upper + `","in":{"ref":"` + upper + `"}}`,
			create: `{"ref":"` + lower + `","name":"` + upper + `","in":{"ref":"` + upper + `"}}`, update: `{"ref":"` + lower + `","name":"` + upper + `","in":{"ref":"` + upper + `"}}`},
		{name: "name becomes a string", body: `{"name":7}`, create: `{"name":"7"}`, update: `{"name":"7"}`},
		{name: "name is trimmed", body: `{"name":" milk\t"}`, create: `{"name":"milk"}`, update: `{"name":"milk"}`},
		{name: "blank name", body: `{"name":"  "}`, create: `{}`, update: `{"name":null}`},
		{name: "name that is none", body: `{"name":{"a":1}}`, create: `{"name":{"a":1}}`, update: `{"name":{"a":1}}`},
		{name: "names in an array", body: `{"name":["a"]}`, create: `{"name":["a"]}`, update: `{"name":["a"]}`},
		{name: "name of a device that is none", typ: "devices", body: `{"name":{"a":1}}`, code: fault.PropertyTypeConversion},
		{name: "timestamp", body: `{"timestamp":0,"published":0,"t":{"timestamp":0}}`,
			create: `{"timestamp":1500000000000,"published":0,"t":{"timestamp":0}}`, update: `{"timestamp":1500000000000,"published":0,"t":{"timestamp":0}}`},
		{name: "timestamp in the past", body: `{"timestamp":12}`, create: `{"timestamp":12}`, update: `{"timestamp":12}`},
		{name: "location", body: `{"location":{"Lat":"37.5","LON":-122}}`, create: `{"location":{"latitude":37.5,"longitude":-122}}`, update: `{"location":{"latitude":37.5,"longitude":-122}}`},
		{name: "nested location", body: `{"actor":{"location":{"longitude":1,"latitude":2}}}`, create: `{"actor":{"location":{"latitude":2,"longitude":1}}}`, update: `{"actor":{"location":{"latitude":2,"longitude":1}}}`},
		{name: "location in an array", body: `{"a":[{"location":{"longitude":1,"latitude":2}}]}`, create: `{"a":[{"location":{"latitude":2,"longitude":1}}]}`, update: `{"a":[{"location":{"latitude":2,"longitude":1}}]}`},
		{name: "location out of range", body: `{"location":{"latitude":200,"longitude":-500}}`, create: `{"location":{"latitude":200,"longitude":-500}}`, update: `{"location":{"latitude":200,"longitude":-500}}`},
		{name: "location that is plain data", body: `{"location":{"city":"x"},"a":{"location":"here"}}`, create: `{"location":{"city":"x"},"a":{"location":"here"}}`, update: `{"location":{"city":"x"},"a":{"location":"here"}}`},
		{name: "location with more", body: `{"location":{"Lat":"37.5","longitude":-122,"accuracy":5}}`, create: `{"location":{"Lat":"37.5","longitude":-122,"accuracy":5}}`, update: `{"location":{"Lat":"37.5","longitude":-122,"accuracy":5}}`},
		{name: "location misspelled", body: `{"location":{"latitudee":1,"longitude":2}}`, create: `{"location":{"latitudee":1,"longitude":2}}`, update: `{"location":{"latitudee":1,"longitude":2}}`},
		{name: "location not numeric", body: `{"location":{"latitude":"north","longitude":2}}`, create: `{"location":{"latitude":"north","longitude":2}}`, update: `{"location":{"latitude":"north","longitude":2}}`},
		{name: "location of booleans", body: `{"location":{"latitude":true,"longitude":false}}`, create: `{"location":{"latitude":true,"longitude":false}}`, update: `{"location":{"latitude":true,"longitude":false}}`},
		{name: "location in quotes", body: `{"location":{"latitude":"\"1\"","longitude":2}}`, create: `{"location":{"latitude":"\"1\"","longitude":2}}`, update: `{"location":{"latitude":"\"1\"","longitude":2}}`},
		{name: "secrets of a user", typ: "users", body: `{"username":"ana","password":"p","PIN":"1","oldpassword":"o","newpassword":"n","credentials":{},"credentialsHistory":[]}`,
			create: `{"username":"ana"}`, update: `{"username":"ana"}`},
		{name: "password of an item", body: `{"password":"p"}`, create: `{"password":"p"}`, update: `{"password":"p"}`},
		{name: "types of a user", typ: "user", body: `{"username":7,"activated":"true","deactivated":"12"}`, create: `{"username":"7","activated":true,"deactivated":12}`, update: `{"username":"7","activated":true,"deactivated":12}`},
		{name: "type that cannot be", typ: "user", body: `{"activated":"maybe"}`, code: fault.PropertyTypeConversion},
		{name: "too large", body: `{"a":"` + strings.Repeat("x", command.MaxEntity) + `"}`, code: fault.EntityTooLarge},
		{name: "large through white space", body: `{"a":` + strings.Repeat(" ", command.MaxEntity) + `1}`, create: `{"a":1}`, update: `{"a":1}`},
	} {
		t.Run(tc.name, func(t *testing.T) {
			if err := wire.CheckJSON([]byte(tc.body)); err != nil {
				t.Fatal(err)
			}
			if tc.typ == "" {
				tc.typ = "items"
			}
			typ := typeNamed(t, tc.typ)
			for p, want := range map[document.Purpose]string{document.ForCreate: tc.create, document.ForUpdate: tc.update} {
				doc, err := document.Normalize(typ, []byte(tc.body), p, now)
				if tc.code != "" {
					if !fault.Is(err, tc.code) {
						t.Errorf("purpose %d: %v, want %s", p, err, tc.code)
					}
					continue
				}
				if err != nil {
					t.Errorf("purpose %d: %v", p, err)
					continue
				}
				if got, err := doc.JSON(p); err != nil || string(got) != want {
					t.Errorf("purpose %d: %s, %v, want %s", p, got, err, want)
				}
			}
		})
	}
}

// manyProperties returns a body with n properties, one of which is an object with another n
// properties.
func manyProperties(n int) *bytes.Buffer {
	var b bytes.Buffer
	b.WriteString(`{"nest":{`)
	for i := range 2 * n {
		fmt.Fprintf(&b, `"k%d":%d,`, i%n, i)
	}
	b.WriteString(`"k0":"last"}`)
	for i := range n - 1 {
		fmt.Fprintf(&b, `,"k%d":%d,"K%d":null`, i, i, i)
	}
	b.WriteByte('}')
	return &b
}

const many = 20_000

// TestNormalizeCost verifies that the cost of Normalize is not quadratic in the number of
// properties. It measures CPU time, which does not depend on the load of the machine.
func TestNormalizeCost(t *testing.T) {
	body := manyProperties(many).Bytes()
	var before, after syscall.Rusage
	err := syscall.Getrusage(syscall.RUSAGE_SELF, &before)
	if err == nil {
		_, err = document.Normalize(typeNamed(t, "items"), body, document.ForCreate, 0)
	}
	if err = errors.Join(err, syscall.Getrusage(syscall.RUSAGE_SELF, &after)); err != nil {
		t.Fatal(err)
	}
	took := time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
	if t.Logf("%d properties take %v", many, took); took > 700*time.Millisecond {
		t.Errorf("normalizing %d properties took %v of CPU time", many, took)
	}
}

func TestNormalizeManyProperties(t *testing.T) {
	b := manyProperties(many)
	doc, err := document.Normalize(typeNamed(t, "items"), b.Bytes(), document.ForCreate, 0)
	if err != nil {
		t.Fatal(err)
	}
	text, err := doc.JSON(document.ForCreate)
	if err != nil || !bytes.HasPrefix(text, []byte(`{"nest":{"k0":"last","k1":20001,`)) || !bytes.HasSuffix(text, []byte(`"k19999":39999}}`)) {
		t.Fatalf("%.60s … %s, %v", text, text[len(text)-40:], err)
	}
}

func TestDocument(t *testing.T) {
	doc, err := document.Normalize(typeNamed(t, "users"), []byte(`{"username":"ana","created":12,"modified":-1,"password":"p","password":7,"x":null}`), document.ForCreate, 0)
	if err != nil {
		t.Fatal(err)
	}
	if s, ok := doc.Text("USERNAME"); s != "ana" || !ok {
		t.Errorf("text %q, %v", s, ok)
	}
	if ms, ok := doc.Time("created"); ms != 12 || !ok {
		t.Errorf("created %d, %v", ms, ok)
	}
	if ms, ok := doc.Time("modified"); ok {
		t.Errorf("negative modified time was accepted: %d", ms)
	}
	if s, ok := doc.Secret("password"); s != "7" || !ok {
		t.Errorf("secret %q, %v", s, ok)
	}
	if doc.Has("x") || doc.Has("absent") || !doc.Has("username") {
		t.Error("Has must report true for username and false for x and absent")
	}
	doc.Remove("Username")
	if doc.Has("username") {
		t.Error("property still exists after Remove")
	}
	if err := doc.RequireAll(typeNamed(t, "users")); !fault.Is(err, fault.RequiredProperty) {
		t.Errorf("requireAll: %v", err)
	}
}

// FuzzNormalize verifies that the output is always valid JSON without system properties, and that
// normalization is idempotent.
func FuzzNormalize(f *testing.F) {
	for _, s := range []string{
		`{}`, `{"a":1}`, `{"location":{"lat":"1","lon":2}}`, `{"a":{"a":{"location":{"latitude":1,"longitude":2}}}}`,
		`{"\u0061":"\ud83d\ude00","a":[[],{},""," "]}`, "{ \"name\" :\t\" x \" , \"NAME\":null }", `{"timestamp":-1,"uuid":"x"}`,
	} {
		f.Add([]byte(s))
	}
	items, users := typeNamed(f, "items"), typeNamed(f, "users")
	f.Fuzz(func(t *testing.T, text []byte) {
		if wire.CheckJSON(text) != nil || jsontext.First(text) != '{' {
			return
		}
		for _, typ := range []*schema.Type{items, users} {
			for _, p := range []document.Purpose{document.ForCreate, document.ForUpdate} {
				doc, err := document.Normalize(typ, text, p, 1)
				if err != nil {
					if wire.Status(fault.CodeOf(err)) >= 500 {
						t.Fatalf("%q: %v", text, err)
					}
					continue
				}
				out, err := doc.JSON(p)
				if err != nil {
					t.Fatalf("%q: %v", text, err)
				}
				if wire.CheckJSON(out) != nil {
					t.Fatalf("%q became %q, which is not JSON", text, out)
				}
				var m map[string]json.RawMessage
				if err := json.Unmarshal(out, &m); err != nil {
					t.Fatalf("%q became %q: %v", text, out, err)
				}
				for k, v := range m {
					if schema.Dropped(k) || typ.Secret(k) || (p == document.ForCreate && jsontext.IsEmpty(v)) {
						t.Fatalf("%q left %s: %s in %q", text, k, v, out)
					}
				}
				again, err := document.Normalize(typ, out, p, 1)
				if err != nil {
					t.Fatalf("%q, normalized %q: %v", text, out, err)
				}
				if twice, err := again.JSON(p); err != nil || !bytes.Equal(twice, out) {
					t.Fatalf("%q was normalized to %q, but a second pass returned %q, %v", text, out, twice, err)
				}
			}
		}
	})
}

func BenchmarkNormalize(b *testing.B) {
	body := []byte(`{"name":"item-12345","price":3.25,"category":"tools","stock":17,"tags":["a","b"],"location":{"latitude":37.77,"longitude":-122.41},"active":true,"description":"a hammer of good steel, hardly used, with a handle of ash wood"}`)
	typ := typeNamed(b, "items")
	b.ReportAllocs()
	for b.Loop() {
		doc, err := document.Normalize(typ, body, document.ForCreate, 1)
		if err != nil {
			b.Fatal(err)
		}
		if _, err := doc.JSON(document.ForCreate); err != nil {
			b.Fatal(err)
		}
	}
}

// FuzzGroupPath verifies that a group can be found by its stored path, and that normalizing the
// path is idempotent.
func FuzzGroupPath(f *testing.F) {
	for _, s := range []string{"a/b", "//a//b/", "staff", "a b", "é/ß.-", "/", ""} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, path string) {
		if !utf8.ValidString(path) {
			return
		}
		groups, err := schema.Of("groups")
		if err != nil {
			t.Fatal(err)
		}
		sent, err := json.Marshal(map[string]string{"path": path})
		if err != nil {
			t.Fatal(err)
		}
		doc, err := document.Normalize(groups, sent, document.ForCreate, 1)
		if err == nil {
			err = doc.CheckNames(groups)
		}
		stored, ok := "", false
		if err == nil {
			stored, ok = doc.Text("path")
		}
		switch {
		case err != nil && wire.Status(fault.CodeOf(err)) != 400:
			t.Errorf("%q: %v", path, err)
		case !ok:
		case stored != document.CleanPath(stored) || stored != document.CleanPath("/"+path+"/") && stored != document.CleanPath(strings.TrimSpace(path)):
			t.Errorf("%q is stored as %q", path, stored)
		}
	})
}
