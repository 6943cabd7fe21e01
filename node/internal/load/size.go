package load

import (
	"context"
	"errors"
	"time"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/node/internal/replica"
	"github.com/trellisdb/trellis/node/internal/rpc"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// ApplicationSize returns the largest size that this node or one of others reports for app in its
// replica of partition p. A single replica is not enough, because it may not have received its data
// yet.
func (t *Tracker) ApplicationSize(ctx context.Context, p entity.Partition, app entity.AppID, others []entity.NodeID) (uint64, error) {
	ctx, cancel := context.WithTimeout(ctx, rpc.CallTimeout)
	defer cancel()
	size, err := t.localSize(p, app)
	known := err == nil
	for _, id := range others {
		var report ApplicationReport
		if client, err := t.cfg.Links.Client(id); err == nil && client.Applications(ctx, rpc.Applications{Partition: p, SizeOf: app}, &report) == nil {
			size, known = max(size, report.Size), true
		}
	}
	if !known {
		return 0, fault.New(fault.NoQuorum, "no replica of partition %d has reported the application's size", p)
	}
	return size, nil
}

// localSize estimates the disk usage of app in the local replica of partition p.
func (t *Tracker) localSize(p entity.Partition, app entity.AppID) (uint64, error) {
	if t.cfg.Replicas.Running(p) == nil {
		return 0, replica.NotHere(p)
	}
	view := t.cfg.Store.State().View(p)
	size, err := view.Estimate(keys.AppRange(p, app))
	return size, errors.Join(err, view.Close())
}

const (
	// minBytesForFiles is the size below which the files of a partition are not worth measuring.
	minBytesForFiles = 128 << 20
	// fileInterval exceeds MeasureInterval, because measuring files takes two seeks per application.
	fileInterval = time.Minute
)

// fileSize is the estimated disk usage of the files that a partition stores.
type fileSize struct {
	bytes    uint64
	measured time.Time
}

// measureFiles returns the size of the files in partition p, which has the given total size. It
// returns the previous result if that is recent, and zero if the partition is small.
func (t *Tracker) measureFiles(p entity.Partition, size uint64, previous fileSize) fileSize {
	if size < minBytesForFiles {
		return fileSize{}
	}
	if time.Since(previous.measured) < fileInterval {
		return previous
	}
	view := t.cfg.Store.State().View(p)
	bytes, err := estimateFiles(view)
	err = errors.Join(err, view.Close())
	if err != nil {
		t.cfg.Log.Debug("failed to measure files", "partition", p, "error", err)
		return previous
	}
	return fileSize{bytes, time.Now()}
}

// estimateFiles estimates the disk usage of all blob chunks in a partition. It skips applications
// that have none, because the estimate of an empty range can include a block of neighboring keys.
func estimateFiles(view *storage.View) (total uint64, err error) {
	p := view.Partition()
	it, err := view.Scan(keys.PartitionRange(p))
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	next, _ := keys.AppRange(p, entity.FirstApp)
	for it.SeekGE(next) {
		app, _ := keys.AppOf(it.Key())
		_, next = keys.AppRange(p, app)
		lower, upper := keys.KindRange(p, app, keys.KindChunk)
		if !it.SeekGE(lower) || !keys.SameKind(it.Key(), lower) {
			continue
		}
		size, err := view.Estimate(lower, upper)
		if err != nil {
			return 0, err
		}
		total += size
	}
	return total, it.Err()
}
