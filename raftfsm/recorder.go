//go:build corpus

package raftfsm

import (
	"bytes"
	"encoding/gob"
	"errors"
	"os"

	"github.com/hashicorp/raft"

	"github.com/trellisdb/trellis/raftfsm/internal/corpus"
)

// maxRecordedBytes is the size at which a recording ends, so that a corpus stays quick to replay.
const maxRecordedBytes = 24 << 20

// recorder writes the log of a [Machine] to a file in the directory that the environment variable
// CORPUS names. Only "make corpus" builds it, so it panics if it cannot write.
type recorder struct {
	encoder *gob.Encoder // nil before the first entry
	bytes   int
}

// record must be called before m applies a command entry.
func (r *recorder) record(m *Machine, entry *raft.Log) {
	if r.encoder == nil {
		if err := r.start(m); err != nil {
			panic(err)
		}
	}
	r.bytes += len(entry.Data)
	if r.bytes > maxRecordedBytes {
		return
	}
	if err := r.encoder.Encode(corpus.Entry{Index: entry.Index, Data: entry.Data}); err != nil {
		panic(err)
	}
}

// start creates the file and writes the current state. The file stays open until the process exits.
func (r *recorder) start(m *Machine) error {
	start := corpus.Start{Partition: m.cfg.Partition, DedupEntries: m.cfg.DedupEntries}
	view := m.cfg.State.View(m.cfg.Partition)
	err := view.Each(nil, nil, func(key, value []byte) error {
		start.Keys = append(start.Keys, bytes.Clone(key))
		start.Values = append(start.Values, bytes.Clone(value))
		r.bytes += len(key) + len(value)
		return nil
	})
	if errors.Join(err, view.Close()) != nil || r.bytes > maxRecordedBytes {
		start = corpus.Start{} // Tests also corrupt the state on purpose.
		r.bytes = maxRecordedBytes
	}
	file, err := os.CreateTemp(os.Getenv("CORPUS"), "*.recording")
	if err != nil {
		return err
	}
	r.encoder = gob.NewEncoder(file)
	return r.encoder.Encode(start)
}
