package repairer

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/raftlog"
	"github.com/trellisdb/trellis/storage/entity"
)

// uploadChunkBytes is the amount of a snapshot that is received between two checks of the free disk
// space.
const uploadChunkBytes = 1 << 20

// upload is a snapshot from which this node restores a partition. It does not outlast a restart.
type upload struct {
	name    string        // name in the spool directory
	applied uint64        // log index of the snapshot
	repair  atomic.Uint32 // number of the replica to create; 0 until it is chosen
	claimed atomic.Bool   // whether the file is being installed or deleted
}

// receive stores and verifies a snapshot of partition p. The caller must call [Repairer.discard].
func (rp *Repairer) receive(ctx context.Context, p entity.Partition, snapshot io.Reader) (*upload, error) {
	u := &upload{name: fmt.Sprintf("upload-%d-%s", p, entity.NewID())}
	in, err := rp.cfg.Store.Receive(p, u.name)
	if err != nil {
		return nil, err
	}
	for err == nil {
		_, err = io.CopyN(in, snapshot, uploadChunkBytes)
		if rp.cfg.Disk.IsFull() {
			err = fault.New(fault.DiskFull, "node %s lacks the disk space for the partition; send the request to another node", rp.cfg.Members.Self())
		}
	}
	if err != io.EOF { //nolint:errorlint // A wrapped EOF means that the body is incomplete.
		return nil, errors.Join(err, in.Abort())
	}
	err = in.Commit(ctx)
	if fault.Is(err, fault.Corrupt) {
		return nil, fault.New(fault.IllegalArgument, "body must be a complete snapshot of partition %d: %v", p, err)
	} else if err != nil {
		return nil, err
	}
	u.applied = in.Detach()
	if _, busy := rp.uploads.LoadOrStore(p, u); busy {
		rp.discard(p, u)
		return nil, fault.New(fault.Conflict, "partition %d is already being restored", p)
	}
	return u, nil
}

// discard deletes an upload, unless a rebuild has claimed it.
func (rp *Repairer) discard(p entity.Partition, u *upload) {
	rp.uploads.CompareAndDelete(p, u)
	if u.claimed.CompareAndSwap(false, true) {
		_ = rp.cfg.Store.DropReceived(u.name) // The next start empties the spool directory.
	}
}

// installUpload fills an empty replica that must keep data. It returns an error if the upload is
// lost, because the repair would otherwise create an empty partition.
func (rp *Repairer) installUpload(ctx context.Context, p entity.Partition, repair entity.Repair) error {
	end, err := raftlog.End(rp.cfg.Store, p)
	if err != nil {
		return err
	}
	if end.Index > 0 || repair.Keep == 0 {
		return nil
	}
	stored, _ := rp.uploads.Load(p)
	u, _ := stored.(*upload)
	if u == nil || u.repair.Load() != repair.Number || !u.claimed.CompareAndSwap(false, true) {
		return errors.New("the restore was interrupted; repeat it")
	}
	server := entity.Replica{Node: rp.cfg.Members.Self(), Number: repair.Number}.ServerID()
	return raftlog.Install(ctx, rp.cfg.Store, p, server, u.name, u.applied)
}
