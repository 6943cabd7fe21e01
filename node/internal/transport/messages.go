package transport

import (
	"encoding/binary"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/record"
)

// Each request and each response is sent as one frame:
//
//	request:  payload size (4 bytes), messageHeader, request fields
//	response: payload size (4 bytes), errorText, response fields (omitted on error)
//
// The data of a snapshot follows its request frame.

// Request types.
const (
	kindAppend byte = 1 + iota
	kindVote
	kindPreVote
	kindSnapshot
	kindTimeoutNow
)

// messageHeader is the first part of every request.
type messageHeader struct {
	kind byte
	from string // server ID of the sender
}

func (h *messageHeader) Fields(c *record.Codec) {
	c.Byte(&h.kind)
	c.Text(&h.from)
}

// errorText is the error message in a response frame. It is empty on success.
type errorText string

func (p *errorText) Fields(c *record.Codec) { c.Text((*string)(p)) }

type appendRequest raft.AppendEntriesRequest

// minEntrySize is the minimum encoded size of a log entry, in bytes.
const minEntrySize = 6

func (m *appendRequest) Fields(c *record.Codec) {
	c.Uvarint(&m.Term, &m.PrevLogEntry, &m.PrevLogTerm, &m.LeaderCommitIndex)
	n := c.Len(len(m.Entries), minEntrySize)
	if c.Reading() && n > 0 {
		entries := make([]raft.Log, n)
		m.Entries = make([]*raft.Log, n)
		for i := range entries {
			m.Entries[i] = &entries[i]
		}
	}
	for _, e := range m.Entries {
		kind := byte(e.Type)
		var at int64
		if !e.AppendedAt.IsZero() {
			at = e.AppendedAt.UnixNano()
		}
		c.Uvarint(&e.Index, &e.Term)
		c.Byte(&kind)
		c.Varint(&at)
		c.Bytes(&e.Extensions, &e.Data)
		if c.Reading() {
			e.Type = raft.LogType(kind)
			if at != 0 {
				e.AppendedAt = time.Unix(0, at)
			}
		}
	}
}

type appendResponse raft.AppendEntriesResponse

func (m *appendResponse) Fields(c *record.Codec) {
	c.Uvarint(&m.Term, &m.LastLog)
	c.Flags(&m.Success, &m.NoRetryBackoff)
}

type voteRequest raft.RequestVoteRequest

func (m *voteRequest) Fields(c *record.Codec) {
	c.Uvarint(&m.Term, &m.LastLogIndex, &m.LastLogTerm)
	c.Bool(&m.LeadershipTransfer)
}

type voteResponse raft.RequestVoteResponse

func (m *voteResponse) Fields(c *record.Codec) {
	c.Uvarint(&m.Term)
	c.Bool(&m.Granted)
}

type preVoteRequest raft.RequestPreVoteRequest

func (m *preVoteRequest) Fields(c *record.Codec) { c.Uvarint(&m.Term, &m.LastLogIndex, &m.LastLogTerm) }

type preVoteResponse raft.RequestPreVoteResponse

func (m *preVoteResponse) Fields(c *record.Codec) {
	c.Uvarint(&m.Term)
	c.Bool(&m.Granted)
}

type snapshotRequest raft.InstallSnapshotRequest

func (m *snapshotRequest) Fields(c *record.Codec) {
	c.Uvarint(&m.Term, &m.LastLogIndex, &m.LastLogTerm, &m.ConfigurationIndex)
	c.Bytes(&m.Configuration)
	c.Unsigned(&m.Size)
}

type snapshotResponse raft.InstallSnapshotResponse

func (m *snapshotResponse) Fields(c *record.Codec) {
	c.Uvarint(&m.Term)
	c.Bool(&m.Success)
}

// emptyMessage is a request or response that has no fields.
type emptyMessage struct{}

func (emptyMessage) Fields(*record.Codec) {}

// header returns the RPC header that identifies the sender to the Raft library.
func header(from string) raft.RPCHeader {
	return raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from), Addr: []byte(from)}
}

// decodeMessage decodes a request frame into the corresponding hashicorp/raft request type. The
// decoded log entries alias frame.
func decodeMessage(frame []byte) (any, error) {
	c := record.Reader(frame)
	var h messageHeader
	h.Fields(&c)
	var message any
	switch h.kind {
	case kindAppend:
		m := &raft.AppendEntriesRequest{RPCHeader: header(h.from)}
		(*appendRequest)(m).Fields(&c)
		message = m
	case kindVote:
		m := &raft.RequestVoteRequest{RPCHeader: header(h.from)}
		(*voteRequest)(m).Fields(&c)
		message = m
	case kindPreVote:
		m := &raft.RequestPreVoteRequest{RPCHeader: header(h.from)}
		(*preVoteRequest)(m).Fields(&c)
		message = m
	case kindSnapshot:
		m := &raft.InstallSnapshotRequest{RPCHeader: header(h.from), SnapshotVersion: raft.SnapshotVersionMax}
		(*snapshotRequest)(m).Fields(&c)
		message = m
	case kindTimeoutNow:
		message = &raft.TimeoutNowRequest{RPCHeader: header(h.from)}
	default:
		c.Check(false)
	}
	if !c.Done() {
		return nil, fault.New(fault.Corrupt, "malformed raft message of kind %d", h.kind)
	}
	return message, nil
}

// encodeMessage appends a request frame to dst.
func encodeMessage(dst []byte, h *messageHeader, m record.Record) []byte {
	start := len(dst)
	dst = record.Append(record.Append(append(dst, 0, 0, 0, 0), h), m)
	return setFrameSize(dst, start)
}

// encodeResponse appends to dst a frame that contains a Raft response or an error.
func encodeResponse(dst []byte, response any, err error) []byte {
	start := len(dst)
	dst = append(dst, 0, 0, 0, 0)
	var p errorText
	var a record.Record
	switch response := response.(type) {
	case *raft.AppendEntriesResponse:
		a = (*appendResponse)(response)
	case *raft.RequestVoteResponse:
		a = (*voteResponse)(response)
	case *raft.RequestPreVoteResponse:
		a = (*preVoteResponse)(response)
	case *raft.InstallSnapshotResponse:
		a = (*snapshotResponse)(response)
	case *raft.TimeoutNowResponse:
		a = emptyMessage{}
	default:
		p = "missing response"
	}
	if err != nil {
		p = errorText(err.Error())
	}
	dst = record.Append(dst, &p)
	if p == "" {
		dst = record.Append(dst, a)
	}
	return setFrameSize(dst, start)
}

// setFrameSize fills in the length prefix of the frame at offset start in b.
func setFrameSize(b []byte, start int) []byte {
	// #nosec G115 -- in-memory frames are far smaller than 4 GiB
	binary.BigEndian.PutUint32(b[start:], uint32(len(b)-start-4))
	return b
}

// remoteError is an error returned by the peer. The connection remains usable.
type remoteError struct{ error }

// decodeResponse decodes a response frame. It returns a remoteError if the frame contains an error.
func decodeResponse(frame []byte, into record.Record) error {
	c := record.Reader(frame)
	var p errorText
	p.Fields(&c)
	if p == "" {
		into.Fields(&c)
	}
	if !c.Done() {
		return fault.New(fault.Corrupt, "malformed raft response")
	}
	if p != "" {
		return remoteError{errors.New(string(p))}
	}
	return nil
}
