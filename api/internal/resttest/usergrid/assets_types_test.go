package usergrid_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestFileKeepsTypeAndCharset(t *testing.T) {
	t.Parallel()
	r := newClientWithOptions(t, apitest.Options{})
	want := func(content []byte, mediaType string, charset any) {
		t.Helper()
		m := meta(r.OK("GET", "/papers/readme", "").Entity())
		if m["content-type"] != mediaType || m["charset"] != charset {
			t.Errorf("got %v, want %s and %v", m, mediaType, charset)
		}
		if charset != nil {
			mediaType += fmt.Sprint("; charset=", charset)
		}
		for _, path := range []string{"/papers/readme", "/papers/readme/_file", r.sign("papers", "entity=readme")[0].Path} {
			r.wantBytes(r.get(path, "application/octet-stream"), content, mediaType)
		}
	}
	text, legacy, script := []byte("# Привет\n"), []byte("\xcf\xf0\xe8;1\n"), []byte("#!/usr/bin/env node\n")
	r.upload("PUT", "/papers/readme", part{"file", "readme.md", "text/markdown; charset=utf-8", text})
	want(text, "text/markdown", "utf-8")
	r.upload("PUT", "/papers/readme", part{"file", "a.csv", "text/csv; charset=windows-1251", legacy})
	want(legacy, "text/csv", "windows-1251")
	r.upload("PUT", "/papers/readme", part{"file", "a.jpg", "text/plain; charset=utf-8", jpeg(100)})
	want(jpeg(100), "image/jpeg", nil)
	r.bytes("PUT", "/papers/readme", legacy, "Content-Type", "text/csv; charset=koi8-r")
	want(legacy, "text/csv", "koi8-r")
	r.bytes("PUT", "/papers/readme", script, "Content-Type", "text/javascript")
	want(script, "text/plain", "utf-8")
}

func TestImportChecksTypeAndCharset(t *testing.T) {
	apitest.RequireExtension(t, "transfer")
	t.Parallel()
	r := newClientWithOptions(t, apitest.Options{})
	const management = "/management/orgs/acme/apps/sandbox"
	r.upload("PUT", "/papers/a", part{"file", "a.csv", "text/csv; charset=koi8-r", []byte("\xcf\xf0\xe8;1\n")})
	export, err := r.Do("GET", r.App+"/export?format=ndjson", r.Admin, "")
	if err != nil {
		t.Fatal(err)
	}
	const exported = `"content-type":"text/csv","charset":"koi8-r"`
	for metadata, want := range map[string]string{
		exported: "text/csv; charset=koi8-r",
		`"content-type":"text/javascript; charset=UTF-8"`: "text/plain; charset=utf-8",
		`"content-type":"text/html","charset":"utf-7"`:    "text/html",
		`"content-type":"text/plain, text/javascript"`:    "application/octet-stream",
	} {
		r.OK("DELETE", "/papers/a", "")
		var imported apitest.Response
		for _, part := range []string{"entities", "edges"} {
			imported, err = r.Do("POST", management+"/import?part="+part, r.Admin, strings.ReplaceAll(export.Body, exported, metadata))
			if err != nil {
				t.Fatal(err)
			}
		}
		if got := r.get("/papers/a/_file", "").Header.Get("Content-Type"); got != want {
			t.Errorf("%s: got %q, want %q; import: %.300s", metadata, got, want, imported.Body)
		}
	}
}
