package storage

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/record"
	"github.com/trellisdb/trellis/storage/tables"
)

// Edge identifies a stored edge.
type Edge struct {
	Source, Target entity.End
	Verb           entity.VerbID
	Number         entity.Seq
}

// ReadLinkSession returns the session that has created an edge, if it is a link to a device that
// has one.
func ReadLinkSession(r Reader, app entity.AppID, e Edge) (s entity.LinkSession, found bool, err error) {
	var buf [64]byte
	raw, _, err := r.Get(nil, keys.AppendEdge(buf[:0], r.Partition(), app, keys.Inbound, e.Target, e.Verb, e.Number, e.Source))
	if err != nil {
		return s, false, err
	}
	if len(raw) == 0 {
		return s, false, nil
	}
	c := record.Reader(raw)
	s.Fields(&c)
	if !c.Done() {
		return s, false, fault.New(fault.Corrupt, "partition %d: malformed session of edge %d of application %d", r.Partition(), e.Number, app)
	}
	return s, true, nil
}

// HasLinkEnded reports whether the session that has linked a device has been revoked.
func HasLinkEnded(r Reader, app entity.AppID, link Edge) (bool, error) {
	s, hasSession, err := ReadLinkSession(r, app, link)
	if err != nil {
		return false, err
	}
	if !hasSession {
		return false, nil
	}
	isListed, err := tables.SessionDevices.In(app).Of(s.User).Has(r, entity.SessionDevice{Session: s.Session, Device: link.Target})
	return !isListed, err
}

// IsDeviceLinked reports whether a user has a link to a device. It ignores a link that a revocation
// has ended, and that a task has yet to remove.
func IsDeviceLinked(v *View, app entity.AppID, user, device entity.End) (bool, error) {
	verb, _, err := VerbID(v, app, entity.VerbDevices)
	if err != nil {
		return false, err
	}
	number, connected, err := Connected(v, app, user, verb, device)
	if err != nil {
		return false, err
	}
	if !connected {
		return false, nil
	}
	ended, err := HasLinkEnded(v, app, Edge{Source: user, Target: device, Verb: verb, Number: number})
	if err != nil {
		return false, err
	}
	if ended {
		return false, nil
	}
	task, isRecovering, err := tables.Tasks.Get(v, entity.EdgeTaskID(entity.TaskUnlinkDevices, app, user, 0))
	if err != nil {
		return true, err
	}
	if !isRecovering {
		return true, nil
	}
	revoked, err := entity.DecodeDeviceLinks(task.Body)
	return number >= revoked.Before, err
}

// ScanDeviceLinks calls visit for each of the selected links, newest first, until it returns false.
func ScanDeviceLinks(r RangeReader, app entity.AppID, links *entity.DeviceLinks, visit func(Edge) (bool, error)) error {
	verb, _, err := VerbID(r, app, entity.VerbDevices)
	if err != nil {
		return err
	}
	lower, upper := keys.DeviceLinksRange(r.Partition(), app, verb, links)
	return r.While(lower, upper, func(key, _ []byte) (bool, error) {
		_, _, _, number, device, ok := keys.DecodeEdge(key)
		if !ok {
			return false, fault.New(fault.Corrupt, "partition %d: malformed edge key %x", r.Partition(), key)
		}
		return visit(Edge{Source: links.User, Target: device, Verb: verb, Number: number})
	})
}
