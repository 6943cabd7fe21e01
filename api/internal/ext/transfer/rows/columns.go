package rows

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
)

// Column describes the property that a column of a table is imported as.
type Column struct {
	Header string // name in the file, by which a [Mapping] refers to the column
	Name   string // name or path of the property
	Type   Type
	// Stored holds the types that the property has in existing entities. If there is exactly one, it
	// takes precedence over the type that the cells suggest.
	Stored    Type
	IsFlat    bool // whether the dots in Name are ordinary characters
	IsSkipped bool

	decimal        string   // decimal mark, or "" if only numbers that do not depend on it are accepted
	excludedOrders evidence // orders of day, month and year that do not apply
	zone           *time.Location
	isDateOnly     bool // whether the schema allows no time
	isSheet        bool // whether the file has a type for each cell
	rejectsMarks   bool // whether a mark such as n/a fails its row, instead of removing a stored value
}

// IsPath reports whether the column's name is the path of a nested property.
func (c *Column) IsPath() bool { return !c.IsFlat && command.IsColumnPath(c.Name) }

// Columns returns the columns of a table, or nil for JSON.
func (r *Reader) Columns() []Column { return r.columns }

// Warnings for assumptions that the user should verify. Each is followed by a list of columns.
const (
	warnUnnamed   = "columns without a name were named after their position"
	warnDuplicate = "columns with a duplicate name were renamed"
	warnPoint     = `columns were read with a decimal point, so 1,234 is 1234 (otherwise specify "decimal")`
	warnComma     = `columns were read with a decimal comma, so 1.234 is 1234 (otherwise specify "decimal")`
	warnRounded   = "columns contain numbers such as 1.23457E+12, which a spreadsheet may have rounded"
	warnStrings   = "columns were read as strings because the stored entities have strings (otherwise declare a type, as in price:number)"
	warnText      = "columns were read as strings because many of their cells are text or codes"
	warnMissing   = "marks such as n/a, NULL and #DIV/0! were read as empty cells in columns"
	warnCurrency  = "the currency was removed from the numbers of columns"
	warnPercent   = "percentages were read as fractions, so 5% is 0.05, in columns"
	warnShortYear = "years with two digits were read as 1950 to 2049 in columns"
)

// maxWarned is the maximum number of columns that a warning names.
const maxWarned = 3

func (r *Reader) warn(warning, column string) {
	r.warnings[warning] = append(r.warnings[warning], column)
}

// Warnings returns the assumptions that the reader makes about a file and that the user should
// verify. Each warning is one short line.
func (r *Reader) Warnings() (list []string) {
	for warning, columns := range r.warnings {
		for i, name := range columns[:min(len(columns), maxWarned)] {
			warning += [...]string{": ", ", "}[min(i, 1)] + fault.Ellipsize(strconv.Quote(name), 36)
		}
		if len(columns) > maxWarned {
			warning += fmt.Sprintf(" and %d more", len(columns)-maxWarned)
		}
		list = append(list, warning)
	}
	slices.Sort(list)
	return list
}

// openTable determines the columns of a table, and moves to its first row.
func (r *Reader) openTable() error {
	s := &r.cfg.Survey
	if !s.Done || len(s.Columns) != s.Header.Width {
		return errors.New("survey is incomplete")
	}
	r.next = r.record
	header, err := r.readHeader()
	if err != nil {
		return err
	}
	first := r.Position()
	r.nameColumns(header)
	if err := r.mapColumns(); err != nil {
		return err
	}
	if err := r.typeColumns(); err != nil {
		return err
	}
	if err := r.nestColumns(); err != nil {
		return err
	}
	r.moveTo(first)
	if s.Header.HasTitle {
		r.warnings[fmt.Sprintf("the lines above the header in line %d were skipped", s.Header.Line)] = nil
	}
	if s.Decorations > 0 {
		const format = "skipped lines that repeat the header, are horizontal lines or count the rows: %d, starting with line %d"
		r.warnings[fmt.Sprintf(format, s.Decorations, s.FirstDecoration)] = nil
	}
	if s.Omitted > 0 {
		r.warnings[fmt.Sprintf("skipped rows after line %d: %d", r.cfg.Dialect.LastLine, s.Omitted)] = nil
	}
	if s.Rows == 0 {
		r.warnings["the file has a header, but no rows"] = nil
	}
	return nil
}

// nameColumns derives the columns from the header. A column's type is the type that the header
// declares, or zero.
func (r *Reader) nameColumns(header []string) {
	r.columns = make([]Column, len(header))
	taken := map[string]bool{}
	var unnamed, duplicates []int
	for i, cell := range header {
		if r.cfg.Format == XLSX {
			cell = strings.TrimPrefix(cell, "'")
		}
		c := &r.columns[i]
		c.Name, c.Type = cutType(strings.TrimSpace(cell))
		// With a type suffix, an apostrophe protects any name, including its white space and dots.
		verbatim := c.Type != 0 && strings.HasPrefix(c.Name, "'")
		if verbatim {
			c.Name, _ = cutType(unescapeName(strings.TrimSpace(cell)))
		} else {
			c.Name, _ = unescape(strings.TrimSpace(c.Name))
		}
		c.IsFlat = verbatim || isAbbreviated(c.Name)
		switch folded := casefold.String(c.Name); {
		case c.Name == "" && !verbatim:
			unnamed = append(unnamed, i)
		case taken[folded]:
			duplicates = append(duplicates, i)
		default:
			taken[folded] = true
		}
	}
	// rename appends the first free suffix, starting at n. It continues after the previous suffix
	// for the same prefix, because repeating the search would take quadratic time.
	next := map[string]int{}
	seen := r.cfg.Survey.Columns
	rename := func(i int, prefix string, n int, warning string) {
		folded := casefold.String(prefix)
		for n = max(n, next[folded]); taken[folded+strconv.Itoa(n)]; n++ {
		}
		r.columns[i].Name, next[folded] = prefix+strconv.Itoa(n), n+1
		taken[folded+strconv.Itoa(n)] = true
		if _, isMapped := r.cfg.Mapping.Columns[folded+strconv.Itoa(n)]; seen[i].seen != 0 && !isMapped {
			r.warn(warning, r.columns[i].Name)
		}
	}
	for _, i := range unnamed {
		rename(i, "column_", i+1, warnUnnamed)
		r.columns[i].IsSkipped = seen[i].seen == 0
	}
	for _, i := range duplicates {
		rename(i, r.columns[i].Name+"_", 2, warnDuplicate)
	}
}

// isAbbreviated reports whether a name has a dot that ends a word, as in "No. of items" and
// "Art.-Nr", instead of separating the segments of a path.
func isAbbreviated(name string) bool {
	return slices.ContainsFunc([]string{". ", " .", ".-", ".)", "./", ".,"}, func(s string) bool { return strings.Contains(name, s) })
}

// mapColumns applies the user's mapping to the columns.
func (r *Reader) mapColumns() error {
	m := &r.cfg.Mapping
	taken := map[string]bool{}
	for constant := range m.eachConstant {
		taken[constant.Folded()] = true
	}
	var names []string
	for i := range r.columns {
		c := &r.columns[i]
		c.Header = c.Name
		names = append(names, strconv.Quote(c.Name))
		header, isSkipped := m.lookUp(c.Name)
		c.IsSkipped = c.IsSkipped || isSkipped
		name, typ := cutType(header)
		c.Type = cmp.Or(typ, c.Type)
		if name != "" {
			c.Name, c.IsFlat = strings.CutPrefix(name, "'")
			c.IsFlat = c.IsFlat || isAbbreviated(name)
		}
		if c.IsSkipped {
			continue
		}
		if taken[casefold.String(c.Name)] {
			return fault.New(fault.IllegalArgument, "two columns would have the name %.100q; rename or skip one of them", c.Name)
		}
		taken[casefold.String(c.Name)] = true
	}
	if unused := m.Unused(); len(unused) > 0 {
		return fault.New(fault.IllegalArgument, "file has no column %.100q; its columns are %s", slices.Min(unused), fault.Ellipsize(strings.Join(names, ", "), 500))
	}
	return nil
}
