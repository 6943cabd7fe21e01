package transfer

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/jsontext"
)

// originalPrefix is prepended to the name of an imported column that collides with a server-managed
// property.
const originalPrefix = "original_"

// keepOriginals renames the columns of a row that collide with server-managed properties, such as a
// "type" column in a product table, because the server would otherwise drop them silently. The row
// must be a valid JSON object. If the row already has a column with the new name, keepOriginals
// returns an IllegalArgument error.
func keepOriginals(object []byte) ([]byte, error) {
	renamed := map[string]bool{}
	for m := range jsontext.Members(object) {
		if schema.Dropped(m.Name()) {
			renamed[originalPrefix+m.Folded()] = true
		}
	}
	if len(renamed) == 0 || isExportedEntity(object) {
		return object, nil
	}
	var kept jsontext.Builder
	for m := range jsontext.Members(object) {
		switch name := m.Name(); {
		case renamed[m.Folded()]:
			return nil, fault.New(fault.IllegalArgument, "column name %.100q is reserved for importing column %.100q; rename one of the columns", name, m.Folded()[len(originalPrefix):])
		case schema.Dropped(name):
			kept.Name(originalPrefix + name).Raw(m.Value)
		default:
			kept.Key(m.Key).Raw(m.Value)
		}
	}
	return kept.Finish(), nil
}

// isExportedEntity reports whether a row looks like an entity exported by a server. The
// server-managed properties of such a row are not user data and need not be preserved.
func isExportedEntity(object []byte) bool {
	id, _ := jsontext.FindText(object, "uuid")
	if _, ok := entity.ParseID(id); !ok {
		return false
	}
	_, typed := jsontext.Find(object, "type")
	return typed && hasTimestamp(object, "created") && hasTimestamp(object, "modified")
}

// hasTimestamp reports whether a property holds a time between the years 2001 and 2286 in Unix
// milliseconds. The range excludes Unix seconds and numeric dates such as 20240105.
func hasTimestamp(object []byte, property string) bool {
	m, _ := jsontext.Find(object, property)
	// A spreadsheet may have rewritten the timestamp in scientific notation, such as 1.8E+12 or
	// 1,8E+12.
	ms, err := strconv.ParseFloat(strings.Replace(strings.Trim(string(m.Value), `"`), ",", ".", 1), 64)
	return err == nil && ms >= 1e12 && ms < 1e13
}
