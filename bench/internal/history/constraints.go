package history

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/anishathalye/porcupine"
)

const (
	constraintClients = 3
	slots             = 7
	slotOwners        = 2 // Owners are numbered from 1.
	slotsPerOwner     = 3 // A mutation assigns no slot to an owner who has this many.
	doctors           = 2
)

// roster is the state of the constraint workload.
type roster struct {
	owner [slots]int // 0 means that the slot's entity does not exist
	away  [doctors]bool
}

// ownedBy returns a roster that contains only the slots of one owner, and their number.
func (r roster) ownedBy(owner int) (owned roster, count int) {
	for i, o := range r.owner {
		if o == owner {
			owned.owner[i] = o
			count++
		}
	}
	return owned, count
}

// constraintAction is the type of an operation in the constraint workload.
type constraintAction uint8

const (
	actionListRoster constraintAction = iota // lists all slots and doctors
	actionClaim                              // mutation: assigns a slot unless the owner has too many
	actionLeave                              // mutation: marks a doctor as away unless a doctor is away
	actionAssign                             // plain write: assigns a slot
	actionRelease                            // plain write: deletes a slot
	actionReturn                             // plain write: marks a doctor as present
)

// constraintOp is an operation in the constraint workload. The Kind, Key and Value fields of its Op
// are unused.
type constraintOp struct {
	Op
	action              constraintAction
	slot, owner, doctor int
	seen                roster // the part of the state that the list or the mutation read
}

func (o constraintOp) record() Op { return o.Op }

func (o constraintOp) isWrite() bool { return o.action != actionListRoster }

// String describes the operation.
func (o constraintOp) String() string {
	return [...]string{
		actionListRoster: fmt.Sprintf("list → %v", o.seen),
		actionClaim:      fmt.Sprintf("owner %d claims slot %d, having %v", o.owner, o.slot, o.seen.owner),
		actionLeave:      fmt.Sprintf("doctor %d asks to leave, with %v away", o.doctor, o.seen.away),
		actionAssign:     fmt.Sprintf("assign slot %d to owner %d", o.slot, o.owner),
		actionRelease:    fmt.Sprintf("release slot %d", o.slot),
		actionReturn:     fmt.Sprintf("doctor %d returns", o.doctor),
	}[o.action] + [...]string{"", ": rejected", ": unknown"}[o.Outcome]
}

// step reports whether an operation is possible in the current state, and returns the next state.
// Like [ledger.step], it treats a write with an unknown outcome as if it had been executed.
func (r roster) step(o *constraintOp) (possible bool, next roster) {
	possible, next = true, r
	switch o.action {
	case actionListRoster:
		possible = o.seen == r
	case actionClaim:
		owned, count := r.ownedBy(o.owner)
		possible = o.seen == owned
		if count < slotsPerOwner {
			next.owner[o.slot] = o.owner
		}
	case actionLeave:
		possible = o.seen.away == r.away
		if !slices.Contains(r.away[:], true) {
			next.away[o.doctor] = true
		}
	case actionAssign:
		next.owner[o.slot] = o.owner
	case actionRelease:
		possible, next.owner[o.slot] = (r.owner[o.slot] != 0) == (o.Outcome == Done), 0
	case actionReturn:
		next.away[o.doctor] = false
	}
	return possible || o.Outcome == Unknown, next
}

func rosterModel() porcupine.Model {
	return porcupine.Model{
		Init: func() any { return roster{} },
		Step: func(state, input, _ any) (bool, any) {
			o := input.(constraintOp)
			return state.(roster).step(&o)
		},
		Equal:             func(a, b any) bool { return a == b },
		DescribeOperation: func(input, _ any) string { return input.(constraintOp).String() },
		DescribeState:     func(state any) string { return fmt.Sprint(state) },
	}
}

func slotName(i int) string { return fmt.Sprint("slot", i) }

func doctorNames() []string { return []string{"doctor0", "doctor1"} }

// rosterEntity is a slot or a doctor as returned by the server.
type rosterEntity struct {
	Name  string
	Owner int
	Away  bool
}

func rosterOf(entities []rosterEntity) (r roster) {
	for _, e := range entities {
		for i := range slots {
			if e.Name == slotName(i) {
				r.owner[i] = e.Owner
			}
		}
		if i := slices.Index(doctorNames(), e.Name); i >= 0 {
			r.away[i] = e.Away
		}
	}
	return r
}

// ConstraintWorkload tests that mutations are serializable, with two constraints that snapshot
// isolation would violate. One mutation assigns a slot only if a query finds fewer than three slots
// of the owner (phantoms). Another lets a doctor leave only if the other doctor is present (write
// skew). Plain writes change the same entities concurrently. It is not safe for concurrent use.
type ConstraintWorkload struct {
	sideWorkload[constraintOp]
}

// NewConstraintWorkload returns a workload that uses the first application in cfg, to which
// [FunctionsModule] must be deployed. It ignores cfg.Mix.
func NewConstraintWorkload(cfg Config) (*ConstraintWorkload, error) {
	w := &ConstraintWorkload{}
	cfg.Apps = cfg.Apps[:1]
	var err error
	w.sideWorkload, err = newSideWorkload[constraintOp](cfg, "roster", constraintClients)
	w.setUp, w.perform = w.createDoctors, w.randomOperation
	return w, err
}

func (w *ConstraintWorkload) createDoctors(ctx context.Context, collection string) bool {
	var list []map[string]any
	for _, name := range doctorNames() {
		list = append(list, map[string]any{"name": name, "away": false})
	}
	return w.mustCall(ctx, http.MethodPost, []string{collection}, list)
}

// randomOperation performs a random operation on the collection as client c.
func (w *ConstraintWorkload) randomOperation(ctx context.Context, c *session, collection string) constraintOp {
	actions := []constraintAction{actionListRoster, actionClaim, actionClaim, actionClaim, actionLeave, actionLeave, actionAssign, actionRelease, actionRelease, actionReturn}
	o := constraintOp{action: actions[c.rng.IntN(len(actions))], slot: c.rng.IntN(slots), owner: 1 + c.rng.IntN(slotOwners), doctor: c.rng.IntN(doctors)}
	slot := slotName(o.slot)
	doctor := doctorNames()[o.doctor]
	method := http.MethodGet
	path := []string{collection} // All entities fit on one page of the default size.
	var body any
	switch o.action {
	case actionClaim:
		method = http.MethodPost
		path = functionPath("claim")
		body = map[string]any{"collection": collection, "name": slot, "owner": o.owner, "limit": slotsPerOwner}
	case actionLeave:
		method = http.MethodPost
		path = functionPath("leave")
		body = map[string]any{"collection": collection, "name": doctor, "names": doctorNames()}
	case actionAssign:
		method = http.MethodPut
		path = append(path, slot)
		body = map[string]any{"owner": o.owner}
	case actionRelease:
		method, path = http.MethodDelete, append(path, slot)
	case actionReturn:
		method = http.MethodPut
		path = append(path, doctor)
		body = map[string]any{"away": false}
	}
	resp, responded := w.send(ctx, c, &o.Op, method, path, body)
	var result struct{ Entities, Data []rosterEntity }
	switch {
	case !responded:
		o.Outcome = Unknown
	case o.action == actionRelease && resp.isNotFound():
		o.Outcome = Rejected
	case resp.status != http.StatusOK || json.Unmarshal(resp.body, &result) != nil:
		c.addViolation("%s in %s returned status %d: %.200q", o, collection, resp.status, resp.body)
		o.Outcome = Unknown
	case o.action == actionListRoster:
		o.seen = rosterOf(result.Entities)
	default:
		o.seen = rosterOf(result.Data)
	}
	return o
}

// Summary returns a one-line summary of the recorded operations.
func (w *ConstraintWorkload) Summary() string {
	var claims, full, leaves, unknown int
	for _, ops := range w.done {
		for _, o := range ops {
			switch {
			case o.Outcome == Unknown:
				unknown++
			case o.action == actionLeave:
				leaves++
			case o.action == actionClaim:
				claims++
				if _, count := o.seen.ownedBy(o.owner); count >= slotsPerOwner {
					full++
				}
			}
		}
	}
	return fmt.Sprintf("constraints: %d claims (%d at the limit), %d requests to leave, %d unknown", claims, full, leaves, unknown)
}

// Check verifies that the history of each collection is linearizable: every mutation must have read
// exactly the state in which its write took effect. See [History.Check] for the arguments.
func (w *ConstraintWorkload) Check(limit time.Duration, dir string) (CheckResult, error) {
	return w.check(rosterModel(), limit, dir)
}
