package transport

import (
	"bytes"
	"errors"
	"reflect"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/storage/record"
)

// frameOf encodes a request from server "a", without the length prefix.
func frameOf(kind byte, m record.Record) []byte {
	return encodeMessage(nil, &messageHeader{kind, "a"}, m)[4:]
}

// messages returns an example of each kind of request, together with the value that it should
// decode to.
func messages() map[byte]struct {
	m    record.Record
	want any
} {
	entries := []*raft.Log{
		{Index: 8, Term: 3, Type: raft.LogCommand, Data: []byte("milk"), AppendedAt: time.Unix(1, 2)},
		{Index: 9, Term: 4, Type: raft.LogNoop},
		{Index: 10, Term: 4, Type: raft.LogConfiguration, Data: []byte{0}, Extensions: []byte("more")},
	}
	appends := raft.AppendEntriesRequest{RPCHeader: header("a"), Term: 4, PrevLogEntry: 7, PrevLogTerm: 3, LeaderCommitIndex: 6, Entries: entries}
	votes := raft.RequestVoteRequest{RPCHeader: header("a"), Term: 5, LastLogIndex: 10, LastLogTerm: 4, LeadershipTransfer: true}
	preVotes := raft.RequestPreVoteRequest{RPCHeader: header("a"), Term: 5, LastLogIndex: 10, LastLogTerm: 4}
	installs := raft.InstallSnapshotRequest{
		RPCHeader: header("a"), SnapshotVersion: raft.SnapshotVersionMax, Term: 5,
		LastLogIndex: 10, LastLogTerm: 4, Configuration: []byte("conf"), ConfigurationIndex: 2, Size: 1 << 40,
	}
	return map[byte]struct {
		m    record.Record
		want any
	}{
		kindAppend:     {(*appendRequest)(&appends), &appends},
		kindVote:       {(*voteRequest)(&votes), &votes},
		kindPreVote:    {(*preVoteRequest)(&preVotes), &preVotes},
		kindSnapshot:   {(*snapshotRequest)(&installs), &installs},
		kindTimeoutNow: {emptyMessage{}, &raft.TimeoutNowRequest{RPCHeader: header("a")}},
	}
}

func TestRequestRoundTrip(t *testing.T) {
	for kind, tc := range messages() {
		frame := frameOf(kind, tc.m)
		got, err := decodeMessage(frame)
		if err != nil || !reflect.DeepEqual(got, tc.want) {
			t.Errorf("kind %d: %+v, %v, want %+v", kind, got, err, tc.want)
		}
		for _, corrupt := range [][]byte{frame[:len(frame)-1], append(bytes.Clone(frame), 0)} {
			if got, err := decodeMessage(corrupt); err == nil {
				t.Errorf("kind %d: corrupt frame was decoded as %+v", kind, got)
			}
		}
	}
}

func TestResponseRoundTrip(t *testing.T) {
	for _, want := range []*raft.AppendEntriesResponse{{Term: 4, LastLog: 9, Success: true}, {Term: 5, NoRetryBackoff: true}} {
		var got raft.AppendEntriesResponse
		if err := decodeResponse(encodeResponse(nil, want, nil)[4:], (*appendResponse)(&got)); err != nil || !reflect.DeepEqual(&got, want) {
			t.Errorf("%+v, %v, want %+v", got, err, want)
		}
	}
	var got raft.RequestVoteResponse
	err := decodeResponse(encodeResponse(nil, &raft.RequestVoteResponse{Term: 3}, errors.New("no room"))[4:], (*voteResponse)(&got))
	if r := (remoteError{}); !errors.As(err, &r) || r.Error() != "no room" || got.Term != 0 {
		t.Errorf("error response: %+v, %v", got, err)
	}
	if err := decodeResponse(encodeResponse(nil, nil, nil)[4:], (*voteResponse)(&got)); err == nil {
		t.Error("missing response was decoded without error")
	}
}

// FuzzMessages verifies that every decodable message survives a round trip.
func FuzzMessages(f *testing.F) {
	for kind, tc := range messages() {
		f.Add(frameOf(kind, tc.m))
	}
	f.Fuzz(func(t *testing.T, frame []byte) {
		m, err := decodeMessage(frame)
		if err != nil {
			return
		}
		var again []byte
		switch m := m.(type) {
		case *raft.AppendEntriesRequest:
			again = encodeMessage(nil, &messageHeader{kindAppend, string(m.ID)}, (*appendRequest)(m))
		case *raft.RequestVoteRequest:
			again = encodeMessage(nil, &messageHeader{kindVote, string(m.ID)}, (*voteRequest)(m))
		case *raft.RequestPreVoteRequest:
			again = encodeMessage(nil, &messageHeader{kindPreVote, string(m.ID)}, (*preVoteRequest)(m))
		case *raft.InstallSnapshotRequest:
			again = encodeMessage(nil, &messageHeader{kindSnapshot, string(m.ID)}, (*snapshotRequest)(m))
		case *raft.TimeoutNowRequest:
			again = encodeMessage(nil, &messageHeader{kindTimeoutNow, string(m.ID)}, emptyMessage{})
		}
		if !bytes.Equal(again[4:], frame) {
			t.Errorf("%x was re-encoded as %x", frame, again[4:])
		}
	})
}
