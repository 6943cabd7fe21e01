package main

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"io"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"go.mongodb.org/mongo-driver/v2/bson"
	"golang.org/x/text/encoding/unicode"

	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/cmd/internal/importer/importertest"
	"github.com/trellisdb/trellis/cmd/trellis-import/internal/parse"
)

// TestClasses reads the Parse exports in testdata and compares the converted lines with the
// expected output.
func TestClasses(t *testing.T) {
	datadriven.RunTest(t, "testdata/parse/classes", func(t *testing.T, d *datadriven.TestData) string {
		return strings.ReplaceAll(importertest.DumpConverted(t, filepath.Join("testdata/parse", d.Cmd), parse.Read), "testdata/parse/", "")
	})
}

func memoryFile(name string, content []byte) importer.File {
	return importer.File{Name: name, OpenRaw: func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content)), nil }}
}

// toBSON encodes documents, which are given in Extended JSON, as mongodump does.
func toBSON(t testing.TB, documents ...string) (dump []byte) {
	for _, text := range documents {
		var document bson.Raw
		if err := bson.UnmarshalExtJSON([]byte(text), false, &document); err != nil {
			t.Fatal(err)
		}
		dump = append(dump, document...)
	}
	return dump
}

// TestFormatsAreEquivalent verifies that each export tool yields the same result for the same data.
func TestFormatsAreEquivalent(t *testing.T) {
	const (
		relaxed   = `{"_id":"1","n":7,"text":"é","scan":"a.txt","_p_self":"Item$1","_created_at":{"$date":"2024-02-03T10:00:00Z"},"_rperm":["*"],"_wperm":[]}`
		canonical = `{"_id":"1","n":{"$numberInt":"7"},"text":"é","scan":"a.txt","_p_self":"Item$1","_created_at":{"$date":{"$numberLong":"1706954400000"}},"_rperm":["*"],"_wperm":[]}`
		api       = `{"results":[{"objectId":"1","n":7,"text":"é","scan":{"__type":"File","name":"a.txt"},"self":{"__type":"Pointer","className":"Item","objectId":"1"},
			"createdAt":"2024-02-03T10:00:00.000Z","ACL":{"*":{"read":true}}}]}`
		permissions  = `{"find":{"*":true},"get":{"*":true}}`
		storedSchema = `{"_id":"Item","scan":"file","_metadata":{"class_permissions":` + permissions + `}}`
		apiSchema    = `{"results":[{"className":"Item","fields":{"scan":{"type":"File"}},"classLevelPermissions":` + permissions + `}]}`
		fileID       = `{"$oid":"65be0e200000000000000001"}`
	)
	utf16, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes([]byte(api))
	if err != nil {
		t.Fatal(err)
	}
	var compressed bytes.Buffer
	z := gzip.NewWriter(&compressed)
	if _, err := z.Write(toBSON(t, relaxed)); err != nil || z.Close() != nil {
		t.Fatal(err)
	}
	upload := []byte("hello")
	var want string
	for _, files := range []map[string][]byte{
		{"_SCHEMA.json": []byte(storedSchema), "Item.json": []byte(relaxed), "files/a.txt": upload},
		{"_SCHEMA.json": []byte("[" + storedSchema + "]"), "Item.json": []byte("[" + canonical + "]"), "files/a.txt": upload},
		{"_SCHEMA.json": []byte("\ufeff" + apiSchema), "Item.json": utf16, "files/a.txt": upload},
		{
			"app_SCHEMA.bson": toBSON(t, storedSchema), "appItem.bson.gz": compressed.Bytes(), "appItem.metadata.json": []byte("{}"), "prelude.json": []byte("{}"),
			"fs.files.bson": toBSON(t, `{"_id":`+fileID+`,"filename":"a.txt","length":5}`),
			"fs.chunks.bson": toBSON(t, `{"files_id":`+fileID+`,"n":1,"data":{"$binary":{"base64":"bG8=","subType":"00"}}}`,
				`{"files_id":`+fileID+`,"n":0,"data":{"$binary":{"base64":"aGVs","subType":"00"}}}`),
		},
	} {
		got := importertest.DumpConverted(t, "parse_test.go", func(_ []importer.File, to *importer.Spool) error {
			var list []importer.File
			for name, content := range files {
				list = append(list, memoryFile(name, content))
			}
			return parse.Read(list, to)
		})
		if want = cmp.Or(want, got); got != want || strings.Contains(got, "dropped") || !strings.Contains(got, "aGVsbG8=") {
			t.Errorf("%v:\n%s\nwant:\n%s", slices.Sorted(maps.Keys(files)), got, want)
		}
	}
}

// FuzzRead verifies that no input causes a panic.
func FuzzRead(f *testing.F) {
	f.Add([]byte(`{"_id":"A","p":"geopoint","_metadata":{"class_permissions":{"get":{"role:r":true},"protectedFields":{"*":["p"]}}}}`),
		[]byte(`{"results":[{"_id":"1","name":"r","p":[1,2],"_p_q":"A$1","_rperm":["role:r"],"owningId":"1","relatedId":"1"}]}`), toBSON(f, `{"_id":"1","d":{"$date":"2024-02-03T10:00:00Z"}}`))
	f.Fuzz(func(t *testing.T, schema, objects, dump []byte) {
		importertest.DumpConverted(t, "parse_test.go", func(_ []importer.File, to *importer.Spool) error {
			files := []importer.File{memoryFile("_SCHEMA.json", schema), memoryFile("B.bson", dump)}
			for _, name := range []string{"A", "_User", "_Role", "_Installation", "_Join:roles:_Role", "fs.files"} {
				files = append(files, memoryFile(name+".json", objects))
			}
			return parse.Read(files, to)
		})
	})
}

// TestMissingObjectsAreReported verifies that classes and pointer targets that are missing from the
// input never disappear silently.
func TestMissingObjectsAreReported(t *testing.T) {
	const gone = `{"__type":"Pointer","className":"Gone","objectId":"x"}`
	got := importertest.DumpConverted(t, "parse_test.go", func(_ []importer.File, to *importer.Spool) error {
		return parse.Read([]importer.File{
			memoryFile("_SCHEMA.json", []byte(`{"_id":"Post"} {"_id":"Invoice"} {"_id":"Empty"} {"_id":"_Session"}`)),
			memoryFile("Empty.json", nil),
			memoryFile("Post.json", []byte(`{"objectId":"a","_hidden":`+gone+`,"meta":{"by":`+gone+`,"self":{"__type":"Pointer","className":"Post","objectId":"a"}},
				"tags":[[{"__type":"Object","className":"Tag","objectId":"t","label":"s3cret"}]]}`)),
		}, to)
	})
	for _, want := range []string{
		"dropped: class Invoice", "dropped: objects of Tag that exist only as included copies in Post.tags", "dropped: objects of Gone that Post._hidden points to",
		`"by":` + gone, `"self":"` + importer.EntityID("parse", "Post", "a").String(), `[[{"__type":"Pointer","className":"Tag","objectId":"t"}]]`,
	} {
		if !strings.Contains(got, want) {
			t.Errorf("missing %s", want)
		}
	}
	if t.Failed() || strings.Count(got, "dropped:") != 3 || strings.Contains(got, "s3cret") {
		t.Error(got)
	}
}
