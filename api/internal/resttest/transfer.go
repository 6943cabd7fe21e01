package resttest

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/transfer"
)

// TransferEnv is a test server with the organization "acme" and the application "shop".
type TransferEnv struct {
	*apitest.Server
	*testing.T
	SuperToken string
}

// NewTransferEnv starts a server, signs in as the superuser and creates the application "shop".
func NewTransferEnv(t *testing.T) *TransferEnv {
	w := &TransferEnv{Server: apitest.Start(t), T: t}
	a := w.Must("POST", "/management/token", "", `{"grant_type":"password","username":"`+apitest.SuperuserName+`","password":"`+apitest.SuperuserPassword+`"}`)
	w.SuperToken, _ = a.Fields["access_token"].(string)
	w.NewApp("shop")
	return w
}

// NewApp creates an application in the organization "acme".
func (w *TransferEnv) NewApp(name string) {
	w.Helper()
	w.Must("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"`+name+`"}`)
}

// Must sends a request and fails the test unless it succeeds.
func (w *TransferEnv) Must(method, path, token, body string) apitest.Response {
	w.Helper()
	a, err := w.Do(method, path, token, body)
	if err != nil || a.Status != 200 {
		w.Fatalf("%s %s: %v %d %.500s", method, path, err, a.Status, a.Body)
	}
	return a
}

// Export returns the lines of an export and checks that the export is complete.
func (w *TransferEnv) Export(app, token, query string) string {
	w.Helper()
	a := w.Must("GET", "/acme/"+app+"/export?format=ndjson"+query, token, "")
	if _, _, err := transfer.Verify(strings.NewReader(a.Body)); err != nil {
		w.Fatalf("export of %s: %v\n%.2000s", app, err, a.Body)
	}
	return a.Body
}

// WithoutHeaderAndTrailer returns an export without its first and last lines.
func WithoutHeaderAndTrailer(text string) string {
	_, rest, _ := strings.Cut(text, "\n")
	return rest[:strings.LastIndexByte(strings.TrimSuffix(rest, "\n"), '\n')+1]
}

// ImportTotals holds the counts and errors that an import reports.
type ImportTotals struct {
	Imported, Existing, Linked, Attached, Had, Listed, Counted, Failed int
	Errors                                                             []struct {
		Line  int
		Error string
	}
}

// String implements [fmt.Stringer].
func (c ImportTotals) String() string {
	return fmt.Sprintf("imported %d existing %d linked %d attached %d had %d listed %d counted %d failed %d %v",
		c.Imported, c.Existing, c.Linked, c.Attached, c.Had, c.Listed, c.Counted, c.Failed, c.Errors)
}

// Load imports lines in two passes: entities, then edges.
func (w *TransferEnv) Load(app, token, lines, query string) (sum ImportTotals) {
	w.Helper()
	for _, part := range []string{"entities", "edges"} {
		a := w.Must("POST", "/management/orgs/acme/apps/"+app+"/import?part="+part+query, token, lines)
		var response struct{ Data ImportTotals }
		if err := json.Unmarshal([]byte(a.Body), &response); err != nil {
			w.Fatal(err)
		}
		sum.Imported += response.Data.Imported
		sum.Existing += response.Data.Existing
		sum.Linked += response.Data.Linked
		sum.Attached += response.Data.Attached
		sum.Had += response.Data.Had
		sum.Listed += response.Data.Listed
		sum.Counted += response.Data.Counted
		sum.Failed += response.Data.Failed
		sum.Errors = append(sum.Errors, response.Data.Errors...)
	}
	return sum
}
