package connections

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/keys"
)

// appendPathElements appends to elements the path elements needed to check permissions for the
// connections in a request path. The connections, such as likes/books, are described by the last
// len(rest) segments of path. If literalStep is not nil, it identifies one connection whose verb
// ("likes") a permission must name literally rather than match with a wildcard.
func appendPathElements(c *entities.Call, v *storage.View, elements []auth.PathElement, path, rest []string, literalStep *relation) ([]auth.PathElement, error) {
	tail := path[len(path)-len(rest):]
	steps, err := parseRelations(c, v, c.Type, rest)
	if err != nil {
		return append(elements, auth.Literal(tail)...), entities.ServerError(err)
	}
	for i := range steps {
		step, err := stepElements(c, v, &steps[i], tail)
		if err != nil {
			return nil, err
		}
		if literalStep != nil && literalStep.start == steps[i].start {
			step[literalStep.verbOffset].LiteralOnly = true
		}
		elements = append(elements, step...)
	}
	return elements, nil
}

// stepElements returns the path elements needed to check permissions for one connection in a
// request path, such as likes/books. The tail argument is the request path without its leading
// collection and entity segments.
func stepElements(c *entities.Call, v *storage.View, r *relation, tail []string) ([]auth.PathElement, error) {
	named := tail[r.end-r.width : r.end]
	elements := auth.Literal(tail[r.start : r.end-r.width])
	if r.typed { // Accept both the singular and the plural form of the collection name.
		last := &elements[len(elements)-1]
		last.Spellings = append(last.Spellings, []string{r.typ.Collection}, []string{r.typ.Name})
	}
	switch {
	case r.selected:
		return append(elements, auth.Literal([]string{auth.Selected})...), nil
	case r.target == nil:
		return append(elements, auth.Literal(named)...), nil
	}
	element, err := c.TargetPathElement(v, r.typ, r.target, named)
	return append(elements, element), err
}

// mayAccess reports whether the caller may perform op on the entity at the far end of a connection.
// Permission for the request path covers only the connection itself, so the caller also needs
// permission for the entity's direct path, such as /users/bo.
//
// If row is not nil, it holds the entity, and op has these meanings:
//   - Get reads the entity, downloads its file or follows its connections.
//   - Post connects the entity.
//   - Put updates and connects the entity.
//
// If row is nil, Get lists entities of type typ, and Post and Put create such an entity.
func mayAccess(c *entities.Call, v *storage.View, o *Owner, r *relation, op auth.Op, typ *schema.Type, row *query.Row) (_ bool, err error) {
	if c.Req.Access.Everything() {
		return true, nil
	}
	// If the permission check runs out of budget, return an error instead of treating the entity as
	// inaccessible.
	defer func() { err = cmp.Or(err, c.Req.Access.Err()) }()
	own := auth.Literal([]string{typ.Collection})
	if row != nil {
		own = append(own, c.Reader().PathElementOf(typ, &row.Entity))
	}
	may := func(op auth.Op) bool { return c.Req.Access.MayAt(op, own) }
	switch {
	case op == auth.Get:
		if may(auth.Get) {
			return true, nil
		}
		open, err := r.declared(), error(nil)
		if !open {
			open, err = grantsVerbLiterally(c, v, r, requiredReadOp(c, r))
		}
		if row == nil || !open {
			return open, err
		}
		return isLinked(c, v, o, r, row)
	case r.declared():
		return mayAccessDeclared(c, v, o, r, op, row, may)
	case row == nil:
		return may(auth.Post), nil
	}
	return may(auth.Get) && (op == auth.Post || may(auth.Put)), nil
}

// mayAccessDeclared implements [mayAccess] for writes to a sub-collection or a list.
//
// Permission for the request path is enough to create any entity other than a user, group or role.
// It is also enough to update a device or activity that is already attached to a user. For that
// reason, attaching an existing device or activity requires permission to update it; otherwise a
// caller could gain update access just by attaching it.
func mayAccessDeclared(c *entities.Call, v *storage.View, o *Owner, r *relation, op auth.Op, row *query.Row, may func(auth.Op) bool) (bool, error) {
	hasPermissions := r.typ.Grantee != schema.NoGrantee
	own := !hasPermissions && o.typ.Grantee == schema.User && (r.list == nil || r.list.Key == keys.Outbox)
	switch {
	case row == nil:
		return !hasPermissions || may(auth.Post), nil
	// mayJoin checks the permission for such a POST separately, so allow it here.
	case op == auth.Post && needsGrantCheck(c, o, r):
		return true, nil
	case op == auth.Post && r.list != nil && !own:
		return may(auth.Get), nil
	case may(auth.Put) && (!own || r.target == nil || !r.target.ID.IsZero() || may(auth.Get)):
		// A caller that may update the entity but not read it must identify it by UUID, because a
		// name is easy to guess.
		return true, nil
	case own:
		return isLinked(c, v, o, r, row)
	}
	return false, nil
}

// checkAccess is like mayAccess, but returns an error if a write is not allowed. An entity that the
// caller may not read is reported as not found.
func checkAccess(c *entities.Call, v *storage.View, o *Owner, r *relation, op auth.Op, typ *schema.Type, row *query.Row) error {
	may, err := mayAccess(c, v, o, r, op, typ, row)
	if err != nil {
		return err
	}
	if may {
		return nil
	}
	// A nil row means that the entity does not exist yet. A PUT still names a specific entity in
	// that case, so its error must also depend on whether the caller has read access.
	if row != nil || op == auth.Put {
		if may, err = mayAccess(c, v, o, r, auth.Get, typ, row); err != nil {
			return err
		}
		if !may {
			return entities.NotFound()
		}
	}
	return c.Req.Access.DenialError()
}

// checkUpdateAll returns an error unless the caller may update every entity in rows.
func checkUpdateAll(c *entities.Call, v *storage.View, o *Owner, r *relation, rows []query.Row) error {
	for i := range rows {
		if isDeleted(&rows[i]) {
			continue
		}
		typ, err := c.TypeOf(v, rows[i].Collection)
		if err == nil {
			err = checkAccess(c, v, o, r, auth.Put, typ, &rows[i])
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// isLinked reports whether the entity in row is connected to the source entity o by the kind of
// connection that the path step r names. If r names one of o's lists, isLinked reports whether the
// entity is in that list.
func isLinked(c *entities.Call, v *storage.View, o *Owner, r *relation, row *query.Row) (bool, error) {
	eseq, err := edgeSeq(c, v, o, r, row)
	return eseq != 0, err
}

// requiredReadOp returns the operation that the caller must be permitted to perform in order to
// read the entities selected by the path step r. If r is the last step of the path, the operation
// is auth.Get. Otherwise it is the operation that corresponds to the request's HTTP method.
func requiredReadOp(c *entities.Call, r *relation) auth.Op {
	if r.last() {
		return auth.Get
	}
	return auth.OpOf(c.Req.Method())
}

// grantsVerbLiterally reports whether the caller has a matching permission that spells out the
// connection's verb instead of using a wildcard, such as get:/books/*/review/*. Such a permission
// also grants access to the connected entities.
func grantsVerbLiterally(c *entities.Call, v *storage.View, r *relation, op auth.Op) (bool, error) {
	if r.verb == "" && !r.declared() {
		return false, nil
	}
	if open, known := r.literalGrants[op]; known {
		return open, nil
	}
	path, err := c.CheckedPath()
	if err != nil {
		return false, err
	}
	elements, rest, err := c.SourcePathElements(v, path)
	if err == nil {
		elements, err = appendPathElements(c, v, elements, path, rest, r)
	}
	if err != nil {
		return false, err
	}
	marked := slices.ContainsFunc(elements, func(p auth.PathElement) bool { return p.LiteralOnly })
	open := marked && c.MayAt(op, elements)
	if r.literalGrants == nil {
		r.literalGrants = map[auth.Op]bool{}
	}
	r.literalGrants[op] = open
	return open, nil
}

// pathGrantsRead reports whether the caller's permissions for the request path allow reading every
// entity that r selects from the source entity o. It is used in write requests, and r must be the
// last step of the path.
func pathGrantsRead(c *entities.Call, v *storage.View, o *Owner, r *relation) (bool, error) {
	if !r.declared() {
		return grantsVerbLiterally(c, v, r, auth.Get)
	}
	_, _, err := authorizeStep(c, v, []Owner{*o}, r)
	if fault.Is(err, fault.Unauthorized) || fault.Is(err, fault.ServiceResourceNotFound) {
		return false, nil
	}
	return err == nil, err
}

// authorizeNestedStep checks that the caller may follow the path step r from o, an entity that was
// itself reached through a connection. If the step accesses a sub-collection or modifies
// connections, permission for the request path is not enough. The caller must also have permission
// for the equivalent path that starts directly at o, such as /users/bo/feed.
func authorizeNestedStep(c *entities.Call, v *storage.View, o *Owner, r *relation) error {
	op := auth.Get
	if r.last() {
		op = auth.OpOf(c.Req.Method())
	}
	readsConnections := !r.declared() && op == auth.Get
	if c.Req.Access.Everything() || r.group != nil || readsConnections {
		return nil
	}
	e, found, err := storage.ReadEntity(v.Transient(), c.Req.App.Number, o.end.Collection, o.end.Seq)
	if err != nil {
		return err
	}
	if !found {
		return entities.NotFound()
	}
	path, err := c.CheckedPath()
	if err != nil {
		return err
	}
	step, err := stepElements(c, v, r, path[len(path)-r.pathLen:])
	if err != nil {
		return err
	}
	direct := append(auth.Literal([]string{o.typ.Collection}), c.Reader().PathElementOf(o.typ, &e))
	if c.MayAt(op, append(direct, step...)) {
		return nil
	}
	if op == auth.Get || !r.declared() {
		open, err := grantsVerbLiterally(c, v, r, auth.OpOf(c.Req.Method()))
		if err != nil {
			return err
		}
		if open {
			return nil
		}
	}
	return c.Req.Access.DenialError()
}

// authorizeStep prevents a write request from querying entities that its caller may not read. It
// returns an Unauthorized error unless the caller may GET the request path up to and including step
// r. The owners argument holds the entities from which r starts.
//
// On success, authorizeStep returns copies of c and r that represent that GET request. A query that
// is run with these copies returns only entities that the caller may read.
func authorizeStep(c *entities.Call, v *storage.View, owners []Owner, r *relation) (*entities.Call, *relation, error) {
	if c.ReadsEverything() {
		return c, r, nil
	}
	get, step := c.AsGet(len(c.Segments())-(r.pathLen-r.end)), *r
	step.pathLen, step.literalGrants = r.end, nil
	path, err := get.CheckedPath()
	if err != nil {
		return nil, nil, err
	}
	if !c.Req.Access.May(auth.Get, path) {
		elements, err := get.PathElements(v, path)
		if err != nil {
			return nil, nil, err
		}
		if !c.Req.Access.MayAt(auth.Get, elements) {
			return nil, nil, c.Req.Access.DenialError()
		}
	}
	// Only steps after the first need an additional check, because the permission for the request
	// path already covers the first step.
	for i := 0; i < len(owners) && r.start > 0; i++ {
		if err := authorizeNestedStep(get, v, &owners[i], &step); err != nil {
			return nil, nil, err
		}
	}
	return get, &step, nil
}
