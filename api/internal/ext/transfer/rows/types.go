package rows

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// maxQuestions limits the questions about the columns of one file.
const maxQuestions = 20

// typeColumns chooses the type of each column, and collects the questions about them. The
// collection's declaration takes precedence over the header, the header over the stored type, and
// that over the cells.
func (r *Reader) typeColumns() error {
	declared := slices.Clone(r.columns)
	for i := range declared {
		declared[i].Type = Mixed
	}
	if r.cfg.Declare != nil {
		if err := r.cfg.Declare(declared); err != nil {
			return err
		}
	}
	tallies := r.cfg.Survey.Columns
	var numbers evidence // of all numeric columns
	for i := range r.columns {
		c := &r.columns[i]
		if c.IsSkipped {
			continue
		}
		c.Name = declared[i].Name
		c.IsFlat = declared[i].IsFlat
		c.rejectsMarks = r.cfg.Updates && declared[i].Stored != 0
		if err := r.chooseType(i, &declared[i]); err != nil {
			return err
		}
		if c.Type&Number != 0 && tallies[i].isNumeric() {
			numbers |= tallies[i].seen
		}
	}
	for i := range r.columns {
		c := &r.columns[i]
		var err error
		switch {
		case c.IsSkipped:
			continue
		case c.Type&(Date|Instant) != 0:
			err = r.configureDates(i)
		default:
			err = r.configureNumbers(i, numbers)
		}
		if err != nil {
			return err
		}
		r.warnAboutCells(c, tallies[i].seen)
	}
	return nil
}

// chooseType sets the type of column i.
func (r *Reader) chooseType(i int, declared *Column) error {
	c, t := &r.columns[i], &r.cfg.Survey.Columns[i]
	allowed, stored := declared.Type, declared.Stored
	if allowed == Date || allowed == Instant {
		c.Type = allowed
		c.isDateOnly = allowed == Date
		return nil
	}
	if c.Type&(Date|Instant) != 0 && allowed&String != 0 {
		return nil
	}
	if !r.cfg.Typed {
		c.Type = cmp.Or(c.Type, String)
	}
	if c.Type != 0 || isOneType(allowed) {
		c.Type = cmp.Or(c.Type&allowed, allowed)
		return nil
	}
	if t.seen&sawLocalTime != 0 && r.cfg.Dialect.TimeZone != "" {
		t = &tally{seen: t.seen | sawRewritten, kinds: t.kinds}
	}
	inferred := t.infer()
	const times = Date | Instant
	hasDates := t.seen&(sawDate|sawLocalDate|sawLocalTime) != 0
	if stored != 0 && stored&^times == 0 && hasDates && allowed&String != 0 {
		if stored == times {
			stored = Date
		}
		return r.adoptStoredType(i, stored, inferred)
	}
	if stored&times != 0 {
		stored = stored&^times | String
	}
	if isOneType(stored) && stored&allowed != 0 {
		return r.adoptStoredType(i, stored, inferred)
	}
	c.Type = inferred.typ
	if c.Type != Date || allowed&String == 0 {
		c.Type = cmp.Or(c.Type&allowed, allowed)
	}
	if inferred.lost&(allowed|Date) != 0 && c.Type == String {
		r.warn(warnText, c.Name)
	}
	if inferred.odd == nil || c.Type != inferred.typ {
		return nil
	}
	return r.askForType(i, inferred.odd, "most cells are")
}

func isOneType(t Type) bool { return t != 0 && t&(t-1) == 0 }

// adoptStoredType gives column i the only type that its property has in the collection.
func (r *Reader) adoptStoredType(i int, stored Type, inferred inference) error {
	c, t := &r.columns[i], &r.cfg.Survey.Columns[i]
	c.Type = stored
	if stored == String && inferred.typ != String && !t.isText() {
		r.warn(warnStrings, c.Name)
	}
	if r.cfg.Updates { // Each row that contradicts the type fails by itself.
		c.Stored = stored & Mixed
		return nil
	}
	expected := map[Type]evidence{Number: sawNumber, Structured: sawStructured, Date: sawDate, Instant: sawDate}[stored]
	odd := t.find(func(kind evidence) bool { return expected != 0 && kind&expected == 0 })
	if odd == nil && stored == Number {
		odd = t.oddUnit()
	}
	if odd == nil {
		return nil
	}
	return r.askForType(i, odd, "the stored values are")
}

// askForType adds the question whether column i keeps its type despite some odd cells.
func (r *Reader) askForType(i int, odd *kindCount, subject string) error {
	c := &r.columns[i]
	cell, line, err := r.example(i, odd)
	choices := []string{c.Name + ":" + c.Type.String(), c.Name + ":" + String.String()}
	typed, text := c.Header+":"+c.Type.String(), c.Header+":"+String.String()
	problem := fmt.Sprintf("%s of the type %s, but line %d has %.40q", subject, c.Type, line, cell)
	effect := "skips such rows"
	switch {
	case c.Type != Number:
	case odd.kind&sawNumber != 0:
		problem = fmt.Sprintf("%.40q in line %d has another unit than the numbers before it", cell, line)
		effect = "removes the units"
	case odd.kind&sawCode != 0:
		effect = "converts such cells and so drops leading zeros"
	}
	q := Ask("columns", choices, "column %.60q: %s; correct it, or use OPTION or the header to declare %.70q, which %s, or %.70q",
		c.Header, problem, typed, effect, text)
	q.Column = c.Header
	r.ask(q)
	return err
}

// ask adds a question, unless an earlier one has the same answer.
func (r *Reader) ask(q *Question) {
	isAsked := slices.ContainsFunc(r.questions, func(other *Question) bool { return other.Option == q.Option && other.Column == q.Column })
	if !isAsked && len(r.questions) < maxQuestions {
		r.questions = append(r.questions, q)
	}
}

// example returns a cell of column i that has the given kind, and its line.
func (r *Reader) example(i int, k *kindCount) (cell string, line uint64, err error) {
	if len(r.questions) == maxQuestions {
		return "", 0, nil
	}
	r.moveTo(k.example)
	if err := r.split(); err != nil {
		return "", 0, err
	}
	cell, _ = r.content(r.cells[i])
	return strings.TrimSpace(cell), r.line, nil
}

// configureNumbers sets the decimal mark of column i. file is the evidence of all numeric columns.
func (r *Reader) configureNumbers(i int, file evidence) error {
	c, t := &r.columns[i], &r.cfg.Survey.Columns[i]
	c.decimal = r.cfg.Dialect.Decimal
	c.isSheet = r.cfg.Format == XLSX
	if c.decimal != "" || c.isSheet {
		return nil
	}
	mark, isClear := decimalMark(t.seen, file, r.header.Separator)
	c.decimal = mark
	if c.Type&Number == 0 {
		return nil
	}
	if isGuess(mark, t.seen, r.header.Separator) {
		r.warn(map[string]string{".": warnPoint, ",": warnComma}[mark], c.Name)
	}
	if isClear {
		return nil
	}
	cell, line, err := r.example(i, t.find(func(kind evidence) bool { return kind&sawNumber != 0 }))
	r.ask(Ask("decimal", []string{".", ","}, "column %.60q: the decimal mark of numbers such as %.40q in line %d is ambiguous; "+
		`set OPTION to "." or ",", or declare the column as %.70q`, c.Header, cell, line, c.Header+":string"))
	return err
}

// configureDates sets the order of day and month in column i, and its time zone.
func (r *Reader) configureDates(i int) error {
	c, t := &r.columns[i], &r.cfg.Survey.Columns[i]
	c.zone = r.cfg.Dialect.location()
	c.excludedOrders = t.seen & sawAnyOrder
	orders := possibleOrders(t.seen)
	isUnclear := len(orders) == 0 || (len(orders) > 1 && t.seen&sawUnordered != 0)
	if named := r.cfg.Dialect.DateOrder; named != "" {
		c.excludedOrders = excludedOrders(named)
		isUnclear = false
	}
	needsZone := c.Type == Instant && c.zone == nil && t.seen&(sawLocalDate|sawLocalTime) != 0
	if needsZone {
		r.ask(Ask("timeZone", []string{"UTC"}, "column %.60q has times without an offset; set OPTION to their time zone, such as Europe/Berlin or UTC", c.Header))
	}
	if !isUnclear {
		return nil
	}
	if len(orders) == 0 {
		orders = dateOrders[:]
	}
	cell, line, err := r.example(i, cmp.Or(t.find(func(kind evidence) bool { return kind == sawDate }), &t.kinds[0]))
	r.ask(Ask("dateOrder", orders, "column %.60q: the order of day, month and year in dates such as %.40q in line %d is ambiguous; "+
		"set OPTION to %s, or declare the column as %.70q", c.Header, cell, line, strings.Join(orders, " or "), c.Header+":string"))
	return err
}

// warnAboutCells reports the conversions that lose information.
func (r *Reader) warnAboutCells(c *Column, seen evidence) {
	if c.Type&String != 0 {
		seen &= sawRounded
	}
	if slices.Contains(systemColumns[:], c.Name) {
		seen &^= sawRounded
	}
	if c.rejectsMarks {
		seen &^= sawMissing
	}
	if c.Type != Number {
		seen &^= sawCurrency | sawPercent
	}
	for e, warning := range map[evidence]string{
		sawRounded: warnRounded, sawMissing: warnMissing, sawCurrency: warnCurrency, sawPercent: warnPercent, sawShortYear: warnShortYear,
	} {
		if seen&e != 0 {
			r.warn(warning, c.Name)
		}
	}
}

// StoredType returns the contribution of a JSON value to [Column.Stored]: its type, or Date or
// Instant for a string that an import of a date would produce.
func StoredType(value []byte) Type {
	t := TypeOf(value)
	if t != String {
		return t
	}
	if d, ok := parseDate(string(value[1 : len(value)-1])); ok && d.isISO {
		return map[bool]Type{true: Date, false: Instant}[d.offset == ""]
	}
	return String
}
