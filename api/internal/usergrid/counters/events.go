package counters

import (
	"math"
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// queueLimit is the default number of events returned by a read of the event queue. It is 1 so that
// a client that examines only the first message of each response does not miss any events.
const queueLimit = 1

// countersProperty is the name of the event property that holds the counter increments.
const countersProperty = "counters"

func immutableEventError() error {
	return fault.New(fault.UnsupportedAction, "events cannot be updated or deleted")
}

func (c *call) events(p *entities.Params) (*wire.Response, error) {
	switch method := c.Req.Method(); {
	case method == "GET" && wantsListing(p):
		return entities.ServeList(c.Call, p)
	case method == "GET":
		return c.queue(p)
	case method == "POST":
		return c.createEvents(true)
	case method == "PUT" && !p.Selects():
		return c.createEvents(false)
	}
	return nil, immutableEventError()
}

// wantsListing reports whether the parameters request an ordinary listing of events rather than a
// read of the event queue.
func wantsListing(p *entities.Params) bool {
	return p.SelectAll || p.HasQuery() || p.Has("cursor", "start", "reversed", "explain", "analyzeOnly")
}

func (c *call) event(segment string) (*wire.Response, error) {
	t, err := c.Target(segment)
	if err != nil {
		return nil, err
	}
	switch c.Req.Method() {
	case "GET":
		return entities.ServeGet(c.Call, t)
	case "PUT":
		return c.putEvent(t)
	case "POST":
		return entities.ServeTouch(c.Call, t)
	}
	return nil, immutableEventError()
}

// createEvents handles a POST to the events collection, and a PUT without an ID or a query.
func (c *call) createEvents(batch bool) (*wire.Response, error) {
	return c.CreateFrom(batch, c.createEvent, c.createManyEvents)
}

func (c *call) createEvent(text []byte) (*wire.Response, error) {
	item, delta, err := c.newEvent(text)
	if err != nil {
		return nil, err
	}
	out, err := c.Propose(command.CreateEvents{
		Create: command.CreateEntities{Rules: c.Type.Rules(), Items: []command.NewEntity{item}}, Deltas: []command.CounterDelta{delta},
	})
	if err != nil {
		return nil, err
	}
	return c.respondWithEvents(out.Entities)
}

// newEvent parses a request body and returns the event to create and its counter increments.
func (c *call) newEvent(text []byte) (command.NewEntity, command.CounterDelta, error) {
	id, created := entities.NewID()
	doc, err := c.Normalize(text, document.ForCreate, created)
	if err == nil {
		err = doc.RequireAll(c.Type)
	}
	var delta command.CounterDelta
	if err == nil {
		delta, err = c.counterDelta(doc, created)
	}
	if err != nil {
		return command.NewEntity{}, delta, err
	}
	item, err := c.NewEntity(doc, id)
	return item, delta, err
}

// createManyEvents creates the events in an array, in order, using as few commands as possible.
// Elements that fail are skipped and reported in the response.
func (c *call) createManyEvents(text []byte) (*wire.Response, error) {
	elements, err := c.Elements(text)
	if err != nil {
		return nil, err
	}
	b := eventBatch{call: c}
	b.reset()
	for i, element := range elements {
		item, delta, err := c.newEvent(element)
		if err != nil {
			err = c.RejectElement(i, err)
		} else {
			err = b.add(item, delta)
		}
		if err != nil {
			return nil, err
		}
	}
	if len(b.op.Deltas) > 0 || len(elements) == 0 { // An empty array creates the collection.
		if err := b.flush(); err != nil {
			return nil, err
		}
	}
	return c.respondWithEvents(b.created)
}

// eventBatch groups events into consecutive commands that stay within the command size limits.
type eventBatch struct {
	*call
	op      command.CreateEvents
	work    int
	size    int // total size of the items in op, in bytes
	members int // total number of JSON object fields in the items in op
	step    int
	created []entity.Entity
}

func (b *eventBatch) reset() {
	b.op = command.CreateEvents{Create: command.CreateEntities{Rules: b.Type.Rules(), Partial: true}}
	b.work = 0
	b.size = 0
	b.members = 0
}

func (b *eventBatch) add(item command.NewEntity, delta command.CounterDelta) error {
	work := delta.Work()
	size := len(item.JSON)
	members := command.Members(item.JSON)
	exceedsLimits := b.work+work > command.MaxCounted || b.size+size > command.MaxManyBytes || b.members+members > command.MaxMembers
	if len(b.op.Deltas) > 0 && exceedsLimits {
		if b.step == 0 {
			b.ExpectMoreCommands()
		}
		if err := b.flush(); err != nil {
			return err
		}
	}
	b.work += work
	b.size += size
	b.members += members
	b.op.Create.Items, b.op.Deltas = append(b.op.Create.Items, item), append(b.op.Deltas, delta)
	return nil
}

// flush proposes a command that creates the pending events.
func (b *eventBatch) flush() error {
	out, err := b.ProposeStep(b.op, entities.Nth(b.step))
	if err != nil {
		return err
	}
	b.step++
	b.created = append(b.created, out.Entities...)
	b.reset()
	return nil
}

// putEvent handles a PUT of a single event. It applies the counter increments in the body without
// modifying the event. If the event does not exist, putEvent creates it.
func (c *call) putEvent(t command.Target) (*wire.Response, error) {
	if t.ID.IsZero() {
		return nil, entities.NotFound()
	}
	text, err := c.Req.JSON()
	switch {
	case err != nil:
		return nil, err
	case text == nil:
		return nil, fault.New(fault.JSONParse, "request body is required")
	case jsontext.First(text) != '{':
		return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	doc, err := c.Normalize(text, document.ForCreate, c.Now())
	if err != nil {
		return nil, err
	}
	op := command.CountEvent{Rules: c.Type.Rules(), ID: t.ID}
	if op.CounterDelta, err = c.counterDelta(doc, c.Now()); err != nil {
		return nil, err
	}
	validationErr := doc.RequireAll(c.Type)
	if validationErr == nil {
		item, err := c.NewEntityAt(doc, t.ID, &t)
		if err != nil {
			return nil, err
		}
		op.Create = &item
	}
	for _, p := range doc.Properties { // An existing event uses only the counters and their dimensions.
		if !casefold.Contains([]string{countersProperty, "timestamp", "category", "user", "group"}, p.Key) {
			doc.Ignore(p.Key, p.Value)
		}
	}
	if err := c.CheckIgnored(doc, &t); err != nil {
		return nil, err
	}
	out, err := c.Propose(op)
	if validationErr != nil && fault.Is(err, fault.ServiceResourceNotFound) {
		return nil, validationErr
	}
	if err != nil {
		return nil, err
	}
	return c.respondWithEvents(out.Entities)
}

// counterDelta returns an event's counter increments with their dimensions and timestamp. The
// timestamp defaults to now. counterDelta also converts the counter values in doc to integers.
func (c *call) counterDelta(doc *document.Document, now int64) (t command.CounterDelta, err error) {
	t.Time = now
	if doc.Has("timestamp") {
		if t.Time, err = strconv.ParseInt(string(doc.Value("timestamp")), 10, 64); err != nil {
			return t, fault.New(fault.PropertyTypeConversion, "event timestamp must be an integer").WithProperty("timestamp")
		}
	}
	if text, ok := doc.Text("category"); ok {
		if len(text) > command.MaxCategory {
			return t, fault.New(fault.IllegalArgument, "event category must be at most %d bytes long (got %d)", command.MaxCategory, len(text))
		}
		t.Dimensions.Category = text
	}
	if t.Dimensions.User, err = uuidProperty(doc, "user"); err != nil {
		return t, err
	}
	if t.Dimensions.Group, err = uuidProperty(doc, "group"); err != nil {
		return t, err
	}
	if doc.Has(countersProperty) {
		var object []byte
		zeroResets := c.cfg.ZeroResets && !c.IsStrict() // Usergrid's SDKs reset a counter with 0.
		if object, t.Increments, err = parseIncrements(doc.Value(countersProperty), zeroResets); err == nil {
			// Set needs the JSON-encoded name only when it adds a property, so pass nil.
			doc.Set(countersProperty, nil, object)
		}
	}
	return t, err
}

// uuidProperty returns the value of an optional UUID property, or the zero ID if the property is
// absent.
func uuidProperty(doc *document.Document, key string) (entity.ID, error) {
	if !doc.Has(key) {
		return entity.ID{}, nil
	}
	if id, ok := document.ParseUUID(doc.Value(key)); ok {
		return id, nil
	}
	return entity.ID{}, fault.New(fault.PropertyTypeConversion, "event property %q must be a UUID", key).WithProperty(key)
}

// parseIncrements parses an event's counters, which must be a JSON object whose values are integers
// or strings that contain integers. It returns the object with all values converted to integers,
// and the corresponding increments. The value "reset" resets a counter, and so does 0 if zeroResets
// is set.
func parseIncrements(value []byte, zeroResets bool) (object []byte, list []command.Increment, err error) {
	if value[0] != '{' {
		return nil, nil, fault.New(fault.PropertyTypeConversion, "counters must be a JSON object with integer values").WithProperty("counters")
	}
	var b jsontext.Builder
	for m := range jsontext.Members(value) {
		key := m.Name()
		if len(list) == command.MaxIncrements {
			return nil, nil, fault.New(fault.IllegalArgument, "event must have at most %d counters", command.MaxIncrements)
		}
		name, err := counterName(key)
		if err != nil {
			return nil, nil, err
		}
		if string(m.Value) == `"reset"` {
			b.Key(m.Key).Int(0)
			list = append(list, command.Increment{Name: name, Reset: true})
			continue
		}
		text, err := schema.Convert("counters."+key, schema.Integer, m.Value)
		if err != nil {
			return nil, nil, err
		}
		by, err := strconv.ParseInt(string(text), 10, 64)
		exact, _ := strconv.ParseFloat(strings.Trim(string(m.Value), `" `), 64)
		// Reject null, the empty string and fractions, which cannot be counted exactly.
		if err != nil || exact != math.Trunc(exact) {
			return nil, nil, fault.New(fault.PropertyTypeConversion, "value of counter %q must be an integer", key).WithProperty("counters." + key)
		}
		b.Key(m.Key).Int(by)
		list = append(list, command.Increment{Name: name, By: by, Reset: by == 0 && zeroResets})
	}
	return b.Finish(), list, nil
}

// counterName validates a counter name and returns its case-folded form for storage.
func counterName(text string) (string, error) {
	name := casefold.String(text)
	switch {
	case strings.Contains(name, ":"):
		return "", fault.New(fault.IllegalArgument, "counter name %.100q must not contain a colon", text)
	case !command.ValidCounterName(name):
		return "", fault.New(fault.IllegalArgument, "invalid counter name %.100q: must be 1 to %d non-empty, dot-separated parts (maximum %d bytes)",
			text, command.MaxCounterLevels, command.MaxCounterName)
	}
	return name, nil
}

// respondWithEvents responds with the given events. A missing message property is returned as null.
func (c *call) respondWithEvents(events []entity.Entity) (*wire.Response, error) {
	for i := range events {
		events[i].JSON = withMessage(events[i].JSON)
	}
	return c.Respond(events)
}

// withMessage returns the event's JSON, adding "message": null if the field is missing.
func withMessage(object []byte) []byte {
	found := false
	for m := range jsontext.Members(object) {
		found = found || m.Is("message")
	}
	if found || len(object) < 2 {
		return object
	}
	b := jsontext.Extend(object)
	b.Name("message").Null()
	return b.Finish()
}

// queueParams lists the parameters that Usergrid's SDKs can send when they read a queue.
var queueParams = []string{"last", "limit", "consumer", "pos", "prev", "next", "time", "update", "synchronized"}

// queue handles a GET request for events that has no query. It returns the events created after the
// one identified by the "last" parameter, oldest first.
func (c *call) queue(p *entities.Params) (*wire.Response, error) {
	resp := c.Req.Entities(c.Path).Counted()
	last := p.First("last")
	var after entity.ID
	if last != "" {
		var ok bool
		if after, ok = entity.ParseID(last); !ok {
			return nil, fault.New(fault.IllegalArgument, `parameter "last" must be the UUID of an event`)
		}
		last = after.String()
	}
	queryReq := query.Request{App: c.Req.App.Number, Query: &ql.Query{}, OldestFirst: true, Limit: entities.LimitOf(p.First("limit"), queueLimit)}
	_, err := c.Req.Strict("last", "limit", "ql")
	if entities.RejectExtended(p, &queryReq) != nil {
		err = fault.New(fault.IllegalArgument, "parameters offset, total and expand require a query, because events are otherwise read as a queue; add ql=select *")
	}
	if err == nil {
		err = c.RejectUnknownInRead(queueParams...)
	}
	if err != nil {
		return nil, err
	}
	err = c.Read(func(v *storage.View) (err error) {
		if queryReq.From, err = c.Source(v, c.Type); err != nil {
			return err
		}
		if queryReq.Start, err = c.position(v, &queryReq, after); err != nil {
			return err
		}
		page, err := c.Run(v, &queryReq)
		if err != nil {
			return err
		}
		for i := range page.Rows {
			e := &page.Rows[i].Entity
			last = e.ID.String()
			e.JSON = withMessage(e.JSON)
		}
		if err := c.WritePage(v, resp, &queryReq, &query.Page{Rows: page.Rows}); err != nil {
			return err
		}
		return resp.ListField("messages", len(page.Rows), func(dst []byte, i int) ([]byte, error) {
			return appendMessage(dst, &page.Rows[i].Entity), nil
		})
	})
	if err != nil {
		return nil, err
	}
	if last != "" {
		resp.Field("last", last)
	}
	return resp, nil
}

// position returns the sequence number at which to resume reading after the event with the given
// ID, or 0 if the ID is zero. If the event was deleted, reading resumes at the timestamp in its
// UUID.
func (c *call) position(v *storage.View, queryReq *query.Request, after entity.ID) (entity.Seq, error) {
	if after.IsZero() {
		return 0, nil
	}
	e, found, err := storage.ReadEntityByID(v, queryReq.App, queryReq.From.ID, after)
	if err != nil {
		return e.Seq + 1, err
	}
	if found {
		return e.Seq + 1, nil
	}
	ms, ok := after.Time()
	if !ok {
		return 0, fault.New(fault.EntityNotFound, "cannot resume after event %s because it does not exist", after)
	}
	q, err := ql.Parse("select * where created >= " + strconv.FormatInt(ms, 10) + " order by created asc")
	if err != nil {
		return 0, err
	}
	page, err := c.Run(v, &query.Request{App: queryReq.App, From: queryReq.From, Query: q, Limit: 1, Transient: true})
	if err != nil {
		return 0, err
	}
	if len(page.Rows) == 0 {
		return 1<<63 - 1, nil
	}
	return page.Rows[0].Entity.Seq, nil
}

// appendMessage appends an event to dst in the abbreviated form used by the "messages" array of a
// queue response.
func appendMessage(dst []byte, e *entity.Entity) []byte {
	b := jsontext.BuildObject(dst)
	b.Name("uuid").Quoted(e.ID.AppendText)
	b.Name("type").Text("event")
	message := []byte("null")
	for m := range jsontext.Members(e.JSON) {
		switch {
		case m.Is("message"):
			message = m.Value
		case m.Is("category"):
			b.Name("category").Raw(m.Value)
		case m.Is("timestamp"):
			b.Name("timestamp").Raw(m.Value)
		}
	}
	b.Name("message").Raw(message)
	return b.Finish()
}
