package transfer_test

import (
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
)

// locale describes how a spreadsheet saves values as text.
type locale struct {
	separator, decimal, thousands string
	money, negativeMoney          string
	dateOrder                     string
	dates, clocks                 []string
	yes, no                       string
}

var locales = []locale{
	{",", ".", ",", "$%s", "($%s)", "mdy", []string{"1/2/2006", "01/02/06", "Jan 2, 2006"}, []string{"15:04", "3:04:05 PM"}, "TRUE", "FALSE"},
	{";", ",", ".", "%s €", "-%s €", "dmy", []string{"02.01.2006", "02.01.06", "2. January 2006"}, []string{"15:04:05"}, "WAHR", "FALSCH"},
	{",", ".", ",", "￥%s", "▲￥%s", "ymd", []string{"2006/1/2", "06/01/02", "2006年1月2日"}, []string{"15:04"}, "TRUE", "FALSE"},
	{"\t", ",", "\u202f", "%s\u00a0€", "-%s\u00a0€", "dmy", []string{"02/01/2006", "2006-01-02"}, []string{"15:04"}, "VRAI", "FAUX"},
}

// drawColumn returns a function that draws the cells of a column with their values.
func drawColumn(t *rapid.T, l locale) func() (cell string, value any) {
	number := func(cents int) string {
		whole := strconv.Itoa(cents / 100)
		for i := len(whole) - 3; i > 0; i -= 3 {
			whole = whole[:i] + l.thousands + whole[i:]
		}
		return fmt.Sprintf("%s%s%02d", whole, l.decimal, cents%100)
	}
	cents := func() int { return rapid.IntRange(1, 1e9).Draw(t, "cents") }
	instant := func() time.Time { return time.Unix(60*rapid.Int64Range(0, 4e7).Draw(t, "minute"), 0).UTC() }
	date, clock := rapid.SampledFrom(l.dates).Draw(t, "date"), rapid.SampledFrom(l.clocks).Draw(t, "clock")
	return rapid.SampledFrom([]func() (string, any){
		func() (string, any) { n := cents(); return number(n), float64(n) / 100 },
		func() (string, any) { n := cents(); return number(n) + "%", float64(n) / 10000 },
		func() (string, any) {
			n, sign := cents(), rapid.IntRange(0, 1).Draw(t, "sign")
			return fmt.Sprintf([]string{l.money, l.negativeMoney}[sign], number(n)), float64(n-2*sign*n) / 100
		},
		func() (string, any) { at := instant(); return at.Format(date), at.Format(time.DateOnly) },
		func() (string, any) {
			at := instant()
			return at.Format(date + " " + clock), at.Format("2006-01-02T15:04:05")
		},
		func() (string, any) {
			is := rapid.Bool().Draw(t, "flag")
			return map[bool]string{true: l.yes, false: l.no}[is], is
		},
		func() (string, any) { code := fmt.Sprintf("0%d", cents()); return code, code },
		func() (string, any) {
			text := rapid.StringMatching(`[äz日]{2}[a-z"';|, ]{0,8}(\n[xy])?`).Draw(t, "text")
			return text, text
		},
	}).Draw(t, "type")
}

func TestTablesInEveryLocaleGiveTheSameRows(t *testing.T) {
	t.Parallel()
	rapid.Check(t, func(t *rapid.T) {
		l := rapid.SampledFrom(locales).Draw(t, "locale")
		header := []string{"id"}
		var columns []func() (string, any)
		for i := range rapid.IntRange(2, 6).Draw(t, "columns") {
			header = append(header, fmt.Sprint("c", i))
			columns = append(columns, drawColumn(t, l))
		}
		padding := strings.Repeat(l.separator, len(columns))
		lines := rapid.SampledFrom([][]string{nil, {""}, {"Report"}, {"Report" + padding, padding}}).Draw(t, "title")
		lines = append(lines[:len(lines):len(lines)], strings.Join(header, l.separator))
		var want []any
		for i := range rapid.IntRange(2, 12).Draw(t, "rows") {
			line, object := strconv.Itoa(i), map[string]any{"id": float64(i)}
			for j, draw := range columns {
				cell, value := draw()
				text, isString := value.(string)
				mayLack := i > 0 && j > 0 && (!isString || text != cell)
				if mayLack && rapid.IntRange(0, 5).Draw(t, "presence") == 0 {
					cell = rapid.SampledFrom([]string{"", "n/a", "#N/A", "NULL"}).Draw(t, "mark")
				} else {
					object[header[j+1]] = value
				}
				if strings.ContainsAny(cell, l.separator+"\"\n") {
					cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
				}
				line += l.separator + cell
			}
			want = append(want, object)
			lines = append(lines, line)
			lines = append(lines, rapid.SampledFrom([][]string{nil, nil, {""}, {padding}, {strings.Join(header, l.separator)}}).Draw(t, "gap")...)
		}
		file := strings.Join(lines, rapid.SampledFrom([]string{"\n", "\r\n", "\r"}).Draw(t, "newline"))

		// A file may be ambiguous, but only in its line breaks and the order of its dates.
		got, question := readTable(t, file, rows.Dialect{Quoting: "strict"})
		if question != nil && question.Option == "dateOrder" {
			got, question = readTable(t, file, rows.Dialect{Quoting: "strict", DateOrder: l.dateOrder})
		}
		if d := cmp.Diff(want, got); d != "" {
			t.Fatalf("%q: %v (-want +got):\n%s", file, question, d)
		}
	})
}

func readTable(t *rapid.T, file string, d rows.Dialect) (objects []any, _ *rows.Question) {
	s, err := survey(file, rows.CSV, d, 100)
	check(t, err)
	r, err := rows.NewReader(strings.NewReader(file), &rows.Config{Format: rows.CSV, Dialect: d, Survey: s, Typed: true}, rows.Position{})
	check(t, err)
	if len(r.Questions()) > 0 {
		return nil, r.Questions()[0]
	}
	for row, err := r.Next(); err == nil; row, err = r.Next() {
		var object any = row.Fault
		if row.JSON != nil {
			check(t, json.Unmarshal(row.JSON, &object))
		}
		if row.JSON != nil || row.Fault != nil {
			objects = append(objects, object)
		}
	}
	return objects, nil
}
