package entities

import (
	"cmp"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// serveCreate handles a POST to a collection, and a PUT without an entity or a query. The body is
// either JSON or a form with a file. It may be a JSON array only if allowArray is set.
func serveCreate(c *Call, allowArray bool) (*wire.Response, error) {
	if resp, done, err := c.handlers.parts.Blobs.Create(c); done {
		return resp, err
	}
	return c.CreateFrom(allowArray, c.CreateOne, func(text []byte) (*wire.Response, error) { return createMany(c, text) })
}

const maxArray = 1000

// CreateFrom reads the JSON body of a create request and passes it to the first callback if it is
// an object, or to the second if it is an array. An array is rejected unless allowArray is true. If
// there is no body, CreateFrom creates the collection without adding an entity.
func (c *Call) CreateFrom(allowArray bool, one, many func(text []byte) (*wire.Response, error)) (*wire.Response, error) {
	text, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	switch first := jsontext.First(text); {
	case text == nil:
		return createCollection(c)
	case first == '{':
		return one(text)
	case first == '[' && allowArray:
		return many(text)
	}
	return nil, fault.New(fault.JSONMapping, "body must be a JSON object")
}

// createCollection creates the collection without any entities. It handles requests whose body is
// missing or has no properties.
func createCollection(c *Call) (*wire.Response, error) {
	if err := (&document.Document{}).RequireAll(c.Type); err != nil {
		return nil, err
	}
	if _, err := c.Propose(command.CreateEntities{Rules: c.Type.Rules()}); err != nil {
		return nil, err
	}
	return c.Respond(nil)
}

// CreateOne creates an entity from the JSON object in text and returns the response.
func (c *Call) CreateOne(text []byte) (*wire.Response, error) {
	create, err := createCommand(c, text)
	if err != nil {
		return nil, err
	}
	if create == nil {
		return createCollection(c)
	}
	op, err := c.WithCreation(c.Type, &create.Items[0], *create)
	if err != nil {
		return nil, err
	}
	out, err := c.Propose(op)
	if err != nil {
		return nil, err
	}
	resp, err := respondOne(c, out.Entities)
	if err != nil {
		return resp, err
	}
	if c.Type.Collection == schema.User.Type().Collection && len(out.Entities) == 1 {
		return resp, c.reportActivation(resp, out.Entities)
	}
	return resp, nil
}

// reportActivation adds the field "activationRequired" to the response for one new user, if that
// user cannot sign in yet and the caller cannot see the property "activated".
func (c *Call) reportActivation(resp *wire.Response, created []entity.Entity) error {
	if activated, _ := jsontext.Find(created[0].JSON, "activated"); string(activated.Value) != "false" {
		return nil
	}
	list, err := c.Written(created)
	if err != nil {
		return err
	}
	if _, found := jsontext.Find(list[0].Content().JSON, "activated"); !found {
		resp.Field("activationRequired", true)
	}
	return nil
}

// createCommand returns the command that creates an entity from a JSON object, or nil if the object
// is empty and the request is not strict.
func createCommand(c *Call, text []byte) (*command.CreateEntities, error) {
	id, created := NewID()
	doc, err := c.Normalize(text, document.ForCreate, created)
	if err != nil {
		return nil, err
	}
	if !doc.Sent() && !c.strict {
		return nil, nil
	}
	item, err := c.NewEntity(doc, id)
	if err != nil {
		return nil, err
	}
	return &command.CreateEntities{Rules: c.Type.Rules(), Items: []command.NewEntity{item}}, nil
}

// createMany creates an entity for each element of a JSON array. Elements that fail are skipped and
// reported in the response.
func createMany(c *Call, text []byte) (*wire.Response, error) {
	op, err := c.NewArray(text)
	if err != nil {
		return nil, err
	}
	created, err := createItems(c, op)
	if err != nil {
		return nil, err
	}
	return c.Respond(created)
}

// NewArray parses a JSON array of new entities, skips the invalid elements, and reserves memory for
// the response.
func (c *Call) NewArray(text []byte) (op *command.CreateEntities, err error) {
	elements, err := c.Elements(text)
	if err != nil {
		return nil, err
	}
	// Write hooks may block, so if there are any, do not hold a slot in the CPU queue for the whole
	// array. A slot is acquired separately for each element instead.
	if c.Kind.WriteHooks != nil || c.BeforeCreate != nil {
		return newArray(c, elements, len(text))
	}
	err = c.Req.Compute(len(text), func() (err error) {
		op, err = newArray(c, elements, len(text))
		return err
	})
	return op, err
}

func newArray(c *Call, elements [][]byte, size int) (*command.CreateEntities, error) {
	op := &command.CreateEntities{Rules: c.Type.Rules(), Partial: true}
	grown := 0
	size += len(elements) * (c.Shape().Size(&entity.Entity{}, nil) + skippedBytes)
	for i, element := range elements {
		if err := c.Req.Context().Err(); err != nil {
			return nil, fault.Wrap(err, fault.Overloaded, "array was not processed in time; retry later")
		}
		item, err := c.NewItem(element)
		if err != nil {
			if err := c.RejectElement(i, err); err != nil {
				return nil, err
			}
			continue
		}
		op.Items = append(op.Items, item)
		grown += max(0, len(item.JSON)-len(element))
		growthErr := CheckGrowth(grown)
		// The body's charge does not cover the command's copies of the added bytes.
		reserveErr := c.Req.ReserveResponse(size + 2*grown)
		if err := cmp.Or(growthErr, reserveErr); err != nil {
			return nil, err
		}
	}
	return op, nil
}

// Elements splits a JSON array of new entities into its objects. The caller must pass each element
// to [Call.RejectElement], or propose it in the order of the array.
func (c *Call) Elements(text []byte) (elements [][]byte, err error) {
	err = c.Req.Compute(len(text), func() (err error) {
		elements, err = splitArray(text)
		return err
	})
	if err != nil {
		return nil, err
	}
	c.bulk.isArray = true
	c.bulk.items = make([]bulkItem, len(elements))
	return elements, nil
}

func splitArray(text []byte) (elements [][]byte, err error) {
	for value := range jsontext.Elements(text) {
		switch {
		case len(elements) == maxArray:
			return nil, fault.New(fault.IllegalArgument, "array must contain at most %d entities", maxArray)
		case value[0] != '{':
			return nil, fault.New(fault.IllegalArgument, "array element %d must be a JSON object", len(elements))
		}
		elements = append(elements, value)
	}
	return elements, nil
}

// NewItem parses a JSON object and returns the entity to create, with a new UUID.
func (c *Call) NewItem(text []byte) (command.NewEntity, error) {
	id, created := NewID()
	doc, err := c.Normalize(text, document.ForCreate, created)
	if err != nil {
		return command.NewEntity{}, err
	}
	return c.NewEntity(doc, id)
}

// CheckGrowth returns a RequestTooLarge error if the server has added too many bytes to the
// entities of an array.
func CheckGrowth(added int) error {
	if added > maxGrowth {
		return fault.New(fault.RequestTooLarge, "server would add more than %d bytes to the array; send fewer entities", maxGrowth)
	}
	return nil
}

// createInChunks proposes the items of an array in as few commands as the state machine's
// per-command limits allow. Each command is applied only once, even if the client retries the
// request.
func createInChunks(c *Call, op *command.CreateEntities) (all []entity.Entity, err error) {
	part := *op
	for at := 0; at == 0 || at < len(op.Items); at += len(part.Items) {
		n := 0
		size := 0
		members := 0
		for _, item := range op.Items[at:] {
			size, members = size+len(item.JSON), members+command.Members(item.JSON)
			if n > 0 && (size > command.MaxManyBytes || members > command.MaxMembers) {
				break
			}
			n++
		}
		part.Items = op.Items[at : at+n]
		if at == 0 && n < len(op.Items) {
			c.ExpectMoreCommands()
		}
		var out command.Outcome
		if at == 0 {
			out, err = c.Propose(part)
		} else {
			out, err = c.ProposeStep(part, Nth(at))
		}
		if err != nil {
			return out.Entities, err
		}
		if n == len(op.Items) {
			return out.Entities, nil
		}
		all = append(all, out.Entities...)
	}
	return all, nil
}

// createItems proposes the items of an array. If [CreationEffects] requires it, each item is
// proposed separately, together with its additional commands.
func createItems(c *Call, op *command.CreateEntities) (all []entity.Entity, err error) {
	separately := false
	if c.Kind.CreationEffects != nil && len(op.Items) > 0 {
		if separately, err = c.Kind.CreationEffects.CreatesSeparately(c); err != nil {
			return all, err
		}
	}
	if !separately {
		return createInChunks(c, op)
	}
	if len(op.Items) > 1 {
		c.ExpectMoreCommands()
	}
	// Creating an entity can trigger an email, and emails are rate limited. Prepare all commands
	// before proposing any, so that nothing is written if the limit would be exceeded.
	ops := make([]command.Op, len(op.Items))
	undo := make([][]func(), len(op.Items))
	// Preparing a command can have side effects. On return, undo them for every command that was
	// not proposed.
	defer func() { runAll(slices.Concat(undo...)) }()
	for i := range op.Items {
		item := &op.Items[i]
		if ops[i], err = c.WithCreation(c.Type, item, command.CreateEntities{Rules: op.Rules, Items: []command.NewEntity{*item}}); err != nil {
			return all, err
		}
		undo[i], c.undo = c.undo, nil
	}
	for i, itemOp := range ops {
		c.undo, undo[i] = undo[i], nil
		out, err := c.ProposeStep(itemOp, Nth(i))
		f := fault.ClientError(err)
		switch {
		// Report the error for this item only, except that a reused idempotency key fails the whole
		// request.
		case f != nil && f.Code != fault.KeyReused:
			c.bulk.recordElements(nil, []command.ItemError{{Code: f.Code, Message: f.Message, Reason: f.Reason, Property: f.Property}})
		case err != nil:
			return all, err
		default:
			all = append(all, out.Entities...)
		}
	}
	return all, nil
}

// WithCreation combines op with any additional commands that the [CreationEffects] hook of typ
// requires for a new entity. The create argument describes the entity that op may create. If it is
// nil, WithCreation returns op unchanged.
func (c *Call) WithCreation(typ *schema.Type, create *command.NewEntity, op command.Op) (command.Op, error) {
	effects := c.handlers.kindOf(typ).CreationEffects
	if create == nil || effects == nil {
		return op, nil
	}
	then, undo, err := effects.CreationCommands(c, create)
	if undo != nil {
		c.undo = append(c.undo, undo)
	}
	if err != nil {
		return op, err
	}
	if len(then) == 0 {
		return op, nil
	}
	return Together(op, then), nil
}

func runAll(functions []func()) {
	for _, f := range functions {
		f()
	}
}

// NewID returns a UUID for a new entity and the timestamp embedded in the UUID, which is the
// entity's creation time.
func NewID() (entity.ID, int64) {
	id := entity.NewID()
	created, _ := id.Time()
	return id, created
}

// authorizeChosenID allows only administrators to create a user or group with a client-chosen UUID,
// because reusing the UUID of a deleted user or group would grant access to its data. A zero id
// means that the client did not choose a UUID.
func authorizeChosenID(c *Call, id entity.ID) error {
	if !id.IsZero() && c.Type.ReferencedByID() && !c.Req.Access.Everything() {
		return NotFound()
	}
	return nil
}

// NewEntity applies [Call.BeforeCreate] or [WriteHooks.BeforeCreate] to a document, checks the
// name and the required properties, and returns the entity to create.
func (c *Call) NewEntity(doc *document.Document, id entity.ID) (command.NewEntity, error) {
	return c.NewEntityAt(doc, id, nil)
}

// NewEntityAt is like [Call.NewEntity]. For an upsert, t is the entity that may already exist.
// If t has a UUID, the client chose it, and it must equal id.
func (c *Call) NewEntityAt(doc *document.Document, id entity.ID, t *command.Target) (command.NewEntity, error) {
	item := command.NewEntity{ID: id}
	item.Created, _ = id.Time()
	item.Modified = item.Created
	if t != nil && !t.ID.IsZero() {
		err := c.SetTimes(&item, doc)
		if err != nil {
			return item, err
		}
	}
	var err error
	switch {
	case c.BeforeCreate != nil:
		err = c.BeforeCreate(doc, &item)
	case c.Kind.WriteHooks != nil:
		err = c.Kind.WriteHooks.BeforeCreate(c, doc, &item)
	}
	if err != nil {
		return item, err
	}
	if err := doc.RequireAll(c.Type); err != nil {
		return item, err
	}
	if err := c.CheckName(doc, t); err != nil {
		return item, err
	}
	item.JSON, err = doc.JSON(document.ForCreate)
	if err != nil {
		return item, err
	}
	return item, c.CheckIgnoredInNew(doc, &item)
}

// SetTimes sets the creation and modification times of a new entity whose UUID the client chose.
// Both are the current time, because the time in a UUID comes from the client's clock. The body can
// supply the creation time and, unless the request is strict, the modification time. As in
// Usergrid, a version 1 UUID supplies the default for both, again unless the request is strict.
//
// Callers other than administrators always get the current time if the application's access mode is
// "owner", or if a rule reads the collection, because the rule may trust these times.
func (c *Call) SetTimes(item *command.NewEntity, doc *document.Document) error {
	now := time.Now().UnixMilli()
	item.Created, item.Modified = now, now
	if !c.Req.Access.Everything() {
		owner, err := c.IsOwnerApplication()
		if err != nil {
			return err
		}
		if owner {
			return nil
		}
		settings, err := c.CurrentSettings()
		if err != nil {
			return err
		}
		isReadByRules := settings.Rules != (entity.RowRules{}) || len(settings.Dependents) > 0
		if isReadByRules {
			return nil
		}
	}
	ms, ok := item.ID.Time()
	hasVersion1Time := ok && ms >= 0 && item.ID.Version() == 1
	if hasVersion1Time && !c.strict {
		item.Created, item.Modified = ms, 0
	}
	if created, ok := doc.Time("created"); ok {
		item.Created = created
	}
	if modified, ok := doc.Time("modified"); ok && !c.strict {
		item.Modified = modified
	}
	item.Modified = max(item.Created, item.Modified)
	return nil
}

// NewFromBody parses a request body into an entity to be created through a connection. The chosen
// argument is the UUID specified by the client, or zero. The result is nil if the body has no
// properties and no UUID was specified.
func (c *Call) NewFromBody(text []byte, chosen entity.ID) (*command.NewEntity, error) {
	if !c.handlers.offered(c.Type) {
		return nil, NotImplemented(c.Type.Collection)
	}
	if c.Kind.WriteGuard != nil {
		return nil, c.Kind.WriteGuard.DenyCreate()
	}
	if err := authorizeChosenID(c, chosen); err != nil {
		return nil, err
	}
	id, now := NewID()
	doc, err := c.Normalize(text, document.ForCreate, now)
	if err != nil {
		return nil, err
	}
	if !doc.Sent() && chosen.IsZero() {
		return nil, nil
	}
	var t *command.Target
	if !chosen.IsZero() {
		id, t = chosen, &command.Target{ID: chosen}
	}
	item, err := c.NewEntityAt(doc, id, t)
	if err != nil {
		return nil, err
	}
	return &item, nil
}
