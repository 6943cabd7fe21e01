package connections

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/auth"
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

// connectionsLimit is the default page size for listing connections.
const connectionsLimit = 1000

// findConnected returns the entity identified by a path step, if it is connected to o and the
// caller may read it.
func findConnected(c *entities.Call, v *storage.View, o *Owner, r *relation) (row query.Row, found bool, err error) {
	for _, named := range r.candidates(o) {
		if row, found, err = c.FindRow(v, named.typ, named.target); err != nil {
			return row, false, err
		}
		if !found {
			continue
		}
		joined, err := isLinked(c, v, o, r, &row)
		if err != nil {
			return row, joined, err
		}
		if !joined {
			continue
		}
		readable, err := mayRead(c, v, o, r, &row)
		if err != nil {
			return row, readable, err
		}
		if readable {
			return row, true, nil
		}
	}
	return row, false, nil
}

// mayRead reports whether the caller may read a connected entity.
func mayRead(c *entities.Call, v *storage.View, o *Owner, r *relation, row *query.Row) (bool, error) {
	if c.Req.Access.Everything() {
		return true, nil
	}
	typ, err := c.TypeOf(v, row.Collection)
	if err != nil {
		return false, err
	}
	return mayAccess(c, v, o, r, auth.Get, typ, row)
}

// maxVerbs is the maximum number of verbs that a path step can match.
const maxVerbs = 100_000

// verbsOf returns the IDs of the connection verbs matched by a path step. The result is empty if
// there are no matching connections.
func verbsOf(c *entities.Call, v *storage.View, o *Owner, r *relation) ([]entity.VerbID, error) {
	if r.verb != "" {
		id, ok, err := storage.VerbID(v, c.Req.App.Number, r.verb)
		if err != nil || !ok {
			return nil, err
		}
		return []entity.VerbID{id}, nil
	}
	list, err := storage.Verbs(v, c.Req.App.Number, o.end, r.direction, maxVerbs+1)
	if err != nil {
		return nil, err
	}
	if len(list) > maxVerbs {
		return nil, fault.New(fault.QueryTooCostly, "entity has connections with more than %d verbs; specify a verb", maxVerbs)
	}
	var ids []entity.VerbID
	for _, verb := range list {
		if !entities.HiddenVerb(verb.Name) {
			ids = append(ids, verb.Verb)
		}
	}
	return ids, nil
}

// runEdges runs a query over the connections of o, or over one of its lists.
func runEdges(c *entities.Call, v *storage.View, o *Owner, r *relation, queryReq *query.Request) (*query.Page, error) {
	if r.list != nil {
		return runList(c, v, o, r, queryReq)
	}
	verbs, err := verbsOf(c, v, o, r)
	if err != nil {
		return nil, err
	}
	edges := &query.Edges{Near: o.end, Direction: r.direction, Verbs: verbs}
	if r.typ != nil {
		col, ok, err := storage.ReadCollectionID(v, queryReq.App, r.typ.Collection)
		if err != nil {
			return nil, err
		}
		if !ok {
			edges.Verbs = nil
		}
		edges.Only = col
	}
	var failed error
	edges.Collection = func(id entity.CollectionID) (query.Collection, bool) {
		typ, err := c.TypeOf(v, id)
		if err != nil || typ == nil {
			failed = cmp.Or(failed, err)
			return query.Collection{}, false
		}
		listed, err := mayAccess(c, v, o, r, auth.Get, typ, nil)
		failed = cmp.Or(failed, err)
		return entities.SourceOf(id, typ), listed
	}
	queryReq.Edges, queryReq.Binding = edges, []byte(o.path+"/"+r.displayPath)
	page, err := c.Run(v, queryReq)
	if err == nil {
		err = failed
	}
	return page, err
}

// getConnections handles a GET request for the last step of a path.
func getConnections(c *entities.Call, v *storage.View, owners []Owner, r *relation) (*wire.Response, error) {
	p := &entities.Params{Segment: r.params, URLQuery: c.Req}
	if p.Is("tree", "true") {
		return nil, entities.NotImplemented("parameter tree")
	}
	defaultLimit := connectionsLimit
	if r.membership != nil || r.list != nil {
		defaultLimit = entities.DefaultLimit
	}
	queryReq, err := c.BuildListQuery(p, defaultLimit)
	if err != nil {
		return nil, err
	}
	listsOnePage := !r.indexes && len(owners) == 1 && r.target == nil
	if !listsOnePage {
		if err := entities.RejectExtended(p, &queryReq); err != nil {
			return nil, err
		}
	}
	if r.indexes {
		return getIndexes(c, v, owners, r)
	}
	resp := c.Req.Entities(pathOf(c, owners, r))
	if p.Is("analyzeOnly", "true") {
		return entities.AnalyzeQuery(resp, queryReq.Query), nil
	}
	switch {
	case r.target != nil:
		return resp, writeTarget(c, v, owners, r, &queryReq, resp)
	case len(owners) == 1:
		return resp, writePage(c, v, &owners[0], r, &queryReq, p, resp)
	}
	return resp, writeMerged(c, v, owners, r, &queryReq, resp)
}

// pathOf returns the path to report in the response.
func pathOf(c *entities.Call, owners []Owner, r *relation) string {
	if len(owners) == 0 {
		return c.Path
	}
	return owners[0].path + "/" + r.displayPath
}

// writePage adds one page of o's connections to the response.
func writePage(c *entities.Call, v *storage.View, o *Owner, r *relation, queryReq *query.Request, p *entities.Params, resp *wire.Response) error {
	if id, ok := entity.ParseID(p.First("start")); ok {
		row, found, err := c.FindRow(v, r.typ, &command.Target{ID: id})
		if err != nil {
			return err
		}
		if found {
			if found, err = mayRead(c, v, o, r, &row); err != nil {
				return err
			}
		}
		if found {
			if queryReq.Start, err = edgeSeq(c, v, o, r, &row); err != nil {
				return err
			}
		}
	}
	_, err := c.Fetch(v, &entities.Read{
		Request: queryReq, Type: r.typ, Expand: c.Req.QueryAll("expand"), Response: resp, Path: o.path + "/" + r.itemPath,
		Run: func() (*query.Page, error) { return runEdges(c, v, o, r, queryReq) },
	})
	return err
}

// edgeSeq returns the sequence number of the newest connection between o and the entity in row, or
// 0 if they are not connected. If r names one of o's lists, edgeSeq instead returns the entity's
// own sequence number, or 0 if the entity is not in the list.
func edgeSeq(c *entities.Call, v *storage.View, o *Owner, r *relation, row *query.Row) (newest entity.Seq, err error) {
	if r.list != nil {
		_, listed, err := storage.Listed(v, c.Req.App.Number, row.Entity.Seq, o.end, r.list.Key)
		if err != nil {
			return 0, err
		}
		if !listed {
			return 0, nil
		}
		return row.Entity.Seq, nil
	}
	verbs, err := verbsOf(c, v, o, r)
	if err != nil {
		return 0, err
	}
	far := entity.End{Collection: row.Collection, Seq: row.Entity.Seq}
	for _, verb := range verbs {
		source, target := o.end, far
		if r.direction == keys.Inbound {
			source, target = far, o.end
		}
		eseq, ok, err := storage.Connected(v, c.Req.App.Number, source, verb, target)
		if err != nil {
			return 0, err
		}
		if ok {
			newest = max(newest, eseq)
		}
	}
	return newest, nil
}

// writeTarget adds the entity named in the path to the response, provided that one of the given
// source entities is connected to it.
func writeTarget(c *entities.Call, v *storage.View, owners []Owner, r *relation, queryReq *query.Request, resp *wire.Response) error {
	for i := range owners {
		row, found, err := findConnected(c, v, &owners[i], r)
		if err != nil {
			return err
		}
		if found {
			s := c.NewPageWriter(v, queryReq, resp, func(*schema.Type) string { return owners[i].path + "/" + r.itemPath })
			if err := s.Row(&row); err != nil {
				return err
			}
			s.Finish(&query.Page{})
			return nil
		}
	}
	return entities.NotFound()
}

// writeMerged adds the connections of several source entities to the response, grouped by source
// and without duplicates. The cursor is only an offset, so the next page can repeat or skip an
// entity if the connections change between requests. The page ends early if memory is low.
func writeMerged(c *entities.Call, v *storage.View, owners []Owner, r *relation, queryReq *query.Request, resp *wire.Response) error {
	binding := fmt.Appendf(nil, "%q %q %t", c.Segments(), queryReq.Query.String(), queryReq.OldestFirst)
	offset := 0
	if queryReq.Cursor != "" {
		position, err := c.QueryEngine().DecodeCursor(binding, queryReq.Cursor)
		if err != nil {
			return err
		}
		n, _ := binary.Uvarint(position)
		offset = int(n)
	}
	const seenBytes = 40 // memory for an entry of seen
	if err := c.Req.Reserve(seenBytes * offset); err != nil {
		return err
	}
	seen, at := map[entity.ID]bool{}, ""
	s := c.NewPageWriter(v, queryReq, resp, func(*schema.Type) string { return at })
	found := &query.Page{}
	end := offset + queryReq.Limit
	queryReq.Transient = true
	for i := range owners {
		if i > 0 && len(seen) == end {
			break
		}
		at = owners[i].path + "/" + r.itemPath
		s.ResetPaths()
		queryReq.Cursor = ""
		for first := true; first || (queryReq.Cursor != "" && len(seen) < end); first = false {
			if resp.Len() > 0 && !resp.HasCapacity(1, 0) {
				end = len(seen)
				break
			}
			queryReq.Limit = min(end-len(seen), entities.MaxLimit)
			page, err := runEdges(c, v, &owners[i], r, queryReq)
			if err != nil {
				return err
			}
			for j := range page.Rows {
				row := &page.Rows[j]
				if seen[row.Entity.ID] {
					continue
				}
				seen[row.Entity.ID] = true
				if len(seen) <= offset {
					continue
				}
				row.Cursor = "" // The row's cursor applies to only one of the merged lists, so omit it.
				if err := s.Row(row); s.OutOfMemory() && resp.Len() > 0 {
					delete(seen, row.Entity.ID)
					end = len(seen)
					break
				} else if err != nil {
					return err
				}
			}
			queryReq.Cursor, found.Plan = page.Cursor, page.Plan
		}
	}
	if end > offset && len(seen) == end {
		found.Cursor = c.QueryEngine().EncodeCursor(binding, binary.AppendUvarint(nil, uint64(end)))
	}
	s.Finish(found)
	return nil
}

// getIndexes responds with the names of the indexed properties of the connected entities'
// collections.
func getIndexes(c *entities.Call, v *storage.View, owners []Owner, r *relation) (*wire.Response, error) {
	reached := []string{}
	if r.typ != nil {
		may, err := mayAccess(c, v, nil, r, auth.Get, r.typ, nil)
		if err != nil {
			return nil, err
		}
		if may {
			reached = append(reached, r.typ.Collection)
		}
	} else {
		for i := range owners {
			page, err := runEdges(c, v, &owners[i], r, &query.Request{App: c.Req.App.Number, Query: &ql.Query{}, Limit: connectionsLimit, Transient: true})
			if err != nil {
				return nil, err
			}
			for j := range page.Rows {
				typ, err := c.TypeOf(v, page.Rows[j].Collection)
				if err != nil {
					return nil, err
				}
				if !slices.Contains(reached, typ.Collection) {
					reached = append(reached, typ.Collection)
				}
			}
		}
	}
	resp := c.Req.Entities(pathOf(c, owners, r))
	return resp, c.WriteIndexNames(resp, v, reached)
}

// prepareConnectedFile prepares a response that downloads the file of a connected entity. The path
// must select exactly one entity.
func prepareConnectedFile(c *entities.Call, v *storage.View, owners []Owner, r *relation, queryReq *query.Request) (func() (*wire.Response, error), error) {
	rows, err := firstConnected(c, v, owners, r, queryReq)
	if err != nil {
		return nil, err
	}
	return c.PrepareData(v, rows)
}

// firstConnected follows r, the last step of the path, from each entity in owners and returns the
// entities that it reaches. It stops at the second distinct entity.
func firstConnected(c *entities.Call, v *storage.View, owners []Owner, r *relation, queryReq *query.Request) ([]query.Row, error) {
	queryReq.Limit = min(queryReq.Limit, 2)
	queryReq.Transient = true // Many owners can lead to the same entity, which is kept only once.
	var all []query.Row
	seen := map[entity.ID]bool{}
	for i := range owners {
		var rows []query.Row
		if r.target != nil {
			row, found, err := findConnected(c, v, &owners[i], r)
			if err != nil {
				return nil, err
			}
			if found {
				rows = append(rows, row)
			}
		} else {
			page, err := runEdges(c, v, &owners[i], r, queryReq)
			if err != nil {
				return nil, err
			}
			rows = page.Rows
		}
		for _, row := range rows {
			if !seen[row.Entity.ID] {
				seen[row.Entity.ID] = true
				all = append(all, row)
				if len(all) == 2 {
					return all, nil
				}
			}
		}
	}
	if r.target != nil && len(all) == 0 {
		return nil, entities.NotFound()
	}
	return all, nil
}
