package rpc

import (
	"encoding/binary"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// Proposal is a command that is forwarded to the leader of its partition.
type Proposal struct {
	// Shared reports that other clients wait for the same call or for its completion. The leader
	// then returns a throttled outcome instead of delaying an expensive command for long. The value
	// must be the same for all proposals of a call.
	Shared    bool
	Partition entity.Partition
	Data      []byte // the command, encoded by command.AppendCommand
}

// ProposalResult is the response to a [Proposal].
type ProposalResult struct {
	Outcome command.Outcome
	// Fault is set if there is no outcome. An Overloaded or Stopping error means that the command
	// was not applied. After any other error, the command may or may not have been applied.
	Fault *fault.Error
	// NotLeader reports that the node ignored the proposal because it is not the partition's
	// leader. In that case, Leader is the probable leader, or empty if the leader is unknown.
	NotLeader bool
	Leader    entity.NodeID
}

// Index is the response to a [ReadIndexRequest]. A replica that has applied the log up to the read
// index has every write acknowledged before the request.
type Index struct {
	OK        bool
	Server    string // Raft server ID of the leader
	Term      uint64 // the leader's term
	Index     uint64
	IndexTerm uint64        // term of the log entry at Index; 0 if unknown
	Leader    entity.NodeID // if OK is false, the probable leader; empty if unknown
}

// Replica identifies a replica in a request.
type Replica struct {
	Partition entity.Partition `json:"Partition"`
	Server    string           `json:"Server"` // Raft server ID; see entity.Replica.ServerID
}

// ReadIndexRequest requests a read index from the leader of a partition.
type ReadIndexRequest struct {
	Partition entity.Partition
	// Server is the Raft server ID of the requesting replica, and Term is that replica's current
	// term. Several client reads may share one request, so the replica must obtain the term only
	// after all of them have been queued.
	Server string
	Term   uint64
}

// ReplicaProgress describes the replication progress of a replica. The zero value means that the
// replica is not running on the queried node.
type ReplicaProgress struct {
	Term uint64
	Held uint64 // highest index up to which the replica has both stored and applied the log
}

// These constants limit the size of a single RPC.
const (
	MaxProposals = 1024
	MaxBytes     = 8 << 20 // maximum total size of a call's proposals; a larger proposal is sent in its own call
	maxBatchSize = 8192
)

func appendString(dst []byte, s string) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(s))), s...)
}

// AppendProposals appends the encoding of list to dst. The encoding is a uvarint count, followed by
// these fields for each proposal:
//
//	partition (uvarint), data length (uvarint), data
func AppendProposals(dst []byte, list []Proposal) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for _, p := range list {
		dst = binary.AppendUvarint(dst, uint64(p.Partition))
		dst = append(binary.AppendUvarint(dst, uint64(len(p.Data))), p.Data...)
	}
	return dst
}

// DecodeProposals decodes the output of [AppendProposals]. The Data fields of the result alias b.
func DecodeProposals(b []byte) ([]Proposal, error) {
	r := reader{b: b}
	list := make([]Proposal, r.count(2, MaxProposals))
	for i := range list {
		list[i] = Proposal{Partition: entity.Partition(r.number()), Data: r.bytes()}
	}
	return list, r.end("proposals")
}

const (
	resultOutcome   = 0
	resultError     = 1
	resultNotLeader = 2
)

// AppendProposalResults appends the encoding of list to dst. The encoding is a uvarint count,
// followed by a kind byte and length-prefixed fields for each result:
//
//	0, outcome record
//	1, error code, error message
//	2, leader's node ID
func AppendProposalResults(dst []byte, list []ProposalResult) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for i := range list {
		switch v := &list[i]; {
		case v.NotLeader:
			dst = appendString(append(dst, resultNotLeader), string(v.Leader))
		case v.Fault != nil:
			dst = appendString(append(dst, resultError), string(v.Fault.Code))
			dst = appendString(dst, v.Fault.Message)
		default:
			dst = append(dst, resultOutcome)
			rec := command.Record{Outcome: v.Outcome, Collections: make([]entity.CollectionID, len(v.Outcome.Entities))}
			if v.Outcome.Deployment != 0 { // Only this kind has the field.
				rec.Kind = command.KindSubmitDeployment
			}
			outcome := command.AppendRecord(nil, &rec)
			dst = append(binary.AppendUvarint(dst, uint64(len(outcome))), outcome...)
		}
	}
	return dst
}

// DecodeProposalResults decodes the output of [AppendProposalResults]. The entity JSON in the
// outcomes aliases b.
func DecodeProposalResults(b []byte) ([]ProposalResult, error) {
	r := reader{b: b}
	list := make([]ProposalResult, r.count(2, MaxProposals))
	for i := range list {
		v := &list[i]
		switch r.byte() {
		case resultOutcome:
			rec, err := command.DecodeRecord(r.bytes())
			if err != nil {
				return nil, err
			}
			v.Outcome = rec.Outcome
		case resultError:
			v.Fault = &fault.Error{Code: fault.Code(r.text()), Message: r.text()}
		case resultNotLeader:
			v.NotLeader, v.Leader = true, entity.NodeID(r.text())
		default:
			r.failed = true
		}
	}
	return list, r.end("proposal results")
}

// AppendReadIndexRequests appends the encoding of list to dst. The encoding is a uvarint count,
// followed by these fields for each request:
//
//	partition (uvarint), server (string), term (uvarint)
func AppendReadIndexRequests(dst []byte, list []ReadIndexRequest) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for i := range list {
		dst = binary.AppendUvarint(dst, uint64(list[i].Partition))
		dst = appendString(dst, list[i].Server)
		dst = binary.AppendUvarint(dst, list[i].Term)
	}
	return dst
}

// DecodeReadIndexRequests decodes the output of [AppendReadIndexRequests].
func DecodeReadIndexRequests(b []byte) ([]ReadIndexRequest, error) {
	r := reader{b: b}
	list := make([]ReadIndexRequest, r.count(3, maxBatchSize))
	for i := range list {
		list[i] = ReadIndexRequest{Partition: entity.Partition(r.number()), Server: r.text(), Term: r.uvarint()}
	}
	return list, r.end("read index requests")
}

// AppendIndexes appends the encoding of list to dst. The encoding is a uvarint count, followed by
// one of these forms for each read index, depending on whether OK is set:
//
//	1, server (string), term (uvarint), index (uvarint), index term (uvarint)
//	0, leader (string)
func AppendIndexes(dst []byte, list []Index) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for i := range list {
		x := &list[i]
		if !x.OK {
			dst = appendString(append(dst, 0), string(x.Leader))
			continue
		}
		dst = appendString(append(dst, 1), x.Server)
		dst = binary.AppendUvarint(dst, x.Term)
		dst = binary.AppendUvarint(dst, x.Index)
		dst = binary.AppendUvarint(dst, x.IndexTerm)
	}
	return dst
}

// DecodeIndexes decodes the output of [AppendIndexes].
func DecodeIndexes(b []byte) ([]Index, error) {
	r := reader{b: b}
	list := make([]Index, r.count(2, maxBatchSize))
	for i := range list {
		switch r.byte() {
		case 0:
			list[i] = Index{Leader: entity.NodeID(r.text())}
		case 1:
			list[i] = Index{OK: true, Server: r.text(), Term: r.uvarint(), Index: r.uvarint(), IndexTerm: r.uvarint()}
		default:
			r.failed = true
		}
	}
	return list, r.end("read indexes")
}

// AppendReplicas appends the encoding of list to dst. The encoding is a uvarint count, followed by
// these fields for each replica:
//
//	partition (uvarint), server (string)
func AppendReplicas(dst []byte, list []Replica) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for i := range list {
		dst = binary.AppendUvarint(dst, uint64(list[i].Partition))
		dst = appendString(dst, list[i].Server)
	}
	return dst
}

// DecodeReplicas decodes the output of [AppendReplicas].
func DecodeReplicas(b []byte) ([]Replica, error) {
	r := reader{b: b}
	list := make([]Replica, r.count(2, maxBatchSize))
	for i := range list {
		list[i] = Replica{Partition: entity.Partition(r.number()), Server: r.text()}
	}
	return list, r.end("replicas")
}

// Heartbeat is a Raft heartbeat from the leader of a partition to a follower.
type Heartbeat struct {
	Partition entity.Partition
	To, From  string // Raft server IDs; see entity.Replica.ServerID
	Term      uint64
}

// HeartbeatResponse is the response to a [Heartbeat]. The zero value means that no replica handled
// the heartbeat.
type HeartbeatResponse struct {
	Term    uint64
	Success bool
}

// AppendHeartbeats appends the encoding of list to dst. The encoding is a uvarint count, followed
// by these fields for each heartbeat:
//
//	partition (uvarint), to (string), from (string), term (uvarint)
func AppendHeartbeats(dst []byte, list []Heartbeat) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for i := range list {
		dst = binary.AppendUvarint(dst, uint64(list[i].Partition))
		dst = appendString(appendString(dst, list[i].To), list[i].From)
		dst = binary.AppendUvarint(dst, list[i].Term)
	}
	return dst
}

// DecodeHeartbeats decodes the output of [AppendHeartbeats].
func DecodeHeartbeats(b []byte) ([]Heartbeat, error) {
	r := reader{b: b}
	list := make([]Heartbeat, r.count(4, maxBatchSize))
	for i := range list {
		list[i] = Heartbeat{Partition: entity.Partition(r.number()), To: r.text(), From: r.text(), Term: r.uvarint()}
	}
	return list, r.end("heartbeats")
}

// AppendHeartbeatResponses appends the encoding of list to dst. The encoding is a uvarint count,
// followed by these fields for each response:
//
//	term (uvarint), success (byte, 0 or 1)
func AppendHeartbeatResponses(dst []byte, list []HeartbeatResponse) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for i := range list {
		dst = binary.AppendUvarint(dst, list[i].Term)
		success := byte(0)
		if list[i].Success {
			success = 1
		}
		dst = append(dst, success)
	}
	return dst
}

// DecodeHeartbeatResponses decodes the output of [AppendHeartbeatResponses].
func DecodeHeartbeatResponses(b []byte) ([]HeartbeatResponse, error) {
	r := reader{b: b}
	list := make([]HeartbeatResponse, r.count(2, maxBatchSize))
	for i := range list {
		list[i].Term = r.uvarint()
		switch r.byte() {
		case 0:
		case 1:
			list[i].Success = true
		default:
			r.failed = true
		}
	}
	return list, r.end("heartbeat responses")
}

// AppendProgress appends the encoding of list to dst. The encoding is a uvarint count, followed by
// these fields for each replica:
//
//	term (uvarint), held index (uvarint)
func AppendProgress(dst []byte, list []ReplicaProgress) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(list)))
	for i := range list {
		dst = binary.AppendUvarint(dst, list[i].Term)
		dst = binary.AppendUvarint(dst, list[i].Held)
	}
	return dst
}

// DecodeProgress decodes the output of [AppendProgress].
func DecodeProgress(b []byte) ([]ReplicaProgress, error) {
	r := reader{b: b}
	list := make([]ReplicaProgress, r.count(2, maxBatchSize))
	for i := range list {
		list[i] = ReplicaProgress{Term: r.uvarint(), Held: r.uvarint()}
	}
	return list, r.end("replica states")
}

// reader decodes values from the front of b. A decoding failure is sticky and is reported by end.
type reader struct {
	b      []byte
	failed bool
}

func (r *reader) end(what string) error {
	if r.failed || len(r.b) != 0 {
		return fault.New(fault.Corrupt, "RPC message contains malformed %s", what)
	}
	return nil
}

func (r *reader) uvarint() uint64 {
	v, n := binary.Uvarint(r.b)
	if n <= 0 {
		r.b, r.failed = nil, true
		return 0
	}
	r.b = r.b[n:]
	return v
}

func (r *reader) number() uint32 {
	v := r.uvarint()
	if v > 1<<32-1 {
		r.failed = true
	}
	return uint32(v)
}

// count reads the length of a list. It fails if the length exceeds limit or if the remaining input
// is too short for that many elements of at least size bytes each.
func (r *reader) count(size, limit uint64) int {
	n := r.uvarint()
	if n > limit || n > uint64(len(r.b))/size {
		r.b, r.failed = nil, true
		return 0
	}
	return int(n)
}

func (r *reader) byte() byte {
	if len(r.b) == 0 {
		r.failed = true
		return 0
	}
	c := r.b[0]
	r.b = r.b[1:]
	return c
}

func (r *reader) bytes() []byte {
	n := r.uvarint()
	if n > uint64(len(r.b)) {
		r.b, r.failed = nil, true
		return nil
	}
	b := r.b[:n:n]
	r.b = r.b[n:]
	return b
}

func (r *reader) text() string { return string(r.bytes()) }
