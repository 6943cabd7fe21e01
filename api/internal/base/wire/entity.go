package wire

import (
	"net/url"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/storage/entity"
)

// Shape holds the parts of an entity's JSON representation that are the same for the whole
// collection.
type Shape struct {
	Type        string   // entity type, such as "item"
	Path        string   // collection path, such as "/items"
	Collections []string // names of each entity's subcollections, listed in metadata.collections
	Sets        []Set    // named sets that each entity has, such as its permissions; listed in metadata.sets
	Bare        bool     // whether to omit all metadata except the distance and the expansions

	pathSize, fixedSize int // cached by the Size method, which makes a Shape unsafe for concurrent use
}

// idLength is the length of a UUID string, in bytes.
const idLength = 36

// Set describes a named set of values that belongs to an entity, such as its permissions. Segment
// is the path segment under which the set is served.
type Set struct{ Name, Segment string }

// Details holds the parts of an entity's JSON representation that are not stored in its record.
// Functions that take a *Details accept nil.
type Details struct {
	Out, In []string // verbs of outgoing and incoming connections, for metadata.connections and metadata.connecting
	// Distance is the entity's distance from the query's location, in meters, or nil if the query
	// has no location.
	Distance *float64
	Cursor   string // cursor for the entities that follow this one in a list; omitted if empty
	// Properties, if not nil, is a compact JSON object whose members are written instead of the
	// entity's own properties. In that case, the entity's own "created" and "modified" timestamps
	// are not written either.
	Properties []byte
	Role       string // team role, for metadata.role; omitted if empty
	Expand     []byte // JSON object with the related entities, for metadata.expand; omitted if empty
	// Truncated is positive if some properties are omitted for their size. It sets metadata.truncated
	// to true or, for a bare [Shape], to this number, with which a script can load them.
	Truncated int
}

// AppendSystem appends e as a JSON object with its system properties and without metadata. It hides
// nothing, so it is only for recipients with full access, such as functions and exports. Responses
// use [AppendEntity].
func AppendSystem(dst []byte, e *entity.Entity, typ string) []byte {
	dst = append(dst, `{"uuid":"`...)
	dst = e.ID.AppendText(dst)
	dst = append(dst, `","type":`...)
	dst = jsontext.AppendString(dst, typ)
	if e.Created == entity.TimesWithheld {
		return append(appendMembers(dst, e.JSON), '}')
	}
	dst = append(dst, `,"created":`...)
	from := len(dst)
	dst = appendInt(dst, e.Created)
	created := dst[from:]
	dst = append(dst, `,"modified":`...)
	if e.Modified == e.Created {
		dst = append(dst, created...)
	} else {
		dst = appendInt(dst, e.Modified)
	}
	return append(appendMembers(dst, e.JSON), '}')
}

// appendMembers appends the members of a compact JSON object to an unfinished object in dst.
func appendMembers(dst, object []byte) []byte {
	if len(object) > 2 {
		dst = append(dst, ',')
		dst = append(dst, object[1:len(object)-1]...)
	}
	return dst
}

// AppendEntity appends the JSON representation of an entity that clients receive: the system
// properties, the visible properties verbatim, and the metadata. It appends nothing if v is zero.
// The details d may be nil.
func AppendEntity(dst []byte, v *visible.Entity, s *Shape, d *Details) []byte {
	if v.IsZero() {
		return dst
	}
	e := v.Content()
	if e.Truncated {
		return appendTruncated(dst, e, s)
	}
	from := len(dst) + len(`{"uuid":"`)
	if d != nil && d.Properties != nil {
		dst = append(dst, `{"uuid":"`...)
		dst = e.ID.AppendText(dst)
		dst = append(dst, `","type":`...)
		dst = appendMembers(jsontext.AppendString(dst, s.Type), d.Properties)
	} else {
		dst = AppendSystem(dst, e, s.Type)
		dst = dst[:len(dst)-1]
	}
	if s.Bare {
		return append(d.appendBare(dst), '}')
	}
	id := dst[from : from+idLength]
	dst = append(dst, `,"metadata":{"path":`...)
	dst = s.appendPath(dst, id, "")
	dst = append(e.ETag().Append(append(dst, `,"etag":"`...)), '"')
	if len(s.Sets) > 0 {
		dst = append(dst, `,"sets":{`...)
		for i := range s.Sets {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(jsontext.AppendString(dst, s.Sets[i].Name), ':')
			dst = s.appendPath(dst, id, s.Sets[i].Segment)
		}
		dst = append(dst, '}')
	}
	if len(s.Collections) > 0 {
		dst = append(dst, `,"collections":{`...)
		for i, name := range s.Collections {
			if i > 0 {
				dst = append(dst, ',')
			}
			dst = append(jsontext.AppendString(dst, name), ':')
			dst = s.appendPath(dst, id, name)
		}
		dst = append(dst, '}')
	}
	if d != nil {
		dst = s.appendVerbs(dst, `,"connections":{`, "", id, d.Out)
		dst = s.appendVerbs(dst, `,"connecting":{`, "connecting/", id, d.In)
		dst = d.appendComputed(dst)
		if d.Truncated > 0 {
			dst = append(dst, `,"truncated":true`...)
		}
		if d.Role != "" {
			dst = jsontext.AppendString(append(dst, `,"role":`...), d.Role)
		}
		if d.Cursor != "" {
			dst = jsontext.AppendString(append(dst, `,"cursor":`...), d.Cursor)
		}
	}
	return append(dst, '}', '}')
}

// appendComputed appends the metadata members that the query has computed, each after a comma.
func (d *Details) appendComputed(dst []byte) []byte {
	if d.Distance != nil {
		dst = strconv.AppendFloat(append(dst, `,"distance":`...), *d.Distance, 'f', -1, 64)
	}
	if len(d.Expand) > 0 {
		dst = append(append(dst, `,"expand":`...), d.Expand...)
	}
	return dst
}

// appendBare appends the metadata of an entity with a bare [Shape], if it has any.
func (d *Details) appendBare(dst []byte) []byte {
	if d == nil {
		return dst
	}
	if d.Distance == nil && len(d.Expand) == 0 && d.Truncated == 0 {
		return dst
	}
	dst = append(dst, `,"metadata":`...)
	start := len(dst)
	dst = d.appendComputed(dst)
	if d.Truncated > 0 {
		dst = appendInt(append(dst, `,"truncated":`...), int64(d.Truncated))
	}
	dst[start] = '{'
	return append(dst, '}')
}

// Size estimates the size of e in a response, in bytes. The estimate is normally too high. The
// details d may be nil.
func (s *Shape) Size(e *entity.Entity, d *Details) int {
	if s.pathSize == 0 {
		s.pathSize = quotedSize(s.Path) + idLength + 8
		s.fixedSize = 184 + quotedSize(s.Type) + s.pathSize
		for _, set := range s.Sets {
			s.fixedSize += len(set.Name) + len(set.Segment) + s.pathSize
		}
		for _, name := range s.Collections {
			s.fixedSize += 2*len(name) + s.pathSize
		}
	}
	if d == nil {
		return s.fixedSize + len(e.JSON)
	}
	size := s.fixedSize + 64 + len(d.Cursor) + len(d.Role) + len(d.Expand)
	for _, verbs := range [][]string{d.Out, d.In} {
		for _, verb := range verbs {
			size += quotedSize(verb) + s.pathSize + len("connecting/") + 3*len(verb)
		}
	}
	if d.Properties != nil {
		return size + len(d.Properties)
	}
	return size + len(e.JSON)
}

// quotedSize returns an upper bound on the size of s as a JSON string, if s is valid UTF-8.
func quotedSize(s string) int {
	size := len(s) + 2
	for i := range len(s) {
		if c := s[i]; c < ' ' || c == '"' || c == '\\' || c == '<' || c == 0xe2 {
			size += 5
		}
	}
	return size
}

// appendTruncated appends an entity without its properties.
func appendTruncated(dst []byte, e *entity.Entity, s *Shape) []byte {
	dst = AppendSystem(dst, &entity.Entity{ID: e.ID, Created: e.Created, Modified: e.Modified}, s.Type)
	dst = e.ETag().Append(append(dst[:len(dst)-1], `,"metadata":{"etag":"`...))
	return append(dst, `","truncated":true}}`...)
}

// appendVerbs appends a JSON object that maps each connection verb to its path.
func (s *Shape) appendVerbs(dst []byte, opening, under string, id []byte, verbs []string) []byte {
	if len(verbs) == 0 {
		return dst
	}
	dst = append(dst, opening...)
	for i, verb := range verbs {
		if i > 0 {
			dst = append(dst, ',')
		}
		dst = append(jsontext.AppendString(dst, verb), ':')
		dst = s.appendPath(dst, id, under+url.PathEscape(verb))
	}
	return append(dst, '}')
}

// appendPath appends the URL path of the entity with the given UUID to dst, as a JSON string. The
// last argument is an optional subpath to add after the UUID.
func (s *Shape) appendPath(dst []byte, id []byte, below string) []byte {
	dst = jsontext.AppendString(dst, s.Path)
	dst[len(dst)-1] = '/'
	dst = append(dst, id...)
	if below != "" {
		dst = append(dst, '/')
		dst = append(dst, below...)
	}
	return append(dst, '"')
}

func appendInt(dst []byte, v int64) []byte { return strconv.AppendInt(dst, v, 10) }
