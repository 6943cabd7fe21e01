package accounts

import (
	"bytes"
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// unlinkTimeout limits the time for [Accounts.unlinkDevices].
const unlinkTimeout = 2 * time.Minute

// unlinkDevices removes the links from a user to devices after a recovery under protocol 11, whose
// commands do not remove them. It continues if ctx is canceled.
func (s *Accounts) unlinkDevices(ctx context.Context, a *directory.Account) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), unlinkTimeout)
	defer cancel()
	user := command.Ref{Collection: UserRealm.Rules.Collection, Target: command.Target{ID: a.ID}}
	for from, more := []byte(nil), a.App != entity.Management; more; more = from != nil {
		var devices []command.Ref
		err := cluster.Read(Latest(ctx), s.Cluster, a.App, func(v *storage.View) (err error) {
			devices, from, err = linkedDevices(v, a, from)
			return err
		})
		if err != nil {
			return err
		}
		for len(devices) > 0 {
			out, err := s.Do(ctx, a.App, command.Disconnect{Source: user, Verb: entity.VerbDevices, Targets: devices})
			if fault.Is(err, fault.ServiceResourceNotFound) { // The devices were deleted concurrently.
				break
			}
			if err != nil {
				return err
			}
			devices = devices[out.Handled:]
		}
	}
	return nil
}

// linkedDevices returns about as many of a user's devices as one command can unlink, starting at
// the edge key from, which is nil for the first page. next is nil after the last page.
func linkedDevices(v *storage.View, a *directory.Account, from []byte) (devices []command.Ref, next []byte, err error) {
	verb, found, err := storage.VerbID(v, a.App, entity.VerbDevices)
	if err != nil || !found {
		return nil, nil, err
	}
	user, found, err := storage.LocateID(v, a.App, a.ID)
	if err != nil || !found {
		return nil, nil, err
	}
	lower, upper := keys.EdgeRange(v.Partition(), a.App, keys.Outbound, user, verb)
	if from != nil {
		lower = from
	}
	scanned, size := 0, 0
	err = v.While(lower, upper, func(key, _ []byte) (bool, error) {
		if scanned++; scanned > command.MaxMany || size > command.MaxManyBytes {
			next = bytes.Clone(key)
			return false, nil
		}
		_, _, _, _, far, ok := keys.DecodeEdge(key)
		if !ok {
			return false, fault.New(fault.Corrupt, "partition %d: malformed edge key %x", v.Partition(), key)
		}
		device, found, err := storage.ReadEntity(v.Transient(), a.App, far.Collection, far.Seq)
		if size += len(device.JSON); found {
			devices = append(devices, command.Ref{Collection: "devices", Target: command.Target{ID: device.ID}})
		}
		return true, err
	})
	return devices, next, err
}
