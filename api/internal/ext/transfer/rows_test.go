package transfer_test

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/fault"
)

// survey surveys a CSV file in steps of the given size, and stores the state between them as a
// task does.
func survey(file string, d rows.Dialect, step int64) (s rows.Survey, err error) {
	for !s.Done && err == nil {
		if err = s.Advance(strings.NewReader(file), d, step); err == nil {
			state, _ := json.Marshal(s)
			s = rows.Survey{}
			err = json.Unmarshal(state, &s)
		}
	}
	return s, err
}

// read returns a description of all rows of a file, of the warnings and of the final error. If
// resume is true, each row is read by a new reader that resumes from the previous position.
func read(t *testing.T, file string, format rows.Format, d rows.Dialect, resume bool) string {
	t.Helper()
	var results []string
	var r *rows.Reader
	var err error
	cfg := &rows.Config{Dialect: d, Typed: true}
	if format == rows.CSV {
		cfg.Survey, err = survey(file, d, map[bool]int64{true: 1, false: 1 << 30}[resume])
	}
	for format == rows.JSON && !cfg.Outline.Done && err == nil {
		err = cfg.Outline.Advance(strings.NewReader(file), map[bool]int64{true: 1, false: 1 << 30}[resume])
		state, _ := json.Marshal(cfg.Outline)
		cfg.Outline = rows.Outline{}
		if json.Unmarshal(state, &cfg.Outline) != nil || len(state) > 48<<10 {
			t.Fatalf("outline is invalid or too large for a task: %.100s", state)
		}
	}
	if err == nil {
		r, err = rows.NewReader(strings.NewReader(file), format, cfg, rows.Position{})
	}
	for err == nil {
		var row rows.Row
		if row, err = r.Next(); err != nil {
			break
		}
		if row.Fault != nil {
			row.JSON = []byte(row.Fault.Message)
		} else if format == rows.CSV && row.JSON != nil && !json.Valid(row.JSON) {
			t.Errorf("line %d is not valid JSON: %s", row.Line, row.JSON)
		}
		results = append(results, fmt.Sprintf("%d %s", row.Line, strings.TrimSpace(string(row.JSON))))
		if resume {
			r, err = rows.NewReader(strings.NewReader(file), format, cfg, r.Position())
		}
	}
	if errors.Is(err, io.EOF) {
		results = append(results, r.Warnings()...)
	} else {
		results = append(results, fault.ClientError(err).Message)
	}
	return strings.Join(results, " | ")
}

func encodeUTF16(order binary.AppendByteOrder, text string) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// In the expected results, "…" matches any text within one result.
var files = []struct {
	format     rows.Format
	text, want string
}{
	// Structure
	{rows.CSV, "\n", "CSV file has no header"},
	{rows.CSV, "a,b", ""},
	{rows.CSV, "a, b, c\nx, '01, \"y, z\"", `2 {"a":"x","b":"01","c":"y, z"}`},
	{rows.CSV, "a, b\n1,x\n\n,\n -2.5e3 ,true", `2 {"a":1,"b":"x"} | 5 {"a":-2.5e3,"b":"true"}`},
	{rows.CSV, "a,b\n\"x\r\n\"\"y\"\"\",5\" disk\n'=1,'tis", `2 {"a":"x\r\n\"y\"","b":"5\" disk"} | 4 {"a":"=1","b":"'tis"}`},
	{rows.CSV, "a,b\nx,y,z\n3", `2 row has more cells than the header (2 columns) | 3 {"a":3}`},
	{rows.CSV, "a\n1\n\"2\n3", `2 {"a":1} | line 3: unterminated quoted field`},
	{rows.CSV, "a\n\"x\ny \"z\n\"w\" ", `2 text follows the closing quotation mark… | 4 {"a":"w"}`},
	{rows.CSV, strings.Repeat("a,", 1005), "too many columns (maximum 1004)"},

	// Separators
	{rows.CSV, "\ufeff\"a,,\";b\r\n1,5;007\r\n;null;;\r\n", `2 {"a,,":1.5,"b":"007"} | 3 {"b":"null"}`},
	{rows.CSV, "\ufeffsep=;\r\na,b;c\r\nx,y;z", `3 {"a,b":"x,y","c":"z"}`},
	{rows.CSV, "name;net, in €\nx;2\ny;3,5", `2 {"name":"x","net, in €":2} | 3 {"name":"y","net, in €":3.5}`},
	{rows.CSV, "a;b,c\n1;2,3", `cannot determine the separator…`},
	{rows.CSV, "Name, Vorname;Preis, EUR\nMuster, Hans;1,50\nMeier, Eva;2,75", `cannot determine the separator of the file, because ',' and ';' fit…`},
	{rows.CSV, "a, b\tc, d\nw, x\ty, z", `cannot determine the separator…`},
	{rows.CSV, "a, b|c\nx, y|z", `cannot determine the separator of the file, because ',' and '|' fit equally well; specify "separator"`},
	{rows.CSV, "a|b\n1|x", `2 {"a":1,"b":"x"}`},
	{rows.CSV, "price\n1,5\n2", `2 {"price":1.5} | 3 {"price":2}`},
	{rows.CSV, "Report\na;b\nx;y", `2 row has more cells… | 3 row has more cells…`},

	// Headers
	{rows.CSV, "a, A ,a_2,a.b c\n1,2,3,4", `2 {"a":1,"A_3":2,"a_2":3,"a.b c":4} | columns with a duplicate name were renamed: "A_3"`},
	{rows.CSV, "a\t\tb\t\t\r[1]\tkept\t{x}\t\t5\r", `2 {"a":[1],"column_2":"kept","b":"{x}","column_5":5} | columns without a name…: "column_2", "column_5"`},
	{rows.CSV, "x,1\ny,2", `2 {"x":"y","1":2} | the first line was used as the header…`},
	{rows.CSV, "a:string,b:number,c:boolean,d:mixed\n1,007,yes,1\n2,x\n,,0,'2", `2 {"a":"1","b":7,"c":true,"d":1} | 3 column "b": "x" is not a valid number value | 4 {"c":false,"d":"2"}`},

	// Types
	{rows.CSV, "zip,article\n01067,12A3\n80331,12E3", `2 {"zip":"01067","article":"12A3"} | 3 {"zip":"80331","article":"12E3"}`},
	{rows.CSV, "a,b,c,d,e,f\n12E3,1234567890123456,+4930,10.100.200.150,030 123,1e+4567", `2 {"a":"12E3","b":"1234567890123456","c":"+4930","d":"10.100.200.150","e":"030 123","f":"1e+4567"}`},
	{rows.CSV, "a,b,c,d\nTRUE,WAHR,Sand,true\nfalse,FAUX,Sand,1", `2 {"a":true,"b":true,"c":"Sand","d":"true"} | 3 {"a":false,"b":false,"c":"Sand","d":"1"}`},
	{rows.CSV, "a,b\n4.00638E+12,1E-3", `2 {"a":4.00638E+12,"b":1E-3} | columns contain numbers such as…: "a"`},

	// Number formats
	{rows.CSV, "a;b;c;d\n1.234,5;1\u00a0234;1 234;123 456\n1.234;−2;0,5;7", `2 {"a":1234.5,"b":1234,"c":1234,"d":"123 456"} | 3 {"a":1234,"b":-2,"c":0.5,"d":"7"}`},
	{rows.CSV, "a,b,c\n\"1,234.5\",\"12,34,567\",1'234.50", `2 {"a":1234.5,"b":1234567,"c":1234.50}`},
	{rows.CSV, "a,b\n1.234,\"1,234\"", `2 {"a":1.234,"b":"1,234"} | …decimal mark is ambiguous…: "b"`},
	{rows.CSV, "a;b\n1.234;1,234", `2 {"a":"1.234","b":1.234} | …decimal mark is ambiguous…: "a"`},
	{rows.CSV, "a;b\n1.234;0,5", `2 {"a":1234,"b":0.5} | columns were read with a decimal comma…: "a"`},
	{rows.CSV, "a,b\n\"1,2\",0.5", `2 {"a":"1,2","b":0.5} | …decimal mark is ambiguous…: "a"`},
	{rows.CSV, "a;b:number\n1,5;1.234\n2.5;2", `2 column "b": "1.234" could be 1.234 or 1234; specify "decimal" | 3 {"a":"2.5","b":2} | …ambiguous…: "a"`},

	// Encodings
	{rows.CSV, encodeUTF16(binary.LittleEndian, "\ufeffä\tb\r\n\"😀\n\u0a22\"\t1\r\nx") + "\x00\xd8", "2 {\"ä\":\"😀\\n\u0a22\",\"b\":1} | 4 text does not match the encoding…"},
	{rows.CSV, encodeUTF16(binary.BigEndian, "sep=;\na;b\nü;2"), `3 {"a":"ü","b":2}`},
	{rows.CSV, "Gr\xf6\xdfe;b\n\x80 5;1\xa0000\nü", `2 {"Größe":"€ 5","b":1000} | 3 text does not match the encoding… | …was read as Windows-1252…`},
	{rows.CSV, "a\nü\n\xe4", `2 {"a":"ü"} | 3 text does not match the encoding…`},
	{rows.CSV, "a\n\xcc\xee\xf1\xea\xe2\xe0", `file is neither UTF-8 nor Windows-1252…`},
	{rows.CSV, "a\nWroc\xb3aw", `file is neither UTF-8 nor Windows-1252…`},
	{rows.CSV, "a\ncaf\x8e", `file is neither UTF-8 nor Windows-1252…`},
	{rows.CSV, "PK\x03\x04\x14\x00\x06\x00", "file is not text…"},

	{rows.JSON, "\ufeff{\"a\":1}\r\n \n{x\n7", `1 {"a":1} | 3 {x | 4 7`},
	{rows.JSON, " []\n", ""},
	{rows.JSON, encodeUTF16(binary.LittleEndian, "\ufeff [{\"ä\":1},{}]"), `1 {"ä":1} | 2 {}`},
	{rows.JSON, "{\"results\": [\n{\"a\":1}\n]}\n{}", "file must be a JSON array of objects or have one object per line…"},
	{rows.JSON, `[{"a":[1,"]\\"],"b":"\",}"},` + "\n 7 ]\n", `1 {"a":[1,"]\\"],"b":"\",}"} | 2 7`},
	{rows.JSON, `[{},{"a"`, "1 {} | unexpected end of file in array element 2"},
	{rows.JSON, `[{}][{}]`, "1 {} | unexpected data after the end of the array (1 elements)"},

	// Single objects
	{rows.JSON, "{\"name\":\"x\",\"results\": [\n{\"a\":1}\n]}", `1 {"a":1} | only the elements of the array "results"…`},
	{rows.JSON, `{"s":"[{\"","data":{"ids":[1],"\u0061":[null,{"b":[{}]}]},"next":{}}`, `1 null | 2 {"b":[{}]} | …array "data.a"…`},
	{rows.JSON, encodeUTF16(binary.BigEndian, `{"ä":[{"😀":1}]}`), `1 {"😀":1} | …array "ä"…`},
	{rows.JSON, `{"results":[ ]}`, `…array "results"…`},
	{rows.JSON, `{"name":"x",` + strings.Repeat(`"links":[{}],`, 20) + `"features":[{"id":1}],"type":"FeatureCollection"}`, `1 {"id":1}`},
	{rows.JSON, "{\n\"type\":\"Feature\",\"links\":[{}]\n}\n", `1 {…"links":[{}]…}`},
	{rows.JSON, `{"results":[],"errors":[{}]}`, `cannot determine the records…: "results", "errors"`},
	{rows.JSON, `{"name":"x","lines":[{}]}` + "\n", `cannot determine the records…: "lines"`},
	{rows.JSON, `{"title":"x","tags":[]}`, `cannot determine the records…: "tags"`},
	{rows.JSON, `{"name":"x","tags":[]}`, `1 {"name":"x","tags":[]} | …read as one entity…`},
	{rows.JSON, `{"uuid":"x","lines":[{}]}`, `1 {"uuid":"x","lines":[{}]} | …read as one entity…`},
	{rows.JSON, `{"tags":["a"]}`, `1 {"tags":["a"]} | …read as one entity…`},
	{rows.JSON, "{\"a\":[{}]}\n{\"a\":[]}", `1 {"a":[{}]} | 2 {"a":[]}`},
	{rows.JSON, "{\"a\":[{}\n{}", `1 {"a":[{} | 2 {}`},
	{rows.JSON, "{\"a\": [\n{}\n", "…is incomplete…"},
}

func TestRead(t *testing.T) {
	for _, f := range files {
		pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(f.want), "…", "[^|]*") + "$"
		if got := read(t, f.text, f.format, rows.Dialect{}, false); !regexp.MustCompile(pattern).MatchString(got) {
			t.Errorf("%.80q:\n got %s\nwant %s", f.text, got, f.want)
		}
	}
}

func TestDialectOverridesDetection(t *testing.T) {
	for _, tc := range []struct {
		dialect    rows.Dialect
		text, want string
	}{
		{rows.Dialect{Encoding: "windows-1251"}, "a\n\xcc\xee\xf1\xea\xe2\xe0", `2 {"a":"Москва"}`},
		{rows.Dialect{Encoding: "Shift_JIS"}, "a,b\n\x95\x5c,1", `2 {"a":"表","b":1}`},
		{rows.Dialect{Encoding: "latin1"}, "\ufeffa\nü", `2 {"a":"ü"}`},
		{rows.Dialect{Separator: ";"}, "a;b,c\n1;2,3", `2 {"a":1,"b,c":2.3}`},
		{rows.Dialect{Decimal: ","}, "a,b\n1.234,1.5", `2 {"a":1234,"b":"1.5"}`},
		{rows.Dialect{Decimal: "."}, "a;b\n1.234;1,234", `2 {"a":1.234,"b":1234}`},
	} {
		if got := read(t, tc.text, rows.CSV, tc.dialect, false); got != tc.want {
			t.Errorf("%+v %q:\n got %s\nwant %s", tc.dialect, tc.text, got, tc.want)
		}
	}
}

func TestRowsAreBounded(t *testing.T) {
	if got := read(t, strings.Repeat("a", 1<<20)+"\n1", rows.CSV, rows.Dialect{}, false); !strings.Contains(got, "CSV header exceeds") {
		t.Errorf("%.100s", got)
	}
	for begin, format := range map[string]rows.Format{"a\n": rows.CSV, "a\n\"": rows.CSV, "{": rows.JSON, "[": rows.JSON} {
		if got := read(t, begin+strings.Repeat(",", 11<<20), format, rows.Dialect{}, false); !strings.Contains(got, " exceeds ") {
			t.Errorf("%q: %.100s", begin, got)
		}
	}
}

// FuzzResume verifies that a reader that resumes from a saved position returns the same rows as an
// uninterrupted reader.
func FuzzResume(f *testing.F) {
	for _, file := range files {
		f.Add(file.text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, format := range []rows.Format{rows.CSV, rows.JSON} {
			if whole, parts := read(t, text, format, rows.Dialect{}, false), read(t, text, format, rows.Dialect{}, true); whole != parts {
				t.Errorf("format %s, single pass: %s\nresumed after each row: %s", format, whole, parts)
			}
		}
	})
}

// TestRenamingColumnsTakesLinearWork uses the number of allocations as a measure of the work.
func TestRenamingColumnsTakesLinearWork(t *testing.T) {
	const columns = 1000
	file := strings.Repeat(strings.Repeat("É", 120)+",", columns-1) + "x\n1\n"
	if n := testing.AllocsPerRun(1, func() { read(t, file, rows.CSV, rows.Dialect{}, false) }); n > 100*columns {
		t.Errorf("%v allocations for %d columns", n, columns)
	}
}

func TestEscapingCannotExceedRowLimit(t *testing.T) {
	got := read(t, "a,b\nx,"+strings.Repeat("<", 2<<20)+"\ny,z\n", rows.CSV, rows.Dialect{Separator: ","}, false)
	if want := `2 row exceeds 10485760 bytes as JSON | 3 {"a":"y","b":"z"}`; got != want {
		t.Errorf("got %.100s, want %s", got, want)
	}
}
