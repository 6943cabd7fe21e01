package transfer_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
)

// FuzzUpdatesAndMembers reads a file as the CSV of an update, and as a JSON object of records.
func FuzzUpdatesAndMembers(f *testing.F) {
	for _, file := range []string{"a, b,\n1, \n2\n,x,y", `{"a": {"b": [1]}, "c": { }, "d": 1, : }`, `{"a":{}]}`} {
		f.Add(file)
	}
	f.Fuzz(func(t *testing.T, file string) {
		cfg := &rows.Config{Typed: true, Updates: true, Outline: rows.Outline{Records: "*"}}
		cfg.Survey, _ = survey(file, rows.CSV, rows.Dialect{}, 1<<30) // NewReader reports the same errors.
		_ = cfg.Outline.Advance(strings.NewReader(file), 1<<30)
		for _, format := range []rows.Format{rows.CSV, rows.JSON} {
			cfg.Format = format
			r, err := rows.NewReader(strings.NewReader(file), cfg, rows.Position{})
			for err == nil {
				var row rows.Row
				row, err = r.Next()
				if row.JSON != nil && !json.Valid(row.JSON) {
					t.Fatalf("%s line %d is not valid JSON: %s", format, row.Line, row.JSON)
				}
			}
		}
	})
}
