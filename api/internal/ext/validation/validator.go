package validation

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"math"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/santhosh-tekuri/jsonschema/v6"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/bytecache"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/metrics"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Validation work is measured in steps. One step takes roughly 10 ns of CPU time.
const (
	stepsPerVisit     = 5     // cost of encoding a value or applying a subschema to it
	stepsPerBigNumber = 3_000 // cost of parsing a number that has a large exponent or many digits
	stepsPerError     = 1_000 // cost of formatting an error message
	bytesPerScanStep  = 4     // bytes per step when examining bytes individually
	bytesPerCopyStep  = 32    // bytes per step when copying, comparing or hashing

	// The limit for one entity grows with its size, so that a small write cannot be very expensive.
	minEntitySteps = 10_000_000
	stepsPerByte   = 20_000

	maxEntitySteps = 300_000_000 // maximum number of steps for validating one entity
	stepsPerSlice  = 100_000     // number of steps after which a session yields the CPU to another client
	freeSteps      = 20_000      // number of steps that a session may use before it has to wait for a CPU slot
)

// Memory sizes, in bytes.
const (
	freeMemory = 128 << 10 // memory that a session may use without a charge or a CPU slot
	// A compilation is charged compileMemory, plus compileExpansion for each byte of the schema.
	compileMemory, compileExpansion = 8 << 20, 256
)

// Config configures a [Validator].
type Config struct {
	CacheBytes int // size of the cache of compiled schemas
	// Resources, which may be nil, pays for the sessions whose contexts have no budget.
	Resources *fairshare.Resources
}

// DefaultConfig returns the default configuration.
func DefaultConfig() Config { return Config{CacheBytes: 64 << 20} }

// errTooCostly stops a validation session. A session can also stop with an Overloaded error.
var errTooCostly = errors.New("entity is too large or complex to validate against the schema of its collection")

// Validator compiles schemas and validates entities for one node. It is safe for concurrent use.
type Validator struct {
	resources   *fairshare.Resources
	entitySteps int // step limit per entity

	steps, tooCostly, conflicts prometheus.Counter

	schemas *bytecache.Cache[string, *compiled] // keyed by the schema's JSON
}

// NewValidator returns a validator that registers its metrics with reg, which may be nil.
func NewValidator(cfg Config, reg prometheus.Registerer) *Validator {
	v := &Validator{
		resources:   cfg.Resources,
		entitySteps: maxEntitySteps,
		schemas:     bytecache.New[string, *compiled](cfg.CacheBytes),

		steps:     metrics.Counter(reg, "trellis_schema_steps_total", "Work spent on compiling JSON Schemas and validating entities; a step is roughly 10 ns of CPU time."),
		tooCostly: metrics.Counter(reg, "trellis_schema_too_costly_total", "Entities rejected because validating them would exceed a limit."),
		conflicts: metrics.Counter(reg, "trellis_schema_conflicts_total", "Writes retried because a concurrent write changed an entity during its validation."),
	}
	metrics.GaugeFunc(reg, "trellis_schema_cache_bytes", "Estimated memory used by compiled JSON Schemas.", v.schemas.Bytes)
	return v
}

// Session is a sequence of validations for one client. Once a session has done more than a small
// amount of work, it holds a memory reservation and a CPU slot, even between calls. The caller must
// therefore close the session before blocking on anything else. A Session is not safe for
// concurrent use.
type Session struct {
	validator *Validator
	ctx       context.Context
	budget    *fairshare.ResourceBudget
	memory    fairshare.Reservation

	spent    int   // number of steps used so far
	sliceEnd int   // step count at which the current time slice ends and the session must wait for a CPU slot
	limit    int   // step count at which the current entity or schema is rejected as too costly
	stopped  error // error that stopped work on the current entity or schema

	invalidProperty string
	excessSteps     int // see maxExcessSteps
}

// budgetFor returns the budget of ctx, or a new one for its address.
func (v *Validator) budgetFor(ctx context.Context) *fairshare.ResourceBudget {
	if b := fairshare.BudgetOf(ctx); b != nil {
		return b
	}
	return v.resources.NewBudget(fairshare.Address(auth.AddressOf(ctx)))
}

// Start returns a session that charges the budget of ctx, and stops when ctx is canceled.
func (v *Validator) Start(ctx context.Context) *Session {
	b := v.budgetFor(ctx)
	b.Begin()
	return &Session{validator: v, ctx: ctx, budget: b, memory: b.Reservation(freeMemory), sliceEnd: freeSteps}
}

// Close releases the session's memory and CPU slot. It must be called exactly once.
func (s *Session) Close() {
	s.memory.Release()
	s.budget.End()
	s.validator.steps.Add(float64(s.spent))
}

// covers reports whether the session may start work that needs up to n bytes.
func (s *Session) covers(n int) bool { return s.chargeFor(n) <= s.memory.Size() }

// chargeFor caps an estimate for the worst case, so that it fits in a budget with a large body.
func (s *Session) chargeFor(n int) int {
	others := s.budget.Used() - (s.memory.Size() - freeMemory)
	return min(n, s.budget.Limit()/4, (s.budget.Limit()-others)/2)
}

// reserve waits for n bytes of memory, and then for a time slice.
func (s *Session) reserve(n int) error {
	if err := s.memory.Grow(s.ctx, s.chargeFor(n)); err != nil {
		return err
	}
	return s.nextSlice()
}

// nextSlice lets other clients use the CPU, and waits for the session's next time slice.
func (s *Session) nextSlice() error {
	isFirst := s.sliceEnd == freeSteps
	s.sliceEnd = s.spent + stepsPerSlice
	if isFirst && s.ctx.Err() == nil { // A short validation must not pause for urgent work.
		return s.budget.Acquire(s.ctx)
	}
	return s.budget.Yield(s.ctx)
}

// startWork resets the session for a new entity or schema, and allows up to n steps of work for it.
func (s *Session) startWork(n int) { s.limit, s.stopped = s.spent+n, nil }

// charge accounts for n steps of work that the caller is about to perform. It may block to wait for
// a CPU slot. It returns false if the work must stop.
func (s *Session) charge(n int) bool {
	s.spent += n
	return s.spent <= min(s.sliceEnd, s.limit) || s.checkpoint()
}

func (s *Session) checkpoint() bool {
	if s.spent > s.limit {
		return s.halt(errTooCostly)
	}
	err := s.nextSlice()
	return err == nil || s.halt(err)
}

// halt stops the session's current work, so that charge returns false until the next call to
// startWork. halt itself always returns false.
func (s *Session) halt(why error) bool {
	if s.stopped == nil {
		s.stopped, s.limit = why, -1
	}
	return false
}

// Validate validates an entity against a schema. It returns "" if the entity is valid, and
// otherwise the reason, prefixed with the path of the invalid property. An entity is also reported
// as invalid if it exceeds a validation limit or if the schema cannot be compiled. Validate returns
// an Overloaded error if the context is canceled.
func (s *Session) Validate(schema string, value []byte) (reason string, err error) {
	_, reason, err = s.validate(&entity.Settings{Schema: schema}, value, nil)
	return reason, err
}

// validate is like [Session.Validate] for the result of [schemaInput], which it also returns. It
// builds that copy only within a reservation, so that a waiting session does not hold it.
func (s *Session) validate(settings *entity.Settings, properties, patch []byte) ([]byte, string, error) {
	s.invalidProperty = ""
	x, copies := extentOf(properties), 0
	if len(patch)+len(settings.Unvalidated) > 0 {
		added := extentOf(patch)
		x = extent{x.bytes + added.bytes, x.values + added.values, x.members + added.members, max(x.depth, added.depth)}
		copies = 2*x.bytes + 128*added.members
	}
	c, err := s.load(settings.Schema)
	if err != nil {
		return nil, "", err
	}
	// The cache can evict the schema, so the session pays for it, and does not keep it while it waits.
	if need := c.memoryFor(x) + copies + c.memory; !s.covers(need) {
		if err := s.reserve(need); err != nil {
			return nil, "", err
		}
		if c, err = s.load(settings.Schema); err != nil {
			return nil, "", err
		}
	}
	input, err := schemaInput(settings, properties, patch)
	if err != nil {
		return nil, "", err
	}
	if c.problem != "" {
		return input, "the schema of the collection is not supported and must be replaced: " + c.problem, nil
	}
	reason := s.evaluate(c, len(settings.Schema), input, x)
	if errors.Is(s.stopped, errTooCostly) {
		s.validator.tooCostly.Inc()
		return input, s.stopped.Error(), nil
	}
	return input, reason, s.stopped
}

// schemaInput returns the properties that a schema sees after a patch, which may be nil.
func schemaInput(settings *entity.Settings, properties, patch []byte) (_ []byte, err error) {
	if patch != nil {
		if properties, err = new(jsontext.Merger).Merge(properties, patch, nil); err != nil {
			return nil, err
		}
	}
	return model.ForSchema(nil, settings, properties)
}

// ValidateStored is like [Session.Validate] for a stored entity of a collection, which need not
// have a schema. It also checks the spelling of the collection's declared paths.
func (s *Session) ValidateStored(settings *entity.Settings, paths *model.Paths, properties []byte) (reason string, err error) {
	if settings.Schema != "" {
		s.excessSteps = 0 // The result must not depend on other stored entities.
		_, reason, err = s.validate(settings, properties, nil)
		if err != nil {
			return reason, err
		}
		if reason != "" {
			return reason, nil
		}
	}
	_, err = paths.Check(work.NewMeter(command.DefaultBudget), properties)
	if err == nil {
		err = model.CheckDimensions(settings, properties)
	}
	return pathReason(err), nil
}

// pathReason returns the message for an error of [model.Paths], or "" if err is nil.
func pathReason(err error) string {
	switch {
	case err == nil:
		return ""
	case errors.Is(err, work.ErrExceeded):
		return errTooCostly.Error()
	}
	return fault.ClientError(err).Message
}

// evaluate validates an entity. The result is meaningless if s.stopped is set.
func (s *Session) evaluate(c *compiled, schemaSize int, entity []byte, x extent) (reason string) {
	s.startWork(min(s.validator.entitySteps, minEntitySteps+stepsPerByte*len(entity)))
	// Before starting, count two costs against the work limit: the buffers that this function
	// allocates, and the hashes of the schema and the entity that the caller computes.
	if !s.charge(100 + (schemaSize+len(entity))/bytesPerScanStep + x.memory()/bytesPerCopyStep) {
		return ""
	}
	encoder := newEncoder(s, x)
	before := s.spent
	_, encoder.withFile = c.paths.Spelling(command.FileMetadata)
	if !encoder.encode(entity, 0) || s.stopped != nil {
		return encoder.problem
	}
	scanSteps := s.spent - before // cost of scanning each level of the entity
	e := evaluator{Session: s, schema: c, scratch: c.scratchFor(x), nesting: c.nestingFor(x), maxResults: c.resultsFor(x), meter: s.charge}
	e.matchMeter = e.chargeMatch
	if valid := e.check(c.root, encoder.out, nil); !valid && s.stopped == nil {
		s.invalidProperty = e.failedProperty()
		return e.reason()
	}
	// Queries and rules ignore case, so another spelling would take the place of a declared property
	// without being validated.
	if s.stopped != nil || !s.charge(2*min(c.paths.Depth*len(entity)/bytesPerScanStep, scanSteps)) {
		return ""
	}
	if _, err := c.paths.Check(nil, entity); err != nil {
		s.invalidProperty = fault.ClientError(err).Property
		return fault.ClientError(err).Message
	}
	return ""
}

// load returns a schema from the cache, or compiles it.
func (s *Session) load(text string) (*compiled, error) {
	v := s.validator
	if c, ok := v.schemas.Get(text); ok {
		return c, nil
	}
	defer s.memory.Shrink(s.memory.Size())
	if err := s.reserve(compileMemory + compileExpansion*len(text)); err != nil {
		return nil, err
	}
	if c, ok := v.schemas.Get(text); ok { // Another session has compiled it in the meantime.
		return c, nil
	}
	s.startWork(math.MaxInt32)
	s.spent += 10 * len(text) // Count the cost of decoding the schema. It is small enough to run without yielding the CPU.
	var c *compiled
	d, err := decodeDocument(text)
	if err != nil {
		c = invalidSchema(err)
	} else if s.charge(d.compileSteps()) {
		s.startWork(maxCompileSteps)
		c = s.compile(d)
	}
	if s.stopped != nil {
		if !errors.Is(s.stopped, errTooCostly) {
			return nil, s.stopped
		}
		c = invalidSchema(errors.New("regular expressions or constants are too complex to compile"))
	}
	v.schemas.Add(text, c, len(text)+c.memory)
	return c, nil
}

// ParseSchema validates the "schema" field of a collection's settings and returns it as compact
// JSON. The result is nil if the field is absent, and an empty string if the request removes the
// schema. It returns an IllegalArgument or JSONParse error if the schema is invalid, and an
// Overloaded error if compilation does not finish in time.
func (v *Validator) ParseSchema(ctx context.Context, t *schema.Type, text json.RawMessage) (*string, error) {
	switch {
	case len(text) == 0:
		return nil, nil
	case jsontext.IsEmpty(text):
		return new(string), nil
	case jsontext.First(text) != '{':
		return nil, fault.New(fault.IllegalArgument, "schema must be an object, or null to remove it")
	case len(text) > entity.MaxSchema:
		return nil, fault.New(fault.IllegalArgument, "schema must be at most %d bytes long (got %d)", entity.MaxSchema, len(text))
	case t.Default && t.Grantee != schema.User && t.Grantee != schema.Group:
		return nil, fault.New(fault.IllegalArgument, "built-in collection %s cannot have a schema%s", t.Collection, t.RenameHint())
	}
	var b bytes.Buffer
	if err := json.Compact(&b, text); err != nil {
		return nil, fault.New(fault.JSONParse, "invalid schema: %v", err)
	}
	compact := b.String()
	s := v.Start(ctx)
	defer s.Close()
	c, err := s.load(compact)
	if err != nil {
		return nil, err
	}
	if c.problem != "" {
		return nil, fault.New(fault.IllegalArgument, "invalid schema: %s", c.problem)
	}
	return &compact, nil
}

// CheckSatisfiable returns an IllegalArgument error if it finds that no entity can conform to a
// schema that [Validator.ParseSchema] has returned. It does nothing if text is nil or empty.
func (v *Validator) CheckSatisfiable(ctx context.Context, text *string) error {
	if text == nil || *text == "" {
		return nil
	}
	s := v.Start(ctx)
	defer s.Close()
	c, err := s.load(*text)
	if err != nil {
		return err
	}
	if c.problem != "" {
		return nil
	}
	if reason := unsatisfiable(c.root, map[*jsonschema.Schema]string{}); reason != "" {
		return fault.New(fault.IllegalArgument, "no entity can conform to the schema: %s", reason)
	}
	return nil
}

// verdict validates an entity and returns the result in the form that the state machine accepts.
func (s *Session) verdict(settings *entity.Settings, properties, patch []byte) (command.ValidationResult, error) {
	input, reason, err := s.validate(settings, properties, patch)
	if err != nil {
		return command.ValidationResult{}, err
	}
	return command.ValidationResult{Sum: command.ValidationSum(settings.Schema, input), Violation: reason, Property: s.invalidProperty}, nil
}
