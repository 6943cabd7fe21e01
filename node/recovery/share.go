package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// shareFile is the file in a data directory that contains its [ShareRecord].
const shareFile = "share.json"

// Share selects the partitions that one of several machines restores. Share 1 also has the system
// partition. See docs/design/backups.md#shares.
type Share struct {
	Number uint32 `json:"number"` // between 1 and Count
	Count  uint32 `json:"count"`
}

// String returns the share in the format of "trellis restore --share".
func (s Share) String() string { return fmt.Sprintf("%d/%d", s.Number, s.Count) }

// IsValid reports whether s is one of at least two shares.
func (s Share) IsValid() bool { return s.Count > 1 && s.Number > 0 && s.Number <= s.Count }

// owner returns the number of the share that has partition p.
func (s Share) owner(p entity.Partition) uint32 { return (max(uint32(p), 1)-1)%s.Count + 1 }

func (s Share) has(p entity.Partition) bool { return s.owner(p) == s.Number }

// ShareRecord describes a restored share.
type ShareRecord struct {
	Share
	// Point identifies the restore point. It is a hash of the original cluster's ID and of the log
	// index of each partition's last change.
	Point      string             `json:"point"`
	Partitions entity.Partition   `json:"partitions"`      // number of application partitions in all shares
	Empty      []entity.Partition `json:"empty,omitempty"` // partitions that were too new to have a snapshot
}

// ReadShare returns the share that was restored into a store, or nil if there is none.
// dir is the store's directory.
func ReadShare(store *storage.Store, dir string) (*ShareRecord, error) {
	f, err := store.FS().Open(store.FS().PathJoin(dir, shareFile))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	s := new(ShareRecord)
	if err := errors.Join(json.NewDecoder(f).Decode(s), f.Close()); err != nil {
		return nil, fmt.Errorf("read %s: %w", shareFile, err)
	}
	if !s.IsValid() {
		return nil, fault.New(fault.Corrupt, "%s contains the invalid share %s", shareFile, s.Share)
	}
	return s, nil
}

// WriteTopology durably makes members, which are ordered by share, the members of a paused cluster.
// It places the application partitions only if every share has a member. Raft must be stopped.
func (s *ShareRecord) WriteTopology(state *storage.State, cluster entity.ID, members []entity.Member) error {
	home := raftfsm.Topology{Cluster: cluster, Members: members, Paused: true, Protocol: protocol.Newest, Partitions: uint32(s.Partitions)}
	for p := range s.Partitions + 1 {
		if p == entity.System || len(members) == int(s.Count) {
			home.Placements = append(home.Placements, entity.Placement{
				Partition: p, Version: 1, Formed: !slices.Contains(s.Empty, p), Next: 2,
				Replicas: []entity.Replica{{Node: members[s.owner(p)-1].ID, Number: 1, Voter: true}},
			})
		}
	}
	if err := raftfsm.ReplaceTopology(state, &home); err != nil {
		return err
	}
	return state.Flush()
}
