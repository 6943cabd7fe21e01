package entities

import (
	"cmp"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
)

// authorize checks the caller's permission for the path as the client sent it. If that check fails,
// authorize tries the equivalent paths in which each entity is identified by its UUID or another of
// its names. An unauthorized caller cannot learn whether an entity exists.
func (c *Call) authorize() error {
	granted, err := c.Permitted(auth.OpOf(c.Req.Method()))
	c.authorizedGet = false
	if err != nil {
		return err
	}
	if !granted && c.Req.Method() == "GET" {
		return c.Req.Access.ReadDenialError(c.Type)
	}
	if !granted {
		return c.Req.Access.DenialError()
	}
	c.authorizedGet = c.Req.Method() == "GET"
	return nil
}

// Permitted reports whether the caller may perform op on the request path. An entity can have
// several names, and a permission for any of them is sufficient. If the matching permission uses a
// different name than the request does, Permitted rewrites the path to identify the entity by UUID.
func (c *Call) Permitted(op auth.Op) (granted bool, err error) {
	path, err := c.CheckedPath()
	if err != nil {
		return false, err
	}
	// A bulk PUT or DELETE requires permission for both the full path and its parent, which omits
	// the final query segment.
	whole := len(path) - 1
	if whole == 0 || path[whole] != auth.Selected || op&(auth.Put|auth.Delete) == 0 {
		whole = len(path)
	}
	if (c.Req.Access.May(op, path) && c.Req.Access.May(op, path[:whole])) || c.Req.Access.Everything() {
		return true, nil
	}
	if len(path) == 1 {
		return false, c.Req.Access.Err()
	}
	err = c.Read(func(v *storage.View) error {
		elements, err := c.PathElements(v, path)
		if err != nil {
			return err
		}
		granted = c.MayAt(op, elements)
		if granted {
			pinEntity(c, &elements[1])
		}
		return nil
	})
	return granted, cmp.Or(err, c.Req.Access.Err())
}

// pinEntity rewrites the path to identify its entity by UUID, if the entity was found. The
// permission was granted for this specific entity, and its name could be reassigned before the
// request is applied.
func pinEntity(c *Call, element *auth.PathElement) {
	if len(element.Spellings) < 2 || strings.IndexByte(c.Segments()[1], wire.ParamMark) >= 0 {
		return
	}
	typed := element.Spellings[len(element.Spellings)-1]
	c.rewritePath(slices.Concat(c.Segments()[:1], element.Spellings[0], c.Segments()[1+len(typed):]))
}

// MayAt reports whether the caller may perform op on the path given by elements. It is like
// [auth.Access.MayAt], except that a bulk PUT or DELETE also requires permission for the parent
// path, which omits the final query segment.
func (c *Call) MayAt(op auth.Op, elements []auth.PathElement) bool {
	last := len(elements) - 1
	many := last > 0 && op&(auth.Put|auth.Delete) != 0 && elements[last].Spellings[0][0] == auth.Selected
	return c.Req.Access.MayAt(op, elements) && (!many || c.Req.Access.MayAt(op, elements[:last]))
}

// CheckedPath returns the request path in the form that is used for permission checks. Parameters
// are removed, and each segment that selects several entities is replaced by [auth.Selected]. A
// path that consists of only a collection and a query is reduced to the collection name.
func (c *Call) CheckedPath() (path []string, err error) {
	path = slices.Clone(c.Segments())
	path[0], _ = CutParams(path[0])
	for i := range path[1:] {
		every, _, err := c.Selection(path[i+1])
		if err != nil {
			return nil, err
		}
		path[i+1], _ = CutParams(path[i+1])
		if every {
			path[i+1] = auth.Selected
		}
	}
	switch {
	// In a path such as /items;ql=…/likes, the query on the collection takes the place of an entity
	// name, so insert the auth.Selected placeholder at that position.
	case len(path) > 1 && len(c.CollectionParams()) > 0:
		return slices.Insert(path, 1, auth.Selected), nil
	case len(path) == 2 && path[1] == auth.Selected:
		return path[:1], nil
	}
	return path, nil
}

// ServerError returns err if it is a server error. It returns nil for client errors and for
// NotImplemented.
func ServerError(err error) error {
	if err == nil || fault.Is(err, fault.NotImplemented) || fault.ClientError(err) != nil {
		return nil
	}
	return err
}

// TargetPathElement looks up the entity that t identifies and returns a path element that lists all
// of the entity's names, for use in permission checks. The last argument holds the segments of the
// request path that identify the entity. If t is a UUID, typ may be nil.
func (c *Call) TargetPathElement(v *storage.View, typ *schema.Type, t *command.Target, named []string) (auth.PathElement, error) {
	row, found, err := c.FindRow(v.Transient(), typ, t)
	if err != nil {
		return auth.PathElement{}, err
	}
	if found && typ == nil {
		if typ, err = c.TypeOf(v, row.Collection); err != nil {
			return auth.PathElement{}, err
		}
	}
	var element auth.PathElement
	if found {
		element = c.Reader().PathElementOf(typ, &row.Entity)
	} else if typ != nil {
		element.User = typ.Grantee == schema.User
	}
	element.Spellings = append(element.Spellings, named)
	return element, nil
}

// RequireAdmin returns an Unauthorized error unless the caller has full access to the application.
func (c *Call) RequireAdmin() error {
	if c.Req.Access.Everything() {
		return nil
	}
	return fault.New(fault.Unauthorized, "No application access authorized")
}

// PathElements converts a path to the elements used in a permission check. The element for an
// entity lists all of the entity's names. The path must be the result of [Call.CheckedPath] and
// must have at least two segments. The segments of a malformed path are used unchanged; the
// request's handler rejects such a path later.
func (c *Call) PathElements(v *storage.View, path []string) ([]auth.PathElement, error) {
	elements, rest, err := c.SourcePathElements(v, path)
	if err != nil {
		return elements, err
	}
	if len(rest) == 0 {
		return elements, nil
	}
	return c.handlers.parts.Connections.AppendPathElements(c, v, elements, path, rest)
}

// SourcePathElements is like [Call.PathElements], but converts only the start of the path: the
// collection and the entity name or query that follows it. It also returns the remaining segments,
// including their parameters.
func (c *Call) SourcePathElements(v *storage.View, path []string) (elements []auth.PathElement, rest []string, err error) {
	elements = auth.Literal(path[:1])
	segments := c.Segments()
	if len(c.resource.params) > 0 || path[1] == auth.Selected {
		return append(elements, auth.Literal(path[1:2])...), segments[len(segments)-len(path)+2:], nil
	}
	t, n, _, err := c.FindNamed(v, segments[1:])
	if err != nil {
		return append(elements, auth.Literal(path[1:])...), nil, ServerError(err)
	}
	if n == 0 {
		return append(elements, auth.Literal(path[1:])...), nil, nil
	}
	element, err := c.TargetPathElement(v, c.Type, &t, path[1:1+n])
	if err != nil {
		return nil, nil, err
	}
	return append(elements, element), segments[1+n:], nil
}
