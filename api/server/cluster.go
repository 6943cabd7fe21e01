package server

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"strconv"

	"github.com/trellisdb/trellis/api/internal/wire"
	"github.com/trellisdb/trellis/node"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
)

// systemRoutes returns the superuser's routes for managing the cluster and its tasks.
func (s *Server) systemRoutes() []wire.Route {
	const cluster, member, tasks = "/system/cluster", "/system/cluster/nodes/{node}", "/system/tasks"
	withNode := func(handle func(*wire.Request, *node.Node) (*wire.Response, error)) wire.Handler {
		return func(req *wire.Request) (*wire.Response, error) { return handle(req, s.Node) }
	}
	return []wire.Route{
		{Method: "GET", Pattern: "/system/backup", Handle: s.sendBackup}, // streams a backup of all partitions
		// This route returns the cluster members, replica placement and node health.
		{Method: "GET", Pattern: cluster, Handle: withNode(showCluster), Diagnostic: true},
		{Method: "PUT", Pattern: cluster + "/settings", Handle: withNode(setClusterSettings)},
		{Method: "GET", Pattern: "/system/applications", Handle: withNode(listApplications), Diagnostic: true},
		// This route compares the state hashes of all replicas of a partition.
		{Method: "GET", Pattern: cluster + "/verify/{partition}", Handle: withNode(verify)},
		{Method: "PUT", Pattern: cluster + "/resume", Handle: withNode(resume)},                   // ends the pause of a restored cluster
		{Method: "PUT", Pattern: member + "/drain", Handle: withNode(setState(entity.Draining))},  // moves the node's replicas to other nodes
		{Method: "PUT", Pattern: member + "/activate", Handle: withNode(setState(entity.Active))}, // cancels a drain
		// This route removes a node permanently. It requires force=true if the node has replicas.
		{Method: "DELETE", Pattern: member, Handle: withNode(setState(entity.Removed))},
		// This route lists each task's state, progress and last error.
		{Method: "GET", Pattern: tasks, Handle: withNode(showTasks)},
		{Method: "PUT", Pattern: tasks + "/{task}/retry", Handle: withNode(changeTask("retry task"))}, // retries a failed task immediately
		{Method: "DELETE", Pattern: tasks + "/{task}", Handle: withNode(changeTask("cancel task"))},   // cancels a task in any state
	}
}

// systemDescriptions returns the API documentation for systemRoutes.
func systemDescriptions() []wire.Description {
	const cluster, member, tasks = "/system/cluster", "/system/cluster/nodes/{node}", "/system/tasks"
	return []wire.Description{
		{Routes: []string{"GET /system/backup"}, Doc: "Downloads a backup of all data in the cluster. Used by `trellis backup`.", Content: backupType},
		{Routes: []string{"GET " + cluster}, Doc: "Returns the nodes of the cluster and the placement of its partitions. `unreachable` lists the pairs of live nodes in which `from` cannot reach the cluster port of `to`.",
			Response: `{"data": {"cluster": "01a2b3c4-5e11-41e7-8000-0242ac110002", "paused": false, "unreachable": [], "nodes": [{"id": "n1-7f3a", "name": "n1", "state": "active", "alive": true, "bytes": 1048576, "weight": 0.375, "freeBytes": 1073741824}], "replicas": 3, "partitions": [{"partition": 1, "leader": "n1-7f3a", "bytes": 1048576, "apply": 0.02, "weight": 0.125}]}}`},
		{Routes: []string{"PUT " + cluster + "/settings"}, Doc: "Sets the number of replicas of each application partition to 3 or 5. The replicas are added or removed in the background.",
			Body: `{"replicas": 5}`, Response: `{"status": "ok", "data": {"replicas": 5, "activeNodes": 5}}`},
		applicationsDescription(),
		backupsDescription(),
		{Routes: []string{"GET " + cluster + "/verify/{partition}"}, Doc: "Compares the data of all replicas of a partition.", Response: `{"data": {"partition": 1, "agree": true}}`},
		{Routes: []string{"PUT " + cluster + "/resume"}, Doc: "Resumes a restored cluster, which then sends webhooks, emails and notifications, runs queued function calls and deletes objects.", Response: `{"status": "ok"}`},
		{Routes: []string{"PUT " + member + "/drain"}, Doc: "Moves the replicas of a node to other nodes.", Response: `{"status": "ok", "data": {"node": "n1-7f3a", "state": "draining"}}`},
		{Routes: []string{"PUT " + member + "/activate"}, Doc: "Returns a drained node to service.", Response: `{"status": "ok", "data": {"node": "n1-7f3a", "state": "active"}}`},
		{Routes: []string{"DELETE " + member}, Doc: "Removes a node permanently. Returns 409, even with `force`, if no other node is active and alive.", Query: []wire.Parameter{{"force", "true", "remove the node even if it has replicas"}},
			Response: `{"status": "ok", "data": {"node": "n1-7f3a", "state": "removed"}}`},
		{Routes: []string{"GET " + tasks}, Doc: "Lists the background tasks of the cluster, failed tasks first."},
		{Routes: []string{"PUT " + tasks + "/{task}/retry"}, Doc: "Retries a failed task immediately.", Response: `{"status": "ok"}`},
		{Routes: []string{"DELETE " + tasks + "/{task}"}, Doc: "Cancels a task in any state.", Response: `{"status": "ok"}`},
	}
}

// Verification is the response of GET /system/cluster/verify.
type Verification struct {
	Partition uint32               `json:"partition"`
	Agree     bool                 `json:"agree"`
	Replicas  []node.ReplicaDigest `json:"replicas"`
}

func verify(req *wire.Request, n *node.Node) (*wire.Response, error) {
	p, err := strconv.ParseUint(req.Segments()[3], 10, 32)
	if err != nil {
		return nil, fault.New(fault.IllegalArgument, "partition must be a number (got %.100q)", req.Segments()[3])
	}
	// Use a separate timeout, because verifying the replicas can take longer than the request
	// timeout.
	ctx, cancel := context.WithTimeout(req.StreamContext(), node.VerifyTimeout)
	defer cancel()
	v := Verification{Partition: uint32(p)}
	if v.Replicas, v.Agree, err = n.Verify(ctx, entity.Partition(p)); err != nil {
		return nil, err
	}
	return wire.Management("verify replicas").Field("data", v), nil
}

// setState returns a handler that sets a node's membership state.
func setState(state entity.MemberState) func(*wire.Request, *node.Node) (*wire.Response, error) {
	return func(req *wire.Request, n *node.Node) (*wire.Response, error) {
		force, err := strconv.ParseBool(req.Query("force"))
		if err != nil && req.HasQuery("force") {
			return nil, fault.New(fault.IllegalArgument, "force must be true or false (got %.100q)", req.Query("force"))
		}
		if force {
			req.Audit.Detail = "forced"
		}
		m, err := n.FindMember(req.Context(), req.Segments()[3])
		if err == nil {
			err = n.SetMemberState(req.Context(), m.ID, state, force)
		}
		if err != nil {
			return nil, err
		}
		change := StateChange{Node: string(m.ID), State: state.String()}
		if state == entity.Draining {
			s, err := n.ClusterStatus(req.Context())
			if err != nil {
				return nil, err
			}
			change.Stuck = s.StuckPartitions(m.ID)
		}
		return wire.Management("set state of node").Field("status", "ok").Field("data", change), nil
	}
}

// ClusterSettings is the response of PUT /system/cluster/settings.
type ClusterSettings struct {
	Replicas    uint32 `json:"replicas"`
	ActiveNodes int    `json:"activeNodes"` // upper bound of the number of replicas that a partition gets
}

func setClusterSettings(req *wire.Request, n *node.Node) (*wire.Response, error) {
	body, err := req.JSON()
	if err != nil {
		return nil, err
	}
	var settings map[string]uint32
	if json.Unmarshal(body, &settings) != nil || len(settings) != 1 || settings["replicas"] == 0 {
		return nil, fault.New(fault.IllegalArgument, `body must be {"replicas": 3} or {"replicas": 5}`)
	}
	result := ClusterSettings{Replicas: settings["replicas"]}
	req.Audit.Detail = fmt.Sprint("replicas=", result.Replicas)
	members, err := n.Members()
	if err != nil {
		return nil, err
	}
	for _, m := range members {
		if m.State == entity.Active {
			result.ActiveNodes++
		}
	}
	if err := n.SetReplication(req.Context(), result.Replicas); err != nil {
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
	Cluster    string          `json:"cluster"`
	Protocol   uint32          `json:"protocol"`
	Paused     bool            `json:"paused"`   // whether the cluster has been restored and not yet resumed
	Replicas   int             `json:"replicas"` // number of replicas per application partition, if there are enough nodes
	Missing    []string        `json:"missing"`  // IDs of the members that did not respond
	Nodes      []NodeView      `json:"nodes"`
	Partitions []PartitionView `json:"partitions"`
	// Unreachable lists the broken links that the responding nodes report.
	Unreachable []BrokenLink `json:"unreachable"`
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
	State    string `json:"state"` // active, draining or removed
	Alive    bool   `json:"alive"`
	Ready    bool   `json:"ready"`    // whether the node can serve or forward requests
	CaughtUp bool   `json:"caughtUp"` // whether all of the node's replicas are up to date
	DiskFull bool   `json:"diskFull"`
	// AcceptedWrites is set while the disk is full, to "sign-ins and deletes", "deletes" or "none".
	AcceptedWrites string  `json:"acceptedWrites,omitempty"`
	ClusterAddr    string  `json:"clusterAddr"`
	GossipAddr     string  `json:"gossipAddr"`
	HTTPAddr       string  `json:"httpAddr"`
	Zone           string  `json:"zone,omitempty"`
	Version        string  `json:"version"`
	Protocol       uint32  `json:"protocol"`
	Joined         int64   `json:"joined"` // milliseconds since the Unix epoch
	Replicas       int     `json:"replicas"`
	Leads          int     `json:"leads"`
	Bytes          uint64  `json:"bytes"`  // estimated size of the node's replicas
	Weight         float64 `json:"weight"` // sum of the weights of the node's replicas
	// FreeBytes is the node's free disk space, including its reserve. It is nil if unknown.
	FreeBytes *uint64 `json:"freeBytes,omitempty"`
}

// PartitionView describes a partition in a [ClusterView].
type PartitionView struct {
	Partition uint32        `json:"partition"`
	Leader    string        `json:"leader"`   // ID of the leader's node; empty if no leader is known
	Survives  int           `json:"survives"` // number of additional node failures that the partition can tolerate
	Bytes     uint64        `json:"bytes"`    // estimated size of the largest replica
	Apply     float64       `json:"apply"`    // fraction of the last hour that was spent applying writes
	Weight    float64       `json:"weight"`   // share of all bytes plus share of all apply time
	Replicas  []ReplicaView `json:"replicas"`
	// Archive is the state of the partition's log archive. It is nil unless the leader archives logs.
	Archive *node.ArchiveStatus `json:"archive,omitempty"`
}

// ReplicaView describes a replica in a [PartitionView].
type ReplicaView struct {
	Node    string `json:"node"`
	Role    string `json:"role"`    // leader, follower or nonvoter; "missing" if the node did not report the replica
	Wanted  bool   `json:"wanted"`  // whether the placement table includes the replica; if false, it is being removed
	Applied uint64 `json:"applied"` // index of the last applied log entry
	Lag     uint64 `json:"lag"`     // number of log entries by which the replica is behind the leader's commit index
}

func showCluster(req *wire.Request, n *node.Node) (*wire.Response, error) {
	s, err := n.ClusterStatus(req.Context())
	if err != nil {
		return nil, err
	}
	v := viewOf(&s)
	v.Paused = n.Paused()
	return wire.Management("get cluster").Field("data", v), nil
}

// resume handles PUT /system/cluster/resume.
func resume(req *wire.Request, n *node.Node) (*wire.Response, error) {
	if err := n.Resume(req.Context()); err != nil {
		return nil, err
	}
	return wire.Management("resume cluster").Field("status", "ok"), nil
}

func viewOf(s *node.ClusterStatus) ClusterView {
	v := ClusterView{Cluster: s.Cluster.String(), Protocol: s.Protocol, Replicas: s.Replication, Missing: []string{}, Unreachable: []BrokenLink{}, Nodes: []NodeView{}, Partitions: []PartitionView{}}
	for _, m := range s.Members {
		nv := NodeView{
			ID: string(m.ID), Name: m.ID.Name(), State: m.State.String(), Alive: m.Alive, Zone: m.Zone, Version: m.Version,
			ClusterAddr: m.ClusterAddr, GossipAddr: m.GossipAddr, HTTPAddr: m.HTTPAddr, Protocol: m.Protocol, Joined: m.Joined,
		}
		if m.Report == nil && m.State != entity.Removed {
			v.Missing = append(v.Missing, nv.ID)
			nv.Replicas, nv.Bytes = placedOn(s, m.ID)
		}
		if m.Report != nil {
			nv.Ready, nv.CaughtUp = m.Report.Serving || m.Report.Ready, m.Report.Ready
			nv.DiskFull, nv.Replicas = m.Report.DiskFull, len(m.Report.Partitions)
			for _, to := range m.Report.Unreachable {
				v.Unreachable = append(v.Unreachable, BrokenLink{From: nv.ID, To: string(to)})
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
	load := s.Loads[placement.Partition]
	v.Bytes, v.Apply, v.Weight = load.Bytes, rounded(load.Apply), s.Weights[placement.Partition].Float()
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
			v.Replicas = append(v.Replicas, ReplicaView{Node: string(m.ID), Role: p.Role, Wanted: wanted, Applied: p.Applied})
			held = append(held, p.Held)
		}
	}
	for _, r := range placement.Replicas {
		if !reported[r.Node] {
			v.Replicas = append(v.Replicas, ReplicaView{Node: string(r.Node), Role: "missing", Wanted: true})
		}
	}
	for i, through := range held {
		if through < commit {
			v.Replicas[i].Lag = commit - through
		}
	}
	return v
}

// statusView is the node's section of the /status response. Unauthenticated clients see only
// whether the node is ready.
type statusView struct {
	ID         string                `json:"id,omitempty"`
	Ready      bool                  `json:"ready"`             // whether the node can serve or forward requests
	Missing    []string              `json:"missing,omitempty"` // IDs of the members that gossip reports as down
	Partitions []partitionStatusView `json:"partitions,omitempty"`
	Backups    *backupStatus         `json:"backups,omitempty"` // nil if no backup schedule is configured
}

type partitionStatusView struct {
	Partition uint32 `json:"partition"`
	Role      string `json:"role"`   // leader, follower or nonvoter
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
	v := statusOf(s.Node.Report(), details)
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
func (s *Server) sendBackup(req *wire.Request) (*wire.Response, error) {
	backup, err := s.Node.Backup(req.StreamContext())
	if err != nil {
		return nil, err
	}
	req.Audit.Detail = "with password hashes"
	name := "trellis-" + req.Time().UTC().Format("20060102-150405") + ".tar"
	resp := wire.Stream(backupType, backup).Header("Content-Disposition", `attachment; filename="`+name+`"`)
	if s.warnIfBackupsRevealSecrets() {
		resp.Header(WarningHeader, unprotectedBackupWarning)
	}
	return resp, nil
}
