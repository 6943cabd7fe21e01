package changes

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/visible"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/ext/teams"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxQueries is the maximum number of queries in one feed.
const maxQueries = 32

// collectionQuery is a query together with the collection that it runs on.
type collectionQuery struct {
	typ   *schema.Type
	query *ql.Query
	text  string // value of the parameter "on"
	limit int    // maximum number of entities or rows; zero unless the query is a window or an aggregate

	// teamList is set instead of typ for a team list, which is treated as an aggregate.
	teamList *teams.LiveList
	function *functionCall // set instead of typ for a query function
	expand   []string      // values of the parameter "expand"; nil if there are none
}

// hasReadSet reports whether the dependencies of the query are known only after it has run.
func (q *collectionQuery) hasReadSet() bool { return q.function != nil || q.expand != nil }

// feed holds the queries of one subscriber and the subscriber's progress through the changes. It is
// not safe for concurrent use.
type feed struct {
	handlers   *Handlers
	app        *wire.Application
	renames    entity.Renames // as of the start of the feed
	queries    []collectionQuery
	multiQuery bool       // true if each change is labeled with the index of its query
	internal   bool       // true if the server itself is the subscriber, so no authorization is needed
	limit      batchLimit // size limit of a message; zero selects messageLimit

	credentials  directory.Credentials
	address      netip.Addr
	local        bool // see [wire.Request.IsLocal]
	principal    *auth.Principal
	viewer       query.Viewer
	authVersions versions // version numbers of the credentials and permissions, as of the caller's last authorization

	// since is the resume position from the request, in encoded form, or "now" if the client wants
	// only future changes. It is cleared once it has been decoded.
	since       string
	fresh       time.Time // reads must reflect all writes acknowledged before this time; zero allows stale reads
	scopes      []*query.Scope
	fingerprint fingerprint // hash of the compiled queries; zero until bind has compiled them
	// sharingKey identifies the feeds that may share messages and results. Unlike the fingerprint, it
	// covers settings that do not restrict this subscriber. Otherwise a user who has not yet seen a
	// new rule could share the messages of an administrator who has.
	sharingKey fingerprint
	at         feedPosition
	waiter     waiter
	// viewIndex is the log index of the last view from which the feed built its own message. A
	// truncated message contains entities as of this index, although its position is earlier.
	viewIndex uint64
	viewTime  int64 // time of that view, in Unix milliseconds
	// checkedIndex is the log index up to which the feed's messages reflect the changes to the
	// results of its subqueries.
	checkedIndex uint64
	// watches selects the changes that can affect the feed after its last message. It is nil unless
	// the feed has subqueries, expansions or functions.
	watches *watchSet

	tail *tailer // set by acquireTailer

	rebound bool // true if the fingerprint has changed since the last message
	// owesEnd is true if the request's position is from a message with "more": true.
	owesEnd bool

	budget     *fairshare.ResourceBudget // pays for the current message; empty while the feed is idle
	message    fairshare.Reservation     // part of budget that the worker charges
	conditions *fairshare.ResourceBudget // pays for the following sizes, which are in bytes
	parsed     int                       // size of the parsed request
	compiled   int                       // size of the scopes
	readsSize  int                       // size of the read sets of the last results

	strict     bool        // true if the request has strict=true
	subscribes bool        // true for a stream or a long poll
	streaming  bool        // true if the messages are sent as server-sent events
	hashes     []queryHash // identify the compiled queries; set only if resetsEach is true
	altered    querySet    // queries whose hashes have changed since the last message
	results    feedResults
	runs       runQuota
}

// setClient sets the client that pays for the feed's CPU time and memory.
func (f *feed) setClient(client fairshare.Client) {
	f.budget, f.conditions = f.handlers.Resources.NewBudget(client), f.handlers.Resources.NewBudget(client)
	f.message = f.budget.Reservation(freeBytes)
}

// serverClient returns the client for the work that the server itself does for an application.
func serverClient(app *wire.Application) fairshare.Client {
	return fairshare.Client{}.In(uint32(app.Number)).For(app.Organization)
}

// releaseMessage releases all memory that was charged for building and sending a message.
func (f *feed) releaseMessage() {
	f.message.Release()
	f.budget.Release(f.budget.Used())
}

func (f *feed) release() {
	f.releaseMessage()
	f.conditions.Close()
	f.releaseResults()
}

// newWorker returns a worker for the feed's next message. Its queries share its budget.
func (f *feed) newWorker(ctx context.Context) *worker {
	w := &worker{ctx: fairshare.WithBudget(ctx, f.budget), budget: f.budget, memory: &f.message, clockScans: f.handlers.counts.clockScans}
	if f.scopes == nil {
		w.base = f.parsed - freeBytes
	}
	return w
}

// fingerprint is a hash that identifies a feed's output. Feeds with the same fingerprint receive
// identical messages.
type fingerprint [sha256.Size]byte

// versions holds the version numbers that change whenever a caller's credentials or permissions may
// have changed.
type versions struct {
	app      entity.Version
	registry uint64
}

// feedPosition records a client's progress through a feed.
type feedPosition struct {
	keys.Change          // last change that the client has received
	listing     bool     // true while the full query result is being sent page by page
	queryIndex  int      // index of the query whose result is being listed
	cursor      string   // cursor for the next page of the result being listed
	pending     querySet // queries that must still be listed; used only if feed.resetsEach is true
	clock       int64    // value of ${now} for which the client's results hold; 0 if it is irrelevant
	// limited holds the values for which a subquery's limit may hide an entity from the client.
	limited query.LimitedValues
	// announcesMore is true if the message with this position had "more": true.
	announcesMore bool
}

// positionAfter returns the position that follows all changes made by the log entry at index.
func positionAfter(index uint64) feedPosition {
	return feedPosition{Change: keys.Change{Index: index, Number: math.MaxUint32}}
}

// lastCompleteIndex returns the index of the last log entry whose changes the client has received
// in full.
func (p *feedPosition) lastCompleteIndex() uint64 {
	if p.Number != math.MaxUint32 {
		return p.Index - 1
	}
	return p.Index
}

// These flags are set in the encoded log index of a position.
const (
	hasLimited    = 1 << 63 // [feedPosition.limited] follows the change number
	announcesMore = 1 << 62 // see [feedPosition.announcesMore]
)

// changeLength is the length of an encoded log index and change number.
const changeLength = 8 + 4

// appendChange appends the log index with its flags, and the change number.
func (p *feedPosition) appendChange(b []byte) []byte {
	index := p.Index
	if p.limited != 0 {
		index |= hasLimited
	}
	if p.announcesMore {
		index |= announcesMore
	}
	b = binary.BigEndian.AppendUint64(b, index)
	return binary.BigEndian.AppendUint32(b, p.Number)
}

// insertLimited completes an encoded position that starts with [feedPosition.appendChange].
func (p *feedPosition) insertLimited(b []byte) []byte {
	if p.limited == 0 {
		return b
	}
	return slices.Insert(b, changeLength, binary.BigEndian.AppendUint64(nil, uint64(p.limited))...)
}

// decodeChange decodes the parts that [feedPosition.appendChange] and [feedPosition.insertLimited]
// have added, and returns b without the latter. It returns nil if b is too short.
func (p *feedPosition) decodeChange(b []byte) []byte {
	if len(b) < changeLength {
		return nil
	}
	index := binary.BigEndian.Uint64(b)
	p.Index = index &^ (hasLimited | announcesMore)
	p.Number = binary.BigEndian.Uint32(b[8:])
	p.announcesMore = index&announcesMore != 0
	if index&hasLimited == 0 {
		return b
	}
	if len(b) < changeLength+8 {
		return nil
	}
	p.limited = query.LimitedValues(binary.BigEndian.Uint64(b[changeLength:]))
	return slices.Delete(b, changeLength, changeLength+8)
}

// newFeed creates a feed from a request and checks the caller's permissions. It does not reserve
// any memory.
func (h *Handlers) newFeed(req *wire.Request) (*feed, error) {
	for _, name := range []string{"cursor", "callback", "offset", "total"} {
		if req.HasQuery(name) {
			return nil, fault.New(fault.IllegalArgument, "parameter %q is not supported for live queries", name)
		}
	}
	renames, err := h.Data.NewCall(req).Renames()
	if err != nil {
		return nil, err
	}
	user, _ := req.User()
	f := &feed{
		handlers: h, app: req.App, renames: renames, address: req.Address(), local: req.IsLocal(),
		principal: req.Principal, viewer: visible.ViewerOf(user, &req.Access),
		credentials: directory.Credentials{
			AccessToken: req.Query("access_token"), Authorization: req.Header("Authorization"), ClientID: req.Query("client_id"), ClientSecret: req.Query("client_secret"),
		},
		fresh: req.Time(), waiter: waiter{inbox: make(chan *message, 1)},
		runs: runQuota{meter: req.RateMeter, paid: 1}, // The request has been counted.
	}
	f.setRateLimits(req.App)
	f.setClient(req.Budget().Client())
	f.parsed = 2*req.TargetSize() + len(f.credentials.Authorization)
	if key := req.Principal.Key; key != nil { // A stream keeps its principal after the request ends.
		f.parsed += auth.UnitBytes * key.Size
	}
	f.streaming = req.WantsEvents()
	if segments := req.Segments(); len(segments) == 2 {
		err = f.addOne(req, segments[0])
	} else {
		err = f.addAll(req)
	}
	if err == nil {
		err = f.addExpansions(req)
	}
	if err != nil {
		return nil, err
	}
	return f, f.checkAccess(&req.Access)
}

// expandParams returns the names of the request's parameters "expand" and "expand.N".
func expandParams(req *wire.Request) (names []string) {
	for _, name := range req.QueryNames() {
		if name == "expand" || strings.HasPrefix(name, "expand.") {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// addExpansions assigns the request's expansions to the feed's queries.
func (f *feed) addExpansions(req *wire.Request) error {
	for _, name := range expandParams(req) {
		i, _ := strconv.Atoi(strings.TrimPrefix(name, "expand.")) // The name is validated below.
		switch {
		case !f.multiQuery && name != "expand":
			return fault.New(fault.IllegalArgument, "parameter %.40q is not supported for one collection; use \"expand\"", name)
		case f.multiQuery && (i < 0 || i >= len(f.queries) || name != "expand."+strconv.Itoa(i)):
			return fault.New(fault.IllegalArgument, "parameter %.40q must be expand.N, where N is the index of a query from 0 to %d", name, len(f.queries)-1)
		}
		q := &f.queries[i]
		if q.typ == nil || q.limit == 0 || q.query.Aggregate != nil {
			return f.inQuery(i, fault.New(fault.IllegalArgument, "parameter %q requires a window, which is a query for entities with a limit", name))
		}
		q.expand = req.QueryAll(name)
	}
	return nil
}

// addOne adds the query of a request for one collection.
func (f *feed) addOne(req *wire.Request, collection string) (err error) {
	known := slices.Concat(wire.QueryAliases, []string{"expand", "filter", "limit", "since", "wait"})
	if f.strict, err = req.Strict(known...); err != nil {
		return err
	}
	params := &entities.Params{URLQuery: req}
	q, err := params.AnyQuery(f.strict)
	if err != nil {
		return err
	}
	if err := f.handlers.Data.NewCall(req).RejectIgnoredInRead(params, q, known); err != nil {
		return err
	}
	return f.add(collection, q, entities.LimitsOf(params, q))
}

// addAll adds the queries in the parameter "on".
func (f *feed) addAll(req *wire.Request) (err error) {
	known := append(expandParams(req), "on", "since", "wait")
	if f.strict, err = req.Strict(known...); err != nil {
		return err
	}
	if req.HasQuery("limit") {
		return fault.New(fault.IllegalArgument, "parameter \"limit\" is not supported here; end each query with its own limit")
	}
	on := req.QueryAll("on")
	if len(on) == 0 || len(on) > maxQueries {
		return fault.New(fault.IllegalArgument, "parameter \"on\" must be given 1 to %d times (got %d)", maxQueries, len(on))
	}
	c := f.handlers.Data.NewCall(req)
	if err := c.RejectUnknownInRead(known...); err != nil {
		return err
	}
	f.multiQuery = true
	for i, text := range on {
		if err := f.addOn(c, text); err != nil {
			return f.inQuery(i, err)
		}
		if f.queries[i].limit > 0 && !f.streaming {
			return f.inQuery(i, fault.New(fault.IllegalArgument, "functions, team lists, windows and aggregates on /_changes require Accept: text/event-stream"))
		}
		f.queries[i].text = text
	}
	return nil
}

// addOn adds the query in one value of the parameter "on".
func (f *feed) addOn(c *entities.Call, text string) error {
	collection, condition, _ := strings.Cut(text, ":")
	if teams.IsLiveList(collection) {
		return f.addTeamList(text)
	}
	if word, name, _ := strings.Cut(collection, "/"); strings.EqualFold(word, wire.FunctionsWord) {
		return f.addFunction(name, condition)
	}
	q, err := entities.ParseAnyQuery(condition, f.strict)
	if err != nil {
		return err
	}
	if err := c.RejectIgnoredInRead(&entities.Params{}, q, nil); err != nil {
		return err
	}
	return f.add(strings.TrimSpace(collection), q, entities.LimitsOf(&entities.Params{}, q))
}

// inQuery attributes a client error or the failure of a function to the query with the given
// index. The error may be nil.
func (f *feed) inQuery(i int, err error) error {
	if !f.multiQuery || (fault.ClientError(err) == nil && !fault.Is(err, fault.FunctionFailed)) {
		return err
	}
	return wire.InQuery(i, err)
}

// add adds a query. If limits is not empty, the query is a window.
func (f *feed) add(collection string, q *ql.Query, limits []string) error {
	typ, err := f.handlers.types.Of(collection)
	if err != nil {
		return err
	}
	typ = typ.In(f.renames)
	switch {
	case !entities.HasStoredForm(typ):
		return fault.New(fault.IllegalArgument, "collection %q does not support live queries%s", typ.Collection, typ.RenameHint())
	case q.Direct != nil:
		return fault.New(fault.IllegalArgument, "live queries must not list entities by name")
	}
	added := collectionQuery{typ: typ, query: q}
	most := maxWindow
	if q.Aggregate != nil {
		added.limit, most = entities.MaxLimit, entities.MaxLimit
	}
	if len(limits) > 0 {
		if added.limit, err = entities.StrictLimit(limits, most); err != nil {
			return err
		}
	}
	if added.limit == 0 && q.HasNear() {
		return fault.New(fault.IllegalArgument, "live query with near must have a limit, because near only sorts results")
	}
	if added.limit > 0 {
		f.results.queries.add(len(f.queries))
		f.parsed += windowRowBytes * min(added.limit, maxWindow)
	}
	f.queries = append(f.queries, added)
	f.parsed += query.ParsedSize(q)
	return nil
}

// checkAccess returns an error unless the caller may list every collection in the feed.
func (f *feed) checkAccess(access *auth.Access) error {
	for i := range f.queries {
		if f.queries[i].typ == nil {
			continue // A team list or a function is authorized whenever its result is refreshed.
		}
		if !access.May(auth.Get, []string{f.queries[i].typ.Collection}) {
			return f.inQuery(i, access.ReadDenialError(f.queries[i].typ))
		}
	}
	return nil
}

// reauthorize checks the caller's access again if credentials or permissions may have changed. It
// reports whether the feed must be compiled again, because the identity used to evaluate read rules
// has changed or because its watches depend on further permissions. Because it may block waiting
// for a Raft quorum, it must not be called while holding a slot in the CPU scheduler.
func (f *feed) reauthorize(ctx context.Context) (rebind bool, err error) {
	if f.internal {
		return false, nil
	}
	now, err := f.handlers.versions(ctx, f.app.Number)
	if err != nil {
		return false, err
	}
	if f.authorized(now) {
		return false, nil
	}
	// A password must not delay the other subscribers, and waits in the queue for hashes instead.
	if f.tail != nil && !strings.Contains(strings.ToLower(f.credentials.Authorization), "basic ") {
		f.tail.authorizing.Lock()
		defer f.tail.authorizing.Unlock()
	}
	dir := f.handlers.Directory
	ctx = context.WithValue(fairshare.WithBudget(ctx, f.budget), auth.AddressKey{}, f.address)
	if f.principal, err = dir.Authenticate(ctx, f.credentials); err != nil {
		return false, err
	}
	app, err := dir.ApplicationByID(ctx, f.app.ID)
	if err != nil {
		return false, err
	}
	f.setRateLimits(&app.Application)
	access, err := dir.Access(ctx, f.principal, &app.Application.Application, f.app.Number)
	if err == nil {
		err = dir.CheckOpenAccess(ctx, f.principal, &app.Application, func() bool { return f.local })
	}
	if err == nil {
		err = f.checkAccess(&access)
	}
	before, outdated := f.viewer, f.watches != nil && !f.samePermissions(f.authVersions, now)
	user, _ := f.principal.Identity().UserIn(f.app.ID)
	f.viewer = visible.ViewerOf(user, &access)
	f.authVersions = now
	return before != f.viewer || outdated, err
}

// samePermissions reports whether the caller must have the same permissions at both versions. The
// registry, which every tenant can change, can revoke the credentials of an application user, but
// holds no permissions of users or guests.
func (f *feed) samePermissions(a, b versions) bool {
	kind := f.principal.Kind
	return a == b || (a.app == b.app && (kind == auth.AppUser || kind == auth.Anonymous))
}

// authorized reports whether the caller was authorized at the given versions and the caller's
// credentials have not expired since.
func (f *feed) authorized(now versions) bool {
	return now == f.authVersions && (f.principal.Expires == 0 || time.Now().UnixMilli() < f.principal.Expires)
}

func (h *Handlers) versions(ctx context.Context, app entity.AppID) (v versions, err error) {
	if v.app, err = h.Cluster.Version(ctx, app); err != nil {
		return v, err
	}
	registry, err := h.Cluster.Version(ctx, entity.Management)
	v.registry = registry.Principals
	return v, err
}

// fingerprintOf returns the fingerprint of a scope in a form whose hash a position may reveal.
func (f *feed) fingerprintOf(s *query.Scope) []byte {
	if !s.UsesProperties() {
		return s.Fingerprint()
	}
	sum := sha256.Sum256(s.Fingerprint())
	return []byte(f.handlers.Engine.EncodeCursor([]byte("scope"), sum[:])) // A client cannot compute the signature.
}

// computeFingerprint returns the fingerprint of the feed, given a function that returns the
// fingerprint of a scope.
func (f *feed) computeFingerprint(ofScope func(*query.Scope) []byte) (p fingerprint) {
	hash := sha256.New()
	part := func(b []byte) {
		_, _ = hash.Write(binary.AppendUvarint(nil, uint64(len(b)))) // hash.Write never returns an error.
		_, _ = hash.Write(b)
	}
	part(f.handlers.ID[:])
	part(binary.BigEndian.AppendUint32(nil, uint32(f.app.Number)))
	if f.multiQuery {
		part([]byte("several"))
	}
	for i, s := range f.scopes {
		part(ofScope(s))
		if q := &f.queries[i]; q.limit > 0 {
			part(fmt.Appendf(nil, "%s limit %d", q.query, q.limit))
		}
		if expand := f.queries[i].expand; expand != nil {
			part(fmt.Appendf(nil, "expand %q", expand))
		}
		if f.resetsEach() {
			part([]byte(f.queries[i].text))
		}
	}
	hash.Sum(p[:0])
	return p
}

// computeSharingKey returns the value of f.sharingKey. The key includes the magnitude of the feed's
// charge for conditions, because a group keeps the queries of its first subscriber after that
// subscriber has left. Each remaining subscriber thus pays for at least half of them.
func (f *feed) computeSharingKey() fingerprint {
	b := binary.AppendVarint(slices.Clone(f.fingerprint[:]), int64(bits.Len(uint(max(freeBytes, f.parsed+f.compiled)-1))))
	for i, s := range f.scopes {
		// A rule that is true for a member leaves no trace in the fingerprint, but only a subscriber
		// group that uses memberships is dissolved when they change.
		b = strconv.AppendBool(s.Basis().AppendKey(b), s.UsesAccount())
		for _, d := range s.Dependencies() {
			b = d.Basis.AppendKey(b)
		}
		// The identity determines the permissions for expansions, and is an input of a function. So
		// does the token, because each token loses a role with an inactivity limit separately.
		if p := f.principal; f.queries[i].hasReadSet() {
			b = fmt.Appendf(b, "%d %s %q %q %t %v", p.Kind, p.Identity().Key(), p.Token, p.Username, p.AnonymousUser, f.viewer)
		}
	}
	return sha256.Sum256(b)
}

// encodePosition returns the opaque string with which a client can resume the feed at the given
// position.
func (f *feed) encodePosition(at *feedPosition) string {
	b := at.appendChange(nil)
	if f.resetsEach() {
		return f.encodeEach(b, at)
	}
	if f.usesTime() {
		b = binary.BigEndian.AppendUint64(b, uint64(at.clock))
	}
	if !at.listing {
		return f.handlers.Engine.EncodeCursor(f.fingerprint[:], at.insertLimited(b))
	}
	return f.handlers.Engine.EncodeCursor(f.fingerprint[:], append(at.insertLimited(b), byte(at.queryIndex))) + "." + at.cursor
}

// decodePosition parses a position string. It returns false if the string is invalid or was issued
// for a feed with a different fingerprint.
func (f *feed) decodePosition(text string) (at feedPosition, ok bool) {
	text, cursor, listing := strings.Cut(text, ".")
	b, err := f.handlers.Engine.DecodeCursor(f.fingerprint[:], text)
	legacyPlans := uint32(query.LegacyPlans)
	if f.pollsExpansions() { // Such a position must also match the result.
		legacyPlans = 0
	}
	for age := range legacyPlans {
		if err == nil {
			break
		}
		legacy := f.computeFingerprint(func(s *query.Scope) []byte { return s.LegacyFingerprint(age) })
		b, err = f.handlers.Engine.DecodeCursor(legacy[:], text)
	}
	b = at.decodeChange(b)
	if len(b) >= 20 {
		at.clock = int64(binary.BigEndian.Uint64(b[12:]))
		b = slices.Delete(b, 12, 20)
	}
	if err != nil {
		return at, false
	}
	if len(b) < 12 || listing != (len(b) == 13) {
		return at, false
	}
	if listing {
		at.listing = true
		at.queryIndex = int(b[12])
		at.cursor = cursor
	}
	return at, at.queryIndex < len(f.queries)
}
