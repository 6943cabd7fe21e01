// Package status defines the report in which a node describes its state, and collects the reports
// of all members.
package status

import (
	"context"
	"sync"
	"time"

	"github.com/trellisdb/trellis/node/internal/archiver"
	"github.com/trellisdb/trellis/node/internal/clock"
	"github.com/trellisdb/trellis/node/internal/datadir"
	"github.com/trellisdb/trellis/node/internal/diskspace"
	"github.com/trellisdb/trellis/node/internal/links"
	"github.com/trellisdb/trellis/node/internal/load"
	"github.com/trellisdb/trellis/node/internal/membership"
	"github.com/trellisdb/trellis/node/internal/placement"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/tasks"
	"github.com/trellisdb/trellis/storage/entity"
)

// Report describes the status of a node for operators and for the leader of the system partition.
// Nodes exchange it as JSON.
type Report struct {
	Node    entity.NodeID `json:"node"`
	Version string        `json:"version"`
	Ready   bool          `json:"ready"` // whether every replica is a leader or has caught up with its leader
	// Serving reports whether the node can serve requests.
	Serving    bool             `json:"serving"`
	DiskFull   bool             `json:"diskFull"`
	Partitions []replica.Status `json:"partitions"`
	// Archive describes the log archives of the partitions that the node leads, if it archives logs.
	Archive []archiver.Status `json:"archive,omitempty"`
	// Keys is nil while the node is starting.
	Keys *KeyReport `json:"keys,omitempty"`
	// Space is nil if the node cannot measure its free disk space.
	Space *diskspace.Space `json:"space,omitempty"`
	Loads load.Loads       `json:"loads,omitempty"` // measurements of the local replicas
	// Unreachable lists the nodes that are alive according to gossip, but whose cluster ports do not
	// respond to this node.
	Unreachable []entity.NodeID `json:"unreachable,omitempty"`
	// DiskFaults holds the rejections of other members that this node has observed.
	DiskFaults map[entity.NodeID]datadir.DiskFault `json:"diskFaults,omitempty"`
	// Corrupt holds the error of each local replica that has a corrupt file.
	Corrupt   map[entity.Partition]string `json:"corrupt,omitempty"`
	BackingUp bool                        `json:"backingUp,omitempty"` // whether the node is creating a backup
	// WriteLoads describes the application partitions that the node led at its last measurement.
	WriteLoads map[entity.Partition]load.WriteLoad `json:"writeLoads,omitempty"`
	Clock      clock.Status                        `json:"clock,omitzero"`
	// DiskLatency is the typical duration of the node's recent syncs, or 0 if it is unknown.
	DiskLatency time.Duration `json:"diskLatency,omitempty"`
	SlowDisk    bool          `json:"slowDisk,omitempty"` // whether DiskLatency counts as slow

	NotServing      string        `json:"notServing,omitempty"`      // reason why Serving is false
	SchedulingDelay time.Duration `json:"schedulingDelay,omitempty"` // see [load.Tracker.SchedulingDelay]
	Time            int64         `json:"time,omitempty"`            // wall clock, in Unix milliseconds

	Received time.Time `json:"-"` // time at which this node created or received the report
}

// SpareBytes returns the node's free disk space above its reserve, or nil if it is unknown.
func (r *Report) SpareBytes() *uint64 {
	switch {
	case r.Space != nil:
		return new(r.Space.Free - min(r.Space.Free, r.Space.Reserve))
	case r.DiskFull:
		return new(uint64(0))
	}
	return nil
}

// KeyReport is the part of a [Report] that describes the encryption of stored secrets.
type KeyReport struct {
	KeyID   string                                  `json:"keyId"`   // ID of the key that encrypts new values
	Process string                                  `json:"process"` // random ID that changes at every start
	Results map[entity.Partition]tasks.ResealResult `json:"results"` // results stored in the local replicas
	// SecretID is the key ID of the cluster secret. It differs from KeyID if the node has a key file.
	SecretID string `json:"secretId,omitempty"`
}

// Leaders returns the status of the leader with the highest term in each partition.
func Leaders(reports []Report) map[entity.Partition]*replica.Status {
	leaders := map[entity.Partition]*replica.Status{}
	for i := range reports {
		for j := range reports[i].Partitions {
			r := &reports[i].Partitions[j]
			if other := leaders[r.Partition]; r.Role == replica.RoleLeader && (other == nil || r.Term > other.Term) {
				leaders[r.Partition] = r
			}
		}
	}
	return leaders
}

// MergeLoads returns the highest measurements that any replica of each partition reported. Unlike
// the leader's measurements, the maximum does not drop when a replica without a history takes over.
func MergeLoads(reports []Report) load.Loads {
	merged := load.Loads{}
	for i := range reports {
		for p, measured := range reports[i].Loads {
			merged[p] = placement.Load{
				Bytes:     max(merged[p].Bytes, measured.Bytes),
				Apply:     max(merged[p].Apply, measured.Apply),
				FileBytes: max(merged[p].FileBytes, measured.FileBytes),
			}
		}
	}
	return merged
}

// Config configures a [Fetcher].
type Config struct {
	Members *membership.Tracker
	Links   *links.Set
	Local   func() Report // returns the report of this node
}

// Fetcher collects the reports of the cluster's members. It is safe for concurrent use.
type Fetcher struct{ cfg Config }

// NewFetcher returns a Fetcher.
func NewFetcher(cfg Config) *Fetcher { return &Fetcher{cfg: cfg} }

// Fetch returns the status reports of this node and of all live members that respond.
func (f *Fetcher) Fetch(ctx context.Context, members []entity.Member) []Report {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	reports := []Report{f.cfg.Local()}
	var mu sync.Mutex
	var wg sync.WaitGroup
	for _, m := range members {
		if m.State == entity.Removed || m.ID == f.cfg.Members.Self() || !f.cfg.Members.Alive(m.ID) {
			continue
		}
		client, err := f.cfg.Links.Client(m.ID)
		if err != nil {
			continue
		}
		wg.Go(func() {
			var r Report
			if client.Report(ctx, &r) == nil {
				r.Received = time.Now()
				mu.Lock()
				defer mu.Unlock()
				reports = append(reports, r)
			}
		})
	}
	wg.Wait()
	return reports
}
