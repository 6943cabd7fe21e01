package edges

import (
	"math"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/internal/catalog"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// An erasure removes the personal data that a deleted user leaves in other entities: the devices
// with their receipts, and the profile in activities. It needs protocol 14. The deleting command
// starts it, and the task that removes the user's edges continues it from a named record.
type erasure struct {
	store   *Store
	quota   *Quota
	writers Writers
	user    entity.End
	userID  entity.ID
	// nextActivity is the sequence number of the first activity that was created after the deletion.
	nextActivity entity.Seq

	// The position of the current search. It is for the receipts of device, or for activities if
	// device is 0. It has handled the entities from last upward, or none if last is 0.
	device, last entity.Seq
}

// searchPage is the number of keys that an erasure lists at a time.
const searchPage = 64

// StartErasure makes [Store.DropDeleted] erase the data of e, if it is an application's user.
func (s *Store) StartErasure(c *catalog.Collection, e *entity.Entity) error {
	if !s.tx.Has(protocol.UserErasure) || c.Name != txn.Users || c.App == entity.Management {
		return nil
	}
	activities, err := s.finder.OpenActivities()
	if err != nil {
		return err
	}
	x := erasure{store: s, user: entity.End{Collection: c.ID, Seq: e.Seq}, userID: e.ID, nextActivity: activities.Next}
	x.save()
	return nil
}

// NextReceipt returns the [Edge.FirstReceipt] of a new link with the given verb.
func (s *Store) NextReceipt(verb string) (entity.Seq, error) {
	if !s.tx.Has(protocol.UserErasure) || verb != entity.VerbDevices {
		return 0, nil
	}
	receipts, err := s.finder.OpenBuiltIn("receipts")
	if err != nil || !receipts.Exists {
		return 0, err
	}
	return receipts.Next, nil
}

// readFirstReceipt returns the stored [Edge.FirstReceipt] of an existing edge.
func (s *Store) readFirstReceipt(e *Edge) (entity.Seq, error) {
	tx := s.tx
	tx.Key = keys.AppendEdge(tx.Key[:0], tx.Partition, tx.App, keys.Outbound, e.Source, e.Verb, e.Number, e.Target)
	raw, _, err := tx.Get(tx.Key)
	if err != nil || len(raw) == 0 {
		return 0, err
	}
	first, ok := keys.DecodeSeq(raw)
	if !ok {
		return 0, fault.New(fault.Corrupt, "malformed edge value at key %x", tx.Key)
	}
	return first, nil
}

func (x *erasure) save() {
	tx := x.store.tx
	defer tx.Ledger.Suspend(tables.AccountBytes)() // No quota may prevent a deletion.
	position := keys.AppendSeq(keys.AppendSeq(nil, x.device), x.last)
	position = keys.AppendSeq(position, x.nextActivity)
	record := entity.NamedRecord{Revision: x.userID, Expires: math.MaxInt64, Value: position}
	tables.Records.In(tx.App).Put(tx.Batch, stored.ErasureRecord(x.user), record)
}

// loadErasure returns the unfinished erasure of a deleted entity, or nil if it has none.
func (s *Store) loadErasure(end entity.End, quota *Quota, writers Writers) (*erasure, error) {
	tx := s.tx
	if !tx.Has(protocol.UserErasure) {
		return nil, nil
	}
	name := stored.ErasureRecord(end)
	// The price of a deletion covers this one read.
	record, found, err := tables.Records.In(tx.App).Get(tx.Unmetered, name)
	if err != nil || !found {
		return nil, err
	}
	third := len(record.Value) / 3
	device, hasDevice := keys.DecodeSeq(record.Value[:third])
	last, hasLast := keys.DecodeSeq(record.Value[third : 2*third])
	nextActivity, hasNext := keys.DecodeSeq(record.Value[2*third:])
	if !hasDevice || !hasLast || !hasNext {
		return nil, fault.New(fault.Corrupt, "malformed record %s of application %d", name, tx.App)
	}
	return &erasure{store: s, quota: quota, writers: writers, user: end, userID: record.Revision, nextActivity: nextActivity, device: device, last: last}, nil
}

// run continues the erasure and the removal of the user's links, and reports whether both are done.
func (x *erasure) run() (done bool, err error) {
	// Only the user's edges identify the devices, so those come first.
	for _, stage := range []func() (bool, error){x.deleteDevices, x.dropLinks, x.retractActivities} {
		done, err := stage()
		if err != nil {
			return false, err
		}
		if !done {
			x.save()
			return false, nil
		}
	}
	tx := x.store.tx
	tables.Records.In(tx.App).Delete(tx.Batch, stored.ErasureRecord(x.user))
	return true, nil
}

func (x *erasure) dropLinks() (done bool, err error) {
	return x.store.dropLinks(x.user, x.quota, x.writers.SetActor)
}

// mayContinue reports whether the quota and the work limit allow another item.
func (x *erasure) mayContinue() bool {
	return x.quota.Edges > 0 && x.quota.Bytes > 0 && x.store.tx.Meter.Charge(0)
}

// deleteDevices removes the user's links to devices if the access mode is "owner". It deletes each
// device that has no other user, if [Writers.DeleteDevice] allows that.
func (x *erasure) deleteDevices() (done bool, err error) {
	tx := x.store.tx
	defaults, _, err := tables.CollectionDefaults.In(tx.App).Get(tx.Batch)
	if err != nil {
		return false, err
	}
	if defaults.IsZero() {
		return true, nil
	}
	verb, known, err := tx.Catalog.Verb(tx.App, entity.VerbDevices)
	if err != nil {
		return false, err
	}
	if !known {
		return true, nil
	}
	lower, upper := keys.EdgeRange(tx.Partition, tx.App, keys.Outbound, x.user, verb)
	for {
		links, _, err := x.store.listEdges(lower, upper, keys.Outbound, 1)
		if err != nil {
			return false, err
		}
		if len(links) == 0 {
			return true, nil
		}
		if !x.mayContinue() {
			return false, nil
		}
		done, err := x.releaseDevice(&links[0])
		if err != nil || !done {
			return false, err
		}
	}
}

// releaseDevice removes a link to a device. It first deletes the device, unless another user is
// linked to it.
func (x *erasure) releaseDevice(link *Edge) (done bool, err error) {
	s := x.store
	users, err := storage.EdgeCount(s.tx.Batch, s.tx.App, link.Target, keys.Inbound, link.Verb)
	if err != nil {
		return false, err
	}
	if users == 1 {
		done, err := x.deleteDevice(link)
		if err != nil || !done {
			return false, err
		}
	}
	x.quota.Edges--
	_, remains, err := storage.Connected(s.tx.Batch, s.tx.App, link.Source, link.Verb, link.Target)
	if err != nil {
		return false, err
	}
	if !remains {
		return true, nil
	}
	written, err := s.Drop(link)
	x.quota.Bytes -= written
	return true, err
}

// deleteDevice deletes the receipts of a linked device, and then the device.
func (x *erasure) deleteDevice(link *Edge) (done bool, err error) {
	end := link.Target
	finder := x.store.finder
	device, found, err := finder.EntityAt(end.Collection, end.Seq)
	if err != nil {
		return false, err
	}
	if !found {
		return true, nil
	}
	receipts, err := finder.OpenBuiltIn("receipts")
	if err != nil {
		return false, err
	}
	first, done, err := x.firstErasedReceipt(link, &device)
	if err != nil || !done {
		return false, err
	}
	done, err = x.search(end.Seq, receipts, "deviceid", device.ID, func(seq entity.Seq) (bool, error) {
		if seq < first {
			return true, nil
		}
		return x.deleteReceipt(receipts, seq, device.ID)
	})
	if err != nil || !done {
		return false, err
	}
	devices, err := finder.OpenByID(end.Collection)
	if err != nil {
		return false, err
	}
	// Deleting a receipt can change the device's record, which has flags for its connections.
	device, _, err = finder.EntityAt(end.Collection, end.Seq)
	if err != nil {
		return false, err
	}
	x.quota.Bytes -= len(device.JSON)
	return x.writers.DeleteDevice(devices, &device, x.user, x.userID)
}

// firstErasedReceipt returns the sequence number from which the receipts of a linked device are
// deleted. A link does not prove ownership, so a device that the rules protect from the user keeps
// the receipts that predate the link. done is false if a later command must decide.
func (x *erasure) firstErasedReceipt(link *Edge, device *entity.Entity) (first entity.Seq, done bool, err error) {
	first, err = x.store.readFirstReceipt(link)
	if err != nil {
		return first, true, err
	}
	if first == 0 || !x.store.tx.Has(protocol.ErasedReceipts) {
		return first, true, nil
	}
	devices, err := x.store.finder.OpenByID(link.Target.Collection)
	if err != nil {
		return 0, false, err
	}
	owns, done, err := x.writers.OwnsDevice(devices, device, x.user, x.userID)
	if owns {
		first = 0
	}
	return first, done, err
}

// deleteReceipt deletes a receipt if it belongs to the device.
func (x *erasure) deleteReceipt(receipts *catalog.Collection, seq entity.Seq, device entity.ID) (done bool, err error) {
	receipt, found, err := x.store.finder.EntityAt(receipts.ID, seq)
	if err != nil {
		return false, err
	}
	if !found {
		return true, nil
	}
	x.quota.Bytes -= len(receipt.JSON)
	x.store.tx.Meter.Add(findCost(&receipt))
	id, _ := jsontext.FindText(receipt.JSON, "deviceid")
	if !strings.EqualFold(id, device.String()) {
		return true, nil
	}
	return x.writers.DeleteReceipt(receipts, &receipt)
}

// retractActivities retracts the user's activities, including those that were in none of the user's
// lists. It skips those created after the deletion, because a new user may have the same UUID.
func (x *erasure) retractActivities() (done bool, err error) {
	s := x.store
	activities, err := s.finder.OpenActivities()
	if err != nil {
		return false, err
	}
	return x.search(0, activities, "actor.uuid", x.userID, func(seq entity.Seq) (bool, error) {
		if seq >= x.nextActivity {
			return true, nil
		}
		return s.retract(seq, x.user, x.userID.String(), x.quota, x.writers.SetActor)
	})
}

// search calls handle for each entity of c that may have id at a case-folded path, newest first. It
// continues the current search if that is for the same device. It reports whether it is done.
func (x *erasure) search(device entity.Seq, c *catalog.Collection, path string, id entity.ID, handle func(entity.Seq) (done bool, err error)) (bool, error) {
	if x.device != device {
		x.device = device
		x.last = 0
	}
	for {
		seqs, err := x.store.finder.ListCandidates(c, path, id.String(), x.last, searchPage)
		if err != nil {
			return false, err
		}
		for _, seq := range seqs {
			if !x.mayContinue() {
				return false, nil
			}
			done, err := handle(seq)
			if err != nil || !done {
				return false, err
			}
			x.quota.Edges = max(x.quota.Edges-1, 0)
			x.last = seq
		}
		if len(seqs) < searchPage {
			return true, nil
		}
	}
}
