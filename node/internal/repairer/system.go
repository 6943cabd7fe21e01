package repairer

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/node/recovery"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Every request needs a replica of the system partition, so a repair cannot stop these replicas.
// It gives each a new number instead, which no Raft configuration contains. Such a replica can be
// read, but neither votes nor appends. The chosen replica then founds a new group, whose placement
// lists the others under their new numbers, and its snapshot replaces their states. An interrupted
// repair can be repeated, because each replica keeps its log until then.

// renumbering returns the request that takes a node's replica out of its group.
func (s *survey) renumbering() func(entity.NodeID) rpc.Survey {
	requests := map[entity.NodeID]rpc.Survey{}
	for i, r := range s.rank() {
		requests[r.Node] = rpc.Survey{Number: r.Number, Renumber: s.unusedNumber() + uint32(i)}
	}
	return func(id entity.NodeID) rpc.Survey { return requests[id] }
}

// requestSystemRebuild adds the other survivors to the placement next, and sends it to the chosen
// node.
func (rp *Repairer) requestSystemRebuild(ctx context.Context, plan *RepairPlan, next *entity.Placement) error {
	next.Formed = true
	for _, r := range plan.Replicas[1:] {
		next.Replicas = append(next.Replicas, entity.Replica{Node: r.Node, Number: r.Number})
	}
	rebuild := rpc.SystemRebuild{Placement: *next, Lost: plan.Removes}
	for _, r := range plan.Replicas {
		response, err := rp.surveyNode(ctx, r.Node, rpc.Survey{Activations: true})
		if err != nil {
			return fault.New(fault.Conflict, "failed to read the moves on node %s: %v; repeat the repair", r.Node, err)
		}
		rebuild.Activations = append(rebuild.Activations, response.Activations...)
	}
	_, err := rp.surveyNode(ctx, plan.Node, rpc.Survey{Number: next.Repair.From, Rebuild: &rebuild})
	return err
}

// changeSystem carries out the renumbering that q requests, or starts the rebuild.
func (rp *Repairer) changeSystem(ctx context.Context, q rpc.Survey) error {
	if q.Renumber != 0 {
		return rp.host.ReopenSystem(ctx, q.Number, func() error { return rp.cfg.Store.Renumber(entity.System, q.Renumber) })
	}
	if q.Rebuild == nil {
		return nil
	}
	s := recovery.Survivor{
		Store: rp.cfg.Store, Partition: entity.System, Log: rp.cfg.Log, BeforeCommand: rp.cfg.BeforeCommand,
		Adjust: func(state *storage.State) error {
			return raftfsm.RepairSystem(state, q.Rebuild.Placement, q.Rebuild.Lost, q.Rebuild.Activations)
		},
		MayDiscard: func(failed *raftfsm.ApplyError) error { return failed },
	}
	repair := q.Rebuild.Placement.Repair
	rp.startRebuild(entity.System, repair, func(ctx context.Context) error {
		return rp.host.ReopenSystem(ctx, q.Number, func() error { return s.Rebuild(ctx, repair) })
	})
	return nil
}

// activations lists the activations in the local replicas that are not corrupt.
func (rp *Repairer) activations() (all []entity.Activation, err error) {
	numbers, err := rp.cfg.Store.Replicas()
	for p := range numbers {
		list, readErr := recovery.Activations(rp.cfg.Store, p)
		if !fault.Is(readErr, fault.Corrupt) {
			all, err = append(all, list...), errors.Join(err, readErr)
		}
	}
	return all, err
}

// describeSystemRepair explains what a loss in the system partition means, and what the removal of
// the lost nodes does to the application partitions.
func (s *survey) describeSystemRepair(plan *RepairPlan) {
	if len(plan.ahead) > 0 {
		plan.Losses[0] += " This partition stores organizations, administrators, their credentials and the list of applications. An application whose creation is lost also loses its data."
	}
	var needRepair []string
	for _, pl := range s.table[1:] {
		survivors := 0
		for _, r := range pl.Replicas {
			if _, responded := s.responses[r.Node]; responded {
				survivors++
			}
		}
		switch {
		case survivors == 0:
			names := cmp.Or(strings.Join(s.applications[pl.Partition], ", "), "none")
			plan.Losses = append(plan.Losses, fmt.Sprintf("Partition %d, unless you restore it from a backup, because the remaining nodes have no replica of it. Its applications: %s.", pl.Partition, names))
			plan.NextSteps = append(plan.NextSteps, fmt.Sprintf("trellis restore --partition %d --from STORE", pl.Partition))
		case 2*survivors <= len(pl.Replicas):
			needRepair = append(needRepair, fmt.Sprint(pl.Partition))
		}
	}
	if len(needRepair) > 0 {
		plan.NextSteps = slices.Insert(plan.NextSteps, 0, "trellis cluster repair "+strings.Join(needRepair, " "))
	}
}
