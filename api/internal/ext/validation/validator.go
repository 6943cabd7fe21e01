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
	shortSteps     = 3_000_000   // number of steps after which a session is considered long-running
	// shortCompile is the maximum number of steps for a schema compilation that runs in a CPU slot.
	// Longer compilations run one at a time and do not hold a slot.
	shortCompile = 500_000
)

// Memory limits, in bytes.
const (
	shortMemory = 6 << 20   // sessions that need more memory than this are treated as long-running
	memoryUnit  = 256 << 10 // granularity of reservations
	freeMemory  = 64 << 10  // memory that a session may use without a reservation
)

// Config holds the memory limits of a [Validator], in bytes. All fields are required.
type Config struct {
	// WorkingBytes is the total memory for sessions, a quarter of which is for short-running ones.
	// It is a soft limit: up to three very large sessions may push memory use above it.
	WorkingBytes int
	CacheBytes   int // size of the cache of compiled schemas

	// LowMemory, which may be nil, reports whether the heap is almost full. A compilation then
	// clears the cache, because the sizes of its entries are only estimates.
	LowMemory func() bool
}

// DefaultConfig returns the default memory limits.
func DefaultConfig() Config { return Config{WorkingBytes: 128 << 20, CacheBytes: 64 << 20} }

// maxWaiting is the maximum number of waiters in each queue. It is deliberately high, because the
// connection limit already bounds the number of waiters.
const maxWaiting = 1 << 16

// These errors stop a validation session. A session can also stop with an Overloaded error.
var (
	errTooCostly = errors.New("entity is too large or complex to validate against the schema of its collection")
	errMustQueue = errors.New("schema validation exceeded the work limit of its current queue")
)

// Validator compiles schemas and validates entities for one node. It limits the CPU time and memory
// that validation uses, and shares both fairly between clients. It is safe for concurrent use.
type Validator struct {
	// A session must reserve memory before it acquires a CPU slot. It releases both before it
	// starts a long schema compilation. Short-running and long-running sessions wait for memory in
	// separate queues, so that short sessions are not delayed by long ones, which hold their memory
	// for seconds.
	short, long *fairshare.Queue // memory queues, in units of memoryUnit
	cpu         *fairshare.Queue // CPU slots, each held for one time slice
	compiling   *fairshare.Queue // allows only one long compilation at a time

	// shortShare and longShare are the units that one site may hold in each queue. A larger session
	// is charged only that much and runs as the site's only one, so two sites cannot close a queue.
	shortShare, longShare int

	entitySteps int // step limit per entity

	steps, tooCostly, conflicts prometheus.Counter

	schemas   *bytecache.Cache[string, *compiled] // keyed by the schema's JSON
	lowMemory func() bool
}

// GiveWayTo registers a function that reports whether the node has higher-priority work to do. Long
// validations pause for as long as that function returns true. GiveWayTo must be called before the
// first validation.
func (v *Validator) GiveWayTo(urgent func() bool) { v.cpu.GiveWayTo(urgent) }

// NewValidator returns a validator that uses at most half of the CPUs, but at least one. It
// registers its metrics with reg, which may be nil.
func NewValidator(cfg Config, reg prometheus.Registerer) *Validator {
	shortTotal, longTotal := cfg.WorkingBytes/4, cfg.WorkingBytes/4*3
	v := &Validator{
		short:       fairshare.NewQueue(shortTotal/memoryUnit, maxWaiting).Export(reg, "schema_short_bytes", memoryUnit),
		long:        fairshare.NewQueue(longTotal/memoryUnit, maxWaiting).Export(reg, "schema_long_bytes", memoryUnit),
		cpu:         fairshare.NewQueue(max(1, fairshare.NumCPU/2), maxWaiting).AddSpareSlots(reg, "schemas"),
		compiling:   fairshare.NewQueue(1, maxWaiting),
		entitySteps: maxEntitySteps,
		lowMemory:   cfg.LowMemory,
		schemas:     bytecache.New[string, *compiled](cfg.CacheBytes),

		steps:     metrics.Counter(reg, "trellis_schema_steps_total", "Work spent on compiling JSON Schemas and validating entities; a step is roughly 10 ns of CPU time."),
		tooCostly: metrics.Counter(reg, "trellis_schema_too_costly_total", "Entities rejected because validating them would exceed a limit."),
		conflicts: metrics.Counter(reg, "trellis_schema_conflicts_total", "Writes retried because a concurrent write changed an entity during its validation."),
	}
	v.shortShare, v.longShare = max(1, shortTotal/memoryUnit*3/8), max(1, longTotal/memoryUnit*3/8)
	v.short.SetStrictLimits(v.shortShare, v.shortShare)
	v.long.SetStrictLimits(v.longShare, v.longShare)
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
	client    fairshare.Client

	memory   *fairshare.Queue // queue from which the session's memory is reserved
	units    int              // slots held in memory
	reserved int              // bytes that the session may use, which can exceed its units
	hasCPU   bool

	spent    int   // number of steps used so far
	sliceEnd int   // step count at which the current time slice ends and the session must wait for a CPU slot
	limit    int   // step count at which the current entity or schema is rejected as too costly
	stopped  error // error that stopped work on the current entity or schema

	invalidProperty string
}

// Start returns a session for the [fairshare.Site] in ctx. All work without an address counts as a
// single client. The session stops when ctx is canceled.
func (v *Validator) Start(ctx context.Context) *Session {
	client, ok := ctx.Value(clientKey{}).(fairshare.Client)
	if !ok {
		client = fairshare.Site(auth.AddressOf(ctx))
	}
	return &Session{validator: v, ctx: ctx, client: client, sliceEnd: freeSteps}
}

// Close releases the session's memory and CPU slot.
func (s *Session) Close() {
	s.release()
	s.validator.steps.Add(float64(s.spent))
}

func (s *Session) release() {
	if s.hasCPU {
		s.validator.cpu.Leave(s.client, 1)
	}
	if s.units > 0 {
		s.memory.Leave(s.client, s.units)
	}
	s.hasCPU, s.units, s.reserved = false, 0, 0
}

// enter waits for slots in a queue.
func (s *Session) enter(q *fairshare.Queue, slots int) error {
	if s.ctx.Err() != nil || !q.Enter(s.ctx, s.client, slots) {
		return fault.Wrap(context.Cause(s.ctx), fault.Overloaded, "schema validation did not finish in time; retry later")
	}
	return nil
}

// reserve replaces the session's memory reservation with one of at least n bytes, and then waits
// for a CPU slot. It releases the old reservation first, so that sessions cannot deadlock waiting
// for each other's memory.
func (s *Session) reserve(n int) error {
	s.release()
	share := s.validator.shortShare
	if s.memory = s.validator.short; n > shortMemory || s.spent > shortSteps {
		s.memory, share = s.validator.long, s.validator.longShare
	}
	units := min(1+n/memoryUnit, share)
	if err := s.enter(s.memory, units); err != nil {
		return err
	}
	s.units, s.reserved = units, (1+n/memoryUnit)*memoryUnit
	return s.nextSlice()
}

// nextSlice lets other clients use the CPU, and waits for the session's next time slice.
func (s *Session) nextSlice() error {
	if s.hasCPU {
		s.validator.cpu.Leave(s.client, 1)
		s.validator.cpu.GiveWay(s.ctx)
	}
	err := s.enter(s.validator.cpu, 1)
	s.hasCPU, s.sliceEnd = err == nil, s.spent+stepsPerSlice
	return err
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
	switch {
	case s.spent > s.limit:
		return s.halt(errTooCostly)
	case s.units == 0, s.memory == s.validator.short && s.spent > shortSteps:
		return s.halt(errMustQueue)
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
	for {
		c, err := s.load(settings.Schema)
		if err != nil {
			return nil, "", err
		}
		need := c.memoryFor(x) + copies
		// The reservation includes the compiled schema, because the session keeps the schema in
		// memory even if the cache evicts it.
		if s.units == 0 && need <= freeMemory || need+c.memory <= s.reserved {
			input, err := schemaInput(settings, properties, patch)
			if err != nil {
				return nil, "", err
			}
			if c.problem != "" {
				return input, "the schema of the collection is not supported and must be replaced: " + c.problem, nil
			}
			switch reason := s.evaluate(c, len(settings.Schema), input, x); {
			case errors.Is(s.stopped, errTooCostly):
				s.validator.tooCostly.Inc()
				return input, errTooCostly.Error(), nil
			case !errors.Is(s.stopped, errMustQueue):
				return input, reason, s.stopped
			}
		}
		if err := s.reserve(need + c.memory); err != nil {
			return nil, "", err
		}
	}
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
		if _, reason, err = s.validate(settings, properties, nil); err != nil || reason != "" {
			return reason, err
		}
	}
	_, err = paths.Check(&work.Meter{Limit: command.DefaultBudget}, properties)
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

// evaluate performs a single attempt to validate an entity. The result is meaningless if s.stopped
// is set.
func (s *Session) evaluate(c *compiled, schemaSize int, entity []byte, x extent) (reason string) {
	s.startWork(min(s.validator.entitySteps, minEntitySteps+stepsPerByte*len(entity)))
	// Before starting, count two costs against the work limit: the buffers that this function
	// allocates, and the hashes of the schema and the entity that the caller computes.
	if !s.charge(100 + (schemaSize+len(entity))/bytesPerScanStep + x.memory()/bytesPerCopyStep) {
		return ""
	}
	encoder, before := newEncoder(s, x), s.spent
	_, encoder.withFile = c.paths.Spelling(command.FileMetadata)
	if !encoder.encode(entity, 0) || s.stopped != nil {
		return encoder.problem
	}
	scanSteps := s.spent - before // cost of scanning each level of the entity
	e := evaluator{Session: s, schema: c, scratch: c.scratchFor(x), nesting: c.nestingFor(x), maxResults: c.resultsFor(x), meter: s.charge}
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
	// Reserve enough memory to decode the schema and to compile it if the compilation is short.
	if need := 1<<20 + 64*len(text); s.reserved < need {
		if err := s.reserve(need); err != nil {
			return nil, err
		}
	}
	c, err := s.compileAndStore(text, shortCompile)
	if c != nil || err != nil {
		return c, err
	}
	// A long compilation cannot be paused to let other clients run, so it does not hold a CPU slot.
	// It needs no memory reservation either, because maxCompileSteps bounds its memory use and only
	// one long compilation runs at a time.
	s.release()
	if err := s.enter(v.compiling, 1); err != nil {
		return nil, err
	}
	defer v.compiling.Leave(s.client, 1)
	s.sliceEnd = math.MaxInt
	c, err = s.compileAndStore(text, maxCompileSteps)
	s.sliceEnd = s.spent
	return c, err
}

// compileAndStore compiles and caches a schema, unless another session has already done so. It
// returns nil if compilation would take more than the given number of steps, in which case the
// schema's validity is unknown.
func (s *Session) compileAndStore(text string, steps int) (*compiled, error) {
	if c, ok := s.validator.schemas.Get(text); ok {
		return c, nil
	}
	s.startWork(math.MaxInt32)
	s.spent += 10 * len(text) // Count the cost of decoding the schema. It is small enough to run without yielding the CPU.
	var c *compiled
	switch d, err := decodeDocument(text); {
	case err != nil:
		c = invalidSchema(err)
	case d.compileSteps() > steps:
		return nil, nil
	case s.charge(d.compileSteps()):
		s.startWork(steps)
		c = s.compile(d)
	}
	switch {
	case s.stopped == nil:
	case errors.Is(s.stopped, errMustQueue):
		return nil, nil
	case !errors.Is(s.stopped, errTooCostly):
		return nil, s.stopped
	case steps < maxCompileSteps:
		return nil, nil
	default:
		c = invalidSchema(errors.New("regular expressions or constants are too complex to compile"))
	}
	if low := s.validator.lowMemory; low != nil && low() {
		s.validator.schemas.Clear()
	}
	s.validator.schemas.Add(text, c, len(text)+c.memory)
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
	if err != nil || c.problem != "" {
		return err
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

type clientKey struct{}

// ChargeTo returns a context whose validations are charged to an organization. It is for background
// tasks, which have no client address.
func ChargeTo(ctx context.Context, org entity.ID) context.Context {
	return context.WithValue(ctx, clientKey{}, fairshare.ID(org))
}
