package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// clusterRoutes returns the superuser's routes for the cluster, its backups and its tasks. Their
// handlers are in this package because they need the node itself.
func (s *Server) clusterRoutes() []route.Route {
	placeholders := map[string]string{"partition": "number of the partition", "node": "ID or name of the node"}
	return []route.Route{{
		Pattern: "GET /system/cluster", Handle: s.showCluster,
		Allow: route.Superuser, Audit: route.NotAudited, Flags: route.Diagnostic,
		Doc: "Returns the cluster's health, its problems, its nodes and the placement of its partitions. `unreachable` lists the pairs " +
			"of live nodes in which `from` cannot reach the cluster port of `to`.",
		Response: route.Result[ClusterView]{},
	}, {
		Pattern: "PUT /system/cluster/settings", Handle: s.setClusterSettings, Allow: route.Superuser, Audit: "cluster.settings",
		Doc: "Changes one setting of the cluster. Replicas and partitions are added in the background. Adding partitions returns 409 " +
			"while a member is down.",
		Request: clusterSettingsRequest{}, Response: route.Result[ClusterSettings]{}, Example: `{"replicas": 5}`,
	}, {
		Pattern: "POST /system/cluster/moves", Handle: s.startMove, Allow: route.Superuser, Audit: "cluster.move",
		Doc: "Starts moving an application to another partition. Returns 409 if the application is deleted or has an unfinished move, " +
			"if either partition is copying another application, or if a node of the target lacks twice the application's size.",
		Request: MoveRequest{}, Response: route.Result[MoveView]{}, Status: http.StatusAccepted, Example: `{"application": "acme/shop", "to": 7}`,
	}, {
		Pattern: "GET /system/cluster/moves", Handle: s.listMoves, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Lists the running moves and the last 100 finished ones, oldest first.", Response: route.Result[[]MoveView]{},
	}, {
		Pattern: "DELETE /system/cluster/moves/{id}", Handle: s.cancelMove, Allow: route.Superuser, Audit: "cluster.move.cancel",
		Doc:          "Cancels a move. Returns 409 unless its state is `copying`.",
		Placeholders: map[string]string{"id": "ID of the move"}, Response: route.Result[MoveView]{},
	}, {
		Pattern: "GET /system/cluster/verify/{partition}", Handle: s.verify, Allow: route.Superuser, Audit: "cluster.verify",
		Doc:          "Compares the data of all replicas of a partition. A replica that differs from a majority is replaced.",
		Placeholders: placeholders, Response: route.Result[Verification]{},
	}, {
		Pattern: "POST /system/cluster/repair/{partition}", Handle: s.repair,
		Allow: route.Superuser, Audit: "cluster.repair", Flags: route.Diagnostic,
		Doc: "Describes how a partition can be rebuilt from one of its replicas. With `acceptDataLoss`, carries out the repair " +
			"and waits for it, or returns 409 if there are `obstacles`. A repair of partition 0 needs no quorum.",
		Placeholders: placeholders, Params: repairParams{}, Response: route.Result[node.RepairPlan]{},
	}, {
		Pattern: "POST /system/cluster/restore/{partition}", Handle: s.restorePartition,
		Allow: route.Superuser, Audit: "cluster.restore", Flags: route.Upload,
		Doc: "Replaces an application partition that has no usable replica with the snapshot in the body, which must be sent with " +
			"chunked encoding if it is larger than a file may be. Used by `trellis restore --partition`.",
		Placeholders: placeholders, Params: lossParams{}, Request: route.Media("application/octet-stream"), Response: route.Result[node.RepairPlan]{},
	}, {
		Pattern: "PUT /system/cluster/resume", Handle: s.resume, Allow: route.Superuser, Audit: "cluster.resume",
		Doc:      "Resumes a restored cluster, which then sends webhooks, emails and notifications, runs queued function calls and deletes objects.",
		Response: route.Envelope{},
	}, {
		Pattern: "PUT /system/cluster/nodes/{node}/drain", Handle: s.setState(entity.Draining),
		Allow: route.Superuser, Audit: "cluster.drain",
		Doc: "Moves the replicas of a node to other nodes.", Placeholders: placeholders,
		Response: route.Result[StateChange]{},
	}, {
		Pattern: "PUT /system/cluster/nodes/{node}/activate", Handle: s.setState(entity.Active),
		Allow: route.Superuser, Audit: "cluster.activate",
		Doc: "Returns a drained node to service.", Placeholders: placeholders, Response: route.Result[StateChange]{},
	}, {
		Pattern: "DELETE /system/cluster/nodes/{node}", Handle: s.setState(entity.Removed),
		Allow: route.Superuser, Audit: "cluster.remove",
		Doc:          "Removes a node permanently. Returns 409, even with `force`, if no other node is active and alive.",
		Placeholders: placeholders,
		Params:       removeNodeParams{}, Response: route.Result[StateChange]{},
	}, {
		Pattern: "GET /system/applications", Handle: s.listApplications,
		Allow: route.Superuser, Audit: route.NotAudited, Flags: route.Diagnostic,
		Doc:    "Lists the applications with their partition, storage usage and request rates in the whole cluster.",
		Params: applicationsParams{}, Response: route.Result[ApplicationPage]{},
	}, {
		Pattern: "GET /system/backup", Handle: s.sendBackup, Allow: route.Superuser, Audit: "backup.download",
		Doc:      "Downloads a backup of all data in the cluster. Used by `trellis backup`.",
		Response: route.Media(backupType),
	}, {
		Pattern: "GET /system/backups", Handle: s.listBackups,
		Allow: route.Superuser, Audit: route.NotAudited, Flags: route.Diagnostic,
		Doc: "Lists the scheduled backups and the ranges of time to which the cluster can be restored. If the store cannot be read, " +
			"`data.error` contains the cause.",
		Response: route.Result[backupList]{},
	}, {
		Pattern: "POST /system/files/move", Handle: s.moveFiles, Allow: route.Superuser, Audit: "files.move",
		Doc: "Starts a task in each partition that moves the files stored in the cluster to the object store. `GET /system/tasks` " +
			"lists the tasks until they finish.",
		Response: route.Result[FileMove]{},
	}, {
		Pattern: "GET /system/tasks", Handle: s.showTasks, Allow: route.Superuser, Audit: route.NotAudited,
		Doc: "Lists the background tasks of the cluster, failed tasks first.", Response: route.Result[clusterTasks]{},
	}, {
		Pattern: "PUT /system/tasks/{task}/retry", Handle: s.changeTask("retry task"), Allow: route.Superuser, Audit: "task.retry",
		Doc: "Retries a failed task immediately.", Response: route.Result[taskReference]{},
	}, {
		Pattern: "DELETE /system/tasks/{task}", Handle: s.changeTask("cancel task"), Allow: route.Superuser, Audit: "task.cancel",
		Doc: "Cancels a task in any state.", Response: route.Result[taskReference]{},
	}}
}

// setState returns a handler that sets a node's membership state.
func (s *Server) setState(state entity.MemberState) route.Handler {
	return func(c *route.Call) (*wire.Response, error) {
		force, err := boolParam(c, "force")
		if err != nil {
			return nil, err
		}
		if force {
			c.Req.Audit.Detail = "forced"
		}
		m, err := s.Node.FindMember(c.Req.Context(), c.Segment("node"))
		if err == nil {
			err = s.Node.SetMemberState(c.Req.Context(), m.ID, state, force)
		}
		if err != nil {
			return nil, err
		}
		change := StateChange{Node: string(m.ID), State: state.String()}
		if state == entity.Draining {
			status, err := s.Node.ClusterStatus(c.Req.Context())
			if err != nil {
				return nil, err
			}
			change.Stuck = status.StuckPartitions(m.ID)
		}
		return wire.Management("set state of node").Field("status", "ok").Field("data", change), nil
	}
}

// ClusterSettings is the response of PUT /system/cluster/settings.
type ClusterSettings struct {
	Replicas    uint32 `json:"replicas,omitempty" doc:"present if the request has set it"`
	Partitions  uint32 `json:"partitions,omitempty" doc:"present if the request has set it"`
	ActiveNodes int    `json:"activeNodes" doc:"upper bound of the number of replicas that a partition gets"`
}

func (s *Server) setClusterSettings(c *route.Call) (*wire.Response, error) {
	body, err := c.Req.JSON()
	if err != nil {
		return nil, err
	}
	var settings map[string]uint32
	if json.Unmarshal(body, &settings) != nil || len(settings) != 1 || settings["replicas"]+settings["partitions"] == 0 {
		return nil, fault.New(fault.IllegalArgument, `body must be {"replicas": 3}, {"replicas": 5} or {"partitions": N} with a positive N`)
	}
	result := ClusterSettings{Replicas: settings["replicas"], Partitions: settings["partitions"]}
	members, err := s.Node.Members()
	if err != nil {
		return nil, err
	}
	for _, m := range members {
		if m.State == entity.Active {
			result.ActiveNodes++
		}
	}
	if result.Partitions != 0 {
		c.Req.Audit.Detail = fmt.Sprint("partitions=", result.Partitions)
		_, err = proposePlanned(c, func() (command.Op, error) { return s.Node.PlanPartitions(c.Req.Context(), result.Partitions) })
	} else {
		c.Req.Audit.Detail = fmt.Sprint("replicas=", result.Replicas)
		err = s.Node.SetReplication(c.Req.Context(), result.Replicas)
	}
	if err != nil {
		return nil, err
	}
	return wire.Management("set cluster settings").Field("status", "ok").Field("data", result), nil
}

// StateChange is the response to a change of a node's state.
type StateChange struct {
	Node  string `json:"node"`
	State string `json:"state"`
	// Stuck lists the partitions whose replicas cannot be moved off a draining node. This happens
	// when every other node is down, is draining, lacks disk space or already has a replica of the
	// partition.
	Stuck []entity.Partition `json:"stuck,omitempty"`
}

// ClusterView is the response of GET /system/cluster.
type ClusterView struct {
	Verdict  string    `json:"verdict,omitempty" enum:"healthy,degraded,unavailable" doc:"unavailable if any partition cannot serve reads or writes"`
	Summary  string    `json:"summary,omitempty" doc:"numbers of ready nodes, partitions with a leader and tolerated failures, as text"`
	Problems []Problem `json:"problems,omitempty" doc:"problems, advice and notes, most severe first"`

	Cluster    string          `json:"cluster"`
	Protocol   uint32          `json:"protocol"`
	Paused     bool            `json:"paused" doc:"whether the cluster has been restored and not yet resumed"`
	Replicas   int             `json:"replicas" doc:"number of replicas per application partition, if there are enough nodes"`
	Missing    []string        `json:"missing" doc:"IDs of the members that did not respond"`
	Nodes      []NodeView      `json:"nodes"`
	Partitions []PartitionView `json:"partitions"`
	// Unreachable lists the broken links that the responding nodes report.
	Unreachable []BrokenLink `json:"unreachable"`

	OpenByDefault []string `json:"openByDefault,omitempty" doc:"applications whose unrestricted access no administrator has chosen"`

	Resealed      bool   `json:"resealed" doc:"whether all nodes encrypt with the same key, and no stored value needs another key"`
	ResealPending string `json:"resealPending,omitempty" doc:"reason why resealed is false"`
	ResealError   string `json:"resealError,omitempty" doc:"describes a stored value that cannot be re-encrypted"`

	SurvivesZoneLoss *bool    `json:"survivesZoneLoss,omitempty" doc:"whether every partition keeps a majority without any one zone; omitted if no node has a zone"`
	CriticalZones    []string `json:"criticalZones,omitempty" doc:"zones without which some partition has no majority"`
}

// BrokenLink reports that the node From gets no response from the cluster port of the live node To.
type BrokenLink struct {
	From string `json:"from"`
	To   string `json:"to"`
}

// NodeView describes a node in a [ClusterView].
type NodeView struct {
	ID       string `json:"id"`
	Name     string `json:"name"`
	State    string `json:"state" enum:"active,draining,removed"`
	Alive    bool   `json:"alive"`
	Ready    bool   `json:"ready" doc:"whether the node can serve or forward requests"`
	CaughtUp bool   `json:"caughtUp" doc:"whether all of the node's replicas are up to date"`
	DiskFull bool   `json:"diskFull"`
	// AcceptedWrites is set while the disk is full, to "sign-ins and deletes", "deletes" or "none".
	AcceptedWrites string  `json:"acceptedWrites,omitempty"`
	ClusterAddr    string  `json:"clusterAddr"`
	GossipAddr     string  `json:"gossipAddr"`
	HTTPAddr       string  `json:"httpAddr"`
	Zone           string  `json:"zone,omitempty"`
	KeyID          string  `json:"keyId,omitempty" doc:"ID of the key with which the node encrypts stored secrets"`
	Version        string  `json:"version"`
	Protocol       uint32  `json:"protocol"`
	Joined         int64   `json:"joined" doc:"milliseconds since the Unix epoch"`
	Replicas       int     `json:"replicas"`
	Leads          int     `json:"leads"`
	Bytes          uint64  `json:"bytes" doc:"estimated size of the node's replicas"`
	Weight         float64 `json:"weight" doc:"sum of the weights of the node's replicas"`
	// FreeBytes is the node's free disk space, including its reserve. It is nil if unknown.
	FreeBytes *uint64 `json:"freeBytes,omitempty"`

	ClockProblem   string `json:"clockProblem,omitempty" doc:"set if the node's clock does not agree with a majority within a minute"`
	ClockOffset    *int64 `json:"clockOffsetMs,omitempty" doc:"time by which the node's clock is ahead of the median of all clocks; absent if unknown"`
	clocksDisagree bool   // whether ClockProblem concerns all clocks instead of this node's

	NotReady        string  `json:"notReady,omitempty" doc:"reason why a responding node is not ready"`
	DiskLatency     float64 `json:"diskLatencyMs,omitempty" doc:"typical duration of the node's recent syncs; absent if unknown"`
	SlowDisk        bool    `json:"slowDisk,omitempty"`
	SchedulingDelay float64 `json:"schedulingDelayMs,omitempty" doc:"99th percentile of the time for which work has recently waited for a CPU"`

	DownSince int64          `json:"downSince,omitempty" doc:"start of the node's current outage, in milliseconds since the Unix epoch"`
	DiskFault node.DiskFault `json:"diskFault,omitempty" enum:"rolled_back,corrupt,other_cluster,removed,repaired_separately" doc:"reason why the node cannot run on its data directory"`
}

// PartitionView describes a partition in a [ClusterView].
type PartitionView struct {
	Partition uint32        `json:"partition"`
	Leader    string        `json:"leader" doc:"ID of the leader's node; empty if no leader is known"`
	Survives  int           `json:"survives" doc:"number of additional node failures that the partition can tolerate"`
	Bytes     uint64        `json:"bytes" doc:"estimated size of the largest replica"`
	FileBytes uint64        `json:"fileBytes,omitempty" doc:"estimated part of bytes that files use; absent for a partition below 128 MiB"`
	Apply     float64       `json:"apply" doc:"fraction of the last hour that was spent applying writes"`
	Weight    float64       `json:"weight" doc:"share of all bytes plus share of all apply time"`
	Replicas  []ReplicaView `json:"replicas"`
	Repairing bool          `json:"repairing,omitempty" doc:"whether a repair is in progress"`
	// Archive is the state of the partition's log archive. It is nil unless the leader archives logs.
	Archive *node.ArchiveStatus `json:"archive,omitempty"`

	Verification *entity.Verification `json:"verification,omitempty" doc:"absent until the replicas have been compared"`

	Utilization float64            `json:"utilization" doc:"fraction of the last 30 seconds for which writes occupied an application partition"`
	Saturated   bool               `json:"saturated" doc:"whether the utilization is at least 0.5"`
	Heaviest    []ApplicationShare `json:"heaviest,omitempty" doc:"applications that cause the most work in a saturated partition"`
	Pending     bool               `json:"pending,omitempty" doc:"whether an added partition still waits for its first leader or timeline"`
	DedicatedTo string             `json:"dedicatedTo,omitempty" doc:"application for which the partition is reserved"`
}

// ReplicaView describes a replica in a [PartitionView].
type ReplicaView struct {
	Node   string `json:"node"`
	Role   string `json:"role" doc:"leader, follower, nonvoter or failed; missing if the node did not report the replica"`
	Wanted bool   `json:"wanted" doc:"whether the placement table includes the replica; if false, it is being removed"`

	Applied   *uint64 `json:"applied,omitempty" doc:"index of the last applied log entry; absent if the replica is missing or has failed"`
	Lag       *uint64 `json:"lag,omitempty" doc:"number of log entries by which the replica is behind the leader's commit index; absent without applied or without a leader"`
	SlowApply int64   `json:"slowApplyMs,omitempty" doc:"time spent on the current log entries, if that is unusually long"`

	Failure  *node.Failure `json:"failure,omitempty" doc:"reason why a failed replica has stopped"`
	Corrupt  string        `json:"corrupt,omitempty" doc:"error from reading a corrupt file of the replica"`
	Rejected bool          `json:"rejected,omitempty" doc:"whether verification has rejected the state of the replica"`

	isNonvoter bool // also set for a missing replica
}

func (s *Server) showCluster(c *route.Call) (*wire.Response, error) {
	v, err := s.clusterView(c.Req.Context())
	if err != nil {
		return nil, err
	}
	return wire.Management("get cluster").Field("data", v), nil
}

func (s *Server) clusterView(ctx context.Context) (ClusterView, error) {
	status, err := s.Node.ClusterStatus(ctx)
	if err != nil {
		return ClusterView{}, err
	}
	v := viewOf(&status)
	v.Paused = s.Node.Paused()
	if err := s.addWriteLoads(&v, &status); err != nil {
		return ClusterView{}, err
	}
	if err := s.addOpenApplications(ctx, &v); err != nil {
		return ClusterView{}, err
	}
	v.diagnose(time.Now(), s.cfg.hasSpareKey())
	return v, nil
}

// resume handles PUT /system/cluster/resume.
func (s *Server) resume(c *route.Call) (*wire.Response, error) {
	if err := s.Node.Resume(c.Req.Context()); err != nil {
		return nil, err
	}
	return wire.Management("resume cluster").Field("status", "ok"), nil
}

func viewOf(s *node.ClusterStatus) ClusterView {
	v := ClusterView{Cluster: s.Cluster.String(), Protocol: s.Protocol, Replicas: s.Replication, Missing: []string{}, Unreachable: []BrokenLink{}, Nodes: []NodeView{}, Partitions: []PartitionView{}}
	v.Resealed = s.Reseal.Resealed
	v.ResealPending = s.Reseal.Pending
	v.ResealError = s.Reseal.Error

	if zones, zoned := s.CriticalZones(); zoned {
		v.SurvivesZoneLoss = new(len(zones) == 0)
		v.CriticalZones = zones
	}
	offsets := s.ClockOffsets()
	for _, m := range s.Members {
		nv := NodeView{
			ID: string(m.ID), Name: m.ID.Name(), State: m.State.String(), Alive: m.Alive, Zone: m.Zone, Version: m.Version,
			ClusterAddr: m.ClusterAddr, GossipAddr: m.GossipAddr, HTTPAddr: m.HTTPAddr, Protocol: m.Protocol, Joined: m.Joined,
		}
		nv.DiskFault = diskFaultOf(s, &m)
		if m.State != entity.Removed {
			nv.DownSince = m.DownSince
		}
		if m.Report == nil && m.State != entity.Removed {
			v.Missing = append(v.Missing, nv.ID)
			nv.Replicas, nv.Bytes = placedOn(s, m.ID)
		}
		if offset, known := offsets[m.ID]; known {
			nv.ClockOffset = new(offset.Milliseconds())
		}
		if m.Report != nil {
			nv.Ready, nv.CaughtUp = m.Report.Serving || m.Report.Ready, m.Report.Ready
			nv.DiskFull = m.Report.DiskFull
			nv.Replicas = len(m.Report.Partitions)
			nv.ClockProblem = m.Report.Clock.Problem()
			nv.clocksDisagree = m.Report.Clock.NoMajority
			nv.SlowDisk = m.Report.SlowDisk
			nv.DiskLatency, nv.SchedulingDelay = milliseconds(m.Report.DiskLatency), milliseconds(m.Report.SchedulingDelay)
			if !nv.Ready {
				nv.NotReady = cmp.Or(m.Report.NotServing, "the node reports no reason")
			}
			for _, to := range m.Report.Unreachable {
				v.Unreachable = append(v.Unreachable, BrokenLink{From: nv.ID, To: string(to)})
			}
			if m.Report.Keys != nil {
				nv.KeyID = m.Report.Keys.KeyID
			}
			if m.Report.Space != nil {
				nv.FreeBytes = &m.Report.Space.Free
				if nv.DiskFull {
					nv.AcceptedWrites = m.Report.Space.Accepts()
				}
			}
			for _, p := range m.Report.Partitions {
				if p.Role == "leader" {
					nv.Leads++
				}
				// A replica that the node has just received has not been measured yet.
				nv.Bytes += cmp.Or(m.Report.Loads[p.Partition].Bytes, s.Loads[p.Partition].Bytes)
				nv.Weight = rounded(nv.Weight + s.Weights[p.Partition].Float())
			}
		}
		v.Nodes = append(v.Nodes, nv)
	}
	for i := range s.Placements {
		v.Partitions = append(v.Partitions, partitionOf(s, &s.Placements[i]))
	}
	return v
}

func milliseconds(d time.Duration) float64 { return rounded(1000 * d.Seconds()) }

// diskFaultOf returns the reason why a missing member has rejected its data directory, if another
// member has observed that.
func diskFaultOf(s *node.ClusterStatus, m *node.MemberStatus) (found node.DiskFault) {
	for _, other := range s.Members {
		if m.Report == nil && other.Report != nil {
			found = cmp.Or(found, other.Report.DiskFaults[m.ID])
		}
	}
	return found
}

// placedOn returns the number and the estimated size of the replicas that the placement table
// assigns to a node.
func placedOn(s *node.ClusterStatus, id entity.NodeID) (replicas int, bytes uint64) {
	for _, p := range s.Placements {
		if _, placed := p.Replica(id); placed {
			replicas++
			bytes += s.Loads[p.Partition].Bytes
		}
	}
	return replicas, bytes
}

func partitionOf(s *node.ClusterStatus, placement *entity.Placement) PartitionView {
	v := PartitionView{Partition: uint32(placement.Partition), Survives: s.FailureTolerance(placement.Partition), Replicas: []ReplicaView{}}
	v.Repairing = placement.IsRepairing()
	load := s.Loads[placement.Partition]
	v.Bytes = load.Bytes
	v.Apply = rounded(load.Apply)
	v.Weight = s.Weights[placement.Partition].Float()
	v.FileBytes = load.FileBytes
	verification, verified := s.Verifications[placement.Partition]
	if verified {
		verification.NoMajority = verification.IsUnresolved(placement)
		v.Verification = &verification
	}
	var commit uint64
	var held []uint64 // last log index of each replica that reported its status
	reported := map[entity.NodeID]bool{}
	for _, m := range s.Members {
		if m.Report == nil {
			continue
		}
		for i := range m.Report.Archive {
			if a := &m.Report.Archive[i]; a.Partition == placement.Partition {
				v.Archive = a
			}
		}
		for _, p := range m.Report.Partitions {
			if p.Partition != placement.Partition {
				continue
			}
			reported[m.ID] = true
			if p.Role == "leader" {
				v.Leader, commit = string(m.ID), p.Commit
			}
			_, wanted := placement.Replica(m.ID)
			v.Replicas = append(v.Replicas, ReplicaView{Node: string(m.ID), Role: p.Role, Wanted: wanted, isNonvoter: p.Role == "nonvoter", Failure: p.Failure, SlowApply: p.SlowApply})
			added := &v.Replicas[len(v.Replicas)-1]
			added.Corrupt, added.Rejected = m.Report.Corrupt[p.Partition], slices.Contains(verification.Rejected, p.Server)
			if p.Failure == nil {
				added.Applied = &p.Applied
			}
			held = append(held, p.Held)
		}
	}
	for _, r := range placement.Replicas {
		if !reported[r.Node] {
			v.Replicas = append(v.Replicas, ReplicaView{Node: string(r.Node), Role: "missing", Wanted: true, isNonvoter: !r.Voter, Rejected: slices.Contains(verification.Rejected, r.ServerID())})
		}
	}
	for i, lastIndex := range held {
		if v.Leader != "" && v.Replicas[i].Failure == nil {
			v.Replicas[i].Lag = new(commit - min(commit, lastIndex))
		}
	}
	return v
}

// statusView is the node's section of the /status response. Unauthenticated clients see only
// whether the node is ready, and ClockProblem.
type statusView struct {
	// ClockProblem is set if the node's clock does not agree with a majority. It is public, because
	// such a node cannot authenticate callers reliably.
	ClockProblem string `json:"clockProblem,omitempty"`

	ID         string                `json:"id,omitempty"`
	Ready      bool                  `json:"ready"`             // whether the node can serve or forward requests
	Missing    []string              `json:"missing,omitempty"` // IDs of the members that gossip reports as down
	Partitions []partitionStatusView `json:"partitions,omitempty"`
	Backups    *backupStatus         `json:"backups,omitempty"` // nil if no backup schedule is configured
}

type partitionStatusView struct {
	Partition uint32 `json:"partition"`
	Role      string `json:"role"`   // leader, follower, nonvoter or failed
	Leader    string `json:"leader"` // ID of the leader's node; empty if no leader is known
	Term      uint64 `json:"term"`
	Applied   uint64 `json:"applied"` // index of the last applied log entry
	Commit    uint64 `json:"commit"`  // index of the last committed log entry
	// Fresh is the time in milliseconds since the replica was last confirmed to be up to date, or
	// -1 if it never was.
	Fresh int64 `json:"freshMs"`
	// SlowApply is the time, in milliseconds, that the state machine has spent so far on the log
	// entries that it is currently applying. It is 0 unless applying them is taking unusually long.
	SlowApply int64 `json:"slowApplyMs,omitempty"`
}

func (s *Server) status(details bool) any {
	report := s.Node.Report()
	v := statusOf(report, details)
	v.ClockProblem = report.Clock.Problem()
	v.Ready = v.Ready && s.started.Load()
	if details {
		members, err := s.Node.Members()
		if err != nil {
			s.log.Warn("failed to read cluster members", "error", err)
		}
		for _, m := range members {
			if !m.Alive {
				v.Missing = append(v.Missing, string(m.ID))
			}
		}
		if v.Backups, err = s.backupStatus(); err != nil {
			s.log.Warn("failed to read backup status", "error", err)
		}
	}
	return v
}

func statusOf(r node.Report, details bool) statusView {
	if !details {
		return statusView{Ready: r.Serving}
	}
	v := statusView{ID: string(r.Node), Ready: r.Serving, Partitions: make([]partitionStatusView, len(r.Partitions))}
	for i, p := range r.Partitions {
		leader, _ := entity.ParseServerID(p.Leader)
		v.Partitions[i] = partitionStatusView{
			Partition: uint32(p.Partition), Role: p.Role, Leader: string(leader.Node),
			Term: p.Term, Applied: p.Applied, Commit: p.Commit, Fresh: p.Fresh, SlowApply: p.SlowApply,
		}
	}
	return v
}

// backupType is the content type of a backup.
const backupType = "application/x-tar"

// sendBackup handles GET /system/backup by streaming a backup of all partitions.
func (s *Server) sendBackup(c *route.Call) (*wire.Response, error) {
	backup, err := s.Node.Backup(c.Req.StreamContext())
	if err != nil {
		return nil, err
	}
	c.Req.Audit.Detail = "with password hashes"
	name := "trellis-" + c.Req.Time().UTC().Format("20060102-150405") + ".tar"
	resp := wire.Stream(backupType, backup).Header("Content-Disposition", `attachment; filename="`+name+`"`)
	if s.warnIfBackupsRevealSecrets() {
		resp.Header(WarningHeader, unprotectedBackupWarning)
	}
	return resp, nil
}
