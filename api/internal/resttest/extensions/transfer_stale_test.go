package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

func TestImportRestoresDeletedEntityOnlyIfAllowed(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for _, format := range []string{"csv", "json"} {
		for _, key := range []string{"uuid", "username", "email"} {
			envFor(w, "shop", "POST", "/users", `{"username":"ana","email":"ana@example.com"}`)
			file := exportQuery(w, format, "users", "")
			envFor(w, "shop", "DELETE", "/users/ana", "")
			fields := fmt.Sprintf(`"key":%q`, key)
			wantParts(t, importWith(w, "users", format, fields, file), "0 created, 0 updated, 1 failed", "allowRecreate")
			wantParts(t, importWith(w, "users", format, fields+`,"allowStale":true`, file), "0 created, 0 updated, 1 failed")
			wantFailure(w, 404, "", "GET", "/acme/shop/users/ana", "")
			wantParts(t, importWith(w, "users", format, fields+`,"allowRecreate":true`, file), "1 created, 0 updated, 0 failed")
			envFor(w, "shop", "DELETE", "/users/ana", "")
		}
	}
	const imports = resttest.ShopManagement + "/imports"
	wantFailure(w, 400, "true or false", "POST", imports, `{"collection":"items","format":"csv","size":1,"key":"uuid","allowStale":"yes"}`)
	wantFailure(w, 400, "requires the field", "POST", imports, `{"collection":"items","format":"csv","size":1,"allowRecreate":true}`)
}

func TestImportDoesNotDuplicateRenamedEntity(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/items/_settings", w.Admin, `{"unique":[["sku"]]}`)
	envFor(w, "shop", "POST", "/items", `{"name":"tea","sku":"a"}`)
	file := exportQuery(w, "csv", "items", "select uuid, sku")
	envFor(w, "shop", "PUT", "/items/tea", `{"sku":"b"}`)
	wantParts(t, importWith(w, "items", "csv", `"key":"sku"`, file+",c\n"), "1 created, 0 updated, 1 failed", `"line":2`)
}

func TestImportOverwritesLaterChangeOnlyIfAllowed(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	for _, format := range []string{"csv", "json"} {
		for _, key := range []string{"uuid", "name"} {
			collection := format + key + "s"
			fields := fmt.Sprintf(`"key":%q`, key)
			envFor(w, "shop", "POST", "/"+collection, `[{"name":"a","v":"old-a"},{"name":"b","v":"old-b"},{"name":"c","v":"old-c","o":{"p":[1]}}]`)
			file := strings.Replace(exportQuery(w, format, collection, ""), "old-b", "edited", 1)
			envFor(w, "shop", "PUT", "/"+collection+"/a", `{"v":"later"}`)
			// The first import does not make the rows of the same file stale.
			for range 2 {
				wantParts(t, importWith(w, collection, format, fields+`,"allowRecreate":true`, file), "0 created, 2 updated, 1 failed", "allowStale")
			}
			file = strings.Replace(file, "old-c", "second", 1)
			wantParts(t, importWith(w, collection, format, fields, file), "0 created, 2 updated, 1 failed")
			wantExport(w, "csv", collection, "select v", "v\nlater\nedited\nsecond\n")
			wantParts(t, importWith(w, collection, format, fields+`,"allowStale":true`, file), "0 created, 3 updated, 0 failed")
			wantExport(w, "csv", collection, "select v", "v\nold-a\nedited\nsecond\n")
		}
	}
}

func TestImportDoesNotTrustRoundedModificationTime(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/items", `[{"name":"a","n":1},{"name":"b","n":1},{"name":"c","n":1}]`)
	envFor(w, "shop", "PUT", "/items/a", `{"n":2}`)
	envFor(w, "shop", "PUT", "/items/b", `{"n":2}`)
	const file = "name,modified,n\na,9.79763E+12,3\nb,9.79763E+12,2\nc,9.79763E+12,3\n"
	wantParts(t, importWith(w, "items", "csv", `"key":"name"`, file), "2 updated, 1 failed", `"line":2`, "is rounded")
	wantExport(w, "csv", "items", "select n", "n\n2\n2\n3\n")
}
