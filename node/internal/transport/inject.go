package transport

import (
	"context"

	"github.com/hashicorp/raft"
)

// Campaign makes the local Raft instance start an election immediately, as if leadership had been
// transferred to it. Use it when the server is the only voter, to avoid waiting for the election
// timeout.
func (t *Transport) Campaign(ctx context.Context) error {
	t.setGateClosed(true)
	defer t.setGateClosed(false)
	_, err := t.inject(ctx, &raft.TimeoutNowRequest{RPCHeader: header(string(t.cfg.ID))}, nil)
	return err
}

// Commit is a commit index reported by the leader of a term.
type Commit struct {
	Leader    raft.ServerID
	Term      uint64 // the leader's term
	Index     uint64 // the commit index
	IndexTerm uint64 // term of the entry at Index
}

// LearnCommit notifies the local Raft instance of a commit index by delivering an empty
// AppendEntries request on the leader's behalf. Without it, a follower would learn the index only
// from the leader's next request, which can take up to twice Raft's commit timeout. If the log does
// not yet contain the committed entry, the notification is deferred until the entry arrives.
//
// The commit c must have been reported by the leader of c.Term.
func (t *Transport) LearnCommit(ctx context.Context, c Commit) error {
	// Store c before checking the log. That way, either this call finds the entry in the log, or
	// the append that later delivers the entry finds c.
	t.learned.Store(&c)
	if s := t.raftState.Load(); s != nil && (*s).LastIndex() < c.Index {
		return nil
	}
	return t.injectCommit(ctx, &c)
}

// injectPendingCommit notifies Raft of a commit index that LearnCommit could not deliver because
// the log did not yet contain the entry at that index. It does nothing unless that entry is in the
// append request m.
func (t *Transport) injectPendingCommit(m *raft.AppendEntriesRequest) {
	c := t.learned.Load()
	if c == nil || c.Term != m.Term {
		return
	}
	lastIndex := m.PrevLogEntry + uint64(len(m.Entries))
	if max(m.PrevLogEntry, m.LeaderCommitIndex) < c.Index && c.Index <= lastIndex {
		_ = t.injectCommit(context.Background(), c) // This fails only if Raft has shut down.
	}
}

func (t *Transport) injectCommit(ctx context.Context, c *Commit) error {
	_, err := t.inject(ctx, &raft.AppendEntriesRequest{
		RPCHeader:         header(string(c.Leader)),
		Term:              c.Term,
		PrevLogEntry:      c.Index,
		PrevLogTerm:       c.IndexTerm,
		LeaderCommitIndex: c.Index,
	}, nil)
	return err
}

// TryFastHeartbeat delivers a heartbeat to Raft's fast path, bypassing Raft's main loop. Use it for
// heartbeats that did not arrive on one of the transport's own connections. It returns false if the
// fast path cannot be used at the moment, in which case the caller must use DeliverHeartbeat
// instead.
func (t *Transport) TryFastHeartbeat(from raft.ServerID, term uint64) (*raft.AppendEntriesResponse, bool) {
	return t.fastHeartbeat(newHeartbeat(from, term))
}

// DeliverHeartbeat delivers a heartbeat to Raft's main loop and waits for the response.
func (t *Transport) DeliverHeartbeat(ctx context.Context, from raft.ServerID, term uint64) (*raft.AppendEntriesResponse, error) {
	response, err := t.inject(ctx, newHeartbeat(from, term), nil)
	if err != nil {
		return nil, err
	}
	return response.(*raft.AppendEntriesResponse), nil
}

// newHeartbeat builds a heartbeat request from the given leader.
func newHeartbeat(from raft.ServerID, term uint64) *raft.AppendEntriesRequest {
	return &raft.AppendEntriesRequest{RPCHeader: header(string(from)), Term: term}
}
