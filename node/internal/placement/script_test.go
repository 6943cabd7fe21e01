package placement

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/trellisdb/trellis/storage/entity"
)

// TestPlan runs the scripts in testdata/plan. Each script describes a cluster with two directives.
// "nodes" lists one node per line with its attributes, and "table" lists one partition per line,
// where a trailing dash marks a non-voter:
//
//	nodes
//	a zone=north
//	b dead
//
//	table
//	0 a#1 b#2-
//	1 a#1 b#2 unsettled weight=7 bytes=100 moved
//
// The "plan" directive prints the changes of a single plan. "settle" applies plans, treating each
// change as completed, until no changes remain. "initial" computes the placements for a new
// cluster.
func TestPlan(t *testing.T) {
	datadriven.Walk(t, "testdata/plan", func(t *testing.T, path string) {
		c := Cluster{Replication: 3, SystemVoters: 5}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			switch d.Cmd {
			case "nodes":
				d.MaybeScanArgs(t, "replication", &c.Replication)
				d.MaybeScanArgs(t, "voters", &c.SystemVoters)
				c.Nodes = parseNodes(t, d.Input)
				return ""
			case "table":
				parseTable(t, d.Input, &c)
				return ""
			case "plan":
				c.Incomplete = d.HasArg("incomplete")
				changes := Plan(c)
				if len(changes) == 0 {
					return "nothing"
				}
				return formatChanges(changes)
			case "settle":
				return planUntilStable(t, &c)
			case "initial":
				var partitions uint32
				d.ScanArgs(t, "partitions", &partitions)
				var members []entity.Member
				for _, n := range c.Nodes {
					members = append(members, n.Member)
				}
				c.Placements = Initial(members, partitions, c.Replication, parseReplicas(t, strings.Fields(d.Input)))
				c.Unsettled = nil
				return tableText(c.Placements)
			}
			t.Fatalf("%s: no such command: %s", d.Pos, d.Cmd)
			return ""
		})
	})
}

// planUntilStable applies plans until no changes remain, and returns a listing of the changes and
// the final table.
func planUntilStable(t *testing.T, c *Cluster) string {
	var out strings.Builder
	for i := range c.Placements {
		c.Placements[i].Formed = true
	}
	for range 1000 {
		changes := Plan(*c)
		if len(changes) == 0 {
			out.WriteString(tableText(c.Placements))
			return out.String()
		}
		out.WriteString(formatChanges(changes))
		apply(t, c, changes)
		c.Unsettled = nil
	}
	t.Fatalf("planning did not converge:\n%s", out.String())
	return ""
}

func formatChanges(changes []Change) string {
	var out strings.Builder
	for _, change := range changes {
		fmt.Fprintf(&out, "%s\n", change.Why)
	}
	return out.String()
}

// fataler is a *testing.T or *rapid.T.
type fataler interface {
	Helper()
	Fatalf(format string, args ...any)
}

// apply applies changes to the table, enforcing the same rules as the state machine.
func apply(t fataler, c *Cluster, changes []Change) {
	t.Helper()
	for _, change := range changes {
		now := change.Placement
		i := slices.IndexFunc(c.Placements, func(p entity.Placement) bool { return p.Partition == now.Partition })
		if i < 0 {
			t.Fatalf("%s: no such partition", change.Why)
		}
		old := &c.Placements[i]
		if now.Version != old.Version+1 || now.Next < old.Next || now.Formed != old.Formed {
			t.Fatalf("%s: %+v can't follow %+v", change.Why, now, *old)
		}
		checkReplicas(t, now)
		for _, r := range now.Replicas {
			before, ok := old.Replica(r.Node)
			if r.Number < old.Next && (!ok || before.Number != r.Number) {
				t.Fatalf("%s: replica number of %s was reused: %+v after %+v", change.Why, r.ServerID(), now, *old)
			}
		}
		*old = now
	}
}

// checkReplicas validates a placement against the state machine's rules.
func checkReplicas(t fataler, p entity.Placement) {
	t.Helper()
	voters := 0
	for i, r := range p.Replicas {
		if r.Number == 0 || r.Number >= p.Next || r.Node == "" {
			t.Fatalf("partition %d: bad number: %+v", p.Partition, p)
		}
		if r.Voter {
			voters++
		}
		for _, other := range p.Replicas[:i] {
			if other.Node == r.Node || other.Number == r.Number {
				t.Fatalf("partition %d: duplicate replica %s: %+v", p.Partition, r.ServerID(), p)
			}
		}
	}
	if voters == 0 {
		t.Fatalf("partition %d: no voter: %+v", p.Partition, p)
	}
}

func parseNodes(t *testing.T, input string) []Node {
	var nodes []Node
	for line := range strings.Lines(input) {
		words := strings.Fields(line)
		n := Node{Member: entity.Member{ID: entity.NodeID(words[0]), State: entity.Active}}
		for _, word := range words[1:] {
			zone, isZone := strings.CutPrefix(word, "zone=")
			spare, isSpare := strings.CutPrefix(word, "spare=")
			switch {
			case isSpare:
				n.SpareBytes = new(parseNumber(t, spare))
			case isZone:
				n.Zone = zone
			case word == "draining":
				n.State = entity.Draining
			case word == "removed":
				n.State = entity.Removed
			case word == "departing":
				n.State, n.Departing = entity.Removed, true
			case word == "down":
				n.Down = true
			case word == "dead":
				n.Down, n.Dead = true, true
			default:
				t.Fatalf("node %s: unknown attribute %s", n.ID, word)
			}
		}
		nodes = append(nodes, n)
	}
	return nodes
}

func parseTable(t *testing.T, input string, c *Cluster) {
	c.Placements, c.Unsettled, c.RecentlyMoved = nil, map[entity.Partition]bool{}, map[entity.Partition]bool{}
	c.Weights, c.Bytes = map[entity.Partition]Weight{}, map[entity.Partition]uint64{}
	for line := range strings.Lines(input) {
		words := strings.Fields(line)
		p := entity.Placement{Partition: entity.Partition(parseNumber(t, words[0])), Version: 1, Formed: true, Next: 1}
		var replicas []string
		for _, word := range words[1:] {
			name, value, _ := strings.Cut(word, "=")
			switch {
			case name == "weight":
				c.Weights[p.Partition] = Weight(parseNumber(t, value))
			case name == "bytes":
				c.Bytes[p.Partition] = parseNumber(t, value)
			case word == "moved":
				c.RecentlyMoved[p.Partition] = true
			case word == "unsettled":
				c.Unsettled[p.Partition] = true
			case word == "unformed":
				p.Formed = false
			default:
				replicas = append(replicas, word)
			}
		}
		p.Replicas = parseReplicas(t, replicas)
		for _, r := range p.Replicas {
			p.Next = max(p.Next, r.Number+1)
		}
		c.Placements = append(c.Placements, p)
	}
}

func parseNumber(t *testing.T, text string) uint64 {
	n, err := strconv.ParseUint(text, 10, 32)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func parseReplicas(t *testing.T, words []string) []entity.Replica {
	var replicas []entity.Replica
	for _, word := range words {
		id, follows := strings.CutSuffix(word, "-")
		r, ok := entity.ParseServerID(id)
		if !ok {
			t.Fatalf("no replica: %s", word)
		}
		r.Voter = !follows
		replicas = append(replicas, r)
	}
	return replicas
}

func tableText(placements []entity.Placement) string {
	var out strings.Builder
	for _, p := range placements {
		fmt.Fprintf(&out, "%d", p.Partition)
		for _, r := range p.Replicas {
			fmt.Fprintf(&out, " %s", serverText(Server{ID: r.ServerID(), Voter: r.Voter}))
		}
		if !p.Formed {
			out.WriteString(" unformed")
		}
		out.WriteString("\n")
	}
	return out.String()
}

func serverText(s Server) string {
	if s.Voter {
		return s.ID
	}
	return s.ID + "-"
}

// TestReconcile runs the scripts in testdata/reconcile. The first input line is the planned
// placement, and the second is the current configuration, in which "-" marks a non-voter, "!" a
// dead server and "~" a lagging server. An optional third line lists servers that die as soon as
// they join.
//
// The "step" directive prints the next step. "run" applies steps repeatedly and prints each
// configuration, assuming that live servers catch up immediately.
func TestReconcile(t *testing.T) {
	datadriven.Walk(t, "testdata/reconcile", func(t *testing.T, path string) {
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			var self string
			d.ScanArgs(t, "self", &self)
			lines := strings.Split(d.Input, "\n")
			want := entity.Placement{Replicas: parseReplicas(t, strings.Fields(lines[0]))}
			var have []Server
			health := map[string]ServerHealth{}
			for _, word := range strings.Fields(lines[1]) {
				id := strings.TrimRight(word, "-!~")
				have = append(have, Server{ID: id, Voter: !strings.Contains(word, "-")})
				health[id] = ServerHealth{Alive: !strings.Contains(word, "!"), CaughtUp: !strings.ContainsAny(word, "!~")}
			}
			var dead []string
			if len(lines) > 2 {
				dead = strings.Fields(lines[2])
			}
			switch d.Cmd {
			case "step":
				return stepText(Reconcile(want, have, health, self)) + settledText(want, have)
			case "run":
				return run(t, want, have, health, self, dead)
			}
			t.Fatalf("%s: no such command: %s", d.Pos, d.Cmd)
			return ""
		})
	})
}

func stepText(s Step) string { return strings.TrimSpace(fmt.Sprintf("%s %s", s.Kind, s.Server)) }

func settledText(want entity.Placement, have []Server) string {
	if Settled(want, have) {
		return " (settled)"
	}
	return ""
}

func run(t *testing.T, want entity.Placement, have []Server, health map[string]ServerHealth, self string, dead []string) string {
	var out strings.Builder
	for range 100 {
		step := Reconcile(want, have, health, self)
		if step.Kind == None {
			fmt.Fprintf(&out, "none%s", settledText(want, have))
			return out.String()
		}
		switch step.Kind {
		case Transfer:
			self = step.Server
		default:
			have = change(t, have, step)
			if step.Kind == AddNonvoter && !slices.Contains(dead, step.Server) {
				health[step.Server] = ServerHealth{Alive: true, CaughtUp: true}
			}
		}
		fmt.Fprintf(&out, "%s:", stepText(step))
		for _, s := range have {
			fmt.Fprintf(&out, " %s", serverText(s))
		}
		out.WriteString("\n")
	}
	t.Fatalf("reconciliation did not converge:\n%s", out.String())
	return ""
}

// change returns the configuration that results from step. It fails the test if the step is
// invalid.
func change(t fataler, have []Server, step Step) []Server {
	t.Helper()
	i := slices.IndexFunc(have, func(s Server) bool { return s.ID == step.Server })
	possible := i >= 0
	switch step.Kind {
	case AddNonvoter:
		possible = i < 0
	case Promote:
		possible = possible && !have[i].Voter
	case Demote:
		possible = possible && have[i].Voter
	}
	if !possible {
		t.Fatalf("%s: step is invalid for configuration %v", stepText(step), have)
	}
	have = slices.Clone(have)
	switch step.Kind {
	case AddNonvoter:
		have = append(have, Server{ID: step.Server})
	case Promote:
		have[i].Voter = true
	case Demote:
		have[i].Voter = false
	case Remove:
		have = slices.Delete(have, i, i+1)
	}
	return have
}
