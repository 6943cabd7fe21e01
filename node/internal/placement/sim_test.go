package placement

import (
	"cmp"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"

	"github.com/trellisdb/trellis/storage/entity"
)

// host is a node of a simulated cluster.
type host struct {
	entity.Member
	up        bool
	downTicks int // number of ticks for which the host has been down
}

// grace is the number of ticks for which a host must be down to be considered dead.
const grace = 3

// raftGroup is a simulated Raft group. Each replica is modeled by its log length. The leader's log
// grows over time, and an entry is acknowledged once a majority of the voters have it.
type raftGroup struct {
	partition entity.Partition
	servers   []Server
	copies    map[string]int // log length by server ID; persists while the host is down
	leader    string
	acked     int
	known     struct { // the group's status, as last reported to the planner by a leader
		version uint64
		settled bool
	}
}

// world is a simulated cluster.
type world struct {
	t      *rapid.T
	rng    *rand.Rand
	c      Cluster // planner input; only Placements, Replication and SystemVoters are stored here
	hosts  []*host
	groups []*raftGroup
	quick  bool // if true, followers catch up with the leader on every tick
	story  []string
}

func newWorld(t *rapid.T) *world {
	w := &world{t: t, rng: seeded(t)}
	w.c.Replication = rapid.SampledFrom([]int{1, 2, 3, 3, 3, 5}).Draw(t, "replication")
	w.c.SystemVoters = rapid.SampledFrom([]int{1, 3, 5, 5}).Draw(t, "system voters")
	var members []entity.Member
	var system []entity.Replica
	for i := range rapid.IntRange(1, 5).Draw(t, "hosts") {
		h := w.join()
		members = append(members, h.Member)
		system = append(system, entity.Replica{Node: h.ID, Number: uint32(i + 1), Voter: true})
	}
	w.c.Placements = Initial(members, uint32(rapid.IntRange(1, 6).Draw(t, "partitions")), w.c.Replication, system)
	for i := range w.c.Placements {
		p := &w.c.Placements[i]
		checkReplicas(t, *p)
		p.Formed = true
		g := &raftGroup{partition: p.Partition, copies: map[string]int{}}
		for _, r := range p.Replicas {
			g.servers = append(g.servers, Server{ID: r.ServerID(), Voter: r.Voter})
			g.copies[r.ServerID()] = 0
		}
		w.groups = append(w.groups, g)
	}
	return w
}

// seeded returns a reproducible random number generator. Tests use it instead of the rapid
// library's generators for random choices that need not be minimized when a test fails.
func seeded(t *rapid.T) *rand.Rand { return rand.New(rand.NewPCG(rapid.Uint64().Draw(t, "seed"), 0)) }

// shuffled returns a shuffled copy of s.
func shuffled[T any](rng *rand.Rand, s []T) []T {
	s = slices.Clone(s)
	rng.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] })
	return s
}

func (w *world) logf(format string, args ...any) {
	w.story = append(w.story, fmt.Sprintf(format, args...))
}

// fail fails the test and prints the event history and the current state.
func (w *world) fail(format string, args ...any) {
	w.t.Helper()
	var out strings.Builder
	for _, line := range w.story[max(0, len(w.story)-60):] {
		fmt.Fprintf(&out, "  %s\n", line)
	}
	for _, h := range w.hosts {
		fmt.Fprintf(&out, "host %s zone=%q %s up=%v\n", h.ID, h.Zone, h.State, h.up)
	}
	out.WriteString(tableText(w.c.Placements))
	for _, g := range w.groups {
		fmt.Fprintf(&out, "group %d led by %q: %v, copies %v, acknowledged %d\n", g.partition, g.leader, g.servers, g.copies, g.acked)
	}
	w.t.Fatalf("%s\n%s", fmt.Sprintf(format, args...), out.String())
}

// Fatalf implements the fataler interface by calling w.fail.
func (w *world) Fatalf(format string, args ...any) { w.t.Helper(); w.fail(format, args...) }
func (w *world) Helper()                           {}

func (w *world) join() *host {
	h := &host{up: true}
	h.ID = entity.NodeID(fmt.Sprintf("n%02d", len(w.hosts)+1))
	h.State = entity.Active
	h.Zone = rapid.SampledFrom([]string{"", "", "north", "south"}).Draw(w.t, "zone")
	w.hosts = append(w.hosts, h)
	return h
}

func (w *world) host(server string) *host {
	r, ok := entity.ParseServerID(server)
	i := slices.IndexFunc(w.hosts, func(h *host) bool { return h.ID == r.Node })
	if !ok || i < 0 {
		w.fail("no host of server %s", server)
	}
	return w.hosts[i]
}

// tick advances the simulation by one step. Raft groups replicate their logs, replicas are created
// and deleted, and each leader takes one reconciliation step. The argument specifies whether the
// leader of the system partition also runs the planner.
func (w *world) tick(plans bool) {
	for _, h := range w.hosts {
		h.downTicks++
		if h.up {
			h.downTicks = 0
		}
	}
	for _, g := range w.groups {
		w.work(g)
	}
	if plans && w.groups[0].leader != "" {
		w.plan()
	}
}

func (w *world) running(g *raftGroup, server string) bool {
	_, has := g.copies[server]
	return has && w.host(server).up
}

// health returns the server health as observed by the group's leader.
func (w *world) health(g *raftGroup) map[string]ServerHealth {
	health := map[string]ServerHealth{}
	for _, s := range g.servers {
		if w.running(g, s.ID) {
			health[s.ID] = ServerHealth{Alive: true, CaughtUp: g.copies[s.ID] >= g.copies[g.leader]-1}
		}
	}
	return health
}

// work advances one group by one tick.
func (w *world) work(g *raftGroup) {
	w.syncCopies(g)
	w.elect(g)
	if g.leader == "" {
		return
	}
	g.copies[g.leader]++
	for _, s := range g.servers {
		if w.running(g, s.ID) && (w.quick || w.rng.IntN(4) > 0) {
			g.copies[s.ID] = g.copies[g.leader]
		}
	}
	w.acknowledge(g)
	w.reconcile(g)
	now := w.c.Placements[g.partition]
	g.known.version, g.known.settled = now.Version, Settled(now, g.servers)
}

// syncCopies deletes replicas that are no longer in the configuration, and creates newly added
// replicas on hosts that have no other replica of the partition.
func (w *world) syncCopies(g *raftGroup) {
	occupied := map[*host]bool{}
	for _, id := range slices.Sorted(maps.Keys(g.copies)) {
		in := slices.ContainsFunc(g.servers, func(s Server) bool { return s.ID == id })
		if !in && w.host(id).up {
			delete(g.copies, id)
			continue
		}
		occupied[w.host(id)] = true
	}
	for _, s := range g.servers {
		if h := w.host(s.ID); h.up && !occupied[h] {
			if s.Voter {
				w.fail("group %d: voter %s has no copy", g.partition, s.ID)
			}
			g.copies[s.ID] = 0
			occupied[h] = true
		}
	}
}

// elect elects a leader for the group if it has none and an election is possible.
func (w *world) elect(g *raftGroup) {
	var logs []int
	var running []string
	for _, s := range g.servers {
		if s.Voter && w.running(g, s.ID) {
			running = append(running, s.ID)
			logs = append(logs, g.copies[s.ID])
		}
	}
	majority := voters(g.servers)/2 + 1
	if len(running) < majority {
		g.leader = ""
		return
	}
	if slices.Contains(running, g.leader) {
		return
	}
	slices.Sort(logs)
	running = slices.DeleteFunc(running, func(id string) bool { return g.copies[id] < logs[majority-1] })
	slices.Sort(running)
	g.leader = running[w.rng.IntN(len(running))]
	w.logf("group %d: %s leads", g.partition, g.leader)
	if g.copies[g.leader] < g.acked {
		w.fail("group %d: log of leader %s ends at %d, but entry %d was acknowledged", g.partition, g.leader, g.copies[g.leader], g.acked)
	}
	for id := range g.copies {
		g.copies[id] = min(g.copies[id], g.copies[g.leader])
	}
}

func (w *world) acknowledge(g *raftGroup) {
	var logs []int
	for _, s := range g.servers {
		if s.Voter {
			logs = append(logs, g.copies[s.ID])
		}
	}
	slices.Sort(logs)
	g.acked = max(g.acked, logs[len(logs)-len(logs)/2-1])
}

// followsTable reports whether the server's host has an up-to-date replica of the system partition,
// and therefore sees the current placement table.
func (w *world) followsTable(server string) bool {
	system := w.groups[0]
	return system.leader != "" && slices.ContainsFunc(system.servers, func(s Server) bool {
		return w.running(system, s.ID) && w.host(s.ID) == w.host(server)
	})
}

// reconcile applies and checks the leader's next reconciliation step.
func (w *world) reconcile(g *raftGroup) {
	if !w.followsTable(g.leader) {
		return
	}
	want, health := w.c.Placements[g.partition], w.health(g)
	step := Reconcile(want, g.servers, health, g.leader)
	if again := Reconcile(want, shuffled(w.rng, g.servers), health, g.leader); again != step {
		w.fail("group %d: got step %s, but %s for shuffled input", g.partition, stepText(step), stepText(again))
	}
	switch step.Kind {
	case None:
		return
	case Transfer:
		if !health[step.Server].CaughtUp || !isVoter(g.servers, step.Server) {
			w.fail("group %d: %s: target is not a caught-up voter", g.partition, stepText(step))
		}
		w.logf("group %d: %s", g.partition, stepText(step))
		g.copies[step.Server] = g.copies[g.leader]
		g.leader = step.Server
		return
	}
	now := change(w, g.servers, step)
	checkStep(w, g.servers, now, health, step, g.leader)
	ready := 0
	for _, s := range now {
		if s.Voter && w.running(g, s.ID) {
			ready++
		}
	}
	if 2*ready <= voters(now) {
		return // Skip the change. It could never commit, because the new configuration lacks a healthy majority.
	}
	w.logf("group %d: %s: %s", g.partition, g.leader, stepText(step))
	g.servers = now
	g.copies[g.leader]++
	for _, s := range now {
		if s.Voter && w.running(g, s.ID) {
			g.copies[s.ID] = g.copies[g.leader]
		}
	}
	w.acknowledge(g)
}

func voters(servers []Server) (n int) {
	for _, s := range servers {
		if s.Voter {
			n++
		}
	}
	return n
}

func isVoter(servers []Server, id string) bool {
	return slices.Contains(servers, Server{ID: id, Voter: true})
}

// checkStep verifies that a step preserves the guarantees of Reconcile.
func checkStep(t fataler, before, after []Server, health map[string]ServerHealth, step Step, self string) {
	t.Helper()
	healthy := func(servers []Server) bool {
		healthy := 0
		for _, s := range servers {
			if s.Voter && (s.ID == self || health[s.ID].Alive && health[s.ID].CaughtUp) {
				healthy++
			}
		}
		return 2*healthy > voters(servers)
	}
	if healthy(before) && !healthy(after) {
		t.Fatalf("%s by %s: no healthy majority in %v with health %v", stepText(step), self, after, health)
	}
	if step.Server == self {
		t.Fatalf("%s: step targets the leader that performs it", stepText(step))
	}
	names := func(servers []Server) map[entity.NodeID]int {
		votes := map[entity.NodeID]int{}
		for _, s := range servers {
			if r, _ := entity.ParseServerID(s.ID); s.Voter {
				votes[r.Node]++
			}
		}
		return votes
	}
	was := names(before)
	for id, n := range names(after) {
		if n > 1 && n > was[id] {
			t.Fatalf("%s by %s: node %s votes twice in %v", stepText(step), self, id, after)
		}
	}
}

// cluster returns the planner's input for the current state.
func (w *world) cluster() Cluster {
	c := w.c
	c.Nodes, c.Unsettled = nil, map[entity.Partition]bool{}
	for _, h := range w.hosts {
		c.Nodes = append(c.Nodes, Node{Member: h.Member, Down: !h.up, Dead: h.downTicks > grace})
	}
	for _, g := range w.groups {
		c.Unsettled[g.partition] = !g.known.settled || g.known.version != c.Placements[g.partition].Version
	}
	return c
}

func (w *world) plan() {
	c := w.cluster()
	changes := Plan(c)
	checkOrder(w, w.rng, c, changes)
	for _, change := range changes {
		w.logf("plan: %s", change.Why)
		w.checkChange(c, change)
	}
	apply(w, &w.c, changes)
}

// checkOrder verifies that shuffling the input does not change the plan.
func checkOrder(t fataler, rng *rand.Rand, c Cluster, changes []Change) {
	t.Helper()
	c.Nodes = shuffled(rng, c.Nodes)
	c.Placements = shuffled(rng, c.Placements)
	if again := Plan(c); !slices.EqualFunc(again, changes, sameChange) {
		t.Fatalf("plan for the original order:\n%splan for the shuffled order:\n%s", formatChanges(changes), formatChanges(again))
	}
}

func sameChange(a, b Change) bool {
	return a.Why == b.Why && a.Placement.Version == b.Placement.Version && a.Placement.Next == b.Placement.Next &&
		a.Placement.Partition == b.Placement.Partition && slices.Equal(a.Placement.Replicas, b.Placement.Replicas)
}

// checkChange verifies that a change satisfies the guarantees in the package documentation.
func (w *world) checkChange(c Cluster, change Change) {
	now := change.Placement
	old := c.Placements[now.Partition]
	live, dead := livingVoters(c, now)
	if before, deadBefore := livingVoters(c, old); before > deadBefore && live <= dead {
		w.fail("%s: placement %s has no live majority", change.Why, tableText([]entity.Placement{now}))
	}
	if now.Partition != 0 && now.Next > old.Next+1 {
		w.fail("%s: more than one new replica", change.Why)
	}
	for _, r := range now.Replicas {
		if _, had := old.Replica(r.Node); had {
			continue
		}
		i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == r.Node })
		if n := c.Nodes[i]; n.State == entity.Removed || now.Partition != 0 && (n.Dead || n.Down || n.State != entity.Active) {
			w.fail("%s: %s can't take a replica", change.Why, r.Node)
		}
	}
}

func livingVoters(c Cluster, p entity.Placement) (live, dead int) {
	for _, r := range p.Replicas {
		i := slices.IndexFunc(c.Nodes, func(n Node) bool { return n.ID == r.Node })
		switch {
		case !r.Voter:
		case c.Nodes[i].Dead:
			dead++
		default:
			live++
		}
	}
	return live, dead
}

// injectEvent applies a random operator action or machine failure to the cluster.
func (w *world) injectEvent() {
	h := w.hosts[rapid.IntRange(0, len(w.hosts)-1).Draw(w.t, "host")]
	manage := func(to entity.MemberState) {
		if w.groups[0].leader != "" && h.State != entity.Removed {
			w.logf("%s is %s", h.ID, to)
			h.State = to
		}
	}
	switch rapid.SampledFrom([]string{"join", "kill", "kill", "kill", "revive", "revive", "drain", "activate", "remove", "set replicas"}).Draw(w.t, "event") {
	case "set replicas":
		w.c.Replication = rapid.SampledFrom([]int{3, 5}).Draw(w.t, "replication")
		w.logf("replication is set to %d", w.c.Replication)
	case "join":
		if w.groups[0].leader != "" && len(w.hosts) < 9 {
			w.logf("%s joins", w.join().ID)
		}
	case "kill":
		w.logf("%s goes down", h.ID)
		h.up = false
	case "revive":
		w.logf("%s comes up", h.ID)
		h.up = true
	case "drain":
		manage(entity.Draining)
	case "activate":
		manage(entity.Active)
	case "remove":
		manage(entity.Removed)
	}
}

// runUntilIdle advances the simulation until the cluster stops changing.
func (w *world) runUntilIdle(what string) {
	w.logf("%s", what)
	w.quick = true
	for calm, ticks := 0, 0; calm < 2*grace; ticks++ {
		if ticks > 500 {
			w.fail("%s: cluster did not converge", what)
		}
		events := len(w.story)
		w.tick(true)
		if calm++; len(w.story) > events {
			calm = 0
		}
	}
	w.quick = false
}

func TestClusterConverges(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		w := newWorld(t)
		for range rapid.IntRange(1, 25).Draw(t, "events") {
			w.injectEvent()
			for range rapid.IntRange(0, 8).Draw(t, "ticks") {
				w.tick(w.rng.IntN(2) == 0)
			}
		}
		w.runUntilIdle("nothing else happens")
		w.checkNoGroupIsStuck()
		for _, h := range w.hosts {
			h.up = true
		}
		w.runUntilIdle("all come up")
		w.checkFinal()
	})
}

// checkNoGroupIsStuck checks an idle cluster in which some hosts are dead. Every functioning group
// must have replaced its dead replicas wherever a spare host is available.
func (w *world) checkNoGroupIsStuck() {
	if w.groups[0].leader == "" {
		return
	}
	for _, g := range w.groups[1:] {
		want := w.c.Placements[g.partition]
		oldest := slices.MinFunc(want.Replicas, func(a, b entity.Replica) int { return cmp.Compare(a.Number, b.Number) })
		if g.leader == "" || !w.followsTable(g.leader) || !w.host(oldest.ServerID()).up {
			// Skip a group that cannot be expected to make progress: it has no leader with a
			// current placement table, or its oldest replica, which may hold the last copy of the
			// data, is down.
			continue
		}
		for _, h := range w.hosts {
			if _, hasReplica := want.Replica(h.ID); !hasReplica && h.up && h.State == entity.Active && !Settled(want, g.servers) {
				w.fail("group %d is stuck although node %s is available", g.partition, h.ID)
			}
		}
		for _, r := range want.Replicas {
			if h := w.host(r.ServerID()); !h.up && len(want.Replicas) > w.c.Replication {
				w.fail("group %d: excess replica on dead node %s was not removed", g.partition, h.ID)
			}
		}
	}
}

// checkFinal verifies the final state of an idle cluster in which all hosts are up.
func (w *world) checkFinal() {
	c := w.cluster()
	if changes := Plan(c); len(changes) > 0 {
		w.fail("unexpected pending changes: %s", formatChanges(changes))
	}
	usable := 0
	state := map[entity.NodeID]entity.MemberState{}
	for _, n := range c.Nodes {
		state[n.ID] = n.State
		if n.State == entity.Active {
			usable++
		}
	}
	for _, g := range w.groups {
		want := c.Placements[g.partition]
		if !Settled(want, g.servers) {
			w.fail("group %d is not settled", g.partition)
		}
		if usable == 0 {
			continue
		}
		first := want.Replicas[0]
		if r, _ := entity.ParseServerID(g.leader); r.Node != first.Node || state[first.Node] != entity.Active {
			w.fail("group %d is led by %s", g.partition, g.leader)
		}
		w.checkFinalPlacement(g.partition, want, state, usable)
	}
	w.checkBalance(c, usable)
}

func (w *world) checkFinalPlacement(p entity.Partition, want entity.Placement, state map[entity.NodeID]entity.MemberState, usable int) {
	active, others := 0, 0
	for _, r := range want.Replicas {
		switch state[r.Node] {
		case entity.Removed:
			w.fail("partition %d: still on %s", p, r.Node)
		case entity.Active:
			active++
		default:
			others++
		}
	}
	if p == 0 {
		members := 0
		for _, s := range state {
			if s != entity.Removed {
				members++
			}
		}
		if active+others != members {
			w.fail("system partition: %d replicas for %d members", active+others, members)
		}
		if n := min(w.c.SystemVoters, usable); n >= 3 && voters(placementServers(want)) != voterCount(n) {
			w.fail("system partition: %d voters", voters(placementServers(want)))
		}
		return
	}
	if active != min(w.c.Replication, usable) || others > w.c.Replication-active {
		w.fail("partition %d: %d replicas on active nodes, %d on others", p, active, others)
	}
}

func placementServers(p entity.Placement) (servers []Server) {
	for _, r := range p.Replicas {
		servers = append(servers, Server{ID: r.ServerID(), Voter: r.Voter})
	}
	return servers
}

// checkBalance verifies that nodes are evenly loaded when zones impose no constraint.
func (w *world) checkBalance(c Cluster, usable int) {
	replicas := map[entity.NodeID]int{}
	zones := map[string]bool{}
	for _, n := range c.Nodes {
		if n.State == entity.Active {
			zones[n.Zone] = true
			replicas[n.ID] = 0
		}
	}
	for _, p := range c.Placements[1:] {
		for _, r := range p.Replicas {
			if _, ok := replicas[r.Node]; ok {
				replicas[r.Node]++
			}
		}
	}
	if len(zones) > 1 || usable == 0 {
		return
	}
	counts := slices.Sorted(maps.Values(replicas))
	if counts[len(counts)-1]-counts[0] > 1 {
		w.fail("replicas are unbalanced: %v", replicas)
	}
}

// anyCluster returns a random, possibly unusual, cluster state that the state machine would accept.
func anyCluster(t *rapid.T) Cluster {
	c := Cluster{
		Replication:  rapid.IntRange(1, 5).Draw(t, "replication"),
		SystemVoters: rapid.IntRange(1, 7).Draw(t, "system voters"),
		Unsettled:    map[entity.Partition]bool{},
		Weights:      map[entity.Partition]Weight{},
	}
	maxWeight := rapid.SampledFrom([]int{0, 3, 1000}).Draw(t, "maximum weight")
	zones := rapid.SampledFrom([][]string{{""}, {"north", "south"}, {"", "north", "south", "west"}}).Draw(t, "zones")
	for i := range rapid.IntRange(1, 8).Draw(t, "nodes") {
		n := Node{Member: entity.Member{ID: entity.NodeID(fmt.Sprintf("n%d", i+1))}}
		n.State = rapid.SampledFrom([]entity.MemberState{entity.Active, entity.Active, entity.Active, entity.Draining, entity.Removed}).Draw(t, "state")
		n.Zone = rapid.SampledFrom(zones).Draw(t, "zone")
		n.Dead = rapid.IntRange(0, 5).Draw(t, "dead") == 0
		n.Down = n.Dead || rapid.IntRange(0, 5).Draw(t, "down") == 0
		c.Nodes = append(c.Nodes, n)
	}
	for i := range rapid.IntRange(1, 8).Draw(t, "partitions") {
		p := entity.Placement{Partition: entity.Partition(i), Version: 7, Formed: rapid.IntRange(0, 9).Draw(t, "unformed") > 0}
		hostsWithReplica := rapid.Permutation(c.Nodes).Draw(t, "holders")
		numbers := rapid.Permutation([]uint32{1, 2, 3, 4, 5, 6, 7, 8}).Draw(t, "numbers")
		for j := range rapid.IntRange(1, len(hostsWithReplica)).Draw(t, "replicas") {
			p.Replicas = append(p.Replicas, entity.Replica{Node: hostsWithReplica[j].ID, Number: numbers[j], Voter: j == 0 || i > 0 || rapid.Bool().Draw(t, "voter")})
		}
		p.Next = 9
		c.Placements = append(c.Placements, p)
		c.Unsettled[p.Partition] = rapid.IntRange(0, 5).Draw(t, "unsettled") == 0
		c.Weights[p.Partition] = Weight(rapid.IntRange(0, maxWeight).Draw(t, "weight"))
	}
	return c
}

// TestPlanningTerminates verifies that, starting from any placement table, repeated calls to Plan
// eventually return no changes. This must hold whether or not the Raft groups carry out the planned
// changes.
func TestPlanningTerminates(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		c := anyCluster(t)
		rng := seeded(t)
		settles := rapid.Bool().Draw(t, "settles")
		var story strings.Builder
		story.WriteString(tableText(c.Placements))
		for range 1000 {
			changes := Plan(c)
			checkOrder(t, rng, c, changes)
			if len(changes) == 0 {
				return
			}
			story.WriteString(formatChanges(changes))
			apply(t, &c, changes)
			for _, change := range changes {
				c.Unsettled[change.Placement.Partition] = !settles
			}
		}
		t.Fatalf("did not converge:\n%s", story.String())
	})
}

// TestZonesAndLeadersAreBalanced verifies that, in random clusters, each partition's replicas are
// spread over as many zones as possible and leadership is balanced across nodes.
func TestZonesAndLeadersAreBalanced(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		zones := rapid.IntRange(1, 4).Draw(t, "zones")
		var members []entity.Member
		size := map[string]int{}
		for i := range rapid.IntRange(1, 9).Draw(t, "nodes") {
			m := entity.Member{ID: entity.NodeID(fmt.Sprintf("n%d", i+1)), State: entity.Active}
			m.Zone = fmt.Sprintf("z%d", rapid.IntRange(1, zones).Draw(t, "zone"))
			size[m.Zone]++
			members = append(members, m)
		}
		replication := rapid.IntRange(1, 5).Draw(t, "replication")
		partitions := rapid.IntRange(1, 24).Draw(t, "partitions")
		table := Initial(members, uint32(partitions), replication, []entity.Replica{{Node: "n1", Number: 1, Voter: true}})
		zoneOf := map[entity.NodeID]string{}
		for _, m := range members {
			zoneOf[m.ID] = m.Zone
		}
		leads := map[entity.NodeID]int{}
		for _, p := range table[1:] {
			if p.Formed || p.Version != 1 || len(p.Replicas) != min(replication, len(members)) || int(p.Next) != len(p.Replicas)+1 {
				t.Fatalf("invalid initial placement: %+v", p)
			}
			checkReplicas(t, p)
			leads[p.Replicas[0].Node]++
			in := map[string]int{}
			for _, r := range p.Replicas {
				in[zoneOf[r.Node]]++
			}
			for full, n := range in {
				for zone := range size {
					if n-in[zone] > 1 && size[zone] > in[zone] {
						t.Fatalf("partition %d: %d replicas in %s, %d in %s:\n%s", p.Partition, n, full, in[zone], zone, tableText(table))
					}
				}
			}
		}
		if len(size) > 1 {
			return
		}
		shares := make([]int, 0, len(members))
		for _, m := range members {
			shares = append(shares, leads[m.ID])
		}
		if slices.Max(shares)-slices.Min(shares) > 1 {
			t.Fatalf("leaders are unbalanced: %v\n%s", leads, tableText(table))
		}
	})
}

// TestReconcileTerminates verifies, for arbitrary configurations and placements, that every step is
// safe and that the sequence of steps terminates.
func TestReconcileTerminates(t *testing.T) {
	nodes := []entity.NodeID{"a", "b", "c", "d", "e"}
	rapid.Check(t, func(t *rapid.T) {
		rng := seeded(t)
		want := entity.Placement{}
		for i, id := range rapid.Permutation(nodes).Draw(t, "wanted")[:rapid.IntRange(1, 5).Draw(t, "number wanted")] {
			want.Replicas = append(want.Replicas, entity.Replica{Node: id, Number: uint32(rapid.IntRange(1, 2).Draw(t, "number")), Voter: i == 0 || rapid.IntRange(0, 3).Draw(t, "votes") > 0})
		}
		var have []Server
		health := map[string]ServerHealth{}
		know := func(id string) {
			health[id] = rapid.SampledFrom([]ServerHealth{{}, {Alive: true}, {Alive: true, CaughtUp: true}, {Alive: true, CaughtUp: true}}).Draw(t, "standing")
		}
		for i, id := range rapid.Permutation(nodes).Draw(t, "there")[:rapid.IntRange(1, 5).Draw(t, "number there")] {
			s := Server{ID: entity.Replica{Node: id, Number: uint32(rapid.IntRange(1, 2).Draw(t, "number"))}.ServerID()}
			s.Voter = i == 0 || rapid.IntRange(0, 3).Draw(t, "votes") > 0
			have = append(have, s)
			know(s.ID)
		}
		self := have[0].ID
		health[self] = ServerHealth{Alive: true, CaughtUp: true}
		var story strings.Builder
		fmt.Fprintf(&story, "want %+v\nhave %v\n%v, led by %s\n", want.Replicas, have, health, self)
		for range 60 {
			step := Reconcile(want, have, health, self)
			if again := Reconcile(want, shuffled(rng, have), health, self); again != step {
				t.Fatalf("got step %s, but %s for shuffled input", stepText(step), stepText(again))
			}
			fmt.Fprintf(&story, "%s by %s\n", stepText(step), self)
			switch step.Kind {
			case None:
				return
			case Transfer:
				self = step.Server
				continue
			case AddNonvoter:
				know(step.Server)
			}
			now := change(t, have, step)
			checkStep(t, have, now, health, step, self)
			have = now
		}
		t.Fatalf("did not converge:\n%s", story.String())
	})
}

// TestEmptyInput verifies that missing input is handled safely.
func TestEmptyInput(t *testing.T) {
	if changes := Plan(Cluster{}); changes != nil {
		t.Errorf("Plan of an empty cluster = %s, want no changes", formatChanges(changes))
	}
	c := Cluster{Placements: []entity.Placement{
		{Formed: true, Next: 1}, {Partition: 1, Formed: true, Next: 1},
		{Partition: 2, Formed: true, Next: 2, Replicas: []entity.Replica{{Node: "a", Number: 1, Voter: true}}},
	}}
	c.Unsettled = map[entity.Partition]bool{0: true, 1: true, 2: true}
	if changes := Plan(c); changes != nil {
		t.Errorf("Plan without members: %s", formatChanges(changes))
	}
	if step := Reconcile(entity.Placement{}, []Server{{ID: "a#1", Voter: true}}, nil, "a#1"); step.Kind != None {
		t.Errorf("Reconcile with an empty placement = %s, want no step", stepText(step))
	}
	if got := cmp.Or(Step{}.Kind.String(), "?"); got != "none" {
		t.Errorf("no step is called %s", got)
	}
}
