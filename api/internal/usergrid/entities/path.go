package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Form identifies the kind of resource that a data API path refers to.
type Form byte

// These constants are the kinds of resource that a path can refer to.
const (
	formInvalid     Form = iota // a path whose second segment is malformed
	FormCollection              // a collection, such as /items, or a query on one, such as /items/all
	FormEntity                  // a single entity, such as /items/milk
	FormRelation                // a relation, such as /items/milk/likes or /items;ql=…/likes
	FormSubresource             // a subresource, such as /items/_settings
)

// Subresource is an endpoint that every collection has, such as /{collection}/_settings.
type Subresource struct {
	// Name is the case-sensitive path segment that follows the collection name. A Name that starts
	// with an underscore is reserved: conditional requests and batches never interpret it as an
	// entity name.
	Name string
	// Matches reports whether the subresource handles a request with the given method and the given
	// path segments after Name. If it returns false, Name is treated as the name of an entity. A
	// nil Matches accepts any method, but only for a path that ends with Name.
	Matches func(method string, rest []string) bool
	// Serve handles a request for the subresource. It is called only after the caller has been
	// authorized for the request path.
	Serve Handler
	// AuthorizesItself exempts the subresource from that check, so Serve must authorize the caller.
	AuthorizesItself bool
	// ReadOnly reports that no method changes anything. Writes to other subresources are recorded
	// in the audit log.
	ReadOnly bool
}

func (s *Subresource) matches(method string, rest []string) bool {
	if s.Matches == nil {
		return len(rest) == 0
	}
	return s.Matches(method, rest)
}

// subresource returns the subresource with the given name, or nil.
func (h *Handlers) subresource(name string) *Subresource {
	for i := range h.parts.Subresources {
		if s := &h.parts.Subresources[i]; s.Name == name {
			return s
		}
	}
	return nil
}

// reserved reports whether a segment is the name of a subresource that starts with an underscore.
func (h *Handlers) reserved(segment string) bool {
	return strings.HasPrefix(segment, "_") && h.subresource(segment) != nil
}

// resource is the parsed path of a request. The segments that follow an entity are parsed later by
// package connections, because their meaning depends on stored data.
type resource struct {
	form     Form
	dataOnly bool // whether the path ended in [DataWord], which is not included in segments
	selects  bool // whether the second segment selects several entities

	segments    []string
	params      []Param      // matrix parameters of the first segment
	selection   []Param      // parameters of the second segment, if selects is set
	err         error        // error from parsing the second segment, reported after authorization
	subresource *Subresource // set if form is FormSubresource
}

// parsePath sets the collection and path of a new Call from a non-empty list of segments.
func parsePath(c *Call, segments []string) (err error) {
	if segments, err = c.canonical(segments); err != nil {
		return err
	}
	first, params := CutParams(segments[0])
	if c.Type, err = c.TypeNamed(first); err != nil {
		if denied := c.Req.Access.Check(auth.OpOf(c.Req.Method()), segments); denied != nil {
			return denied
		}
		return err
	}
	c.Kind = c.handlers.kindOf(c.Type)
	c.Path = "/" + c.Type.Collection
	c.setPath(segments, params, false)
	return nil
}

// setPath parses segments and stores the result as the call's path. It is the only function that
// modifies the path.
func (c *Call) setPath(segments []string, params []Param, dataOnly bool) {
	r := resource{form: FormCollection, segments: segments, params: params, dataOnly: dataOnly}
	if len(segments) > 1 {
		r.selects, r.selection, r.err = parseSelection(segments[1], params)
		switch sub := c.handlers.subresource(segments[1]); {
		// In a path such as /items;ql=…/likes, the first segment selects the entities, so the
		// second segment names a connection.
		case len(params) > 0:
			r.form = FormRelation
		case r.err != nil:
			r.form = formInvalid
		case sub != nil && sub.matches(c.Req.Method(), segments[2:]):
			r.form, r.subresource = FormSubresource, sub
		case len(segments) > 2:
			r.form = FormRelation
		case !r.selects:
			r.form = FormEntity
		}
	}
	c.resource = r
}

// rewritePath replaces the path's segments with an equivalent path.
func (c *Call) rewritePath(segments []string) {
	c.setPath(segments, c.resource.params, c.resource.dataOnly)
}

// Form reports whether the path refers to a collection, an entity, a relation or a subresource.
func (c *Call) Form() Form { return c.resource.form }

// Segments returns the segments of the path, starting with the collection. After authorization, an
// entity's name may have been replaced by its UUID, and a name with slashes is a single segment.
// The result must not be modified.
func (c *Call) Segments() []string { return c.resource.segments }

// CollectionParams returns the matrix parameters of the first segment, as in /items;limit=5.
func (c *Call) CollectionParams() []Param { return c.resource.params }

// DataOnly reports whether the request refers to an entity's file instead of the entity.
func (c *Call) DataOnly() bool { return c.resource.dataOnly }

// Params returns the query parameters of a request for a collection; see [FormCollection].
func (c *Call) Params() *Params {
	if r := &c.resource; r.selects {
		return &Params{Segment: r.selection, SelectAll: true, URLQuery: c.Req}
	}
	return &Params{Segment: c.resource.params, URLQuery: c.Req}
}

// Relation splits a [FormRelation] path into two parts: the segments that select the source
// entities, and the segments that follow them. If the first result is true, the source entities are
// those that match a query, which is given by params together with [Call.CollectionParams].
// Otherwise there is a single source entity, which the second path segment names.
func (c *Call) Relation() (every bool, params []Param, rest []string) {
	r := &c.resource
	if len(r.params) > 0 {
		return true, nil, r.segments[1:]
	}
	return r.selects, r.selection, r.segments[2:]
}

// Selection reports whether a path segment selects several entities, as "all" does, instead of
// identifying one. If so, it also returns the query parameters.
func (c *Call) Selection(segment string) (every bool, own []Param, err error) {
	return parseSelection(segment, c.resource.params)
}

// parseSelection implements [Call.Selection]. If segment is "all" or "*", the returned parameters
// also include those in the second argument, which come from the first segment of the path.
func parseSelection(segment string, inherited []Param) (every bool, own []Param, err error) {
	name, own := CutParams(segment)
	switch {
	case strings.HasPrefix(segment, "{"):
		own, err = jsonParams(segment)
		return true, own, err
	case name == "all", name == "*":
		return true, append(own, inherited...), nil
	}
	return false, nil, nil
}

// resolveEntityPath merges the path segments that form an entity's name into one segment, if the
// collection allows slashes in names. See [JoinPath].
func resolveEntityPath(c *Call) error {
	if c.Kind.Paths == nil || len(c.Segments()) < 2 || len(c.resource.params) > 0 {
		return nil
	}
	if err := JoinPath(c); err != nil {
		return err
	}
	if !c.DataOnly() || len(c.Segments()) == 2 {
		return nil
	}
	// The trailing "data" segment was removed earlier because it appeared to refer to the entity's
	// file. It does not directly follow the entity's name, so it is actually part of a connection
	// path. Restore the segment and authorize the full path.
	c.setPath(append(slices.Clip(c.Segments()), DataWord), nil, false)
	return c.authorize()
}

// canonical returns segments with a collection's alias replaced by the collection's name. An alias
// is recognized in the first segment, and in the last segment if the path has at least three
// segments.
func (c *Call) canonical(segments []string) ([]string, error) {
	at := 0
	kind := c.handlers.aliased(segments[0])
	if last := len(segments) - 1; kind == nil && last > 1 {
		at, kind = last, c.handlers.aliased(segments[last])
	}
	if kind == nil {
		return segments, nil
	}
	typ, err := c.BuiltInType(kind.Collection)
	segments = slices.Clone(segments)
	segments[at] = typ.Collection
	return segments, err
}

// aliased returns the kind that has the given alias, or nil.
func (h *Handlers) aliased(segment string) *Kind {
	for _, k := range h.order {
		if k.Alias != "" && strings.EqualFold(segment, k.Alias) {
			return k
		}
	}
	return nil
}

// findCollection handles a path that starts with an entity's UUID instead of a collection name,
// such as /{uuid}/receipts or /{uuid}/*/queue, by prepending the name of the entity's collection.
// Other paths are left unchanged.
func findCollection(c *Call) error {
	segments := c.Req.Segments()
	if c.Req.Method() != "GET" || len(segments) < 2 || len(segments) > 3 {
		return nil
	}
	id, isID := entity.ParseID(segments[0])
	hasOtherSegment := len(segments) == 3 && segments[1] != "*" && segments[1] != "all"
	if !isID || hasOtherSegment {
		return nil
	}
	last, own := CutParams(segments[len(segments)-1])
	var candidates []string
	for _, kind := range c.handlers.order {
		if casefold.Contains(kind.AfterUUID, inflect.Collection(last)) {
			candidates = append(candidates, kind.Collection)
		}
	}
	if candidates == nil || own != nil {
		return nil
	}
	for _, name := range candidates {
		typ, err := c.BuiltInType(name)
		if err != nil {
			return err
		}
		if _, found, err := c.ForType(typ).Lookup(&command.Target{ID: id}); err != nil {
			return err
		} else if found {
			c.Req.SetSegments([]string{typ.Collection, segments[0], last})
			return nil
		}
	}
	// Authorize the request before returning not-found, so that an unauthorized caller cannot learn
	// whether the entity exists.
	typ, err := c.BuiltInType(candidates[0])
	if err != nil {
		return err
	}
	collectionCall := c.derive(typ, c.Req, []string{typ.Collection, segments[0], last}, nil)
	if err := collectionCall.authorize(); err != nil {
		return err
	}
	return NotFound()
}

// PathSelection describes the entity or query at the start of a path, such as "milk" in
// /items/milk/likes.
type PathSelection struct {
	SelectAll bool
	Params    []Param // query parameters, used if SelectAll is set
	Target    command.Target
}

// SelectFromPath returns the entity or query at the start of the path, and the remaining segments.
func (c *Call) SelectFromPath() (p PathSelection, rest []string, err error) {
	if len(c.Segments()) < 2 {
		return PathSelection{SelectAll: true, Params: c.CollectionParams()}, nil, nil
	}
	every, own, err := c.Selection(c.Segments()[1])
	switch {
	case err != nil:
		return p, nil, err
	case every:
		return PathSelection{SelectAll: true, Params: own}, c.Segments()[2:], nil
	case len(c.CollectionParams()) > 0:
		return PathSelection{SelectAll: true, Params: c.CollectionParams()}, c.Segments()[1:], nil
	}
	p.Target, err = c.Target(c.Segments()[1])
	return p, c.Segments()[2:], err
}

// reorderRolePath rewrites /roles/users/{role}, which one known client sends to list a role's
// users, to /roles/{role}/users. The path is left unchanged if a role named "users" exists.
func reorderRolePath(c *Call) error {
	if c.Type.Grantee != schema.Role || len(c.Segments()) != 3 || c.Req.Method() != "GET" {
		return nil
	}
	if c.Kind.Membership(inflect.Collection(c.Segments()[2])) != nil {
		return nil
	}
	if far := c.Kind.Membership(inflect.Collection(c.Segments()[1])); far == nil || far.Collection != schema.User.Type().Collection {
		return nil
	}
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return err
	}
	_, found, err := c.Lookup(&t)
	if err != nil {
		return err
	}
	if !found {
		c.rewritePath([]string{c.Segments()[0], c.Segments()[2], c.Segments()[1]})
	}
	return nil
}

// cutData removes [DataWord] from the end of the path if the request refers to an entity's file.
func cutData(c *Call) {
	last := len(c.Segments()) - 1
	if last < 2 || !strings.EqualFold(c.Segments()[last], DataWord) {
		return
	}
	is := c.Kind.ServesData
	if c.Req.Method() == "DELETE" {
		is = (is || last == 2) && len(c.CollectionParams()) == 0 && c.namesOneEntity(c.Segments()[1]) && !(&Params{URLQuery: c.Req}).Selects()
	}
	if is {
		c.setPath(c.Segments()[:last], c.CollectionParams(), true)
	}
}

// namesOneEntity reports whether a segment that follows a collection name identifies a single
// entity.
func (c *Call) namesOneEntity(item string) bool { return c.direct != nil || c.isPlainSegment(item) }

// isPlainSegment reports whether a segment has no special meaning in a path.
func (c *Call) isPlainSegment(item string) bool {
	every, _, err := c.Selection(item)
	_, own := CutParams(item)
	return err == nil && !every && own == nil && !c.handlers.reserved(item)
}

// targetsCaller reports whether the call's path is /users/me.
func (c *Call) targetsCaller() bool { return len(c.Segments()) == 2 && c.IsMe(c.Segments()[1]) }
