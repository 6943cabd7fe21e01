package validation

import (
	"bytes"
	"errors"
	"fmt"
	"hash/maphash"
	"math"
	"math/big"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/trellisdb/trellis/api/internal/ext/validation/regex"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Size limits for validation error messages.
const (
	maxReason  = 500 // maximum length of a message, in bytes
	maxExcerpt = 100 // maximum length of a quoted name or value, in bytes
	maxListed  = 20  // maximum number of missing properties listed
)

// evaluator checks a [value] against a compiled schema. Its methods return false for an invalid
// value. Once the session has stopped, they return promptly and their results are meaningless.
type evaluator struct {
	*Session
	schema  *compiled
	scratch int // remaining bytes of temporary memory for the uniqueItems, unevaluatedItems and unevaluatedProperties checks
	nesting int // remaining levels of nested subschemas

	matcher    regex.Matcher
	meter      regex.StepMeter // the session's charge method
	matchMeter regex.StepMeter // the chargeMatch method
	matchSteps int             // steps that remain for the current match; negative for an excess
	results    map[application]bool
	maxResults int

	quiet   int                  // greater than zero while evaluating a subschema whose errors are not reported
	failure jsonschema.ErrorKind // the first reported error
	path    []string             // location of the first reported error, innermost segment first
}

// marks records which properties of an object or elements of an array have been evaluated, as
// required by unevaluatedProperties and unevaluatedItems. It is nil if no enclosing schema needs
// that information.
type marks []bool

func (m marks) set(i int) {
	if m != nil {
		m[i] = true
	}
}

// fail records a validation error and returns false. It calls the describe callback only if the
// error will be reported to the client.
func (e *evaluator) fail(describe func() jsonschema.ErrorKind) bool {
	if e.quiet == 0 && e.charge(stepsPerError) {
		e.failure = describe()
	}
	return false
}

// reason returns the message for the recorded error, prefixed with the path of the invalid
// property.
func (e *evaluator) reason() string {
	text := (&jsonschema.ValidationError{ErrorKind: e.failure}).BasicOutput().Error.String()
	if c, ok := e.failure.(*countError); ok {
		text = fmt.Sprintf("%s: got %d, want %d", c.keyword, c.got, c.want)
	}
	if len(e.path) > 0 {
		slices.Reverse(e.path)
		text = strings.Join(e.path, ".") + ": " + text
	}
	return fault.Ellipsize(text, maxReason)
}

func excerpt(text []byte) string {
	return fault.Ellipsize(string(text[:min(len(text), 2*maxExcerpt)]), maxExcerpt)
}

// allocate reserves n bytes of scratch memory and reports whether it succeeded. The caller must add
// n back to e.scratch after use.
func (e *evaluator) allocate(n int) bool {
	if n > e.scratch {
		return e.halt(errTooCostly)
	}
	e.scratch -= n
	return e.charge(stepsPerVisit + n/bytesPerScanStep)
}

// check reports whether v satisfies the schema s. It also updates the seen argument to mark the
// properties or elements of v that the schema evaluated.
func (e *evaluator) check(s *jsonschema.Schema, v value, seen marks) bool {
	if e.nesting == 0 {
		return e.halt(errTooCostly)
	}
	e.nesting--
	valid := e.checkKeywords(s, v, seen)
	e.nesting++
	return valid
}

func (e *evaluator) checkKeywords(s *jsonschema.Schema, v value, seen marks) bool {
	if !e.charge(stepsPerVisit) {
		return false
	}
	if s.Bool != nil {
		return *s.Bool || e.fail(func() jsonschema.ErrorKind { return &kind.FalseSchema{} })
	}
	if !e.checkAnyType(s, v) {
		return false
	}
	if s.Ref != nil && s.DraftVersion < 2019 { // Before draft 2019-09, $ref overrides its sibling keywords.
		return e.checkReference(s.Ref, v, seen)
	}
	var unevaluated *jsonschema.Schema
	switch v[0] {
	case tagObject:
		unevaluated = s.UnevaluatedProperties
	case tagArray:
		unevaluated = s.UnevaluatedItems
	}
	if unevaluated == nil {
		return e.checkByType(s, v, seen) && e.checkSubschemas(s, v, seen)
	}
	if !e.allocate(v.count()) {
		return false
	}
	own := make(marks, v.count())
	ok := e.checkByType(s, v, own) && e.checkSubschemas(s, v, own) && e.checkUnevaluated(unevaluated, v, own)
	e.scratch += len(own)
	for i := range seen {
		seen[i] = true
	}
	return ok
}

// matches is like check, but records no error if v does not match. It is used for subschemas that
// are allowed to fail, such as the alternatives of anyOf. It updates the seen argument only if v
// matches.
func (e *evaluator) matches(s *jsonschema.Schema, v value, seen marks) bool {
	var own marks
	if seen != nil {
		if !e.allocate(len(seen)) {
			return false
		}
		own = make(marks, len(seen))
	}
	e.quiet++
	ok := e.check(s, v, own)
	e.quiet--
	e.scratch += len(own)
	for i := range own {
		seen[i] = seen[i] || (ok && own[i])
	}
	return ok
}

func (e *evaluator) checkMember(s *jsonschema.Schema, name, v value) bool {
	ok := e.check(s, v, nil)
	if !ok && e.quiet == 0 {
		e.path = append(e.path, excerpt(name.text()))
	}
	return ok
}

func (e *evaluator) checkElement(s *jsonschema.Schema, i int, v value) bool {
	ok := e.check(s, v, nil)
	if !ok && e.quiet == 0 {
		e.path = append(e.path, strconv.Itoa(i))
	}
	return ok
}

// typeMasks maps each value tag to its jsonschema.Types bit mask. integerMask is the mask for the
// "integer" type.
var typeMasks, integerMask = func() (masks [tagObject + 1]jsonschema.Types, integer jsonschema.Types) {
	for tag := range masks {
		masks[tag].Add(value{byte(tag)}.typeName())
	}
	integer.Add("integer")
	return masks, integer
}()

// checkAnyType checks the "type", "const" and "enum" keywords, which apply to values of any type.
func (e *evaluator) checkAnyType(s *jsonschema.Schema, v value) bool {
	if t := s.Types; t != nil && *t&typeMasks[v[0]] == 0 {
		if *t&integerMask == 0 || v[0] != tagNumber || v.number().Float != math.Trunc(v.number().Float) {
			return e.fail(func() jsonschema.ErrorKind { return &kind.Type{Got: v.typeName(), Want: t.ToStrings()} })
		}
	}
	if s.Const == nil && s.Enum == nil {
		return true
	}
	if !e.charge(stepsPerVisit + len(v)/bytesPerCopyStep) {
		return false
	}
	operands := e.schema.operands[s]
	if s.Const != nil && operands.constant != string(v) {
		return e.fail(func() jsonschema.ErrorKind { return &kind.Const{Want: *s.Const} })
	}
	if s.Enum != nil && !operands.enum[string(v)] {
		return e.fail(func() jsonschema.ErrorKind {
			// Account for the work of building the error message, which lists all enum values.
			e.charge(stepsPerError * len(s.Enum.Values) / 10)
			return &kind.Enum{Want: s.Enum.Values}
		})
	}
	return true
}

// checkByType checks the keywords that are specific to the value's JSON type.
func (e *evaluator) checkByType(s *jsonschema.Schema, v value, seen marks) bool {
	switch v[0] {
	case tagNumber:
		return e.checkNumber(s, v.number())
	case tagString:
		return e.checkString(s, v.text())
	case tagArray:
		return e.checkArray(s, v) && e.checkElements(s, v, seen) && e.checkContains(s, v, seen)
	case tagObject:
		return e.checkObject(s, v) && e.checkMembers(s, v, seen)
	}
	return true
}

// checkSubschemas checks keywords such as $ref, not, allOf and anyOf, which validate v against
// other schemas.
func (e *evaluator) checkSubschemas(s *jsonschema.Schema, v value, seen marks) bool {
	if s.Ref != nil && !e.checkReference(s.Ref, v, seen) {
		return false
	}
	if s.RecursiveRef != nil && !e.check(s.RecursiveRef, v, seen) {
		return false
	}
	if s.Not != nil && e.matches(s.Not, v, nil) {
		return e.fail(func() jsonschema.ErrorKind { return &kind.Not{} })
	}
	for _, sub := range s.AllOf {
		if !e.check(sub, v, seen) {
			return false
		}
	}
	matched := len(s.AnyOf) == 0
	for _, sub := range s.AnyOf {
		matched = e.matches(sub, v, seen) || matched
		if matched && seen == nil {
			break
		}
	}
	if !matched {
		return e.failUnion(s.AnyOf, v, func() jsonschema.ErrorKind { return &kind.AnyOf{} })
	}
	first := -1
	for i, sub := range s.OneOf {
		if !e.matches(sub, v, seen) {
			continue
		}
		if first >= 0 {
			return e.fail(func() jsonschema.ErrorKind { return &kind.OneOf{Subschemas: []int{first, i}} })
		}
		first = i
	}
	if len(s.OneOf) > 0 && first < 0 {
		return e.failUnion(s.OneOf, v, func() jsonschema.ErrorKind { return &kind.OneOf{} })
	}
	if s.If == nil {
		return true
	}
	branch := s.Else
	if e.matches(s.If, v, seen) {
		branch = s.Then
	}
	return branch == nil || e.check(branch, v, seen)
}

func (e *evaluator) checkUnevaluated(s *jsonschema.Schema, v value, seen marks) bool {
	var name, child value
	for i, rest := 0, v.children(); len(rest) > 0; i++ {
		ok := e.charge(1)
		if v[0] == tagObject {
			name, child, rest = splitMember(rest)
			ok = ok && (seen[i] || e.checkMember(s, name, child))
		} else {
			child, rest = split(rest)
			ok = ok && (seen[i] || e.checkElement(s, i, child))
		}
		if !ok {
			return false
		}
	}
	return true
}

// decimal returns the shortest decimal number that rounds to n. Comparing these decimals instead of
// floats makes 0.3 an exact multiple of 0.1, as users expect.
func decimal(n entity.Number) *big.Rat {
	if i, ok := n.Int(); ok {
		return big.NewRat(i, 1)
	}
	r, _ := new(big.Rat).SetString(strconv.FormatFloat(n.Float, 'g', -1, 64)) // SetString cannot fail, because n is finite.
	return r
}

func (e *evaluator) checkNumber(s *jsonschema.Schema, n entity.Number) bool {
	if !hasNumericKeyword(s) {
		return true
	}
	switch operands := e.schema.operands[s]; {
	case s.Minimum != nil && n.Compare(operands.minimum) < 0:
		return e.fail(func() jsonschema.ErrorKind { return &kind.Minimum{Got: decimal(n), Want: s.Minimum} })
	case s.Maximum != nil && n.Compare(operands.maximum) > 0:
		return e.fail(func() jsonschema.ErrorKind { return &kind.Maximum{Got: decimal(n), Want: s.Maximum} })
	case s.ExclusiveMinimum != nil && n.Compare(operands.exclusiveMinimum) <= 0:
		return e.fail(func() jsonschema.ErrorKind { return &kind.ExclusiveMinimum{Got: decimal(n), Want: s.ExclusiveMinimum} })
	case s.ExclusiveMaximum != nil && n.Compare(operands.exclusiveMaximum) >= 0:
		return e.fail(func() jsonschema.ErrorKind { return &kind.ExclusiveMaximum{Got: decimal(n), Want: s.ExclusiveMaximum} })
	case s.MultipleOf != nil && !e.isMultiple(n, operands.multipleOf, s.MultipleOf):
		return e.fail(func() jsonschema.ErrorKind { return &kind.MultipleOf{Got: decimal(n), Want: s.MultipleOf} })
	}
	return true
}

// isMultiple reports whether n is a multiple of divisor. The caller passes the divisor twice: as a
// number and as an exact rational number.
func (e *evaluator) isMultiple(n, divisor entity.Number, exact *big.Rat) bool {
	i, isInt := n.Int()
	if d, ok := divisor.Int(); ok && isInt && d > 0 {
		return i%d == 0
	}
	_, a := math.Frexp(n.Float)
	_, b := math.Frexp(divisor.Float)
	return e.charge(200+2*(max(a, -a)+max(b, -b))) && new(big.Rat).Quo(decimal(n), exact).IsInt()
}

func (e *evaluator) checkString(s *jsonschema.Schema, text []byte) bool {
	if s.Format != nil && !e.checkFormat(s.Format, text) {
		return false
	}
	if s.MinLength != nil || s.MaxLength != nil {
		if !e.charge(len(text) / bytesPerScanStep) {
			return false
		}
		switch n := utf8.RuneCount(text); {
		case s.MinLength != nil && n < *s.MinLength:
			return e.fail(func() jsonschema.ErrorKind { return &kind.MinLength{Got: n, Want: *s.MinLength} })
		case s.MaxLength != nil && n > *s.MaxLength:
			return e.fail(func() jsonschema.ErrorKind { return &kind.MaxLength{Got: n, Want: *s.MaxLength} })
		}
	}
	if s.Pattern != nil && !e.matchPattern(s.Pattern, text) {
		return e.fail(func() jsonschema.ErrorKind { return &kind.Pattern{Got: excerpt(text), Want: s.Pattern.String()} })
	}
	return true
}

// checkFormat checks the "format" keyword. It rejects overly long strings, because the jsonschema
// library's format check cannot be interrupted and can allocate 16 times the size of the string.
// URIs are exempt from the length limit because they can embed data.
func (e *evaluator) checkFormat(f *jsonschema.Format, text []byte) bool {
	isURI := strings.HasPrefix(f.Name, "iri") || f.Name == "uri" || f.Name == "uri-reference"
	if len(text) > maxFormatted && !isURI {
		return e.halt(errTooCostly)
	}
	perByte := 2
	if strings.HasPrefix(f.Name, "idn-") || f.Name == "uri-template" {
		perByte = 20
	}
	if !e.charge(100 + perByte*len(text)) {
		return false
	}
	var err error
	if f.Name != "regex" {
		err = validateFormat(f, string(text))
	} else if _, err = regex.Parse(string(text), e.meter); errors.Is(err, regex.ErrTooComplex) {
		return e.halt(errTooCostly)
	}
	return err == nil || e.fail(func() jsonschema.ErrorKind {
		return &kind.Format{Got: excerpt(text), Want: f.Name, Err: errors.New(fault.Ellipsize(err.Error(), maxReason) + formatHints[f.Name])}
	})
}

// formatHints holds suffixes for error messages that do not state what a format requires.
var formatHints = map[string]string{
	"date-time": "; it must have seconds and an offset, as in 2030-01-31T09:00:00Z",
	"time":      "; it must have seconds and an offset, as in 09:00:00Z",
}

// withoutFraction removes the fraction from the seconds of a duration. RFC 3339 has no fractions,
// but ISO 8601 and the libraries that generate schemas do.
func withoutFraction(duration string) string {
	i := strings.IndexAny(duration, ".,")
	if i >= 0 && i+2 < len(duration) && strings.TrimLeft(duration[i+1:], "0123456789") == "S" {
		return duration[:i] + "S"
	}
	return duration
}

func (e *evaluator) checkArray(s *jsonschema.Schema, v value) bool {
	switch n := v.count(); {
	case s.MinItems != nil && n < *s.MinItems:
		return e.fail(func() jsonschema.ErrorKind { return &kind.MinItems{Got: n, Want: *s.MinItems} })
	case s.MaxItems != nil && n > *s.MaxItems:
		return e.fail(func() jsonschema.ErrorKind { return &kind.MaxItems{Got: n, Want: *s.MaxItems} })
	case s.UniqueItems && n > 1:
		return e.checkUnique(v)
	}
	return true
}

// checkUnique checks the "uniqueItems" keyword, using an open-addressing hash table of element
// offsets. The hash seed is random, so a client cannot construct collisions.
func (e *evaluator) checkUnique(v value) bool {
	size := 2 * v.count()
	if !e.allocate(4 * size) {
		return false
	}
	defer func() { e.scratch += 4 * size }()
	offsets, seed := make([]uint32, size), maphash.MakeSeed()
	var element value
	for i, rest := 0, v.children(); len(rest) > 0; i++ {
		offset := len(v) - len(rest)
		element, rest = split(rest)
		if !e.charge(2*stepsPerVisit + len(element)/bytesPerCopyStep) {
			return false
		}
		slot := maphash.Bytes(seed, element) % uint64(size)
		for ; offsets[slot] != 0; slot = (slot + 1) % uint64(size) {
			if bytes.HasPrefix(v[offsets[slot]:], element) {
				return e.fail(func() jsonschema.ErrorKind {
					earlier := 0
					for before := []byte(v[9:offsets[slot]]); len(before) > 0; earlier++ {
						_, before = split(before)
					}
					return &kind.UniqueItems{Duplicates: [2]int{earlier, i}}
				})
			}
		}
		offsets[slot] = uint32(offset)
	}
	return true
}

// checkElements checks prefixItems and items, or items and additionalItems in earlier drafts.
func (e *evaluator) checkElements(s *jsonschema.Schema, v value, seen marks) bool {
	prefix, others := s.PrefixItems, s.Items2020
	switch items := s.Items.(type) {
	case *jsonschema.Schema:
		others = items
	case []*jsonschema.Schema:
		prefix = items
		others, _ = s.AdditionalItems.(*jsonschema.Schema)
	}
	allowed, isBool := s.AdditionalItems.(bool)
	if extra := v.count() - len(prefix); isBool && !allowed && extra > 0 {
		return e.fail(func() jsonschema.ErrorKind { return &kind.AdditionalItems{Count: extra} })
	}
	var element value
	for i, rest := 0, v.children(); len(rest) > 0; i++ {
		sub := others
		if i < len(prefix) {
			sub = prefix[i]
		}
		if sub == nil && !allowed {
			break
		}
		element, rest = split(rest)
		if !e.charge(1) || (sub != nil && !e.checkElement(sub, i, element)) {
			return false
		}
		seen.set(i)
	}
	return true
}

func (e *evaluator) checkContains(s *jsonschema.Schema, v value, seen marks) bool {
	if s.Contains == nil {
		return true
	}
	matched := 0
	var element value
	for i, rest := 0, v.children(); len(rest) > 0 && e.stopped == nil; i++ {
		element, rest = split(rest)
		if e.matches(s.Contains, element, nil) {
			matched++
			if s.DraftVersion >= 2020 {
				seen.set(i)
			}
		}
	}
	switch {
	case s.MinContains == nil && matched == 0:
		return e.fail(func() jsonschema.ErrorKind { return &kind.Contains{} })
	case s.MinContains != nil && matched < *s.MinContains:
		return e.fail(func() jsonschema.ErrorKind {
			return &countError{keyword: "minContains", got: matched, want: *s.MinContains}
		})
	case s.MaxContains != nil && matched > *s.MaxContains:
		return e.fail(func() jsonschema.ErrorKind {
			return &countError{keyword: "maxContains", got: matched, want: *s.MaxContains}
		})
	}
	return true
}

// countError describes a violation of minContains or maxContains. It is used instead of the
// jsonschema library's errors for these keywords, because those list every matching element.
type countError struct {
	kind.Contains
	keyword   string
	got, want int
}

func (e *evaluator) checkObject(s *jsonschema.Schema, v value) bool {
	switch n := v.count(); {
	case s.MinProperties != nil && n < *s.MinProperties:
		return e.fail(func() jsonschema.ErrorKind { return &kind.MinProperties{Got: n, Want: *s.MinProperties} })
	case s.MaxProperties != nil && n > *s.MaxProperties:
		return e.fail(func() jsonschema.ErrorKind { return &kind.MaxProperties{Got: n, Want: *s.MaxProperties} })
	}
	if missing, ok := e.findMissing(v, s.Required); ok {
		return e.fail(func() jsonschema.ErrorKind { return &kind.Required{Missing: missing} })
	}
	return true
}

// findMissing reports whether an object lacks any of the required property names, which must be
// sorted. It also returns the missing names, unless error reporting is suppressed.
func (e *evaluator) findMissing(object value, required []string) (missing []string, found bool) {
	rest := object.children()
	for _, want := range required {
		order := -1
		for order < 0 && len(rest) > 0 {
			name, _, after := splitMember(rest)
			if !e.charge(2 + len(want)/bytesPerCopyStep) {
				return nil, true
			}
			order = 1
			if string(name.text()) < want {
				order, rest = -1, after
			} else if string(name.text()) == want {
				order = 0
			}
		}
		if order != 0 && e.quiet > 0 {
			return nil, true
		}
		if order != 0 && len(missing) < maxListed {
			missing = append(missing, want)
		}
	}
	return missing, len(missing) > 0
}

// checkMembers checks the keywords that apply to each member of an object.
func (e *evaluator) checkMembers(s *jsonschema.Schema, v value, seen marks) bool {
	constrainsValues := len(s.Properties)+len(s.PatternProperties) > 0 || s.AdditionalProperties != nil
	if !constrainsValues && s.PropertyNames == nil && !hasDependencies(s) {
		return true
	}
	var name, child value
	for i, rest := 0, v.children(); len(rest) > 0; i++ {
		name, child, rest = splitMember(rest)
		if !e.charge(stepsPerVisit + len(name)/bytesPerScanStep) {
			return false
		}
		sub, evaluated := s.Properties[string(name.text())]
		if evaluated && !e.checkMember(sub, name, child) {
			return false
		}
		for re, sub := range s.PatternProperties {
			if e.matchPattern(re, name.text()) {
				evaluated = true
				if !e.checkMember(sub, name, child) {
					return false
				}
			}
		}
		if !evaluated && !e.checkAdditional(s, name, child) {
			return false
		}
		if evaluated || s.AdditionalProperties != nil {
			seen.set(i)
		}
		if s.PropertyNames != nil && !e.matches(s.PropertyNames, name, nil) {
			return e.fail(func() jsonschema.ErrorKind { return &kind.PropertyNames{Property: excerpt(name.text())} })
		}
		if hasDependencies(s) && !e.checkDependencies(s, v, name.text(), seen) {
			return false
		}
	}
	return true
}

func (e *evaluator) checkAdditional(s *jsonschema.Schema, name, v value) bool {
	switch additional := s.AdditionalProperties.(type) {
	case bool:
		return additional || e.fail(func() jsonschema.ErrorKind {
			return &kind.AdditionalProperties{Properties: []string{excerpt(name.text())}}
		})
	case *jsonschema.Schema:
		return e.checkMember(additional, name, v)
	}
	return true
}

func hasDependencies(s *jsonschema.Schema) bool {
	return len(s.Dependencies)+len(s.DependentRequired)+len(s.DependentSchemas) > 0
}

// checkDependencies checks the constraints that apply to an object because it contains the named
// member.
func (e *evaluator) checkDependencies(s *jsonschema.Schema, object value, name []byte, seen marks) bool {
	for _, dependency := range [...]any{s.Dependencies[string(name)], s.DependentSchemas[string(name)]} {
		if sub, _ := dependency.(*jsonschema.Schema); sub != nil && !e.check(sub, object, seen) {
			return false
		}
	}
	legacy, _ := s.Dependencies[string(name)].([]string)
	for _, required := range [...][]string{legacy, s.DependentRequired[string(name)]} {
		if missing, ok := e.findMissing(object, required); ok {
			return e.fail(func() jsonschema.ErrorKind { return &kind.DependentRequired{Prop: excerpt(name), Missing: missing} })
		}
	}
	return true
}
