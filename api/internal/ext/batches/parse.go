package batches

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	maxIDLength = 64  // maximum length of an operation ID, in bytes
	maxVersions = 100 // maximum number of versions in an ifMatch array
	maxAdded    = 100 // maximum number of properties in an "add" object

	maxAddedPath  = 1024     // maximum length of a property path in an "add" object, in bytes
	maxAddedBytes = 1 << 20  // maximum total length of those paths in a batch, in bytes
	maxPath       = 16 << 10 // maximum length of an operation's path, in bytes
)

// operation is a parsed batch operation. It may contain unresolved references to entities created
// by earlier operations.
type operation struct {
	id string // optional ID that later operations can use to refer to the entity that this operation creates
	entities.Operation

	addedPaths []string // case-folded path of each element of Add
}

// splitOperations returns the JSON encoding of each operation in a batch request body.
func splitOperations(text []byte) (list [][]byte, err error) {
	if jsontext.First(text) != '{' {
		return nil, fault.New(fault.IllegalArgument, `batch body must be a JSON object with an "operations" array`)
	}
	for m := range jsontext.Members(text) {
		if m.Name() != "operations" || m.Value[0] != '[' || list != nil {
			return nil, fault.New(fault.IllegalArgument, `batch body must contain only an "operations" array`)
		}
		list = [][]byte{}
		for value := range jsontext.Elements(m.Value) {
			if len(list) == command.MaxBatch {
				return nil, fault.New(fault.IllegalArgument, "batch must contain at most %d operations", command.MaxBatch)
			}
			list = append(list, value)
		}
	}
	if len(list) == 0 {
		return nil, fault.New(fault.IllegalArgument, "batch must contain at least one operation")
	}
	return list, nil
}

// parse parses one operation from text, which must be valid JSON. It returns a client error,
// usually IllegalArgument, if the operation or its condition is invalid.
func parse(text []byte) (o operation, err error) {
	if text[0] != '{' {
		return o, fault.New(fault.IllegalArgument, "operation must be a JSON object")
	}
	seen := map[string]bool{}
	path := ""
	for m := range jsontext.Members(text) {
		name := m.Name()
		if seen[name] {
			return o, fault.New(fault.IllegalArgument, "operation has duplicate member %.100q", name)
		}
		seen[name] = true
		switch name {
		case "method":
			o.Method, err = stringValue(&m)
		case "path":
			path, err = stringValue(&m)
		case "body":
			o.Body = m.Value
		case "id":
			o.id, err = stringValue(&m)
			if err != nil {
				return o, err
			}
			if !isValidID(o.id) {
				return o, fault.New(fault.IllegalArgument, "operation id must match [a-z0-9_-]{1,%d} (got %.100q)", maxIDLength, o.id)
			}
		case "ifMatch":
			err = o.parseIfMatch(m.Value)
		case "ifNoneMatch":
			o.Absent = string(m.Value) == `"*"`
			if !o.Absent {
				err = fault.New(fault.IllegalArgument, `ifNoneMatch must be "*"`)
			}
		case "if":
			err = o.parseCondition(&m)
		case "add":
			err = o.parseAddends(m.Value, nil)
		default: // Reject unknown fields. If a misspelled condition were ignored, the operation would run unconditionally.
			err = fault.New(fault.IllegalArgument, "operation has unknown member %.100q", name)
		}
		if err != nil {
			return o, err
		}
	}
	if !strings.HasPrefix(path, "/") {
		return o, fault.New(fault.IllegalArgument, "operation path must start with a slash (got %.100q)", path)
	}
	if len(path) > maxPath {
		return o, fault.New(fault.IllegalArgument, "operation path must have at most %d bytes", maxPath)
	}
	if strings.ContainsAny(path, "?#") {
		return o, fault.New(fault.IllegalArgument, "operation path must not contain a query string or fragment")
	}
	if o.Segments, err = wire.SplitPath(path); err != nil {
		return o, err
	}
	return o, o.validate(seen)
}

// validate returns an error if the operation has conflicting conditions, or has a JSON field that
// is not allowed for its method and path.
func (o *operation) validate(has map[string]bool) error {
	targetsEntity := len(o.Segments) == 2
	isCreate := o.Method == "POST" && len(o.Segments) == 1
	isUpdate := o.Method == "PUT" && targetsEntity
	for _, rule := range []struct {
		member  string
		allowed bool
	}{
		{"id", isCreate},
		{"body", isCreate || isUpdate},
		{"ifMatch", targetsEntity},
		{"if", targetsEntity},
		{"ifNoneMatch", isUpdate},
		{"add", isUpdate},
	} {
		if has[rule.member] && !rule.allowed {
			return fault.New(fault.IllegalArgument, "%s cannot be used in a %.10s operation on this path", rule.member, o.Method)
		}
	}
	if o.Absent && (has["ifMatch"] || has["if"]) {
		return fault.New(fault.IllegalArgument, "ifNoneMatch cannot be combined with ifMatch or an \"if\" condition")
	}
	return nil
}

func stringValue(m *jsontext.Member) (string, error) {
	text, ok := m.Text()
	if !ok {
		return "", fault.New(fault.IllegalArgument, "%s must be a string", m.Name())
	}
	return text, nil
}

func isValidID(s string) bool {
	for i := 0; i < len(s); i++ {
		c := s[i]
		isAlphanumeric := (c >= 'a' && c <= 'z') || (c >= '0' && c <= '9')
		if !isAlphanumeric && c != '_' && c != '-' {
			return false
		}
	}
	return s != "" && len(s) <= maxIDLength
}

// parseIfMatch parses the operation's "ifMatch" field, which holds a version, an array of versions
// or "*".
func (o *operation) parseIfMatch(value []byte) error {
	list := [][]byte{value}
	if value[0] == '[' {
		list = list[:0]
		for element := range jsontext.Elements(value) {
			list = append(list, element)
			if len(list) > maxVersions {
				return fault.New(fault.IllegalArgument, "ifMatch must contain at most %d versions", maxVersions)
			}
		}
	}
	for _, element := range list {
		if element[0] != '"' {
			return fault.New(fault.IllegalArgument, `ifMatch must be a version string, an array of version strings, or "*"`)
		}
		if text := jsontext.Unquote(element); text == "*" {
			o.Exists = true
		} else {
			o.Versions = append(o.Versions, wire.Version(text))
		}
	}
	if o.Exists == (len(o.Versions) > 0) {
		return fault.New(fault.IllegalArgument, `ifMatch must be a version string, an array of version strings, or "*"`)
	}
	return nil
}

func (o *operation) parseCondition(m *jsontext.Member) error {
	text, err := stringValue(m)
	if err != nil {
		return err
	}
	r, err := rule.ParseCondition(text)
	if f := fault.ClientError(err); f != nil {
		return fault.New(f.Code, `invalid "if" condition: %s`, f.Message)
	}
	if err == nil {
		o.If = r.Tree()
	}
	return err
}

// parseAddends parses the operation's "add" field, which maps property names to increments or to
// objects of the same form. The parents argument holds the names of the enclosing objects.
func (o *operation) parseAddends(value []byte, parents []string) error {
	if value[0] != '{' {
		return fault.New(fault.IllegalArgument, `"add" must be a JSON object with numeric values`)
	}
	for m := range jsontext.Members(value) {
		names := append(slices.Clip(parents), m.Name())
		a := command.Addend{Property: names[0], Nested: names[1:]}
		var err error
		switch path := a.Path(); {
		case len(path) > maxAddedPath || len(names)+strings.Count(a.Property, ".") > command.MaxAddendDepth:
			err = fault.New(fault.IllegalArgument, `property path %.100q in "add" must have at most %d names and %d bytes`, path, command.MaxAddendDepth, maxAddedPath)
		case m.Name() == "" || slices.Contains(strings.Split(a.Property, "."), ""):
			err = fault.New(fault.IllegalArgument, `property path %.100q in "add" must not contain an empty name`, path)
		case m.Value[0] == '{' && jsontext.First(m.Value[1:]) != '}':
			err = o.parseAddends(m.Value, names)
		default:
			err = o.appendAddend(a, string(m.Value))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// appendAddend adds an increment with the given JSON value to the operation.
func (o *operation) appendAddend(a command.Addend, value string) error {
	path := a.Path()
	_, isNumber := entity.ParseNumber(value)
	amount, inRange := command.ParseDecimal(value, command.MaxAmountDigits)
	switch {
	case !isNumber:
		return fault.New(fault.PropertyTypeConversion, "increment for property %.100s must be a number", path).WithProperty(path)
	case !inRange:
		return fault.New(fault.IllegalArgument, "increment for property %.100s must have at most %d digits on each side of the decimal point", path, command.MaxAmountDigits)
	case len(o.Add) == maxAdded:
		return fault.New(fault.IllegalArgument, `"add" must contain at most %d properties`, maxAdded)
	}
	folded := casefold.String(path)
	for _, other := range o.addedPaths {
		if entities.PathsOverlap(other, folded) {
			return fault.New(fault.IllegalArgument, `property %.100s in "add" duplicates or overlaps %.100s`, path, other)
		}
	}
	a.Amount = amount.String()
	o.Add, o.addedPaths = append(o.Add, a), append(o.addedPaths, folded)
	return nil
}
