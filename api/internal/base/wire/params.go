package wire

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/jsontext"
)

// param is a name-value pair from a query string or form.
type param struct{ name, value string }

const maxParams = 256

// parseParams parses a query string or form body. It is lenient, as clients expect: values that
// cannot be decoded are used verbatim, and invalid UTF-8 is replaced. It ignores parameters after
// the first maxParams.
func parseParams(dst []param, s string) []param {
	for len(s) > 0 && len(dst) < maxParams {
		pair := s
		if i := strings.IndexByte(s, '&'); i >= 0 {
			pair, s = s[:i], s[i+1:]
		} else {
			s = ""
		}
		if pair == "" {
			continue
		}
		name, value, _ := strings.Cut(pair, "=")
		name = unescapeLenient(name)
		if name == "" {
			continue
		}
		dst = append(dst, param{name, unescapeLenient(value)})
	}
	return dst
}

func unescapeLenient(s string) string {
	if d, ok := unescape(s, true); ok {
		return d
	}
	return strings.ToValidUTF8(strings.ReplaceAll(s, "\x00", "\uFFFD"), "\uFFFD")
}

func first(params []param, name string) (string, bool) {
	for i := range params {
		if params[i].name == name {
			return params[i].value, true
		}
	}
	return "", false
}

func all(params []param, name string) []string {
	var values []string
	for i := range params {
		if params[i].name == name {
			values = append(values, params[i].value)
		}
	}
	return values
}

// isSecretParam reports whether a parameter holds a credential that must never be echoed in a
// response.
func isSecretParam(name string) bool {
	switch len(name) {
	case 3, 5, 6, 7, 8, 9, 11, 12, 13, 14, 15, 16, 17, 18, 19:
	default:
		return false
	}
	switch strings.ToLower(name) {
	case "access_token", "client_id", "client_secret", "username", "password", "client_credentials", "token",
		"fb_access_token", "fq_access_token", "ping_access_token", "oldpassword", "newpassword", "pin", "restore_password", "mfa_code",
		"p12certificate", "certificatepassword", "authkey", "apikey", "serviceaccount", "clientsecret", "vapidprivatekey":
		return true
	}
	return false
}

// appendParams appends a JSON object that maps each parameter name to an array of its values. It
// omits secret parameters.
func appendParams(dst []byte, params []param) []byte {
	b := jsontext.BuildObject(dst)
	for i := range params {
		name := params[i].name
		if _, seen := first(params[:i], name); seen || isSecretParam(name) {
			continue
		}
		b.Name(name).StartArray()
		for _, p := range params[i:] {
			if p.name == name {
				b.Text(p.value)
			}
		}
		b.EndArray()
	}
	return b.Finish()
}

// QueryNames returns the names of the parameters in the query string, including duplicates.
func (r *Request) QueryNames() []string {
	var names []string
	for _, p := range r.params() {
		names = append(names, p.name)
	}
	return names
}

// AppendParams appends the JSON object for the "params" field of a response, which echoes the query
// parameters except for credentials.
func (r *Request) AppendParams(dst []byte) []byte {
	return appendParams(dst, append(slices.Clip(r.params()), r.echoed...))
}

// Echo adds a body parameter to the "params" field of the response, which otherwise contains only
// query parameters.
func (r *Request) Echo(name string, values []string) {
	for _, value := range values {
		r.echoed = append(r.echoed, param{name, value})
	}
}

// Args reads parameters from the query string or the body of a request. It stores the first error
// in Err, so that a caller can read several parameters and check for an error once.
type Args struct {
	Req *Request
	Err error
}

// Get returns a parameter with surrounding white space removed, or "" if the parameter is absent.
func (a *Args) Get(name string) string { return strings.TrimSpace(a.Exact(name)) }

// Exact is like [Args.Get], but preserves surrounding white space. Use it for passwords.
func (a *Args) Exact(name string) string {
	v, err := a.Req.Param(name)
	if err != nil && a.Err == nil {
		a.Err = err
	}
	return v
}
