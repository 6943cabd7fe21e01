package extensions_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/ext/transfer"
	"github.com/trellisdb/trellis/api/internal/resttest"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// fileJob sends a request and returns the job in the response.
func fileJob(w *resttest.TransferEnv, method, path, body string) transfer.JobStatus {
	w.Helper()
	var resp struct{ Entities []transfer.JobStatus }
	if err := json.Unmarshal([]byte(w.Must(method, path, w.Admin, body).Body), &resp); err != nil {
		w.Fatal(err)
	}
	return resp.Entities[0]
}

// startJob starts a job and returns its path.
func startJob(w *resttest.TransferEnv, jobs, body string) string {
	w.Helper()
	return jobs + "/" + fileJob(w, "POST", jobs, body).UUID
}

func waitForJob(w *resttest.TransferEnv, path string) (job transfer.JobStatus) {
	w.Helper()
	waittest.Until(w.T, "the end of the job", func() bool {
		job = fileJob(w, "GET", path, "")
		return job.State == "FINISHED" || job.State == "FAILED"
	})
	return job
}

// uploadImport starts an import, uploads its file in chunks, and returns the path of the import. It
// sends each chunk twice to simulate retries.
func uploadImport(w *resttest.TransferEnv, app, collection, format, text string) string {
	w.Helper()
	const chunk = 600_001
	job := startJob(w, app+"/imports", fmt.Sprintf(`{"collection":%q,"format":%q,"size":%d}`, collection, format, len(text)))
	for at := 0; at < len(text); at += chunk {
		end := min(at+chunk, len(text))
		w.Must("PUT", fmt.Sprint(job, "/data?offset=", at), w.Admin, text[at:end-1])
		w.Must("PUT", fmt.Sprint(job, "/data?offset=", at), w.Admin, text[at:end])
	}
	return job
}

func wantFailure(w *resttest.TransferEnv, status int, wantText, method, path, body string) {
	w.Helper()
	if a, err := w.Do(method, path, w.Admin, body); err != nil || a.Status != status || !strings.Contains(a.Body, wantText) {
		w.Errorf("%s %s %s: %v %d %.300s, want %d and %q", method, path, body, err, a.Status, a.Body, status, wantText)
	}
}

// table returns a CSV file with the given number of rows. No column is a unique property, so
// importing a row twice creates a duplicate that the test can detect.
func table(rows int) string {
	var b strings.Builder
	b.WriteString("\ufeffn;text\r\n")
	for i := range rows {
		fmt.Fprintf(&b, "%d;\"%s\nü\"\r\n", i, strings.Repeat("x", 600))
	}
	return b.String()
}

func TestImportIntoDataCollectionWithBuiltInName(t *testing.T) {
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/events/_settings", w.Admin, `{"builtIn":false}`)
	job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "events", "csv", "name,timestamp\nparty,noon\n"))
	if got := apitest.Names(w.Must("GET", "/acme/shop/events", w.Admin, "")); got != "party" {
		t.Errorf("got %q after %+v, want party", got, job)
	}
}

func TestExportWithSubquery(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const maker = "01a2b3c4-5e11-41e7-8000-0242ac110002"
	w.Must("PUT", "/acme/shop/makers/"+maker, w.Admin, `{"country":"NO"}`)
	w.Must("PUT", "/acme/shop/skis/_settings", w.Admin, `{"references":{"maker":{"collection":"makers"}}}`)
	w.Must("POST", "/acme/shop/skis", w.Admin, `[{"name":"nordic","maker":"`+maker+`"},{"name":"other"}]`)
	for _, text := range []string{"maker.country = 'NO'", "maker in (select uuid from makers where country = 'NO')"} {
		out := startJob(w, resttest.ShopManagement+"/exports", `{"collection":"skis","format":"json","ql":"`+text+`"}`)
		waitForJob(w, out)
		for _, file := range []string{w.Must("GET", out+"/data", w.Admin, "").Body, exportQuery(w, "json", "skis", text)} {
			if strings.Count(file, "\n") != 1 || !strings.Contains(file, "nordic") {
				t.Errorf("%s: got %s", text, file)
			}
		}
	}
}

// TestFileRoundTrip imports a table, exports it in both formats and imports it again, using tasks
// that need several steps.
func TestFileRoundTrip(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const all = 1200
	in := uploadImport(w, resttest.ShopManagement, "items", "csv", table(all)+"1;2;3\n")
	job := waitForJob(w, in)
	if job.State != "FINISHED" || job.File.Imported != all || job.File.Failed != 1 || job.Expires != 0 || job.Stored != 0 {
		t.Fatalf("%+v %+v", job, job.Progress)
	}
	wantFailure(w, 200, fmt.Sprintf(`"line":%d`, 2*all+2), "GET", in+"/files/"+job.File.UUID+"/errors", "")
	w.Must("PUT", in+"/data", w.Admin, "late")

	for _, format := range []string{"csv", "json"} {
		out := startJob(w, resttest.ShopManagement+"/exports", `{"collection":"items","format":"`+format+`","ql":"n >= 100"}`)
		job := waitForJob(w, out)
		file := w.Must("GET", out+"/data", w.Admin, "").Body
		if file != exportQuery(w, format, "items", "n >= 100") || job.Query != "n >= 100" || job.File.Lines != all-100 || job.Stored != uint64(len(file)) {
			t.Fatalf("%+v %+v: %d bytes", job, job.Progress, len(file))
		}
		if hours := (job.Expires - job.Modified + 60_000) / 3600_000; hours != 24 {
			t.Errorf("file expires after %d hours, want 24", hours)
		}
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, w.URL+out+"/data?access_token="+w.Admin, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Header.Set("Range", "bytes=70000-")
		if a, err := w.Send(req); err != nil || a.Status != 206 || a.Body != file[70000:] {
			t.Errorf("resumed download: error %v, status %d", err, a.Status)
		}
		if job := waitForJob(w, uploadImport(w, resttest.ShopManagement, format+"s", format, file)); job.File.Imported != all-100 {
			t.Errorf("%+v %+v", job, job.Progress)
		}
		if last := exportQuery(w, "json", format+"s", "n = 1199"); strings.Count(last, `x\nü"}`) != 1 {
			t.Errorf("after %s: %s", format, last)
		}
		w.Must("DELETE", out, w.Admin, "")
		wantFailure(w, 404, "job not found", "GET", out+"/data", "")
	}
	wantFailure(w, 200, `"count":0`, "GET", resttest.ShopManagement+"/tasks", "")
}

func TestImportFindsWrappedRecords(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const (
		imports = resttest.ShopManagement + "/imports"
		feature = `{"type":"Feature","geometry":{"type":"Point","coordinates":[5.32,60.39]},"properties":{"name":"harbor"}}`
		order   = `{"name":"x","lines":[{"n":1},{"n":1}],"tax":{"rates":[{"n":2}]}}`
	)
	// This file is larger than a row may be, and each pass needs several steps.
	large := `{"results":[` + strings.Repeat(`{"n":1},`+strings.Repeat(" ", 1<<20), 11) + `{"n":1}],"next":null}`
	for i, tc := range []struct {
		options, file, query string
		matches              int
		status               string
	}{
		{"", "{\n\"type\": \"FeatureCollection\",\n\"bbox\": [5,60,6,61],\n\"features\": [\n" + feature + ",\n" + feature + "\n]\n}", "properties.name = 'harbor'", 2, "FINISHED"},
		{"", large, "n = 1", 12, "only the elements"},
		{"", order, "", 0, `\"lines\", \"tax.rates\"`},
		{`,"records":"rates"`, order, "", 0, `\"lines\", \"tax.rates\"`},
		{`,"records":"lines"`, order + "\n" + order, "", 0, "one complete JSON object"},
		{`,"records":"tax.rates"`, order, "n = 2", 1, "FINISHED"},
		{`,"records":"."`, order, "lines.n = 1", 1, "FINISHED"},
		{`,"fileName":"orders.jsonl"`, order, "lines.n = 1", 1, "FINISHED"},
	} {
		collection := fmt.Sprintf("case%ditems", i)
		path := startJob(w, imports, fmt.Sprintf(`{"collection":%q,"format":"json","size":%d%s}`, collection, len(tc.file), tc.options))
		w.Must("PUT", path+"/data", w.Admin, tc.file)
		job := waitForJob(w, path)
		wantFailure(w, 200, tc.status, "GET", path, "")
		if int(job.File.Imported) != tc.matches || tc.matches > 0 && strings.Count(exportQuery(w, "json", collection, tc.query), "\n") != tc.matches {
			t.Errorf("case %d: got %+v, want %d entities with %s", i, job.File, tc.matches, tc.query)
		}
	}
	wantFailure(w, 400, "only to the format json", "POST", imports, `{"collection":"items","format":"csv","size":1,"records":"a"}`)
	wantFailure(w, 400, "or a path", "POST", imports, `{"collection":"items","format":"json","size":1,"records":1}`)
}

// TestReservedColumnsAreRenamed verifies that columns named after server-managed properties are
// imported under another name, unless the file was exported by a server.
func TestReservedColumnsAreRenamed(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const id = "01a2ae96-3987-7075-90ec-e3f11a51e148"
	job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "items", "csv", "name,uuid,Type,created:string,modified,original_type\n"+
		"shoe,"+id+",boot,2020-01-01\n"+
		"exported,"+id+",item,1.79823E+12,1798230000000\n"+
		"dated,"+id+",invoice,20240105,20240106\n"+
		"unmodified,"+id+",invoice,1798230000000\n"+
		"both,,boot,,,sandal\n"))
	if job.File.Imported != 5 || job.File.Failed != 0 {
		t.Errorf("%+v", job.File)
	}
	for name, want := range map[string]string{
		"both":       `"original_Type_2":"boot","original_type":"sandal"`,
		"dated":      `"original_Type":"invoice"`,
		"unmodified": `"original_Type":"invoice"`,
		"shoe":       `"name":"shoe","original_uuid":"` + id + `","original_Type":"boot","original_created":"2020-01-01"}`,
		"exported":   `"name":"exported"}`,
	} {
		if got := exportQuery(w, "json", "items", "name = '"+name+"'"); !strings.Contains(got, want) {
			t.Errorf("%s is %s", name, got)
		}
	}
}

// TestSpellingsShareAColumn verifies that property names that differ only in case are exported to
// one column, so that the table can be imported again.
func TestSpellingsShareAColumn(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/items", `[{"Price":1},{"price":2},{"\u0070rice":3}]`)
	out := startJob(w, resttest.ShopManagement+"/exports", `{"collection":"items","format":"csv"}`)
	waitForJob(w, out)
	job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "copies", "csv", w.Must("GET", out+"/data", w.Admin, "").Body))
	if found := exportQuery(w, "json", "copies", "price > 0"); strings.Count(found, "\n") != 3 {
		t.Errorf("%+v: %s", job, found)
	}
}

// TestColumnsHaveOneType verifies that a cell at the end of a file determines the type of the cells
// that earlier steps import, and that the schema overrides the inferred types.
func TestColumnsHaveOneType(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/items/_settings", `{"schema":{"$defs":{"code":{"type":["string","null"]}},"allOf":[{"properties":{
		"area":{"$ref":"#/$defs/code"},"count":{"anyOf":[{"type":"integer"},{"type":"null"}]},"sold":{"type":"boolean"},"size":{"enum":["1","2"]}}}]}}`)
	job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "items", "csv", "name;zip;price;AREA;count;sold;size;\n1,5;80331;1.234;89;007;1;2;Grüße\n"+
		strings.Repeat(strings.Repeat(";", 1023)+"\n", 4200)+"b;01067;0,5\nc;;;;many\n"))
	if job.File.Imported != 2 || job.File.Failed != 1 || len(job.File.Warnings) != 2 || job.File.Message != "" {
		t.Errorf("%+v %+v", job, job.Progress)
	}
	const want = `"name":"1,5","zip":"80331","price":1234,"area":"89","count":7,"sold":true,"size":"2","column_8":"Grüße"}`
	if got := exportQuery(w, "json", "items", "zip = '80331'"); !strings.Contains(got, want) {
		t.Errorf("got %s, want %s", got, want)
	}
}

// TestExportWithDecimalCommas verifies the CSV options of export and import jobs.
func TestExportWithDecimalCommas(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/items", `[{"zip":"80331","price":1.234,"any":1},{"zip":"ü","any":"1"}]`)
	out := startJob(w, resttest.ShopManagement+"/exports", `{"collection":"items","format":"csv","decimal":","}`)
	waitForJob(w, out)
	file := w.Must("GET", out+"/data", w.Admin, "").Body
	streamed := w.Must("GET", "/acme/shop/export?collection=items&format=csv&decimal=,", w.Admin, "").Body
	if file != streamed || !strings.HasPrefix(file, "\ufeffuuid;type;created;modified;zip;price;any:mixed\n") || !strings.Contains(file, ";80331;1,234;1\n") {
		t.Errorf("exported %q, streamed %q", file, streamed)
	}
	in := startJob(w, resttest.ShopManagement+"/imports", fmt.Sprintf(`{"collection":"copies","format":"csv","size":%d,"decimal":",","separator":";","encoding":"utf-8"}`, len(file)))
	putBytes(w, in+"/data", strings.NewReader(file))
	job, got := waitForJob(w, in), exportQuery(w, "json", "copies", "")
	if len(job.File.Warnings) != 2 || !strings.Contains(got, `"zip":"80331","price":1.234,"any":1}`) || !strings.Contains(got, `"zip":"ü","any":"1"}`) {
		t.Errorf("%+v: %s", job.File, got)
	}
	for _, option := range []string{`"encoding":"x"`, `"separator":",;"`, `"decimal":1`, `"decimal":";"`} {
		wantFailure(w, 400, "illegal_argument", "POST", resttest.ShopManagement+"/imports", `{"collection":"items","format":"csv","size":1,`+option+`}`)
	}
	wantFailure(w, 400, "does not apply to the format json", "POST", resttest.ShopManagement+"/exports", `{"collection":"items","format":"json","decimal":","}`)
}

// TestLossyRowsAreReported verifies that a row is skipped if the server would change its data.
func TestLossyRowsAreReported(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "devices", "json", `[{"a":1,"A":2},{"timestamp":0},{"badge":1.5},{"badge":"1.5"},{"badge":2,"timestamp":"0"}]`))
	if job.File.Imported != 3 || job.File.Failed != 2 {
		t.Errorf("%+v %+v", job, job.Progress)
	}
}

// TestEmptyLinesAreSkipped verifies that an import skips empty lines, even the long runs of them
// that a spreadsheet can produce.
func TestEmptyLinesAreSkipped(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "items", "csv", "n\r\n1\r\n"+strings.Repeat(",,,,,,,,,\r\n", testscale.Pick(20_000, 1<<20))+"2\r\n"))
	if job.State != "FINISHED" || job.File.Imported != 2 || job.File.Failed != 0 {
		t.Errorf("%+v %+v", job, job.Progress)
	}
}

// TestRowsAreValidated verifies that rows are validated like POST requests, and that nothing
// is imported from an incomplete JSON array.
func TestRowsAreValidated(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/items/_settings", `{"schema":{"properties":{"price":{"type":"number"}}}}`)
	job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "items", "json", `[{"name":"a"}, {"name":"A"}, {"price":"x"}, 7, {x}, {"price":1}]`))
	if job.File.Imported != 2 || job.File.Failed != 4 || job.Stored != 0 {
		t.Errorf("%+v %+v", job, job.Progress)
	}
	job = waitForJob(w, uploadImport(w, resttest.ShopManagement, "items", "json", `[{"name":"b"}, {"name":`))
	if job.State != "FAILED" || !strings.Contains(job.Message, "element 2") || job.File.Imported != 0 {
		t.Errorf("%+v %+v", job, job.Progress)
	}
	if job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "roles", "csv", "name\nguest\nnew")); job.File.Imported != 1 || job.File.Failed != 1 {
		t.Errorf("%+v %+v", job, job.Progress)
	}
	if body := w.Must("GET", "/acme/shop/roles/new", w.Admin, "").Body; !strings.Contains(body, `"roleName":"new","title":"new","inactivity":0`) {
		t.Errorf("the imported role lacks its default properties: %s", body)
	}
	if job := waitForJob(w, uploadImport(w, resttest.ShopManagement, "users", "csv", "username,password\nlee,\nkim,kims-secret")); job.File.Imported != 1 || job.File.Failed != 1 {
		t.Errorf("%+v %+v", job, job.Progress)
	}
	envFor(w, "shop", "PUT", "/users/lee/password", `{"newpassword":"lees-secret"}`)
	w.Must("POST", "/acme/shop/token", "", `{"grant_type":"password","username":"lee","password":"lees-secret"}`)
}

// TestTokensInAFileAreData verifies that access tokens in an uploaded file are never used to
// authenticate the request, regardless of the content type.
func TestTokensInAFileAreData(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for format, text := range map[string]string{"json": `{"access_token":"x"}`, "csv": "link\nhttps://x.test/?a=1&access_token=x"} {
		job := startJob(w, resttest.ShopManagement+"/imports", fmt.Sprintf(`{"collection":"items","format":%q,"size":%d}`, format, len(text)))
		putBytes(w, job+"/data", strings.NewReader(text))
		if job := waitForJob(w, job); job.File.Imported != 1 {
			t.Errorf("%+v %+v", job, job.Progress)
		}
	}
}

// putBytes sends a body with the content type that curl --data-binary uses.
func putBytes(w *resttest.TransferEnv, path string, body io.Reader) {
	w.Helper()
	req, err := http.NewRequestWithContext(w.Context(), http.MethodPut, w.URL+path, body)
	if err != nil {
		w.Fatal(err)
	}
	req.Header.Set("Authorization", "Bearer "+w.Admin)
	req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	if a, err := w.Send(req); err != nil || a.Status != 200 {
		w.Fatalf("PUT %s: %v %d %.300s", path, err, a.Status, a.Body)
	}
}

func TestFileJobErrors(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const announced = `{"collection":"items","format":"csv","size":10}`
	wantFailure(w, 400, "size", "POST", resttest.ShopManagement+"/imports", `{"collection":"items","format":"csv","size":-1}`)
	wantFailure(w, 400, "format", "POST", resttest.ShopManagement+"/imports", `{"collection":"items","size":1}`)
	wantFailure(w, 400, "NUL", "POST", resttest.ShopManagement+"/imports", `{"collection":"a\u0000","format":"csv","size":1}`)
	wantFailure(w, 400, "post them", "POST", resttest.ShopManagement+"/imports", `{"collection":"events","format":"csv","size":1}`)
	wantFailure(w, 400, "collection", "POST", resttest.ShopManagement+"/exports", `{"format":"csv"}`)
	wantFailure(w, 400, "query_parse", "POST", resttest.ShopManagement+"/exports", `{"collection":"items","format":"csv","ql":"a = = 1"}`)

	job := startJob(w, resttest.ShopManagement+"/imports", announced)
	w.Must("PUT", job+"/data", w.Admin, "n\n1\n")
	wantFailure(w, 409, "resume the upload at offset 4", "PUT", job+"/data?offset=5", "x")
	wantFailure(w, 400, "ends at offset 11", "PUT", job+"/data?offset=4", "1234567")
	wantFailure(w, 404, "job not found", "PUT", strings.Replace(job, "shop", "sandbox", 1)+"/data", "x")
	wantFailure(w, 404, "job not found", "GET", strings.Replace(job, "imports", "exports", 1)+"/data", "")
	var last string
	for range 7 {
		last = fileJob(w, "POST", resttest.ShopManagement+"/imports", announced).UUID
	}
	wantFailure(w, 400, "maximum 8", "POST", resttest.ShopManagement+"/exports", `{"collection":"items","format":"csv"}`)
	w.Must("DELETE", strings.Replace(job, "imports", "tasks", 1), w.Admin, "")
	wantFailure(w, 409, "cancelled", "PUT", job+"/data?offset=4", "x")
	if job := waitForJob(w, startJob(w, resttest.ShopManagement+"/exports", `{"collection":"items","format":"json"}`)); job.State != "FINISHED" || job.Stored != 0 {
		t.Errorf("%+v %+v", job, job.Progress)
	}

	// Simulate an hour passing without a new chunk.
	app, err := w.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	id, _ := entity.ParseID(last)
	if _, err := w.Node.Propose(t.Context(), app.Number, command.Command{Op: command.ScheduleTask{ID: id}}); err != nil {
		t.Fatal(err)
	}
	if job := waitForJob(w, resttest.ShopManagement+"/imports/"+last); !strings.Contains(job.Message, "stopped after 0 of 10 bytes") || job.Expires != 0 {
		t.Errorf("%+v %+v", job, job.Progress)
	}
}

// TestCancelAfterCompletion verifies that canceling a task that has already completed does not mark
// its job as failed.
func TestCancelAfterCompletion(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("POST", "/acme/shop/items", w.Admin, `{"n":1}`)
	path := startJob(w, resttest.ShopManagement+"/exports", `{"collection":"items","format":"csv"}`)
	id, _ := entity.ParseID(waitForJob(w, path).UUID)
	app, err := w.Directory.Application(t.Context(), "acme", "shop")
	if err != nil {
		t.Fatal(err)
	}
	h := transfer.New(transfer.DefaultConfig(), w.Node, w.Directory, w.Assets, nil, nil, nil)
	if err := h.Cancel(t.Context(), &entity.Task{ID: id, App: app.Number, Kind: entity.TaskExportFile}); !fault.Is(err, fault.EntityNotFound) {
		t.Errorf("cancel: %v", err)
	}
	if job := waitForJob(w, path); job.State != "FINISHED" {
		t.Errorf("%+v", job)
	}
	w.Must("GET", path+"/data", w.Admin, "")
}

// TestNewPropertiesGetColumns verifies that an export includes all properties of entities that are
// created while it runs.
func TestNewPropertiesGetColumns(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	waitForJob(w, uploadImport(w, resttest.ShopManagement, "items", "csv", table(2000)))
	out := startJob(w, resttest.ShopManagement+"/exports", `{"collection":"items","format":"csv"}`)
	for i := range 30 {
		envFor(w, "shop", "POST", "/items", fmt.Sprintf(`{"n":%d,"new%d":"late"}`, 2000+i, i))
	}
	job := waitForJob(w, out)
	if file := w.Must("GET", out+"/data", w.Admin, "").Body; file != exportQuery(w, "csv", "items", fmt.Sprint("n < ", job.File.Lines)) {
		t.Errorf("%+v %+v: %.300s", job, job.Progress, file)
	}
}
