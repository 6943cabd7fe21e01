package entity

import (
	"strconv"
	"strings"

	"github.com/trellisdb/trellis/storage/record"
)

// NodeID identifies one data directory of a node. It consists of the node's name, a tilde, and
// eight random hex digits generated when the directory was created. A node that restarts with an
// empty disk keeps its name but gets a new ID, so it is not mistaken for the voter whose Raft state
// it has lost.
type NodeID string

// Name returns the human-readable node name, without the random suffix.
func (id NodeID) Name() string {
	name, _, _ := strings.Cut(string(id), "~")
	return name
}

// MaxNodeName is the maximum length of a node name, in bytes.
const MaxNodeName = 64

// ValidNodeName reports whether name consists of 1 to [MaxNodeName] ASCII letters, digits, dots,
// dashes and underscores.
func ValidNodeName(name string) bool {
	if name == "" || len(name) > MaxNodeName {
		return false
	}
	for _, c := range []byte(name) {
		switch {
		case c >= 'a' && c <= 'z', c >= 'A' && c <= 'Z', c >= '0' && c <= '9', c == '.', c == '-', c == '_':
		default:
			return false
		}
	}
	return true
}

// Replica is a node's copy of a partition. A node that drops its copy and later receives a new one
// gets a new replica number. The number is part of the Raft server ID, so Raft never confuses the
// two copies.
type Replica struct {
	Node   NodeID `json:"Node"`
	Number uint32 `json:"Number"` // replica number, unique within the partition and starting at 1
	Voter  bool   `json:"Voter"`  // if false, the replica follows the log but does not vote
}

// ServerID returns the replica's server ID in its Raft group, in the form "NODE#NUMBER".
func (r Replica) ServerID() string {
	return string(r.Node) + "#" + strconv.FormatUint(uint64(r.Number), 10)
}

// ParseServerID parses an ID returned by [Replica.ServerID]. The Voter field of the result is
// always false.
func ParseServerID(s string) (Replica, bool) {
	node, number, ok := strings.Cut(s, "#")
	if !ok || node == "" {
		return Replica{}, false
	}
	n, err := strconv.ParseUint(number, 10, 32)
	if err != nil {
		return Replica{}, false
	}
	if n == 0 {
		return Replica{}, false
	}
	return Replica{Node: NodeID(node), Number: uint32(n)}, true
}

// MemberState is the lifecycle state of a cluster member.
type MemberState byte

// Member states.
const (
	Active   MemberState = 1 // the member hosts replicas
	Draining MemberState = 2 // the member still serves requests while its replicas move to other nodes
	Removed  MemberState = 3 // the member has left the cluster and can never rejoin with the same ID
)

// String returns the name of the state.
func (s MemberState) String() string {
	switch s {
	case Active:
		return "active"
	case Draining:
		return "draining"
	case Removed:
		return "removed"
	}
	return "unknown"
}

// Member is the system partition's record of a cluster node.
type Member struct {
	ID          NodeID      `json:"ID"`
	State       MemberState `json:"State"`
	ClusterAddr string      `json:"ClusterAddr"` // HOST:PORT for connections from other nodes
	GossipAddr  string      `json:"GossipAddr"`  // HOST:PORT for gossip traffic
	HTTPAddr    string      `json:"HTTPAddr"`    // HOST:PORT of the REST API
	Zone        string      `json:"Zone"`        // failure zone, or empty if unspecified; replicas are spread across zones
	Version     string      `json:"Version"`     // version of the node's binary; informational only
	Protocol    uint32      `json:"Protocol"`    // newest protocol version that the node supports
	Joined      int64       `json:"Joined"`      // time when the node joined, in Unix milliseconds
	// DownSince is the start of the member's current outage, in Unix milliseconds. It is 0 if the
	// member is up.
	DownSince int64 `json:"-"`
}

// Placement lists the desired replicas of a partition.
type Placement struct {
	Partition Partition
	Version   uint64 // incremented on every change
	// Formed reports whether the Raft group has ever had a leader. If so, the group must not be
	// bootstrapped again; a node that lacks its replica must wait for the leader to send the data.
	Formed   bool
	Next     uint32    // number to assign to the next replica
	Replicas []Replica // desired replicas; the first is the preferred leader
	Repair   Repair    // latest repair; zero if there was none
}

// Repair requests a new Raft group whose only replica has the data of a surviving one.
type Repair struct {
	From   uint32 // number of the surviving replica; an unused number creates an empty partition
	Number uint32 // number of the new replica; all lower numbers belong to the old group
	Keep   uint64 // highest log index that any survivor has applied; no entry up to it is discarded
	Index  uint64 // log index after which the new group continues
}

// IsRepairing reports whether the group that a repair requested has not had a leader yet.
func (p *Placement) IsRepairing() bool { return p.Repair.Number != 0 && !p.Formed }

// Replica returns the replica assigned to the given node, if any.
func (p *Placement) Replica(id NodeID) (Replica, bool) {
	for _, r := range p.Replicas {
		if r.Node == id {
			return r, true
		}
	}
	return Replica{}, false
}

// Fields encodes or decodes the member: a version byte; State (1 byte); the length-prefixed strings
// ID, ClusterAddr, GossipAddr, HTTPAddr, Zone and Version; Protocol (uvarint); and Joined (varint).
// Version 2 appends DownSince (varint), and is used only if that field is not 0.
func (m *Member) Fields(c *record.Codec) {
	version := byte(1)
	if m.DownSince != 0 {
		version = 2
	}
	c.Byte(&version)
	c.Byte((*byte)(&m.State))
	c.Check(m.State >= Active && m.State <= Removed)
	c.Text((*string)(&m.ID), &m.ClusterAddr, &m.GossipAddr, &m.HTTPAddr, &m.Zone, &m.Version)
	c.Uvarint32(&m.Protocol)
	c.Varint(&m.Joined)
	if version != 1 {
		c.Varint(&m.DownSince)
		c.Check(version == 2 && m.DownSince != 0)
	}
}

// Fields encodes or decodes the placement: a version byte; Formed (1 byte); and Partition, Version,
// Next and the number of replicas as uvarints. Each replica follows as Number (uvarint), Voter (1
// byte) and the length-prefixed Node. The placement of a repaired partition has version 2, and the
// fields of Repair follow the version as uvarints.
func (p *Placement) Fields(c *record.Codec) {
	version := byte(1)
	if p.Repair.Number != 0 {
		version = 2
	}
	c.Byte(&version)
	if version == 2 {
		c.Uvarint32(&p.Repair.From, &p.Repair.Number)
		c.Uvarint(&p.Repair.Keep, &p.Repair.Index)
	}
	c.Check(version == 1 || (version == 2 && p.Repair.Number != 0))
	c.Bool(&p.Formed)
	c.Uvarint32((*uint32)(&p.Partition))
	c.Uvarint(&p.Version)
	c.Uvarint32(&p.Next)
	for i := range record.List(c, &p.Replicas, 3) {
		r := &p.Replicas[i]
		c.Uvarint32(&r.Number)
		c.Bool(&r.Voter)
		c.Text((*string)(&r.Node))
	}
}
