package storage

import (
	"bytes"
	"encoding/json"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
)

// maxDeletedFileBytes is the maximum size of the file that [deletionSaver] reads.
const maxDeletedFileBytes = 16 << 20

// savedDeletion is a key range or, if Upper is empty, the deleted entities of an application.
type savedDeletion struct {
	Lower     []byte           `json:"lower,omitempty"`
	Upper     []byte           `json:"upper,omitempty"`
	Partition entity.Partition `json:"partition,omitempty"`
	App       entity.AppID     `json:"app,omitempty"`
	Size      uint64           `json:"size,omitempty"`
}

// savedDeletions is the content of the file [deletedName].
type savedDeletions struct {
	State []savedDeletion `json:"state,omitempty"`
	Log   []savedDeletion `json:"log,omitempty"`
}

// export returns the deletions that have not been compacted yet.
func (d *deletions) export() (list []savedDeletion) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, r := range mergeRanges(slices.Concat(d.mu.ranges, d.mu.compacting)) {
		list = append(list, savedDeletion{Lower: r.lower, Upper: r.upper, Size: r.size})
	}
	for app, size := range d.mu.entities {
		list = append(list, savedDeletion{Partition: app.partition, App: app.id, Size: size})
	}
	return list
}

// restore records a result of [deletions.export].
func (d *deletions) restore(list []savedDeletion) {
	for _, saved := range list {
		if len(saved.Upper) == 0 {
			d.addEntities(application{saved.Partition, saved.App}, saved.Size)
		} else if bytes.Compare(saved.Lower, saved.Upper) < 0 {
			d.addRanges(keyRange{saved.Lower, saved.Upper, saved.Size})
		}
	}
}

// deletionSaver keeps the [deletions] of both databases in a file. It saves them whenever the state
// DB is flushed, because a restart replays, and so records again, only the later deletions. They
// are only hints, so it logs its errors.
type deletionSaver struct {
	flushed    chan struct{} // signals the start of a flush
	stop, done chan struct{} // nil until start is called
}

// signal requests a save without blocking.
func (v *deletionSaver) signal() {
	select {
	case v.flushed <- struct{}{}:
	default:
	}
}

// start loads the file, and keeps it up to date until close is called.
func (v *deletionSaver) start(s *Store) {
	var saved savedDeletions
	last, err := readFile(s.fs, s.path(deletedName), maxDeletedFileBytes)
	if isNotExist(err) {
		last, err = []byte("{}"), nil
	}
	if err == nil {
		err = json.Unmarshal(last, &saved)
	}
	if err != nil {
		s.log.Warn("failed to read the list of deleted data; its space is freed later", "error", err)
	}
	s.state.deleted.restore(saved.State)
	s.logDB.deleted.restore(saved.Log)
	v.stop = make(chan struct{})
	v.done = make(chan struct{})
	go func() {
		defer close(v.done)
		for stopped := false; !stopped; {
			select {
			case <-v.flushed:
			case <-v.stop:
				stopped = true
			}
			last = s.saveDeletions(last)
		}
	}()
}

// close saves the deletions for the last time.
func (v *deletionSaver) close() {
	if v.stop != nil {
		close(v.stop)
		<-v.done
	}
}

// saveDeletions replaces the file unless last is up to date, and returns the file's content.
func (s *Store) saveDeletions(last []byte) []byte {
	content, err := json.Marshal(savedDeletions{State: s.state.deleted.export(), Log: s.logDB.deleted.export()})
	if err == nil && !bytes.Equal(content, last) {
		err = writeFile(s.fs, s.path(deletedName), content)
	}
	if err != nil {
		s.log.Warn("failed to save the list of deleted data; retrying at the next flush", "error", err)
		return last
	}
	return content
}
