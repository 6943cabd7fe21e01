package transfer

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// originalPrefix is prepended to the name of an imported column that collides with a server-managed
// property.
const originalPrefix = "original_"

// keepOriginals renames the columns of a row that the server would otherwise drop silently, and
// reports whether there were any. A column that collides with a server-managed property, such as
// "type" in a product table, gets a prefix. So does a column that is another spelling of one of the
// declared paths, which may be nil. A name that is taken, ignoring case, gets a number as in a CSV
// header. The row must be a valid JSON object.
func keepOriginals(object []byte, declared *model.Paths) (row []byte, renamed bool) {
	isExported := isExportedEntity(object)
	isMisspelled := func(object []byte) bool {
		_, err := declared.Check(nil, object)
		return err != nil
	}
	hasMisspelled := declared != nil && isMisspelled(object)
	collides := func(m jsontext.Member) bool {
		if parent, _, dotted := strings.Cut(m.Name(), "."); dotted && casefold.Equal(parent, command.FileMetadata) {
			return true
		}
		return (!isExported && schema.Dropped(m.Name())) || (hasMisspelled && isMisspelled(model.With([]byte("{}"), m.Name(), m.Value)))
	}
	taken := map[string]bool{}
	for m := range jsontext.Members(object) {
		renamed = renamed || taken[m.Folded()] || collides(m)
		taken[m.Folded()] = true
	}
	if !renamed {
		return object, false
	}
	var kept jsontext.Builder
	seen := map[string]bool{}
	last := map[string]int{} // last suffix of each name, because searching again would take quadratic time
	for m := range jsontext.Members(object) {
		name := m.Name()
		if collides(m) {
			name = originalPrefix + name
		} else if !seen[m.Folded()] {
			seen[m.Folded()] = true
			kept.Key(m.Key).Raw(m.Value)
			continue
		}
		for base, folded := name, casefold.String(name); taken[casefold.String(name)]; {
			last[folded] = max(last[folded], 1) + 1
			name = base + "_" + strconv.Itoa(last[folded])
		}
		taken[casefold.String(name)] = true
		kept.Name(name).Raw(m.Value)
	}
	return kept.Finish(), true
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
	_, _, ok := timestampOf(object, property)
	return ok
}

// timestampOf is like [hasTimestamp], but also returns the time and its text, with a decimal point.
func timestampOf(object []byte, property string) (ms int64, text string, ok bool) {
	m, _ := jsontext.Find(object, property)
	// A spreadsheet may have rewritten the timestamp in scientific notation, such as 1.8E+12 or
	// 1,8E+12.
	text = strings.Replace(strings.Trim(string(m.Value), `"`), ",", ".", 1)
	value, err := strconv.ParseFloat(text, 64)
	return int64(value), text, err == nil && value >= 1e12 && value < 1e13
}
