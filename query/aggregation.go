package query

import (
	"cmp"
	"encoding/binary"
	"errors"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/index"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/cond"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

const (
	// aggregateKeyFactor is the factor by which the key limit of a total or an aggregate exceeds
	// [Config.MaxKeys].
	aggregateKeyFactor = 10
	maxGroupBytes      = 16 << 20 // maximum total size of the strings in a result
	groupSize          = 160      // memory of a group, excluding its cells and accumulators
	cellSize           = 64
	accumulatorSize    = 152
)

// Aggregation is the result of an aggregate query. It is not safe for concurrent use.
type Aggregation struct {
	spec     *ql.Aggregate
	grouping []int     // indexes of the outputs that define groups
	computed []int     // indexes of the outputs that need an accumulator
	periods  []periods // by output

	groups  map[string]*group
	matches int64  // number of entities
	work    int64  // number of combinations of an entity and a group in this query or live update
	size    int    // memory in use, in bytes
	strings int    // total size of the strings in the result, in bytes
	index   string // name of the index that provided the values; empty if there is none

	maxGroups int
	maxWork   int64
	maxSize   int          // limit on size during a live update; 0 before the first one
	meter     *searchMeter // of the running query or live update; nil between them, so that no work is free

	current entityValues
}

// cell is a value in a row. The zero value is null. If a number is an integer for which
// [entity.IsAmbiguousInteger] is true, String holds its digits. See also [hugeCell].
type cell struct {
	entity.Value
	spelling string // JSON encoding of a string or an ambiguous integer as an entity has it, or of a sum
}

func numberCell(n entity.Number) cell {
	return cell{Value: entity.Value{Class: entity.NumberClass, Number: n}}
}

// mayBeAmbiguous reports whether a value can be the result of rounding an integer beyond int64.
func mayBeAmbiguous(v *entity.Value) bool { return math.Abs(v.Number.Float) >= 1<<63 }

// isIncomplete reports whether an ascending index encoding can represent several values.
func isIncomplete(encoded []byte) bool {
	if encoded[0] != keys.ClassNumber {
		return isTruncated(encoded)
	}
	return mayBeAmbiguous(&entity.Value{Number: keys.DecodeNumber(encoded, false)})
}

// compare orders two values as "order by" does: by class, and within a class by value. Null is
// last in both directions.
func (c *cell) compare(o *cell, descending bool) int {
	if c.Class != o.Class {
		return cmp.Compare(c.Class-1, o.Class-1) // The class of null wraps around.
	}
	order := cmp.Or(c.Number.Compare(o.Number), bit(c.Bool)-bit(o.Bool))
	if order == 0 && c.Class == entity.StringClass {
		order = strings.Compare(c.String, o.String)
	} else if order == 0 && c.String != o.String {
		order = c.compareDigits(o)
	}
	if descending {
		return -order
	}
	return order
}

// compareDigits orders two integers that round to the same float64.
func (c *cell) compareDigits(o *cell) int {
	rounded := strconv.FormatFloat(c.Number.Float, 'f', -1, 64)
	if i, ok := c.Number.Int(); ok {
		rounded = strconv.FormatInt(i, 10)
	}
	x := cmp.Or(c.String, rounded)
	y := cmp.Or(o.String, rounded)
	order := cmp.Or(len(x)-len(y), strings.Compare(x, y))
	if c.Number.Float < 0 {
		return -order
	}
	return order
}

// appendKey appends an encoding in which two cells are equal exactly if their values are.
func (c *cell) appendKey(dst []byte) []byte {
	dst = append(dst, byte(c.Class), byte(bit(c.Bool)))
	if c.Class == entity.NumberClass {
		dst = keys.AppendNumber(dst, c.Number)
	}
	return append(binary.AppendUvarint(dst, uint64(len(c.String))), c.String...)
}

// group is a row of an aggregation.
type group struct {
	cells        []cell // one for each grouping output
	accumulators []accumulator
	count        int64
	newest       uint64 // age of the entity that spells the cells; 0 if that entity was removed
}

// accumulator computes sum, avg, min or max.
type accumulator struct {
	sum     decimalSum
	best    cell   // the minimum or maximum, or the rounded result of sum if rounded is true
	holder  uint64 // age of the entity that has the minimum or maximum
	rounded bool
}

// newAggregation returns an empty aggregation for the request, or nil if the request is invalid.
func (s *search) newAggregation() *Aggregation {
	if s.req.MaxGroups == 0 || s.after != nil {
		s.fail(fault.New(fault.IllegalArgument, "this request does not support aggregates"))
		return nil
	}
	spec := s.req.Query.Aggregate
	a := &Aggregation{spec: spec, maxGroups: s.req.MaxGroups, maxWork: aggregateKeyFactor * int64(s.cfg.MaxKeys), meter: &s.meter}
	s.meter.limit += (aggregateKeyFactor - 1) * s.cfg.MaxKeys
	a.current = entityValues{aggregation: a, outputs: map[string][]int{}, values: make([]outputValues, len(spec.Outputs))}
	for i, o := range spec.Outputs {
		zone, _ := o.Location()
		a.periods = append(a.periods, periods{kind: o.Func, zone: zone})
		if o.Func == ql.Count {
			continue
		}
		if o.Func.Groups() {
			a.grouping = append(a.grouping, i)
		} else {
			a.computed = append(a.computed, i)
		}
		if !cond.IsSystem(o.Property) && a.current.outputs[o.Property] == nil {
			a.current.paths = append(a.current.paths, o.Property)
		}
		a.current.outputs[o.Property] = append(a.current.outputs[o.Property], i)
	}
	a.reset()
	return a
}

// reset removes all entities and releases their memory. The query must not have finished.
func (a *Aggregation) reset() {
	a.meter.retained -= a.size
	a.groups = map[string]*group{}
	a.matches = 0
	a.work = 0
	a.size = 0
	a.strings = 0
	if len(a.grouping) == 0 {
		a.groups[""] = &group{accumulators: make([]accumulator, len(a.computed))}
	}
}

func (a *Aggregation) countsOnly() bool { return len(a.computed) == 0 }

func errTooManyGroups(limit int) error {
	return fault.New(fault.QueryTooCostly, "aggregate must have at most %d groups and %d bytes of values; add a condition", limit, maxGroupBytes)
}

// retain accounts for more memory, or less if the arguments are negative. text is the part that
// strings of the result use.
func (a *Aggregation) retain(bytes, text int) error {
	a.size += bytes
	a.strings += text
	if a.strings > maxGroupBytes || (a.maxSize > 0 && a.size > a.maxSize) {
		return errTooManyGroups(a.maxGroups)
	}
	return a.meter.retain(bytes)
}

// groupOf returns the group with the given cells, and creates it if necessary.
func (a *Aggregation) groupOf(cells []cell) (*group, error) {
	key := a.current.key[:0]
	for i := range cells {
		key = cells[i].appendKey(key)
	}
	a.current.key = key
	if a.groups[string(key)] != nil {
		return a.groups[string(key)], nil
	}
	if len(a.groups) == a.maxGroups {
		return nil, errTooManyGroups(a.maxGroups)
	}
	if err := a.retain(a.sizeOf(key), 0); err != nil {
		return nil, err
	}
	g := &group{cells: slices.Clone(cells), accumulators: make([]accumulator, len(a.computed))}
	for i := range g.cells {
		g.cells[i].String = strings.Clone(g.cells[i].String)
	}
	a.groups[string(key)] = g
	return g, nil
}

// sizeOf returns the memory of the group with the given key, excluding its spellings.
func (a *Aggregation) sizeOf(key []byte) int {
	return groupSize + 2*len(key) + cellSize*len(a.grouping) + accumulatorSize*len(a.computed)
}

// spend accounts for n combinations of an entity and a group.
func (a *Aggregation) spend(n int64) error {
	a.work += n
	if a.work > a.maxWork {
		return fault.New(fault.QueryTooCostly, "total or aggregate must cover at most %d entities; add a condition", a.maxWork)
	}
	return nil
}

// groupTotals summarizes entities that belong to the same group.
type groupTotals struct {
	count  int64
	newest uint64     // age of the newest entity; 0 if the group needs no spelling
	sum    decimalSum // numbers of the property that all computed outputs read
}

// addTotals adds entities to a group without reading them.
func (a *Aggregation) addTotals(cells []cell, t *groupTotals) error {
	g, err := a.groupOf(cells)
	if err != nil {
		return err
	}
	a.matches += t.count
	g.count += t.count
	g.newest = max(g.newest, t.newest)
	for i := range g.accumulators {
		if err := a.retain(g.accumulators[i].sum.merge(&t.sum, 1), 0); err != nil {
			return err
		}
	}
	if !a.meter.restricted { // The key limit applies instead.
		return nil
	}
	return a.spend(t.count)
}

// add adds an entity of the given type. age is a positive number that is greater for newer
// entities.
func (a *Aggregation) add(e *entity.Entity, typ string, age uint64) error {
	a.matches++
	return a.eachGroup(e, typ, func(g *group) error {
		// If the spelling entity was removed, a remaining entity may be newer than this one.
		g.count++
		if g.count == 1 || (g.newest != 0 && age > g.newest) {
			g.newest = age
			if err := a.spell(g); err != nil {
				return err
			}
		}
		for i, output := range a.computed {
			if err := a.accumulate(&g.accumulators[i], output, age); err != nil {
				return err
			}
		}
		return nil
	})
}

// accumulate adds the current entity's values for an output.
func (a *Aggregation) accumulate(to *accumulator, output int, age uint64) error {
	o := &a.spec.Outputs[output]
	values := &a.current.values[output]
	if o.Func == ql.Sum || o.Func == ql.Avg {
		to.rounded = false
		return a.retain(to.sum.merge(&values.sum, 1), 0)
	}
	order := values.best.compare(&to.best, o.Func == ql.Max)
	keepsBest := order > 0 || (order == 0 && age < to.holder)
	if values.best.Class == 0 || keepsBest {
		return nil
	}
	best := values.best
	best.String, best.spelling = strings.Clone(best.String), a.current.spelling(o.Property, &best)
	growth := len(best.spelling) - len(to.best.spelling)
	to.best, to.holder = best, age
	return a.retain(2*growth, growth)
}

// accumulateEntity adds the values of an entity for only one output.
func (a *Aggregation) accumulateEntity(to *accumulator, output int, e *entity.Entity, typ string) error {
	defer a.current.release()
	if err := a.current.read(e, typ); err != nil {
		return err
	}
	err := a.accumulate(to, output, uint64(e.Seq))
	return cmp.Or(err, a.current.err)
}

var errNotAggregated = errors.New("query: removed entity is not part of the aggregation")

// remove removes an entity that was added with the same arguments. It returns false if the
// aggregation must be computed again, because the entity held a minimum or maximum. It fails at the
// first group that has no entities, so the number of existing groups bounds its work.
func (a *Aggregation) remove(e *entity.Entity, typ string, age uint64) (valid bool, err error) {
	a.matches--
	valid = true
	err = a.eachGroup(e, typ, func(g *group) error {
		if g.count == 0 {
			return errNotAggregated
		}
		if g.newest == age {
			g.newest = 0
		}
		for i, output := range a.computed {
			from := &g.accumulators[i]
			a.size += from.sum.merge(&a.current.values[output].sum, -1)
			valid = valid && from.holder != age
			from.rounded = false
		}
		g.count--
		if g.count > 0 || len(g.cells) == 0 {
			return nil
		}
		text := 0
		for i := range g.cells {
			text += len(g.cells[i].spelling)
		}
		delete(a.groups, string(a.current.key))
		return a.retain(-a.sizeOf(a.current.key)-text, -text)
	})
	return valid, err
}

// eachGroup reads an entity into a.current and calls visit for each group that it belongs to.
func (a *Aggregation) eachGroup(e *entity.Entity, typ string, visit func(*group) error) error {
	defer a.current.release()
	if err := a.current.read(e, typ); err != nil {
		return err
	}
	var cells [ql.MaxGrouping]cell
	var choice [ql.MaxGrouping]int
	for {
		for k, output := range a.grouping {
			cells[k] = a.current.values[output].distinct[choice[k]]
		}
		g, groupErr := a.groupOf(cells[:len(a.grouping)])
		spendErr := a.spend(1)
		if err := cmp.Or(groupErr, spendErr); err != nil {
			return err
		}
		if err := visit(g); err != nil {
			return err
		}
		if a.current.err != nil {
			return a.current.err
		}
		k := 0
		for ; k < len(a.grouping); k++ {
			choice[k]++
			if choice[k] < len(a.current.values[a.grouping[k]].distinct) {
				break
			}
			choice[k] = 0
		}
		if k == len(a.grouping) {
			return nil
		}
		if err := a.meter.add(1 + len(a.computed) + sizeKeys(len(a.current.key))); err != nil {
			return err
		}
	}
}

// spell gives the cells of a group the spelling of the current entity.
func (a *Aggregation) spell(g *group) error {
	growth := 0
	for k, output := range a.grouping {
		c := &g.cells[k]
		spelling := a.current.spelling(a.spec.Outputs[output].Property, c)
		growth += len(spelling) - len(c.spelling)
		c.spelling = spelling
	}
	return a.retain(growth, growth)
}

// respell gives the cells of a group the spelling of e, which must be its newest entity.
func (a *Aggregation) respell(g *group, e *entity.Entity, typ string) error {
	defer a.current.release()
	a.current.entity = *e
	a.current.typ = typ
	g.newest = uint64(e.Seq)
	for k, output := range a.grouping {
		values := &a.current.values[output]
		values.distinct = append(values.distinct, g.cells[k])
	}
	err := a.spell(g)
	return cmp.Or(err, a.current.err)
}

// cellOf returns the value of an output in a group's row.
func (a *Aggregation) cellOf(g *group, output int) cell {
	if k := slices.Index(a.grouping, output); k >= 0 {
		return g.cells[k]
	}
	f := a.spec.Outputs[output].Func
	if f == ql.Count {
		return numberCell(entity.Int(g.count))
	}
	from := &g.accumulators[slices.Index(a.computed, output)]
	switch {
	case from.rounded: // Sorting needs the value many times.
	case f == ql.Sum:
		from.best, from.rounded = from.sum.sum(), true
	case f == ql.Avg:
		from.best, from.rounded = from.sum.average(), true
	}
	return from.best
}

// Size returns the approximate memory that the aggregation uses, in bytes. It is also an upper
// bound on the memory that [Aggregation.Rows] needs, excluding the names of the columns.
func (a *Aggregation) Size() int { return a.size + groupSize + accumulatorSize*len(a.spec.Outputs) }

// cachedSumsSize returns an upper bound on the text that [Aggregation.cellOf] keeps, in bytes.
func (a *Aggregation) cachedSumsSize() int { return maxSumLength * len(a.computed) * len(a.groups) }

// Rows returns the first limit rows as a JSON array, and reports whether there are more.
func (a *Aggregation) Rows(limit int) (rows []byte, more bool) {
	order := slices.Clone(a.spec.Order)
	for _, output := range a.grouping {
		order = append(order, ql.OutputOrder{Output: output})
	}
	type sortable struct {
		*group
		first cell // value of the first sort key
	}
	all := make([]sortable, 0, len(a.groups))
	for g := range maps.Values(a.groups) {
		all = append(all, sortable{group: g})
		if len(order) > 0 {
			all[len(all)-1].first = a.cellOf(g, order[0].Output)
		}
	}
	slices.SortFunc(all, func(x, y sortable) int {
		result := x.first.compare(&y.first, order[0].Desc)
		for i := 1; result == 0 && i < len(order); i++ {
			left := a.cellOf(x.group, order[i].Output)
			right := a.cellOf(y.group, order[i].Output)
			result = left.compare(&right, order[i].Desc)
		}
		return result
	})
	rows = []byte{'['}
	for n, g := range all[:min(limit, len(all))] {
		if n > 0 {
			rows = append(rows, ',')
		}
		for i := range a.spec.Outputs {
			c := a.cellOf(g.group, i)
			rows = c.appendJSON(append(append(append(rows, "{,"[min(i, 1)]), model.Quote(a.spec.Outputs[i].Name)...), ':'))
		}
		rows = append(rows, '}')
	}
	return append(rows, ']'), len(all) > limit
}

// RowsSize returns an upper bound on the length of the result of [Aggregation.Rows].
func (a *Aggregation) RowsSize(limit int) int {
	row := 2
	for i := range a.spec.Outputs {
		row += 6*len(a.spec.Outputs[i].Name) + len(`"":,`) + maxSumLength
	}
	return 2 + a.strings + row*min(limit, len(a.groups))
}

func (c *cell) appendJSON(dst []byte) []byte {
	switch n, isInt := c.Number.Int(); {
	case c.spelling != "":
		return append(dst, c.spelling...)
	case c.Class == entity.BoolClass:
		return strconv.AppendBool(dst, c.Bool)
	case c.Class != entity.NumberClass:
		return append(dst, "null"...)
	case isInt:
		return strconv.AppendInt(dst, n, 10)
	case math.Abs(c.Number.Float) < 1e-6 || math.Abs(c.Number.Float) >= 1e21:
		return strconv.AppendFloat(dst, c.Number.Float, 'e', -1, 64)
	}
	return strconv.AppendFloat(dst, c.Number.Float, 'f', -1, 64)
}

// entityValues holds the values that one entity contributes to an aggregation. It implements
// [index.Visitor].
type entityValues struct {
	aggregation *Aggregation
	outputs     map[string][]int // indexes of the outputs that read each property
	paths       []string         // keys of outputs, without the system properties

	entity    entity.Entity
	typ       string
	values    []outputValues       // by output
	spellings map[[2]string][]byte // JSON strings by property and case-folded value; built on first use
	text      []byte               // storage for the strings in values
	kept      string               // copy in text of the string being visited, if it has one
	key       []byte               // key of the most recently used group
	flattener index.Flattener
	visited   int
	err       error
}

// outputValues holds the values of one entity for one output.
type outputValues struct {
	distinct []cell // for a grouping output; never empty after entityValues.read
	seen     map[entity.Value]bool
	sum      decimalSum
	best     cell
}

// release drops the entity, its values and any large buffers.
func (v *entityValues) release() {
	v.entity = entity.Entity{}
	v.spellings = nil
	v.text = v.text[:0]
	v.kept = ""
	v.err = nil
	if cap(v.text)+cap(v.key) > cond.MaxKeptScratch {
		v.text, v.key = nil, nil
	}
	for i := range v.values {
		distinct := v.values[i].distinct
		clear(distinct)
		if cap(distinct)*cellSize > cond.MaxKeptScratch {
			distinct = nil
		}
		v.values[i] = outputValues{distinct: distinct[:0]}
	}
}

// read collects the values of an entity. The caller must call release afterward.
func (v *entityValues) read(e *entity.Entity, typ string) error {
	v.entity, v.typ = *e, typ
	if len(v.outputs) > len(v.paths) {
		v.Scalar([]byte("created"), &entity.Value{Class: entity.NumberClass, Number: entity.Int(e.Created)})
		v.Scalar([]byte("modified"), &entity.Value{Class: entity.NumberClass, Number: entity.Int(e.Modified)})
		v.Scalar([]byte("type"), &entity.Value{Class: entity.StringClass, String: casefold.String(typ)})
		if v.outputs["uuid"] != nil {
			v.Scalar([]byte("uuid"), &entity.Value{Class: entity.StringClass, String: e.ID.String()})
		}
	}
	if len(v.paths) > 0 {
		if err := v.flattener.Flatten(e.JSON, index.Selection{Paths: v.paths}, v); err != nil {
			return fault.Wrap(err, fault.Corrupt, "aggregate entity %s", e.ID)
		}
	}
	for _, output := range v.aggregation.grouping {
		if values := &v.values[output]; len(values.distinct) == 0 {
			values.distinct = append(values.distinct, cell{})
		}
	}
	if v.err == nil {
		v.err = v.aggregation.meter.add(sizeKeys(len(e.JSON)))
	}
	return v.err
}

// keep returns a copy of a value that is valid until release. All outputs share one copy.
func (v *entityValues) keep(value *entity.Value) cell {
	c := cell{Value: *value}
	if v.kept == "" && value.String != "" {
		if size := len(v.text) + len(value.String); size > cond.MaxKeptScratch {
			// Finding the spelling takes a second copy.
			v.err = v.aggregation.meter.Scratch(2 * size)
			if v.err != nil {
				return cell{}
			}
		}
		v.text = append(v.text, value.String...)
		v.kept = unsafeString(v.text[len(v.text)-len(value.String):])
	}
	c.String = v.kept
	return c
}

// Scalar implements [index.Visitor].
func (v *entityValues) Scalar(path []byte, value *entity.Value) {
	v.kept = ""
	if mayBeAmbiguous(value) {
		value = v.withDigits(value)
	}
	for _, output := range v.outputs[string(path)] {
		v.visited++
		if v.visited%checkEvery == 0 && v.err == nil {
			v.err = v.aggregation.meter.Pause(0)
		}
		switch f, values := v.aggregation.spec.Outputs[output].Func, &v.values[output]; {
		case v.err != nil:
		case f == ql.Value:
			v.addDistinct(values, value)
		case f.Groups():
			if start, ok := v.aggregation.periods[output].start(value); ok {
				v.addDistinct(values, &entity.Value{Class: entity.NumberClass, Number: entity.Int(start)})
			}
		case f == ql.Min || f == ql.Max:
			if (&cell{Value: *value}).compare(&values.best, f == ql.Max) < 0 {
				values.best = v.keep(value)
			}
		case value.Class == entity.NumberClass:
			values.sum.add(value.Number)
		}
	}
}

// withDigits returns the number being visited, with its digits if it is an ambiguous integer.
func (v *entityValues) withDigits(value *entity.Value) *entity.Value {
	text := unsafeString(v.flattener.Literal())
	if !entity.IsAmbiguousInteger(text) {
		return value
	}
	return &entity.Value{Class: entity.NumberClass, Number: value.Number, String: text}
}

// Point implements [index.Visitor].
func (*entityValues) Point([]byte, float64, float64) {}

func (v *entityValues) addDistinct(values *outputValues, value *entity.Value) {
	if len(values.distinct) == 1 && values.seen == nil { // Most entities have one value and need no map.
		values.seen = map[entity.Value]bool{values.distinct[0].Value: true}
	}
	if values.seen[*value] {
		return
	}
	c := v.keep(value)
	values.distinct = append(values.distinct, c)
	if values.seen == nil || v.err != nil {
		return
	}
	values.seen[c.Value] = true
	if len(values.distinct) > v.aggregation.maxGroups {
		v.err = errTooManyGroups(v.aggregation.maxGroups)
	} else {
		v.err = v.aggregation.meter.Scratch(len(v.text) + ql.MaxGrouping*2*cellSize*len(values.distinct))
	}
}

// spelling returns the JSON encoding of a string or an ambiguous integer as the entity has it at a
// path. It returns "" for any other value. It sets v.err if the query must stop.
func (v *entityValues) spelling(path string, c *cell) string {
	if c.Class != entity.StringClass {
		return strings.Clone(c.String)
	}
	if v.spellings == nil {
		// Record only the strings that the result can contain. The entity may have far more.
		v.spellings = map[[2]string][]byte{}
		needed := map[string]bool{}
		for i := range v.values {
			property := v.aggregation.spec.Outputs[i].Property
			values := &v.values[i]
			needed[property] = needed[property] || values.best.Class == entity.StringClass || len(values.distinct) > 0
			v.spellings[[2]string{property, values.best.String}] = nil
			for k := range values.distinct {
				v.spellings[[2]string{property, values.distinct[k].String}] = nil
			}
		}
		v.spellings[[2]string{"type", casefold.String(v.typ)}] = model.Quote(v.typ)
		for _, path := range v.paths {
			if !needed[path] || v.err != nil {
				continue
			}
			if len(v.entity.JSON) > maxRespelledBytes {
				v.err = v.aggregation.meter.Pause(0)
			}
			eachString(v.entity.JSON, path, func(text []byte) {
				key := [2]string{path, casefold.String(jsontext.Unquote(text))}
				if first, wanted := v.spellings[key]; wanted && first == nil {
					v.spellings[key] = text
				}
			})
		}
	}
	if v.err != nil { // The query fails, so do not escape a string that may be large.
		return ""
	}
	if text := v.spellings[[2]string{path, c.String}]; text != nil {
		return string(text)
	}
	return string(model.Quote(c.String))
}

// eachString calls visit with each JSON string at a case-folded path within the value at the start
// of text. It returns the value's length.
func eachString(text []byte, path string, visit func(text []byte)) int {
	switch {
	case text[0] == '[':
		return jsontext.Walk(text, func(_, element []byte) int {
			if element[0] == '[' {
				return 0
			}
			return eachString(element, path, visit)
		})
	case text[0] == '{' && path != "":
		return jsontext.Walk(text, func(key, value []byte) int {
			rest, ok := strings.CutPrefix(path, jsontext.Member{Key: key}.Folded())
			if !ok || (rest != "" && rest[0] != '.') {
				return 0
			}
			return eachString(value, strings.TrimPrefix(rest, "."), visit)
		})
	}
	size := jsontext.ValueEnd(text)
	if text[0] == '"' && path == "" && size > 0 {
		visit(text[:size:size])
	}
	return size
}
