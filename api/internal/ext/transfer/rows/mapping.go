package rows

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// Mapping holds the user's changes to the columns of a file, or to the top-level properties of its
// JSON records. It is stored in tasks, so its JSON field names must not change.
type Mapping struct {
	// Columns maps the case-folded name of a column to a new header, in which either the name or the
	// type suffix can be omitted. The value nil skips the column.
	Columns map[string]*string `json:"Columns,omitempty"`
	// Constants is a compact JSON object or "". Its members replace any columns with the same names.
	Constants string `json:"Constants,omitempty"`

	used      map[string]bool // keys of Columns that have matched
	constants map[string]bool // case-folded names in Constants
}

// IsZero reports whether the mapping changes nothing.
func (m Mapping) IsZero() bool { return len(m.Columns) == 0 && m.Constants == "" }

// Validate returns an IllegalArgument error if the mapping does not suit a format.
func (m *Mapping) Validate(format Format) error {
	for column, header := range m.Columns {
		if header == nil {
			continue
		}
		if strings.TrimSpace(*header) == "" {
			return fault.New(fault.IllegalArgument, "new name of column %.100q must not be empty; to skip the column, use null (--skip)", column)
		}
		_, typ := cutType(*header)
		switch {
		case format == JSON && (typ != 0 || command.IsColumnPath(*header)):
			return fault.New(fault.IllegalArgument, "new name of %.100q must not be a path or have a type, because the file is JSON", column)
		case typ == 0 && strings.Contains(*header, ":"):
			return fault.New(fault.IllegalArgument, "type of column %.100q must be string, number, boolean, date, date-time, json or mixed (got %.60q)", column, *header)
		}
	}
	for constant := range m.eachConstant {
		if string(constant.Value) == `""` {
			return fault.New(fault.IllegalArgument, "constant %.100q must have a value", constant.Name())
		}
		if format == JSON && command.IsColumnPath(constant.Name()) {
			return fault.New(fault.IllegalArgument, "constant %.100q must not be a path, because the file is JSON; use an object as its value", constant.Name())
		}
	}
	return nil
}

// lookUp returns the new header of a column, or "" if it has none.
func (m *Mapping) lookUp(name string) (header string, isSkipped bool) {
	if m.used == nil {
		m.used = map[string]bool{}
		m.constants = map[string]bool{}
		for member := range m.eachConstant {
			m.constants[member.Folded()] = true
		}
	}
	folded := casefold.String(name)
	mapped, isMapped := m.Columns[folded]
	if !isMapped {
		return "", m.constants[folded]
	}
	m.used[folded] = true
	if mapped == nil {
		return "", true
	}
	return strings.TrimSpace(*mapped), false
}

func (m *Mapping) eachConstant(yield func(jsontext.Member) bool) {
	if m.Constants != "" {
		jsontext.Members([]byte(m.Constants))(yield)
	}
}

// Unused returns the names in m.Columns that no column or record has had so far.
func (m *Mapping) Unused() (names []string) {
	for name := range m.Columns {
		if !m.used[name] {
			names = append(names, name)
		}
	}
	return names
}

// apply returns a JSON record with the mapping applied. It leaves an invalid record unchanged.
func (m *Mapping) apply(record []byte) ([]byte, *fault.Error) {
	if m.IsZero() {
		return record, nil
	}
	isObject := wire.CheckJSON(record) == nil && jsontext.First(record) == '{'
	if !isObject {
		return record, nil
	}
	mapped := jsontext.BuildObject(nil)
	for member := range jsontext.Members(record) {
		header, isSkipped := m.lookUp(member.Name())
		switch {
		case isSkipped:
		case header != "" && m.keeps(record, casefold.String(header)):
			return nil, fault.New(fault.IllegalArgument, "cannot rename %.100q, because the record already has %.100q", member.Name(), header)
		case header != "":
			mapped.Name(header).Raw(member.Value)
		default:
			mapped.Key(member.Key).Raw(member.Value)
		}
	}
	for member := range m.eachConstant {
		mapped.Key(member.Key).Raw(member.Value)
	}
	return mapped.Finish(), nil
}

// keeps reports whether a record has a property with a case-folded name after the mapping.
func (m *Mapping) keeps(record []byte, name string) bool {
	_, exists := jsontext.Find(record, name)
	_, isMoved := m.Columns[name]
	return m.constants[name] || (exists && !isMoved)
}
