package rows

import (
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// maxSegments is the maximum number of segments in the path of a column.
const maxSegments = 32

// nesting describes the JSON object for a row, or one of its members.
type nesting struct {
	key      []byte // quoted name and colon
	path     string // name of the first column at or within the member
	column   int
	constant []byte // replaces the column, if it is not nil

	members []*nesting // nil unless the member is an object
	byName  map[string]*nesting
}

// nestColumns sets r.nesting, in which a column such as "address.city" is within an object.
func (r *Reader) nestColumns() error {
	columns := make([]nesting, 0, len(r.columns))
	var isPath []bool
	for i := range r.columns {
		if c := &r.columns[i]; !c.IsSkipped {
			columns = append(columns, nesting{path: c.Name, column: i})
			isPath = append(isPath, c.IsPath())
		}
	}
	for constant := range r.cfg.Mapping.eachConstant {
		columns = append(columns, nesting{path: constant.Name(), constant: constant.Value})
		isPath = append(isPath, (&Column{Name: constant.Name()}).IsPath())
	}
	r.nesting = &nesting{}
	for i, column := range columns {
		segments := []string{column.path}
		if isPath[i] && !r.cfg.Updates { // The state machine resolves the paths of an update.
			segments = strings.Split(column.path, ".")
		}
		if len(segments) > maxSegments {
			return fault.New(fault.IllegalArgument, "column %.100q must have at most %d segments", column.path, maxSegments)
		}
		if other := r.nesting.add(segments, column); other != nil {
			return fault.New(fault.IllegalArgument, "columns %.100q and %.100q set the same property; rename or skip one of them", other.path, column.path)
		}
	}
	return nil
}

// add puts a column at a path below n. If another column is in the way, add returns its member.
func (n *nesting) add(segments []string, column nesting) (other *nesting) {
	for i, name := range segments {
		member := n.byName[casefold.String(name)]
		if member != nil && (i == len(segments)-1 || member.members == nil) {
			return member
		}
		if member == nil {
			member = &nesting{key: append(jsontext.AppendString(nil, name), ':'), path: column.path}
			if n.byName == nil {
				n.byName = map[string]*nesting{}
			}
			n.byName[casefold.String(name)] = member
			n.members = append(n.members, member)
		}
		n = member
	}
	n.column = column.column
	n.constant = column.constant
	return nil
}
