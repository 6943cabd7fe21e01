package route

import (
	"encoding/json"
	"reflect"
	"strings"
	"sync"
)

// JSON is the media type of a body, unless the route declares a [Content].
const JSON = "application/json"

const formType = "application/x-www-form-urlencoded"

// Content declares a body that is not only JSON. It maps each media type to a value of the body's
// type. An empty Content declares that there is no body.
type Content map[string]any

// ContentOf returns the media types of a [Route.Request] or [Route.Response].
func ContentOf(body any) Content {
	if content, ok := body.(Content); ok || body == nil {
		return content
	}
	return Content{JSON: body}
}

// Media declares a body of arbitrary bytes with one of the given media types.
func Media(types ...string) Content {
	content := Content{}
	for _, t := range types {
		content[t] = File{}
	}
	return content
}

// Form declares a body that is either JSON or a form, as [wire.Args] accepts it.
func Form(body any) Content { return Content{JSON: body, formType: body} }

// File is the type of a body or multipart field that consists of arbitrary bytes.
type File []byte

// Any is the type of an arbitrary JSON value.
type Any = json.RawMessage

// Object is the type of an arbitrary JSON object.
type Object = map[string]any

// Open is embedded in a struct whose JSON object can have arbitrary further properties.
type Open struct{}

// Union is implemented by a struct that represents a value of one of several types.
type Union interface {
	// Alternatives returns a value of each type.
	Alternatives() []any
}

// Parameter is a field of [Route.Params].
type Parameter struct {
	Name     string
	In       string // "query" or "header"
	Required bool
	Example  string // valid value; every required parameter has one
}

// parametersByType maps the type of a [Route.Params] to its parameters. Many routes share a type.
var parametersByType sync.Map

// Parameters returns the query parameters and headers that the route declares. The caller must not
// modify the result.
func (r *Route) Parameters() []Parameter {
	if r.Params == nil {
		return nil
	}
	t := reflect.TypeOf(r.Params)
	all, ok := parametersByType.Load(t)
	if !ok {
		all, _ = parametersByType.LoadOrStore(t, parametersOf(t))
	}
	return all.([]Parameter)
}

func parametersOf(t reflect.Type) (all []Parameter) {
	for _, f := range reflect.VisibleFields(t) {
		if f.Anonymous {
			continue
		}
		name, _, optional := strings.Cut(f.Tag.Get("json"), ",omit")
		p := Parameter{Name: name, In: "query", Required: !optional, Example: f.Tag.Get("example")}
		if in, ok := f.Tag.Lookup("in"); ok {
			p.In = in
		}
		all = append(all, p)
	}
	return all
}
