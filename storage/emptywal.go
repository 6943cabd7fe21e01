package storage

import (
	"fmt"
	"strings"
)

// walTrailerBytes is the size of the record with which Pebble closes a write-ahead log.
const walTrailerBytes = 11

// removeEmptyWALs deletes the write-ahead logs of the state DB, to which Pebble writes no
// data. It would otherwise flush an empty memtable when it opens, and then wait for all the
// compactions that this flush starts, which takes seconds after heavy writes.
func (s *Store) removeEmptyWALs() error {
	if s.isReadOnly {
		return nil
	}
	dir := s.path(stateName)
	names, err := s.fs.List(dir)
	if err != nil && !isNotExist(err) {
		return err
	}
	for _, name := range names {
		if !strings.HasSuffix(name, ".log") {
			continue
		}
		path := s.fs.PathJoin(dir, name)
		info, err := s.fs.Stat(path)
		if err != nil {
			return err
		}
		if info.Size() > walTrailerBytes {
			continue
		}
		if err := s.fs.Remove(path); err != nil {
			return fmt.Errorf("remove empty write-ahead log: %w", err)
		}
	}
	return nil
}
