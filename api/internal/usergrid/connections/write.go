package connections

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// changeConnections prepares a POST, PUT or DELETE request for the last step of a path. The
// returned function performs the write and must be called after the view is closed.
func changeConnections(c *entities.Call, v *storage.View, owners []Owner, r *relation) (func() (*wire.Response, error), error) {
	switch {
	case r.indexes, r.readOnly, r.list == nil && r.verb == "", r.membership == nil && r.list == nil && r.itemPath != r.verb:
		return nil, fault.New(fault.UnsupportedAction, "cannot modify connections at this path; use /{collection}/{entity}/{verb}")
	case len(owners) == 0:
		return nil, entities.NotFound()
	case len(owners) > 1:
		return nil, fault.New(fault.IllegalArgument, "path must select exactly one source entity to create or delete connections (got %d)", len(owners))
	}
	if c.Req.Method() == "POST" || r.target != nil {
		if err := c.CheckStrictSingle(); err != nil {
			return nil, err
		}
	}
	if c.Req.Method() == "DELETE" || (c.Req.Method() == "POST" && r.target != nil) {
		if err := c.RejectStrictBody(); err != nil {
			return nil, err
		}
	}
	o := &owners[0]
	switch {
	case r.list != nil:
		return changeList(c, v, o, r)
	case r.membership != nil:
		return changeMembers(c, v, o, r)
	case c.Req.Method() == "POST" && r.target != nil:
		to, err := resolveTarget(c, v, o, r)
		return func() (*wire.Response, error) { return connect(c, o, to, command.Connect{}) }, err
	case c.Req.Method() == "POST":
		if r.typ != nil {
			if err := checkAccess(c, v, o, r, auth.Post, r.typ, nil); err != nil {
				return nil, err
			}
		}
		return func() (*wire.Response, error) { return connectNew(c, o, r) }, nil
	case c.Req.Method() == "PUT" && r.target != nil:
		return putConnected(c, v, o, r)
	case c.Req.Method() == "PUT":
		return putSelected(c, v, o, r)
	case r.target != nil:
		return disconnectOne(c, v, o, r)
	}
	return disconnectMany(c, v, o, r)
}

// resolveTarget checks that the caller may connect the existing entity identified by r. It returns
// a copy of r that refers to the entity by UUID, because a name could be reassigned before the
// command is applied. The copy also includes the entity's type, so that the state machine does not
// have to search for the entity.
func resolveTarget(c *entities.Call, v *storage.View, o *Owner, r *relation) (*relation, error) {
	if c.Req.Access.Everything() && r.typ != nil {
		return r, nil
	}
	row, found, err := c.FindRow(v, r.typ, r.target)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, entities.NotFound()
	}
	named := *r
	named.target = &command.Target{ID: row.Entity.ID}
	if named.typ, err = c.TypeOf(v, row.Collection); err != nil {
		return nil, err
	}
	return &named, checkAccess(c, v, o, r, auth.Post, named.typ, &row)
}

// connect proposes a connection from o to the entity identified by r.
func connect(c *entities.Call, o *Owner, r *relation, op command.Connect) (*wire.Response, error) {
	op.Source = command.Ref{Collection: o.typ.Collection, Target: command.Target{ID: o.id}}
	op.Verb = r.verb
	if r.target != nil {
		op.Target = command.Ref{Any: r.typ == nil, Target: *r.target}
		if r.typ != nil {
			op.Target.Collection = r.typ.Collection
		}
	}
	all, err := c.WithCreation(r.typ, op.Create, op)
	if err != nil {
		return nil, err
	}
	out, err := c.Propose(all)
	if err != nil {
		return nil, entities.HideOtherType(err)
	}
	return respondWithTargets(c, o, r, out.Entities, out.Collections)
}

// respondWithTargets responds with the targets of the modified connections. It redacts the entities
// that the caller may not read.
func respondWithTargets(c *entities.Call, o *Owner, r *relation, items []entity.Entity, names []string) (*wire.Response, error) {
	return respondFiltered(c, o, r, items, names, (*visible.Filter).Written)
}

// cachedPathGrantsRead returns a function that reports whether the request path lets the caller
// read an entity in the response to a write. It memoizes [pathGrantsRead].
//
// The entity of a retry may have been unlinked since the first attempt. The path no longer grants
// access to such an entity.
func cachedPathGrantsRead(c *entities.Call, v *storage.View, o *Owner, r *relation) visible.PathGrant {
	var open, known bool
	return func(row *query.Row) (_ bool, err error) {
		if !known {
			open, err = pathGrantsRead(c, v, o, r)
			known = err == nil
		}
		if err != nil {
			return false, err
		}
		if !open {
			return false, nil
		}
		if c.Req.Method() == "DELETE" {
			return !c.IsResumed(), nil
		}
		_, keyed, err := c.Req.IdempotencyKey(0)
		if err != nil {
			return false, err
		}
		if !keyed {
			return true, nil
		}
		return isLinked(c, v, o, r, row)
	}
}

// respondFiltered responds with the result of check for each entity in items. The names argument
// holds the name of each entity's collection.
func respondFiltered(c *entities.Call, o *Owner, r *relation, items []entity.Entity, names []string, check entities.Check) (*wire.Response, error) {
	resp := c.Req.Entities(o.path + "/" + r.displayPath)
	err := c.ReadLatest(func(v *storage.View) error {
		s := c.NewPageWriter(v, &query.Request{Query: &ql.Query{}}, resp, func(*schema.Type) string { return o.path + "/" + r.itemPath })
		grant := cachedPathGrantsRead(c, v, o, r)
		checkWithGrant := func(f *visible.Filter, row *query.Row) (visible.Entity, error) {
			f.SetPathGrant(grant)
			return check(f, row)
		}
		for i := range items {
			col, _, err := storage.ReadCollectionID(v, c.Req.App.Number, names[i])
			if err != nil {
				return err
			}
			row := query.Row{Collection: col, Entity: items[i], Distance: query.NoDistance}
			if err := s.RowWith(&row, checkWithGrant); err != nil {
				return err
			}
		}
		return nil
	})
	return resp, err
}

// respondWithReadable is like respondWithTargets, but for entities that the request did not modify.
// It omits the entities that the caller may not read.
func respondWithReadable(c *entities.Call, o *Owner, r *relation, items []entity.Entity, names []string) (*wire.Response, error) {
	return respondFiltered(c, o, r, items, names, (*visible.Filter).Read)
}

// connectNew handles a POST to a path that ends in {verb}/{type}. It creates an entity from the
// request body and connects o to it.
func connectNew(c *entities.Call, o *Owner, r *relation) (*wire.Response, error) {
	text, err := c.ObjectBody()
	if err != nil {
		return nil, err
	}
	if text == nil || r.typ == nil {
		return nil, entities.NotFound()
	}
	create, err := c.ForType(r.typ).NewFromBody(text, entity.ID{})
	if err != nil {
		return nil, err
	}
	if create == nil {
		return nil, entities.NotFound()
	}
	return connect(c, o, r, command.Connect{Rules: r.typ.Rules(), Create: create})
}

// putConnected prepares a PUT of a single target, which updates and connects the entity. If the
// path contains a type and an unused UUID, the entity is created.
func putConnected(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	row, found, err := c.FindRow(v, r.typ, r.target)
	if err != nil {
		return nil, err
	}
	typ, existing := r.typ, (*query.Row)(nil)
	if found {
		existing = &row
		if typ, err = c.TypeOf(v, row.Collection); err != nil {
			return nil, err
		}
	}
	if typ == nil || (!found && r.target.ID.IsZero()) {
		return nil, entities.NotFound()
	}
	if err := checkAccess(c, v, o, r, auth.Put, typ, existing); err != nil {
		return nil, err
	}
	return func() (*wire.Response, error) {
		text, err := c.ObjectBody()
		if err != nil {
			return nil, err
		}
		op := command.Connect{Rules: typ.Rules()}
		if text != nil {
			if op.Patch, _, err = c.ForType(typ).Patch(r.target); err != nil {
				return nil, err
			}
		}
		if !found {
			if text == nil {
				text = []byte("{}")
			}
			if op.Create, err = c.ForType(typ).NewFromBody(text, r.target.ID); err != nil {
				return nil, err
			}
		}
		named := *r
		named.typ = typ
		if found {
			named.target = &command.Target{ID: row.Entity.ID}
		}
		return connect(c, o, &named, op)
	}, nil
}

// putSelected prepares a PUT that updates each connected entity that matches a query, and recreates
// its connection.
func putSelected(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	rows, types, err := selectForUpdate(c, v, o, r, "connected entities")
	if err != nil {
		return nil, err
	}
	return func() (*wire.Response, error) {
		changes := make([]entities.Change, len(rows))
		patches := map[string][]byte{}
		for i, typ := range types {
			if patches[typ.Collection] == nil {
				if patches[typ.Collection], err = bulkPatch(c, typ, len(rows)); err != nil {
					return nil, err
				}
			}
			target := command.Ref{Collection: typ.Collection, Target: command.Target{ID: rows[i].Entity.ID}}
			changes[i] = entities.Change{Row: rows[i], Type: typ, Patch: patches[typ.Collection], Edge: command.Connect{Source: o.ref(), Verb: r.verb, Target: target}}
		}
		// Recreating a connection moves it to the front of the list, so write in reverse to
		// preserve the order.
		slices.Reverse(changes)
		written, err := c.WriteSelected(changes)
		if err != nil {
			return nil, err
		}
		if len(written.Entities) == 0 {
			return nil, cmp.Or(written.Denied, entities.NotFound())
		}
		slices.Reverse(written.Entities)
		slices.Reverse(written.Collections)
		return respondWithTargets(c, o, r, written.Entities, written.Collections)
	}, nil
}

// selectForUpdate returns the entities that a PUT by query applies to, and their types. It fails
// unless there is at least one and the caller may update all. Error messages call them noun.
func selectForUpdate(c *entities.Call, v *storage.View, o *Owner, r *relation, noun string) ([]query.Row, []*schema.Type, error) {
	p := &entities.Params{Segment: r.params, SelectAll: r.selectsMany, URLQuery: c.Req}
	if !p.Selects() {
		return nil, nil, fault.New(fault.UnsupportedAction, "request must select the %s to update with a query, name or UUID", noun)
	}
	rows, types, err := selectConnected(c, v, o, r, p)
	if err != nil {
		return nil, nil, err
	}
	if len(rows) == 0 {
		return nil, nil, entities.NotFound()
	}
	if err := checkUpdateAll(c, v, o, r, rows); err != nil {
		return nil, nil, err
	}
	return rows, types, nil
}

// bulkPatch parses the request body as a patch for n entities of a type. It rejects a patch that
// would give several entities the same unique value.
func bulkPatch(c *entities.Call, typ *schema.Type, n int) ([]byte, error) {
	patch, unique, err := c.ForType(typ).Patch(nil)
	if err != nil {
		return patch, err
	}
	if unique != "" && n > 1 {
		return nil, fault.New(fault.IllegalArgument, "cannot set unique property %q on the %d entities that match the query", unique, n)
	}
	return patch, nil
}

// selectConnected returns the connected entities that a PUT or DELETE by query applies to, and
// their types.
func selectConnected(c *entities.Call, v *storage.View, o *Owner, r *relation, p *entities.Params) ([]query.Row, []*schema.Type, error) {
	queryReq, err := c.BuildQuery(p, entities.DefaultLimit)
	if err != nil {
		return nil, nil, err
	}
	page, err := selectForWrite(c, v, o, r, &queryReq)
	if err != nil {
		return nil, nil, err
	}
	types := make([]*schema.Type, len(page.Rows))
	for i := range page.Rows {
		if types[i], err = c.TypeOf(v, page.Rows[i].Collection); err != nil {
			return nil, nil, err
		}
	}
	return page.Rows, types, nil
}

// selectForWrite authorizes and runs the query that selects which of o's connections or list
// entries a write request applies to.
func selectForWrite(c *entities.Call, v *storage.View, o *Owner, r *relation, queryReq *query.Request) (*query.Page, error) {
	if _, _, err := authorizeStep(c, v, []Owner{*o}, r); err != nil {
		return nil, err
	}
	return c.SelectForWrite(v, queryReq, o.path+"/"+r.itemPath, func() (*query.Page, error) { return runEdges(c, v, o, r, queryReq) })
}

// disconnectOne prepares a DELETE of a single connection. The target entity is not deleted.
func disconnectOne(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	row, seen, found, err := c.LocateRow(v, r.typ, r.target)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, entities.NotFound()
	}
	typ, err := c.TypeOf(v, row.Collection)
	if err != nil {
		return nil, err
	}
	if seen {
		seen, err = mayAccess(c, v, o, r, auth.Get, typ, &row)
	}
	if err == nil && !seen {
		err = requireLinked(c, v, o, r, &row)
	}
	target := command.Ref{Collection: typ.Collection, Target: command.Target{ID: row.Entity.ID}}
	return func() (*wire.Response, error) {
		resp, err := disconnect(c, o, r, []command.Ref{target}, !seen)
		if !seen && fault.Is(err, fault.ServiceResourceNotFound) {
			err = entities.NotFound()
		}
		return resp, err
	}, err
}

// requireLinked returns a not-found error unless the entity in row is linked to the source entity
// o. It is used for entities that the caller may not read, to avoid revealing that they exist.
func requireLinked(c *entities.Call, v *storage.View, o *Owner, r *relation, row *query.Row) error {
	joined, err := isLinked(c, v, o, r, row)
	if err != nil {
		return err
	}
	if !joined {
		return entities.NotFound()
	}
	return nil
}

// disconnectMany prepares a DELETE that removes one page of the connections that match a query.
func disconnectMany(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	p := &entities.Params{Segment: r.params, SelectAll: r.selectsMany, URLQuery: c.Req}
	if !p.Selects() {
		return nil, fault.New(fault.UnsupportedAction, "request must select the connections to delete with a query, name or UUID")
	}
	rows, types, err := selectConnected(c, v, o, r, p)
	if err != nil {
		return nil, err
	}
	if c.HasQueryCondition() {
		return func() (*wire.Response, error) { return disconnectMatching(c, o, r, rows, types) }, nil
	}
	targets := make([]command.Ref, len(rows))
	for i := range rows {
		targets[i] = command.Ref{Collection: types[i].Collection, Target: command.Target{ID: rows[i].Entity.ID}}
	}
	return func() (*wire.Response, error) { return disconnect(c, o, r, targets, false) }, nil
}

// disconnectMatching removes the connections or memberships of the selected entities that still
// satisfy the query's condition.
func disconnectMatching(c *entities.Call, o *Owner, r *relation, rows []query.Row, types []*schema.Type) (*wire.Response, error) {
	changes := make([]entities.Change, len(rows))
	for i, typ := range types {
		source := o.ref()
		target := command.Ref{Collection: typ.Collection, Target: command.Target{ID: rows[i].Entity.ID}}
		if r.direction == keys.Inbound {
			source, target = target, source
		}
		changes[i] = entities.Change{Row: rows[i], Type: typ, Edge: command.Disconnect{Source: source, Verb: r.verb, Strict: true, Targets: []command.Ref{target}}}
	}
	written, err := c.WriteSelected(changes)
	if err != nil {
		return nil, err
	}
	return respondWithReadable(c, o, r, written.Entities, written.Collections)
}

// disconnect removes the connections to targets, using as many commands as necessary. If strict is
// set, it returns an error if none of the connections exists.
func disconnect(c *entities.Call, o *Owner, r *relation, targets []command.Ref, strict bool) (*wire.Response, error) {
	var items []entity.Entity
	var names []string
	for i := 0; len(targets) > 0; i++ {
		out, err := c.ProposeStep(command.Disconnect{
			Source: command.Ref{Collection: o.typ.Collection, Target: command.Target{ID: o.id}}, Verb: r.verb, Strict: strict, Targets: targets,
		}, entities.Nth(i))
		if len(items) > 0 && fault.Is(err, fault.ServiceResourceNotFound) {
			break // The remaining targets were deleted concurrently.
		}
		if err != nil {
			return nil, err
		}
		if out.Handled < 1 {
			return nil, fault.New(fault.Uncaught, "bulk command made no progress on %d connections", len(targets))
		}
		c.RecordChanged(out.Entities...)
		items, names = append(items, out.Entities...), append(names, out.Collections...)
		targets = targets[min(out.Handled, len(targets)):]
	}
	return respondWithReadable(c, o, r, items, names)
}

// isDeleted reports whether the entity in row no longer exists. This happens when a retried request
// reuses the entities selected by its first attempt, and one of them has since been deleted.
func isDeleted(row *query.Row) bool { return row.Entity.Seq == 0 }
