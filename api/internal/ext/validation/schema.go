package validation

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"net/url"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/santhosh-tekuri/jsonschema/v6"
	"github.com/santhosh-tekuri/jsonschema/v6/kind"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Limits on a schema, in addition to the size limit [entity.MaxSchema].
const (
	maxParts = 5_000 // maximum number of subschemas and enum values that apply to the same value
	// maxCompileSteps limits the estimated work of compiling a schema. Compiling the schema's
	// regular expressions has a separate budget of the same size.
	maxCompileSteps = 40_000_000
	maxSchemaDepth  = 128      // maximum nesting depth of the schema's JSON
	maxPointerBytes = 2 << 20  // maximum total length of the JSON pointers to all values in the schema, in bytes
	maxFormatted    = 64 << 10 // maximum length of a string whose format is checked, in bytes; URIs are exempt
)

// Placeholder base URLs of a schema. They do not refer to resources that can be fetched.
const (
	schemaURL = "urn:trellis:schema"
	// nestedIDsURL is used only if a schema has a duplicate ID or is recursive with the URN. Every
	// relative $id or $ref resolves against a URN to the URN itself, so a reference to another file
	// would appear to be recursion. Stored schemas may depend on that resolution.
	nestedIDsURL = "https://schema.invalid/"
)

// compiled is the result of compiling a schema. It is immutable.
type compiled struct {
	problem string // reason the schema is invalid; if it is not empty, all other fields except memory are unset
	memory  int    // estimated bytes retained

	root     *jsonschema.Schema
	operands map[*jsonschema.Schema]*operands
	depth    int // maximum nesting depth of the subschemas; if recursive, of those for one value
	paths    *model.Paths
	times    []string // result of [model.Paths.Times]

	largestPatterns                          [2]*pattern
	recursive                                bool
	usesScratch, usesFormat, usesRegexFormat bool
}

// operands holds the values of a subschema's keywords, converted to the form that the evaluator
// compares against.
type operands struct {
	constant string          // encoded value of the const keyword
	enum     map[string]bool // encoded values of the enum keyword

	minimum, maximum, exclusiveMinimum, exclusiveMaximum, multipleOf entity.Number
}

func invalidSchema(err error) *compiled {
	return &compiled{problem: fault.Ellipsize(strings.NewReplacer(schemaURL, "", nestedIDsURL, "").Replace(err.Error()), maxReason), memory: 2 * maxReason}
}

// document is a decoded schema, with the quantities that determine the cost of compiling it.
type document struct {
	root any
	text string // the schema's JSON

	values, subschemas int // number of JSON values, and number of potential subschemas (objects and booleans)
	depthSum           int // sum of the depths of all values
	pointerBytes       int
	depth              int
	comparisons        int // number of comparisons that the metaschema's uniqueItems checks may need
	refs               int
	targets            map[string]bool
	arrays             map[string]bool // names of the properties that hold an array, as a JSON pointer spells them
	ids, idBytes       int
	baseBytes          int  // maximum total length of nested IDs, which bounds the length of a base URL
	external           bool // whether a $ref may cause a metaschema to be loaded
}

func decodeDocument(text string) (*document, error) {
	d := &document{text: text, targets: map[string]bool{}, arrays: map[string]bool{"allOf": true, "anyOf": true}} // The metaschemas have these arrays.
	root, err := jsonschema.UnmarshalJSON(strings.NewReader(text))
	if err == nil {
		d.root, err = roundNumbers(root)
	}
	if err != nil {
		return nil, err
	}
	d.measure(d.root, "", "", 0, 0, 0)
	if d.depth > maxSchemaDepth || d.pointerBytes > maxPointerBytes || d.compileSteps() > maxCompileSteps {
		return nil, errors.New("schema is too complex to compile; use fewer subschemas or references")
	}
	for target := range d.targets {
		if d.respellsIndex(target) {
			return nil, fmt.Errorf("array index in reference %.100q must have no sign and no leading zeros", target)
		}
	}
	return d, nil
}

// roundNumbers converts the numbers of a decoded value to float64, except for the large integers
// within int64. The cost of the library's exact arithmetic would otherwise be unbounded.
func roundNumbers(v any) (_ any, err error) {
	switch v := v.(type) {
	case json.Number:
		n, ok := entity.ParseNumber(string(v))
		if !ok {
			return nil, fmt.Errorf("number %.40s is out of range", v)
		}
		if i, ok := n.Int(); ok && isLargeInteger(n.Float) {
			return json.Number(strconv.FormatInt(i, 10)), nil
		}
		return n.Float, nil
	case []any:
		for i := range v {
			v[i], err = roundNumbers(v[i])
			if err != nil {
				break
			}
		}
	case map[string]any:
		for name, member := range v {
			v[name], err = roundNumbers(member)
			if err != nil {
				break
			}
		}
	}
	return v, err
}

var pointerEscaper = strings.NewReplacer("~", "~0", "/", "~1")

// respellsIndex reports whether a reference may select an array element by an index such as 01,
// which RFC 6901 forbids. The jsonschema library compiles the element again for each spelling.
func (d *document) respellsIndex(ref string) bool {
	_, pointer, _ := strings.Cut(ref, "#")
	pointer, _ = url.PathUnescape(pointer) // The library rejects an invalid escape.
	inArray := false
	for token := range strings.SplitSeq(strings.TrimPrefix(pointer, "/"), "/") {
		index, err := strconv.Atoi(token)
		isIndex := inArray && err == nil
		if isIndex && token != strconv.Itoa(index) {
			return true
		}
		inArray = isIndex || d.arrays[token]
	}
	return false
}

// schemaContainers are the keywords whose elements count as subschemas even if they are invalid,
// because the library builds a tree of errors for each.
var schemaContainers = []string{"allOf", "anyOf", "oneOf", "prefixItems", "properties", "patternProperties", "dependentSchemas", "dependencies", "$defs", "definitions"}

// measure adds the JSON value v and its descendants to the document's statistics. The name argument
// is the name of the property that holds v, and parent is the name of the enclosing property. The
// base argument is the total length of the enclosing IDs.
func (d *document) measure(v any, parent, name string, depth, pointer, base int) {
	d.depth = max(d.depth, depth)
	d.values++
	d.depthSum += depth
	d.pointerBytes += pointer
	_, isObject := v.(map[string]any)
	_, isBool := v.(bool)
	inSchemaPosition := slices.Contains(schemaContainers, parent) || (parent == "items" && name == "")
	if isBool || isObject || inSchemaPosition {
		d.subschemas++
	}
	switch v := v.(type) {
	case []any:
		d.arrays[pointerEscaper.Replace(name)] = true
		before, rivals := d.values, min(len(v), 20)
		for _, element := range v {
			n := d.values
			d.measure(element, name, "", depth+1, pointer+4, base)
			if d.values > n+1 {
				rivals++
			}
		}
		// The jsonschema library checks the array values of the following keywords for duplicates,
		// which can take quadratic time. In a short array, the library compares all pairs of
		// elements. In a long array, it compares only elements whose hashes collide, but a client
		// can construct nested arrays and objects that all collide.
		if name == "enum" || name == "required" || name == "type" || strings.HasPrefix(parent, "dependen") {
			d.comparisons += rivals * (d.values - before) / 2
		}
	case map[string]any:
		before := d.idBytes
		for key, child := range v {
			if text, ok := child.(string); ok {
				d.measureKeyword(key, text)
			}
		}
		base += d.idBytes - before
		d.baseBytes = max(d.baseBytes, base)
		for key, child := range v {
			d.measure(child, name, key, depth+1, pointer+1+len(key), base)
		}
	}
}

func (d *document) measureKeyword(name, text string) {
	switch name {
	case "$ref", "$recursiveRef", "$dynamicRef":
		d.refs++
		d.targets[text] = true
		d.external = d.external || !strings.HasPrefix(text, "#")
	case "$id", "id":
		d.ids++
		d.idBytes += len(text)
	}
}

// compileSteps estimates the work needed to compile the document with the jsonschema library, whose
// compiler cannot be interrupted.
func (d *document) compileSteps() int {
	targets := len(d.targets)
	// If the document declares several schema IDs, identical $ref strings can resolve to different
	// subschemas, so count each reference as a distinct target.
	if d.ids > 1 {
		targets = d.refs
	}
	// Estimate the cost of metaschema validation. The jsonschema compiler validates the whole
	// document once. It validates the target of a $ref again if that target is not under a keyword
	// that normally holds subschemas.
	validation := d.subschemas*2_000 + d.values*500 + d.comparisons*100
	steps := validation + validation*min(targets, d.depthSum/d.values)/2
	steps += (10+d.depth/4)*d.pointerBytes + 50*d.depthSum
	// The jsonschema compiler searches its list of subschemas linearly, so the cost is quadratic.
	steps += d.subschemas * (d.subschemas + d.pointerBytes/256) / 2
	// The jsonschema compiler copies its state for each distinct $ref target.
	steps += targets * (10*d.subschemas + 50*d.ids)
	steps += (d.ids + d.refs) * (2*d.idBytes + 30*d.baseBytes + 5*d.ids) // The compiler resolves a URL for each ID and reference.
	if d.external {
		steps += 2_000_000
	}
	return steps
}

// retained estimates the memory used by the compiled schema in bytes, excluding its regular
// expressions and operands.
func (d *document) retained() int {
	n := 8*len(d.text) + 128*d.values + 1024*d.subschemas + 8*d.pointerBytes
	if d.external { // Each schema has its own copy of the metaschemas that it refers to.
		n += min(d.refs, 5) * (256 << 10)
	}
	return n
}

// compile compiles a schema document. The default dialect is JSON Schema draft 2020-12. If the
// session stops, the result is meaningless.
func (s *Session) compile(d *document) *compiled {
	patterns := &patternCompiler{session: s, patterns: map[string]*pattern{}}
	compileAt := func(base string) (*jsonschema.Schema, error) {
		library := jsonschema.NewCompiler()
		registerFormats(library)
		library.UseLoader(noLoader{})
		library.UseRegexpEngine(patterns.compile)
		if err := library.AddResource(base, d.root); err != nil {
			return nil, err
		}
		return library.Compile(base)
	}
	c := &compiled{operands: map[*jsonschema.Schema]*operands{}}
	var err error
	var duplicate *jsonschema.DuplicateIDError
	c.root, err = compileAt(schemaURL)
	hasExternalCycle := err == nil && d.external && newGraph(c.root, subschemas).cycle != nil
	if errors.As(err, &duplicate) || hasExternalCycle {
		c.root, err = compileAt(nestedIDsURL)
	}
	if errors.As(err, &duplicate) && s.charge(d.compileSteps()) {
		replaceCopies(d.root)
		c.root, err = compileAt(nestedIDsURL)
	}
	if errors.As(err, &duplicate) {
		err = fmt.Errorf("%w; give each type its own $id, or declare it once and refer to it with $ref", err)
	}
	// The compiled schema keeps a reference to the pattern compiler. Clear the compiler's session,
	// so that the cached schema does not keep the request's memory alive.
	patterns.session = nil
	if err == nil {
		err = c.prepareAll(s)
	}
	if err != nil {
		return invalidSchema(firstCause(err))
	}
	c.paths = model.SchemaPaths(d.text)
	c.times = c.paths.Times(nil)
	for _, path := range c.times {
		c.memory += 2*16 + len(path) // The list may have twice as many string headers as it needs.
	}
	c.largestPatterns = patterns.largest()
	c.memory += d.retained() + patterns.memory + model.BytesPerStep*c.paths.Size
	c.root = c.makeNullableOptional(c.root, map[*jsonschema.Schema]*jsonschema.Schema{})
	return c
}

// replaceCopies replaces each exact copy of a subschema that has an ID with a reference, because
// generators repeat such a subschema wherever it is used.
func replaceCopies(root any) {
	originals := map[string]any{} // by ID
	var copies []map[string]any
	var visit func(v any, isContainer bool) // The keys of a container are not keywords.
	visit = func(v any, isContainer bool) {
		list, _ := v.([]any)
		for _, element := range list {
			visit(element, false)
		}
		object, _ := v.(map[string]any)
		if id, ok := object["$id"].(string); ok && object["$ref"] == nil {
			if originals[id] == nil {
				originals[id] = v
			} else if reflect.DeepEqual(originals[id], v) {
				copies = append(copies, object)
				return
			}
		}
		for _, key := range slices.Sorted(maps.Keys(object)) {
			if isContainer || !slices.Contains([]string{"const", "enum", "default", "examples"}, key) {
				visit(object[key], !isContainer && slices.Contains(schemaContainers, key))
			}
		}
	}
	visit(root, false)
	for _, object := range copies {
		id := object["$id"]
		clear(object)
		object["$ref"] = id
	}
}

// firstCause reduces a metaschema violation to its first cause, because formatting all causes can
// take far more memory than the schema.
func firstCause(err error) error {
	var violation *jsonschema.SchemaValidationError
	var cause *jsonschema.ValidationError
	if !errors.As(err, &violation) || !errors.As(violation.Err, &cause) {
		return err
	}
	for len(cause.Causes) > 0 {
		cause = cause.Causes[0]
	}
	if format, ok := cause.ErrorKind.(*kind.Format); ok { // A long pattern would displace the reason.
		format.Got = fault.Ellipsize(fmt.Sprint(format.Got), maxExcerpt)
	}
	return fmt.Errorf("schema does not match the metaschema: %w", cause)
}

// noLoader rejects references to other documents.
type noLoader struct{}

// Load implements [jsonschema.URLLoader].
func (noLoader) Load(url string) (any, error) {
	return nil, errors.New("external reference " + fault.Ellipsize(url, maxExcerpt) + " is not supported; copy its target into $defs")
}

// prepare precomputes the data that the evaluator needs for one subschema.
func (c *compiled) prepare(session *Session, s *jsonschema.Schema) (err error) {
	slices.Sort(s.Required)
	for _, names := range s.DependentRequired {
		slices.Sort(names)
	}
	for _, dependency := range s.Dependencies {
		names, _ := dependency.([]string)
		slices.Sort(names)
	}
	c.usesScratch = c.usesScratch || s.UniqueItems || s.UnevaluatedItems != nil || s.UnevaluatedProperties != nil
	c.usesFormat = c.usesFormat || s.Format != nil
	c.usesRegexFormat = c.usesRegexFormat || (s.Format != nil && s.Format.Name == "regex")
	if s.Const == nil && s.Enum == nil && !hasNumericKeyword(s) {
		return nil
	}
	c.operands[s], err = c.operandsOf(session, s)
	return err
}

// subschemas returns the immediate subschemas of s, including the targets of its references.
func subschemas(s *jsonschema.Schema) []*jsonschema.Schema {
	all := slices.Concat(inPlaceSubschemas(s), s.PrefixItems, []*jsonschema.Schema{s.PropertyNames, s.UnevaluatedProperties, s.Contains, s.Items2020, s.UnevaluatedItems})
	all = slices.AppendSeq(all, maps.Values(s.Properties))
	all = slices.AppendSeq(all, maps.Values(s.PatternProperties))
	for _, v := range []any{s.AdditionalProperties, s.Items, s.AdditionalItems} {
		switch v := v.(type) {
		case *jsonschema.Schema:
			all = append(all, v)
		case []*jsonschema.Schema:
			all = append(all, v...)
		}
	}
	return slices.DeleteFunc(all, func(s *jsonschema.Schema) bool { return s == nil })
}

func hasNumericKeyword(s *jsonschema.Schema) bool {
	return s.Minimum != nil || s.Maximum != nil || s.ExclusiveMinimum != nil || s.ExclusiveMaximum != nil || s.MultipleOf != nil
}

func (c *compiled) operandsOf(session *Session, s *jsonschema.Schema) (o *operands, err error) {
	number := func(r *big.Rat) entity.Number {
		switch {
		case r == nil:
			return entity.Number{}
		case r.IsInt() && r.Num().IsInt64():
			return entity.Int(r.Num().Int64())
		}
		f, _ := r.Float64() // No precision is lost; see roundNumbers.
		return entity.Float(f)
	}
	encode := func(v any) string {
		text, failed := json.Marshal(v)
		e := newEncoder(session, extentOf(text))
		if failed != nil || !e.encode(text, 1) {
			err = errors.New(`value of "const" or "enum" is too complex`)
		}
		c.memory += 2 * len(e.out) // Constants can contain each other, so the size of the schema is no bound.
		return string(e.out)
	}
	o = &operands{
		minimum: number(s.Minimum), maximum: number(s.Maximum), multipleOf: number(s.MultipleOf),
		exclusiveMinimum: number(s.ExclusiveMinimum), exclusiveMaximum: number(s.ExclusiveMaximum),
	}
	if s.Const != nil {
		o.constant = encode(*s.Const)
	}
	if s.Enum != nil {
		o.enum = make(map[string]bool, len(s.Enum.Values))
		for _, v := range s.Enum.Values {
			o.enum[encode(v)] = true
		}
	}
	return o, err
}

// scratchFor returns the number of bytes that the evaluator may allocate to check uniqueItems,
// unevaluatedItems and unevaluatedProperties.
func (c *compiled) scratchFor(x extent) int {
	if !c.usesScratch {
		return 0
	}
	return 8<<10 + 16*x.values
}

// memoryFor returns an upper bound on the peak memory needed to validate an entity, in bytes.
func (c *compiled) memoryFor(x extent) int {
	n := x.memory() + c.scratchFor(x) + bytesPerResult*c.resultsFor(x) + 2048*c.nestingFor(x) // Allow 2 KiB of stack for each level of schema nesting.
	for _, p := range c.largestPatterns {
		if p != nil {
			n += p.MatchMemory(x.bytes)
		}
	}
	if c.usesFormat {
		n += 6*x.bytes + 20*min(x.bytes, maxFormatted)
	}
	if c.usesRegexFormat {
		n += 8<<20 + 256*min(x.bytes, maxFormatted)
	}
	return n
}

// makeNullableOptional makes the nullable top-level properties of a subschema optional. The server
// removes a property whose value is null, so a schema that requires a nullable property would
// otherwise reject a body that conforms to it. Schema generators describe nullable properties in
// this way. For a recursive schema, the result is a copy, because nested objects keep their nulls.
func (c *compiled) makeNullableOptional(original *jsonschema.Schema, done map[*jsonschema.Schema]*jsonschema.Schema) *jsonschema.Schema {
	if original == nil || done[original] != nil {
		return done[original]
	}
	s := original
	if c.recursive {
		s = new(*original)
		c.operands[s] = c.operands[original]
		c.memory += 1024 + 16*len(s.Required)
	}
	done[original] = s
	s.Required = slices.DeleteFunc(slices.Clone(s.Required), func(name string) bool { return declaresNull(s.Properties[name]) })
	s.Ref = c.makeNullableOptional(s.Ref, done)
	for _, branches := range []*[]*jsonschema.Schema{&s.AllOf, &s.AnyOf, &s.OneOf} {
		*branches = slices.Clone(*branches)
		for i, branch := range *branches {
			(*branches)[i] = c.makeNullableOptional(branch, done)
		}
	}
	return s
}

// declaresNull reports whether a subschema, which may be nil, explicitly allows null.
func declaresNull(s *jsonschema.Schema) bool {
	switch {
	case s == nil:
		return false
	case s.Enum != nil:
		return slices.Contains(s.Enum.Values, nil)
	case s.Types != nil:
		return slices.Contains(s.Types.ToStrings(), "null")
	}
	return declaresNull(s.Ref) || slices.ContainsFunc(s.AnyOf, declaresNull) || slices.ContainsFunc(s.OneOf, declaresNull)
}

// unsatisfiable returns the reason why no entity can conform to a schema, or "" if it finds none.
// known caches the results, because thousands of references can resolve to the same subschema.
func unsatisfiable(s *jsonschema.Schema, known map[*jsonschema.Schema]string) string {
	reason, ok := known[s]
	if !ok {
		reason = findContradiction(s, known)
		known[s] = reason
	}
	return reason
}

// findContradiction implements [unsatisfiable] for a subschema whose result is not cached.
func findContradiction(s *jsonschema.Schema, known map[*jsonschema.Schema]string) string {
	if s.Types != nil && !slices.Contains(s.Types.ToStrings(), "object") {
		return "an entity is an object, but the type of the schema does not allow objects"
	}
	for _, name := range s.Required {
		if schema.Dropped(name) && !casefold.Equal(name, command.FileMetadata) {
			return fmt.Sprintf("it requires %q, which is a system property that the schema never sees; use another name", name)
		}
		if s.AdditionalProperties == false && s.Properties[name] == nil && len(s.PatternProperties) == 0 {
			return fmt.Sprintf("it requires %.100q, but does not declare it and allows no additional properties", name)
		}
	}
	for _, part := range append([]*jsonschema.Schema{s.Ref}, s.AllOf...) {
		if part != nil {
			if reason := unsatisfiable(part, known); reason != "" {
				return reason
			}
		}
	}
	for _, branches := range [][]*jsonschema.Schema{s.AnyOf, s.OneOf} {
		var reason string
		for _, branch := range branches {
			reason = unsatisfiable(branch, known)
			if reason == "" {
				break
			}
		}
		if reason != "" {
			return reason
		}
	}
	return ""
}
