package spelling

import (
	"bytes"
	stream "encoding/json/jsontext"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/model"
)

// Conflict describes a property that JavaScript and queries would read differently.
type Conflict struct {
	Path    string // as the entity spells it
	Problem string // predicate of a sentence about the property
	Remedy  string // change to the collection's schema that permits the property
}

// Error implements the error interface.
func (c *Conflict) Error() string { return fmt.Sprintf("property %.100q %s", c.Path, c.Problem) }

// Declared returns the declared paths of a collection. Compiling them can be expensive, so this
// package calls the function only if the result depends on them.
type Declared func() (*model.Paths, error)

// Check returns a [*Conflict] if a JSON object has another form of a name: in another case, at the
// start of a name with dots, or in an array where an object is expected. The collection's own
// declarations take precedence, because the write sequence enforces them. Check skips removals, and
// the top-level properties that are not in the set. It takes linear time.
func (n *Names) Check(object []byte, declared Declared) error {
	c := checker{names: n}
	err := c.entity(object, model.Declaration{})
	if _, isConflict := errors.AsType[*Conflict](err); !isConflict && !c.hasObjectArray {
		return err
	}
	paths, err := declared()
	if err != nil {
		return err
	}
	return c.entity(object, paths.Root())
}

// Respell returns a JSON object whose undeclared top-level names are spelled as the code reads them.
// It returns any other JSON value unchanged.
func (n *Names) Respell(object []byte, declared Declared) ([]byte, error) {
	if len(n.otherSpellings(object)) == 0 {
		return object, nil
	}
	paths, err := declared()
	if err != nil {
		return nil, err
	}
	var respelled jsontext.Builder
	for m := range jsontext.Members(object) {
		_, isDeclared := paths.Root().Member(m.Folded())
		expected := n.expected(m)
		if expected != "" && !isDeclared && !cond.IsSystem(m.Folded()) {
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

// expected returns the only spelling in which the code reads a member, or "" if it is the member's.
func (n *Names) expected(m jsontext.Member) string {
	w := n.words[m.Folded()]
	isCertain := w.isMember && w.rival == ""
	if !isCertain || m.IsExactly(w.spelling) {
		return ""
	}
	return w.spelling
}

// checker holds the state of [Names.Check].
type checker struct {
	names          *Names
	path           []string // names of the enclosing members
	hasObjectArray bool     // whether an array contains objects, which a rule may forbid
}

func (c *checker) entity(object []byte, root model.Declaration) error {
	for m := range jsontext.Members(object) {
		folded := m.Folded()
		first, _, _ := strings.Cut(folded, ".")
		if !c.isUsed(folded, first) || jsontext.IsEmpty(m.Value) {
			continue
		}
		c.path = append(c.path[:0], m.Name())
		at, err := c.name(folded, root)
		if err != nil {
			return err
		}
		kind := jsontext.First(m.Value)
		if kind != '{' && kind != '[' {
			continue
		}
		decoder := stream.NewDecoder(bytes.NewBuffer(m.Value), stream.AllowDuplicateNames(true), stream.AllowInvalidUTF8(true))
		if err := c.value(decoder, at, false); err != nil {
			return err
		}
	}
	return nil
}

func (c *checker) isUsed(folded, firstSegment string) bool {
	return c.names.words[folded].spelling != "" || c.names.words[firstSegment].spelling != ""
}

// name checks the last name of c.path, which belongs to the object at parent.
func (c *checker) name(folded string, parent model.Declaration) (model.Declaration, error) {
	at, isDeclared := parent.Member(folded)
	if isDeclared || parent.IsMap() {
		return at, nil
	}
	remedy := "declare it"
	if len(c.path) > 1 {
		remedy = `declare it, or give its parent "additionalProperties",`
	}
	first, _, hasDots := strings.Cut(folded, ".")
	w := c.names.words[first]
	other := w.spelling
	if other == c.path[len(c.path)-1] {
		other = w.rival
	}
	switch {
	case hasDots && w.spelling != "":
		return at, c.conflict(c.path, remedy, "has a dot in its name, so queries read it as a part of %.100q", w.spelling)
	case other != "":
		return at, c.conflict(c.path, remedy, "differs only in case from %.100q", other)
	}
	return at, nil
}

// value checks the next value of the decoder, which is at c.path or is an element of the array there.
func (c *checker) value(decoder *stream.Decoder, at model.Declaration, isElement bool) error {
	kind := decoder.PeekKind()
	isEntered := kind == '{' || (kind == '[' && !isElement) // Queries skip arrays within arrays.
	if !isEntered {
		return decoder.SkipValue()
	}
	_, err := decoder.ReadToken()
	for err == nil && decoder.PeekKind() != '}' && decoder.PeekKind() != ']' {
		if kind == '[' {
			err = c.value(decoder, at, true)
		} else {
			err = c.member(decoder, at, isElement)
		}
	}
	if err != nil {
		return err
	}
	_, err = decoder.ReadToken()
	return err
}

// member checks the next member of the object at c.path.
func (c *checker) member(decoder *stream.Decoder, parent model.Declaration, inArray bool) error {
	token, err := decoder.ReadToken()
	if err != nil {
		return err
	}
	name := token.String()
	folded := casefold.String(name)
	if inArray {
		c.hasObjectArray = true
		first, _, _ := strings.Cut(folded, ".")
		object := casefold.String(c.path[len(c.path)-1])
		isReadAsObject := c.names.pairs[pair{object, first}] || parent.RuleNeedsObject(first)
		if isReadAsObject && !parent.AllowsArray() {
			return c.conflict(c.path, `declare it with "type": "array"`, "is an array, but its member %.100q is read as if it were an object", name)
		}
	}
	c.path = append(c.path, name)
	at, err := c.name(folded, parent)
	if err == nil {
		err = c.value(decoder, at, false)
	}
	c.path = c.path[:len(c.path)-1]
	return err
}

func (*checker) conflict(path []string, remedy, format string, args ...any) error {
	return &Conflict{Path: strings.Join(path, "."), Problem: fmt.Sprintf(format, args...), Remedy: remedy}
}
