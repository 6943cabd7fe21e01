package storage

import (
	"context"
	"errors"

	"github.com/cockroachdb/pebble/v2"

	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// inspect runs the checks that can reject the data of another release, without changing a file.
// Opening a database for writing would flush its write-ahead log and replace its manifest.
//
// It opens the log DB only if the state does not show a supported protocol, because that replays
// the write-ahead log a second time.
func (s *Store) inspect(id Identity) (err error) {
	r := &Store{cfg: s.cfg, fs: s.fs, disk: s.disk, log: s.log, parked: s.parked, isReadOnly: true}
	r.identity.Identity = id
	r.cache = pebble.NewCache(s.cfg.PebbleBytes())
	defer func() { err = errors.Join(err, r.release()) }()
	if err := r.loadCorruptions(); err != nil {
		return err
	}
	if err := r.openState(true); err != nil {
		return err
	}
	used, err := r.checkProtocol()
	if err != nil {
		return err
	}
	if used >= protocol.Oldest {
		return nil
	}
	if err := r.openLog(true); err != nil {
		return err
	}
	return s.cfg.CheckOld(r)
}

// ReadAll reads the whole state and checks the ends of the logs, in order to find corruption.
func (s *Store) ReadAll(ctx context.Context) error {
	for _, p := range s.logDB.Partitions() {
		if err := s.logDB.checkMark(p); err != nil {
			return err
		}
		if _, err := s.state.Digest(ctx, p); err != nil {
			return err
		}
	}
	return nil
}

// checkProtocol returns the protocol version in the state, or an error if this binary cannot read
// that state.
func (s *Store) checkProtocol() (uint32, error) {
	view := s.state.View(entity.System)
	used, _, err := tables.Protocol.Get(view)
	if err = errors.Join(err, view.Close()); err != nil {
		return 0, err
	}
	return used, protocol.Check(used)
}
