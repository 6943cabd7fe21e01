package app

import "testing"

func TestExportInfersCSVFromTheName(t *testing.T) {
	for _, c := range []struct{ flag, path, want string }{
		{"", "f.csv", "csv"}, {"", "f.CSV.gz", "csv"}, {"json", "f.csv", "json"}, {"", "f.ndjson", ""}, {"", "-", ""},
	} {
		e := rowExport{format: c.flag}
		e.inferFormat(c.path)
		if e.format != c.want {
			t.Errorf("%+v: got %q", c, e.format)
		}
	}
}
