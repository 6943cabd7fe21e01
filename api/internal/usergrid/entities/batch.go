package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Operation is one element of an atomic batch. It has the same effect as a standalone request with
// the same method, path and body.
type Operation struct {
	Method   string // HTTP method; a GET operation checks its conditions without writing anything
	Segments []string
	Body     []byte // valid JSON, or nil if there is no body
	Conditions
}

// Operations collects the operations of a batch. Each operation is validated and authorized like a
// standalone request.
type Operations struct {
	call  *Call
	parts []preparedOp
}

type preparedOp struct {
	op      command.Op
	missing error // error to return if the entity does not exist; if nil, the state machine's error is used
	call    *Call
	blind   bool // whether the operation increments a property of an entity that the caller may not read
}

// Operations returns an empty batch for the given request.
func (h *Handlers) Operations(req *wire.Request) *Operations {
	return &Operations{call: h.NewCall(req)}
}

// Add authorizes the next operation and builds its command. It returns the UUID of the entity that
// a POST will create.
func (o *Operations) Add(op *Operation) (created entity.ID, err error) {
	parent := o.call
	c := &Call{
		handlers: parent.handlers, Req: parent.Req.As(parent.Req.Principal, parent.Req.Access, op.Method, op.Segments),
		requestState: parent.requestState,
	}
	if len(op.Segments) == 0 || schema.IsCommand(op.Segments[0]) {
		return created, invalidOperationError()
	}
	if err := parsePath(c, op.Segments); err != nil {
		return created, err
	}
	if !isBatchable(c) {
		return created, invalidOperationError()
	}
	if op.Method != "GET" || !c.targetsCaller() { // Skip authorization for GET /users/me, which is always allowed.
		if err := c.authorize(); err != nil {
			return created, err
		}
	}
	if op.requireEntity() {
		if err := requireReadable(c); err != nil {
			return created, err
		}
	}
	p, created, err := prepareOperation(c, op)
	o.parts = append(o.parts, p)
	if a := &c.Req.Audit; a.Action != "" { // The audit log sees only the batch's own request.
		parent.Req.Audit.Action = a.Action
		parent.Req.Audit.AddDetail(a.Detail)
	}
	return created, err
}

// prepareOperation builds the command of an authorized operation.
func prepareOperation(c *Call, op *Operation) (p preparedOp, created entity.ID, err error) {
	switch {
	case len(c.Segments()) > 2:
		p.op, err = connectOperation(c)
	case op.Method == "POST":
		p.op, created, err = createOperation(c, op.Body)
	default:
		p, err = conditionalOperation(c, op)
	}
	p.call = c
	return p, created, err
}

func invalidOperationError() error {
	return fault.New(fault.IllegalArgument, "unsupported method or path for a batch operation")
}

// isBatchable reports whether the call's method and path are allowed in a batch operation.
func isBatchable(c *Call) bool {
	if len(c.CollectionParams()) > 0 || !typeSupportsBatches(c.Type) {
		return false
	}
	user := c.Type.Grantee == schema.User
	switch method := c.Req.Method(); len(c.Segments()) {
	case 1:
		return method == "POST" && !user
	case 2:
		return c.namesOneEntity(c.Segments()[1]) && method != "POST" && (method != "DELETE" || !user)
	case 5:
		return c.namesOneEntity(c.Segments()[1]) && (method == "POST" || method == "DELETE")
	}
	return false
}

// typeSupportsBatches reports whether batch operations can refer to entities of type t. Built-in
// types other than users are excluded, because writing them requires follow-up commands.
func typeSupportsBatches(t *schema.Type) bool { return !t.Default || t.Grantee == schema.User }

// Run applies all operations atomically. On failure, failedIndex is the index of the rejected
// operation, or negative if the error is not specific to an operation.
func (o *Operations) Run() (steps []command.Step, failedIndex int, err error) {
	batch := command.Batch{Ops: make([]command.Op, len(o.parts))}
	for i := range o.parts {
		batch.Ops[i] = o.parts[i].op
	}
	out, err := o.call.Propose(batch)
	failedIndex = out.Handled - 1
	if err == nil {
		steps = slices.Clone(out.Steps)
		for i := range min(len(steps), len(o.parts)) {
			if o.parts[i].blind && steps[i].Action != command.Created {
				steps[i].Added = nil
			}
		}
		return steps, -1, nil
	}
	if failedIndex < 0 || failedIndex >= len(o.parts) {
		return nil, -1, err
	}
	if missing := o.parts[failedIndex].missing; missing != nil && (fault.Is(err, fault.ServiceResourceNotFound) || fault.Is(err, fault.UnexpectedEntityType)) {
		err = missing
	}
	return nil, failedIndex, redactError(o.parts[failedIndex].call, err)
}

// createOperation returns the command that creates an entity.
func createOperation(c *Call, body []byte) (command.Op, entity.ID, error) {
	if err := requireObject(body); err != nil {
		return nil, entity.ID{}, err
	}
	create, err := createCommand(c, body)
	if err != nil {
		return nil, entity.ID{}, err
	}
	if create == nil {
		return nil, entity.ID{}, fault.New(fault.IllegalArgument, "body must contain at least one property to create an entity")
	}
	return *create, create.Items[0].ID, nil
}

// requireObject returns an error if body is missing or is not a JSON object.
func requireObject(body []byte) error {
	switch {
	case body == nil:
		return fault.New(fault.JSONParse, "request body is required")
	case jsontext.First(body) != '{':
		return fault.New(fault.JSONMapping, "body must be a JSON object")
	}
	return nil
}

// conditionalOperation builds the command that updates, deletes or checks an entity, subject to the
// operation's conditions.
func conditionalOperation(c *Call, op *Operation) (p preparedOp, err error) {
	if err := checkEvaluable(c, op.If); err != nil {
		return p, err
	}
	readable := true
	// Check access before calling c.Target below, because the check may replace the entity's name
	// in the path with its UUID.
	if len(op.Add) > 0 {
		if readable, err = mayReadTarget(c); err != nil {
			return p, err
		}
		if !readable {
			if err := authorizeBlindAdd(c, op.Add); err != nil {
				return p, err
			}
		}
	}
	t, err := c.Target(c.Segments()[1])
	if err != nil {
		return p, err
	}
	switch op.Method {
	case "GET":
		p = preparedOp{op: command.UpdateEntity{Rules: c.Type.Rules(), Target: t}, missing: c.MissingError()}
	case "DELETE":
		p = preparedOp{op: command.DeleteEntity{Collection: c.Type.Collection, Target: t}, missing: NotFound()}
	default:
		if p, err = mergeOperation(c, t, op); err != nil {
			return p, err
		}
	}
	p.blind = !readable
	p.op, err = op.wrap(p.op)
	return p, err
}

// mergeOperation builds the command for a PUT operation.
func mergeOperation(c *Call, t command.Target, op *Operation) (p preparedOp, err error) {
	body := op.Body
	if body == nil && len(op.Add) > 0 {
		body = []byte("{}")
	}
	if err := requireObject(body); err != nil {
		return p, err
	}
	if err := checkTrustedAddends(c, &t, op.Add); err != nil {
		return p, err
	}
	if err := validateAddends(c, t, body, op.Add); err != nil {
		return p, err
	}
	change, err := c.MergeCommand(t, body)
	if err != nil {
		return p, err
	}
	onlyIncrements := op.Body == nil && !op.Absent
	switch {
	case op.requireEntity() || c.Type.Grantee != schema.NoGrantee:
	case onlyIncrements && !t.ID.IsZero(): // They would restore a part of a deleted entity.
		p.missing = fault.New(fault.ServiceResourceNotFound,
			"no entity %s in collection %s; to create a UUID, an operation with add needs a body", t.ID, c.Type.Collection)
	default:
		change.Create, p.missing = c.Upsert(t, body)
	}
	p.op = change
	return p, nil
}

// validateAddends checks that the caller may increment the given properties. Each top-level
// property that an increment can change must pass the same validation as in a request body.
func validateAddends(c *Call, t command.Target, body []byte, add []command.Addend) error {
	const object = `{"n":1}`
	for i := range add {
		a := &add[i]
		sample := "1"
		if len(a.Nested) > 0 {
			sample = object
		}
		if err := validateIncremented(c, t, body, a.Property, sample); err != nil {
			return err
		}
		if parent, _, dotted := strings.Cut(a.Property, "."); dotted {
			if err := validateIncremented(c, t, body, parent, object); err != nil {
				return err
			}
		}
		if c.Type.Class(a.Property) == schema.Integer && strings.Contains(a.Amount, ".") {
			return fault.New(fault.PropertyTypeConversion, "increment for property %.100s must be an integer", a.Property).WithProperty(a.Property)
		}
	}
	return nil
}

// validateIncremented checks that body does not set a top-level property, and that an update could
// set the property to the sample value.
func validateIncremented(c *Call, t command.Target, body []byte, name, sample string) error {
	if _, both := jsontext.Find(body, name); both {
		return fault.New(fault.IllegalArgument, `property %.100s must not appear in both "body" and "add"`, name)
	}
	if casefold.Contains(c.Type.Unique, name) {
		return fault.New(fault.IllegalArgument, "cannot increment unique property %.100s", name).WithProperty(name)
	}
	var patch jsontext.Builder
	patch.Name(name).Raw([]byte(sample))
	update, err := c.MergeCommand(t, patch.Finish())
	if err != nil {
		return err
	}
	if m, kept := jsontext.Find(update.Patch, name); !kept || string(m.Value) != sample {
		return fault.New(fault.IllegalArgument, "cannot increment property %.100s in collection %s", name, c.Type.Collection).WithProperty(name)
	}
	return nil
}

// PathsOverlap reports whether two case-folded property paths in dot notation are equal, or one is
// nested within the other.
func PathsOverlap(a, b string) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	return strings.HasPrefix(b, a) && (len(a) == len(b) || b[len(a)] == '.')
}

// connectOperation returns the command that connects or disconnects two entities. Unlike a
// standalone request, it leaves existence checks to the state machine, because earlier operations
// in the batch may create the entities.
func connectOperation(c *Call) (command.Op, error) {
	verb := casefold.String(c.Segments()[2])
	if !c.isPlainSegment(verb) || !c.handlers.parts.Connections.IsCustomVerb(c, verb) {
		return nil, fault.New(fault.IllegalArgument, "%.100s is not a valid connection verb for a batch operation", c.Segments()[2])
	}
	typ, err := c.TypeNamed(c.Segments()[3])
	if err != nil {
		return nil, err
	}
	targetCall := c.derive(typ, c.Req, []string{typ.Collection, c.Segments()[4]}, nil)
	if !typeSupportsBatches(typ) || !targetCall.namesOneEntity(c.Segments()[4]) {
		return nil, invalidOperationError()
	}
	source, err := c.Target(c.Segments()[1])
	if err != nil {
		return nil, err
	}
	target, err := targetCall.Target(c.Segments()[4])
	if err != nil {
		return nil, err
	}
	from := command.Ref{Collection: c.Type.Collection, Target: source}
	to := command.Ref{Collection: typ.Collection, Target: target}
	if c.Req.Method() == "POST" {
		to.Target, err = readableTarget(targetCall, target)
		return command.Connect{Source: from, Verb: verb, Target: to}, err
	}
	// A caller that may not read the target entity must not learn whether it exists. For such a
	// caller, make a missing connection fail with the same not-found error as a missing target.
	strict := false
	if !c.Req.Access.Everything() {
		readable, err := targetCall.Permitted(auth.Get)
		if err != nil {
			return nil, err
		}
		if readable {
			if _, readable, err = targetCall.Lookup(&target); err != nil {
				return nil, err
			}
		}
		strict = !readable
	}
	return command.Disconnect{Source: from, Verb: verb, Strict: strict, Targets: []command.Ref{to}}, nil
}

// readableTarget checks that the caller may read the entity that t identifies, and returns the
// target to use in the command. If access was granted through one of the entity's other names, the
// returned target is the entity's UUID. The command then applies to the entity that was checked,
// even if the name in the path is reassigned.
func readableTarget(c *Call, t command.Target) (command.Target, error) {
	if c.Req.Access.May(auth.Get, c.Segments()) || c.Req.Access.Everything() || c.targetsCaller() {
		return t, nil
	}
	granted, err := c.Permitted(auth.Get)
	if err != nil {
		return t, err
	}
	if granted {
		e, found, err := c.Lookup(&t)
		if err != nil {
			return command.Target{ID: e.ID}, err
		}
		if found {
			return command.Target{ID: e.ID}, nil
		}
	}
	return t, NotFound()
}
