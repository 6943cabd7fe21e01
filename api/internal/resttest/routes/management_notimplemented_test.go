package routes_test

import (
	"bytes"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/storage/entity"
)

// TestNotImplementedPageIsComplete verifies that the unsupported features listed in
// docs/reference/usergrid-compatibility.md match the server's responses, the access matrix and the
// source code.
func TestNotImplementedPageIsComplete(t *testing.T) {
	t.Parallel()
	root := os.DirFS("../../../..")
	page, err := fs.ReadFile(root, "docs/reference/usergrid-compatibility.md")
	if err != nil {
		t.Fatal(err)
	}
	w := apitest.NewWorld(t)
	w.OK(apitest.Call{Method: "POST", Path: "/acme/shop/devices", Token: w.Super, Body: apitest.Object{"name": "phone"}})
	concrete := strings.NewReplacer("{org}", "acme", "{app}", "shop", "{user}", "lee", "{job}", "00000000-0000-0000-0000-00000000ffff").Replace(string(page))
	for _, example := range regexp.MustCompile("`(GET|POST|PUT|DELETE) (/[^`]+)`").FindAllStringSubmatch(concrete, -1) {
		request := apitest.Call{Method: example[1], Path: example[2], Token: w.Super}
		if request.Method != "GET" {
			request.Body = apitest.Object{"a": 1}
		}
		w.Rejected(off, request)
	}
	for _, r := range matrix(w) {
		listed := strings.Contains(concrete, "`"+r.method+" "+r.path+"`") || strings.HasPrefix(r.path, "/"+entity.ManagementID.String())
		if slices.Contains(r.want, off) && !listed {
			t.Errorf("%s %s returns 501 but is not listed", r.method, r.path)
		}
	}

	source := regexp.MustCompile(`\b(New|Reject|Wrap)\((\w+, )?fault\.NotImplemented\b|\b(notOffered|NotImplemented)\(`)
	err = fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && name != "." && (d.Name() == "node_modules" || d.Name()[0] == '.'):
			return fs.SkipDir
		case path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		code, err := fs.ReadFile(root, name)
		mentions := bytes.Contains(code, []byte("NotImplemented")) || bytes.Contains(code, []byte("notOffered"))
		if returns, listed := mentions && source.Match(code), strings.Contains(concrete, "`"+name+"`"); returns != listed {
			t.Errorf("%s returns not_implemented: %v, but the page lists it: %v", name, returns, listed)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
