package repairer

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/storage/entity"
)

// survey holds the responses of all members about one partition.
type survey struct {
	opts         Options
	placement    *entity.Placement
	table        []entity.Placement // placements of all partitions
	members      []entity.Member
	applications map[entity.Partition][]string
	verification entity.Verification
	isAlive      func(entity.NodeID) bool   // see [membership.Tracker.Alive]
	responses    map[entity.NodeID]Survivor // includes the nodes without a replica
	stopped      bool                       // whether the replicas were told to stop
}

// plan chooses the replica to keep. The partition must have had no leader for minLeaderless, so
// that no proposer still retries the command that failed.
func (s *survey) plan(minLeaderless time.Duration) RepairPlan {
	p := s.placement.Partition
	plan := RepairPlan{Partition: p, Applications: append([]string{}, s.applications[p]...), Replicas: s.rank(), Losses: []string{}}
	var source *Survivor
	if len(plan.Replicas) > 0 && plan.Replicas[0].IsUsable() {
		source = &plan.Replicas[0]
	}
	isOnlyBootstrapped := source != nil && !s.placement.Formed && source.LastIndex == 1
	if s.opts.Empty && isOnlyBootstrapped {
		source = nil // The replica has only the configuration with which it was bootstrapped.
	}
	group := s.group(source)
	plan.Obstacles = append([]string{}, s.checkLeaderless(plan.Replicas, minLeaderless)...)
	plan.Obstacles = append(plan.Obstacles, s.checkNodes(&plan, group)...)
	obstacle := func(format string, args ...any) {
		plan.Obstacles = append(plan.Obstacles, fmt.Sprintf(format, args...))
	}
	switch {
	case s.opts.Keep != "" && (source == nil || !isNamed(source.Node, s.opts.Keep)):
		obstacle("node %.100q has no usable replica", s.opts.Keep)
	case source != nil && s.opts.Empty:
		obstacle(`node %s has a usable replica; keep its data with "trellis cluster repair %d"`, source.Node, p)
	case source != nil:
		plan.Node = source.Node
		plan.Losses, plan.ahead = s.losses(source, group)
		if s.verification.IsUnresolved(s.placement) && s.opts.Keep == "" {
			obstacle("the replicas differ; name the node with the correct data with --keep")
		}
		if p == entity.System {
			s.describeSystemRepair(&plan)
		}
	case !s.opts.Empty:
		obstacle(`no usable replica was found; run "trellis restore --partition %d", or use --empty to recreate the partition without its data`, p)
	default:
		plan.Losses = []string{"All data of the partition's applications."}
		if slices.ContainsFunc(plan.Replicas, func(r Survivor) bool { return r.Corrupt }) {
			plan.Losses = append(plan.Losses, "The readable parts of the corrupt replicas. To keep them, first stop their nodes and copy the data directories.")
		}
		plan.Node = s.emptyTarget()
		if plan.Node == "" {
			obstacle("no active node responds")
		}
	}
	return plan
}

// checkLeaderless returns the obstacles that result from a running group or a running repair.
func (s *survey) checkLeaderless(replicas []Survivor, minLeaderless time.Duration) (obstacles []string) {
	leaderless := time.Duration(math.MaxInt64)
	for _, r := range replicas {
		if r.LastIndex > 0 {
			leaderless = min(leaderless, time.Duration(r.LeaderlessMs)*time.Millisecond)
		}
	}
	switch {
	case leaderless == 0 && !s.stopped && (s.opts.Keep != "" || s.opts.Empty):
	case leaderless == 0 && !s.verification.IsUnresolved(s.placement):
		obstacles = append(obstacles, "the partition has a leader, so it needs no repair; to rebuild the other replicas from one of them anyway, use --keep")
	case leaderless == 0 && s.stopped:
		obstacles = append(obstacles, "a replica has not stopped")
	case leaderless > 0 && leaderless < minLeaderless:
		wait := (minLeaderless - leaderless + time.Second).Truncate(time.Second)
		obstacles = append(obstacles, fmt.Sprintf("the partition must be without a leader for %v; try again in %v", minLeaderless, wait))
	}
	for id, r := range s.responses {
		isRequested := s.placement.IsRepairing() && id == s.placement.Replicas[0].Node
		isUnfinished := r.Number < s.placement.Repair.Number && r.FailedRepair != s.placement.Repair.Number
		if r.Rebuilding || (isRequested && isUnfinished) {
			obstacles = append(obstacles, fmt.Sprintf("node %s is already repairing the partition; see its log", id))
		}
	}
	return obstacles
}

// checkNodes sets plan.Removes. It returns an obstacle unless each node in group either responds,
// or is down and has been removed or declared lost.
func (s *survey) checkNodes(plan *RepairPlan, group []entity.NodeID) (obstacles []string) {
	obstacle := func(format string, args ...any) { obstacles = append(obstacles, fmt.Sprintf(format, args...)) }
	known := slices.Clone(group)
	for _, m := range s.members {
		if !slices.Contains(known, m.ID) {
			known = append(known, m.ID)
		}
	}
	var silent []string
	for _, id := range known {
		r, responded := s.responses[id]
		isLost := slices.ContainsFunc(s.opts.Lost, func(name string) bool { return isNamed(id, name) })
		switch {
		case s.isRemoved(id):
			if r.Number != 0 {
				obstacle("removed node %s is still running; stop it", id)
			}
		case isLost && (responded || s.isAlive(id)):
			obstacle("node %s is running, so it is not lost", id)
		case isLost:
			plan.Removes = append(plan.Removes, id)
		case !responded && slices.Contains(group, id):
			silent = append(silent, string(id))
		}
	}
	if len(silent) > 0 {
		obstacle("a node that does not respond may have newer data; start it or, if it is permanently lost, add --lost %s", strings.Join(silent, ","))
	}
	for _, name := range s.opts.Lost {
		if !slices.ContainsFunc(known, func(id entity.NodeID) bool { return isNamed(id, name) }) {
			obstacle("node %.100q is not a member of the cluster", name)
		}
	}
	return obstacles
}

// repairedPlacement returns the placement that requests the repair. snapshot may be nil.
func (s *survey) repairedPlacement(plan *RepairPlan, snapshot *upload) entity.Placement {
	// An empty replica is created under an unused number, and is then rebuilt like a survivor.
	old, unused := s.placement, s.unusedNumber()
	repair := entity.Repair{From: unused, Number: unused + 1, Index: old.Repair.Index}
	if !s.opts.Empty {
		// A survivor that has crashed since an earlier attempt reports a lower applied index.
		repair.From = plan.Replicas[0].Number
		repair.Keep = old.Repair.Keep
	}
	for _, r := range plan.Replicas {
		repair.Index = max(repair.Index, r.LastIndex)
		if r.IsUsable() && !s.opts.Empty {
			repair.Keep = max(repair.Keep, r.lastSuccess())
		}
	}
	if snapshot != nil {
		repair.Keep = snapshot.applied
		repair.Index = max(repair.Index, snapshot.applied)
		snapshot.repair.Store(repair.Number)
	}
	repair.Index += indexGap
	return entity.Placement{
		Partition: old.Partition, Version: old.Version + 1, Next: repair.Number + 1, Repair: repair,
		Replicas: []entity.Replica{{Node: plan.Node, Number: repair.Number, Voter: true}},
	}
}

// unusedNumber returns a replica number above all that the placement and the responses contain.
func (s *survey) unusedNumber() uint32 {
	number := s.placement.Next
	for _, r := range s.responses {
		number = max(number, r.Number+1)
	}
	return number
}

func (s *survey) isRemoved(id entity.NodeID) bool {
	return slices.ContainsFunc(s.members, func(m entity.Member) bool { return m.ID == id && m.State == entity.Removed })
}

// rank returns the replicas, best first.
func (s *survey) rank() []Survivor {
	list := []Survivor{}
	for _, r := range s.responses {
		if r.Number != 0 {
			list = append(list, r)
		}
	}
	isKept := func(r Survivor) bool { return isNamed(r.Node, s.opts.Keep) }
	// A replica that alone fails to apply an entry would discard acknowledged writes.
	failsAlone := func(r Survivor) bool {
		for _, other := range s.responses {
			if r.failedIndex() != 0 && other.IsUsable() && other.lastSuccess() >= r.failedIndex() {
				return true
			}
			if other.hasFailedEntryOf(r) && other.mayHaveApplied(r.failedIndex()) {
				return true
			}
		}
		return r.FailedRepair != 0
	}
	// A failed attempt is no reason to choose a log that may lack applied entries.
	isComplete := func(r Survivor) bool {
		for _, other := range s.responses {
			if r.hasFailedEntryOf(other) {
				continue // The logs match up to that entry.
			}
			at := other.lastSuccess()
			hasAppliedMore := other.IsUsable() && at > r.lastSuccess()
			if hasAppliedMore && (at > r.LastIndex || other.LastTerm > r.LastTerm) {
				return false
			}
		}
		return r.LastIndex >= s.placement.Repair.Keep
	}
	slices.SortFunc(list, func(a, b Survivor) int {
		return cmp.Or(
			trueFirst(a.IsUsable(), b.IsUsable()), trueFirst(isKept(a), isKept(b)), trueFirst(s.isCurrent(a), s.isCurrent(b)),
			trueFirst(isComplete(a), isComplete(b)), trueFirst(!failsAlone(a), !failsAlone(b)),
			cmp.Compare(b.LastTerm, a.LastTerm), cmp.Compare(b.LastIndex, a.LastIndex),
			trueFirst(a.failedIndex() == 0, b.failedIndex() == 0), cmp.Compare(a.Node, b.Node))
	})
	return list
}

// isCurrent reports whether a replica belongs to the group that the latest repair has created. The
// terms of earlier groups are not comparable.
func (s *survey) isCurrent(r Survivor) bool {
	if s.placement.Partition != entity.System {
		return r.Number >= s.placement.Repair.Number
	}
	// These replicas are renumbered before they have the new group's data, and the placement is stale.
	for _, other := range s.responses {
		if other.IsUsable() && other.LastIndex/indexGap > r.LastIndex/indexGap {
			return false
		}
	}
	return true
}

// trueFirst is a comparison function that orders true before false.
func trueFirst(a, b bool) int {
	switch {
	case a == b:
		return 0
	case a:
		return -1
	}
	return 1
}

// group returns the nodes in the placement and in the configuration of source. If source is nil,
// or for the system partition, it adds all members, because any of them could have a replica.
func (s *survey) group(source *Survivor) (nodes []entity.NodeID) {
	for _, r := range s.placement.Replicas {
		nodes = append(nodes, r.Node)
	}
	if source != nil {
		nodes = append(nodes, source.Group...)
	}
	if source == nil || s.placement.Partition == entity.System {
		for _, m := range s.members {
			nodes = append(nodes, m.ID)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// losses describes the data that a repair from source can lose. It also returns the nodes that may
// have acknowledged writes that source lacks.
func (s *survey) losses(source *Survivor, group []entity.NodeID) (list, lost []string) {
	list = []string{}
	var failed uint64
	for _, id := range group {
		r := s.responses[id]
		isAhead := cmp.Or(cmp.Compare(r.LastTerm, source.LastTerm), cmp.Compare(r.LastIndex, source.LastIndex)) > 0
		// A working group makes the kept replica its leader first.
		isAhead = isAhead && (source.LeaderlessMs > 0 || s.opts.Keep == "")
		isObsolete := !s.isCurrent(r) && s.isCurrent(*source)
		isMissing := r.LastIndex == 0 && slices.Contains(source.Group, id)
		if (isAhead && !isObsolete) || isMissing {
			lost = append(lost, string(id))
		}
		at := r.failedIndex()
		isUnapplied := at > source.Applied && at <= source.LastIndex
		if isUnapplied && (failed == 0 || at < failed) {
			failed = at
		}
	}
	if len(lost) > 0 {
		list = append(list, fmt.Sprintf("Acknowledged writes after log index %d, if any, that were stored only on %s.", source.Applied, strings.Join(lost, ", ")))
	}
	if s.opts.Keep != "" {
		list = append(list, fmt.Sprintf("Any values in which the other replicas differ from that on %s.", source.Node))
	}
	if failed != 0 {
		verdict := "Every replica fails at that entry now, but one may have applied it before a restart, so they may have been acknowledged."
		if slices.ContainsFunc(source.Group, func(id entity.NodeID) bool { return s.responses[id].failedIndex() != failed }) {
			verdict = "Not every replica reports that failure, so they may have been acknowledged."
		}
		list = append(list, s.describeDiscard(source, failed, verdict))
	} else if source.Applied < source.LastIndex && s.placement.Partition != entity.System && s.opts.Keep == "" {
		list = append(list, fmt.Sprintf("If a log entry from %d to %d cannot be applied, that entry and all later ones. No replica reports such a failure.", source.Applied+1, source.LastIndex))
	}
	return list, lost
}

// describeDiscard describes the loss of the log entries from the index failed. verdict states
// whether they may have been acknowledged if the failure was contained.
func (s *survey) describeDiscard(source *Survivor, failed uint64, verdict string) string {
	entries := fmt.Sprintf("Log entry %d and any later ones (the log ends at %d)", failed, source.LastIndex)
	hasCrashed := func(r Survivor) bool { return r.failedIndex() == failed && r.Failure.Crashes > 0 }
	switch {
	case hasCrashed(*source):
		return entries + ". That entry has repeatedly ended the process, and is not attempted again. They may have been acknowledged. " +
			"To keep them, first restart the nodes with more memory and a higher --entry-retries."
	case slices.ContainsFunc(s.rank(), hasCrashed):
		return fmt.Sprintf("%s, if it also fails on %s. That node attempts it first and may crash, in which case the repair continues when it restarts. "+
			"They may have been acknowledged.", entries, source.Node)
	}
	return entries + ", if it fails again. " + verdict
}

// reasonToKeep explains why the replica on the given node must not discard its log entry at index.
// It returns "" if every other replica lacks the entry, has also failed or has been removed.
func (s *survey) reasonToKeep(id entity.NodeID, index uint64) string {
	own, responded := s.responses[id]
	if !responded {
		return "the local replica could not be read; repeat the repair"
	}
	for _, member := range own.Group {
		if _, responded := s.responses[member]; !responded && !s.isRemoved(member) {
			return fmt.Sprintf("node %s does not respond, and may have applied it; start that node, and repeat the repair", member)
		}
	}
	for _, other := range s.rank() {
		// The term is unknown if the log is truncated there.
		term := other.Terms.At(index)
		mayHave := other.LastIndex >= index && (term == 0 || term == own.Terms.At(index))
		if other.Node != id && mayHave && other.mayHaveApplied(index) {
			return fmt.Sprintf("node %s may have applied it; repeat the repair with --keep %s", other.Node, other.Node.Name())
		}
	}
	return ""
}

// emptyTarget returns a node for an empty replica. It avoids nodes that would first have to delete
// a replica.
func (s *survey) emptyTarget() (id entity.NodeID) {
	for _, m := range s.members {
		r, responded := s.responses[m.ID]
		if !responded || m.State != entity.Active {
			continue
		}
		if id == "" || r.Number == 0 {
			id = m.ID
		}
	}
	return id
}

// lastSuccess returns the index of the last entry that the replica ran successfully. It can exceed
// the applied index, because a failure discards the whole storage batch.
func (s Survivor) lastSuccess() uint64 { return max(s.Applied+1, s.failedIndex()) - 1 }

// hasFailedEntryOf reports whether the replica's log has the entry that other failed to apply.
func (s Survivor) hasFailedEntryOf(other Survivor) bool {
	term := other.Terms.At(other.failedIndex())
	return term != 0 && term == s.Terms.At(other.failedIndex())
}

// mayHaveApplied reports whether the replica, whose log has an entry at index, may have applied it.
// A lower applied index proves nothing, because a crash loses the state that was not flushed. Only
// a failure at or before the entry does.
func (s Survivor) mayHaveApplied(index uint64) bool {
	if !s.IsUsable() {
		return false
	}
	return s.failedIndex() == 0 || s.lastSuccess() >= index
}

// failedIndex returns the index of the entry that the replica failed to apply, or 0. It also
// returns 0 if a retry has applied that entry.
func (s Survivor) failedIndex() uint64 {
	if s.Failure == nil || s.Failure.Cause != replica.CauseApply || s.Failure.Index <= s.Applied {
		return 0
	}
	return s.Failure.Index
}
