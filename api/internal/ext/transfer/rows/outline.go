package rows

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// TopLevel is the value of [Outline.Records] for a file whose records are not wrapped in an object.
const TopLevel = "."

// allMembers is the last segment of an [Outline.Records] that selects the members of an object.
const allMembers = "*"

// These limits bound the size of an [Outline].
const (
	// MaxPathBytes is the length to which the path of an array is truncated.
	MaxPathBytes = 200
	maxPathDepth = 8
	maxArrays    = 16
)

// geoFeatures is the path of the records of a GeoJSON FeatureCollection.
const geoFeatures = "features"

// Outline holds the results of a first pass over a JSON file, which finds the records of a file
// that is a single object. The pass ends after the first object, so it is short for JSON Lines. An
// Outline is stored in tasks, so its JSON field names must not change.
type Outline struct {
	Records string `json:"Records"` // path of an array, a path that ends in allMembers, TopLevel, or "" to detect it
	Done    bool   `json:"Done"`

	// The state of the scanner.
	Offset int64    `json:"Offset"`
	Last   byte     `json:"Last"`  // first byte of the previous token
	Path   []string `json:"Path"`  // current member of each open object that is outside arrays
	Depth  int      `json:"Depth"` // number of open arrays and objects below Path
	Open   int64    `json:"Open"`  // offset of the open array at Path; 0 once it is in Arrays

	// The properties of the first object.
	IsSingle    bool    `json:"IsSingle"` // whether the object is the whole file
	IsMultiline bool    `json:"IsMultiline"`
	Members     int     `json:"Members"`
	Type        string  `json:"Type"` // value of the member "type"
	HasUUID     bool    `json:"HasUUID"`
	HasName     bool    `json:"HasName"` // whether another member identifies it, as for a record
	HasArrays   bool    `json:"HasArrays"`
	HasRecords  bool    `json:"HasRecords"` // whether any array contains an object
	Arrays      []array `json:"Arrays"`     // first arrays that are empty or contain an object
	Objects     int     `json:"Objects"`    // number of members whose value is an object
	// Selected is the position after the opening brace of the object whose members Records selects.
	// It is 0 if there is no such object, and -1 if there are several.
	Selected int64 `json:"Selected"`
}

type array struct {
	Path   string `json:"Path"`
	Offset int64  `json:"Offset"` // position after the opening bracket
}

// Advance examines about the next maxBytes bytes of a JSON file, and sets o.Done when the outline
// is complete. It leaves syntax errors for the [Reader] to report.
func (o *Outline) Advance(file io.ReaderAt, maxBytes int64) error {
	r, err := newReader(file, nil)
	if err != nil {
		return err
	}
	r.resume(Position{Offset: o.Offset})
	for start := r.offset; !o.Done && r.offset-start < maxBytes; o.Offset = r.offset {
		err := o.scan(r)
		if errors.Is(err, io.EOF) || fault.Is(err, fault.IllegalArgument) {
			o.Done = true
		} else if err != nil {
			return err
		}
	}
	return nil
}

// scan consumes a string or one other byte.
func (o *Outline) scan(r *Reader) error {
	c, err := r.readByte()
	switch {
	case err != nil:
		return err
	case strings.IndexByte(blank, c) >= 0:
		o.IsMultiline = o.IsMultiline || (c == '\n' && len(o.Path) > 0)
		return nil
	case o.IsSingle, o.Last == 0 && c != '{', o.Last == '}' && c == '{':
		o.IsSingle, o.Done = false, true
	case c == '"':
		err = o.scanString(r)
	case c == '{' && o.Depth == 0 && len(o.Path) < maxPathDepth:
		o.openObject(r.offset)
	case c == '[' && o.Depth == 0:
		o.Depth = 1
		o.Open = r.offset
		o.HasArrays = true
	case c == '{' || c == '[':
		if c == '{' && o.Depth == 1 && o.Open != 0 {
			o.HasRecords = true
			o.addArray()
		}
		o.Depth++
	case c == '}' && o.Depth == 0:
		o.Path = o.Path[:len(o.Path)-1]
		o.IsSingle = len(o.Path) == 0
	case (c == '}' || c == ']') && o.Depth > 0:
		o.Depth--
		if o.Depth == 0 && o.Last == '[' {
			o.addArray()
		} else if o.Depth == 0 {
			o.Open = 0
		}
	}
	o.Last = c
	return err
}

// openObject records an object outside of arrays, whose content starts at the given offset.
func (o *Outline) openObject(offset int64) {
	if len(o.Path) == 1 {
		o.Objects++
	}
	o.Path = append(o.Path, allMembers)
	switch {
	case !o.SelectsMembers() || strings.Join(o.Path, ".") != o.Records:
	case o.Selected == 0:
		o.Selected = offset
	default:
		o.Selected = -1
	}
}

// SelectsMembers reports whether the records are the members of an object.
func (o *Outline) SelectsMembers() bool {
	return o.Records == allMembers || strings.HasSuffix(o.Records, "."+allMembers)
}

// scanString consumes the rest of a string, and records it if it is a name or the object's type.
func (o *Outline) scanString(r *Reader) error {
	r.rowStart, r.text = r.offset, append(r.text[:0], '"')
	for quoted, escaped := true, false; quoted; {
		c, err := r.read(1)
		if err != nil {
			return err
		}
		r.text = append(r.text, c)
		quoted = escaped || c != '"'
		escaped = !escaped && c == '\\'
	}
	if o.Depth > 0 {
		return nil
	}
	text, _ := jsontext.Value(r.text).Text()
	text = strings.Clone(fault.Truncate(strings.ToValidUTF8(text, "?"), MaxPathBytes))
	switch isName := o.Last != ':'; {
	case isName && len(o.Path) > 1:
		o.Path[len(o.Path)-1] = text
	case isName:
		o.Path[0] = text
		o.Members++
		o.HasUUID = o.HasUUID || text == "uuid"
		o.HasName = o.HasName || slices.Contains([]string{"name", "username", "id", "_id"}, text)
	case len(o.Path) == 1 && o.Path[0] == "type":
		o.Type = text
	}
	return nil
}

// addArray adds the open array to o.Arrays. It reserves space for the selected array and for a
// duplicate of it.
func (o *Outline) addArray() {
	path := fault.Truncate(strings.Join(o.Path, "."), MaxPathBytes)
	if len(o.Arrays) < maxArrays || (len(o.Arrays) < maxArrays+2 && path == cmp.Or(o.Records, geoFeatures)) {
		o.Arrays = append(o.Arrays, array{path, o.Open})
	}
	o.Open = 0
}

// locate returns the offset of the array or object that holds the records, or 0 if they are at the
// top level. A JSON Lines file with one record is also a single object, so every guess has a
// warning, and conflicting evidence is an IllegalArgument error.
func (o *Outline) locate() (offset int64, warning string, err error) {
	const remedy = `set OPTION to the path of the array to import, to "*" or a path such as "posts.*" to import each member of an object, or to "." to import the object as one entity`
	var choices []string
	for _, a := range o.Arrays {
		choices = append(choices, a.Path)
	}
	choices = append(choices, allMembers, TopLevel)
	path := o.Records
	mayWrapRecords := o.HasArrays || (o.Objects > 0 && !o.HasName && !o.HasUUID) || (o.Objects > 0 && o.Objects == o.Members)
	switch {
	case path == TopLevel, path == "" && (!o.IsSingle || !mayWrapRecords || o.Type == "Feature"):
		return 0, "", nil
	case !o.IsSingle:
		return 0, "", fault.New(fault.IllegalArgument, `file must be one complete JSON object if "records" is the path of an array or an object`)
	case o.SelectsMembers() && o.Selected <= 0:
		return 0, "", Ask("records", choices, "file must have exactly one object at %q; "+remedy, strings.TrimSuffix(path, "."+allMembers))
	case o.SelectsMembers():
		return o.Selected, "", nil
	case path != "":
	case o.Objects == o.Members && !o.isEnvelope():
		return 0, "", Ask("records", choices, "file is one object whose values are objects, as in an export of Firebase; "+remedy+"; %s", o.listArrays())
	case o.Type == "FeatureCollection":
		path = geoFeatures
	case len(o.Arrays) == 0, o.HasUUID, o.HasName && !o.HasRecords:
		return 0, `the file is one object, which was read as one entity; to import the records within it, specify "records"`, nil
	case len(o.Arrays) > 1, o.HasName && !o.IsMultiline, !o.HasRecords && o.Members > 1:
		return 0, "", Ask("records", choices, "cannot determine the records of the file; "+remedy+"; %s", o.listArrays())
	default:
		path = o.Arrays[0].Path
		warning = fmt.Sprintf(`only the elements of the array %q were imported; to import the enclosing object as one entity, set "records" to "."`, path)
	}
	found := slices.DeleteFunc(slices.Clone(o.Arrays), func(a array) bool { return a.Path != path })
	if len(found) != 1 {
		return 0, "", Ask("records", choices, "file must have exactly one array of objects at %q; "+remedy+"; %s", path, o.listArrays())
	}
	return found[0].Offset, warning, nil
}

// isEnvelope reports whether an object whose values are all objects wraps an array of records, as
// opposed to being a set of records that contain arrays.
func (o *Outline) isEnvelope() bool {
	return o.HasRecords && (o.Members == 1 || strings.HasPrefix(o.Arrays[0].Path, "data."))
}

func (o *Outline) listArrays() string {
	var paths []string
	for _, a := range o.Arrays {
		paths = append(paths, fmt.Sprintf("%q", a.Path))
	}
	if len(paths) >= maxArrays {
		paths = append(paths, "…")
	}
	return "arrays found: " + cmp.Or(strings.Join(paths, ", "), "none")
}
