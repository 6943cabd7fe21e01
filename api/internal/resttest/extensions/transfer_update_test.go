package extensions_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/internal/resttest"
)

// importWith imports a file with the given fields of the request. It returns the job's counts,
// followed by its message, its warnings and its failed lines.
func importWith(w *resttest.TransferEnv, collection, format, fields, file string) string {
	w.Helper()
	path := startJob(w, resttest.ShopManagement+"/imports", fmt.Sprintf(`{"collection":%q,"format":%q,"size":%d,%s}`, collection, format, len(file), fields))
	w.Must("PUT", path+"/data", w.Admin, file)
	job := waitForJob(w, path)
	lines := w.Must("GET", path+"/files/"+job.File.UUID+"/errors", w.Admin, "").Body
	return fmt.Sprintf("%d created, %d updated, %d failed. %s %s %s", job.File.Imported, job.File.Updated, job.File.Failed, job.Message, job.File.Warnings, lines)
}

func wantParts(t *testing.T, got string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(got, part) {
			t.Errorf("missing %s in %s", part, got)
		}
	}
}

func wantExport(w *resttest.TransferEnv, format, collection, ql, want string) {
	w.Helper()
	if got := exportQuery(w, format, collection, ql); got != want {
		w.Errorf("%s:\ngot  %s\nwant %s", ql, got, want)
	}
}

func TestExportOfChosenColumns(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/guests", `[{"name":"ida","table":4,"phone":"555-0100","home":{"zip":"01067"}},{"name":"=bo"}]`)
	for _, c := range []struct{ format, ql, want string }{
		{"csv", "select table, name, home.zip, none", "table,name,home.zip,none\n4,ida,01067,\n,'=bo,,\n"},
		{"csv", "select {title: name, type: type} where table = 4", "title,type\nida,guest\n"},
		{"csv", "select table", "table\n4\n\"\"\n"},
		{"csv", "select name where table = 5", "name\n"},
		{"json", "select home.zip, name", `{"home.zip":"01067","name":"ida"}` + "\n" + `{"name":"=bo"}` + "\n"},
	} {
		wantExport(w, c.format, "guests", c.ql, c.want)
		job := startJob(w, resttest.ShopManagement+"/exports", fmt.Sprintf(`{"collection":"guests","format":%q,"ql":%q}`, c.format, c.ql))
		waitForJob(w, job)
		if got := w.Must("GET", job+"/data", w.Admin, "").Body; got != c.want {
			t.Errorf("job for %s: got %q, want %q", c.ql, got, c.want)
		}
	}
}

func TestImportUpdatesByName(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/prices", `[{"name":"tea","cents":300,"zip":"10115","note":"old","kept":1},{"name":"jam","cents":1}]`)
	got := importWith(w, "prices", "csv", `"key":"Name"`, "name,cents,zip,note\nTEA,340,10117,\ncocoa,410,,\njam,n/a,,\n,1,,\ncocoa,420,,\njam,2\ntea,350,10117,\n")
	wantParts(t, got, "1 created, 3 updated, 3 failed", `"line":4`, `"line":5`, `"line":7`, "read as strings")
	wantExport(w, "json", "prices", "select name, cents, zip, note, kept",
		`{"name":"tea","cents":350,"zip":"10117","kept":1}`+"\n"+`{"name":"jam","cents":1}`+"\n"+`{"name":"cocoa","cents":420}`+"\n")

	wantParts(t, importWith(w, "prices", "csv", `"key":"name"`, "title,cents\ntea,1\n"), "0 created, 0 updated", `must have the column "name"`)
	for fields, want := range map[string]string{
		`"collection":"prices","key":"cents"`: "use one of: (uuid), (name)",
		`"collection":"prices","key":[]`:      "must be",
		`"collection":"roles","key":"name"`:   "cannot update roles",
	} {
		wantFailure(w, 400, want, "POST", resttest.ShopManagement+"/imports", `{"format":"csv","size":1,`+fields+`}`)
	}
}

func TestImportRejectsKeyWithOtherEncodingOfAccents(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "PUT", "/wines/_settings", `{"unique":[["title","year"]]}`)
	for collection, c := range map[string]struct{ key, header string }{
		"foods": {`"key":"name"`, "name,year\n"},
		"wines": {`"key":["title","year"]`, "title,year\n"},
	} {
		wantParts(t, importWith(w, collection, "csv", c.key, c.header+"K\u00e4se,1\nRose\u0301,1\n"), "2 created, 0 updated, 0 failed")
		got := importWith(w, collection, "csv", c.key, c.header+"Ka\u0308se,1\nRos\u00e9,1\nRose\u0301,1\nO\u0308l,1\n\u00d6l,1\n")
		wantParts(t, got, "1 created, 1 updated, 3 failed", "encoding of its accents", `"line":2`, `"line":3`, `"line":6`)
	}
}

func TestImportUpdatesByOwnerAndName(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", resttest.ShopManagement+"/config?allowDestructive=true", w.Admin, `{"version":1,"access":"owner"}`)
	wantParts(t, importWith(w, "prices", "csv", `"key":["owner","name"]`, "name,cents\ntea,1\ntea,2\n"), "1 created, 1 updated, 0 failed")
	wantParts(t, importWith(w, "prices", "csv", `"key":"name"`, "name,cents\ntea,350\ncocoa,420\n"), "1 created, 1 updated, 0 failed")

	const owner = "7b1f6c1e-58d2-4c0a-9d57-0c6a3f1f2a11"
	envFor(w, "shop", "POST", "/prices", `{"name":"jam","owner":"`+owner+`"}`)
	for _, key := range []string{`"key":"name"`, `"key":["owner","name"]`} {
		wantParts(t, importWith(w, "prices", "csv", key, "name,cents\njam,1\n"), "0 created, 0 updated, 1 failed", "unique per owner")
		wantParts(t, importWith(w, "prices", "csv", key, "name,owner,cents\njam,"+owner+",1\ntea,,2\n"), "0 created, 2 updated, 0 failed")
	}
}

func TestEditedExportUpdatesByUUID(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/homes", `[
		{"n":1,"address":{"city":"Oslo","zip":"0150","note":null},"tags":["a",1],"sold":false,"formula":"=1+1","at":"2027-01-05T10:00:00Z","timestamp":5},
		{"n":2,"address.city":"Flat","tags":"text"}]`)
	id := strings.Fields(exportQuery(w, "csv", "homes", "select uuid"))[1]
	w.Must("POST", "/acme/shop/homes/"+id+"/likes/"+id, w.Admin, "")
	const all = "select uuid, created, n, address, tags, sold, formula, at, timestamp, address.city"
	before := exportQuery(w, "json", "homes", all)
	for _, format := range []string{"csv", "json"} {
		for _, ql := range []string{"", all, "select uuid, address.city, address.note, address.none.x"} {
			wantParts(t, importWith(w, "homes", format, `"key":"uuid"`, exportQuery(w, format, "homes", ql)), "0 created, 2 updated, 0 failed")
			wantExport(w, "json", "homes", all, before)
		}
	}

	file := strings.NewReplacer("Oslo,0150", "Bergen,", "Flat", "Still flat").Replace(exportQuery(w, "csv", "homes", "select uuid, address.city, address.zip"))
	wantParts(t, importWith(w, "homes", "csv", `"key":"uuid"`, file+",New,1\nbad,x,\n"), "1 created, 2 updated, 1 failed", `"line":5`)
	wantExport(w, "json", "homes", "select n, address", `{"n":1,"address":{"city":"Bergen","note":null}}`+"\n"+`{"n":2}`+"\n"+`{"address":{"city":"New","zip":"1"}}`+"\n")
	wantParts(t, w.Must("GET", "/acme/shop/homes/"+id+"/likes", w.Admin, "").Body, "Bergen")

	rows := fmt.Sprintf(`{"uuid":%[1]q,"tags.x":1}
{"uuid":%[1]q,"address":{"city":"A"},"address.city":"B"}
{"uuid":%[1]q,"name.x":1}
{"n":3}`, id)
	wantParts(t, importWith(w, "homes", "json", `"key":"uuid"`, rows), "0 created, 0 updated, 4 failed", "not an object", "contradict", "built-in", "must have the key")
}

func TestImportWithCompositeKeyRunsSchemaAndFunctions(t *testing.T) {
	s := resttest.NewShop(t, `
export const check = before('stocks', ({ entity }) => {
  if (entity.n === 13) throw new Rejection('unlucky', 'unlucky')
  return { ...entity, twice: 2 * entity.n }
})
export const send = after('stocks', () => {})`)
	s.Admin = s.AdminToken
	w := &resttest.TransferEnv{Server: s.Server, T: t}
	w.Must("PUT", "/acme/shop/stocks/_settings", w.Admin, `{"unique":[["store","sku"]],"sequences":{"no":{}},"schema":{"properties":{"n":{"maximum":900}}}}`)
	w.Must("POST", "/acme/shop/stocks", w.Admin, `{"store":"north","sku":"7","n":1,"kept":true}`)

	// The file has more rows than a command has attempts.
	var file strings.Builder
	file.WriteString("sku,store,n\n")
	for i := range 210 {
		fmt.Fprintf(&file, "%d,North,%[1]d\n", i)
	}
	got := importWith(w, "stocks", "csv", `"key":["sku","store"]`, file.String()+"8,north,901\n9,north,90\n")
	wantParts(t, got, "208 created, 2 updated, 2 failed", "unlucky", `"line":212`)
	if strings.Contains(got, "did not run") {
		t.Errorf("the import skipped a function: %s", got)
	}
	wantExport(w, "csv", "stocks", "select sku, twice, kept, no where sku = '7' or sku = '9'", "sku:string,twice,kept,no\n7,14,true,1\n9,180,,10\n")
	wantParts(t, importWith(w, "stocks", "json", `"key":["sku","store"]`, `[{"sku":7,"store":"north","n":1}]`), "0 created, 0 updated, 1 failed", "use the same type")
}

func TestImportUpdatesOnlyTheProfilesOfUsers(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/users", `{"username":"ana","email":"ana@example.com","city":"Oslo"}`)
	edited := strings.Replace(exportQuery(w, "csv", "users", ""), "Oslo", "Rome", 1)
	wantParts(t, importWith(w, "users", "csv", `"key":"uuid"`, edited), "0 created, 1 updated, 0 failed")
	got := importWith(w, "users", "json", `"key":"email"`, `[
		{"email":"ANA@example.com","age":3}, {"email":"ana@example.com","disabled":true}, {"email":"ana@example.com","password":"s3same-open"},
		{"email":"bo@example.com"}, {"email":"bo@example.com","username":"bo","activated":null}]`)
	wantParts(t, got, "1 created, 1 updated, 3 failed", "cannot change the property disabled", "passwords", "cannot create one")
	wantExport(w, "csv", "users", "select email, city, age, activated", "email,city,age,activated\nana@example.com,Rome,3,true\nbo@example.com,,,true\n")
}

func TestImportGrantsNothingToAnUnprovenAddress(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/users/_settings", w.Admin, `{"readOnly":["role"],"hidden":["plan"]}`)
	w.Must("POST", "/acme/shop/users", "", `{"username":"cfo@example.com","email":"ceo@example.com","password":"s3same-open"}`)
	envFor(w, "shop", "POST", "/users", `{"username":"ana","email":"ana@example.com"}`)

	const file = "email,role,plan.level,city\nceo@example.com,admin,,\nceo@example.com,,1,\nceo@example.com,,,Oslo\nana@example.com,admin,1,\n"
	wantParts(t, importWith(w, "users", "csv", `"key":"email"`, file), "0 created, 2 updated, 2 failed", "import by uuid")
	wantParts(t, importWith(w, "users", "csv", `"key":"username"`, "username,role\ncfo@example.com,admin\n"), "0 updated, 1 failed", "has not proven")
	wantParts(t, importWith(w, "users", "json", `"key":"email"`, `[{"email":"ceo@example.com","proven":true}]`), "0 updated, 1 failed")
	wantExport(w, "csv", "users", "select email, role, city", "email,role,city\nceo@example.com,,Oslo\nana@example.com,admin,\n")

	w.Must("PUT", "/acme/shop/users/ceo@example.com", w.Admin, `{"proven":true}`)
	wantParts(t, importWith(w, "users", "csv", `"key":"email"`, file), "0 created, 4 updated, 0 failed")
}

func TestImportGrantsNothingByAKeyThatUsersChoose(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/users/_settings", w.Admin, `{"readOnly":["role"],"unique":[["badge"]]}`)
	envFor(w, "shop", "POST", "/users", `{"username":"ana","badge":"E1"}`)

	const file = "badge,role,city\nE1,admin,\nE1,,Oslo\n"
	wantParts(t, importWith(w, "users", "csv", `"key":"badge"`, file), "1 updated, 1 failed", "make it readOnly")
	w.Must("PUT", "/acme/shop/users/_settings?allowDestructive=true", w.Admin, `{"readOnly":["role","badge"]}`)
	wantParts(t, importWith(w, "users", "csv", `"key":"badge"`, file), "2 updated, 0 failed")
}

func TestNamesOfOneEntityDoNotFailTheRowsOfOthers(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	deep := strings.Repeat("a.", 17) + "b"
	long := strings.Repeat("x", 240_000) + strings.Repeat(".y", 16)
	envFor(w, "shop", "POST", "/users", `[
		{"username":"odd","uuid.x":1,"email.x":1,"activated.x":1,"metadata.x":1,"list.of.x":1,"home.at.x":1,"CITY":1,"":1},
		{"username":"deep","`+deep+`":1,"`+long+`":1},
		{"username":"ana","email":"ana@example.com","city":"Oslo","list.of":[1],"home.at":{"x":2}}]`)
	file := strings.Replace(exportQuery(w, "csv", "users", ""), "Oslo", "Rome", 1)
	wantParts(t, importWith(w, "users", "csv", `"key":"uuid"`, file), "0 created, 2 updated, 1 failed", `"line":2`)
	wantParts(t, exportQuery(w, "json", "users", "where username = 'ana'"), `"email":"ana@example.com","city":"Rome","list.of":[1],"home.at":{"x":2}`)
}

func TestImportUpdatesByTime(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/slots/_settings", w.Admin, `{"unique":[["at"]],"schema":{"properties":{"at":{"type":"string","format":"date-time"}}}}`)
	const file = "at,n\n2027-02-01T10:00:00Z,1\n2027-02-01T11:00:00+01:00,2\n2027-02-01T10:00:00Z,3\n0000-01-01T00:00:00+01:00,4\n"
	wantParts(t, importWith(w, "slots", "csv", `"key":"at"`, file), "1 created, 2 updated, 1 failed")
	wantExport(w, "json", "slots", "select at, n", `{"at":"2027-02-01T10:00:00.000Z","n":3}`+"\n")
}

func TestImportOfAnObjectOfRecords(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	const records = `{"-k1": {"n": 1, "list": [2]}, "-K1": { }, "-k3": 5}`
	wantParts(t, importWith(w, "posts", "json", `"fileName":"a.json"`, `{"-k1": {"n": 1}, "-k2": {"n": 2}}`), "0 created", `to "*"`)
	wantParts(t, importWith(w, "posts", "json", `"records":"none.*"`, records), "0 created", "exactly one object")
	wantParts(t, importWith(w, "posts", "json", `"records":"*"`, records), "2 created, 0 updated, 1 failed", `"line":3`)
	wantParts(t, importWith(w, "posts", "json", `"records":"posts.*"`, `{"users":{"u":{}},"posts":{"-k4":{"n":4}},"z":1}`), "1 created, 0 updated, 0 failed")
	wantExport(w, "json", "posts", "select key, n", `{"key":"-k1","n":1}`+"\n"+`{"key":"-K1"}`+"\n"+`{"key":"-k4","n":4}`+"\n")

	wantParts(t, importWith(w, "nests", "json", `"typed":true`, `{"u1":{"name":"A","tags":[{"a":1}]},"u2":{"name":"B"}}`), "0 created", "Firebase")
	wantParts(t, importWith(w, "nests", "json", `"typed":true`, `{"data":{"items":[{"a":1}]}}`), "1 created")
	wantParts(t, importWith(w, "nests", "json", `"typed":true`, `{"data":{"items":[{"a":1}]},"meta":{}}`), "1 created")
	got := importWith(w, "nests", "json", `"records":"*","key":"name"`, `{"a":{"name":"a","key":"a"},"b":{"name":"b","key":"x"}}`)
	wantParts(t, got, "1 created, 0 updated, 1 failed", "has its own property")
}

func TestUneditedExportChangesNothing(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	// These entities fill the page from which the types are sampled.
	const common = `{"s":"a","n":1,"b":true,"o":{"s":"a"}}`
	for range 2 {
		envFor(w, "shop", "POST", "/things", "["+strings.Repeat(common+",", 499)+common+"]")
	}
	envFor(w, "shop", "POST", "/things", `[
		{"odd":1,"s":5,"n":"text","b":1,"o":{"s":1.5},"No.":3,"big":1.5E+20},
		{"odd":2,"s":{"a":1},"n":false,"b":"yes"},
		{"odd":3,"o":{"S":"x","s":"y"}}]`)
	const all = "select s, n, b, o, big where odd > 0"
	before := exportQuery(w, "json", "things", all)
	for _, ql := range []string{"where odd = 1", "where odd = 2", "select uuid, o.s where odd = 1", "select uuid, o.s where odd = 3"} {
		wantParts(t, importWith(w, "things", "csv", `"key":"uuid"`, exportQuery(w, "csv", "things", ql)), "0 created, 1 updated, 0 failed")
		wantExport(w, "json", "things", all, before)
	}
	wantParts(t, exportQuery(w, "json", "things", "where odd = 1"), `"No.":3`)
}

func TestImportRejectsLossyCells(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	envFor(w, "shop", "POST", "/codes", `{"name":"a","n":1702292043303580221}`)
	got := importWith(w, "codes", "csv", `"key":"name"`, "name,n\na,01067\na,+4930123\na,12E3\nb,01067\na,1.70229E+18\nc,1702292043303580222\n")
	wantParts(t, got, "1 created, 0 updated, 5 failed", "declare a type", "write all of its digits")
	wantParts(t, importWith(w, "codes", "csv", `"key":"name"`, "name,n:number\na,1.70229E+18\nd,01067\n"), "1 created, 0 updated, 1 failed")
	wantExport(w, "json", "codes", "select n", `{"n":1702292043303580221}`+"\n"+`{"n":1702292043303580222}`+"\n"+`{"n":1067}`+"\n")
}

func TestImportReportsTheRowOnWhichAHookThrows(t *testing.T) {
	s := resttest.NewShop(t, `export const check = before('stocks', ({ entity }) => { if (entity.n === 13) throw new Error('boom') })`)
	s.Admin = s.AdminToken
	w := &resttest.TransferEnv{Server: s.Server, T: t}
	const file = "name,n\na,1\nb,13\nc,2\n"
	wantParts(t, importWith(w, "stocks", "csv", `"typed":true`, file), "2 created, 0 updated, 1 failed", `"line":3`, "boom")
	wantParts(t, importWith(w, "stocks", "csv", `"key":"name"`, file), "0 created, 2 updated, 1 failed", `"line":3`, "boom")
}

func TestImportOfManyPathsIntoALargeObject(t *testing.T) {
	t.Parallel()
	w := resttest.NewTransferEnv(t)
	w.Must("PUT", "/acme/shop/maps/_settings", w.Admin, `{"fields":["name"]}`)
	var stored, row strings.Builder
	for i := range 20000 {
		fmt.Fprintf(&stored, `"k%d":0,`, i)
	}
	for i := range 900 {
		fmt.Fprintf(&row, `"o.k%d":1,`, i)
	}
	envFor(w, "shop", "POST", "/maps", `{"name":"a","o":{`+stored.String()+`"z":2}}`)
	wantParts(t, importWith(w, "maps", "json", `"key":"name"`, `[{`+row.String()+`"o.new.a":3,"o.new.b":4,"name":"a"}]`), "0 created, 1 updated, 0 failed")
	wantExport(w, "json", "maps", "select o.k899, o.k900, o.new", `{"o.k899":1,"o.k900":0,"o.new":{"a":3,"b":4}}`+"\n")
}
