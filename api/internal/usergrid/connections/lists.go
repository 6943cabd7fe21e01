package connections

import (
	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/inflect"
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

// listOf returns the kind's list with the given name, or nil if there is no such list.
func listOf(kind *entities.Kind, word string) *entities.List {
	for i := range kind.Lists {
		if l := &kind.Lists[i]; l.Word == word || l.Word == inflect.Collection(word) {
			return l
		}
	}
	return nil
}

// parseListStep parses a path step that refers to a list. It also parses the next segment, if any,
// which must be a UUID or a query.
func parseListStep(c *entities.Call, r *relation, list *entities.List, segments []string) (rest []string, err error) {
	r.list = list
	r.displayPath = list.Word
	r.itemPath = list.Word
	r.typed = list.Word == list.Collection
	r.typ, err = c.BuiltInType(list.Collection)
	if err != nil {
		return nil, err
	}
	if len(segments) == 0 {
		return nil, nil
	}
	if len(segments) == 1 && segments[0] == "indexes" {
		r.indexes, r.typed = true, false
		return nil, nil
	}
	done, err := parseSelector(c, r, segments[0])
	if err != nil {
		return segments[1:], err
	}
	if !done {
		return segments[1:], entities.NotFound() // List entries cannot be addressed by name.
	}
	return segments[1:], nil
}

// runList runs a query over one of the owner's lists.
func runList(c *entities.Call, v *storage.View, o *Owner, r *relation, queryReq *query.Request) (page *query.Page, err error) {
	if queryReq.From, err = c.Source(v, r.typ); err != nil {
		return nil, err
	}
	queryReq.List, queryReq.Binding = &query.List{Owner: o.end, List: r.list.Key}, []byte(o.path+"/"+r.displayPath)
	queryReq.Cursors = c.Req.Method() == "GET"
	return c.Run(v, queryReq)
}

// scopeOutboxToGroup sets r.group if the request path has the form
// /groups/{group}/users/{user}/activities, which selects only the user's activities in that group.
// The argument r is the last step of the path.
func scopeOutboxToGroup(groups []Owner, before, r *relation) {
	if r.list == nil || r.list.Key != keys.Outbox {
		return
	}
	if len(groups) != 1 || groups[0].typ.Grantee != schema.Group || before.start != 0 {
		return
	}
	namesMember := before.membership != nil && before.typ.Grantee == schema.User && before.target != nil
	if namesMember {
		r.group = &groups[0]
	}
}

// changeList prepares a POST, PUT or DELETE request for a list. The returned function performs the
// write and must be called after the view is closed.
func changeList(c *entities.Call, v *storage.View, o *Owner, r *relation) (func() (*wire.Response, error), error) {
	p := &entities.Params{Segment: r.params, SelectAll: r.selectsMany, URLQuery: c.Req}
	switch {
	case c.Req.Method() == "POST" && r.target == nil && (r.selectsMany || r.params != nil):
		return nil, fault.New(fault.UnsupportedAction, "cannot add activities by query; add one existing activity per request")
	case c.Req.Method() == "POST":
		if err := mayLink(c, v, o, r); err != nil {
			return nil, err
		}
		return r.list.Post(c, v, newPosting(c, o, r))
	case r.target == nil && !p.Selects():
		return nil, fault.New(fault.UnsupportedAction, "request must select the activities to modify with a query or a UUID")
	}
	rows, err := selectListed(c, v, o, r, p)
	if err != nil {
		return nil, err
	}
	if c.Req.Method() == "PUT" {
		if err := checkUpdateAll(c, v, o, r, rows); err != nil {
			return nil, err
		}
		return func() (*wire.Response, error) { return putListed(c, o, r, rows) }, nil
	}
	if c.HasQueryCondition() {
		return func() (*wire.Response, error) { return unlistMatching(c, o, r, rows) }, nil
	}
	return func() (*wire.Response, error) { return unlist(c, o, r, entities.IDsOf(rows)) }, nil
}

// mayLink checks that the caller may add an existing activity to a list. It returns nil if the path
// does not identify an activity.
func mayLink(c *entities.Call, v *storage.View, o *Owner, r *relation) error {
	if r.target == nil || c.Req.Access.Everything() {
		return nil
	}
	row, found, err := c.FindRow(v, r.typ, r.target)
	if err != nil {
		return err
	}
	if !found {
		return entities.NotFound()
	}
	return checkAccess(c, v, o, r, auth.Post, r.typ, &row)
}

// selectListed returns the list entries that a PUT or DELETE applies to: either the activity named
// in the path or the activities that match the query.
func selectListed(c *entities.Call, v *storage.View, o *Owner, r *relation, p *entities.Params) ([]query.Row, error) {
	if r.target != nil {
		row, found, err := findConnected(c, v, o, r)
		if err != nil {
			return []query.Row{row}, err
		}
		if !found {
			return []query.Row{row}, entities.NotFound()
		}
		return []query.Row{row}, nil
	}
	queryReq, err := c.BuildQuery(p, entities.DefaultLimit)
	if c.Req.Method() == "PUT" {
		queryReq, err = c.BuildUpdateQuery(p)
	}
	if err != nil {
		return nil, err
	}
	page, err := selectForWrite(c, v, o, r, &queryReq)
	if err != nil {
		return nil, err
	}
	if c.Req.Method() == "PUT" && len(page.Rows) == 0 {
		return nil, entities.NotFound()
	}
	return page.Rows, nil
}

// putListed applies the request body as a patch to the given activities.
func putListed(c *entities.Call, o *Owner, r *relation, rows []query.Row) (*wire.Response, error) {
	targetCall := c.ForType(r.typ)
	patch, _, err := targetCall.Patch(r.target)
	if err != nil {
		return nil, err
	}
	if r.target == nil {
		return patchTargets(c, o, r, rows, patch)
	}
	// A bulk update would skip the activity if a rule denied the change.
	out, err := targetCall.Propose(command.UpdateEntity{Rules: r.typ.Rules(), Target: command.Target{ID: rows[0].Entity.ID}, Patch: patch})
	if err != nil {
		return nil, err
	}
	return respondWithTargets(c, o, r, out.Entities, repeated(r.typ.Collection, len(out.Entities)))
}

// patchTargets applies a patch to entities of the relation's type, and responds with them.
func patchTargets(c *entities.Call, o *Owner, r *relation, rows []query.Row, patch []byte) (*wire.Response, error) {
	changed, err := c.ForType(r.typ).UpdateSelected(rows, patch)
	if err != nil {
		return nil, err
	}
	return respondWithTargets(c, o, r, changed, repeated(r.typ.Collection, len(changed)))
}

// unlist removes activities from a single list. The activities remain in other lists.
func unlist(c *entities.Call, o *Owner, r *relation, ids []entity.ID) (*wire.Response, error) {
	removed, err := c.ProposeInSteps(ids, func(ids []entity.ID) command.Op {
		return command.Unlist{Owner: o.ref(), List: r.list.Key, IDs: ids}
	})
	if err != nil && (r.target != nil || !fault.Is(err, fault.ServiceResourceNotFound)) {
		return nil, err
	}
	return respondWithReadable(c, o, r, removed, repeated(r.typ.Collection, len(removed)))
}

// unlistMatching removes the selected activities that still satisfy the query's condition.
func unlistMatching(c *entities.Call, o *Owner, r *relation, rows []query.Row) (*wire.Response, error) {
	changes := make([]entities.Change, len(rows))
	for i, row := range rows {
		changes[i] = entities.Change{Row: row, Type: r.typ, Edge: command.Unlist{Owner: o.ref(), List: r.list.Key, IDs: []entity.ID{row.Entity.ID}}}
	}
	written, err := c.WriteSelected(changes)
	if err != nil {
		return nil, err
	}
	return respondWithReadable(c, o, r, written.Entities, written.Collections)
}

func newPosting(c *entities.Call, o *Owner, r *relation) *entities.Posting {
	p := &entities.Posting{OwnerKind: o.typ.Grantee, Owner: o.id, End: o.end, Items: c.ForType(r.typ)}
	if r.group != nil {
		p.Group = r.group.id
	}
	if r.target != nil {
		p.Linked = r.target.ID
	}
	p.Respond = func(items []entity.Entity) (*wire.Response, error) {
		return respondWithTargets(c, o, r, items, repeated(r.typ.Collection, len(items)))
	}
	return p
}
