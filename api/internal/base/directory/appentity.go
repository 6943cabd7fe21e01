package directory

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// IsServerProperty reports whether a property of an application record is reserved for the server.
// Clients cannot set such a property or read its stored value directly.
func IsServerProperty(property string) bool {
	folded := casefold.String(property)
	if strings.HasPrefix(folded, serverPrefix) {
		return true
	}
	switch folded {
	case "uuid", "type", "name", "created", "modified", "metadata", "number", "partition", "organization", "open", "owned",
		"organizationname", "applicationname", "secret", "credentials":
		return true
	}
	return false
}

// AppendApplicationEntity appends the API representation of an application to dst. The
// representation consists of the application's record without server properties, and its
// collections with their exact entity counts. Standard collections are included even if they have
// never been used. Administrator-only properties are omitted unless administrator is true. Counts
// are omitted for the collections named in uncounted.
func AppendApplicationEntity(dst []byte, app *wire.Application, record *entity.Entity, collections []storage.Collection, renames entity.Renames, administrator bool, uncounted ...string) ([]byte, error) {
	b := jsontext.BuildObject(dst)
	b.Name("uuid").Quoted(app.ID.AppendText)
	b.Name("type").Text("application")
	b.Name("name").Text(app.OrganizationName + "/" + app.Name)
	b.Name("created").Int(record.Created)
	b.Name("modified").Int(record.Modified)
	members := jsontext.NewObject(record.JSON)
	for m, ok := members.Next(); ok; m, ok = members.Next() {
		if name := m.Name(); !IsServerProperty(name) && (administrator || !casefold.Equal(name, RedirectURIs)) {
			b.Name(name).Raw(m.Value)
		}
	}
	if err := members.Err(); err != nil {
		return nil, fault.Wrap(err, fault.Corrupt, "record %s is not valid JSON", record.ID)
	}
	b.Name("organizationName").Text(app.OrganizationName)
	b.Name("applicationName").Text(app.Name)
	b.Name("metadata").StartObject()
	b.Name("collections").StartObject()
	uncounted = slices.Sorted(slices.Values(uncounted))
	for _, c := range withStandardCollections(collections) {
		b.Name(c.Name).StartObject()
		b.Name("title").Text(title(c.Name))
		if _, omit := slices.BinarySearch(uncounted, c.Name); !omit {
			b.Name("count").Uint(c.Count)
		}
		b.Name("name").Text(c.Name)
		b.Name("type").Text(typeOf(c.Name))
		if renames.Affects(c.Name) {
			b.Name("builtIn").Bool(renames.IsBuiltIn(c.Name))
		}
		b.EndObject()
	}
	b.EndObject()
	b.EndObject()
	return b.Finish(), nil
}

// withStandardCollections adds the collections that are always listed, and sorts the result by
// name.
func withStandardCollections(collections []storage.Collection) []storage.Collection {
	all := slices.Clone(collections)
	for _, name := range schema.AlwaysListed() {
		if !slices.ContainsFunc(all, func(c storage.Collection) bool { return c.Name == name }) {
			c := storage.Collection{Name: name}
			// The default roles are not stored yet, but count them anyway. They are created on the
			// application's first request, so to clients they appear to have always existed.
			if name == schema.Role.Type().Collection {
				c.Count = uint64(len(auth.DefaultRoles(auth.Application{})))
			}
			all = append(all, c)
		}
	}
	slices.SortFunc(all, func(a, b storage.Collection) int { return strings.Compare(a.Name, b.Name) })
	return all
}

func typeOf(collection string) string {
	if t, err := schema.Of(collection); err == nil {
		return t.Name
	}
	return inflect.Type(collection)
}

func title(name string) string {
	r, n := utf8.DecodeRuneInString(name)
	return string(unicode.ToUpper(r)) + name[n:]
}
