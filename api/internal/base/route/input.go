package route

import (
	"reflect"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// declaredInput lists the names that a route's Params and Request allow in a request.
type declaredInput struct {
	params []string // query parameters
	fields []string // top-level fields of the body
	isOpen bool     // whether the body can have any fields, or is not an object
}

func (r *Route) declaredInput() declaredInput {
	var in declaredInput
	for _, p := range r.Parameters() {
		if p.In == "query" {
			in.params = append(in.params, p.Name)
		}
	}
	if r.Request == nil {
		return in
	}
	content := ContentOf(r.Request)
	in.addFields(reflect.TypeOf(content[JSON]))
	if content[formType] != nil { // wire.Args reads each name from the query string or the body.
		names := slices.Concat(in.params, in.fields)
		slices.Sort(names)
		in.params = slices.Compact(names)
		in.fields = in.params
	}
	return in
}

// addFields adds the JSON fields of a struct and of the structs that it embeds. Any other type,
// including nil, makes the body open.
func (in *declaredInput) addFields(t reflect.Type) {
	if t != nil && t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	if t == nil || t.Kind() != reflect.Struct || t == reflect.TypeFor[Open]() || t.Implements(reflect.TypeFor[Union]()) {
		in.isOpen = true
		return
	}
	for f := range t.Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if f.Anonymous {
			in.addFields(f.Type)
		} else if name != "" && name != "-" && !slices.Contains(in.fields, name) {
			in.fields = append(in.fields, name)
		}
	}
}

// checkInput returns an IllegalArgument error if a request has a query parameter or a top-level
// field that the route does not declare. A read or a [Lenient] route is checked only with
// strict=true.
func (e *Entry) checkInput(req *wire.Request) error {
	// The handlers of application traffic accept names that tenants choose, and check them.
	if e.Flags.Has(AppTraffic) || e.Path == Data {
		return nil
	}
	strict, err := req.Strict(e.input.params...)
	if err != nil {
		return err
	}
	if !strict && (e.Method == "GET" || e.Flags.Has(Lenient)) {
		return nil
	}
	return e.rejectUndeclared(req)
}

// RejectUndeclared returns an IllegalArgument error if the request has a query parameter or a
// top-level field that its route does not declare. It is for the handler of a [Lenient] route that
// also has a form that Usergrid does not define.
func (c *Call) RejectUndeclared() error { return c.route.rejectUndeclared(c.Req) }

// DeclaredInput returns the query parameters and the top-level fields that the route declares, and
// whether a body is limited to those fields. The caller must not modify the slices.
func (e *Entry) DeclaredInput() (params, fields []string, checksFields bool) {
	return e.input.params, e.input.fields, e.checksFields()
}

func (e *Entry) checksFields() bool {
	// The handler decides when to read a large body, and checks it.
	return !e.input.isOpen && e.Method != "GET" && e.BodyBytes != LargeBody && !e.Flags.Has(Upload)
}

func (e *Entry) rejectUndeclared(req *wire.Request) error {
	if err := req.CheckQuery(e.input.params...); err != nil {
		return err
	}
	if !e.checksFields() {
		return nil
	}
	kind, err := req.Kind()
	if err != nil {
		return err
	}
	if kind == wire.JSONBody && e.Request != nil {
		text, err := req.JSON()
		if err != nil {
			return err
		}
		if jsontext.First(text) != '{' {
			return nil // The handler reports which value it expects.
		}
	}
	return req.CheckBodyFields(e.input.fields...)
}
