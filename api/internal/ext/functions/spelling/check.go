package spelling

import (
	"bytes"
	"encoding/json/jsontext"
	"encoding/json/v2"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
)

// Conflict describes a property that is neither declared nor plain.
type Conflict struct {
	Path    string // as the entity spells it
	Problem string // clause that explains why the property must be declared, or [Misspelled]
}

// Misspelled is the problem of a property that is declared in another form.
const Misspelled = "another form of its name is declared"

// Error implements the error interface.
func (c *Conflict) Error() string { return fmt.Sprintf("property %.100q: %s", c.Path, c.Problem) }

// Declared returns declared paths. Compiling them can be expensive, so this package calls the
// function only if the result depends on them.
type Declared func() (*model.Paths, error)

// use is a name in one position.
type use struct {
	name    string
	inArray bool // whether the problem is that the name is in an element of an array
}

const (
	maxUses      = 1000 // number of names above which an [Input] treats all names as its own
	maxNameBytes = 100  // part of an enclosing name that is used for each of its members
)

// Input is the part of a call's input that is neither declared nor plain. A nil Input is empty.
type Input struct {
	names *Names
	uses  map[use]bool
}

// InputOf examines a JSON value that a caller has sent, including the JSON in its strings. declared
// returns the paths of its schema. The result is nil for most input. If lenient is set, it ignores
// the forms that the code does not appear to read.
func (n *Names) InputOf(value []byte, declared Declared, lenient bool) (*Input, error) {
	in := &Input{names: n}
	w := walker{names: n, isLenient: lenient, entersText: true}
	w.report = func(u use, _ *Conflict) error {
		if in.uses == nil {
			in.uses = map[use]bool{}
		}
		if len(in.uses) <= maxUses {
			in.uses[u] = true
		}
		return nil
	}
	if err := w.run(value, declared); err != nil || in.uses == nil {
		return nil, err
	}
	return in, nil
}

// Check returns a [*Conflict] if a JSON object has an undeclared name of the input.
func (in *Input) Check(object []byte, declared Declared) error {
	if in == nil {
		return nil
	}
	w := walker{names: in.names, report: func(u use, c *Conflict) error {
		if in.uses[u] || len(in.uses) > maxUses {
			return c
		}
		return nil
	}}
	return w.run(object, declared)
}

// walker finds the names in a JSON value that are neither declared nor plain, in linear time.
type walker struct {
	names      *Names
	isLenient  bool
	entersText bool
	report     func(use, *Conflict) error

	path []string // names of the enclosing members
}

// run loads the declarations only if the value has a name that needs one.
func (w *walker) run(value []byte, declared Declared) error {
	trial := *w
	isPlain := true
	trial.report = func(_ use, c *Conflict) error {
		isPlain = false
		return c
	}
	if err := trial.text(value, model.Declaration{}); isPlain {
		return err
	}
	paths, err := declared()
	if err != nil {
		return err
	}
	return w.text(value, paths.Root())
}

func (w *walker) text(value []byte, at model.Declaration) error {
	if len(value) == 0 {
		return nil
	}
	return w.value(jsontext.NewDecoder(bytes.NewBuffer(value), tolerant), at, false)
}

// tolerant accepts what JSON.parse accepts.
var tolerant = json.JoinOptions(jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))

// value reads the next value of the decoder, which is at w.path or is an element of the array
// there.
func (w *walker) value(decoder *jsontext.Decoder, at model.Declaration, isElement bool) error {
	kind := decoder.PeekKind()
	if kind == '"' && w.entersText {
		return w.embedded(decoder)
	}
	if kind != '{' && kind != '[' {
		return decoder.SkipValue()
	}
	_, err := decoder.ReadToken()
	for err == nil && decoder.PeekKind() != '}' && decoder.PeekKind() != ']' {
		if kind == '[' {
			err = w.value(decoder, at, true)
		} else {
			err = w.member(decoder, at, isElement)
		}
	}
	if err != nil {
		return err
	}
	_, err = decoder.ReadToken()
	return err
}

// embedded reads a string, and examines it if it is JSON. It ignores further levels of text.
func (w *walker) embedded(decoder *jsontext.Decoder) error {
	quoted, err := decoder.ReadValue()
	if err != nil || !bytes.ContainsAny(quoted, `{\`) {
		return err
	}
	text, _ := jsontext.AppendUnquote(nil, quoted) // It replaces invalid UTF-8.
	if !jsontext.Value(text).IsValid(tolerant) {
		return nil
	}
	inner := *w
	inner.entersText = false
	inner.path = nil
	return inner.text(text, model.Declaration{})
}

// member reads the next member of the object at w.path.
func (w *walker) member(decoder *jsontext.Decoder, parent model.Declaration, isElement bool) error {
	token, err := decoder.ReadToken()
	if err != nil {
		return err
	}
	name := token.String()
	at := parent.Member(name)
	if isElement && !parent.AllowsArray() && !w.ignoresElement(name) {
		err = w.report(use{name, true}, &Conflict{w.pathText(), "it is an array of objects"})
	}
	w.path = append(w.path, name)
	if problem := w.problemOf(name, at); err == nil && problem != "" {
		err = w.report(use{name: name}, &Conflict{w.pathText(), problem})
	}
	if err == nil {
		err = w.value(decoder, at, false)
	}
	w.path = w.path[:len(w.path)-1]
	return err
}

// ignoresElement reports whether a name in an element of the array at w.path needs no declaration.
func (w *walker) ignoresElement(name string) bool {
	if len(w.path) == 0 { // The elements are not properties.
		return true
	}
	first, _, _ := strings.Cut(name, ".")
	return w.isLenient && !w.names.pairs[casefold.String(fault.Truncate(w.path[len(w.path)-1], maxNameBytes)+"."+first)]
}

// problemOf returns the reason why a name is neither declared nor plain, or "".
func (w *walker) problemOf(name string, at model.Declaration) string {
	isIgnored := w.isLenient && !w.names.reads(name)
	switch {
	case at.IsSpelled():
		return ""
	case at.IsDeclared():
		return Misspelled
	case isIgnored:
		return ""
	case strings.Contains(name, "."):
		return "its name contains a dot"
	case isCapitalized(name):
		return "its name starts with a capital"
	}
	if rival := w.names.rivalOf(name); rival != "" {
		return fmt.Sprintf("the application's code or one of its packages contains %.100q", rival)
	}
	return ""
}

// pathText returns w.path, of which it omits the end if it is long.
func (w *walker) pathText() string {
	const maxNames = 8
	names := make([]string, min(len(w.path), maxNames))
	for i := range names {
		names[i] = fault.Truncate(w.path[i], maxNameBytes)
	}
	return strings.Join(names, ".")
}
