package entities

import (
	"context"
	"crypto/sha256"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Step identifies a command within its request. A command must have the same Step in every attempt,
// so that a retry with the same idempotency key receives the recorded outcomes of the commands that
// were already applied. Most requests have a single command, which uses the zero Step.
type Step struct {
	Phase   Phase
	Item    int // one-based item number, if each item has its own command
	Attempt int // number of times the command was rebuilt because the data changed concurrently
}

// Phase identifies a stage of a request that proposes several commands.
type Phase byte

// The phases of a request.
const (
	PhaseMain      Phase = iota
	PhaseRegistry        // updates the application's record in the management application
	PhaseOwned           // deletes the entities that belonged to a deleted entity
	PhaseExclusive       // removes conflicting links of an exclusive membership
	PhaseTokens          // moves push tokens to another device
)

// Nth returns the step for the command with zero-based index i.
func Nth(i int) Step { return Step{Item: i + 1} }

// selected tracks the entities selected by the query of a bulk write. Because the write modifies
// the data, repeating the query could select different entities. The first command therefore stores
// the result, so that every retry applies to the same entities in the same order.
type selected struct {
	next         []byte // encoded command.Selection to attach to the first command
	resumed      bool   // whether the selection was recorded by an earlier attempt
	stoppedEarly bool   // whether the query selected fewer entities than its limit, as for lack of memory
	// condition is the query's condition, which each entity must still satisfy when it is written.
	// It is nil if the query selects entities regardless of their properties.
	condition ql.Node
}

// selectOnce runs the query that selects the entities for a bulk write. If an earlier attempt of
// the request has already started modifying entities, selectOnce instead returns the entities
// selected by that attempt. Rows for entities that have since been deleted contain only the UUID.
func selectOnce(c *Call, queryReq *query.Request, run func() (*query.Page, error)) (page *query.Page, err error) {
	c.selected.condition = queryReq.Query.Where
	defer func() {
		if err != nil {
			return
		}
		c.bulk.cursor = page.Cursor
		c.selected.stoppedEarly = len(page.Rows) < queryReq.Limit
		for i := 0; i < len(page.Rows) && !c.IsResumed(); i++ {
			c.bulk.items = append(c.bulk.items, bulkItem{id: page.Rows[i].Entity.ID})
		}
	}()
	idem, ok, err := c.Req.IdempotencyKey(Step{}.number())
	if err != nil {
		return nil, err
	}
	if !ok {
		return run()
	}
	all, err := cluster.SelectedBefore(c.Req.Context(), c.handlers.parts.Cluster, c.Req.App.Number, idem.Key, idem.Fingerprint)
	if err != nil {
		return nil, err
	}
	c.selected.resumed = len(all.Entities) > 0
	if c.selected.resumed {
		page, err = reloadSelection(c, &all)
	} else if page, err = run(); err == nil {
		all.Cursor = page.Cursor
		for i := range page.Rows {
			all.Entities = append(all.Entities, command.Selected{Collection: page.Rows[i].Collection, ID: page.Rows[i].Entity.ID})
		}
	}
	c.selected.next = record.Append(nil, &all)
	return page, err
}

// reloadSelection reads the entities that an earlier attempt of the request selected, and reserves
// memory for the response.
func reloadSelection(c *Call, all *command.Selection) (*query.Page, error) {
	page := &query.Page{Cursor: all.Cursor, Rows: make([]query.Row, len(all.Entities))}
	shape := c.Shape()
	growth := growth(c)
	size := 0
	return page, c.ReadLatest(func(v *storage.View) error {
		for i, s := range all.Entities {
			e, found, err := storage.ReadEntityByID(v, c.Req.App.Number, s.Collection, s.ID)
			if err != nil {
				return err
			}
			if !found {
				e = entity.Entity{ID: s.ID}
			}
			// Reserve memory for the entity and for the amount by which the patch may enlarge it.
			// An earlier attempt of this request may already have applied the patch, so subtract
			// the entity's current size from that amount.
			size += shape.Size(&e, nil) + max(0, growth-len(e.JSON))
			if err := c.Req.ReserveResponse(size); err != nil {
				return err
			}
			page.Rows[i] = query.Row{Collection: s.Collection, Entity: e, Distance: query.NoDistance}
			readable := !found
			if found {
				readable, err = c.Viewer().Admit(v, c.Req.App.Number, new(page.Rows[i]))
				if err != nil {
					return err
				}
			}
			c.bulk.items = append(c.bulk.items, bulkItem{id: s.ID, hidden: !readable})
		}
		return nil
	})
}

// ExpectMoreCommands records that a create request consists of more than one command. It must be
// called before the first command is proposed.
//
// Without this call, a request that is interrupted after its first command could be wrongly
// reported as successful if the caller loses permission and then retries it; see
// [cluster.Succeeded].
func (c *Call) ExpectMoreCommands() {
	// cluster.Succeeded treats a request as incomplete if the request selected more entities than
	// its first command processed. Record a selection of two placeholder entities, so that the
	// first command alone does not count as success.
	c.selected.next = record.Append(nil, &command.Selection{Entities: make([]command.Selected, 2)})
}

// IsResumed reports whether an earlier attempt of the request started to modify the entities that a
// query selected. If so, that attempt has already checked that all of those entities can be
// modified.
func (c *Call) IsResumed() bool { return c.selected.resumed }

// StepCompleted reports whether an earlier attempt of the request completed the given step.
func (c *Call) StepCompleted(step Step) (bool, error) {
	idem, ok, err := c.Req.IdempotencyKey(step.number())
	if err != nil {
		return false, err
	}
	if !ok || !c.IsResumed() {
		return false, nil
	}
	return cluster.Succeeded(c.Req.Context(), c.handlers.parts.Cluster, c.Req.App.Number, idem.Key, idem.Fingerprint, idem.Command)
}

// number packs a step into an integer, with the phase in the high bits followed by 20 bits each for
// the item and the attempt.
func (s Step) number() int { return int(s.Phase)<<40 | s.Item<<20 | s.Attempt }

// Propose proposes the command of a single-command request, along with any commands passed to
// [Call.AddCommands]. If the state machine rejects the command, Propose returns the rejection as an
// error.
func (c *Call) Propose(op command.Op) (command.Outcome, error) {
	op = Together(op, c.extraOps)
	if all, ok := op.(command.Together); ok && len(all.Then) > command.MaxThen {
		return command.Outcome{}, fault.New(fault.IllegalArgument,
			"request requires too many writes to related records: %d (maximum %d); split it into smaller requests", len(all.Then), command.MaxThen)
	}
	return c.ProposeStep(op, Step{})
}

// AddCommands adds commands to be applied atomically with the one passed to [Call.Propose]. It is
// intended for use by [WriteHooks.BeforeUpdate]. If the commands are rejected, it calls undo.
func (c *Call) AddCommands(ops []command.Op, undo func()) {
	c.extraOps, c.undo = append(c.extraOps, ops...), append(c.undo, undo)
}

// ProposeStep proposes one of several commands of a request. The request's condition applies to the
// first command.
func (c *Call) ProposeStep(op command.Op, step Step) (command.Outcome, error) {
	op, err := withCondition(c, op)
	if err != nil {
		return command.Outcome{}, err
	}
	out, err := c.ProposeIn(c.Req.App.Number, caller(c), op, step)
	if c.bulk.isArray {
		c.bulk.recordElements(out.Entities, out.Errors)
	}
	switch {
	case out.Fault != nil:
		err = redactError(c, err)
	case err == nil && !c.ReadsEverything():
		c.writes.RecordOutcome(op, &out)
		recordCreated(c, op, &out)
	}
	return out, err
}

// ProposeInternal proposes a command that the server issues to maintain its own invariants.
// Row-level rules do not apply to the command, regardless of the caller.
func (c *Call) ProposeInternal(op command.Op, step Step) (command.Outcome, error) {
	return c.ProposeIn(c.Req.App.Number, command.Unrestricted(), op, step)
}

func caller(c *Call) command.Caller { return CallerOf(c.Req) }

// SessionOf returns the value of [command.Command.Session] for a request of an account.
func SessionOf(req *wire.Request) [32]byte {
	if req.Principal.Token == "" {
		return [32]byte{}
	}
	return sha256.Sum256([]byte(req.Principal.Token))
}

// CallerOf returns the identity of a request's caller for evaluating row-level rules.
func CallerOf(req *wire.Request) command.Caller {
	if req.Access.Everything() {
		return command.Unrestricted()
	}
	user, _ := req.User()
	return command.Caller{SubjectToRules: true, User: user, BypassRules: req.Access.BypassesRules()}
}

// ProposeIn proposes a command in any application on behalf of the given caller. Unlike
// [Call.ProposeStep], it does not apply the request's condition or redact errors. It truncates the
// outcome's entities if there is no memory for them; see [wire.Request.Retain].
func (c *Call) ProposeIn(app entity.AppID, by command.Caller, op command.Op, step Step) (command.Outcome, error) {
	// The work that a request may spend on matching permissions is limited. If an earlier check
	// exceeded the limit, it may have denied access wrongly, so do not propose a command that may
	// depend on that result.
	if err := c.Req.Access.Err(); err != nil {
		return command.Outcome{}, err
	}
	if err := c.Req.EnsureStrict(); err != nil {
		return command.Outcome{}, err
	}
	for part := range command.All(op) {
		auditOp(c, part)
	}
	cmd := command.Command{App: app, Op: op, Strict: c.strict, HideOrphans: !c.Req.ActionOf.IsZero()}
	isApplicationUser := !by.User.IsZero() && app == c.Req.App.Number
	// The command of an anonymous user would count as that of a full user after a concurrent upgrade.
	if isApplicationUser && (command.NeedsSession(op) || c.Req.Principal.AnonymousUser) {
		cmd.Session = SessionOf(c.Req)
	}
	idem, ok, err := c.Req.PrepareCommand(step.number())
	if err != nil {
		return command.Outcome{}, err
	}
	if ok {
		cmd.Request = idem.Command
		cmd.Idempotent = &command.Idempotent{Key: idem.Key, Fingerprint: idem.Fingerprint, Selected: c.selected.next}
		c.selected.next = nil // Attach the list of selected entities only to the request's first command.
	}
	out, err := cluster.Run(c.Req.Context(), retainingProposer{c.handlers.parts.Cluster, c.Req}, by, cmd)
	if out.Fault != nil {
		runAll(c.undo)
	}
	c.undo = nil
	return out, err
}

// retainingProposer charges each outcome to a request when it arrives, because [command.Complete]
// collects the outcomes of many commands.
type retainingProposer struct {
	inner cluster.Proposer
	req   *wire.Request
}

// Propose implements [cluster.Proposer].
func (p retainingProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	out, err := p.inner.Propose(ctx, app, cmd)
	p.req.Retain(out.Entities)
	return out, err
}

// Together combines a command and a list of follow-up commands into a single atomic command. If the
// list is empty, it returns the first command unchanged.
func Together(first command.Op, then []command.Op) command.Op {
	if len(then) == 0 {
		return first
	}
	if both, ok := first.(command.Together); ok {
		return command.Together{First: both.First, Then: append(slices.Clip(both.Then), then...)}
	}
	return command.Together{First: first, Then: then}
}
