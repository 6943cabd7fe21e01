package validation

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fairshare"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxVerdictBytes is the maximum total size of the hook verdicts in one command. It allows one
// patch of the maximum size.
const maxVerdictBytes = command.MaxEntity + 64<<10

// freePatchBytes is the memory for verdicts that needs no reservation. It suffices for an array of
// the maximum length with small patches.
const freePatchBytes = 512 << 10

// ErrDeploymentChanged is returned by [HookSession.Run] if the requested deployment has been
// replaced. The [Proposer] then obtains the current deployment from the state machine.
var ErrDeploymentChanged = errors.New("deployment has changed")

// Hooks runs the hooks of applications. It must be safe for concurrent use.
type Hooks interface {
	// NewSession is called at most once per HTTP request, when the request first needs a hook.
	// Outside of a request, it is called at most once per command.
	NewSession(app entity.AppID) HookSession
}

// HookSession runs the hooks of one request, so it can limit their total CPU time. Calls never
// overlap. A session is not closed, so it must hold no resources between calls.
type HookSession interface {
	// Run runs a hook on each of call.Versions, in order, and passes each result to yield. It stops
	// if yield returns false. An error means that the hook failed or could not run. The command then
	// writes nothing, and the client receives the error.
	Run(ctx context.Context, call *HookCall, yield func(HookResult) bool) error
}

// HookCall is a list of writes by one caller to a hooked collection.
type HookCall struct {
	Deployment uint64
	Collection string
	Function   string
	By         command.Actor
	Versions   []command.HookVersion
	// IsImport specifies that the versions are independent rows. If the hook fails on one of them,
	// the result is a rejection of that row instead of an error.
	IsImport bool
}

// isImport reports whether an operation skips and reports the rows that are rejected.
func isImport(op command.Op) bool {
	switch op := op.(type) {
	case command.StepTask:
		return isImport(op.Effect)
	case command.ImportEntities, command.UpsertRows:
		return true
	}
	return false
}

// HookResult is the result of one run of a hook. The zero value accepts the write.
type HookResult struct {
	Patch           []byte       // result of [HookPatch], or nil if the hook changed nothing
	Invalid         *fault.Error // reason why the entity that the hook returned cannot be written
	Rejected        bool
	Reason, Message string // code and message of a rejection
	Property        string // property that a rejection names

	Numbers []command.SequenceNumber // see [command.HookVerdict.Numbers]
}

// SetHooks sets the implementation of hooks. It must be called before the first command. Without
// it, every write to a hooked collection fails.
func (p *Proposer) SetHooks(hooks Hooks) { p.hooks = hooks }

// checked is a hook's verdict together with the schema validation of the resulting entity.
type checked struct {
	verdict command.HookVerdict
	schema  []command.ValidationResult // at most one element
}

func (c *checked) size() int {
	n := 128 + len(c.verdict.Patch) + len(c.verdict.Reason) + len(c.verdict.Message) + len(c.verdict.Property)
	for _, number := range c.verdict.Numbers {
		n += 32 + len(number.Property)
	}
	for i := range c.schema {
		n += len(c.schema[i].Violation) + len(c.schema[i].Property)
	}
	return n
}

// isStale reports whether the hook has run on v, but has read a sequence number that has changed.
func (c *checked) isStale(v *command.HookVersion) bool {
	return c.verdict.Sum == v.Sum && !command.HasNumbers(v.Numbers, c.verdict.Numbers)
}

// requestHooks is the state that the commands of one request share. A bulk command can stop before
// it has used all of its verdicts, so the request keeps them for its next command.
type requestHooks struct {
	app    entity.AppID
	shared bool // whether the state lasts until the request's budget is closed

	mu      sync.Mutex // held while hooks run
	session HookSession
	cache   map[[32]byte]*checked
	bytes   int                   // size of cache
	memory  fairshare.Reservation // pays for cache, and for the patches of the current command
}

func (p *Proposer) requestHooksOf(ctx context.Context, app entity.AppID) *requestHooks {
	r := &requestHooks{app: app, shared: true, memory: p.validator.budgetFor(ctx).Reservation(freePatchBytes)}
	if slot := wire.SlotOf(ctx); slot != nil && fairshare.BudgetOf(ctx) != nil {
		slot.CompareAndSwap(nil, r)
		if stored, ok := slot.Load().(*requestHooks); ok && stored.app == app {
			return stored
		}
	}
	r.shared = false
	return r
}

func (r *requestHooks) remember(c *checked) {
	if r.cache == nil || r.bytes > 2*maxVerdictBytes {
		r.cache = map[[32]byte]*checked{}
		r.bytes = 0
	}
	r.cache[c.verdict.Sum] = c
	r.bytes += c.size()
}

// commandHooks holds the verdicts of one command. It keeps only those for the latest stored version
// of each entity, so that conflicts do not enlarge the command.
type commandHooks struct {
	request  *requestHooks
	list     []entityVerdicts
	position map[entity.ID]int // index into list
	bytes    int
	isImport bool // see [HookCall.IsImport]
}

// entityVerdicts holds the verdicts for the consecutive writes of a command to one entity.
type entityVerdicts struct {
	deployment uint64
	modified   int64                    // see [command.HookVersion.Modified]
	numbers    []command.SequenceNumber // from the latest write
	list       []*checked
	bytes      int
}

// precede reports whether the verdicts are for the writes that lead to v.
func (e *entityVerdicts) precede(u *command.Unhooked, v *command.HookVersion) bool {
	return e.deployment == u.Deployment && e.modified == v.Modified &&
		!slices.ContainsFunc(e.list, func(c *checked) bool { return c.isStale(v) })
}

// close releases the memory of the verdicts, unless the request keeps them.
func (h *commandHooks) close() {
	if h.request != nil && !h.request.shared {
		h.request.memory.Release()
	}
}

// conflicts reports whether an entity, its numbers or the deployment changed after the hook ran.
func (h *commandHooks) conflicts(missing []command.Unhooked) bool {
	for i := range missing {
		for k := range missing[i].Versions {
			v := &missing[i].Versions[k]
			at, ran := h.position[v.ID]
			if ran && !(h.list[at].precede(&missing[i], v) && slices.Equal(h.list[at].numbers, v.Numbers)) {
				return true
			}
		}
	}
	return false
}

// add adds a verdict and reports whether the command had space for it.
func (h *commandHooks) add(u *command.Unhooked, v *command.HookVersion, c *checked) bool {
	at, known := h.position[v.ID]
	size := h.bytes + c.size()
	e := entityVerdicts{deployment: u.Deployment, modified: v.Modified}
	if known && h.list[at].precede(u, v) {
		e = h.list[at]
	} else if known {
		size -= h.list[at].bytes
	}
	e.list = append(e.list, c)
	e.bytes += c.size()
	e.numbers = v.Numbers
	switch {
	case size > maxVerdictBytes:
		return false
	case known:
		h.list[at] = e
	default:
		if h.position == nil {
			h.position = map[entity.ID]int{}
		}
		h.position[v.ID], h.list = len(h.list), append(h.list, e)
	}
	h.bytes = size
	return true
}

// validated combines the hooks' verdicts with the given schema results. It returns nil if there are
// none.
func (h *commandHooks) validated(results []command.ValidationResult) *command.Validated {
	if len(results)+len(h.list) == 0 {
		return nil
	}
	with := &command.Validated{Results: results[:len(results):len(results)]}
	for _, e := range h.list {
		for _, c := range e.list {
			with.Results, with.Verdicts = append(with.Results, c.schema...), append(with.Verdicts, c.verdict)
		}
	}
	return with
}

// runHooks adds verdicts for the missing versions to h, in order, as long as they fit. A bulk
// command writes the entities that have verdicts, and leaves the others for its next command.
func (p *Proposer) runHooks(ctx context.Context, app entity.AppID, by command.Actor, h *commandHooks, missing []command.Unhooked) error {
	if p.hooks == nil {
		return fault.New(fault.FunctionsDisabled, "collection %s has a hook, but this node cannot run functions", missing[0].Collection)
	}
	if h.request == nil {
		h.request = p.requestHooksOf(ctx, app)
	}
	h.request.mu.Lock()
	defer h.request.mu.Unlock()
	if h.request.session == nil {
		h.request.session = p.hooks.NewSession(app)
	}
	progressed := false
	for i := range missing {
		added, err := p.runHook(ctx, by, h, &missing[i])
		if errors.Is(err, ErrDeploymentChanged) {
			return nil
		} else if err != nil {
			return err
		}
		progressed = progressed || added > 0
	}
	if !progressed {
		return fault.New(fault.RequestTooLarge, "changes made by hooks must total at most %d bytes; write fewer entities per request", maxVerdictBytes)
	}
	return nil
}

// runHook is like runHooks for one collection. It returns the number of verdicts added.
func (p *Proposer) runHook(ctx context.Context, by command.Actor, h *commandHooks, u *command.Unhooked) (added int, err error) {
	call := HookCall{Deployment: u.Deployment, Collection: u.Collection, Function: u.Function, By: by, IsImport: h.isImport}
	for i := range u.Versions {
		switch c := h.request.cache[u.Versions[i].Sum]; {
		case c == nil, c.isStale(&u.Versions[i]):
			call.Versions = append(call.Versions, u.Versions[i])
		case !h.add(u, &u.Versions[i], c):
			return added, nil
		default:
			added++
		}
	}
	if len(call.Versions) == 0 {
		return added, nil
	}
	// Validate afterward, because a validation must not wait for a CPU slot while a hook holds one.
	var verdicts []command.HookVerdict
	var denied error
	size, stopped := h.bytes, false
	err = h.request.session.Run(ctx, &call, func(result HookResult) bool {
		if !stopped {
			verdict := verdictOf(&call.Versions[len(verdicts)], &result)
			verdicts = append(verdicts, verdict)
			size += len(verdict.Patch)
			denied = h.request.memory.Grow(ctx, h.request.bytes+2*size)
			stopped = denied != nil || size > maxVerdictBytes || len(verdicts) == len(call.Versions)
		}
		return !stopped
	})
	if err = cmp.Or(err, denied); err != nil {
		return added, err
	}
	if !stopped {
		return added, fault.New(fault.Uncaught, "hook %s returned %d results for %d entities", u.Function, len(verdicts), len(call.Versions))
	}
	s := p.validator.Start(ctx)
	defer s.Close()
	fits := true
	for i := range verdicts {
		c := &checked{verdict: verdicts[i]}
		if c.schema, err = s.validateHooked(u, &call.Versions[i], &c.verdict); err != nil {
			return added, err
		}
		h.request.remember(c)
		fits = fits && h.add(u, &call.Versions[i], c)
		if fits {
			added++
		}
	}
	return added, nil
}

// validateHooked validates the entity that results from a verdict against the collection's schema.
func (s *Session) validateHooked(u *command.Unhooked, v *command.HookVersion, verdict *command.HookVerdict) ([]command.ValidationResult, error) {
	isAccepted := verdict.Action == command.HookAccept || verdict.Action == command.HookReplace
	if u.Schema == "" || len(v.Entity) == 0 || !isAccepted {
		return nil, nil
	}
	result, err := s.verdict(&entity.Settings{Schema: u.Schema, Unvalidated: u.Unvalidated, Model: entity.Model{Hidden: u.Hidden}}, v.Entity, verdict.Patch)
	return []command.ValidationResult{result}, err
}
