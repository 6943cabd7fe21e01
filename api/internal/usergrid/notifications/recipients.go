package notifications

import (
	"cmp"
	"context"
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Limits on the work done by one call to Recipients.Devices.
const (
	ownerPageSize   = 256     // number of groups or users read per page
	maxWalkEntities = 5000    // maximum number of groups, users and devices visited per batch
	maxWalkBytes    = 4 << 20 // total size of the devices at which a batch ends
)

// Recipients finds the devices that a notification is addressed to. It is safe for concurrent use.
type Recipients struct{ engine *query.Engine }

// NewRecipients returns a Recipients that runs its queries on engine.
func NewRecipients(engine *query.Engine) Recipients { return Recipients{engine} }

// hop describes how the entities of one collection in a recipient path are connected to those of
// the next, such as a group to its users.
type hop struct {
	to, verb  string
	direction byte
}

// hops maps each collection that can appear in a recipient path to the collection that follows it:
// groups to users, and users to devices. The entry for devices is empty, because devices always
// come last.
var hops = map[string]hop{
	groupCollection:  {userCollection, entity.VerbGroups, keys.Inbound},
	userCollection:   {deviceCollection, entity.VerbDevices, keys.Outbound},
	deviceCollection: {},
}

// connects reports whether the two entities are linked by the kind of connection that h describes.
func (h hop) connects(v *storage.View, app entity.AppID, from, to entity.End) (bool, error) {
	verb, ok, err := storage.VerbID(v, app, h.verb)
	if err != nil || !ok {
		return false, err
	}
	if h.direction == keys.Inbound {
		from, to = to, from
	}
	_, ok, err = storage.Connected(v, app, from, verb, to)
	return ok, err
}

// step is one level of the path that selects a notification's recipients. It selects either one
// entity by ID or all entities that match a query.
type step struct {
	collection string
	id         entity.ID
	query      *ql.Query // nil if the step selects by ID
}

// all reports whether the step selects every entity.
func (s *step) all() bool { return s.query != nil && s.query.Where == nil && s.query.Direct == nil }

// bypassingKey is the stored sender of a notification from an API key that bypasses rules.
const bypassingKey = "bypass"

// parseTarget parses the stored target of a notification and returns its steps and the identity of
// the sender. If the target ends with users or groups, parseTarget appends the steps that select
// their devices. A target without steps has no recipients.
func parseTarget(pathQuery []byte) (steps []step, by query.Viewer, err error) {
	if len(pathQuery) == 0 || pathQuery[0] == 'n' {
		return nil, by, nil
	}
	var target struct {
		// A valid path has at most three tokens. The fourth is rejected below, and the decoder
		// skips the rest.
		PathTokens [4]json.RawMessage `json:"pathTokens"`
		For        *string            `json:"for"`
	}
	if err := json.Unmarshal(pathQuery, &target); err != nil {
		return nil, by, fault.Wrap(err, fault.IllegalArgument, "notification target is malformed")
	}
	if target.For == nil {
		by = query.Unrestricted
	} else if *target.For == bypassingKey {
		by = query.Bypassing(false)
	} else if *target.For != guest {
		var ok bool
		if by.User, ok = entity.ParseID(*target.For); !ok {
			return nil, by, fault.New(fault.IllegalArgument, `field "for" of notification target must be a UUID (got %q)`, fault.Ellipsize(*target.For, 128))
		}
	}
	for _, text := range target.PathTokens {
		if text == nil {
			break
		}
		var t pathToken
		if err := json.Unmarshal(text, &t); err != nil {
			return nil, by, fault.Wrap(err, fault.IllegalArgument, "notification target is malformed")
		}
		_, known := hops[t.Collection]
		if n := len(steps); !known || (n > 0 && hops[steps[n-1].collection].to != t.Collection) {
			return nil, by, fault.New(fault.IllegalArgument, "unexpected collection %q in notification target path", fault.Ellipsize(t.Collection, 128))
		}
		s := step{collection: t.Collection}
		var ok bool
		var err error
		if t.Identifier == nil {
			s.query, err = targetQuery(t.Query)
		} else if s.id, ok = entity.ParseID(t.Identifier.Value); !ok {
			err = fault.New(fault.IllegalArgument, "notification target has an invalid UUID %q", fault.Ellipsize(t.Identifier.Value, 128))
		}
		if err != nil {
			return nil, by, err
		}
		steps = append(steps, s)
	}
	for len(steps) > 0 && hops[steps[len(steps)-1].collection].to != "" {
		steps = append(steps, step{collection: hops[steps[len(steps)-1].collection].to, query: &ql.Query{}})
	}
	return steps, by, nil
}

// targetQuery parses a query that selects recipients and discards its sort order, which does not
// affect who is notified. A location query is sorted by creation time instead of by distance,
// because the position at which to resume reading its results can then be saved in a few bytes.
// The result does not depend on indexes, which can change before the query runs.
func targetQuery(text string) (*ql.Query, error) {
	if err := checkQuerySize(text); err != nil { // An import can store any target.
		return nil, err
	}
	q, err := entities.ParseQuery(text)
	if err != nil {
		return nil, err
	}
	if q.HasNear() {
		return nil, fault.New(fault.IllegalArgument, "recipients must not be selected with near, which only sorts results; run the query, and send to its results")
	}
	q = &ql.Query{Where: q.Where, Direct: q.Direct}
	if len(q.Circles()) > 0 {
		q.Order = []ql.SortKey{{Property: "created", Desc: true}}
	}
	return q, nil
}

// Devices returns up to limit recipients of a notification, starting at position, or at the
// beginning if position is nil. It also returns the position for the next call, which is nil after
// the last device. The list of devices may be empty even if more devices follow.
//
// Every device that remains a recipient throughout the traversal is returned at least once. A
// position remains valid across nodes, restarts and data changes. Devices returns an error if a
// query in the target is invalid.
func (r Recipients) Devices(
	ctx context.Context, v *storage.View, app entity.AppID, pathQuery, filters []byte, useGraph bool, position []byte, limit int,
) (devices []entity.Recipient, next []byte, err error) {
	w := walk{Recipients: r, ctx: ctx, view: v, app: app, skipsSuspended: true}
	if useGraph {
		w.filters = filters
	}
	return w.run(pathQuery, position, limit)
}

// run collects one batch of devices; see [Recipients.Devices].
func (w *walk) run(pathQuery, position []byte, limit int) (devices []entity.Recipient, next []byte, err error) {
	w.limit, w.left = max(limit, 1), maxWalkEntities
	w.steps, w.sender, err = parseTarget(pathQuery)
	if err != nil {
		return nil, nil, err
	}
	if len(w.steps) == 0 {
		return nil, nil, nil
	}
	if w.positions, err = decodePositions(position, len(w.steps)); err != nil {
		return nil, nil, err
	}
	done, err := w.walkStep(0, entity.End{})
	if err != nil {
		return w.found, nil, err
	}
	if err := w.ctx.Err(); err != nil {
		return w.found, nil, err
	}
	if done {
		return w.found, nil, nil
	}
	return w.found, appendPositions(nil, w.positions), nil
}

// walk holds the state of a depth-first traversal from groups to users to devices, which collects
// one batch of a notification's recipients.
type walk struct {
	Recipients
	ctx       context.Context
	view      *storage.View
	app       entity.AppID
	steps     []step
	sender    query.Viewer   // sender of the notification, whose read rules apply
	positions []stepPosition // current position at each level of the recipient path
	filters   []byte
	limit     int
	left      int // number of entities that may still be visited in this batch
	found     []entity.Recipient
	bytes     int // total size of found

	skipsSuspended bool // whether to omit the devices of deactivated and disabled users
}

// stepPosition records how far a traversal has advanced at one level of a notification's recipient
// path. Entities are visited from newest to oldest. The position consists of the cursor of the
// current page, the sort key of the current entity on that page, and a flag that is set once that
// entity has been fully processed.
type stepPosition struct {
	cursor string
	at     rank
	past   bool
}

// rank is the sort key that determines the order in which a traversal visits entities.
type rank struct {
	created int64 // creation time; zero if entities are ordered by sequence number only
	number  uint64
}

func (r rank) compare(o rank) int {
	if c := cmp.Compare(r.created, o.created); c != 0 {
		return c
	}
	return cmp.Compare(r.number, o.number)
}

// stopped reports whether the traversal must end the current batch, because it has found enough
// devices or visited the maximum number of entities.
func (w *walk) stopped() bool {
	return len(w.found) >= w.limit || w.bytes >= maxWalkBytes || w.left <= 0
}

// walkStep visits the entities that step i of the recipient path selects, and descends into the
// later steps. The owner argument is the group or user selected by the previous step. walkStep
// returns false if it stopped before visiting all of the entities.
func (w *walk) walkStep(i int, owner entity.End) (done bool, err error) {
	s := &w.steps[i]
	typ := schema.Default(s.collection)
	col, ok, err := storage.ReadCollectionID(w.view, w.app, typ.Collection)
	if err != nil {
		return true, err
	}
	if !ok {
		return true, nil
	}
	if s.query == nil {
		return w.walkNamed(i, typ, col, owner)
	}
	for {
		rows, next, err := w.page(i, typ, col, owner)
		if err != nil {
			return false, err
		}
		p := &w.positions[i]
		for j := range rows {
			at := w.rankOf(i, &rows[j])
			if p.at != (rank{}) {
				if c := at.compare(p.at); c > 0 || (c == 0 && p.past) {
					continue
				} else if c < 0 {
					// The group or user at the saved position has been deleted. The positions saved
					// for the later steps refer to its users or devices, so discard them.
					clear(w.positions[i+1:])
				}
			}
			p.at, p.past = at, false
			done, err := w.visit(i, col, owner, &rows[j])
			if err != nil {
				return false, err
			}
			if !done {
				return false, nil
			}
			p.past = true
			clear(w.positions[i+1:])
			if w.stopped() && j < len(rows)-1 {
				return false, nil
			}
		}
		*p = (stepPosition{cursor: next})
		if next == "" || w.stopped() {
			return next == "", nil
		}
	}
}

// visit adds a device to the result if it matches the filters. Given a group or a user, visit
// instead descends into the group's users or the user's devices.
func (w *walk) visit(i int, col entity.CollectionID, owner entity.End, row *query.Row) (done bool, err error) {
	w.left--
	if i < len(w.steps)-1 {
		row.Entity.JSON = nil
		if w.skipsSuspended && hops[w.steps[i].collection].verb == entity.VerbDevices {
			suspended, err := isSuspended(w.view, w.app, col, row.Entity.Seq)
			if err != nil {
				return true, err
			}
			if suspended {
				return true, nil
			}
		}
		return w.walkStep(i+1, entity.End{Collection: col, Seq: row.Entity.Seq})
	}
	if !w.matchesFilters(row.Entity.JSON) {
		return true, nil
	}
	if i > 0 {
		linked, err := storage.IsDeviceLinked(w.view, w.app, owner, entity.End{Collection: col, Seq: row.Entity.Seq})
		if err != nil {
			return true, err
		}
		if !linked {
			return true, nil
		}
	}
	w.bytes += len(row.Entity.JSON)
	if err := w.view.Keep(len(row.Entity.JSON)); err != nil {
		return false, err
	}
	row.Entity.JSON = slices.Clone(row.Entity.JSON) // Small rows share blocks with rejected rows.
	w.found = append(w.found, entity.Recipient{Entity: row.Entity, User: owner.Seq, IsBroadcast: w.isBroadcast()})
	return true, nil
}

// isBroadcast reports whether the walk selects every device. Rules can hide some from a sender.
func (w *walk) isBroadcast() bool {
	hasFilters := len(w.filters) > len("{}")
	return len(w.steps) == 1 && w.steps[0].all() && !hasFilters && w.sender == query.Unrestricted
}

// walkNamed is like walkStep, for a step that selects a single entity by ID.
func (w *walk) walkNamed(i int, typ *schema.Type, col entity.CollectionID, owner entity.End) (done bool, err error) {
	e, found, err := storage.ReadEntityByID(w.view, w.app, col, w.steps[i].id)
	if err != nil {
		return true, err
	}
	if !found {
		return true, nil
	}
	row := &query.Row{Collection: col, Entity: e}
	if w.sender.User != e.ID || typ.Grantee != schema.User { // Users can always see their own entity.
		sees, err := w.sender.Admit(w.view, w.app, row)
		if err != nil {
			return true, err
		}
		if !sees {
			return true, nil
		}
	}
	if i > 0 {
		connected, err := hops[w.steps[i-1].collection].connects(w.view, w.app, owner, entity.End{Collection: col, Seq: e.Seq})
		if err != nil {
			return true, err
		}
		if !connected {
			return true, nil
		}
	}
	return w.visit(i, col, owner, row)
}

// page reads the current page of the entities that step i of the recipient path selects. If the
// cursor is no longer valid, page starts over from the first page. This is safe because callers
// must tolerate duplicate devices.
func (w *walk) page(i int, typ *schema.Type, col entity.CollectionID, owner entity.End) ([]query.Row, string, error) {
	s := &w.steps[i]
	req := query.Request{App: w.app, For: w.sender, From: entities.SourceOf(col, typ), Query: s.query, Limit: ownerPageSize, Cursor: w.positions[i].cursor}
	req.Inner = entities.AnyInnerSource // See [call.validateQueries].
	if i == len(w.steps)-1 {
		req.Limit = min(w.limit-len(w.found), entities.MaxLimit)
		req.Transient = true // The devices that are kept are reserved by visit.
		// A task has no page budget. A list of names has no cursor, so its page must not end early.
		if wire.RequestIn(w.ctx) == nil && s.query.Direct == nil {
			req.HasCapacity = func(_, bytes int) bool { return bytes <= maxWalkBytes }
		}
	} else {
		req.OmitJSON = true
	}
	if i > 0 {
		sub := hops[w.steps[i-1].collection]
		verb, ok, err := storage.VerbID(w.view, w.app, sub.verb)
		if err != nil || !ok {
			return nil, "", err
		}
		from := req.From
		req.Edges = &query.Edges{
			Near: owner, Direction: sub.direction, Verbs: []entity.VerbID{verb}, Only: col,
			Collection: func(id entity.CollectionID) (query.Collection, bool) { return from, id == col },
		}
	}
	page, err := w.engine.Run(w.ctx, w.view, &req)
	if fault.Is(err, fault.IllegalArgument) && req.Cursor != "" {
		clear(w.positions[i:])
		req.Cursor = ""
		page, err = w.engine.Run(w.ctx, w.view, &req)
	}
	if err != nil {
		return nil, "", err
	}
	// A query that names specific entities returns them in the order named, so sort them newest
	// first.
	if s.query.Direct != nil {
		slices.SortFunc(page.Rows, func(a, b query.Row) int { return w.rankOf(i, &b).compare(w.rankOf(i, &a)) })
	}
	return page.Rows, page.Cursor, nil
}

func (w *walk) rankOf(i int, row *query.Row) rank {
	r := rank{number: uint64(row.Entity.Seq)}
	if row.Eseq != 0 {
		r.number = uint64(row.Eseq)
	}
	if len(w.steps[i].query.Order) > 0 {
		r.created = row.Entity.Created
	}
	return r
}

// matchesFilters reports whether a device's properties match at least one filter. It returns true
// if there are no filters.
func (w *walk) matchesFilters(device []byte) bool {
	if len(w.filters) == 0 || w.filters[0] != '{' {
		return true
	}
	some := false
	for f := range jsontext.Members(w.filters) {
		some = true
		if w.ctx.Err() != nil {
			return false // Devices returns the error.
		}
		if held, ok := jsontext.Find(device, f.Name()); ok && sameValue(held.Value, f.Value) {
			return true
		}
	}
	return !some
}

// sameValue reports whether two JSON values are equal under query semantics: strings are compared
// case-insensitively and numbers by numeric value.
func sameValue(a, b []byte) bool {
	if a[0] == '"' && b[0] == '"' {
		return casefold.Equal(strings.TrimSpace(jsontext.Unquote(a)), strings.TrimSpace(jsontext.Unquote(b)))
	}
	x, isNumber := entity.ParseNumber(string(a))
	y, yIsNumber := entity.ParseNumber(string(b))
	if isNumber && yIsNumber {
		return x.Compare(y) == 0
	}
	return string(a) == string(b)
}

// Receipts returns the IDs of up to limit receipts of a notification.
func (r Recipients) Receipts(ctx context.Context, v *storage.View, app entity.AppID, notification entity.ID, limit int) ([]entity.ID, error) {
	rows, err := r.receiptsBy(ctx, v, app, anyOf("notificationuuid", []entity.ID{notification}), limit)
	return entities.IDsOf(rows), err
}

func (r Recipients) receiptsBy(ctx context.Context, v *storage.View, app entity.AppID, cond ql.Node, limit int) ([]query.Row, error) {
	renames, err := v.Renames(app)
	if err != nil {
		return nil, err
	}
	typ := schema.Default(receiptCollection).Moved(renames)
	col, ok, err := storage.ReadCollectionID(v, app, typ.Collection)
	if err != nil || !ok {
		return nil, err
	}
	q := &ql.Query{Where: cond, IndexedOnly: true} // A scan for each notification would be too slow.
	page, err := r.engine.Run(ctx, v, &query.Request{
		App: app, For: query.Unrestricted, From: entities.SourceOf(col, typ), Query: q, Limit: min(limit, entities.MaxLimit), Transient: true,
	})
	if err != nil {
		return nil, err
	}
	return page.Rows, nil
}
