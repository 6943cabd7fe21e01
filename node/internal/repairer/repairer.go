// Package repairer rebuilds a partition from one of its replicas, or from a snapshot. The node that
// receives the request surveys all replicas, stops them and chooses the one to keep (plan.go). For
// an application partition, it then writes a placement that requests the repair, and the chosen
// node carries it out (survivor.go). The system partition cannot record its own repair, so
// system.go uses direct calls instead. See docs/design/repair.md#repairing-a-partition.
package repairer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/trellisdb/trellis/internal/backoff"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/manager"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/internal/systables"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

const (
	// indexGap is the number of log indexes that a repair skips, so that it reuses no index
	// that only the lost replicas had.
	indexGap = 1 << 32
	// surveyTimeout is the time that a node has to stop its replica and to read its log.
	surveyTimeout = 10 * time.Second
	// openTimeout is the part of surveyTimeout for which a node waits for its replica to open.
	openTimeout = 8 * time.Second
	// placementAttempts limits the attempts to write a repair's placement. The leader of the system
	// partition can change the placement concurrently, for example to replace the lost nodes.
	placementAttempts = 5
	// placementDelay is the time between the attempts, in which the nodes open their new replicas.
	placementDelay = time.Second
)

// Host is the interface through which a [Repairer] accesses its node.
type Host interface {
	// ReopenSystem closes the local replica of the system partition, calls change, and opens the
	// replica again under its stored number. It returns a Conflict error, and changes nothing, unless
	// the replica has the given number.
	ReopenSystem(ctx context.Context, number uint32, change func() error) error
	// Go runs f in a goroutine, unless the node is stopping. The node cancels the context and waits
	// for f before it closes its replicas.
	Go(f func(context.Context))
	// ApplyVerdicts waits for the latest verification of partition p, and then stops the local
	// replicas that have been rejected.
	ApplyVerdicts(ctx context.Context, p entity.Partition) error
	// ApplicationNames returns the names of the applications in each partition.
	ApplicationNames() (map[entity.Partition][]string, error)
}

// Config configures a [Repairer].
type Config struct {
	Replicas      *replica.Set
	Tables        *systables.Reader
	Members       *membership.Tracker
	Links         *links.Set
	Disk          *diskspace.Monitor
	Manager       *manager.Manager
	Store         *storage.Store
	Dir           string // the data directory
	Log           *slog.Logger
	Stopping      func() bool            // reports whether the node is shutting down or has halted
	Poll          time.Duration          // interval at which the progress of a repair is checked
	MinLeaderless time.Duration          // time for which a partition must have had no leader
	BeforeCommand func(*command.Command) // see [recovery.Survivor.BeforeCommand]
}

// Repairer carries out a node's share of the repairs. It is safe for concurrent use.
type Repairer struct {
	cfg      Config
	host     Host
	rebuilds sync.Map // maps an entity.Partition to its running or failed *rebuild
	uploads  sync.Map // maps an entity.Partition to the *upload of a running restore
}

// New returns a Repairer.
func New(cfg Config, host Host) *Repairer { return &Repairer{cfg: cfg, host: host} }

// Options are the parameters of [Repairer.Repair]. A node is specified by its ID or its name.
type Options struct {
	AcceptDataLoss bool     // if false, Repair only returns its plan
	Lost           []string // nodes that will not return, which the repair removes from the cluster
	// Keep, if not empty, is the node whose replica is kept. The partition may then have a leader.
	Keep string
	// Empty recreates a partition that has no usable replica, from Snapshot if that is not nil.
	Empty    bool
	Snapshot io.Reader
}

func isNamed(id entity.NodeID, name string) bool { return string(id) == name || id.Name() == name }

// RepairPlan describes the repair of a partition.
type RepairPlan struct {
	Partition    entity.Partition `json:"partition"`
	Applications []string         `json:"applications" doc:"names of the partition's applications"`
	Replicas     []Survivor       `json:"replicas" doc:"replicas on the responding nodes, best first"`
	Node         entity.NodeID    `json:"node" doc:"node that rebuilds the partition; empty if there is none"`
	Removes      []entity.NodeID  `json:"removes,omitempty" doc:"lost nodes, which the repair removes permanently"`
	Losses       []string         `json:"losses" doc:"descriptions of the data that the repair can lose"`
	Obstacles    []string         `json:"obstacles" doc:"reasons why the repair cannot start yet"`
	NextSteps    []string         `json:"nextSteps,omitempty" doc:"what other partitions need after a repair of the system partition"`
	Repaired     bool             `json:"repaired" doc:"false for a dry run"`
	Discarded    string           `json:"discarded,omitempty" doc:"file on the node to which the repair has moved log entries"`

	ahead []string // nodes that may have acknowledged writes that the chosen replica lacks
}

// err returns a Conflict error if the plan has obstacles.
func (p *RepairPlan) err() error {
	if len(p.Obstacles) == 0 {
		return nil
	}
	return fault.New(fault.Conflict, "cannot repair partition %d: %s", p.Partition, strings.Join(p.Obstacles, "; "))
}

// Repair rebuilds a partition from its most complete replica, and waits until the partition has a
// leader. A repair of the system partition needs no quorum.
//
// It returns a Conflict error if the plan has obstacles, an EntityNotFound error if the partition
// does not exist, and a Timeout error if ctx expires while the repair continues. After an
// error, replicas may remain stopped until Repair is called again.
func (rp *Repairer) Repair(ctx context.Context, p entity.Partition, opts Options) (RepairPlan, error) {
	if opts.Empty && (p == entity.System || opts.Keep != "") {
		return RepairPlan{}, fault.New(fault.IllegalArgument, "only an application partition can be recreated or restored, and no replica can then be kept")
	}
	s, err := rp.survey(ctx, p, opts, func(entity.NodeID) rpc.Survey { return rpc.Survey{} })
	if err != nil {
		return RepairPlan{}, err
	}
	plan := s.plan(rp.cfg.MinLeaderless)
	if !opts.AcceptDataLoss {
		return plan, nil
	}
	if err := plan.err(); err != nil {
		return plan, err
	}
	var snapshot *upload
	if opts.Snapshot != nil {
		snapshot, err = rp.receive(ctx, p, opts.Snapshot)
		if err != nil {
			return plan, err
		}
		defer rp.discard(p, snapshot)
	}
	if p != entity.System { // The rebuild of the system partition removes the lost nodes itself.
		for _, id := range plan.Removes {
			if err := rp.cfg.Manager.RemoveMember(ctx, id, true); err != nil {
				return plan, err
			}
		}
	}
	next, err := rp.requestRebuild(ctx, s, &plan, snapshot)
	if err == nil {
		plan.Discarded, err = rp.awaitRepair(ctx, &next)
	}
	plan.Repaired = err == nil
	return plan, err
}

// requestRebuild stops the replicas, updates plan, and tells the chosen node to rebuild the
// partition. It returns the placement that requests the repair. snapshot may be nil.
func (rp *Repairer) requestRebuild(ctx context.Context, s *survey, plan *RepairPlan, snapshot *upload) (next entity.Placement, err error) {
	p := plan.Partition
	announced := *plan
	lastRepair := s.placement.Repair.Number
	for range placementAttempts {
		s, err = rp.stopReplicas(ctx, s, plan)
		if err != nil {
			return next, err
		}
		if p != entity.System && s.placement.Repair.Number != lastRepair {
			return next, fault.New(fault.Conflict, `another repair of partition %d has started; see "trellis cluster status"`, p)
		}
		// Plan again, because the logs could grow until the replicas stopped.
		*plan = s.plan(0)
		plan.Removes = announced.Removes
		if slices.ContainsFunc(plan.ahead, func(id string) bool { return !slices.Contains(announced.ahead, id) }) {
			plan.Obstacles = append(plan.Obstacles, "it could now lose more than its plan has stated; review the new plan")
		}
		if err = plan.err(); err != nil {
			break
		}
		if snapshot != nil {
			plan.Node = rp.cfg.Members.Self()
		}
		next = s.repairedPlacement(plan, snapshot)
		rp.cfg.Log.Warn("repairing partition", "partition", p, "node", plan.Node, "empty", s.opts.Empty, "index", next.Repair.Index)
		if p == entity.System {
			return next, rp.requestSystemRebuild(ctx, plan, &next)
		}
		err = rp.cfg.Manager.SetPlacements(ctx, []entity.Placement{next})
		if !fault.Is(err, fault.Conflict) || !backoff.Sleep(ctx, placementDelay) {
			return next, err
		}
	}
	return next, fault.New(fault.Conflict, "%v; some replicas stay stopped until you repeat the repair", err)
}

// stopReplicas durably stops the replicas that s has found, so that their group cannot commit
// again, and returns a new survey.
func (rp *Repairer) stopReplicas(ctx context.Context, s *survey, plan *RepairPlan) (*survey, error) {
	p := plan.Partition
	keeps := s.opts.Keep != ""
	// A later survey can read the placement of another repair, whose replica must keep running.
	request := rpc.Survey{StopBelow: s.placement.Next, Force: keeps || s.opts.Empty}
	stop := func(entity.NodeID) rpc.Survey { return request }
	if p == entity.System {
		stop = s.renumbering()
	}
	steps := []func(entity.NodeID) rpc.Survey{stop}
	if keeps {
		// The kept replica has all acknowledged writes if it is the leader until the others have stopped.
		only := func(isKept bool) func(entity.NodeID) rpc.Survey {
			return func(id entity.NodeID) rpc.Survey {
				if (id == plan.Node) == isKept {
					return stop(id)
				}
				return rpc.Survey{}
			}
		}
		steps = []func(entity.NodeID) rpc.Survey{only(false), only(true)}
		if err := rp.makeLeader(ctx, s, plan.Node); err != nil {
			return nil, err
		}
	}
	for _, step := range steps {
		next, err := rp.survey(ctx, p, s.opts, step)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(plan.Replicas, func(r Survivor) bool { return next.responses[r.Node].Node == "" }) {
			return nil, fault.New(fault.Conflict, "failed to stop all replicas of partition %d; see the log of node %s, and repeat the repair", p, rp.cfg.Members.Self())
		}
		next.stopped, s = true, next
	}
	return s, nil
}

// makeLeader transfers the leadership to the replica on the given node, if s has found a leader.
func (rp *Repairer) makeLeader(ctx context.Context, s *survey, id entity.NodeID) (err error) {
	p := s.placement.Partition
	if !slices.ContainsFunc(s.rank(), func(r Survivor) bool { return r.Leads }) {
		return nil
	}
	deadline := time.Now().Add(replica.ChangeTimeout)
	for !s.responses[id].Leads {
		if !backoff.Sleep(ctx, rp.cfg.Poll) || time.Now().After(deadline) {
			return fault.New(fault.Conflict, "node %s has not become the leader of partition %d, so it may lack writes; "+
				"no replica was stopped; repeat the repair when the node has caught up", id, p)
		}
		s, err = rp.survey(ctx, p, s.opts, func(entity.NodeID) rpc.Survey { return rpc.Survey{TransferTo: id} })
		if err != nil {
			return err
		}
	}
	return nil
}

// awaitRepair waits until the repair that pl requests is complete, and returns the path of the file
// with the discarded entries, if any.
func (rp *Repairer) awaitRepair(ctx context.Context, pl *entity.Placement) (string, error) {
	p := pl.Partition
	target := pl.Replicas[0].Node
	for backoff.Sleep(ctx, rp.cfg.Poll) && !rp.cfg.Stopping() {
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
		if s.Number < pl.Repair.Number {
			continue
		}
		if now, err := rp.cfg.Tables.CurrentPlacement(ctx, p); err == nil && now.Formed && now.Repair.Number >= pl.Repair.Number {
			return s.Discarded, nil
		}
	}
	return "", fault.New(fault.Timeout, "node %s is still repairing partition %d; see its log", target, p)
}

// survey sends each member the request that query returns for it. It includes the members without a
// planned replica, because the placement may have changed since the group lost its leader, and the
// nodes that only a replica's configuration lists.
func (rp *Repairer) survey(ctx context.Context, p entity.Partition, opts Options, query func(entity.NodeID) rpc.Survey) (*survey, error) {
	s, err := rp.readTables(ctx, p)
	if err != nil {
		return nil, err
	}
	s.opts = opts
	var pending, queried []entity.NodeID
	for _, m := range s.members {
		if m.State != entity.Removed || rp.cfg.Members.Alive(m.ID) {
			pending = append(pending, m.ID)
		}
		queried = append(queried, m.ID)
	}
	for len(pending) > 0 {
		responses := make([]Survivor, len(pending))
		var wg sync.WaitGroup
		for i, id := range pending {
			wg.Go(func() {
				q := query(id)
				q.Partition = p
				response, err := rp.surveyNode(ctx, id, q)
				if err != nil {
					rp.cfg.Log.Warn("failed to query replica for a repair", "partition", p, "node", id, "error", err)
					return
				}
				responses[i] = response
			})
		}
		wg.Wait()
		pending = nil
		for _, r := range responses {
			// A replica of the system partition may not have learned of the verdict, or may be renumbered.
			if p == entity.System && slices.ContainsFunc(s.verification.Rejected, func(server string) bool { return strings.HasPrefix(server, string(r.Node)+"#") }) {
				r.Failure = &replica.Failure{Cause: replica.CauseMismatch}
			}
			if r.Node != "" {
				s.responses[r.Node] = r
			}
			for _, id := range r.Group {
				if !slices.Contains(queried, id) {
					pending, queried = append(pending, id), append(queried, id)
				}
			}
		}
	}
	return s, nil
}

// readTables returns a survey without responses. For the system partition, its tables may be stale.
func (rp *Repairer) readTables(ctx context.Context, p entity.Partition) (_ *survey, err error) {
	s := &survey{responses: map[entity.NodeID]Survivor{}}
	if p != entity.System {
		if _, err := rp.cfg.Tables.CurrentPlacement(ctx, p); err != nil {
			return nil, err
		}
	}
	s.table, err = rp.cfg.Tables.Placements()
	if err != nil {
		return nil, err
	}
	if int(p) >= len(s.table) {
		return nil, fault.New(fault.EntityNotFound, "partition %d does not exist", p)
	}
	s.placement = &s.table[p]
	s.members, _, err = rp.cfg.Tables.Members()
	verified, verifiedErr := rp.cfg.Tables.Verifications()
	s.verification = verified[p]
	s.isAlive = rp.cfg.Members.Alive
	applications, appsErr := rp.host.ApplicationNames()
	s.applications = applications
	return s, errors.Join(err, verifiedErr, appsErr)
}

func (rp *Repairer) surveyNode(ctx context.Context, id entity.NodeID, q rpc.Survey) (s Survivor, err error) {
	ctx, cancel := context.WithTimeout(ctx, surveyTimeout)
	defer cancel()
	if id == rp.cfg.Members.Self() {
		return rp.ServeSurvey(ctx, q)
	}
	client, err := rp.cfg.Links.Client(id)
	if err != nil {
		return s, err
	}
	err = client.Survey(ctx, q, &s)
	if err != nil {
		return s, err
	}
	if s.Node != id {
		return s, fmt.Errorf("node %s has responded at the address of node %s", s.Node, id)
	}
	return s, nil
}
