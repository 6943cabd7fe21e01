package account

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/internal/testutil/goldentest"
	"github.com/trellisdb/trellis/internal/testutil/testscale"
)

// node is a reached world, with the last step of a shortest trace to it.
type node struct {
	world
	parent *node
	action *action
	how    string // empty for a request to the first account that does not race
}

func (n *node) trace() string {
	var steps []string
	for ; n.parent != nil; n = n.parent {
		steps = append(steps, n.action.String()+n.how)
	}
	slices.Reverse(steps)
	return strings.Join(steps, "; ")
}

// scope selects the parts of the model that multiply the number of states.
type scope struct {
	races, secondAccount bool
	maxStates            int // 0 means no limit
}

// search visits all reachable worlds in breadth-first order. It stops at the first violation, and
// returns it with its trace.
func (md *model) search(s scope) (nodes []*node, violation string) {
	nodes, seen := []*node{{}}, map[world]bool{{}: true}
	reach := func(n node, problem string) {
		if problem == "" && !seen[n.world] {
			seen[n.world], nodes = true, append(nodes, new(n))
			if n.inFlight.action == nil && !md.ownerCanRecover(n.world) {
				problem = "3: the owner's address is blocked"
			}
		}
		if problem != "" && violation == "" {
			violation = problem + ": " + n.trace()
		}
	}
	for next := 0; next < len(nodes) && violation == "" && (s.maxStates == 0 || next < s.maxStates); next++ {
		from := nodes[next]
		try := func(w world, i int, r request, how string) bool {
			w, accepted, problem := md.commit(w, i, r)
			if accepted && (w != from.world || problem != "") {
				reach(node{w, from, r.action, how}, problem)
			}
			return accepted
		}
		if w, r := from.world, from.inFlight; r.action != nil {
			w.inFlight = request{}
			try(w, 0, r, " (commits)")
		}
		for _, a := range md.actions {
			// Delay only requests that rely on a revocable secret. The others can be sent at any time.
			r, ok := from.accounts[0].verify(a)
			revocable := a.actor == "attacker" && (a.needs != 0 || a.event.Kind == Prove)
			if ok && try(from.world, 0, r, "") && s.races && revocable && from.inFlight.action == nil {
				reach(node{world{from.accounts, r}, from, a, " (verifies)"}, "")
			}
			if !s.secondAccount || !a.second {
				continue
			}
			if r, ok := from.accounts[1].verify(a); ok {
				try(from.world, 1, r, " (second account)")
			}
		}
	}
	return nodes, violation
}

func TestReachableStatesKeepInvariants(t *testing.T) {
	for bits := range testscale.Pick(4, 32) {
		p := Policy{Confirm: bits&1 != 0, Approve: bits&2 != 0, LegacyApproval: bits&4 != 0, KeepTokens: bits&8 != 0, Admins: bits&16 != 0}
		small := []scope{{}, {races: true, secondAccount: true, maxStates: 3000}}
		for _, s := range testscale.Pick(small, []scope{{races: bits < 4 || bits == 8, secondAccount: true}}) {
			nodes, violation := (&model{invariants[:], p, allActions()}).search(s)
			if violation != "" {
				t.Fatalf("%+v: invariant %s", p, violation)
			}
			t.Logf("%+v, %+v: %d states", p, s, len(nodes))
		}
	}
}

func TestSearchDetectsEachMissingInvariant(t *testing.T) {
	for i := range invariants {
		md := model{slices.Delete(slices.Clone(invariants[:]), i, i+1), Policy{Approve: i == 8}, allActions()}
		_, violation := md.search(scope{races: true, secondAccount: true})
		if t.Log(violation); !strings.HasPrefix(violation, fmt.Sprint(i, ":")) {
			t.Errorf("without invariant %d, the search found %q", i, violation)
		}
	}
}

// TestSampleTraces records the traces that TestAccountTraces in resttest/extensions replays over
// HTTP, each with the state in which it must end.
func TestSampleTraces(t *testing.T) {
	// These actions need a link that the server sends only under other policies, need a deployed
	// function, or add no state.
	actions := slices.DeleteFunc(allActions(), func(a *action) bool {
		return a.event.Kind == Confirm || a.event.Anonymous || a.event.Evidence.Has(Issuer) || a.name == "suspends" || a.name == "deactivates" || a.actor == "function"
	})
	nodes, _ := (&model{invariants[:], Policy{}, actions}).search(scope{})
	// The server sends only three links in a row for one account.
	nodes = slices.DeleteFunc(nodes, func(n *node) bool {
		trace := n.trace()
		return strings.Count(trace, "resets")+strings.Count(trace, "proves")+strings.Count(trace, "releases") > 3
	})
	var out strings.Builder
	for i := 1; i <= 40; i++ {
		n := nodes[i*(len(nodes)-1)/40]
		m := &n.accounts[0]
		fmt.Fprintf(&out, "%s => email=%s address=%s proven=%t factor=%t session=%t link=%t\n",
			n.trace(), m.Email, m.Address, m.Proven, m.HasFactor, m.attacker&Sessions != 0, m.attacker&Link != 0)
	}
	goldentest.Compare(t, "traces.txt", out.String())
}
