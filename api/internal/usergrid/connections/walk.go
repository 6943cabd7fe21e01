package connections

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Owner is the entity whose connections or sub-collection a path step refers to, such as the user
// ann in /users/ann/likes.
type Owner struct {
	typ  *schema.Type
	end  entity.End
	id   entity.ID
	path string // path of the entity, such as "/users/58606d0a-…"
}

// Type returns the type of the entity.
func (o *Owner) Type() *schema.Type { return o.typ }

// ID returns the UUID of the entity.
func (o *Owner) ID() entity.ID { return o.id }

// maxOwners is the maximum number of source entities for one path step.
const maxOwners = 1000

// walk follows the steps of a path, starting from owners. It returns the last step and the entities
// from which that step starts.
func walk(c *entities.Call, v *storage.View, owners []Owner, segments []string) ([]Owner, *relation, error) {
	// A parse error can reveal information about the entities in the path, so report it only if the
	// caller is authorized for the preceding steps.
	steps, parseErr := parseRelations(c, v, c.Type, segments)
	for i := range steps {
		r := &steps[i]
		for j := range owners {
			if i == 0 {
				break // The permission for the request path already covers the first connection in the path.
			}
			if err := authorizeNestedStep(c, v, &owners[j], r); err != nil {
				return nil, nil, err
			}
		}
		if err := hideUnreachable(c, v, owners, r); err != nil {
			return nil, nil, err
		}
		if r.target == nil && r.dictionary == "" {
			if err := c.RejectUnknownParams(r.params, r.last()); err != nil {
				return nil, nil, err
			}
		}
		if r.target != nil && c.Req.Method() != "GET" {
			if err := entities.RejectCondition(&entities.Params{Segment: r.params}); err != nil {
				return nil, nil, err
			}
		}
		if r.typ != nil && r.target == nil && r.width == 1 {
			if err := c.ForType(r.typ).RejectAmbiguous(v, segments[r.end-1]); err != nil {
				return nil, nil, err
			}
		}
		if r.last() {
			return owners, r, parseErr
		}
		if i+1 < len(steps) {
			scopeOutboxToGroup(owners, r, &steps[i+1])
		}
		var err error
		if owners, err = follow(c, v, owners, r); err != nil {
			return nil, nil, explainNotFound(c, r, err)
		}
	}
	return nil, nil, parseErr
}

// canReachTarget reports whether the caller can read, or else connect or disconnect, the target of
// a step from o.
func canReachTarget(c *entities.Call, v *storage.View, o *Owner, r *relation) (bool, error) {
	if c.Req.Method() == "GET" {
		_, found, err := findConnected(c, v, o, r)
		return found, err
	}
	row, found, err := c.FindRow(v, r.typ, r.target)
	if !found {
		return false, err
	}
	linked, err := isLinked(c, v, o, r, &row)
	if err != nil {
		return linked, err
	}
	if linked {
		return true, nil
	}
	return mayAccess(c, v, o, r, auth.Post, r.typ, &row)
}

// hideUnreachable treats the name in following/NAME as [relation.otherType], as if the user did not
// exist, unless the caller can reach the user.
func hideUnreachable(c *entities.Call, v *storage.View, owners []Owner, r *relation) error {
	if r.otherType == nil {
		return nil
	}
	for i := range owners {
		reachable, err := canReachTarget(c, v, &owners[i], r)
		if err != nil {
			return err
		}
		if reachable {
			return nil
		}
	}
	r.typ = r.otherType
	r.typed = true
	r.target = nil
	r.width = 0
	return nil
}

// explainNotFound adds a remedy to the not-found error of a step whose type the caller may not
// list. The result must not depend on whether the segment after the type is an existing name.
func explainNotFound(c *entities.Call, r *relation, err error) error {
	// The final segment of a path is never taken for a verb.
	ambiguous := r != nil && (r.unmatched || (r.target != nil && r.target.ID.IsZero() && (!r.last() || r.width > 1)))
	if !ambiguous || !fault.Is(err, fault.ServiceResourceNotFound) || c.Reader().MayList(r.typ) {
		return err
	}
	return fault.New(fault.ServiceResourceNotFound, `%s; to continue from every connected entity, write "all" after the type, as in .../%s/all/VERB`,
		fault.ClientError(entities.NotFound()).Message, r.typ.Collection)
}

// findSources returns the entities selected by the first two segments of the path.
func findSources(c *entities.Call, v *storage.View, every bool, own []entities.Param) ([]Owner, error) {
	if every {
		if err := c.AuthorizeQuery(); err != nil {
			return nil, err
		}
		queryReq, err := c.BuildQuery(&entities.Params{Segment: append(own, c.CollectionParams()...)}, entities.DefaultLimit)
		if err != nil {
			return nil, err
		}
		if err := c.ApplyFilter(&queryReq); err != nil {
			return nil, err
		}
		if queryReq.From, err = c.Source(v, c.Type); err != nil {
			return nil, err
		}
		queryReq.Transient = true
		page, err := c.Run(v, &queryReq)
		if err != nil {
			return nil, err
		}
		var owners []Owner
		for i := range page.Rows {
			owners = append(owners, ownerOf(page.Rows[i].Collection, &page.Rows[i].Entity, c.Type, c.Path))
		}
		return owners, nil
	}
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return nil, err
	}
	e, found, err := c.Find(v, &t)
	if err != nil {
		return nil, err
	}
	if !found {
		return nil, c.MissingError()
	}
	col, _, err := storage.ReadCollectionID(v, c.Req.App.Number, c.Type.Collection)
	return []Owner{ownerOf(col, &e, c.Type, c.Path)}, err
}

func ownerOf(col entity.CollectionID, e *entity.Entity, typ *schema.Type, path string) Owner {
	return Owner{typ: typ, end: entity.End{Collection: col, Seq: e.Seq}, id: e.ID, path: path + "/" + e.ID.String()}
}

// follow returns the entities selected by an intermediate path step.
func follow(c *entities.Call, v *storage.View, owners []Owner, r *relation) ([]Owner, error) {
	if r.unmatched && r.membership != nil && c.Req.Method() != "GET" {
		// The segment may be a mistyped entity name, so reject the write instead of treating the
		// segment as a connection verb.
		return nil, entities.NotFound()
	}
	if r.target == nil && r.typ != nil {
		// This step has a type but no entity name, because the segment after the type matched no
		// entity and was parsed as a verb. A caller could use that behavior to find out which names
		// exist, so require read access to the collection.
		may, err := mayAccess(c, v, nil, r, auth.Get, r.typ, nil)
		if err != nil {
			return nil, err
		}
		// A permission for the relation does not suffice, because names are looked up in the whole
		// collection.
		if r.unmatched && (!may || !c.Reader().MayList(r.typ)) {
			return nil, entities.NotFound()
		}
		if !may {
			return nil, fault.New(fault.ServiceResourceNotFound, "%s; name one entity, or obtain a permission that covers all %s or names the connection",
				fault.ClientError(entities.NotFound()).Message, r.typ.Collection)
		}
	}
	reader, step := c, r
	if r.target == nil {
		var err error
		if reader, step, err = authorizeStep(c, v, owners, r); err != nil {
			return nil, err
		}
	}
	var next []Owner
	pathBytes := 0
	seen := map[entity.ID]bool{}
	for i := range owners {
		rows, err := rowsOf(c, reader, v, &owners[i], step)
		if err != nil {
			return nil, err
		}
		for j := range rows {
			row := &rows[j]
			if seen[row.Entity.ID] || len(next) == maxOwners {
				continue
			}
			seen[row.Entity.ID] = true
			typ, err := c.TypeOf(v, row.Collection)
			if err != nil {
				return nil, err
			}
			next = append(next, ownerOf(row.Collection, &row.Entity, typ, owners[i].path+"/"+r.itemPath))
			pathBytes += len(next[len(next)-1].path)
			if err := c.Req.ReserveResponse(pathBytes); err != nil {
				return nil, err
			}
		}
	}
	if r.target != nil && len(next) == 0 {
		return nil, entities.NotFound()
	}
	return next, nil
}

// rowsOf returns the entities that a path step selects from o: either the entity identified in the
// path or one page of connected entities. The caller must drop them before its next query.
//
// reader reads the entities, but c parses the query, because a write must not ignore a part of it.
func rowsOf(c, reader *entities.Call, v *storage.View, o *Owner, r *relation) ([]query.Row, error) {
	if r.target != nil {
		row, found, err := findConnected(reader, v, o, r)
		if err != nil || !found {
			return nil, err
		}
		return []query.Row{row}, nil
	}
	queryReq, err := c.BuildQuery(&entities.Params{Segment: r.params}, entities.DefaultLimit)
	if err != nil {
		return nil, err
	}
	queryReq.Transient = true
	page, err := runEdges(reader, v, o, r, &queryReq)
	if err != nil {
		return nil, err
	}
	return page.Rows, nil
}
