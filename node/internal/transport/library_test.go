package transport

import (
	"fmt"
	"os/exec"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
)

// reviewedVersion is the release of hashicorp/raft whose source code was last compared with the
// assumptions in reviewChecklist.
const reviewedVersion = "v1.8.0"

const reviewChecklist = `Trellis depends on undocumented behavior of hashicorp/raft. Read the library's changes and
check these assumptions of docs/design/replication.md before you update this test:

  - snapshots are markers; a received snapshot is not restored again after a crash
  - the heartbeat fast path, and the backoff after a failed append
  - an injected empty append advances a follower's commit index
  - votes do not depend on the voter's configuration
  - a new term is stored before any response; a leader stores only its own entries
  - the state machine receives the same byte slice that was passed to Apply
  - the transport encodes each message field by hand (messages.go)
  - the transport adds entries to a pipelined append
  - VerifyLeader triggers heartbeats
  - which log entries are kept, compared and sent after a snapshot
  - the library does not wait for the response to a pipelined empty append

Also review the package comments of node/internal/transport and raftfsm/raftlog, and the functions
failWhenClosed and markNow in node/internal/replica.`

// TestRaftLibraryVersionIsReviewed fails when hashicorp/raft is upgraded, downgraded or replaced.
func TestRaftLibraryVersionIsReviewed(t *testing.T) {
	// Query the go command for the version in use, so that replace directives are taken into
	// account.
	const format = "{{.Version}}{{with .Replace}} => {{.Path}} {{.Version}}{{end}}"
	cmd := exec.CommandContext(t.Context(), "go", "list", "-m", "-f", format, "github.com/hashicorp/raft")
	var stderr strings.Builder
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, &stderr)
	}
	if got := strings.TrimSpace(string(out)); got != reviewedVersion {
		t.Errorf("hashicorp/raft is at %s, but %s was reviewed.\n\n%s", got, reviewedVersion, reviewChecklist)
	}
}

// TestRaftLibraryMessagesAreReviewed fails when hashicorp/raft changes its set of RPCs, a field of
// a message, or its protocol version. Such a change needs review, because the transport would
// silently drop a new field.
func TestRaftLibraryMessagesAreReviewed(t *testing.T) {
	const header = "RPCHeader raft.RPCHeader"
	for typ, want := range map[reflect.Type][]string{
		reflect.TypeFor[raft.Transport](): {
			"AppendEntries", "AppendEntriesPipeline", "Consumer", "DecodePeer", "EncodePeer", "InstallSnapshot",
			"LocalAddr", "RequestVote", "SetHeartbeatHandler", "TimeoutNow",
		},
		reflect.TypeFor[raft.WithPreVote](): {"RequestPreVote"},
		reflect.TypeFor[raft.RPCHeader]():   {"ProtocolVersion raft.ProtocolVersion", "ID []uint8", "Addr []uint8"},
		reflect.TypeFor[raft.Log](): {
			"Index uint64", "Term uint64", "Type raft.LogType", "Data []uint8", "Extensions []uint8", "AppendedAt time.Time",
		},
		reflect.TypeFor[raft.AppendEntriesRequest](): {
			header, "Term uint64", "Leader []uint8", "PrevLogEntry uint64", "PrevLogTerm uint64", "Entries []*raft.Log",
			"LeaderCommitIndex uint64",
		},
		reflect.TypeFor[raft.AppendEntriesResponse](): {header, "Term uint64", "LastLog uint64", "Success bool", "NoRetryBackoff bool"},
		reflect.TypeFor[raft.RequestVoteRequest](): {
			header, "Term uint64", "Candidate []uint8", "LastLogIndex uint64", "LastLogTerm uint64", "LeadershipTransfer bool",
		},
		reflect.TypeFor[raft.RequestVoteResponse]():    {header, "Term uint64", "Peers []uint8", "Granted bool"},
		reflect.TypeFor[raft.RequestPreVoteRequest]():  {header, "Term uint64", "LastLogIndex uint64", "LastLogTerm uint64"},
		reflect.TypeFor[raft.RequestPreVoteResponse](): {header, "Term uint64", "Granted bool"},
		reflect.TypeFor[raft.InstallSnapshotRequest](): {
			header, "SnapshotVersion raft.SnapshotVersion", "Term uint64", "Leader []uint8", "LastLogIndex uint64",
			"LastLogTerm uint64", "Peers []uint8", "Configuration []uint8", "ConfigurationIndex uint64", "Size int64",
		},
		reflect.TypeFor[raft.InstallSnapshotResponse](): {header, "Term uint64", "Success bool"},
		reflect.TypeFor[raft.TimeoutNowRequest]():       {header},
		reflect.TypeFor[raft.TimeoutNowResponse]():      {header},
	} {
		if diff := cmp.Diff(want, membersOf(typ)); diff != "" {
			t.Errorf("%v has changed (-reviewed +current):\n%s\n%s", typ, diff, reviewChecklist)
		}
	}
	if got, want := fmt.Sprint(raft.ProtocolVersionMax, raft.SnapshotVersionMax), "3 1"; got != want {
		t.Errorf("protocol and snapshot versions are %q, but %q were reviewed.\n\n%s", got, want, reviewChecklist)
	}
}

// membersOf returns the method names of an interface, or the field names and types of a struct.
func membersOf(typ reflect.Type) []string {
	var members []string
	if typ.Kind() == reflect.Interface {
		for m := range typ.Methods() {
			members = append(members, m.Name)
		}
		return members
	}
	for f := range typ.Fields() {
		members = append(members, f.Name+" "+f.Type.String())
	}
	return members
}
