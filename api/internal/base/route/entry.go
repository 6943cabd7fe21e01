package route

import (
	"encoding/json"
	"fmt"
	"reflect"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
)

// Entry is a route with one of its methods and one of its paths. It must not be modified.
type Entry struct {
	*Route
	Method, Path string
	InApp        bool     // whether Path starts with [InApp]
	Segments     []string // segments of Path, without the prefix [InApp]

	input declaredInput
}

// Entries returns an entry for each method and path of the routes. It returns an error if a
// declaration is incomplete or inconsistent.
func Entries(routes []Route) ([]*Entry, error) {
	var all []*Entry
	for _, r := range routes {
		methods, first, _ := strings.Cut(r.Pattern, " ")
		for _, path := range append([]string{first}, r.Aliases...) {
			rest, inApp := strings.CutPrefix(path, InApp)
			segments := strings.FieldsFunc(rest, func(c rune) bool { return c == '/' })
			for method := range strings.SplitSeq(methods, ",") {
				e := &Entry{Route: &r, Method: method, Path: path, InApp: inApp, Segments: segments}
				if problem := e.problem(); problem != "" {
					return nil, fmt.Errorf("invalid route %s %s: %s", method, path, problem)
				}
				e.input = r.declaredInput()
				all = append(all, e)
			}
		}
	}
	return all, nil
}

// problem describes what is wrong with the declaration. It returns "" if the declaration is valid.
func (e *Entry) problem() string {
	switch {
	case e.Method == "PATCH" && !e.IsResumable():
		return "only resumable uploads support PATCH"
	case !slices.Contains([]string{"GET", "POST", "PUT", "PATCH", "DELETE"}, e.Method) || !strings.HasPrefix(e.Path, "/"):
		return "Pattern must be GET, POST, PUT or DELETE, followed by a space and a path"
	case e.Doc == "":
		return "missing Doc"
	case e.Response == nil:
		return "missing Response"
	case e.Example != "" && e.Request == nil:
		return "a route with an Example must have a Request"
	case e.Example != "" && ContentOf(e.Request)[JSON] != nil && !json.Valid([]byte(e.Example)):
		return "Example must be one JSON value"
	case e.Params != nil && reflect.TypeOf(e.Params).Kind() != reflect.Struct:
		return "Params must be a struct"
	case slices.ContainsFunc(e.Parameters(), func(p Parameter) bool { return p.Name == "" || (p.Required && p.Example == "") }):
		return "each field of Params must have a json tag, and either omitempty or an example tag"
	case e.operation && (e.Handle != nil || e.Allow != 0 || e.Audit != ""):
		return "an operation of the data route must not have its own Handle, Allow or Audit"
	case e.operation:
		return ""
	case e.InApp && len(e.Segments) == 0:
		return "the path must have a segment after route.InApp"
	case e.Handle == nil:
		return "missing Handle"
	case e.Audit == "":
		return "Audit must be an action, route.NotAudited or route.AuditedByHandler"
	case !e.hasValidCallers():
		return "Allow must contain exactly one class of callers, which must apply to the path"
	case e.Needs == 0 && e.has("app"):
		return "Needs must be route.AppData or route.Registry"
	case e.Needs == AppData && !e.InApp && e.Application(e.Segments) == nil:
		return "a route that needs route.AppData must name an application"
	}
	return ""
}

// IsResumable reports whether e is a route of resumable uploads. Only such a route receives PATCH
// and requests with an overridden method.
func (e *Entry) IsResumable() bool { return e.InApp && wire.MayBeResumable(e.Segments) }

// segment returns the segment of a request's path that matches the named placeholder, or "" if the
// route has no such placeholder.
func (e *Entry) segment(path []string, name string) string {
	for i, s := range e.Segments {
		if s[0] == '{' && s[1:len(s)-1] == name {
			return path[i]
		}
	}
	return ""
}

func (e *Entry) has(placeholder string) bool { return e.segment(e.Segments, placeholder) != "" }

// Application returns the segments of a management or system request's path that identify an
// application, or nil if there are none.
func (e *Entry) Application(path []string) []string {
	if app := e.segment(path, "app"); app != "" {
		return []string{e.segment(path, "org"), app}
	}
	if id := e.segment(path, "application"); id != "" {
		return []string{id}
	}
	return nil
}
