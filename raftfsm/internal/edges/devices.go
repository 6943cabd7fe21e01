package edges

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// Stored returns the identity of e.
func (e *Edge) Stored() storage.Edge {
	return storage.Edge{Source: e.Source, Target: e.Target, Verb: e.Verb, Number: e.Number}
}

// JoinSession makes an existing link to a device end with the given session instead of its previous
// one.
func (s *Store) JoinSession(e *Edge, session entity.LinkSession) error {
	if err := s.leaveSession(e); err != nil {
		return err
	}
	tx := s.tx
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Inbound, e.Target, e.Verb, e.Number, e.Source)
	tx.Batch.Set(tx.Key, record.Append(nil, &session))
	tables.SessionDevices.In(tx.App).Of(session.User).Put(tx.Batch, entity.SessionDevice{Session: session.Session, Device: e.Target}, struct{}{})
	return nil
}

// Unbind makes a link that has ended valid again, independently of any session.
func (s *Store) Unbind(e *Edge) {
	tx := s.tx
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Inbound, e.Target, e.Verb, e.Number, e.Source)
	tx.Batch.Set(tx.Key, nil)
}

// leaveSession removes an edge from the list of its session, if it has one. The read bypasses the
// meter, because released protocols fix the price of an edge without a session.
func (s *Store) leaveSession(e *Edge) error {
	tx := s.tx
	session, found, err := storage.ReadLinkSession(tx.Unmetered, tx.App, e.Stored())
	if found {
		tables.SessionDevices.In(tx.App).Of(session.User).Delete(tx.Batch, entity.SessionDevice{Session: session.Session, Device: e.Target})
	}
	return err
}

// encodedSession returns the value of an edge's inbound key. It is free like [Store.leaveSession].
func (s *Store) encodedSession(e *Edge) ([]byte, error) {
	session, found, err := storage.ReadLinkSession(s.tx.Unmetered, s.tx.App, e.Stored())
	if !found {
		return nil, err
	}
	return record.Append(nil, &session), nil
}

// DropEndedLinks removes those of the selected links whose session has been revoked. Each link that
// it examines uses the quota. It reports whether it examined all of them.
func (s *Store) DropEndedLinks(links *entity.DeviceLinks, verb entity.VerbID, quota *Quota) (done bool, err error) {
	tx := s.tx
	lower, upper := keys.DeviceLinksRange(tx.Partition, tx.App, verb, links)
	list, done, err := s.listEdges(lower, upper, keys.Outbound, quota.Edges)
	if err != nil {
		return false, err
	}
	for i := range list {
		if quota.Bytes <= 0 || !tx.Meter.Charge(0) {
			return false, nil
		}
		quota.Edges--
		ended, err := storage.HasLinkEnded(tx.Batch, tx.App, list[i].Stored())
		if err != nil {
			return false, err
		}
		if !ended {
			continue
		}
		written, err := s.Drop(&list[i])
		if err != nil {
			return false, err
		}
		quota.Bytes -= written
	}
	return done, nil
}

// NewestSource returns the source of the newest edge with the given verb that leads to target.
func (s *Store) NewestSource(target entity.End, verb entity.VerbID) (source entity.End, found bool, err error) {
	lower, upper := keys.EdgeRange(s.tx.Partition, s.tx.App, keys.Inbound, target, verb)
	list, _, err := s.listEdges(lower, upper, keys.Inbound, 1)
	if len(list) == 0 {
		return source, false, err
	}
	return list[0].Source, true, err
}

// maxKeptLinks is the number of links in a range above which [Store.DropSessionlessLinks] keeps
// none. It has no cursor, so it must be able to examine all of them in one command.
const maxKeptLinks = 32

// DropSessionlessLinks is like [Store.DropRange], but keeps the links of real sessions.
func (s *Store) DropSessionlessLinks(lower, upper []byte, direction byte, quota *Quota) (done bool, err error) {
	list, complete, err := s.listEdges(lower, upper, direction, maxKeptLinks)
	if err != nil {
		return false, err
	}
	if !complete {
		return s.DropRange(lower, upper, direction, quota)
	}
	for i := range list {
		owner, hasSession, err := storage.ReadLinkSession(s.tx.Batch, s.tx.App, list[i].Stored())
		if err != nil {
			return false, err
		}
		if hasSession && owner.Session != entity.ImportedSession {
			continue
		}
		if quota.Bytes <= 0 || !s.tx.Meter.Charge(0) {
			return false, nil
		}
		written, err := s.Drop(&list[i])
		if err != nil {
			return false, err
		}
		quota.Bytes -= written
	}
	return true, nil
}
