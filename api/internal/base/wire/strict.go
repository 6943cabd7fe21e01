package wire

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// StrictHeader is the response header that confirms that the server has applied strict=true.
const StrictHeader = "X-Trellis-Strict"

// commonParams lists the query parameters that every route accepts.
var commonParams = []string{"strict", "access_token", "client_id", "client_secret", "grant_type", "mfa_code", "callback"}

// replacements maps parameters of other products to hints.
var replacements = map[string]string{
	"page":    "use offset, or the cursor of the previous page",
	"perPage": "use limit",
	"sort":    "use order by in ql",
}

// Strict reports whether the request has the parameter strict=true. If so, it sets [StrictHeader],
// and returns an IllegalArgument error if the query string has a parameter that is neither a
// credential nor listed in known.
func (r *Request) Strict(known ...string) (bool, error) {
	strict, err := r.BoolQuery("strict")
	if !strict {
		return false, err
	}
	r.SetResponseHeader(StrictHeader, "true")
	r.strictChecked = true
	return true, r.CheckQuery(known...)
}

// CheckQuery returns an IllegalArgument error if the query string has a parameter that is neither a
// credential nor listed in known.
func (r *Request) CheckQuery(known ...string) error {
	for _, name := range r.QueryNames() {
		if hint := replacements[name]; hint != "" {
			return fault.New(fault.IllegalArgument, "unknown parameter %q; %s", name, hint)
		}
		if slices.Contains(commonParams, name) {
			continue
		}
		if err := fault.CheckKnown("parameter", name, known...); err != nil {
			return err
		}
	}
	return nil
}

// EnsureStrict calls [Request.Strict] without known parameters, unless the handler has called it.
func (r *Request) EnsureStrict() (err error) {
	if !r.strictChecked {
		_, err = r.Strict()
	}
	return err
}

// CheckBodyFields returns an IllegalArgument error if a form or JSON body has a top-level field
// that is neither a credential nor listed in known. A JSON body must be an object.
func (r *Request) CheckBodyFields(known ...string) error {
	check := func(name string) error {
		if name == "access_token" || name == "client_id" || name == "client_secret" {
			return nil
		}
		return fault.CheckKnown("field", name, known...)
	}
	kind, err := r.Kind()
	if err != nil {
		return err
	}
	if kind == NoBody {
		return nil // A null that is labeled as a form has been parsed as a field.
	}
	for _, p := range r.body.form {
		if err := check(p.name); err != nil {
			return err
		}
	}
	if kind != JSONBody {
		return nil
	}
	text, err := r.ObjectText()
	if err != nil {
		return err
	}
	return r.Compute(len(text), func() error {
		for m := range jsontext.Members(text) {
			if err := check(m.Name()); err != nil {
				return err
			}
		}
		return nil
	})
}

// BoolQuery returns the value of a query parameter that must be true or false. An absent parameter
// is false. Any other value results in an IllegalArgument error.
func (r *Request) BoolQuery(name string) (bool, error) {
	if !r.HasQuery(name) {
		return false, nil
	}
	values := slices.Compact(r.QueryAll(name))
	if len(values) != 1 || (values[0] != "true" && values[0] != "false") {
		return false, fault.New(fault.IllegalArgument, "parameter %s must be either true or false (got %.40q)", name, strings.Join(values, ","))
	}
	return values[0] == "true", nil
}
