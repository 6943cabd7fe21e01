package connections

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// candidates returns the possible interpretations of an entity name in the path. For example, in a
// group's path, "editor" can refer to either an application role or a group-specific role, which is
// stored under a name that includes the group.
func (r *relation) candidates(o *Owner) []*relation {
	if r.membership == nil || r.membership.ScopedName == nil || !r.target.ID.IsZero() {
		return []*relation{r}
	}
	own := *r
	own.target = &command.Target{Aliases: []command.Alias{{Property: "name", Value: r.membership.ScopedName(o.id, r.target.Aliases[0].Value)}}}
	return []*relation{r, &own}
}

// changeMembers prepares a POST, PUT or DELETE request for a sub-collection. The returned function
// performs the write and must be called after the view is closed.
func changeMembers(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	if r.target == nil {
		switch c.Req.Method() {
		case "POST":
			if r.selectsMany || r.params != nil {
				return nil, fault.New(fault.UnsupportedAction, "cannot add members by query; add one entity per request")
			}
			if err := mayJoin(c, v, o, r, nil); err != nil {
				return nil, err
			}
			return func() (*wire.Response, error) { return joinNew(c, o, r) }, nil
		case "PUT":
			return putMembers(c, v, o, r)
		}
		return leaveMany(c, v, o, r)
	}
	if c.Req.Method() == "PUT" {
		return putMember(c, v, o, r)
	}
	row, found, err := findMember(c, v, o, r)
	switch {
	case err != nil:
		return nil, err
	case !found:
		return nil, entities.NotFound()
	}
	if c.Req.Method() == "POST" {
		if err := mayJoin(c, v, o, r, &row); err != nil {
			return nil, err
		}
		return func() (*wire.Response, error) { return join(c, o, r, &row) }, nil
	}
	if err := mayLeave(c, v, o, r, &row); err != nil {
		return nil, err
	}
	return func() (*wire.Response, error) {
		if err := leave(c, o, r, row.Entity.ID, entities.Step{}); err != nil {
			return nil, err
		}
		return respondWithReadable(c, o, r, []entity.Entity{row.Entity}, []string{r.typ.Collection})
	}, nil
}

// findMember returns the entity identified by a path step. For a DELETE request, the entity must
// already be a member.
func findMember(c *entities.Call, v *storage.View, o *Owner, r *relation) (row query.Row, found bool, err error) {
	if c.Req.Method() == "DELETE" {
		return findConnected(c, v, o, r)
	}
	for _, named := range r.candidates(o) {
		row, found, err = c.FindRow(v, named.typ, named.target)
		if err != nil {
			return row, found, err
		}
		if found {
			return row, true, nil
		}
	}
	return row, false, nil
}

func (o *Owner) ref() command.Ref {
	return command.Ref{Collection: o.typ.Collection, Target: command.Target{ID: o.id}}
}

// link returns the command that adds an entity to o's sub-collection. The command has no effect if
// the entity is already a member.
func (r *relation) link(o *Owner, id entity.ID) command.Connect {
	near := o.ref()
	far := command.Ref{Collection: r.membership.Collection, Target: command.Target{ID: id}}
	if r.direction == keys.Inbound {
		near, far = far, near
	}
	return command.Connect{Source: near, Verb: r.verb, Target: far, Keep: true}
}

// join adds an existing entity to o's sub-collection.
func join(c *entities.Call, o *Owner, r *relation, row *query.Row) (*wire.Response, error) {
	link := r.link(o, row.Entity.ID)
	others, err := conflictingLinkRemovals(c, r, &link)
	if err != nil {
		return nil, err
	}
	link.Keep = len(others) == 0
	if _, err := c.Propose(entities.Together(link, others)); err != nil {
		return nil, entities.HideOtherType(err)
	}
	if err := enforceExclusive(c, r, &link); err != nil {
		return nil, err
	}
	return respondWithReadable(c, o, r, []entity.Entity{row.Entity}, []string{r.typ.Collection})
}

// joinNew creates an entity from the body of a POST request and adds it to o's sub-collection.
func joinNew(c *entities.Call, o *Owner, r *relation) (*wire.Response, error) {
	text, err := c.ObjectBody()
	if err != nil {
		return nil, err
	}
	memberCall := c.ForType(r.typ)
	if r.membership.Create != nil {
		memberCall.BeforeCreate = func(doc *document.Document, _ *command.NewEntity) error { return r.membership.Create(o.id, doc) }
	}
	var create *command.NewEntity
	if text != nil {
		if create, err = memberCall.NewFromBody(text, entity.ID{}); err != nil {
			return nil, err
		}
	}
	if create == nil {
		if err := (&document.Document{}).RequireAll(r.typ); err != nil {
			return nil, err
		}
		return nil, entities.NotFound()
	}
	return joinCreated(c, o, r, create)
}

// joinCreated creates an entity and its membership atomically.
func joinCreated(c *entities.Call, o *Owner, r *relation, create *command.NewEntity) (*wire.Response, error) {
	if r.typ.Grantee == schema.Role && needsGrantCheck(c, o, r) { // A function can allow a role that does not exist yet.
		err := c.ReadLatest(func(v *storage.View) error { return checkFunctionRoles(c, v, []string{roleName(create.JSON)}) })
		if err != nil {
			return nil, err
		}
	}
	if r.direction == keys.Outbound {
		return proposeOutbound(c, o, r, command.Connect{Rules: r.typ.Rules(), Create: create})
	}
	return proposeInbound(c, o, r, command.CreateEntities{Rules: r.typ.Rules(), Items: []command.NewEntity{*create}}, create.ID, create)
}

// proposeOutbound atomically creates or updates an entity and connects o to it.
func proposeOutbound(c *entities.Call, o *Owner, r *relation, op command.Connect) (*wire.Response, error) {
	op.Source = o.ref()
	op.Verb = r.verb
	op.Keep = true
	if op.Target.Collection == "" {
		op.Target.Collection = r.membership.Collection
	}
	link := r.link(o, op.Target.Target.ID)
	others, err := conflictingLinkRemovals(c, r, &link)
	if err != nil {
		return nil, err
	}
	op.Keep = len(others) == 0
	all, err := c.WithCreation(r.typ, op.Create, entities.Together(op, others))
	if err != nil {
		return nil, err
	}
	out, err := c.Propose(all)
	if err != nil {
		return nil, entities.HideOtherType(err)
	}
	if len(out.Entities) > 0 {
		link = r.link(o, out.Entities[0].ID)
		if err := enforceExclusive(c, r, &link); err != nil {
			return nil, entities.HideOtherType(err)
		}
	}
	return respondWithTargets(c, o, r, out.Entities, out.Collections)
}

// proposeInbound proposes a single atomic command that applies change, which creates or updates an
// entity, and then connects that entity to o. The create argument describes the entity if it is
// new, and is nil otherwise.
func proposeInbound(c *entities.Call, o *Owner, r *relation, change command.Op, id entity.ID, create *command.NewEntity) (*wire.Response, error) {
	link := r.link(o, id)
	others, err := conflictingLinkRemovals(c, r, &link)
	if err != nil {
		return nil, err
	}
	link.Keep = len(others) == 0
	all, err := c.WithCreation(r.typ, create, command.Together{First: change, Then: append([]command.Op{link}, others...)})
	if err != nil {
		return nil, err
	}
	out, err := c.Propose(all)
	if err == nil {
		err = enforceExclusive(c, r, &link)
	}
	if err != nil {
		return nil, entities.HideOtherType(err)
	}
	return respondWithTargets(c, o, r, out.Entities, []string{r.typ.Collection})
}

// putMember prepares a PUT request that updates or creates a single entity and adds it to o's
// sub-collection.
func putMember(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	row, found, err := findMember(c, v, o, r)
	if err != nil {
		return nil, err
	}
	id, member := r.target.ID, false
	if found {
		id = row.Entity.ID
		if err := checkAccess(c, v, o, r, auth.Put, r.typ, &row); err != nil {
			return nil, err
		}
		member, err = isLinked(c, v, o, r, &row)
	}
	switch {
	case err != nil || member:
	case found:
		err = mayJoin(c, v, o, r, &row)
	default:
		err = mayJoin(c, v, o, r, nil)
	}
	if err != nil {
		return nil, err
	}
	return func() (*wire.Response, error) {
		text, err := c.ObjectBody()
		switch {
		case err != nil:
			return nil, err
		case !found && (text == nil && id.IsZero()):
			return nil, entities.NotFound()
		case found && text == nil:
			return join(c, o, r, &row)
		}
		memberCall := c.ForType(r.typ)
		if !found {
			return putNewMember(c, o, r, memberCall, text)
		}
		patch, _, err := memberCall.Patch(&command.Target{ID: id})
		if err != nil {
			return nil, err
		}
		if r.direction == keys.Outbound {
			return proposeOutbound(c, o, r, command.Connect{
				Target: command.Ref{Collection: r.membership.Collection, Target: command.Target{ID: id}}, Rules: r.typ.Rules(), Patch: patch,
			})
		}
		return proposeInbound(c, o, r, command.UpdateEntity{Rules: r.typ.Rules(), Target: command.Target{ID: id}, Patch: patch}, id, nil)
	}, nil
}

// putNewMember handles a PUT request for an entity that does not exist. It creates the entity with
// the UUID or name given in the path.
func putNewMember(c *entities.Call, o *Owner, r *relation, of *entities.Call, text []byte) (*wire.Response, error) {
	if text == nil {
		text = []byte("{}")
	}
	if !r.target.ID.IsZero() {
		create, err := of.NewFromBody(text, r.target.ID)
		if err != nil {
			return nil, err
		}
		return joinCreated(c, o, r, create)
	}
	if of.Type.Grantee != schema.NoGrantee {
		return nil, entities.NotFound() // Do not create a user, group or role here, because the name may just be mistyped.
	}
	id, now := entities.NewID()
	doc, err := of.Normalize(text, document.ForCreate, now)
	if err == nil {
		err = of.SetNameFromPath(doc, *r.target)
	}
	if err != nil {
		return nil, err
	}
	create, err := of.NewEntity(doc, id)
	if err != nil {
		return nil, err
	}
	return joinCreated(c, o, r, &create)
}

// putMembers prepares a PUT that updates the members that match a query.
func putMembers(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	rows, _, err := selectForUpdate(c, v, o, r, "members")
	if err != nil {
		return nil, err
	}
	return func() (*wire.Response, error) {
		patch, err := bulkPatch(c, r.typ, len(rows))
		if err != nil {
			return nil, err
		}
		return patchTargets(c, o, r, rows, patch)
	}, nil
}

func repeated(name string, n int) []string {
	list := make([]string, n)
	for i := range list {
		list[i] = name
	}
	return list
}

// leave removes a membership. It returns a ServiceResourceNotFound error if the membership does not
// exist.
func leave(c *entities.Call, o *Owner, r *relation, id entity.ID, step entities.Step) error {
	link := r.link(o, id)
	_, err := c.ProposeStep(command.Disconnect{
		Source: link.Source, Verb: link.Verb, Strict: true, Targets: []command.Ref{link.Target},
	}, step)
	return err
}

// leaveMany prepares a DELETE that removes one page of the memberships that match a query. The
// member entities are not deleted.
func leaveMany(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	p := &entities.Params{Segment: r.params, SelectAll: r.selectsMany, URLQuery: c.Req}
	if !p.Selects() {
		return nil, fault.New(fault.UnsupportedAction, "request must select the members to remove with a query, name or UUID")
	}
	rows, types, err := selectConnected(c, v, o, r, p)
	if err != nil {
		return nil, err
	}
	for i := range rows {
		if isDeleted(&rows[i]) {
			continue
		}
		if err := mayLeave(c, v, o, r, &rows[i]); err != nil {
			return nil, err
		}
	}
	return func() (*wire.Response, error) {
		if c.HasQueryCondition() {
			return disconnectMatching(c, o, r, rows, types)
		}
		removed, err := c.WriteEach(entities.IDsOf(rows), func(i int, step entities.Step) ([]entity.Entity, error) {
			if err := leave(c, o, r, rows[i].Entity.ID, step); err != nil {
				return nil, err
			}
			return []entity.Entity{rows[i].Entity}, nil
		})
		if err != nil {
			return nil, err
		}
		return respondWithReadable(c, o, r, removed, repeated(r.typ.Collection, len(removed)))
	}, nil
}
