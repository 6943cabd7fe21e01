package spelling

import (
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/model"
)

// This file handles the top-level names whose case a client has chosen without passing a check.

// Respell returns a JSON object whose undeclared top-level names are spelled as the code reads
// them. It returns any other JSON value unchanged. If paths is not nil, it considers only the names
// with which those case-folded paths start.
func (n *Names) Respell(object []byte, declared Declared, paths []string) ([]byte, error) {
	others := n.otherSpellings(object)
	maps.DeleteFunc(others, func(expected, _ string) bool {
		folded := casefold.String(expected)
		isSelected := paths == nil || slices.ContainsFunc(paths, func(path string) bool { return strings.HasPrefix(path+".", folded+".") })
		return !isSelected || cond.IsSystem(folded)
	})
	if len(others) == 0 {
		return object, nil
	}
	declaredPaths, err := declared()
	if err != nil {
		return nil, err
	}
	var respelled jsontext.Builder
	for m := range jsontext.Members(object) {
		expected := n.expected(m)
		if others[expected] != "" && !declaredPaths.Root().Member(m.Name()).IsDeclared() {
			m.Key = model.Quote(expected)
		}
		respelled.Key(m.Key).Raw(m.Value)
	}
	return respelled.Finish(), nil
}

// Misspelled returns a top-level name of a JSON value that the code reads only in another spelling,
// which the value lacks, and that spelling. Both are empty if there is no such name.
func (n *Names) Misspelled(value []byte) (name, expected string) {
	others := n.otherSpellings(value)
	if len(others) == 0 {
		return "", ""
	}
	for m := range jsontext.Members(value) {
		delete(others, m.Name())
	}
	if len(others) == 0 {
		return "", ""
	}
	expected = slices.Min(slices.Collect(maps.Keys(others)))
	return others[expected], expected
}

// otherSpellings returns the top-level names of a JSON value, by the results of [Names.expected].
func (n *Names) otherSpellings(value []byte) map[string]string {
	if jsontext.First(value) != '{' {
		return nil
	}
	others := map[string]string{}
	for m := range jsontext.Members(value) {
		if expected := n.expected(m); expected != "" {
			others[expected] = m.Name()
		}
	}
	return others
}

// expected returns the spelling in which the code reads a member, or "" if the code has its own.
func (n *Names) expected(m jsontext.Member) string {
	w := n.lower[m.Folded()]
	if !w.isMember || m.IsExactly(w.spelling) {
		return ""
	}
	if name := m.Name(); name == w.rival || n.capital[name] {
		return ""
	}
	return w.spelling
}
