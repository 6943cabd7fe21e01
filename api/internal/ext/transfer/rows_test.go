package transfer_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/fault"
)

// survey surveys a CSV file in steps of the given size, and stores the state between them as a
// task does.
func survey(file string, format rows.Format, d rows.Dialect, step int64) (s rows.Survey, err error) {
	for !s.Done && err == nil {
		if err = s.Advance(strings.NewReader(file), format, d, step); err == nil {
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
	cfg := &rows.Config{Format: format, Dialect: d, Typed: true}
	if format != rows.JSON {
		cfg.Survey, err = survey(file, format, d, map[bool]int64{true: 1, false: 1 << 30}[resume])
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
		r, err = rows.NewReader(strings.NewReader(file), cfg, rows.Position{})
	}
	if err == nil && len(r.Questions()) > 0 {
		err = r.Questions()[0]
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
		if row.JSON != nil {
			results = append(results, fmt.Sprintf("%d %s", row.Line, strings.TrimSpace(string(row.JSON))))
		}
		if resume {
			r, err = rows.NewReader(strings.NewReader(file), cfg, r.Position())
		}
	}
	if errors.Is(err, io.EOF) {
		results = append(results, r.Warnings()...)
	} else {
		results = append(results, fault.ClientError(err).Message)
	}
	return strings.Join(results, " | ")
}

// In the expected results, "…" matches any text within one result.
var files = []struct {
	format     rows.Format
	text, want string
}{
	// Structure
	{rows.CSV, "\n", "file has no header"},
	{rows.CSV, "a,b", "the file has a header, but no rows"},
	{rows.CSV, "a, b, c\nx, '01, \"y, z\"", `2 {"a":"x","b":"01","c":"y, z"}`},
	{rows.CSV, "a, b\n1,x\n\n,\n  \n -2.5e3 ,y", `2 {"a":1,"b":"x"} | 6 {"a":-2.5e3,"b":"y"}`},
	{rows.CSV, "a,b\n\"x\r\n\"\"y\"\"\",5\" disk\n'=1,'tis", `2 {"a":"x\r\n\"y\"","b":"5\" disk"} | 4 {"a":"=1","b":"'tis"}`},
	{rows.CSV, "a,b\n3\nx,y,z", `2 {"a":3} | 3 row has more cells than the header (2 columns)`},
	{rows.CSV, strings.Repeat("a,", 1005), "too many columns (maximum 1004)"},

	// Quotation marks
	{rows.CSV, "a\n1\n\"2\n3", `2 {"a":1} | 3 a quotation mark is not closed… | 4 {"a":3}`},
	{rows.CSV, "a,b\np,\"x\nq,y\nr,\"s, t\"\nu,v", `2 a quotation mark is not closed… | 3 {"a":"q","b":"y"} | 4 {"a":"r","b":"s, t"} | 5 {"a":"u","b":"v"}`},
	{rows.CSV, "a,b\r\np,\"x\r\nq,\"s, t\"\r\n", `2 a quotation mark is not closed… | 3 {"a":"q","b":"s, t"}`},
	{rows.CSV, "a,b\rp,\"x\r\rq,y\r", `2 a quotation mark is not closed… | 4 {"a":"q","b":"y"}`},
	{rows.CSV, "a,b\np,\"x\ny\nz \"w\nq,r", `lines 2 to 4: a cell starts with a quotation mark that is not closed…`},
	{rows.CSV, "a,b,c\np,\"x\nq,y\nr,y,z,z\ns,27\"\nt,u,v", `lines 2 to 5 are one quoted cell…`},
	{rows.CSV, "a\n\"x\ny\nz\"\nw", `lines 2 to 4 are one quoted cell…`},
	{rows.CSV, "a,b\np,\"x\nq,y\nr,27\"\ns,t", `lines 2 to 4 are one quoted cell, but look like rows…"quoting" (--quoting)…`},
	{rows.CSV, "a\tb\np\t\"Big\" sale\n", `line 2: a cell starts with a quotation mark…`},
	{rows.CSV, "a,b\np,\"Dear Bo,\nthanks, Al\"", `2 {"a":"p","b":"Dear Bo,\nthanks, Al"}`},

	// Separators
	{rows.CSV, "\ufeff\"a,,\";b\r\n1,5;007\r\n;null;;\r\n", `2 {"a,,":1.5,"b":"007"} | 3 {"b":"null"}`},
	{rows.CSV, "\ufeffsep=;\r\na,b;c\r\nx,y;z", `3 {"a,b":"x,y","c":"z"}`},
	{rows.CSV, "name;net, in €\nx;2\ny;3,5", `2 {"name":"x","net, in €":2} | 3 {"name":"y","net, in €":3.5}`},
	{rows.CSV, "a;b,c\n1;2,3", `cannot determine the separator…`},
	{rows.CSV, "Name, Vorname;Preis, EUR\nMuster, Hans;1,50\nMeier, Eva;2,75", `cannot determine the separator of the file, because ',' and ';' fit…`},
	{rows.CSV, "a, b\tc, d\nw, x\ty, z", `cannot determine the separator…`},
	{rows.CSV, "a|b\n1|x", `2 {"a":1,"b":"x"}`},
	{rows.CSV, "price\n1,5\n2", `2 {"price":1.5} | 3 {"price":2}`},

	// Titles and footers
	{rows.CSV, "Report\na;b\nx;1,5", `3 {"a":"x","b":1.5} | the lines above the header in line 2 were skipped`},
	{rows.CSV, "Stock, May;;\n;;\na;b;c\nx;y;z\nu;v;w", `4 {"a":"x","b":"y","c":"z"} | 5 {…} | the lines above the header in line 3…`},
	{rows.CSV, "Exported,2026-01-15\na,b,c,d\nx,1,y,z", `3 {"a":"x","b":1,"c":"y","d":"z"} | the lines above…`},
	{rows.CSV, "name\nDoe, Jo\nRoe, Al", `line 1 has fewer cells than line 2, so it may be a title…`},
	{rows.CSV, "x,1\ny,2", `line 1 may be a row instead of the header, because it contains "1"; set "headerLine" (--header-line)…`},
	{rows.CSV, "a,b\nx,1\n\ufeffa,b\ny,2\n(2 rows)\n", `2 {"a":"x","b":1} | 4 {"a":"y","b":2} | skipped lines that…: 2, starting with line 3`},
	{rows.CSV, " a  | b \n----+---\n x  | 1\n yz | 2\n(2 rows)\n", `3 {"a":"x","b":1} | 4 {"a":"yz","b":2} | skipped lines that…`},
	{rows.CSV, "a,b\nx,1\ny,2\nTotal,3", `line 4 ("Total") looks like a total or a footer; set "lastLine" (--last-line) to 3 to omit it, or to 4…`},
	{rows.CSV, "a,b\nx,1\n,\nSource: survey,\nPage 1,", `line 4 ("Source: survey") looks like…`},
	{rows.CSV, "a,b\nx,1\ny,2\nz,4\n,7", `line 5 ("7") looks like…`},
	{rows.CSV, "By,Anna\na,b,c\nx,1,2\ny,3,4", `3 {"a":"x","b":1,"c":2} | 4 {…} | the lines above…`},
	{rows.CSV, ",city\nanna,Wien\nbob,Graz", `2 {"column_1":"anna","city":"Wien"} | 3 {…} | columns without a name…`},
	{rows.CSV, "email,\na@x.org,Anna\nb@x.org,Bob", `line 1 has fewer cells than line 2…`},
	{rows.CSV, "tags\nred;green;blue\nx;y;z\nu;v;w", `line 1 has fewer cells than line 2…`},
	{rows.CSV, "a,b\nx,y\nu,v\n" + strings.Repeat(",", 1100) + "z", `2 {…} | 3 {…} | 4 row has more cells…`},
	{rows.CSV, "a,b\nTotal,1\nx,2\ny,", `2 {"a":"Total","b":1} | 3 {"a":"x","b":2} | 4 {"a":"y"}`},

	// Headers
	{rows.CSV, "a, A ,a_2\n1,2,3", `2 {"a":1,"A_3":2,"a_2":3} | columns with a duplicate name were renamed: "A_3"`},
	{rows.CSV, "a\t\tb\t\t\r[1]\tkept\t{x}\t\t\r", `2 {"a":[1],"column_2":"kept","b":"{x}"} | columns without a name…: "column_2"`},
	{rows.CSV, "a:string,b:number,c:boolean,d:mixed\n1,007,yes,1\n2,x\n,,0,'2", `2 {"a":"1","b":7,"c":true,"d":1} | 3 column "b": "x" is not a valid number value | 4 {"c":false,"d":"2"}`},
	{rows.CSV, "p.x,n,P.y.z,No. of items,'i.j:string\n1,a,2,3,4\n,b,,,", `2 {"p":{"x":1,"y":{"z":2}},"n":"a","No. of items":3,"i.j":"4"} | 3 {"n":"b"}`},
	{rows.CSV, "p,p.x\n1,2", `columns "p" and "p.x" set the same property…`},

	// Types
	{rows.CSV, "zip,article\n01067,12A3\n80331,12E3", `2 {"zip":"01067","article":"12A3"} | 3 {"zip":"80331","article":"12E3"} | …text or codes…: "zip"`},
	{rows.CSV, "a,b,c,d,e,f\n12E3,1234567890123456,+4930,10.100.200.150,030 123,1.2.10", `2 {"a":"12E3","b":"1234567890123456","c":"+4930","d":"10.100.200.150","e":"030 123","f":"1.2.10"}`},
	{rows.CSV, "a,b,c\nTRUE,WAHR,Sand\nfalse,FAUX,Sand", `2 {"a":true,"b":true,"c":"Sand"} | 3 {"a":false,"b":false,"c":"Sand"}`},
	{rows.CSV, "a,b\n4.00638E+12,1E-3", `2 {"a":4.00638E+12,"b":1E-3} | columns contain numbers such as…: "a"`},
	{rows.CSV, "a,b,c\n9,true,NA\nn/a,NULL,NO\n#DIV/0!,\\N,-", `2 {"a":9,"b":true,"c":"NA"} | 3 {"c":"NO"} | 4 {"c":"-"} | marks such as n/a…: "a", "b"`},
	{rows.CSV, "price\n9\n100\ncall us\n25", `column "price": most cells are of the type number, but line 4 has "call us"…"price:number"…"price:string"`},
	{rows.CSV, "price\ntrue\n9\n100", `column "price": most cells are of the type number, but line 2 has "true"…`},
	{rows.CSV, "price\n9.5\n+1\n100", `column "price": …line 3 has "+1"…`},
	{rows.CSV, "sold\ntrue\nfalse\nmaybe", `column "sold": most cells are of the type boolean, but line 4 has "maybe"…`},
	{rows.CSV, "a\n1984\nx\ny", `2 {"a":"1984"} | 3 {"a":"x"} | 4 {"a":"y"}`},

	// Number formats
	{rows.CSV, "a;b;c\n1.234,5;1\u00a0234;1 234\n1.234;−2;0,5", `2 {"a":1234.5,"b":1234,"c":1234} | 3 {"a":1234,"b":-2,"c":0.5}`},
	{rows.CSV, "a,b,c\n\"1,234.5\",\"12,34,567\",1'234.50", `2 {"a":1234.5,"b":1234567,"c":1234.50}`},
	{rows.CSV, "a,b\n1.234,\"1,234\"", `column "b": the decimal mark of numbers such as "1,234" in line 2 is ambiguous; set "decimal"…`},
	{rows.CSV, "a;b\n1.234;1,234", `column "a": the decimal mark…`},
	{rows.CSV, "a;b\n1.234;0,5", `2 {"a":1234,"b":0.5} | columns were read with a decimal comma…: "a"`},
	{rows.CSV, "a,b\n\"1,2\",0.5", `column "a": the decimal mark…`},
	{rows.CSV, "a;b\n1,5;x\n2.5;y", `column "a": the decimal mark…`},
	{rows.CSV, "a,b\n\"$1,234.50\",5%\n(5.00),-12.5 %\n-$3,150%", `2 {"a":1234.50,"b":0.05} | 3 {"a":-5.00,"b":-0.125} | 4 {"a":-3,"b":1.5} | percentages…: "b" | the currency…: "a"`},
	{rows.CSV, "a;b\n1.234,50 €;EUR100\n5,00-;EUR200", `2 {"a":1234.50,"b":"EUR100"} | 3 {"a":-5.00,"b":"EUR200"} | the currency…`},
	{rows.CSV, "a,b\n\"￥1,235\",x", `2 {"a":1235,"b":"x"} | …decimal point… | the currency…`},
	{rows.CSV, "a\n$5\n€6", `column "a": "€6" in line 3 has another unit…`},
	{rows.CSV, "a\n5%\n6", `column "a": "6" in line 3 has another unit…`},

	// Dates
	{rows.CSV, "a,b,c\n1/15/2026 9:30 PM,15.01.2026,2026年1月15日\n2/1/2026 12:00 am,01.02.2026,2026/2/1", `2 {"a":"2026-01-15T21:30:00","b":"2026-01-15","c":"2026-01-15"} | 3 {"a":"2026-02-01T00:00:00","b":"2026-02-01","c":"2026-02-01"}`},
	{rows.CSV, "a;b;c\nThu, Jan 15, 2026;15-Mar-49;2026-01-15 09:30:00.50+01\n1. März 2026;1-Dec-50;2026-01-15T09:30Z", `2 {"a":"2026-01-15","b":"2049-03-15","c":"2026-01-15T09:30:00.5+01:00"} | 3 {"a":"2026-03-01","b":"1950-12-01","c":"2026-01-15T09:30Z"} | years with two digits…: "b"`},
	{rows.CSV, "a\n3/3/2026\n1/2/2026", `column "a": the order of day, month and year in dates such as "1/2/2026" in line 3 is ambiguous; set "dateOrder" (--date-order) to dmy or mdy…`},
	{rows.CSV, "a;b;c\n15.01.2026 09:30-11:00;1/15/2026 9:30 +99;(1)", `2 {"a":"15.01.2026 09:30-11:00","b":"1/15/2026 9:30 +99","c":"(1)"}`},
	{rows.XLSX, "a:date,b:number\n\"'01/02/2026\",1.234\n\"'13/04/2026\",\"'1,234\"", `2 {"a":"2026-02-01","b":1.234} | 3 …could be 1234 or 1.234…`},
	{rows.CSV, "a\n26/01/15", `…to dmy or ymd…`},
	{rows.CSV, "a\n1/15/2026\n15/1/2026", `…the order of day, month and year…`},
	{rows.CSV, "a\n1/15/2026\n1/16/2026\n2/30/2026", `column "a": most cells are of the type date, but line 4 has "2/30/2026"…`},
	{rows.CSV, "a:date-time\n2026-01-15 9:30", `column "a" has times without an offset; set "timeZone" (--time-zone)…`},

	{rows.JSON, "\ufeff{\"a\":1}\r\n \n{x\n7", `1 {"a":1} | 3 {x | 4 7`},
	{rows.JSON, " []\n", ""},
	{rows.JSON, "{}\r{\"a\":1}\r", `1 {} | 2 {"a":1}`},
	{rows.JSON, "\ufeff [{\"ä\":1},{}]", `1 {"ä":1} | 2 {}`},
	{rows.JSON, "{\"results\": [\n{\"a\":1}\n]}\n{}", "file must be a JSON array of objects or have one object per line…"},
	{rows.JSON, `[{"a":[1,"]\\"],"b":"\",}"},` + "\n 7 ]\n", `1 {"a":[1,"]\\"],"b":"\",}"} | 2 7`},
	{rows.JSON, `[{},{"a":"27" x"},{"a":3},{"a":"5" y"}]`, "1 {} | cannot find the end of record 2…"},
	{rows.JSON, "[{\"a\":\"x},\n{}]", "cannot find the end of record 1…"},
	{rows.JSON, `[{},{"a"`, "1 {} | unexpected end of file in array element 2"},
	{rows.JSON, `[{}][{}]`, "1 {} | unexpected data after the end of the array (1 elements)"},

	// Single objects
	{rows.JSON, "{\"name\":\"x\",\"results\": [\n{\"a\":1}\n]}", `1 {"a":1} | only the elements of the array "results"…`},
	{rows.JSON, `{"s":"[{\"","data":{"ids":[1],"\u0061":[null,{"b":[{}]}]},"next":{}}`, `1 null | 2 {"b":[{}]} | …array "data.a"…`},
	{rows.JSON, `{"ä":[{"😀":1}]}`, `1 {"😀":1} | …array "ä"…`},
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

func matches(got, want string) bool {
	return regexp.MustCompile("^" + strings.ReplaceAll(regexp.QuoteMeta(want), "…", "[^|]*") + "$").MatchString(got)
}

func TestRead(t *testing.T) {
	for _, f := range files {
		if got := read(t, f.text, f.format, rows.Dialect{}, false); !matches(got, f.want) {
			t.Errorf("%.80q:\n got %s\nwant %s", f.text, got, f.want)
		}
	}
}

func TestDialectOverridesDetection(t *testing.T) {
	for _, tc := range []struct {
		dialect    rows.Dialect
		text, want string
	}{
		{rows.Dialect{Quoting: "none"}, "a\tb\n\"x\t27\"", `2 {"a":"\"x","b":"27\""}`},
		{rows.Dialect{Quoting: "strict"}, "a,b\np,\"x\nq,y\"", `2 {"a":"p","b":"x\nq,y"}`},
		{rows.Dialect{DateOrder: "dmy"}, "a\n1/2/2026\n1/15/2026", `2 {"a":"2026-02-01"} | 3 column "a": "1/15/2026" is not a valid date in the order dmy`},
		{rows.Dialect{TimeZone: "Europe/Berlin"}, "a:date-time\n15.7.2026 9:30\n15.1.2026\n29.3.2026 2:30\n25.10.2026 2:30\n2026-01-15 9:30Z",
			`2 {"a":"2026-07-15T07:30:00.000Z"} | 3 {"a":"2026-01-14T23:00:00.000Z"} | 4 …clocks change… | 5 …clocks change… | 6 {"a":"2026-01-15T09:30:00Z"}`},
		{rows.Dialect{HeaderLine: new(uint64(0))}, "x,1", `1 {"column_1":"x","column_2":1} | columns without a name…`},
		{rows.Dialect{HeaderLine: new(uint64(2)), LastLine: 3}, "a,b\nx,2026\ny,1\nTotal,1", `3 {"x":"y","2026":1} | skipped rows after line 3: 1 | the lines above…`},
		{rows.Dialect{Separator: ";"}, "a;b,c\n1;2,3", `2 {"a":1,"b,c":2.3}`},
		{rows.Dialect{Decimal: ","}, "a,b\n1.234,1.5", `2 {"a":1234,"b":"1.5"}`},
		{rows.Dialect{Decimal: "."}, "a;b\n1.234;1,234", `2 {"a":1.234,"b":1234}`},
	} {
		if got := read(t, tc.text, rows.CSV, tc.dialect, false); !matches(got, tc.want) {
			t.Errorf("%+v %q:\n got %s\nwant %s", tc.dialect, tc.text, got, tc.want)
		}
	}
}

func TestRowsAreBounded(t *testing.T) {
	if got := read(t, strings.Repeat("a", 1<<20)+"\n1", rows.CSV, rows.Dialect{}, false); !strings.Contains(got, "header exceeds") {
		t.Errorf("%.100s", got)
	}
	for begin, format := range map[string]rows.Format{"a\n": rows.CSV, "a\n\"": rows.CSV, "{": rows.JSON, "[": rows.JSON} {
		if got := read(t, begin+strings.Repeat(",", 11<<20), format, rows.Dialect{}, false); !strings.Contains(got, " 10485760 bytes") {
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
		for _, format := range rows.Formats {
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

func TestStrayQuotationMarksTakeLinearWork(t *testing.T) {
	file := "a,b,c\n" + strings.Repeat("x,\"y\"z\",w,\"z\n", 5_000)
	if got := read(t, file, rows.CSV, rows.Dialect{Quoting: "strict", HeaderLine: new(uint64(1))}, false); !strings.HasPrefix(got, "too many quotation marks") {
		t.Errorf("got %.200s", got)
	}
}
