package rows

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/ianaindex"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/ql"
)

// separators lists the characters that can separate cells.
const separators = ",;\t|"

// Values of [Dialect.Quoting].
const (
	strictQuoting = "strict" // a quoted cell may contain lines that look like rows
	noQuoting     = "none"   // quotation marks are ordinary characters
)

// Dialect specifies how a file is written. An empty field is derived from the file, unless that is
// ambiguous. It is stored in tasks, so its JSON field names must not change.
type Dialect struct {
	Encoding  string `json:"Encoding,omitempty"` // ignored for a file with a byte order mark
	Separator string `json:"Separator,omitempty"`
	Decimal   string `json:"Decimal,omitempty"` // decimal mark
	Quoting   string `json:"Quoting,omitempty"`
	DateOrder string `json:"DateOrder,omitempty"` // one of dateOrders
	TimeZone  string `json:"TimeZone,omitempty"`  // zone of the times that have no offset
	Sheet     string `json:"Sheet,omitempty"`

	HeaderLine *uint64 `json:"HeaderLine,omitempty"` // 0 if the table has no header
	LastLine   uint64  `json:"LastLine,omitempty"`   // last line on which a row starts
}

// Validate returns an IllegalArgument error if a field has an unsupported value.
func (d *Dialect) Validate() error {
	switch {
	case len(d.Separator) > 1 || !strings.Contains(separators, d.Separator):
		return fault.New(fault.IllegalArgument, "separator must be a comma, a semicolon, a tab or a vertical bar (got %.20q)", d.Separator)
	case !slices.Contains([]string{"", ".", ","}, d.Decimal):
		return fault.New(fault.IllegalArgument, `decimal must be "." or "," (got %.20q)`, d.Decimal)
	case !slices.Contains([]string{"", strictQuoting, noQuoting}, d.Quoting):
		return fault.New(fault.IllegalArgument, "quoting must be strict or none (got %.20q)", d.Quoting)
	case d.DateOrder != "" && !slices.Contains(dateOrders[:], d.DateOrder):
		return fault.New(fault.IllegalArgument, "dateOrder must be dmy, mdy or ymd (got %.20q)", d.DateOrder)
	case d.TimeZone != "" && d.location() == nil:
		return fault.New(fault.IllegalArgument, "timeZone must be UTC or a name such as Europe/Berlin (got %.60q)", d.TimeZone)
	}
	_, err := d.Charset()
	return err
}

// location returns the dialect's time zone, or nil if it has none.
func (d *Dialect) location() *time.Location {
	if d.TimeZone == "" {
		return nil
	}
	zone, _ := (&ql.Output{Zone: d.TimeZone}).Location()
	return zone
}

// Charset returns the encoding that the dialect names, or nil if it names none.
func (d *Dialect) Charset() (encoding.Encoding, error) {
	if d.Encoding == "" {
		return nil, nil
	}
	// Only the IANA registry has the code pages of MS-DOS. Both functions return nil on an error.
	web, _ := htmlindex.Get(d.Encoding)
	registered, _ := ianaindex.IANA.Encoding(d.Encoding)
	e := cmp.Or(web, registered)
	if e != nil {
		// A file is decoded in independent parts, which does not work for stateful encodings.
		name, _ := htmlindex.Name(e)
		if !slices.Contains([]string{"iso-2022-jp", "replacement", "x-user-defined"}, name) {
			return e, nil
		}
	}
	return nil, fault.New(fault.IllegalArgument, "unsupported encoding %.40q; use a name such as windows-1252, cp850 or shift_jis", d.Encoding)
}
