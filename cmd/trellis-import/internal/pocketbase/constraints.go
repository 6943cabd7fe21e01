package pocketbase

import (
	"encoding/json"
	"fmt"
	"hash/maphash"
	"regexp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/cmd/internal/importer"
	"github.com/trellisdb/trellis/storage/entity"
)

// addConstraints adds the unique indexes and cascading deletes of a data collection to m. It notes
// the ones that Trellis cannot enforce.
func (r *reader) addConstraints(c *collection, m *schema.Model) error {
	keys, err := r.uniqueIndexes(c)
	if err != nil {
		return err
	}
	for _, column := range c.properties.Fields() {
		f := c.fields[column]
		if f.Unique {
			keys = append(keys, []string{column})
		}
		to := r.collectionByID(f.CollectionID)
		switch {
		case !f.CascadeDelete || to == nil:
		case !f.isSingle() || c.hides(column) || len(m.References) == entity.MaxReferences || r.referrers[to.id] == entity.MaxReferrers:
			r.spool.Note("%s: deletes do not cascade through %s", c.target, column)
		default:
			r.referrers[to.id]++
			if m.References == nil {
				m.References = map[string]schema.Reference{}
			}
			m.References[c.properties.Name(column)] = schema.Reference{Collection: to.target, OnDelete: "cascade"}
		}
	}
	for _, columns := range keys {
		enforceable, err := r.isEnforceable(c, columns)
		if err != nil {
			return err
		}
		var key []string
		for _, column := range columns {
			key = append(key, c.properties.Name(column))
		}
		slices.Sort(key)
		key = slices.Compact(key)
		if slices.ContainsFunc(m.Unique, func(other schema.UniqueKey) bool { return slices.Equal(other.Properties, key) }) {
			continue
		}
		if enforceable && len(m.Unique) < entity.MaxKeys {
			m.Unique = append(m.Unique, schema.UniqueKey{Properties: key})
		} else {
			r.spool.Note("%s: the unique index on %s is not enforced", c.target, strings.Join(columns, ", "))
		}
	}
	return nil
}

// omitsEmpty matches the condition of a partial index that only excludes empty values. A unique key
// does not apply to empty values either.
var omitsEmpty = regexp.MustCompile("(?is)\\)\\s*WHERE\\s+[`\"\\[]?(\\w+)[`\"\\]]?\\s*(!=|<>)\\s*(''|\"\")\\s*$")

// uniqueIndexes returns the columns of each unique index that covers the whole table.
func (r *reader) uniqueIndexes(c *collection) (keys [][]string, err error) {
	const query = `SELECT i.name, i.partial, m.sql, (SELECT json_group_array(coalesce(name, 'an expression')) FROM pragma_index_info(i.name)) AS columns
		FROM pragma_index_list(?) AS i LEFT JOIN sqlite_master AS m ON m.name = i.name WHERE i."unique" AND i.origin <> 'pk' ORDER BY i.name`
	err = r.forEachRow(query, func(row map[string]any) error {
		var columns []string
		if err := json.Unmarshal([]byte(fmt.Sprint(row["columns"])), &columns); err != nil {
			return err
		}
		if slices.ContainsFunc(columns, c.isSecret) {
			return nil
		}
		m := omitsEmpty.FindStringSubmatch(fmt.Sprint(row["sql"]))
		omitsOnlyEmpty := m != nil && slices.Contains(columns, m[1])
		if row["partial"] == int64(0) || omitsOnlyEmpty {
			keys = append(keys, columns)
		} else {
			r.spool.Note("%s: the partial unique index %s is not enforced", c.target, row["name"])
		}
		return nil
	}, c.name)
	return keys, err
}

// isEnforceable reports whether a unique key on the given columns accepts all existing records.
// Unlike an index, a key ignores case and surrounding white space.
func (r *reader) isEnforceable(c *collection, columns []string) (bool, error) {
	scalar := []string{"text", "email", "url", "number", "bool", "date", "select", "relation"}
	if len(columns) > entity.MaxKeyProperties || slices.ContainsFunc(columns, func(column string) bool {
		f := c.fields[column]
		return c.hides(column) || !f.isSingle() || !slices.Contains(scalar, f.Type)
	}) {
		return false, nil
	}
	seed := maphash.MakeSeed()
	seen := map[uint64]bool{}
	distinct := true
	err := r.forEachRow("SELECT * FROM "+quoteIdentifier(c.name), func(row map[string]any) error {
		key := ""
		for _, column := range columns {
			if row[column] == nil || row[column] == "" {
				return nil
			}
			key += importer.Fold(fmt.Sprint(row[column])) + "\x00"
		}
		hash := maphash.String(seed, key)
		distinct, seen[hash] = distinct && !seen[hash], true
		return nil
	})
	return distinct, err
}
