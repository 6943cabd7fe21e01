package model

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/internal/isotime"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file rejects the literals that cannot be compared with a declared time. The state machine
// does not check them, so stored conditions keep their meaning.

// storedTimeForm is a case-folded stored time in which each digit is zero.
const storedTimeForm = "0000-00-00t00:00:00.000z"

// isFalseTime reports whether a literal is a number, or a string that is neither a time of RFC 3339
// nor a prefix of the stored form. Comparing it with a time would not compare instants.
func isFalseTime(v entity.Value) bool {
	if v.Class != entity.StringClass {
		return v.Class == entity.NumberClass
	}
	if _, isTime := isotime.ParseRFC3339(v.String); isTime {
		return false
	}
	form := strings.Map(func(r rune) rune {
		if '0' <= r && r <= '9' {
			return '0'
		}
		return r
	}, v.String)
	return !strings.HasPrefix(storedTimeForm, form)
}

func errFalseTime(path string) error {
	return errUnevaluable(path, "it is a date-time, which must be compared with a time such as '2027-02-01T10:00:00+02:00', "+
		"or with the start of one in UTC, such as '2027-02-01'")
}

// timeCheck checks the literals of a client's query. The zero value accepts every literal.
//
// The SDK compares a Date in two forms, as in (at > 0 or at > '1970-01-01T00:00:00.000Z' and
// at < ':'). timeCheck accepts such a pair, whose parts can be in different subqueries once the
// query is resolved.
type timeCheck struct {
	whole ql.Node // the query's condition as written
}

// dateBound matches the other strings that the SDK writes for a Date: the upper bound of all times,
// and a time whose year has more than four digits.
var dateBound = regexp.MustCompile(`^(:|[:+-]\d{6}-\d\d-\d\dt[\d:.]{12}z)$`)

// newTimeCheck returns the check for a query. It accepts every literal in the stored query of a
// webhook or a notification, which is neither [ql.Query.Exact] nor [ql.Query.IndexedOnly].
func newTimeCheck(q *ql.Query) timeCheck {
	if !q.Exact && !q.IndexedOnly {
		return timeCheck{}
	}
	return timeCheck{whole: q.Where}
}

// check returns an IllegalArgument error if a part of the query compares a path that holds only
// times with a literal that [isFalseTime]. It does not enter subqueries.
func (c timeCheck) check(condition ql.Node, s *entity.Settings) (err error) {
	if c.whole == nil || len(s.Times) == 0 {
		return nil
	}
	var dates []string
	schemas := SchemaCache{}
	ql.Walk(condition, func(n ql.Node) {
		test, ok := n.(*ql.Compare)
		if err != nil || !ok || !HasTime(s.Times, test.Property) || test.IsPattern() || !isFalseTime(test.Value) {
			return
		}
		if dates == nil {
			dates = c.dates()
		}
		if !isPartOfDate(test.Value, dates) && !schemas.declared(s.Schema, test.Property).allowsOther {
			err = errFalseTime(test.Property)
		}
	})
	return err
}

// dates returns the sorted strings in the query that the SDK can have written for a Date.
func (c timeCheck) dates() (dates []string) {
	walkCollections("", c.whole, func(_ string, n ql.Node) {
		if test, ok := n.(*ql.Compare); ok && len(test.Value.String) >= isotime.CanonicalLength {
			dates = append(dates, test.Value.String)
		}
	})
	slices.Sort(dates)
	return dates
}

// isPartOfDate reports whether the SDK writes a number or a string together with one of the sorted
// dates.
func isPartOfDate(v entity.Value, dates []string) bool {
	if v.Class == entity.StringClass {
		return len(dates) > 0 && dateBound.MatchString(v.String)
	}
	ms, isInteger := v.Number.Int()
	if !isInteger {
		return false
	}
	text, ok := isotime.Canonical(time.UnixMilli(ms))
	if !ok {
		return slices.ContainsFunc(dates, dateBound.MatchString)
	}
	_, found := slices.BinarySearch(dates, strings.ToLower(text))
	return found
}
