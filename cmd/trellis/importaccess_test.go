package main

import (
	"archive/zip"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/cmd/internal/importer"
)

func writeFiles(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, content := range files {
		path := filepath.Join(dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(content), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
}

// TestImportExposesNoData imports from each source system into an application in open access mode,
// and verifies that an application user cannot access private data.
func TestImportExposesNoData(t *testing.T) {
	t.Parallel()
	s := apitest.Start(t)
	// start creates an application with one user. It returns the test environment, the user's token
	// and a function that imports data into the application.
	start := func(t *testing.T, app, access string) (w *apitest.World, user string, run func(from, dir string, flags ...string) (string, error)) {
		w = &apitest.World{T: t, Server: s}
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: s.Admin, Body: apitest.Object{"name": app, "access": access}})
		w.OK(apitest.Call{Method: "POST", Path: "/acme/" + app + "/users", Body: apitest.Object{"username": "eve", "password": apitest.Password}})
		return w, w.UserToken("acme/"+app, "eve", apitest.Password), func(from, dir string, flags ...string) (string, error) {
			return runWithConverter(t, s, append([]string{"import", "--credentials", "--yes", "--org", "acme", "--app", app, "--from", from, dir}, flags...)...)
		}
	}
	// wantAdminOnly verifies that the test value "s3cret" at each path is visible to an
	// administrator but not to the given user.
	wantAdminOnly := func(w *apitest.World, user, app string, paths ...string) {
		w.T.Helper()
		for _, path := range paths {
			path = "/acme/" + app + "/" + path
			w.Request(apitest.Call{Method: "DELETE", Path: path + "?ql=select%20*", Token: user})
			if a := w.Request(apitest.Call{Path: path, Token: user}); strings.Contains(a.Text, "s3cret") {
				w.T.Errorf("a user reads %s: %s", path, a.Text)
			}
			if a := w.OK(apitest.Call{Path: path, Token: s.Admin}); !strings.Contains(a.Text, "s3cret") {
				w.T.Errorf("data is missing from %s: %s", path, a.Text)
			}
		}
	}

	t.Run("PocketBase", func(t *testing.T) {
		buildConverter(t)
		var archive, compressed bytes.Buffer
		z, gz := zip.NewWriter(&archive), gzip.NewWriter(&compressed)
		_, err := z.Create("data.db")
		if err := errors.Join(err, z.Close(), gz.Close()); err != nil {
			t.Fatal(err)
		}
		dir := t.TempDir()
		createPocketBase(t, dir, "../trellis-import/testdata/pocketbase/access.sql")
		uploads := map[string]string{"offer.docx": archive.String(), "log.gz": compressed.String(), "data.db": "an upload"}
		writeFiles(t, filepath.Join(dir, "storage/d/d1"), uploads)
		writeFiles(t, dir, map[string]string{"storage/d/d1/contract.pdf": "s3cret", "backups/old.zip": archive.String()})

		// The records of the second auth collection cannot sign in after the import.
		lostOnlyPasswords := func(out string, err error) bool {
			return err != nil && strings.Count(out, "error:") == 1 && strings.Contains(out, "0 lines failed") && strings.Contains(out, "not imported: passwords in staff")
		}
		w, eve, run := start(t, "pb", "open")
		if out, err := run("pocketbase", dir, "--replace"); err == nil || !strings.Contains(out, "files of keys that are missing") {
			t.Errorf("import with a missing file: %v\n%s", err, out)
		}
		writeFiles(t, dir, map[string]string{"storage/k/k1/s3cret.txt": "s3cret"})
		if out, err := run("pocketbase", dir); !lostOnlyPasswords(out, err) || !strings.Contains(out, "rules of keys: administrators only") {
			t.Fatalf("%v\n%s", err, out)
		}
		lee := w.UserToken("acme/pb", "lee@example.org", "pw4lee-long")
		// Use a separate account, because wantAdminOnly sends a DELETE request that deletes it.
		signUp := apitest.Call{Method: "POST", Path: "/acme/pb/users", Body: apitest.Object{"username": "mal", "password": apitest.Password}}
		w.Rejected("401 unauthorized", signUp) // Only verified users could sign in.
		signUp.Token = s.Admin
		w.OK(signUp)
		wantAdminOnly(w, w.UserToken("acme/pb", "mal", apitest.Password), "pb", "users")
		for _, user := range []string{eve, lee} {
			wantAdminOnly(w, user, "pb", "keys", "links", "reports", "notes", "assets", "docs", "staff")
		}
		for _, path := range []string{"users/me", "users", "users/s3cret@example.org", "users/me/connecting/reviewer", "assets/docs/d1/contract.pdf/data"} {
			if a := w.Request(apitest.Call{Path: "/acme/pb/" + path, Token: lee}); a.Status == 200 && strings.Contains(a.Text, "s3cret") {
				t.Errorf("a user reads %s: %s", path, a.Text)
			}
		}
		if a := w.OK(apitest.Call{Path: "/acme/pb/notes", Token: lee}); !strings.Contains(a.Text, "own note") || !strings.Contains(a.Text, "shared note") {
			t.Errorf("the translated rule hides too much: %s", a.Text)
		}
		if a := w.OK(apitest.Call{Path: "/acme/pb/docs", Token: lee}); strings.Contains(a.Text, "reviewer") || !strings.Contains(a.Text, "offer.docx") {
			t.Errorf("a record with a hidden relation: %s", a.Text)
		}
		w.Rejected("401 unauthorized", apitest.Call{Method: "PUT", Path: "/acme/pb/users/me", Token: eve, Body: apitest.Object{"verified": true}})
		if a := w.OK(apitest.Call{Path: "/acme/pb/users", Token: eve}); !strings.Contains(a.Text, `"id":"u2"`) || strings.Contains(a.Text, "example.org") {
			t.Errorf("profiles must omit only private properties: %s", a.Text)
		}
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/pb/users/me", Token: lee, Body: apitest.Object{"name": "Lee"}})
		w.Rejected("401 unauthorized", apitest.Call{Method: "PUT", Path: "/acme/pb/users/" + importer.EntityID("pocketbase", "u", "u1").String(), Token: eve, Body: apitest.Object{"name": "Eve"}})
		w.Rejected("401 unauthorized", apitest.Call{Method: "POST", Path: "/acme/pb/keys", Token: eve, Body: apitest.Object{"secret": "x"}})
		w.Rejected("400 invalid_grant", apitest.Call{Method: "POST", Path: "/acme/pb/token", Body: apitest.Object{
			"grant_type": "password", "username": "s3cret@example.org", "password": "pw4lee-long",
		}})
		for name, content := range uploads {
			if a := w.OK(apitest.Call{Path: "/acme/pb/assets/docs/d1/" + name + "/data", Token: eve}); a.Text != content {
				t.Errorf("%s: got %q, want %q", name, a.Text, content)
			}
		}

		w, eve, run = start(t, "pb-owner", "owner")
		if out, err := run("pocketbase", dir, "--replace"); !lostOnlyPasswords(out, err) {
			t.Fatalf("%v\n%s", err, out)
		}
		wantAdminOnly(w, eve, "pb-owner", "keys", "notes", "docs")
	})

	t.Run("Parse", func(t *testing.T) {
		buildConverter(t)
		dir := t.TempDir()
		const public = `"find":{"*":true},"get":{"*":true}`
		writeFiles(t, dir, map[string]string{
			"_SCHEMA.json": `{"_id":"_User"} {"_id":"Note"} {"_id":"Post","_metadata":{"class_permissions":{` + public + `}}}
				{"_id":"Key","_metadata":{"class_permissions":{"find":{},"get":{"*":true}}}}
				{"_id":"Card","_metadata":{"class_permissions":{` + public + `,"protectedFields":{"*":["pin"]}}}}`,
			"_User.json":         `{"_id":"u","username":"lee","email":"s3cret@example.org","_rperm":["*"],"_wperm":["u"]}`,
			"_Role.json":         `{"_id":"r","name":"s3cret","_rperm":[],"_wperm":[]}`,
			"_Installation.json": `{"_id":"i","installationId":"s3cret"}`,
			"Note.json":          `{"_id":"n","text":"s3cret","_rperm":["u"],"_wperm":["*"]}`,
			"Post.json":          `{"_id":"p","text":"public post"}`,
			"Key.json":           `{"_id":"k","text":"s3cret"}`,
			"Card.json":          `{"_id":"c","pin":"s3cret"}`,
			"Other.json":         `{"_id":"o","text":"s3cret"}`,
		})
		w, eve, run := start(t, "parse", "open")
		if out, err := run("parse", dir, "--replace"); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		wantAdminOnly(w, eve, "parse", "users", "roles", "devices", "notes", "keys", "cards", "others")
		if a := w.OK(apitest.Call{Path: "/acme/parse/posts", Token: eve}); !strings.Contains(a.Text, "public post") {
			t.Errorf("a public class is hidden: %s", a.Text)
		}
	})

	t.Run("Parse ACLs", func(t *testing.T) {
		buildConverter(t)
		const hash = `"_hashed_password":"$2b$10$YllbNAPTwBtBwukGAWh2du3W7hwTb0x0A3cGcqAu/9lMmsXvfnDHq"`
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{
			"_SCHEMA.json": `{"_id":"Note","scan":"file"}
				{"_id":"Memo","_metadata":{"class_permissions":{"find":{"role:Staff":true},"get":{"*":true}}}}
				{"_id":"Diary","_metadata":{"class_permissions":{"find":{"requiresAuthentication":true},"get":{"requiresAuthentication":true}}}}
				{"_id":"Letter","to":"*_User","_metadata":{"class_permissions":{"find":{"requiresAuthentication":true},"get":{},"readUserFields":["to"]}}}`,
			"_User.json":             `{"_id":"u","username":"lee",` + hash + `}`,
			"_Role.json":             `{"_id":"r1","name":"Staff"} {"_id":"r2","name":"staff"} {"_id":"r3","name":"default"}`,
			"_Join_users__Role.json": `{"owningId":"r3","relatedId":"u"}`,
			"_Join:roles:_Role.json": `{"owningId":"r1","relatedId":"r3"} {"owningId":"r3","relatedId":"r1"}`,
			"Note.json": `{"_id":"1","text":"s3cret own","scan":"a.json","_rperm":["u"],"_wperm":["u"]} {"_id":"2","text":"open note","_rperm":["*"],"_wperm":[]}
				{"_id":"3","text":"s3cret role","_rperm":["role:Staff"],"_wperm":["role:Staff"]} {"_id":"4","text":"denied","_rperm":["role:staff"],"_wperm":[]}`,
			"Notes.json":   `{"_id":"1","text":"s3cret"}`,
			"Memo.json":    `{"_id":"1","text":"s3cret"}`,
			"Diary.json":   `{"_id":"1","text":"s3cret","_acl":{"u":{"r":true}}}`,
			"Letter.json":  `{"_id":"1","text":"s3cret","_p_to":"_User$u"} {"_id":"2","text":"denied","_p_to":null}`,
			"files/a.json": "s3cret",
		})
		w, eve, run := start(t, "acl", "open")
		w.OK(apitest.Call{Method: "POST", Path: "/acme/acl/roles", Token: s.Admin, Body: apitest.Object{"name": "staff"}})
		if out, err := run("parse", dir, "--replace"); err != nil || !strings.Contains(out, "note: role Staff already existed") {
			t.Fatalf("%v\n%s", err, out)
		}
		// An interrupted import leaves memos locked. It can be resumed unless memos has other entities.
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/acl/memos/_settings", Token: s.Admin, Body: apitest.Object{"rules": importer.Locked()}})
		const other = "/acme/acl/memos/0a1b2c33-ad85-11e4-8a6f-0242ac110002"
		w.OK(apitest.Call{Method: "PUT", Path: other, Token: s.Admin, Body: apitest.Object{"text": "denied"}})
		if out, err := run("parse", dir); err == nil || !strings.Contains(err.Error(), "entities: memos (rules);") {
			t.Fatalf("%v\n%s", err, out)
		}
		w.OK(apitest.Call{Method: "DELETE", Path: other, Token: s.Admin})
		for range 2 {
			if out, err := run("parse", dir); err != nil || strings.Contains(out, "note: role Staff already existed") {
				t.Fatalf("%v\n%s", err, out)
			}
		}
		wantAdminOnly(w, eve, "acl", "notes", "app-notes", "memos", "diaries", "letters", "assets/notes/1/a.json/data")
		lee := w.UserToken("acme/acl", "lee", "pw4lee-long")
		for path, want := range map[string]int{"notes": 2, "memos": 1, "diaries": 1, "letters": 1, "app-notes": 0} {
			if a := w.OK(apitest.Call{Path: "/acme/acl/" + path, Token: lee}); strings.Count(a.Text, "s3cret") != want || strings.Contains(a.Text, "denied") {
				t.Errorf("%s: want %d private entities: %s", path, want, a.Text)
			}
		}
		if a := w.OK(apitest.Call{Path: "/acme/acl/notes", Token: eve}); !strings.Contains(a.Text, "open note") {
			t.Errorf("a public object is hidden: %s", a.Text)
		}
		if a := w.OK(apitest.Call{Method: "PUT", Path: "/acme/acl/notes?ql=select%20*", Token: lee, Body: apitest.Object{"mark": "edited"}}); strings.Count(a.Text, "edited") != 2 {
			t.Errorf("want 2 updated entities: %s", a.Text)
		}
		w.Rejected("401 unauthorized", apitest.Call{Method: "POST", Path: "/acme/acl/notes", Token: lee, Body: apitest.Object{"ACL": apitest.Object{"u": true}}})
		w.OK(apitest.Call{Method: "POST", Path: "/acme/acl/notes", Token: lee, Body: `{"aclRead":["public"],"aclWrite":["public"]}`})
	})

	t.Run("PocketBase lists", func(t *testing.T) {
		buildConverter(t)
		dir, scripts := t.TempDir(), t.TempDir()
		writeFiles(t, scripts, map[string]string{"data.sql": `CREATE TABLE _collections (id, name, type, createRule, updateRule, fields);
			INSERT INTO _collections VALUES ('u', 'users', 'auth', NULL, NULL, '[]'),
				('d', 'docs', 'base', '', 'editors.id ?= @request.auth.id || author = @request.auth.id',
				'[{"name":"editors","type":"relation","collectionId":"u","maxSelect":9},{"name":"author","type":"relation","collectionId":"u","maxSelect":1}]');
			CREATE TABLE users (id); CREATE TABLE docs (id, editors, author); INSERT INTO docs VALUES ('1', '[]', '');`})
		createPocketBase(t, dir, filepath.Join(scripts, "data.sql"))
		w, eve, run := start(t, "lists", "open")
		const docs = "/acme/lists/docs"
		w.OK(apitest.Call{Method: "PUT", Path: docs + "/_settings", Token: s.Admin, Body: `{"schema":{"properties":{"n":{"type":"number"}}}}`})
		if out, err := run("pocketbase", dir, "--replace"); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		w.OK(apitest.Call{Method: "POST", Path: docs, Token: eve, Body: `{"editors":["a","b"]}`})
		for _, body := range []string{`{"author":["a","b"]}`, `{"n":"a"}`} {
			w.Rejected("400 illegal_argument", apitest.Call{Method: "POST", Path: docs, Token: eve, Body: body})
		}
	})

	t.Run("existing collections", func(t *testing.T) {
		buildConverter(t)
		// source creates a PocketBase directory with one record, which has a file.
		source := func(collection, id, rule string) string {
			dir, scripts := t.TempDir(), t.TempDir()
			writeFiles(t, scripts, map[string]string{"data.sql": fmt.Sprintf(`PRAGMA synchronous = OFF; CREATE TABLE _collections (id, name, listRule, viewRule, fields);
				INSERT INTO _collections VALUES ('c', '%[1]s', %[3]s, %[3]s, '[{"name":"file","type":"file"},{"name":"Slug","type":"text","unique":true},
					{"name":"parent","type":"relation","collectionId":"c","cascadeDelete":true}]');
				CREATE TABLE %[1]s (id, file, Slug, parent); INSERT INTO %[1]s VALUES ('%[2]s', 'a.txt', '%[2]s', '');`, collection, id, rule)})
			createPocketBase(t, dir, filepath.Join(scripts, "data.sql"))
			writeFiles(t, dir, map[string]string{"storage/c/" + id + "/a.txt": id})
			return dir
		}
		w, eve, run := start(t, "existing", "open")
		want := func(conflict, dir string, flags ...string) {
			t.Helper()
			if out, err := run("pocketbase", dir, flags...); (err == nil) != (conflict == "") || !strings.Contains(fmt.Sprint(err), conflict) {
				t.Fatalf("want conflict %q, got %v\n%s", conflict, err, out)
			}
		}
		public, locked := source("posts", "s3cret", "''"), source("posts", "s3cret", "NULL")
		want("", public)
		want("", public)
		// An import that is interrupted before it has deployed the constraints can be resumed.
		const settings = "/acme/existing/posts/_settings"
		w.OK(apitest.Call{Method: "PUT", Path: settings, Token: s.Admin, Body: apitest.Object{"unique": nil, "references": nil}})
		want("", public)
		if a := w.OK(apitest.Call{Path: settings, Token: s.Admin}); !strings.Contains(a.Text, `"unique":[[`) || !strings.Contains(a.Text, "cascade") {
			t.Errorf("settings lack the constraints: %s", a.Text)
		}
		want("posts (rules)", locked)
		want("", locked, "--replace")
		want("posts (rules)", source("post", "other", "''"))
		wantAdminOnly(w, eve, "existing", "posts", "assets")
		if a := w.OK(apitest.Call{Path: "/acme/existing/posts", Token: s.Admin}); strings.Contains(a.Text, "other") {
			t.Errorf("a rejected import added data: %s", a.Text)
		}
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/existing/posts/_settings", Token: s.Admin, Body: apitest.Object{"stamp": apitest.Object{"by": "${user}"}}})
		want("posts (stamp)", locked)
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/existing/drafts/_settings", Token: s.Admin, Body: apitest.Object{"rules": apitest.Object{"read": "false"}}})
		want("drafts (", source("drafts", "draft", "''"))
	})

	t.Run("default role cannot be replaced", func(t *testing.T) {
		w, _, _ := start(t, "source", "owner")
		w.OK(apitest.Call{Method: "POST", Path: "/acme/source/folders", Token: s.Admin, Body: apitest.Object{"path": "/s3cret", "owner": "0a1b2c33-ad85-11e4-8a6f-0242ac110002"}})
		file := filepath.Join(t.TempDir(), "export.ndjson")
		if out, err := runWithConverter(t, s, "export", "--org", "acme", "--app", "source", "-o", file); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		w, _, run := start(t, "target", "open")
		w.OK(apitest.Call{Method: "POST", Path: "/acme/target/users/eve/roles/default", Token: s.Admin})
		if out, err := run("trellis", file); err == nil || !strings.Contains(err.Error(), "no data was imported") {
			t.Errorf("%v\n%s", err, out)
		}
		if a := w.OK(apitest.Call{Path: "/acme/target/folders", Token: s.Admin}); strings.Contains(a.Text, "s3cret") {
			t.Errorf("data was imported without its permissions: %s", a.Text)
		}
	})

	t.Run("Usergrid", func(t *testing.T) {
		dir := t.TempDir()
		writeFiles(t, dir, map[string]string{"entities.0.json": `{"uuid":"0a1b2c33-ad85-11e4-8a6f-0242ac110002","type":"thing","name":"s3cret"}`})
		w, eve, run := start(t, "usergrid", "open")
		if out, err := run("usergrid", dir); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		wantAdminOnly(w, eve, "usergrid", "things")
	})
}

// TestImportKeepsValues verifies that values survive which the server changes or drops in an
// ordinary write, and that the command fails for input that it does not understand.
func TestImportKeepsValues(t *testing.T) {
	t.Parallel()
	buildConverter(t)
	s := apitest.Start(t)
	w := &apitest.World{T: t, Server: s}
	w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: s.Admin, Body: apitest.Object{"name": "values", "access": "owner"}})
	run := func(from string, files map[string]string) (string, error) {
		dir := t.TempDir()
		writeFiles(t, dir, files)
		return runWithConverter(t, s, "import", "--org", "acme", "--app", "values", "--replace", "--from", from, dir)
	}

	const id = "0A1B2C33-AD85-11E4-8A6F-0242AC110002"
	out, err := run("parse", map[string]string{"Item.json": `{"results":[{"objectId":"1","name":"pen ","owner":"x","color":"red","Color":"blue","timestamp":0,"key":"` + id + `"}]}
		{"count":2,"results":[{"objectId":"2","name":"pen","owner":"x"}]}`})
	if err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	a := w.OK(apitest.Call{Path: "/acme/values/items", Token: s.Admin})
	for _, want := range []string{`"objectId":"2"`, `"originalName":"pen "`, `"color":"red"`, `"originalColor":"blue"`, `"originalTimestamp":0`, id} {
		if !strings.Contains(a.Text, want) {
			t.Errorf("missing %s: %s", want, a.Text)
		}
	}

	for _, c := range []struct{ from, file, content, want string }{
		{"parse", "A.json", `{"results":[]} trailing`, "malformed"},
		{"parse", "A.json", `{"results":[{"objectId":"1"}]`, "truncated"},
		{"parse", "A.json", `{"results":[{"objectId":"1"}],"count":250}`, "does not contain (249)"},
		{"parse", "A.json", `{"code":119,"error":"Permission denied"}`, "missing objectId"},
		{"parse", "A.json", `{"objectId":"1","a":1} {"objectId":"1","a":2}`, "different object"},
		{"parse", "A.json", `{"objectId":"1","a":"\ud83d"}`, "not valid Unicode"},
		{"parse", "A.json", `{"objectId":"1","a":"` + "\xe9" + `"}`, "not valid Unicode"},
		{"parse", "A.json", `{"objectId":"1","likes":{"__type":"Relation","className":"A"}}`, "_Join:likes:A.json is missing"},
		{"parse", "A.bson", "\x20\x00\x00\x00\x02", "truncated"},
		{"parse", "_User (1).json", `{"objectId":"1"}`, "no class files"},
		{"usergrid", "a.json", `[{}]`, "no Usergrid entities"},
		{"usergrid", "a.json", `{"results":[{"objectId":"1"}]}`, ""},
		{"pocketbase", "data.db", "", "not a PocketBase database"},
		{"pocketbase", "data.db", "text", "not a valid SQLite database"},
		{"trellis", "a.json", `{"results":[]}`, "not a Trellis export"},
	} {
		if out, err := run(c.from, map[string]string{c.file: c.content}); err == nil || !strings.Contains(out+err.Error(), c.want) {
			t.Errorf("%s %q: want an error with %q, got %v\n%s", c.from, c.content, c.want, err, out)
		}
	}
}

func TestUsergridImportKeepsRepeatedNames(t *testing.T) {
	s := apitest.Start(t)
	t.Setenv("TRELLIS_SUPERUSER_PASSWORD", apitest.SuperuserPassword)
	w, dir := &apitest.World{T: t, Server: s}, t.TempDir()
	row := func(id int, name string) string {
		return fmt.Sprintf(`{"Metadata":{"uuid":"10000000-0000-4000-8000-%012d","name":%q}}`, id, name)
	}
	writeFiles(t, dir, map[string]string{
		"u.json": `{"collections":{"things":[` + row(1, "a") + "," + row(2, "A") + `],"cats":[` + row(3, "a") + "," + row(3, "a") + `]}}`,
	})
	for app, access := range map[string]string{"shop": "open", "owned": "owner", "configured": "open"} {
		w.OK(apitest.Call{Method: "POST", Path: "/management/orgs/acme/apps", Token: s.Admin, Body: apitest.Object{"name": app, "access": access}})
		creates, want := app != "configured", "0 lines failed"
		if !creates {
			want = "1 lines failed"
			w.OK(apitest.Call{Method: "PUT", Path: "/acme/" + app + "/things/_settings", Token: s.Admin, Body: apitest.Object{"rules": importer.Locked()}})
		}
		for attempt := range 2 {
			out, err := execute(t, "import", "--url", s.URL, "--superuser", apitest.SuperuserName, "--org", "acme", "--app", app, "--from", "usergrid", dir)
			if !strings.Contains(out, want) || strings.Contains(out, "names repeat in things") != (creates && attempt == 0) {
				t.Errorf("%s, attempt %d: %v\n%s", app, attempt, err, out)
			}
		}
		w.OK(apitest.Call{Path: "/acme/" + app + "/cats/a", Token: s.Admin})
	}
}
