package storage

import (
	"errors"
	"io"
	"slices"

	"github.com/trellisdb/trellis/internal/fault"
)

// SavedState describes a file that preserves the state of a deleted replica.
type SavedState struct {
	Name  string `json:"name"`
	Bytes int64  `json:"bytes"`
	Time  int64  `json:"time" doc:"milliseconds since the Unix epoch"`
}

func (s *Store) savedPath(name string) string { return s.fs.PathJoin(s.path(savedName), name) }

// Save atomically and durably creates a saved state with the contents of r.
func (s *Store) Save(name string, r io.Reader) error {
	scratch := s.fs.PathJoin(s.SpoolDir(), name)
	err := errors.Join(makeDir(s.fs, s.path(savedName)), copyTo(s.fs, scratch, r))
	if err == nil {
		err = s.fs.Rename(scratch, s.savedPath(name))
	}
	if err != nil {
		return errors.Join(err, s.fs.RemoveAll(scratch))
	}
	return syncDir(s.fs, s.path(savedName))
}

// SavedStates lists the saved states, ordered by name.
func (s *Store) SavedStates() (list []SavedState, err error) {
	names, err := s.fs.List(s.path(savedName))
	if isNotExist(err) {
		return nil, nil
	}
	slices.Sort(names)
	for _, name := range names {
		if info, err := s.fs.Stat(s.savedPath(name)); err == nil && !info.IsDir() {
			list = append(list, SavedState{Name: name, Bytes: info.Size(), Time: info.ModTime().UnixMilli()})
		}
	}
	return list, err
}

// CheckSaved returns an EntityNotFound error unless [Store.SavedStates] lists the name.
func (s *Store) CheckSaved(name string) error {
	list, err := s.SavedStates()
	if err == nil && !slices.ContainsFunc(list, func(f SavedState) bool { return f.Name == name }) {
		return fault.New(fault.EntityNotFound, "node %s has no saved state %.100q; send the request to the node that has it", s.Identity().NodeID, name)
	}
	return err
}

// OpenSaved opens a saved state. The name may come from a client.
func (s *Store) OpenSaved(name string) (io.ReadCloser, error) {
	if err := s.CheckSaved(name); err != nil {
		return nil, err
	}
	return s.fs.Open(s.savedPath(name))
}

// DeleteSaved deletes a saved state. The name may come from a client.
func (s *Store) DeleteSaved(name string) error {
	if err := s.CheckSaved(name); err != nil {
		return err
	}
	return errors.Join(s.fs.Remove(s.savedPath(name)), syncDir(s.fs, s.path(savedName)))
}
