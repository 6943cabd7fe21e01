package placement

import (
	"fmt"

	"github.com/trellisdb/trellis/storage/entity"
)

// Server is a member of a Raft configuration.
type Server struct {
	ID    string `json:"id"` // server ID, as returned by entity.Replica.ServerID
	Voter bool   `json:"voter"`
}

// ServerHealth is the current state of a server as observed by the leader's node. All fields are
// false for an unknown server.
type ServerHealth struct {
	Alive    bool // whether the node is reachable and is running this replica, rather than an older or newer one
	CaughtUp bool // the server has replicated nearly all of the leader's log
	// Unreachable reports that the node did not respond, so the server may still be running.
	Unreachable bool
}

// StepKind is the type of a Step.
type StepKind byte

// Step kinds. All except None and Transfer change the Raft configuration.
const (
	None        StepKind = iota // no action is needed or possible yet
	AddNonvoter                 // add the server as a non-voter
	Promote                     // make a non-voter a voter
	Demote                      // make a voter a non-voter
	Remove                      // remove the server from the group
	Transfer                    // transfer leadership to the server
)

// String returns a human-readable name for k.
func (k StepKind) String() string {
	switch k {
	case None:
		return "none"
	case AddNonvoter:
		return "add non-voter"
	case Promote:
		return "promote"
	case Demote:
		return "demote"
	case Remove:
		return "remove"
	case Transfer:
		return "transfer leadership to"
	}
	return fmt.Sprintf("step kind %d", byte(k))
}

// Step is the next membership or leadership change that a group's leader should make.
type Step struct {
	Kind   StepKind
	Server string // ID of the affected server; empty for None
}

// Reconcile returns the next step that moves a group from its current configuration toward the
// planned one. It must be called by the group's leader, whose ID is self, after the latest
// configuration has been committed.
//
// Reconcile changes the set of voters only if a majority of the resulting voters are alive and
// caught up. Non-voters can be added and removed at any time.
func Reconcile(want entity.Placement, have []Server, health map[string]ServerHealth, self string) Step {
	g := newGroup(want, have, health, self)
	if !g.selfIsVoter() || len(want.Replicas) == 0 {
		return Step{}
	}
	for _, rule := range []func() Step{g.removeUnwanted, g.add, g.promote, g.retireVoter, g.stepDown, g.transferToPreferred} {
		if step := rule(); step.Kind != None {
			return step
		}
	}
	return Step{}
}

// Settled reports whether a group's Raft configuration matches its placement. An existing voter
// counts as a match for a planned voter on the same node even if their replica numbers differ,
// because the node already has the data.
func Settled(want entity.Placement, have []Server) bool {
	return newGroup(want, have, nil, "").settled()
}
