package query

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/trellisdb/trellis/query/cursor"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
)

// Request describes a query over one source: a collection, the connections of an entity, or a list
// of activities.
type Request struct {
	App   entity.AppID
	Owner fmt.Stringer // name of the application, as "org/app"; may be nil
	From  Collection   // collection to query; ignored if Edges is set
	Edges *Edges
	// List, if it is not nil, restricts the query to one list of activities. From must then be the
	// activities collection. By default, the most recently published activities come first.
	List *List
	For  Viewer // viewer on whose behalf the query runs
	// Inner provides the collections of the query's subqueries. If it is nil, a subquery or a path
	// through a reference causes an IllegalArgument error. Read rules do not need it.
	Inner InnerSource
	// Pending holds uncommitted writes to From, which the result includes. Subqueries do not see
	// them. It must be empty for connections, lists of activities and direct queries.
	Pending Pending
	// HideOrphans omits the entities for which [IsOrphan] is true, also in subqueries. For must be
	// [Unrestricted].
	HideOrphans bool
	// orphans, if it is not nil, lists the orphans of From, so that plans can skip them.
	orphans *orphanList

	Query       *ql.Query // parsed query; nil selects all entities
	OldestFirst bool      // reverses the default order; ignored if the query specifies another order
	// Start is the sequence number of the first entity to return, or of its edge if Edges is set.
	// Zero starts at the beginning. Start is ignored if the request has a cursor or does not use
	// the default order.
	Start entity.Seq
	Limit int // maximum number of entities to return; zero only plans the query
	// HasCapacity reports whether the response can hold the given number of entities with the given
	// total size. If it returns false, the page ends early with a cursor, but always includes at
	// least one entity. A direct query has no cursor, so it fails with an Overloaded error instead.
	// A caller that sets HasCapacity accounts for the page. Otherwise, the view is charged.
	HasCapacity func(entities, bytes int) bool
	// Transient declares that the caller drops the rows, or charges them elsewhere, before its next
	// query. See [storage.View.Transient].
	Transient bool
	// OmitJSON returns the entities without their JSON, so that the page is not charged. The
	// caller may use only the fields of such a page, not its methods.
	OmitJSON bool

	Cursor  string // cursor returned with the previous page; empty for the first page
	Binding []byte // additional data that cursors are bound to, such as the URL path

	Explain bool // whether to return the query plan
	Cursors bool // whether to return a cursor with every row

	Offset int  // number of matching entities to skip; ignored if the request has a cursor
	Total  bool // whether to set Page.Total
	// MaxGroups is the maximum number of groups of an aggregate query. If it is zero, such a query
	// fails with an IllegalArgument error. Limit is the maximum number of rows that it returns.
	MaxGroups int
	// Spent is the number of keys that earlier queries of the same HTTP request have examined. They
	// count toward [Config.MaxKeys].
	Spent int
	// SpentRestricted is like Spent for the keys of pages that were [Page.Restricted]. They count only
	// toward the random limit of another such query, because an exact limit would reveal them.
	SpentRestricted int
}

// Pending describes writes to a collection that the view does not contain.
type Pending struct {
	// Entities holds the last version of each created or updated entity that still exists, with the
	// sequence number and the revision that it is expected to get.
	Entities []entity.Entity
	// Replaced holds the stored entities that have been updated or deleted.
	Replaced []entity.Seq
	// Unassigned holds the properties that some of the Entities get only when they are committed. A
	// query that names one fails with an IllegalArgument error.
	Unassigned []string
}

// Find returns the element of Entities that has a sequence number, or nil.
func (p *Pending) Find(seq entity.Seq) *entity.Entity {
	for i := range p.Entities {
		if p.Entities[i].Seq == seq {
			return &p.Entities[i]
		}
	}
	return nil
}

// Collection describes a collection to be queried. A collection with ID 0 has no stored entities.
type Collection struct {
	ID         entity.CollectionID
	Name       string        // case-folded collection name
	Type       string        // value of the "type" property of the collection's entities
	Alias      string        // case-folded name of the property that identifies an entity in place of its UUID; defaults to "name"
	Properties PropertyTypes // types of the built-in properties; may be nil
}

// List identifies a list of activities that belongs to a user or a group.
type List struct {
	Owner entity.End
	List  byte // keys.Outbox or keys.Feed
}

// Edges selects the connections of an entity.
type Edges struct {
	Near      entity.End
	Direction byte            // keys.Outbound or keys.Inbound
	Verbs     []entity.VerbID // connection verbs to follow; must not be empty
	Only      entity.CollectionID
	// Collection returns the collection with the given ID. If it returns false, the query skips the
	// connected entities in that collection.
	Collection func(entity.CollectionID) (Collection, bool)
}

// Page is one page of a query result.
type Page struct {
	Rows     []Row
	Cursor   string // cursor for the next page; empty if there are no more results
	Plan     *Plan  // query plan; set only if Request.Explain is true
	Examined int    // number of keys examined

	search *search // search that produced the page; nil if the page cannot have a cursor
	end    []byte  // sort position at which the search filled the page; nil if it did not

	// Total is the number of readable entities that match the query, on all pages. It is nil unless
	// Request.Total is set.
	Total *int64
	// Aggregation is the result of an aggregate query, whose page has no Rows. It is nil otherwise.
	Aggregation *Aggregation
	// Restricted reports whether the query could encounter hidden entities. Examined must then not
	// affect the response. The field is false for a search that is restricted only because it has
	// subqueries, joins or "near".
	Restricted bool
}

// Truncate shortens the page to its first n rows and sets the cursor to resume after them. n must
// be at least 1, and the query's view must still be open. Truncate returns false and changes
// nothing if the page cannot have a cursor, either because it is the result of a direct query or
// because it was not returned by [Engine.Run].
func (p *Page) Truncate(n int) (bool, error) {
	if p.search == nil {
		return false, nil
	}
	// The query has finished, so switch to a meter without a budget.
	p.search.meter = searchMeter{ctx: p.search.meter.ctx, limit: math.MaxInt}
	pos, err := p.search.positionOf(&p.Rows[n-1])
	closeErr := p.search.close() // A join can open iterators.
	err = cmp.Or(err, closeErr)
	if err != nil {
		return false, err
	}
	clear(p.Rows[n:])
	p.Rows, p.Cursor = p.Rows[:n], cursor.Encode(&p.search.cfg.CursorKey, p.search.requestHash, pos)
	if p.search.order.isApproximate() {
		p.Cursor = ""
	}
	return true, nil
}

// Row is one entity in a page. The caller may retain a Row, but must not modify the entity's JSON,
// which may be shared with other readers.
type Row struct {
	Collection entity.CollectionID
	Entity     entity.Entity
	// Distance is the entity's cosine distance from the vector of "near", its distance in meters from
	// the center of the first non-negated "within" condition, or [NoDistance].
	Distance  float64
	Eseq      entity.Seq // sequence number of the edge to the entity; 0 unless the query is over connections
	Published int64      // publication time in Unix milliseconds; set only for an activity list in its default order
	Cursor    string     // cursor that resumes after this row; set only if Request.Cursors is true

	admitted bool // whether the read rule is known to allow viewer to read the entity
	viewer   Viewer
}

// NoDistance is the value of [Row.Distance] if the entity has no location, or if the query has
// neither "within" nor "near".
const NoDistance = -1

// Plan is a node in a query plan tree. Parts contains the nodes that provide its input.
type Plan struct {
	Kind      string  `json:"kind"`
	Index     string  `json:"index,omitempty"`
	Detail    string  `json:"detail,omitempty"`
	Estimated int     `json:"estimated"`
	Examined  int     `json:"examined"`
	Parts     []*Plan `json:"parts,omitempty"`

	// The following fields are set only in the root, and only for administrators.
	Advice     *Advice `json:"advice,omitempty" doc:"advice for the query as the administrator ran it"`
	UserAdvice *Advice `json:"userAdvice,omitempty" doc:"advice for the same query under the read rule"`
}

// dropJSON removes all references to the JSON of entities, including those in the search and in the
// spare capacity of the rows.
func (p *Page) dropJSON() {
	p.Rows = slices.Clone(p.Rows)
	p.search = nil
	for i := range p.Rows {
		p.Rows[i].Entity.JSON = nil
	}
}
