package jsontext_test

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

func rawMembers(t *testing.T, text string) (parts []string) {
	t.Helper()
	if jsontext.First([]byte(text)) == '[' {
		for v := range jsontext.Elements([]byte(text)) {
			parts = append(parts, string(v))
		}
		return parts
	}
	o := jsontext.NewObject(bytes.TrimSpace([]byte(text)))
	for m, ok := o.Next(); ok; m, ok = o.Next() {
		parts = append(parts, string(m.Key)+string(m.Value))
	}
	if o.Err() != nil {
		parts = append(parts, "damaged")
	}
	return parts
}

func TestPartsAreReturnedVerbatim(t *testing.T) {
	for text, want := range map[string][]string{
		`{}`:                                    nil,
		" { \n} ":                               nil,
		`{"a":1,"b":[1,{"c":"]}"}],"\"":"\\"}`:  {`"a"1`, `"b"[1,{"c":"]}"}]`, `"\"""\\"`},
		" { \"a\" :\t1.5e3 , \"b\"\r: null\n} ": {`"a"1.5e3`, `"b"null`},
		`[]`:                                    nil,
		`[ ]`:                                   nil,
		`[1,"a,b",[2,3],{"c":4}]`:               {`1`, `"a,b"`, `[2,3]`, `{"c":4}`},
		" [ true , {} ] ":                       {`true`, `{}`},
		``:                                      {"damaged"},
		`{`:                                     {"damaged"},
		`"a"`:                                   {"damaged"},
		`{"a"}`:                                 {"damaged"},
		`{"a":}`:                                {"damaged"},
		`{"a":1 2}`:                             {`"a"1`, "damaged"},
		`{"a":1,}`:                              {`"a"1`, "damaged"},
		`{"a":{"b":1}`:                          {"damaged"},
		`{"a":"b}`:                              {"damaged"},
		`[1,`:                                   {`1`},
		strings.Repeat("[", 1<<20):              nil,
		`{"a":` + strings.Repeat("[", 1<<20) + `}`: {"damaged"},
	} {
		if d := cmp.Diff(want, rawMembers(t, text)); d != "" {
			t.Errorf("%.60s (-want +got):\n%s", text, d)
		}
	}
}

func TestObjectRejectsNonObjects(t *testing.T) {
	for _, text := range []string{
		``, `{`, `}`, `[]`, `"x"`, `{"a"}`, `{"a":}`, `{"a":1,}`, `{,"a":1}`, `{"a":1"b":2}`, `{a:1}`, `{"a":1}}`,
		` {"a":1}`, `{"a":1} `, `{"a":[1}`, `{"a":"x}`, `{"a\":1}`, `{"a":1,"b"}`,
	} {
		o := jsontext.NewObject([]byte(text))
		for _, ok := o.Next(); ok; _, ok = o.Next() {
			continue
		}
		if !fault.Is(o.Err(), fault.IllegalArgument) {
			t.Errorf("%s: error is %v", text, o.Err())
		}
	}
}

func TestNamesIgnoreCase(t *testing.T) {
	for _, tc := range []struct {
		key, name string
		is        bool
	}{
		{`"name"`, "name", true}, {`"NaMe"`, "name", true}, {`"names"`, "name", false}, {`"nam"`, "name", false},
		{`"n\u0041me"`, "name", true}, {`"n\u0062me"`, "name", false}, {`"ÄRGER"`, "ärger", true}, {`"\u00c4rger"`, "ärger", true},
		{"\"\u212aey\"", "key", true}, {`""`, "", true}, {`"\""`, `"`, true},
	} {
		m := jsontext.Member{Key: []byte(tc.key)}
		if m.Is(tc.name) != tc.is || (m.Folded() == tc.name) != tc.is {
			t.Errorf("%s is %s: %v, want %v; it is %s", tc.key, tc.name, m.Is(tc.name), tc.is, m.Folded())
		}
	}
}

func TestValues(t *testing.T) {
	object := []byte(` {"a":"x\ny","b":12,"A":"z"} `)
	for name, want := range map[string]string{"a": "z", "b": "", "c": ""} {
		m, found := jsontext.Find(object, name)
		if text, ok := m.Text(); text != want || ok != (want != "") || found != (name != "c") {
			t.Errorf("%s is %q, %v, found: %v", name, text, ok, found)
		}
	}
	if !jsontext.IsEmpty([]byte("null")) || !jsontext.IsEmpty([]byte(`""`)) || jsontext.IsEmpty([]byte(`0`)) {
		t.Error(`IsEmpty must report true for null and "", and false for 0`)
	}
}

// TestShortStrings compares the fast paths for strings with encoding/json, on all short sequences
// of the bytes that they treat specially.
func TestShortStrings(t *testing.T) {
	var check func(quoted []byte)
	check = func(quoted []byte) {
		want := string(quoted[1 : len(quoted)-1])
		valid := json.Unmarshal(quoted, &want) == nil
		if got := jsontext.Unquote(quoted); bytes.Contains(quoted, []byte(`\`)) && got != want {
			t.Errorf("Unquote(%q) = %q, want %q", quoted, got, want)
		}
		array := []byte("[" + string(quoted) + `,""]`)
		if got := jsontext.StringEnd(array[1:]); valid && got != len(quoted) {
			t.Errorf("StringEnd(%q) = %d", array[1:], got)
		}
		for split := 1; valid && split < len(array); split++ {
			var scanner jsontext.BracketScanner
			_, early := scanner.Feed(array[:split])
			size, complete := scanner.Feed(array[split:])
			if early || !complete || split+size != len(array) {
				t.Errorf("%q was scanned incorrectly when split at %d", array, split)
			}
		}
		if len(quoted) == 6 {
			return
		}
		for _, c := range []byte("\"\\/bfnrtu]\n\xff") {
			check(slices.Concat([]byte{'"', c}, quoted[1:]))
		}
	}
	check([]byte(`""`))
}

// FuzzWalk verifies that the scanner agrees with encoding/json on valid UTF-8 JSON and never panics
// on other input. It also verifies that splitting a value into chunks does not change where it
// ends.
func FuzzWalk(f *testing.F) {
	for _, text := range []string{`{"a":1,"b":[1,{"c":"]}"}],"\"":"\\"}`, " { \"a\" : 1 ,\"a\":\n{} } ", `[1, "a,b" ,[2,3],{"c":4}]`, `{"a":"\ud800"}`, `[`, `{"`, `"\`, `{"a":1}}`} {
		f.Add([]byte(text), 3)
	}
	f.Fuzz(func(t *testing.T, text []byte, cut int) {
		parts := rawMembers(t, string(text))
		size := jsontext.ValueEnd(text)
		if size > len(text) {
			t.Fatalf("ValueEnd(%q) = %d, which is beyond the input", text, size)
		}
		if c := jsontext.First(text[:min(1, len(text))]); c == '{' || c == '[' {
			cut = min(max(cut, 0), len(text))
			var n jsontext.BracketScanner
			n1, whole := n.Feed(text[:cut])
			if !whole {
				var n2 int
				n2, whole = n.Feed(text[cut:])
				n1 += n2
			}
			if whole != (size > 0) || whole && n1 != size {
				t.Errorf("%q split at %d: got end %d, complete %v; ValueEnd returned %d", text, cut, n1, whole, size)
			}
		}
		if !json.Valid(text) || !utf8.Valid(text) {
			return
		}
		var list []json.RawMessage
		d := json.NewDecoder(bytes.NewReader(text))
		var want []string
		switch jsontext.First(text) {
		case '[':
			if err := json.Unmarshal(text, &list); err != nil {
				t.Fatal(err)
			}
			for _, v := range list {
				want = append(want, string(v))
			}
		case '{':
			_, _ = d.Token()
			for o := jsontext.NewObject(bytes.Trim(text, " \t\r\n")); d.More(); {
				m, _ := o.Next()
				name, err := d.Token()
				var value json.RawMessage
				if err == nil {
					err = d.Decode(&value)
				}
				if err != nil || m.Name() != name {
					t.Fatalf("%q: member %q, want %q, %v", text, m.Name(), name, err)
				}
				want = append(want, string(m.Key)+string(value))
			}
		default:
			return
		}
		if d := cmp.Diff(want, parts); d != "" {
			t.Errorf("%q (-want +got):\n%s", text, d)
		}
	})
}

// TestFind verifies that Find ignores case and returns the last matching member.
func TestFind(t *testing.T) {
	object := []byte(` { "Name" : "a", "other": {"name":"in it"}, "nAME":"b", "n":7, "\u0041b":"c" } `)
	for name, want := range map[string]string{"name": `"b"`, "NAME": `"b"`, "n": "7", "aB": `"c"`, "missing": "", "": ""} {
		m, ok := jsontext.Find(object, name)
		if string(m.Value) != want || ok != (want != "") {
			t.Errorf("%q: %s, %v, want %s", name, m.Value, ok, want)
		}
	}
	if text, ok := jsontext.FindText(object, "ab"); text != "c" || !ok {
		t.Errorf("%q, %v", text, ok)
	}
	if text, ok := jsontext.FindText(object, "n"); text != "" || ok {
		t.Errorf("FindText of a number = %q, %v", text, ok)
	}
}

// FuzzRecursiveWalk verifies that Walk finds the same nested values as Members and Elements.
func FuzzRecursiveWalk(f *testing.F) {
	for _, seed := range []string{`{ "a" : [ 1 , { } , [ ] , "]" ] , "b\"" : null } `, `[[1],2]`, `{"a":`, `[1,`, `{1}`, `7`} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, s string) {
		var got, want []string
		var walk func(key, rest []byte) int
		walk = func(key, rest []byte) int {
			size := jsontext.ValueEnd(rest)
			if rest[0] == '{' || rest[0] == '[' {
				size = jsontext.Walk(rest, walk)
			}
			got = append(got, string(key), string(rest[:max(size, 0)]))
			return size
		}
		var scan func(key, value []byte)
		scan = func(key, value []byte) {
			for m := range jsontext.Members(value) {
				scan(m.Key, m.Value)
			}
			for element := range jsontext.Elements(value) {
				scan(nil, element)
			}
			want = append(want, string(key), string(value))
		}
		text := bytes.TrimSpace([]byte(s))
		if len(text) == 0 {
			return
		}
		if walk(nil, text); !json.Valid(text) {
			return
		}
		scan(nil, text)
		if diff := cmp.Diff(want, got); diff != "" {
			t.Errorf("%s: %s", text, diff)
		}
	})
}
