package extensions_test

import (
	"encoding/csv"
	"fmt"
	"mime"
	"net/url"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/ext/transfer/rows"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
)

// exportQuery exports the result of a query on a collection and returns the file's content.
func exportQuery(w *resttest.TransferEnv, format, collection, ql string) string {
	w.Helper()
	a := w.Must("GET", "/acme/shop/export?format="+format+"&collection="+collection+"&ql="+url.QueryEscape(ql), w.Admin, "")
	how, params, err := mime.ParseMediaType(a.Header.Get("Content-Disposition"))
	if name, _ := url.PathUnescape(collection); err != nil || how != "attachment" || !strings.HasPrefix(params["filename"], name+".") {
		w.Errorf("%v, the file is called %s", err, a.Header.Get("Content-Disposition"))
	}
	return a.Body
}

// TestExportQuery exports a multi-page query result as JSON Lines and as CSV.
func TestExportQuery(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const all = 2500
	for from := 0; from < all; from += 500 {
		var list []string
		for i := from; i < from+500; i++ {
			list = append(list, fmt.Sprintf(`{"name":"n%04d","price":%d}`, i, i%10))
		}
		envFor(w, "shop", "POST", "/items", "["+strings.Join(list, ",")+"]")
	}
	envFor(w, "shop", "POST", "/items", `{"name":"last","price":-1.50,"text":"=1+1","note":"'=2","said":"a \"b\",\nc","inner":{"a":[1,null]},"on":true}`)

	lines := strings.Split(strings.TrimSuffix(exportQuery(w, "json", "items", ""), "\n"), "\n")
	if len(lines) != all+1 || !strings.Contains(lines[0], `"type":"item"`) || !strings.Contains(lines[0], `"name":"n0000","price":0}`) || !strings.Contains(lines[all], `"said":"a \"b\",\nc"`) {
		t.Errorf("%d lines, from %s to %s", len(lines), lines[0], lines[len(lines)-1])
	}
	table := func(ql string) [][]string {
		t.Helper()
		rows, err := csv.NewReader(strings.NewReader(exportQuery(w, "csv", "items", ql))).ReadAll()
		if err != nil {
			t.Fatal(err)
		}
		return rows
	}
	rows := table("")
	if len(rows) != all+2 {
		t.Fatalf("%d rows", len(rows))
	}
	columns := []string{"uuid", "type", "created", "modified", "name", "price", "text", "note", "said", "inner", "on"}
	if d := cmp.Diff(columns, rows[0]); d != "" {
		t.Errorf("columns (-want +got):\n%s", d)
	}
	for i, want := range map[int][]string{
		1:       {"n0000", "0", "", "", "", "", ""},
		all + 1: {"last", "-1.50", "'=1+1", "''=2", "a \"b\",\nc", `{"a":[1,null]}`, "true"},
	} {
		if d := cmp.Diff(want, rows[i][4:]); d != "" {
			t.Errorf("row %d (-want +got):\n%s", i, d)
		}
	}
	if rows := table("price = 3 order by name desc"); len(rows) != all/10+1 || rows[1][4] != "n2493" || len(rows[0]) != 6 {
		t.Errorf("%d rows, the first are %q", len(rows), rows[:2])
	}
	if a := w.Must("GET", "/acme/shop/export?format=json&collection=items&q=price+%3D+3", w.Admin, ""); strings.Count(a.Body, "\n") != all/10 {
		t.Errorf("export with query parameter q: got %d lines", strings.Count(a.Body, "\n"))
	}
	if rows := table("price = 11"); len(rows) != 1 {
		t.Errorf("empty result: got rows %q, want only the header", rows)
	}
}

// TestExportQueryEscapesUntrustedNames verifies that collection and property names chosen by users
// are harmless in files that administrators open.
func TestExportQueryEscapesUntrustedNames(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const name = `=a.hta%22%3B%20x%3D%22s`
	envFor(w, "shop", "POST", "/"+name, `{"=HYPERLINK(\"http://x.test\")":1,"@a":2}`)
	rows, err := csv.NewReader(strings.NewReader(exportQuery(w, "csv", name, ""))).ReadAll()
	if err != nil || len(rows) != 2 || rows[1][1][0] != '\'' || rows[0][4] != `'=HYPERLINK("http://x.test"):number` || rows[0][5] != "'@a" {
		t.Errorf("%v %q", err, rows)
	}
}

// TestExportQueryErrors verifies that an invalid export returns an error response rather than a
// truncated file.
func TestExportQueryErrors(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	var names []string
	for i := range rows.MaxColumns + 1 {
		names = append(names, fmt.Sprintf(`"p%d":1`, i))
	}
	envFor(w, "shop", "POST", "/wides", "{"+strings.Join(names, ",")+"}")
	for query, want := range map[string]string{
		"format=csv":                                          "illegal_argument",
		"format=xls&collection=items":                         "illegal_argument",
		"format=csv&collection=wides":                         "illegal_argument",
		"format=json&collection=items&ql=select+name,NAME":    "illegal_argument",
		"format=json&collection=items&ql=select+*+limit+2":    "illegal_argument",
		"format=json&collection=items&ql=price+%3D%3D%3D":     "query_parse",
		"format=json&collection=items&ql=price+%3D+'unclosed": "query_token",
	} {
		if a, err := w.Do("GET", "/acme/shop/export?"+query, w.Admin, ""); err != nil || a.Status != 400 || a.Code() != want {
			t.Errorf("%s: %v %d %s", query, err, a.Status, a.Body)
		}
	}
	job, _ := w.Do("POST", "/management/orgs/acme/apps/shop/exports", w.Admin, `{"collection":"items","format":"csv","ql":"select n order by n desc limit 2"}`)
	wantResponse(t, job, 400, "must not have a limit")
	waittest.Until(t, "the memory is returned", func() bool { return w.Resources.Memory.Used() == 0 })
}
