// Package repairer rebuilds an application partition that can no longer elect a leader. The node
// that receives the request surveys all replicas, chooses the most complete one and writes a
// placement that requests the repair. The chosen node then rebuilds the partition from its replica.
// See docs/decisions/0134.
package repairer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// Timeout is a timeout for [Repairer.Repair] that allows for the replay of a long log.
	Timeout = 10 * time.Minute
	// indexGap is the number of log indexes that a repair skips, so that it reuses no index
	// that only the lost replicas had.
	indexGap = 1 << 32
	// surveyTimeout is the time that a node has to stop its replica and to read its log.
	surveyTimeout = 10 * time.Second
)

// Host is the interface through which a [Repairer] accesses its node.
type Host interface {
	// ID returns the node's ID.
	ID() entity.NodeID
	// LocalReplica returns the local replica of partition p, even if it has failed, or nil.
	LocalReplica(p entity.Partition) *replica.Replica
	// Members returns the local copy of the member table.
	Members() ([]entity.Member, error)
	// Alive reports whether gossip considers a node to be alive.
	Alive(entity.NodeID) bool
	// Client returns the RPC client for another node.
	Client(entity.NodeID) (*rpc.Client, error)
	// Placement reads the placement of partition p from the local table.
	Placement(p entity.Partition) (entity.Placement, error)
	// CurrentPlacement is like Placement, but its read is linearizable.
	CurrentPlacement(ctx context.Context, p entity.Partition) (entity.Placement, error)
	// SetPlacements writes placements to the placement table.
	SetPlacements(context.Context, []entity.Placement) error
	// Verifications returns the local copies of the verification records.
	Verifications() (map[entity.Partition]entity.Verification, error)
	// ApplyVerdicts waits for the latest verification of partition p, and then stops the local
	// replicas that have been rejected.
	ApplyVerdicts(ctx context.Context, p entity.Partition) error
	// ApplicationNames returns the names of the applications in partition p.
	ApplicationNames(p entity.Partition) ([]string, error)
	// Stopping reports whether the node is shutting down or has halted.
	Stopping() bool
}

// Config configures a [Repairer].
type Config struct {
	Store         *storage.Store
	Dir           string // the data directory
	Log           *slog.Logger
	Poll          time.Duration          // interval at which the progress of a repair is checked
	MinLeaderless time.Duration          // time for which a partition must have had no leader
	BeforeCommand func(*command.Command) // see [recovery.Survivor.BeforeCommand]
}

// Repairer carries out a node's share of the repairs. It is safe for concurrent use.
type Repairer struct {
	cfg      Config
	host     Host
	rebuilds sync.Map       // maps an entity.Partition to its running or failed *rebuild
	running  sync.WaitGroup // tracks the running rebuilds
}

// New returns a Repairer.
func New(cfg Config, host Host) *Repairer { return &Repairer{cfg: cfg, host: host} }

// Wait blocks until all rebuilds have stopped. The caller must first cancel their context, and must
// not call [Repairer.StartRebuild] concurrently.
func (rp *Repairer) Wait() { rp.running.Wait() }

// Options are the parameters of [Repairer.Repair].
type Options struct {
	AcceptDataLoss bool // if false, Repair only returns its plan
	Empty          bool // whether to recreate a partition that has no usable replica
}

// RepairPlan describes the repair of a partition.
type RepairPlan struct {
	Partition    entity.Partition `json:"partition"`
	Applications []string         `json:"applications" doc:"names of the partition's applications"`
	Replicas     []Survivor       `json:"replicas" doc:"replicas on the responding nodes, best first"`
	Node         entity.NodeID    `json:"node" doc:"node that rebuilds the partition; empty if there is none"`
	Losses       []string         `json:"losses" doc:"descriptions of the data that the repair can lose"`
	Obstacles    []string         `json:"obstacles" doc:"reasons why the repair cannot start yet"`
	Repaired     bool             `json:"repaired" doc:"false for a dry run"`
	Discarded    string           `json:"discarded,omitempty" doc:"file on the node to which the repair has moved log entries"`
}

// Repair rebuilds an application partition that cannot elect a leader from its most complete
// replica, and waits until the partition has a leader.
//
// It returns a Conflict error if the plan has obstacles, an EntityNotFound error if the partition
// does not exist, and a Timeout error if ctx expires while the repair continues. After an
// error, replicas may remain stopped until Repair is called again.
func (rp *Repairer) Repair(ctx context.Context, p entity.Partition, opts Options) (RepairPlan, error) {
	if p == entity.System {
		return RepairPlan{}, fault.New(fault.IllegalArgument, `the system partition cannot be repaired; use "trellis recover" or restore a backup`)
	}
	pl, err := rp.host.CurrentPlacement(ctx, p)
	if err != nil {
		return RepairPlan{}, err
	}
	if len(pl.Replicas) == 0 {
		return RepairPlan{}, fault.New(fault.EntityNotFound, "partition %d does not exist", p)
	}
	plan, err := rp.planRepair(ctx, &pl, opts.Empty, false)
	if err != nil || !opts.AcceptDataLoss {
		return plan, err
	}
	// Plan again with stopped replicas, because their logs can grow until then.
	if len(plan.Obstacles) == 0 {
		plan, err = rp.planRepair(ctx, &pl, opts.Empty, true)
		if err != nil {
			return plan, err
		}
		if len(plan.Obstacles) > 0 {
			plan.Obstacles = append(plan.Obstacles, "the replicas without a leader stay stopped until they are repaired or replaced")
		}
	}
	if len(plan.Obstacles) > 0 {
		return plan, fault.New(fault.Conflict, "cannot repair partition %d: %s", p, strings.Join(plan.Obstacles, "; "))
	}
	next := repairedPlacement(&pl, &plan, opts.Empty)
	rp.cfg.Log.Warn("repairing partition", "partition", p, "node", plan.Node, "empty", opts.Empty, "index", next.Repair.Index)
	if err := rp.host.SetPlacements(ctx, []entity.Placement{next}); err != nil {
		return plan, err
	}
	plan.Discarded, err = rp.awaitRepair(ctx, &next)
	plan.Repaired = err == nil
	return plan, err
}

// repairedPlacement returns the placement that requests the repair.
func repairedPlacement(old *entity.Placement, plan *RepairPlan, empty bool) entity.Placement {
	// An empty replica is created under an unused number, and is then rebuilt like a survivor.
	repair := entity.Repair{From: old.Next, Number: old.Next + 1, Index: old.Repair.Index}
	if !empty {
		// A survivor that has crashed since an earlier attempt reports a lower applied index.
		repair.From, repair.Keep = plan.Replicas[0].Number, old.Repair.Keep
	}
	for _, s := range plan.Replicas {
		repair.Index = max(repair.Index, s.LastIndex)
		if s.IsUsable() {
			repair.Keep = max(repair.Keep, s.lastSuccess())
		}
	}
	repair.Index += indexGap
	return entity.Placement{
		Partition: old.Partition, Version: old.Version + 1, Next: repair.Number + 1, Repair: repair,
		Replicas: []entity.Replica{{Node: plan.Node, Number: repair.Number, Voter: true}},
	}
}

// awaitRepair waits until the repair that pl requests is complete, and returns the path of the file
// with the discarded entries, if any.
func (rp *Repairer) awaitRepair(ctx context.Context, pl *entity.Placement) (string, error) {
	p, target := pl.Partition, pl.Replicas[0].Node
	for backoff.Sleep(ctx, rp.cfg.Poll) && !rp.host.Stopping() {
		s, err := rp.surveyNode(ctx, target, rpc.Survey{Partition: p})
		if err != nil {
			continue
		}
		if s.FailedRepair == pl.Repair.Number {
			return "", fault.New(fault.Conflict, "node %s failed to repair partition %d: %s", target, p, s.RepairError)
		}
		if s.Number == pl.Repair.Number && s.Failure != nil {
			return "", fault.New(fault.Conflict, `the replica of partition %d on node %s has failed again; see "trellis cluster status"`, p, target)
		}
		if now, err := rp.host.Placement(p); err == nil && now.Version > pl.Version && s.Number >= pl.Repair.Number {
			return s.Discarded, nil
		}
	}
	return "", fault.New(fault.Timeout, "node %s is still repairing partition %d; see its log", target, p)
}

// survey holds the responses of all members about one partition.
type survey struct {
	placement *entity.Placement
	members   []entity.Member
	responses map[entity.NodeID]Survivor // includes the nodes without a replica
}

// planRepair queries all members, because the placement may have changed since the group lost its
// leader. If stop is set, each replica first stops durably.
func (rp *Repairer) planRepair(ctx context.Context, pl *entity.Placement, empty, stop bool) (RepairPlan, error) {
	members, err := rp.host.Members()
	apps, appsErr := rp.host.ApplicationNames(pl.Partition)
	verified, verifiedErr := rp.host.Verifications()
	err = errors.Join(err, appsErr, verifiedErr)
	if err != nil {
		return RepairPlan{}, err
	}
	q := rpc.Survey{Partition: pl.Partition}
	if stop {
		q.StopBelow = pl.Next
	}
	s := survey{pl, members, map[entity.NodeID]Survivor{}}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members {
		if m.State == entity.Removed && !rp.host.Alive(m.ID) {
			continue
		}
		wg.Go(func() {
			response, err := rp.surveyNode(ctx, m.ID, q)
			if err != nil {
				rp.cfg.Log.Warn("failed to query replica for a repair", "partition", pl.Partition, "node", m.ID, "error", err)
				return
			}
			mu.Lock()
			defer mu.Unlock()
			s.responses[m.ID] = response
		})
	}
	wg.Wait()
	plan := s.plan(empty, rp.cfg.MinLeaderless)
	if verified[pl.Partition].NoMajority {
		plan.Losses = append(plan.Losses, "Possibly the correct state, because the replicas differ. The other states are saved.")
	}
	plan.Applications = append(plan.Applications, apps...)
	return plan, nil
}

func (rp *Repairer) surveyNode(ctx context.Context, id entity.NodeID, q rpc.Survey) (s Survivor, err error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	if id == rp.host.ID() {
		return rp.ServeSurvey(ctx, q)
	}
	client, err := rp.host.Client(id)
	if err == nil {
		err = client.Survey(ctx, q, &s)
	}
	if err == nil && s.Node != id {
		err = fmt.Errorf("node %s has responded at the address of node %s", s.Node, id)
	}
	return s, err
}

// plan chooses the replica to keep. The partition must have had no leader for minLeaderless, so
// that no proposer still retries the command that failed.
func (s *survey) plan(empty bool, minLeaderless time.Duration) RepairPlan {
	plan := RepairPlan{Partition: s.placement.Partition, Applications: []string{}, Replicas: s.rank(), Losses: []string{}, Obstacles: []string{}}
	obstacle := func(format string, args ...any) {
		plan.Obstacles = append(plan.Obstacles, fmt.Sprintf(format, args...))
	}
	var source *Survivor
	if len(plan.Replicas) > 0 && plan.Replicas[0].IsUsable() {
		source = &plan.Replicas[0]
	}
	if empty && source != nil && !s.placement.Formed && source.LastIndex == 1 {
		source = nil // The replica has only the configuration with which it was bootstrapped.
	}
	leaderless := minLeaderless
	for _, r := range plan.Replicas {
		if r.LastIndex > 0 {
			leaderless = min(leaderless, time.Duration(r.LeaderlessMs)*time.Millisecond)
		}
		if s.isRemoved(r.Node) {
			obstacle("removed node %s is still running; stop it", r.Node)
		}
	}
	if leaderless == 0 {
		obstacle("the partition has a leader, so it needs no repair")
	} else if leaderless < minLeaderless {
		obstacle("the partition must be without a leader for %v; try again in %v", minLeaderless, (minLeaderless - leaderless + time.Second).Truncate(time.Second))
	}
	if r, ok := s.responses[s.placement.Replicas[0].Node]; ok && s.placement.IsRepairing() && r.Number < s.placement.Repair.Number && r.FailedRepair != s.placement.Repair.Number {
		obstacle("node %s is already repairing the partition; see its log", r.Node)
	}
	group := s.group(source)
	for _, id := range group {
		if _, responded := s.responses[id]; !responded && !s.isRemoved(id) {
			obstacle(`node %s does not respond; start it, or stop it permanently and run "trellis cluster remove --force %[1]s"`, id)
		}
	}
	switch {
	case source != nil:
		plan.Node, plan.Losses = source.Node, s.losses(source, group)
		if empty {
			obstacle("node %s has a usable replica, so the partition must be repaired without --empty", source.Node)
		}
	case !empty:
		obstacle("no usable replica was found; --empty recreates the partition without its data")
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
	// The terms of the groups before and after an earlier repair are not comparable.
	isCurrent := func(r Survivor) bool { return r.Number >= s.placement.Repair.Number }
	// A replica that alone fails to apply an entry would discard acknowledged writes.
	failsAlone := func(r Survivor) bool {
		for _, other := range s.responses {
			if r.failedIndex() != 0 && other.IsUsable() && other.lastSuccess() >= r.failedIndex() {
				return true
			}
		}
		return r.FailedRepair != 0
	}
	// A failed attempt is no reason to choose a log that may lack applied entries.
	isComplete := func(r Survivor) bool {
		for _, other := range s.responses {
			if at := other.lastSuccess(); other.IsUsable() && at > r.lastSuccess() && (at > r.LastIndex || other.LastTerm > r.LastTerm) {
				return false
			}
		}
		return r.LastIndex >= s.placement.Repair.Keep
	}
	slices.SortFunc(list, func(a, b Survivor) int {
		return cmp.Or(
			trueFirst(a.IsUsable(), b.IsUsable()), trueFirst(isCurrent(a), isCurrent(b)),
			trueFirst(isComplete(a), isComplete(b)), trueFirst(!failsAlone(a), !failsAlone(b)),
			cmp.Compare(b.LastTerm, a.LastTerm), cmp.Compare(b.LastIndex, a.LastIndex),
			trueFirst(a.failedIndex() == 0, b.failedIndex() == 0), cmp.Compare(a.Node, b.Node))
	})
	return list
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

// group returns the nodes in the placement and in the configuration of source. If source is nil, it
// returns all members, because any of them could have the last replica.
func (s *survey) group(source *Survivor) (nodes []entity.NodeID) {
	for _, r := range s.placement.Replicas {
		nodes = append(nodes, r.Node)
	}
	if source != nil {
		nodes = append(nodes, source.Group...)
	} else {
		for _, m := range s.members {
			nodes = append(nodes, m.ID)
		}
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

// losses describes the data that a repair from source can lose.
func (s *survey) losses(source *Survivor, group []entity.NodeID) []string {
	list := []string{}
	var lost []string
	var failed uint64
	for _, id := range group {
		r := s.responses[id]
		isAhead := cmp.Or(cmp.Compare(r.LastTerm, source.LastTerm), cmp.Compare(r.LastIndex, source.LastIndex)) > 0
		isObsolete := r.Number < s.placement.Repair.Number && source.Number >= s.placement.Repair.Number
		if isAhead && !isObsolete || r.LastIndex == 0 && slices.Contains(source.Group, id) {
			lost = append(lost, string(id))
		}
		if at := r.failedIndex(); at > source.Applied && at <= source.LastIndex && (failed == 0 || at < failed) {
			failed = at
		}
	}
	if len(lost) > 0 {
		list = append(list, fmt.Sprintf("Acknowledged writes after log index %d, if any, that were stored only on %s.", source.Applied, strings.Join(lost, ", ")))
	}
	if failed != 0 {
		verdict := "Every replica failed at that entry, so their clients got errors, unless the entry succeeded before a restart."
		if slices.ContainsFunc(source.Group, func(id entity.NodeID) bool { return s.responses[id].failedIndex() != failed }) {
			verdict = "Not every replica reports that failure, so they may have been acknowledged."
		}
		list = append(list, fmt.Sprintf("Log entry %d and any later ones (the log ends at %d), if it fails again. %s", failed, source.LastIndex, verdict))
	} else if source.Applied < source.LastIndex {
		list = append(list, fmt.Sprintf("If a log entry from %d to %d cannot be applied, that entry and all later ones. No replica reports such a failure.", source.Applied+1, source.LastIndex))
	}
	return list
}

// emptyTarget returns a node for an empty replica. It avoids nodes that would first have to delete
// a replica.
func (s *survey) emptyTarget() (id entity.NodeID) {
	for _, m := range s.members {
		if r, responded := s.responses[m.ID]; responded && m.State == entity.Active && (id == "" || r.Number == 0) {
			id = m.ID
		}
	}
	return id
}

// lastSuccess returns the index of the last entry that the replica ran successfully. It can exceed
// the applied index, because a failure discards the whole storage batch.
func (s Survivor) lastSuccess() uint64 { return max(s.Applied+1, s.failedIndex()) - 1 }

// failedIndex returns the index of the entry that the replica failed to apply, or 0.
func (s Survivor) failedIndex() uint64 {
	if s.Failure == nil || s.Failure.Cause != replica.CauseApply {
		return 0
	}
	return s.Failure.Index
}
