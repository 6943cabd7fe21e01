package transport

import (
	"context"
	"errors"
	"io"
	"net"
	"time"

	"github.com/hashicorp/raft"
)

// acceptRetryDelay is the delay before retrying after an accept error.
const acceptRetryDelay = 50 * time.Millisecond

// accept accepts and serves inbound connections until the transport is closed.
func (t *Transport) accept() {
	for {
		conn, err := t.cfg.Stream.Accept()
		if err == nil {
			var l *link
			if l, err = t.conns.track(conn); err == nil {
				t.running.Go(func() { t.serve(l) })
				continue
			}
		}
		if errors.Is(err, net.ErrClosed) {
			return
		}
		select {
		case <-t.closed:
			return
		case <-time.After(acceptRetryDelay):
		}
	}
}

// serve handles the requests on a connection sequentially. It closes the connection if a request is
// malformed.
func (t *Transport) serve(l *link) {
	defer func() { _ = l.Close() }()
	for {
		frame, err := l.read(nil) // Use a new buffer, because Raft retains the entries.
		if err != nil {
			return
		}
		message, err := decodeMessage(frame)
		if err != nil {
			return
		}
		var data io.Reader
		sent, isSnapshot := message.(*raft.InstallSnapshotRequest)
		if isSnapshot {
			data = io.LimitReader(&deadlineReader{l, t.cfg.RPCTimeout}, sent.Size)
		}
		response, err := t.receive(message, data)
		if errors.Is(err, ErrClosed) {
			return
		}
		if l.write(encodeResponse(l.out[:0], response, err)) != nil || isSnapshot {
			// Close the connection after a write error or a snapshot. After a snapshot, it may
			// still contain data that Raft did not read.
			return
		}
	}
}

// deadlineReader reads snapshot data with a timeout on every read. Raft's main loop is blocked
// while it reads a snapshot, so a stalled sender must be detected.
type deadlineReader struct {
	link    *link
	timeout time.Duration
}

// Read implements io.Reader.
func (p *deadlineReader) Read(b []byte) (int, error) {
	if err := p.link.SetReadDeadline(time.Now().Add(p.timeout)); err != nil {
		return 0, err
	}
	return p.link.reader.Read(b)
}

// receive delivers a peer's request to Raft and returns the response.
func (t *Transport) receive(message any, data io.Reader) (any, error) {
	if m, ok := message.(raft.WithRPCHeader); ok && t.cfg.AdmitSender != nil {
		if err := t.cfg.AdmitSender(raft.ServerID(m.GetRPCHeader().ID)); err != nil {
			return nil, err
		}
	}
	switch m := message.(type) {
	case *raft.AppendEntriesRequest:
		if isHeartbeat(m) {
			if response, ok := t.fastHeartbeat(m); ok {
				return response, nil
			}
		}
		if len(m.Entries) > 0 && t.cfg.AdmitEntries != nil {
			if err := t.cfg.AdmitEntries(m); err != nil {
				return nil, err
			}
		}
		defer t.injectPendingCommit(m)
		message = t.afterSnapshot(m)
	case *raft.InstallSnapshotRequest:
		if t.cfg.AdmitSnapshot != nil {
			if err := t.cfg.AdmitSnapshot(m); err != nil {
				return nil, err
			}
		}
		response, err := t.inject(context.Background(), m, data)
		if err != nil {
			return response, err
		}
		if resp, ok := response.(*raft.InstallSnapshotResponse); ok && resp.Success {
			t.installed.Store(&position{m.LastLogIndex, m.LastLogTerm})
		}
		return response, nil
	// A TimeoutNow request turns this follower into a candidate. Disable the heartbeat fast path,
	// which is only safe on a follower, until Raft has handled the request.
	case *raft.TimeoutNowRequest:
		t.setGateClosed(true)
		defer t.setGateClosed(false)
	case *raft.RequestVoteRequest:
		// Clear the candidate's ID, so that Raft skips checking that the candidate is a voter in
		// the local configuration.
		m.ID = nil
	case *raft.RequestPreVoteRequest:
		t.bypassVoterCheck(m)
	}
	return t.inject(context.Background(), message, data)
}

// position identifies a log entry.
type position struct{ index, term uint64 }

// afterSnapshot returns the request to pass to Raft in place of m. If m directly follows the
// snapshot that was just installed, the result omits the previous entry's index and term, so that
// Raft skips the log consistency check.
//
// If the follower's old log ended exactly at the snapshot's index, that check would wrongly reject
// m, because hashicorp/raft still caches the term of the old log's last entry. See
// docs/design/replication.md#snapshots.
func (t *Transport) afterSnapshot(m *raft.AppendEntriesRequest) *raft.AppendEntriesRequest {
	last := t.installed.Load()
	s := t.raftState.Load()
	followsSnapshot := last != nil && *last == position{m.PrevLogEntry, m.PrevLogTerm}
	if !followsSnapshot || s == nil || (*s).LastIndex() != last.index {
		return m
	}
	unchecked := *m
	unchecked.PrevLogEntry, unchecked.PrevLogTerm = 0, 0
	return &unchecked
}

// inject sends a request to Raft's main loop and waits for the response.
func (t *Transport) inject(ctx context.Context, message any, data io.Reader) (any, error) {
	response := make(chan raft.RPCResponse, 1)
	select {
	case t.consume <- raft.RPC{Command: message, Reader: data, RespChan: response}:
	case <-t.closed:
		return nil, ErrClosed
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	select {
	case a := <-response:
		return a.Response, a.Error
	case <-t.closed:
		return nil, ErrClosed
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// fastHeartbeat delivers a heartbeat to Raft's fast path, bypassing the main loop. It returns false
// unless the node is a follower in the heartbeat's term.
func (t *Transport) fastHeartbeat(m *raft.AppendEntriesRequest) (*raft.AppendEntriesResponse, bool) {
	response := make(chan raft.RPCResponse, 1)
	if !t.tryFastPath(raft.RPC{Command: m, RespChan: response}) {
		return nil, false
	}
	select {
	case a := <-response:
		resp, ok := a.Response.(*raft.AppendEntriesResponse)
		return resp, ok && a.Error == nil
	default: // Raft has shut down.
		return nil, false
	}
}

func (t *Transport) tryFastPath(rpc raft.RPC) bool {
	req, ok := rpc.Command.(*raft.AppendEntriesRequest)
	raftState := t.raftState.Load()
	handle := t.heartbeat.Load()
	if !ok || raftState == nil || handle == nil {
		return false
	}
	t.gate.RLock()
	defer t.gate.RUnlock()
	if t.gate.closed || (*raftState).State() != raft.Follower || (*raftState).CurrentTerm() != req.Term {
		return false
	}
	(*handle)(rpc)
	return true
}

// bypassVoterCheck modifies req so that Raft grants or denies the pre-vote based only on the
// candidate's log. Normally, hashicorp/raft rejects a candidate that is not a voter in the local
// configuration. It uses the candidate's ID only for that check, so bypassVoterCheck replaces the
// ID with the ID of a known voter.
func (t *Transport) bypassVoterCheck(req *raft.RequestPreVoteRequest) {
	raftState := t.raftState.Load()
	if raftState == nil {
		return
	}
	future := (*raftState).GetConfiguration()
	if future.Error() != nil {
		return // GetConfiguration never fails in practice.
	}
	for _, s := range future.Configuration().Servers {
		if s.Suffrage == raft.Voter {
			req.ID = []byte(s.ID)
			return
		}
	}
}
