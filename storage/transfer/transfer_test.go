package transfer_test

import (
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/iotest"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/transfer"
)

// idJSON returns the JSON encoding of the test ID with number n, or of the zero ID if n is 0.
// Package encoding/json encodes an ID as an array of numbers.
func idJSON(n byte) string {
	one := id(n)
	if n == 0 {
		one = entity.ID{}
	}
	return strings.ReplaceAll(fmt.Sprint([16]byte(one)), " ", ",")
}

func id(n byte) entity.ID { return entity.ID{0: 1, 6: 0x70, 8: 0x80, 15: n} }

// sampleExport returns a complete export file that contains every kind of line.
func sampleExport() string {
	var b bytes.Buffer
	w := transfer.NewWriter(&b)
	w.Header(transfer.Header{Organization: "acme", Application: "shop", UUID: id(9).String(), Exported: 5})
	w.Application(transfer.Application{Access: transfer.AccessOwner})
	w.Collection(transfer.Collection{Name: "items", Entities: 2, Settings: transfer.SettingsOf(&entity.Settings{Plan: entity.IndexPlan{
		Fields: []string{"price"}, Composites: []entity.Composite{{Keys: []entity.CompositeKey{{Property: "a"}, {Property: "b", Desc: true}}}},
	}})})
	items := transfer.MustMarshal("items")
	for n := byte(1); n < 3; n++ {
		w.Entity(items, &entity.Entity{ID: id(n), Created: int64(n), Modified: 9, JSON: []byte(`{"a":"}\"{"}`)}, []string{"get:/<b>"}[:n-1], nil)
	}
	w.Entity(transfer.MustMarshal("users"), &entity.Entity{ID: id(3), JSON: []byte(`{}`)}, nil, []transfer.Credential{{Kind: transfer.Password, Value: "$2a$"}})
	w.Edge(transfer.Connection, items, id(1), transfer.MustMarshal(`li"kes`), items, id(2))
	w.Data(items, &transfer.Data{ID: id(1), Blob: id(7), Size: 5, Chunk: 3, Metadata: []byte(`{"etag":"\"x\""}`), Bytes: []byte("\x00ab")})
	w.Data(items, &transfer.Data{ID: id(1), Blob: id(7), Size: 5, Chunk: 3, Offset: 3, Bytes: []byte("cd")})
	w.Data(items, &transfer.Data{ID: id(2), Blob: id(8), Chunk: 3})
	w.Feed(transfer.MustMarshal("users"), &transfer.Feed{ID: id(3), List: transfer.ListFeed, Activities: []entity.ID{id(5), id(6)}})
	w.Counter(&transfer.Counter{Name: `a"b`, Named: true, Dimensions: entity.Dimensions{User: id(1), Category: "c"}, Cells: []entity.CounterCell{
		{Resolution: entity.Minute, Bucket: 86400000, Value: -5}, {Resolution: entity.Minute, Bucket: 2*86400000 - 60000, Value: 1 << 62}}})
	w.Counter(&transfer.Counter{Name: "r", Resets: 2, Dimensions: entity.Dimensions{Group: id(2)}, Cells: []entity.CounterCell{
		{Resolution: entity.Week, Bucket: 604800000, Value: 7, Reset: 1}, {Value: -1}, {Resolution: entity.Whole, Reset: 2, Clears: true}}})
	w.Edge(transfer.Membership, transfer.MustMarshal("users"), id(3), transfer.MustMarshal("roles"), transfer.MustMarshal("roles"), id(4))
	w.End()
	if w.Err() != nil {
		panic(w.Err())
	}
	return b.String()
}

// readAll reads r to the end and returns one description per line or error.
func readAll(r *transfer.Reader) (results []string) {
	for {
		line, err := r.Next()
		if errors.Is(err, io.EOF) {
			return append(results, fmt.Sprint("end ", r.Verify()))
		}
		if err != nil {
			if results = append(results, err.Error()); r.Broken() {
				return append(results, "broken")
			}
			continue
		}
		text := fmt.Sprintf("%d %d", line.Number, line.Kind)
		switch line.Kind {
		case transfer.KindApplication:
			text += " " + line.Application.Access
		case transfer.KindEntity:
			e := line.Entity
			text += fmt.Sprintf(" %s %s %d %d %s %v %v", e.Collection, e.ID, e.Created, e.Modified, e.JSON, e.Permissions, e.Credentials)
		case transfer.KindCollection:
			all, none, list, err := line.Collection.Settings.FieldList()
			composites, failed := line.Collection.Settings.Composites()
			text += fmt.Sprint(" "+line.Collection.Name+" ", all, none, list, err, composites, failed)
		}
		for _, one := range []any{line.Data, line.Feed, line.Counter} {
			if b, err := json.Marshal(one); err == nil && string(b) != "null" {
				text += " " + string(b)
			}
		}
		for _, e := range line.Edges {
			text += fmt.Sprintf(" {%v %v %v %v}", e.Source, e.Target, e.Verb, e.Member)
		}
		results = append(results, text)
	}
}

func TestRoundTrip(t *testing.T) {
	whole := sampleExport()
	first, second, third := id(1).String(), id(2).String(), id(3).String()
	want := []string{
		"1 1",
		"2 10 owner",
		"3 2 items false false [price] <nil> [[{a false} {b true}]] <nil>",
		"4 3 items " + first + ` 1 9 {"a":"}\"{"} [] []`,
		"5 3 items " + second + ` 2 9 {"a":"}\"{"} [get:/<b>] []`,
		"6 3 users " + third + ` 0 0 {} [] [{password $2a$}]`,
		"7 4 {{items " + first + " } {items " + second + ` } li"kes false}`,
		`8 6 {"Collection":"items","ID":` + idJSON(1) + `,"Blob":` + idJSON(7) + `,"Size":5,"Chunk":3,"Offset":0,"Metadata":"eyJldGFnIjoiXCJ4XCIifQ==","Bytes":"AGFi"}`,
		`9 6 {"Collection":"items","ID":` + idJSON(1) + `,"Blob":` + idJSON(7) + `,"Size":5,"Chunk":3,"Offset":3,"Metadata":null,"Bytes":"Y2Q="}`,
		`10 6 {"Collection":"items","ID":` + idJSON(2) + `,"Blob":` + idJSON(8) + `,"Size":0,"Chunk":3,"Offset":0,"Metadata":null,"Bytes":""}`,
		`11 7 {"Collection":"users","ID":` + idJSON(3) + `,"List":"feed","Activities":[` + idJSON(5) + "," + idJSON(6) + `]}`,
		`12 8 {"Name":"a\"b","Named":true,"Resets":0,"Dimensions":{"User":` + idJSON(1) + `,"Group":` + idJSON(0) + `,"Category":"c"},"Cells":[` +
			`{"Resolution":1,"Bucket":86400000,"Value":-5,"Reset":0,"Clears":false},{"Resolution":1,"Bucket":172740000,"Value":4611686018427387904,"Reset":0,"Clears":false}]}`,
		`13 8 {"Name":"r","Named":false,"Resets":2,"Dimensions":{"User":` + idJSON(0) + `,"Group":` + idJSON(2) + `,"Category":""},"Cells":[` +
			`{"Resolution":8,"Bucket":604800000,"Value":7,"Reset":1,"Clears":false},{"Resolution":0,"Bucket":0,"Value":-1,"Reset":0,"Clears":false},` +
			`{"Resolution":0,"Bucket":0,"Value":0,"Reset":2,"Clears":true}]}`,
		"14 4 {{users " + third + " } {roles " + id(4).String() + " } roles true}",
		"15 5", "end <nil>",
	}
	for name, in := range map[string]io.Reader{
		"single read": strings.NewReader(whole), "byte by byte": iotest.OneByteReader(strings.NewReader(whole)),
	} {
		if d := cmp.Diff(want, readAll(transfer.NewReader(in))); d != "" {
			t.Errorf("%s (-want +got):\n%s", name, d)
		}
	}
	if h, end, err := transfer.Verify(strings.NewReader(whole)); err != nil || h.Application != "shop" || end.Entities != 3 || end.Edges != 2 || end.Collections != 1 {
		t.Errorf("Verify: %+v %+v %v", h, end, err)
	}
}

// TestCorruptionIsDetected verifies that the reader detects a truncation or a flipped bit at any
// position in a file.
func TestCorruptionIsDetected(t *testing.T) {
	whole := sampleExport()
	step := testscale.Pick(7, 1)
	// Truncate the file by at least two bytes, because a file that lacks only its final newline is
	// still complete.
	for n := 0; n < len(whole)-1; n += step {
		if header, _, err := transfer.Verify(strings.NewReader(whole[:n])); err == nil && header != nil {
			t.Errorf("file truncated to %d of %d bytes was accepted", n, len(whole))
		}
	}
	for i := 0; i < len(whole)-1; i += step {
		b := []byte(whole)
		b[i] ^= 4
		header, _, err := transfer.Verify(bytes.NewReader(b))
		if err == nil && header != nil {
			// Tolerate corruption that only changes the case of a field name in the trailer,
			// because JSON decoding ignores case.
			if got, _ := strings.CutPrefix(strings.ToLower(string(b)), strings.ToLower(whole[:strings.LastIndex(whole, "\n{")])); len(got) == len(b) {
				t.Errorf("corruption of byte %d of %d was not detected: %q", i, len(whole), b)
			}
		}
	}
	for name, text := range map[string]string{
		"two concatenated files": whole + whole, "data after the trailer": whole + `{"kind":"end"}`, "newer version": strings.Replace(whole, `"version":2`, `"version":3`, 1),
	} {
		if _, _, err := transfer.Verify(strings.NewReader(text)); !fault.Is(err, fault.JSONParse) && !fault.Is(err, fault.IllegalArgument) {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, _, err := transfer.Verify(strings.NewReader(" \n")); !fault.Is(err, fault.JSONParse) {
		t.Errorf("an empty file: %v", err)
	}
}

// TestUsergrid verifies that the reader parses the various Usergrid export formats.
func TestUsergrid(t *testing.T) {
	const ann, milk = "58606d0a-cfed-11e3-a694-dbf5228024a7", "83e9b7ea-e8f5-11e2-84df-e94123890c7a"
	text := `[ {
  "Metadata" : {"uuid":"` + ann + `","type":"user","created":5,"modified":6,"username":"ann"},
  "connections" : {"likes":["` + milk + `"],"owns":[]},
  "collections" : {"groups":["` + milk + `"],"activities":["` + milk + `"]},
  "dictionaries" : {"rolenames":{"admin":"Admin"},"permissions":{"get:/x":1},"connected_types":{"item":1}}
}, {"uuid":"` + milk + `","type":"item","name":"milk"},
{"sourceUuid":"` + ann + `","connectionType":"likes","targetUuid":"` + milk + `"},
{"Metadata":{"type":"item"}}, {"uuid":"` + ann + `"}, {"a" 1} ]`
	want := []string{
		"1 3 user " + ann + ` 5 6 {"uuid":"` + ann + `","type":"user","created":5,"modified":6,"username":"ann"} [get:/x] []` +
			" {{user " + ann + " } { " + milk + " } likes false} {{user " + ann + " } {groups " + milk + " } groups true}" +
			" {{user " + ann + " } {roles 00000000-0000-0000-0000-000000000000 admin} roles true}",
		"2 3 item " + milk + ` 0 0 {"uuid":"` + milk + `","type":"item","name":"milk"} [] []`,
		"3 4 {{ " + ann + " } { " + milk + " } likes false}",
		"illegal_argument: line 4: entity uuid is missing or invalid",
		"illegal_argument: line 5: entity " + ann + " has no type",
	}
	results := readAll(transfer.NewReader(strings.NewReader(text)))
	if d := cmp.Diff(want, results[:5]); d != "" {
		t.Errorf("read (-want +got):\n%s", d)
	}
	if !strings.HasPrefix(results[5], "json_parse: line 6: ") || results[6] != "end <nil>" {
		t.Errorf("remaining results = %q, want a parse error on line 6 and then the end of the file", results[5:])
	}
}

// TestUsergridTimes verifies that timestamps are preserved in every notation that Usergrid's tools
// use.
func TestUsergridTimes(t *testing.T) {
	const id = "83e9b7ea-e8f5-11e2-84df-e94123890c7a"
	for created, want := range map[string]int64{"1423170728141": 1423170728141, `"1423170728141"`: 1423170728141, "1423170728141.5": 1423170728141, "1.423170728141E12": 1423170728141, "null": 0, `""`: 0, `"yesterday"`: -1, "{}": -1, "1e99": -1} {
		line, err := transfer.NewReader(strings.NewReader(`{"uuid":"` + id + `","type":"item","created":` + created + `}`)).Next()
		switch {
		case want < 0 && !fault.Is(err, fault.IllegalArgument), want >= 0 && err != nil:
			t.Errorf("%s: %v", created, err)
		case err == nil && line.Entity.Created != want:
			t.Errorf("%s is %d", created, line.Entity.Created)
		}
	}
}

// TestManyConnections verifies that the reader accepts an entity with more connections than fit in
// a single Raft command.
func TestManyConnections(t *testing.T) {
	const id, n = "83e9b7ea-e8f5-11e2-84df-e94123890c7a", 150_000
	text := `{"Metadata":{"uuid":"` + id + `","type":"item"},"connections":{"likes":[` + strings.Repeat(`"`+id+`",`, n-1) + `"` + id + `"]}}`
	line, err := transfer.NewReader(strings.NewReader(text)).Next()
	if err != nil || len(line.Edges) != n {
		t.Fatalf("%v, want %d connections", err, n)
	}
}

// TestUsergridWrapperObject verifies that a file that consists of a single wrapper object can be
// read, and that it is rejected if it is truncated.
func TestUsergridWrapperObject(t *testing.T) {
	const ann, milk = "58606d0a-cfed-11e3-a694-dbf5228024a7", "83e9b7ea-e8f5-11e2-84df-e94123890c7a"
	for name, text := range map[string]string{
		"collections": `{ "collections" : { "users" : [ {"Metadata":{"uuid":"` + ann + `","type":"user"},"connections":{"likes":["` + milk + `"]},"dictionaries":{}} ],
			"a \"quoted\" one": [ ], "items":[{"Metadata":{"uuid":"` + milk + `","type":"item"},"connections":{},"dictionaries":{}},{"Metadata":{}}] } }`,
		"entities": `{"` + ann + `":{"devices":["` + milk + `"],"connections":{"likes":["` + milk + `"]},"dictionaries":{"permissions":{"get:/x":""}}},
			"` + milk + `" : {"connections":{},"dictionaries":{}}, "` + ann + `":{"what":7}}`,
	} {
		want := readAll(transfer.NewReader(strings.NewReader(text)))
		if len(want) != 4 || want[3] != "end <nil>" || !strings.Contains(want[0], "likes") || !strings.Contains(want[2], "line 3: ") {
			t.Errorf("%s: %q", name, want)
			continue
		}
		for cut := range len(text) {
			if _, _, err := transfer.Verify(strings.NewReader(text[:cut])); err == nil {
				t.Errorf("%s: truncated input %q was accepted", name, text[:cut])
			}
		}
	}
}

// FuzzReader verifies that, for arbitrary input, the reader terminates, never reads past the end of
// the input, and returns only well-formed lines.
func FuzzReader(f *testing.F) {
	f.Add([]byte(sampleExport()))
	f.Add([]byte(`[{"Metadata":{"uuid":"58606d0a-cfed-11e3-a694-dbf5228024a7","type":"user"},"connections":{"likes":["58606d0a-cfed-11e3-a694-dbf5228024a7"]}}]`))
	f.Add([]byte(`{"kind":"header","format":"trellis-export","version":1}` + "\n" + `{"kind":"connection","verb":"x","source":["a","b"]}`))
	f.Add([]byte(`{"a":"\"}{`))
	f.Add([]byte(`{"collections":{"users":[{"Metadata":{"uuid":"58606d0a-cfed-11e3-a694-dbf5228024a7","type":"user"}}],"x":[]}}`))
	f.Add([]byte(`{"58606d0a-cfed-11e3-a694-dbf5228024a7":{"users":["58606d0a-cfed-11e3-a694-dbf5228024a7"],"feed":[],"dictionaries":{"credentials":{"password":{"secret":"x"}}}}}`))
	f.Add([]byte(`{"uuid":"58606d0a-cfed-11e3-a694-dbf5228024a7","type":"a","dynamic_properties":{"a":1e99}}`))
	f.Add([]byte(`{"kind":"counter","name":"a","resets":1,"buckets":[["day",0,1,1]],"cleared":[["all",0,1]]}{}` + "\n" + `{"kind":"data","bytes":"AA=="}`))
	f.Add([]byte(`{"kind":"end","entities":[1],"credentials":true}`))
	f.Fuzz(func(t *testing.T, b []byte) {
		r := transfer.NewReader(bytes.NewReader(b))
		for lines := 0; ; lines++ {
			line, err := r.Next()
			if pos := r.Position(); pos.Offset > uint64(len(b)) || lines > len(b) {
				t.Fatalf("at %d of %d bytes after %d lines", pos.Offset, len(b), lines)
			}
			if err != nil {
				if !errors.Is(err, io.EOF) && !fault.Is(err, fault.JSONParse) && !fault.Is(err, fault.IllegalArgument) {
					t.Fatalf("error: %v", err)
				}
				if r.Broken() {
					return
				}
				continue
			}
			switch {
			case line.Kind == transfer.KindEntity && (line.Entity.ID.IsZero() || line.Entity.Collection == "" || line.Entity.JSON[0] != '{'):
				t.Fatalf("an entity: %+v", line.Entity)
			case line.Kind == transfer.KindData && (line.Data.Offset+uint64(len(line.Data.Bytes)) > line.Data.Size || len(line.Data.Bytes) > transfer.MaxChunkBytes || line.Data.Chunk == 0):
				t.Fatalf("data: %+v", line.Data)
			case line.Kind == transfer.KindCounter && len(line.Counter.Cells) > transfer.MaxCells:
				t.Fatalf("a counter: %d cells", len(line.Counter.Cells))
			case line.Kind == transfer.KindEdge && len(line.Edges) != 1:
				t.Fatalf("an edge: %+v", line)
			}
		}
	})
}

// TestVersion1FilesAreReadable reads a version 1 export, which has no files, feeds or counters.
func TestVersion1FilesAreReadable(t *testing.T) {
	whole := `{"kind":"header","format":"trellis-export","version":1,"organization":"acme","application":"shop","uuid":"x","exported":5,"credentials":false}
{"kind":"collection","name":"items","entities":1}
{"kind":"entity","collection":"items","uuid":"` + id(1).String() + `","created":1,"modified":2,"data":{"a":1}}
`
	sum := sha256.Sum256([]byte(whole))
	whole += fmt.Sprintf(`{"kind":"end","collections":1,"entities":1,"edges":0,"sha256":"%x"}`, sum) + "\n"
	if header, end, err := transfer.Verify(strings.NewReader(whole)); err != nil || header.Version != 1 || end.Entities != 1 {
		t.Errorf("Verify: %+v %+v %v", header, end, err)
	}
}

// TestReadCostIsLinear verifies that the cost of reading a repetitive input grows linearly with its
// size. It measures allocated memory rather than time, so that the result does not depend on the
// machine.
func TestReadCostIsLinear(t *testing.T) {
	// Only lines above 128 KiB have their values counted, so both lengths must be on the same side.
	size := testscale.Pick(500, 20_000)
	head := `{"kind":"header","format":"trellis-export","version":2}` + "\n"
	for _, unit := range []string{
		"{}", "{\"a\":1}\n", ",", "[", `{"kind":"x"}`, `{"kind":"entity","data":{"a":"\\u0000"}}`, `{"kind":"feed","activities":["x","y"]}`,
	} {
		work := func(n int) float64 {
			text := head + strings.Repeat(unit, n)
			return testing.AllocsPerRun(1, func() { readAll(transfer.NewReader(strings.NewReader(text))) })
		}
		if small, large := work(size), work(4*size); large > 6*small+1000 {
			t.Errorf("%s: %v allocations for one length, %v for four times as much", unit, small, large)
		}
	}
	for _, unit := range []string{`"a":{},`, `"permissions":["x"],`, `"source":["a","b"],`, `"settings":{"indexes":[["a"]]},`, `"minutes":[[1,2]],`, `"data":{"a":1},`, `"a":[[[[`} {
		work := func(n int) float64 {
			text := head + "{" + strings.Repeat(unit, n) + `"kind":"end"}`
			return testing.AllocsPerRun(1, func() { readAll(transfer.NewReader(strings.NewReader(text))) })
		}
		if small, large := work(size), work(4*size); large > 6*small+1000 {
			t.Errorf("%s: %v allocations for one length, %v for four times as much", unit, small, large)
		}
	}
}

func TestTypeErrorsOmitGoTypeNames(t *testing.T) {
	for _, line := range []string{`{"kind":5}`, `{"kind":"counter","resets":1e400}`, `{"kind":"entity","data":` + "\xff}"} {
		_, err := transfer.NewExcerptReader(strings.NewReader(line)).Next()
		if !fault.Is(err, fault.JSONParse) {
			t.Errorf("%s: %v", line, err)
			continue
		}
		var f *fault.Error
		if errors.As(err, &f); strings.Contains(f.Message, "Go ") || strings.Contains(f.Message, "record") {
			t.Errorf("%s: %s", line, f.Message)
		}
	}
}
