package extensions_test

import (
	"fmt"
	"strings"
	"testing"
)

// TestNewCollectionKeepsEveryRow imports tables whose columns collide with the server's
// conventions.
func TestNewCollectionKeepsEveryRow(t *testing.T) {
	w := newRestoreEnv(t)
	w.Must("POST", "/management/orgs/acme/apps", w.Admin, `{"name":"owned","access":"owner"}`)
	var late strings.Builder // The duplicate is not in the first batch.
	for i := range 400 {
		fmt.Fprintf(&late, "n%d\n", i)
	}
	long := strings.Repeat("x", 70_000)
	for _, app := range []string{"shop", "owned"} {
		for i, tc := range []struct {
			format, text string
			rows         int
			repeats      bool
			want         string
		}{
			{"csv", "name,n\nKim,1\nkim ,2\n,3\n", 3, true, `"name":"kim"`},
			{"csv", "name\n" + late.String() + "N0\n", 401, true, `"name":"N0"`},
			{"csv", "name\n" + long + "\n" + long + "\n", 2, true, long},
			{"json", `[{"name":1},{"name":"1"},{"name":["a"]},{"name":{"a":1}}]`, 4, true, `"name":["a"]`},
			{"csv", "name,id\n007,1\nall,1\n10000000-0000-4000-8000-000000000001,1\n" + long + "a,1\n" + long + "b,1\n,1\n,1\n", 7, false, `"name":"007","id":1`},
			{"csv", "timestamp,uuid,type\n0,7,a\n-5,7,a\n", 2, false, `"timestamp":-5,"original_uuid":7,"original_type":"a"`},
			{"csv", "Name,Owner,Sepal.Length\na,x,1\nb,y,2\n", 2, false, `"Sepal":{"Length":2}`},
			{"json", `[{"NAME":"a","OWNER":"x","owner.id":1,"name.first":"b","location":{"lat":1,"lon":2}}]`, 1, false, `name.first":"b"`},
			{"json", `[{"a":1,"A":2}]`, 1, false, `"a":1,"A_2":2`},
			{"csv", "File-Metadata.x,name\n2,a\n", 1, false, `"original_File-Metadata":{"x":2}`},
		} {
			collection := fmt.Sprintf("table%ds", i)
			job := waitForJob(w.TransferEnv, uploadImport(w.TransferEnv, "/management/orgs/acme/apps/"+app, collection, tc.format, tc.text))
			got := w.send(app, "GET /export?format=json&collection="+collection).Body
			if job.File.Failed != 0 || strings.Count(got, "\n") != tc.rows || !strings.Contains(got, tc.want) {
				t.Errorf("%s, table %d: %+v\n%.500s", app, i, job.File, got)
			}
			if warned := strings.Contains(fmt.Sprint(job.File), "uniqueName"); warned != tc.repeats {
				t.Errorf("%s, table %d: unexpected warnings in %+v", app, i, job.File)
			}
		}
		w.run(app, "GET /table4s/007")
		// The settings of a collection that is in use are not changed.
		if job := waitForJob(w.TransferEnv, uploadImport(w.TransferEnv, "/management/orgs/acme/apps/"+app, "table4s", "csv", "name\n007\n")); job.File.Failed != 1 {
			t.Errorf("%s: import into a used collection: %+v", app, job.File)
		}
	}
}
