package placement

import (
	"cmp"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// group is the leader's view of a Raft group. Each method that returns a Step implements one rule
// of Reconcile, and returns the zero Step if the rule does not apply.
//
// If a node already runs a voter whose replica number differs from the planned number, that voter
// substitutes for the planned replica. This is safe because the node's data is valid under either
// number, and necessary because a node cannot run two replicas of one partition.
type group struct {
	want []entity.Replica
	// wanted maps server IDs to planned replicas. If an existing voter substitutes for a planned
	// replica, the voter's ID also maps to that replica.
	wanted  map[string]entity.Replica
	servers []Server // sorted in removal order: dead servers first, the leader last
	have    map[string]Server
	// serverFor maps the server ID of each planned replica to the ID of the server that fills its
	// role. The two IDs differ if an existing voter substitutes for the planned replica.
	serverFor     map[string]string
	health        map[string]ServerHealth
	self          string
	voters        int // number of voters in the configuration
	healthyVoters int // number of voters that are alive and caught up
}

func newGroup(want entity.Placement, have []Server, health map[string]ServerHealth, self string) *group {
	g := &group{
		want:      want.Replicas,
		wanted:    make(map[string]entity.Replica, len(want.Replicas)),
		servers:   slices.Clone(have),
		have:      make(map[string]Server, len(have)),
		serverFor: make(map[string]string, len(want.Replicas)),
		health:    health,
		self:      self,
	}
	for _, s := range have {
		g.have[s.ID] = s
		if s.Voter {
			g.voters++
			if g.isHealthy(s.ID) {
				g.healthyVoters++
			}
		}
	}
	removalOrder := func(s Server) int {
		switch {
		case s.ID == self:
			return 2
		case g.alive(s.ID):
			return 1
		}
		return 0
	}
	slices.SortFunc(g.servers, func(a, b Server) int {
		return cmp.Or(cmp.Compare(removalOrder(a), removalOrder(b)), cmp.Compare(a.ID, b.ID))
	})
	for _, r := range want.Replicas {
		g.wanted[r.ServerID()] = r
		g.serverFor[r.ServerID()] = r.ServerID()
	}
	for _, r := range want.Replicas {
		awaitsPromotion := r.Voter && !g.have[r.ServerID()].Voter
		if s, ok := g.predecessor(r); ok && s.Voter && awaitsPromotion {
			g.wanted[s.ID] = r
			g.serverFor[r.ServerID()] = s.ID
		}
	}
	return g
}

func (g *group) selfIsVoter() bool { return g.have[g.self].Voter }

func (g *group) alive(id string) bool { return id == g.self || g.health[id].Alive }

func (g *group) isHealthy(id string) bool {
	return id == g.self || (g.health[id].Alive && g.health[id].CaughtUp)
}

// hasQuorumWithout reports whether a majority of the voters would be alive and caught up after
// removing the given voter.
func (g *group) hasQuorumWithout(without string) bool {
	fit := g.healthyVoters
	if g.isHealthy(without) {
		fit--
	}
	return 2*fit > g.voters-1
}

// predecessor returns the server, if any, that is on the same node as the given replica but has a
// different replica number. The replica cannot be added until that server is removed.
func (g *group) predecessor(of entity.Replica) (Server, bool) {
	for _, s := range g.servers {
		if r, ok := entity.ParseServerID(s.ID); ok && r.Node == of.Node && r.Number != of.Number {
			return s, true
		}
	}
	return Server{}, false
}

// removeUnwanted returns a step that removes a server that is not in the plan and is safe to remove
// immediately. A non-voter is always safe to remove. A voter is safe to remove if it is dead and
// the plan assigns a new replica to its node. An unreachable voter is kept, because its node cannot
// receive the new replica either, and the other voters may still need its vote.
func (g *group) removeUnwanted() Step {
	for _, s := range g.servers {
		r, wanted := g.wanted[s.ID]
		isSubstitute := wanted && r.ServerID() != s.ID
		isDead := !g.alive(s.ID) && !g.health[s.ID].Unreachable
		if isSubstitute && isDead && g.hasQuorumWithout(s.ID) {
			return Step{Kind: Remove, Server: s.ID}
		}
	}
	for _, s := range g.servers {
		if _, wanted := g.wanted[s.ID]; !wanted && !s.Voter {
			return Step{Kind: Remove, Server: s.ID}
		}
	}
	return Step{}
}

// add returns a step that adds the first missing planned server as a non-voter. It skips servers
// whose node still has an older replica in the group.
func (g *group) add() Step {
	for _, r := range g.want {
		if _, joined := g.have[r.ServerID()]; joined {
			continue
		}
		if _, blocked := g.predecessor(r); !blocked {
			return Step{Kind: AddNonvoter, Server: r.ServerID()}
		}
	}
	return Step{}
}

// promote returns a step that promotes the first caught-up non-voter that the plan lists as a
// voter. If the group has a dead voter that is not in the plan, the step removes that voter
// instead. Removing it first is safer, because three live voters can tolerate a failure, whereas
// three live voters and a dead one cannot.
func (g *group) promote() Step {
	for _, r := range g.want {
		id := r.ServerID()
		s, joined := g.have[id]
		awaitsPromotion := r.Voter && joined && !s.Voter
		keepsQuorum := 2*(g.healthyVoters+1) > g.voters+1
		if !awaitsPromotion || !g.isHealthy(id) || !keepsQuorum {
			continue
		}
		if _, blocked := g.predecessor(r); blocked {
			continue
		}
		for _, old := range g.servers {
			_, stays := g.wanted[old.ID]
			isDeadVoter := old.Voter && !g.alive(old.ID)
			if !stays && isDeadVoter && g.hasQuorumWithout(old.ID) {
				return Step{Kind: Remove, Server: old.ID}
			}
		}
		return Step{Kind: Promote, Server: id}
	}
	return Step{}
}

// retireVoter returns a step that demotes or removes the first voter that the plan does not list as
// a voter.
//
// To preserve the quorum, it requires two conditions. Every live server that the plan lists as a
// voter must have been promoted, and a majority of the planned voters must be alive, caught up and
// already voting.
func (g *group) retireVoter() Step {
	wanted, ready := 0, 0
	for _, r := range g.want {
		if !r.Voter {
			continue
		}
		wanted++
		id := g.serverFor[r.ServerID()]
		isVoter := g.have[id].Voter
		if !isVoter && g.alive(id) {
			return Step{}
		}
		if isVoter && g.isHealthy(id) {
			ready++
		}
	}
	if 2*ready <= wanted {
		return Step{}
	}
	for _, s := range g.servers {
		r, stays := g.wanted[s.ID]
		switch {
		case !s.Voter || r.Voter || s.ID == g.self || !g.hasQuorumWithout(s.ID):
			continue
		case stays:
			return Step{Kind: Demote, Server: s.ID}
		}
		return Step{Kind: Remove, Server: s.ID}
	}
	return Step{}
}

// stepDown transfers leadership if the leader is not a planned voter, so that the next leader can
// demote or remove it.
func (g *group) stepDown() Step {
	if g.wanted[g.self].Voter {
		return Step{}
	}
	for _, r := range g.want {
		if id := g.serverFor[r.ServerID()]; r.Voter && g.have[id].Voter && g.isHealthy(id) {
			return Step{Kind: Transfer, Server: id}
		}
	}
	return Step{}
}

// transferToPreferred transfers leadership to the preferred leader once the configuration matches
// the plan.
func (g *group) transferToPreferred() Step {
	first := g.serverFor[g.want[0].ServerID()]
	canLead := g.have[first].Voter && g.isHealthy(first)
	if !g.settled() || first == g.self || !canLead {
		return Step{}
	}
	return Step{Kind: Transfer, Server: first}
}

// settled reports whether the group's Raft configuration matches its placement. See [Settled].
func (g *group) settled() bool {
	if len(g.want) != len(g.have) {
		return false
	}
	for _, r := range g.want {
		if s, joined := g.have[g.serverFor[r.ServerID()]]; !joined || s.Voter != r.Voter {
			return false
		}
	}
	return true
}
