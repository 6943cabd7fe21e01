package transfer_test

import (
	"bytes"
	"encoding/csv"
	"encoding/json"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage/entity"
)

// awkwardText generates strings that resemble other types, formulas, escapes and CSV syntax.
var awkwardText = rapid.OneOf(rapid.StringN(1, 8, -1), rapid.Custom(func(t *rapid.T) string {
	parts := []string{
		"0", "1", "234", "e", "E+", ".", ",", ";", "|", "'", `"`, " ", "\t", "\r", "\n", "\u00a0", "\ufeff", "=", "-", "−", "+", "@",
		"true", "WAHR", "null", "[]", "{}", "a", "ü", ":number", ":mixed", "sep=",
		"n/a", "1/15/2026", "2026-01-15", "$", "%", "(", "_x000D_", "_x0041", "\x00",
	}
	return strings.Join(rapid.SliceOfN(rapid.SampledFrom(parts), 1, 4).Draw(t, "parts"), "")
}))

var values = []*rapid.Generator[any]{
	awkwardText.AsAny(),
	rapid.Bool().AsAny(),
	rapid.Map(rapid.StringMatching(`-?(0|[1-9][0-9]{0,2}|[1-9][0-9]{15,20})(\.[0-9]{3}|\.[0-9]{1,17})?([eE][+-]?[0-9]{1,2})?`),
		func(s string) any { return json.Number(s) }),
	rapid.Map(awkwardText, func(s string) any { return []any{s, nil, map[string]any{s: json.Number("1.5")}} }),
	rapid.Map(awkwardText, func(s string) any { return map[string]any{s: ""} }),
}

// TestExportThenImportReproducesTheData exports random entities and imports them again, both
// directly and after a simulated spreadsheet has saved the file in another dialect.
func TestExportThenImportReproducesTheData(t *testing.T) {
	t.Parallel()
	rapid.Check(t, checkRoundTrip)
}

func FuzzRoundTrip(f *testing.F) { f.Fuzz(rapid.MakeFuzz(checkRoundTrip)) }

func checkRoundTrip(t *rapid.T) {
	want := make([]map[string]any, rapid.IntRange(1, 4).Draw(t, "rows"))
	for i := range want {
		want[i] = map[string]any{}
	}
	for _, name := range rapid.SliceOfNDistinct(rapid.OneOf(awkwardText, rapid.Just("")), 0, 6, casefold.String).Draw(t, "names") {
		column := rapid.SampledFrom(append(values, rapid.OneOf(values...))).Draw(t, "type")
		for _, row := range want {
			if rapid.IntRange(0, 3).Draw(t, "presence") < 3 {
				row[name] = column.Draw(t, "value")
			}
		}
	}
	comma := rapid.Bool().Draw(t, "comma")
	file := exportRows(t, rows.CSV, want, comma)
	for _, file := range []string{file, resave(t, file, comma)} {
		if d := cmp.Diff(want, load(t, file, rows.CSV, len(want))); d != "" {
			t.Fatalf("%q (-want +got):\n%s", file, d)
		}
	}
	sheet, err := sheetText(exportRows(t, rows.XLSX, want, false))
	check(t, err)
	sameFloat := cmp.Comparer(func(a, b json.Number) bool {
		x, _ := a.Float64()
		y, _ := b.Float64()
		return a == b || (x == y && strings.ContainsAny(string(a+b), ".eE"))
	})
	if d := cmp.Diff(want, load(t, sheet, rows.XLSX, len(want)), sameFloat); d != "" {
		t.Fatalf("workbook %q (-want +got):\n%s", sheet, d)
	}
}

func check(t *rapid.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func exportRows(t *rapid.T, format rows.Format, objects []map[string]any, comma bool) string {
	w := rows.NewWriter(format, "item", rows.Layout{DecimalComma: comma})
	entities := make([]entity.Entity, len(objects))
	var err error
	for i := range objects {
		entities[i].JSON, err = json.Marshal(objects[i])
		check(t, err)
		check(t, w.Survey(&entities[i]))
	}
	file := w.AppendHead(nil)
	for i := range entities {
		file, err = w.Append(file, &entities[i])
		check(t, err)
	}
	return string(w.AppendTail(file))
}

// formula matches a formula at the start of a cell, or after any separator within it.
var formula = regexp.MustCompile(`^ *[=+@-][a-z]|(^|[,;\t\r\n])[" ]*(=|[+@-][^,;\t\r\n]*\()`)

// resave imitates a spreadsheet, which quotes every cell and saves the table with a line that
// announces the separator. It fails the test if a cell is a formula.
func resave(t *rapid.T, file string, comma bool) string {
	const carriageReturn = "<CR>" // encoding/csv would remove it from line endings within cells.
	r := csv.NewReader(strings.NewReader(strings.ReplaceAll(strings.TrimPrefix(file, "\ufeff"), "\r", carriageReturn)))
	if comma {
		r.Comma = ';'
	}
	table, err := r.ReadAll()
	check(t, err)
	lines := []string{"\ufeffsep=" + string(r.Comma)}
	for _, row := range table {
		for i, cell := range row {
			if formula.MatchString(strings.ReplaceAll(cell, carriageReturn, "\r")) {
				t.Fatalf("%q is a formula", cell)
			}
			row[i] = `"` + strings.NewReplacer(`"`, `""`, carriageReturn, "\r").Replace(cell) + `"`
		}
		lines = append(lines, strings.Join(row, string(r.Comma)))
	}
	return strings.Join(lines, "\r\n")
}

// load returns the first n rows of a file without the system properties.
func load(t *rapid.T, file string, format rows.Format, n int) []map[string]any {
	s, err := survey(file, format, rows.Dialect{Quoting: "strict"}, 1<<20)
	check(t, err)
	r, err := rows.NewReader(strings.NewReader(file), &rows.Config{Format: format, Survey: s, Typed: true}, rows.Position{})
	check(t, err)
	for _, question := range r.Questions() {
		t.Fatalf("%q: %v", file, question)
	}
	objects := make([]map[string]any, n)
	for i := range objects {
		row, err := r.Next()
		if check(t, err); row.Fault != nil {
			t.Fatalf("%q: %v", file, row.Fault)
		}
		d := json.NewDecoder(bytes.NewReader(row.JSON))
		d.UseNumber()
		check(t, d.Decode(&objects[i]))
		for _, name := range []string{"uuid", "type", "created", "modified"} {
			delete(objects[i], name)
		}
	}
	return objects
}
