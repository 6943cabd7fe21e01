package entities

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// FileWord is the path segment of a file URL: /{collection}/{entity}/_file, optionally followed by
// a file name.
const FileWord = "_file"

// cutFileURL splits a file URL into the path of the entity and the optional file name.
func (c *Call) cutFileURL(segments []string) (path []string, name string, ok bool) {
	if len(segments) < 3 {
		return nil, "", false
	}
	at := 2 + slices.Index(segments[2:], FileWord)
	if at < 2 || at < len(segments)-2 {
		return nil, "", false
	}
	if at > 2 { // Only some collections have names that span several segments.
		typ, err := c.TypeNamed(segments[0])
		if err != nil {
			return nil, "", false
		}
		kind := cmp.Or(c.handlers.aliased(segments[0]), c.handlers.kindOf(typ))
		if kind.Paths == nil {
			return nil, "", false
		}
	}
	if at+1 < len(segments) {
		name = segments[at+1]
	}
	return segments[:at:at], name, true
}

// serveFileURL handles a file URL. The call's path becomes the path of the entity, so that
// permissions apply exactly as they do to a request for the entity.
func serveFileURL(c *Call, path []string, name string) (*wire.Response, error) {
	if err := parsePath(c, path); err != nil {
		return nil, err
	}
	if c.Req.Method() != "GET" {
		return nil, fault.New(fault.NotAllowed, "method for %s must be GET or HEAD; send uploads to the path of the entity", FileWord)
	}
	return c.handlers.parts.Blobs.ServeURL(c, name)
}

// ForEntity returns a call whose path is the named entity of c's collection. It does not authorize
// the caller.
func (c *Call) ForEntity(name string) *Call {
	return c.derive(c.Type, c.Req, []string{c.Segments()[0], name}, nil)
}

// ReadAuthorized checks the permission of a GET request for the call's path, and passes the single
// entity that the path names to f. The entity lacks the properties and the file that are hidden
// from the caller. It is valid only until f returns.
func (c *Call) ReadAuthorized(f func(v *storage.View, e *entity.Entity) error) error {
	if err := c.authorize(); err != nil {
		return err
	}
	if err := resolveEntityPath(c); err != nil {
		return err
	}
	switch {
	case c.Form() == FormRelation && len(c.CollectionParams()) == 0: // Only a prefix of the name exists.
		return NotFound()
	case c.Form() != FormEntity:
		return fault.New(fault.IllegalArgument, "file URL must name a single entity by its name or UUID")
	}
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return err
	}
	return c.Read(func(v *storage.View) error {
		v = v.Transient()
		e, err := c.findVisible(v, &t)
		if err != nil {
			return err
		}
		return f(v, e.Content())
	})
}
