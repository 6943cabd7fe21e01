// Package portal is the web page for people who look after applications and the cluster. It is made of plain files that
// every node serves at /portal/, and uses the public REST API alone: whatever it can do, a program can do. It
// asks below /portal/api/, where a cookie stands for its token: see wire.Session.
//
// web/lib has Preact and htm as npm has them, with their licences.
package portal

import (
	"crypto/sha256"
	"embed"
	"encoding/base64"
	"io/fs"
	"mime"
	"path"
	"regexp"
	"strings"

	"github.com/trellisdb/trellis/api/static"
	"github.com/trellisdb/trellis/api/wire"
)

//go:embed web
var files embed.FS

// Path is where the portal lies. Its files are named relative to it, so it ends with a slash.
const Path = "/portal/"

// Routes returns the routes of the files. Everybody may read them: they hold no data.
func Routes() []wire.Route {
	handlers := map[string]wire.Handler{}
	err := fs.WalkDir(files, "web", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		content, err := files.ReadFile(name)
		if err != nil {
			return err
		}
		if name = name[len("web/"):]; name == "index.html" {
			handlers[""] = index(content)
		} else {
			handlers[name] = static.Serve(content, mime.TypeByExtension(path.Ext(name)))
		}
		return nil
	})
	if err != nil {
		panic(err) // the files are part of the program
	}
	serve := func(req *wire.Request) (*wire.Reply, error) {
		handle := handlers[strings.Join(req.Segments()[1:], "/")]
		if handle == nil {
			return nil, wire.NoRoute(false)
		}
		return handle(req)
	}
	return []wire.Route{
		{Method: "GET", Pattern: "/portal", Handle: serve},
		{Method: "GET", Pattern: "/portal/{file}", Handle: serve},
		{Method: "GET", Pattern: "/portal/lib/{file}", Handle: serve},
	}
}

var importMap = regexp.MustCompile(`(?s)<script type="importmap">(.*?)</script>`)

// index answers with the page. It loads nothing from elsewhere, is shown in no frame, its import map is the only script
// that may stand in it, and no text becomes markup or a script by accident.
func index(page []byte) wire.Handler {
	sum := sha256.Sum256(importMap.FindSubmatch(page)[1])
	show := static.Serve(page, "text/html; charset=utf-8",
		static.Header{Name: "Content-Security-Policy", Value: "default-src 'self'; script-src 'self' 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) +
			"'; require-trusted-types-for 'script'; trusted-types 'none'; img-src 'self' blob: data:; base-uri 'none'; form-action 'self'; frame-ancestors 'none'"},
		static.Header{Name: "Referrer-Policy", Value: "no-referrer"})
	return func(req *wire.Request) (*wire.Reply, error) {
		if req.Path() == "/portal" { // the files would be looked for beside it
			return wire.Redirect(Path), nil
		}
		return show(req)
	}
}
