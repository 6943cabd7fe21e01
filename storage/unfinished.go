package storage

import (
	"errors"
	"fmt"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Work describes a multi-step operation on a whole store, such as a restore. The store
// cannot be used for anything else until the operation is finished.
type Work struct {
	Name    string    // single-word name of the operation
	Cluster entity.ID // cluster that the store will belong to when the operation finishes
}

const unfinishedVersion = "trellis unfinished 1"

// AppendWork appends the contents of the file that marks a store as having unfinished work.
func AppendWork(dst []byte, w Work) []byte {
	return fmt.Appendf(dst, "%s\n%s\n%s\n", unfinishedVersion, w.Name, w.Cluster)
}

// DecodeWork parses a file written by [AppendWork]. It returns a Corrupt error if b is malformed.
func DecodeWork(b []byte) (Work, error) {
	lines := strings.Split(string(b), "\n")
	if len(lines) != 4 || lines[0] != unfinishedVersion || lines[1] == "" || lines[3] != "" {
		return Work{}, fault.New(fault.Corrupt, "file \"unfinished\" is malformed; expected format %q", unfinishedVersion)
	}
	cluster, ok := entity.ParseID(lines[2])
	if w := (Work{Name: lines[1], Cluster: cluster}); ok && string(AppendWork(nil, w)) == string(b) {
		return w, nil
	}
	return Work{}, fault.New(fault.Corrupt, "file \"unfinished\" contains an invalid cluster ID")
}

// unfinished returns the operation that has been started and has not finished, if any.
func (s *Store) unfinished() (Work, bool, error) {
	b, err := readFile(s.fs, s.path(unfinishedName), maxIdentity)
	if isNotExist(err) {
		return Work{}, false, nil
	}
	if err != nil {
		return Work{}, false, fmt.Errorf("read file \"unfinished\": %w", err)
	}
	w, err := DecodeWork(b)
	return w, err == nil, err
}

// checkFinished returns a Conflict error if the store has an unfinished operation.
func (s *Store) checkFinished() error {
	w, found, err := s.unfinished()
	switch {
	case err != nil:
		return err
	case found:
		return fault.New(fault.Conflict, "directory cannot be used because it contains an unfinished %s", w.Name)
	}
	return nil
}

// startWork durably records that the operation w is in progress. It must be called before the
// operation's first step. Until [Store.FinishWork] is called, [Open] fails.
func (s *Store) startWork(w Work) error {
	if err := writeFile(s.fs, s.path(unfinishedName), AppendWork(nil, w)); err != nil {
		return fmt.Errorf("record start of %s: %w", w.Name, err)
	}
	return nil
}

// FinishWork makes all changes durable and marks the operation of [Config.New] as
// complete. The store then belongs to the cluster specified in the [Work], regardless of its
// previous cluster, and can be opened normally.
func (s *Store) FinishWork() error {
	w, found, err := s.unfinished()
	if err == nil && !found {
		err = errors.New("store has no operation in progress")
	}
	if err == nil {
		err = s.state.Flush()
	}
	if err != nil {
		return fmt.Errorf("complete unfinished operation: %w", err)
	}
	s.identity.Lock()
	defer s.identity.Unlock()
	next := s.identity.Identity
	next.Cluster = w.Cluster
	if err := writeIdentity(s.fs, s.path(identityName), next); err != nil {
		return fmt.Errorf("write identity file: %w", err)
	}
	s.identity.Identity = next
	if err := errors.Join(s.fs.Remove(s.path(unfinishedName)), syncDir(s.fs, s.cfg.Dir)); err != nil {
		return fmt.Errorf("finish %s: %w", w.Name, err)
	}
	return nil
}
