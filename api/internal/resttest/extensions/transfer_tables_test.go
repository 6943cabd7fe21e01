package extensions_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	"github.com/trellisdb/trellis/api/internal/ext/transfer"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

const noOptions = `"typed":true`

// storedRows returns the entities of a collection without the properties that the server adds.
func storedRows(w *resttest.TransferEnv, collection string) (list []map[string]any) {
	w.Helper()
	for line := range strings.Lines(exportQuery(w, "json", collection, "")) {
		var row map[string]any
		if err := json.Unmarshal([]byte(line), &row); err != nil {
			w.Fatal(err)
		}
		for _, name := range []string{"uuid", "type", "created", "modified"} {
			delete(row, name)
		}
		list = append(list, row)
	}
	return list
}

func wantRows(w *resttest.TransferEnv, collection, want string) {
	w.Helper()
	var list []map[string]any
	if err := json.Unmarshal([]byte(want), &list); err != nil {
		w.Fatal(err)
	}
	if d := cmp.Diff(list, storedRows(w, collection)); d != "" {
		w.Errorf("%s (-want +got):\n%s", collection, d)
	}
}

// The files were saved by LibreOffice; see save.sh.
func TestSpreadsheetsOfEveryLocaleGiveTheSameEntities(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const want = `[
		{"sku":"000393","title":"Table; \"oak\"","released":"2026-01-15","updated":"2026-01-15T09:30:00",
			"price":1235,"weight":1234.5,"vat":0.19,"sold":true,"origin":{"city":"Bergen"}},
		{"sku":"000394","title":"Lamp, 2 bulbs\nwhite","released":"1999-12-01","updated":"2026-02-01T14:00:00",
			"price":-5,"weight":0.25,"vat":0.075,"sold":false},
		{"sku":"104000","title":"=1+1","released":"2026-03-02","updated":"2026-12-31T23:59:00",
			"weight":12,"vat":0,"sold":true,"origin":{"city":"Oslo"}}]`
	for name, options := range map[string]string{
		"en-US.xlsx": noOptions, "de-DE.xlsx": noOptions, "ja-JP.xlsx": `"sheet":"goods"`,
		"en-US.csv": noOptions, "de-DE.csv": `"encoding":"windows-1252"`, "ja-JP.csv": `"encoding":"shift_jis","dateOrder":"ymd"`,
	} {
		file, err := os.ReadFile(filepath.Join("testdata", "spreadsheets", name))
		if err != nil {
			t.Fatal(err)
		}
		format := filepath.Ext(name)[1:]
		collection := name[:2] + format + "goods"
		wantParts(t, importWith(w, collection, format, options, string(file)), "3 created, 0 updated, 0 failed", "header in line 3")
		wantRows(w, collection, want)
	}
	for _, format := range []string{"csv", "xlsx"} {
		job := startJob(w, resttest.ShopManagement+"/exports", `{"collection":"encsvgoods","format":"`+format+`"}`)
		waitForJob(w, job)
		for i, file := range []string{exportQuery(w, format, "encsvgoods", ""), w.Must("GET", job+"/data", w.Admin, "").Body} {
			collection := fmt.Sprint(format, i, "copies")
			wantParts(t, importWith(w, collection, format, noOptions, file), "3 created")
			wantRows(w, collection, want)
		}
	}
}

func inUTF16(text string) string {
	var file []byte
	for _, unit := range utf16.Encode([]rune(text)) {
		file = append(file, byte(unit), byte(unit>>8))
	}
	return string(file)
}

func TestEncodingIsNamedOrUnicode(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for i, tc := range []struct{ format, options, file, want string }{
		{"csv", `"encoding":"windows-1250"`, "a\nD\xec\xe8\xedn", `[{"a":"Děčín"}]`},
		{"csv", `"encoding":"shift_jis"`, "a|b\n\x83\x7c|1", `[{"a":"ポ","b":1}]`},
		{"csv", `"encoding":"cp850"`, "a\nK\x84se", `[{"a":"Käse"}]`},
		{"csv", `"encoding":"latin1"`, "\ufeffa\nü", `[{"a":"ü"}]`},
		{"csv", `"encoding":"utf-16le"`, inUTF16("a\n😀"), `[{"a":"😀"}]`},
		{"json", noOptions, inUTF16("\ufeff" + `{"list":[{"a":"ä"}]}`), `[{"a":"ä"}]`},
		{"json", `"encoding":"windows-1252"`, "{\"a\":\"\xe4\"}", `[{"a":"ä"}]`},
	} {
		collection := fmt.Sprint("c", i, "texts")
		wantParts(t, importWith(w, collection, tc.format, tc.options, tc.file), "1 created")
		wantRows(w, collection, tc.want)
	}
	// This file needs several steps, some of which end within a character.
	long := strings.Repeat("😀x", 50_000)
	wantParts(t, importWith(w, "longs", "csv", noOptions, inUTF16("\ufeffa\n"+long+"\n"+long)), "2 created")
	wantRows(w, "longs", fmt.Sprintf(`[{"a":"%s"},{"a":"%[1]s"}]`, long))
}

func TestAmbiguousFileStoresNothing(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("POST", "/acme/shop/offers", w.Admin, `{"sku":"z","Price":1}`)
	for _, tc := range []struct{ format, file, want string }{
		{"csv", "sku\nok\nD\xec\xe8\xedn", `line 3 is not valid UTF-8; save the file as UTF-8, or set "encoding" (--encoding)`},
		{"json", "{}\n{\"a\":\"\xe4\"}", "line 2 is not valid UTF-8"},
		{"csv", inUTF16("a,b\n1,2"), "line 1 is not valid UTF-8"},
		{"csv", "PK\x03\x04\x14\x00", "set the format to xlsx"},
		{"xlsx", "sku,price\n", "not a valid .xlsx workbook"},
		{"csv", "sku,price\na,call\nb,ask", `the stored values are of the type number, but line 2 has "call"`},
		{"csv", "sku,title\np1,\"Shelf\np2,Item\np3,27\"\np4,Rug", "lines 2 to 4 are one quoted cell"},
	} {
		wantParts(t, importWith(w, "offers", tc.format, noOptions, tc.file), "0 created, 0 updated, 0 failed", tc.want)
	}
	wantParts(t, importWith(w, "offers", "csv", `"columns":{"price":":number"}`, "SKU,price\na,9\nb,call\nc,n/a"), "2 created, 0 updated, 1 failed")
	wantRows(w, "offers", `[{"sku":"z","Price":1},{"sku":"a","Price":9},{"sku":"c"}]`)
}

func TestImportFindsReferencesAndConvertsTimes(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/suppliers/_settings", w.Admin, `{"unique":[["code"]]}`)
	w.Must("POST", "/acme/shop/suppliers", w.Admin, `[{"name":"Acme Ltd","code":7,"land":"NO"},{"name":"O'Neil*","code":"x1","land":"NO"}]`)
	w.Must("PUT", "/acme/shop/goods/_settings", w.Admin, `{"unique":[["sku"]],
		"references":{"supplier":{"collection":"suppliers"},"parent":{"collection":"goods"}},
		"schema":{"properties":{"released":{"type":"string","format":"date-time"},"price":{"type":"number"},
			"box":{"type":"object","properties":{"Zip":{"type":"string"},"due":{"type":"string","format":"date"}}}}}}`)
	const file = "sku,released,price,supplier,parent,BOX.zip,box.due\n" +
		"000393,1/15/2026 9:30,\"$1,234.50\",acme ltd,,12,15.1.2026\n000394,2/1/2026 14:00,(5.00),O'Neil*,000393,,\n000395,,,O*,,,\n"
	wantParts(t, importWith(w, "goods", "csv", noOptions, file), "0 created", `"timeZone" (--time-zone)`)
	wantParts(t, importWith(w, "goods", "csv", `"timeZone":"America/New_York"`, file), "2 created, 0 updated, 1 failed", "no entity of suppliers matches")
	const query = "select sku, released, price, supplier.name, parent.sku, box"
	wantExport(w, "csv", "goods", query, "sku,released,price,supplier.name,parent.sku,box\n"+
		`000393,2026-01-15T14:30:00.000Z,1234.50,Acme Ltd,,"{""Zip"":""12"",""due"":""2026-01-15""}"`+"\n000394,2026-02-01T19:00:00.000Z,-5.00,O'Neil*,000393,\n")

	wantParts(t, importWith(w, "goods", "csv", `"key":"sku"`, "sku,supplier.code\n000393,x1\n000394,7\n"), "0 created, 2 updated")
	wantParts(t, importWith(w, "goods", "json", noOptions, `[{"sku":"a","supplier":7},{"sku":"b","supplier":{"land":"NO"}}]`), "1 created", "several entities")
	wantExport(w, "csv", "goods", "select supplier.name", "supplier.name\nO'Neil*\nAcme Ltd\nAcme Ltd\n")
}

func TestExportChangesOnlyFormulas(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const stored = `[{"v":"000393"},{"v":"5%"},{"v":"-5"},{"v":"a, -b"},{"v":"=1+1"},{"v":"a;=1+1;"},{"v":"x\n@SUM(1)"},{"w":["a;=1"]}]`
	w.Must("POST", "/acme/shop/cells", w.Admin, stored)
	const want = "v,w\n000393,\n5%,\n-5,\n\"a, -b\",\n'=1+1,\n\"a;'=1+1;\",\n\"x\n'@SUM(1)\",\n,\"[\"\"a;\\u003d1\"\"]\"\n"
	wantExport(w, "csv", "cells", "select v, w", want)
	importWith(w, "copies", "csv", noOptions, want)
	wantRows(w, "copies", stored)
}

func TestDryRunShowsWhatWouldBeStored(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	dryRun := func(format, options, file string) (transfer.JobStatus, string) {
		t.Helper()
		path := startJob(w, resttest.ShopManagement+"/imports", fmt.Sprintf(`{"collection":"wares","format":%q,"size":%d,"dryRun":true,%s}`, format, len(file), options))
		w.Must("PUT", path+"/data", w.Admin, file)
		job := waitForJob(w, path)
		preview, _ := json.Marshal(job.Preview)
		return job, string(preview) + job.Message
	}
	const file = "Preis,Notiz,Tag,type\n1,x,1/2/2026,a\n2,y,2/2/2026,b\nfrei,z,3/2/2026,c\n"
	for range 10 { // Previews do not count toward the limit on files.
		_, got := dryRun("csv", noOptions, file)
		wantParts(t, got, `"option":"columns","column":"Preis","choices":["Preis:number","Preis:string"]`, `"option":"dateOrder","choices":["dmy","mdy"]`)
	}
	const options = `"dateOrder":"dmy","columns":{"preis":"price.net:number","Notiz":null},"constants":{"shop":7}`
	job, got := dryRun("csv", options, file)
	const first = `{"price":{"net":1},"Tag":"2026-02-01","original_type":"a","shop":7}`
	wantParts(t, got, `"questions":[]`, `{"header":"Preis","name":"price.net","type":"number"}`, `"skipped":true`, `"type":"date"`,
		`{"line":2,"entity":`+first, `"validRowCount":2`)
	if job.File.Failed != 1 || job.File.Imported != 0 || !job.DryRun {
		t.Errorf("got %+v, want a dry run with one failed row", job.File)
	}
	_, got = dryRun("csv", noOptions, "a\n\xe4")
	wantParts(t, got, `"option":"encoding"`)
	_, got = dryRun("csv", `"columns":{"prize":"price"}`, file)
	wantParts(t, got, `file has no column "prize"`)
	_, got = dryRun("json", `"columns":{"a":"b","c":null},"constants":{"d":1}`, `[{"a":1,"c":2,"d":3}]`)
	wantParts(t, got, `"entity":{"b":1,"d":1}`, `{"header":"a","name":"b","type":"number"}`)
	wantRows(w, "wares", "null")

	importWith(w, "wares", "csv", options, file)
	wantRows(w, "wares", `[`+first+`,{"price":{"net":2},"Tag":"2026-02-02","original_type":"b","shop":7}]`)
}

func TestUpdateKeepsTheStoredTypes(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("POST", "/acme/shop/edits", w.Admin, `[{"name":"a","price":"n/a"},{"name":"b","price":"2,60"}]`)
	const stored = `[{"name":"a","price":1,"at":"2026-01-15T08:00:00.000Z"},{"name":"b","price":2,"at":"2026-01-16T08:00:00.000Z"}]`
	w.Must("POST", "/acme/shop/parts", w.Admin, stored)
	wantParts(t, importWith(w, "parts", "xlsx", `"key":"name"`, exportQuery(w, "xlsx", "edits", "select name, price")), "0 updated, 2 failed")
	wantParts(t, importWith(w, "parts", "csv", `"key":"name","dryRun":true`, "name,price\na,n/a\nb,01067\n"), "2 failed")
	wantParts(t, importWith(w, "parts", "csv", `"key":"name"`, "name,at\na,15.8.2026 10:00\n"), "0 updated", "timeZone")
	wantParts(t, importWith(w, "parts", "json", `"columns":{"secrett":null}`, `[{"secret":1}]`), "0 created", "no record has")
	wantParts(t, importWith(w, "parts", "csv", `"key":"name"`, exportQuery(w, "csv", "parts", "")), "2 updated")
	wantRows(w, "parts", stored)
}
