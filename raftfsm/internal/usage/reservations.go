package usage

import (
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// This file counts the files that are being stored. [Ledger.ChangeBlob] releases their space.

// CheckFits returns a rejection if size more bytes would exceed the quota of the application, or of
// user unless that is zero.
func (l *Ledger) CheckFits(app entity.AppID, user entity.ID, size int64) error {
	if !l.Fits(app, size) {
		return command.Reject(fault.QuotaExceeded, "file exceeds the application's storage quota")
	}
	u := l.record(app)
	if u == nil || !u.Enforced() || u.UserQuota == 0 || user.IsZero() {
		return nil
	}
	used, _, err := tables.UserUsage.In(app).Get(l.batch, user)
	if !l.failed(err) && used+size > u.UserQuota {
		return command.Reject(fault.QuotaExceeded, "file exceeds the storage quota of %d bytes per user", u.UserQuota)
	}
	return nil
}

// Reserve sets the number of bytes that the blob of a resumable upload counts against the
// application's quota.
func (l *Ledger) Reserve(app entity.AppID, blob entity.ID, size int64) {
	u := l.record(app)
	if u == nil {
		return
	}
	reserved, _, err := tables.Reservations.In(app).Get(l.batch, blob)
	if l.failed(err) {
		return
	}
	putByteCount(l, tables.Reservations.In(app), blob, size)
	l.addFileBytes(app, u, size-reserved)
}

// ChargeReservation counts the size bytes that are reserved for a blob against the quota of a user,
// unless user is zero or there is no such quota. It replaces an earlier charge, and needs
// protocol 14.
func (l *Ledger) ChargeReservation(app entity.AppID, blob, user entity.ID, size int64) {
	u := l.record(app)
	if u == nil || u.UserQuota == 0 || user.IsZero() || size == 0 {
		return
	}
	l.refundReservation(app, blob)
	tables.UserReservations.In(app).Put(l.batch, blob, entity.UserReservation{User: user, Bytes: size})
	l.chargeUser(app, user, size, size)
}

// refundReservation undoes [Ledger.ChargeReservation], if it has charged the blob.
func (l *Ledger) refundReservation(app entity.AppID, blob entity.ID) {
	charge, found, err := tables.UserReservations.In(app).Get(l.batch, blob)
	if l.failed(err) || !found {
		return
	}
	tables.UserReservations.In(app).Delete(l.batch, blob)
	l.chargeUser(app, charge.User, -charge.Bytes, -charge.Bytes)
}

// release removes the reservation of a blob, and returns its size. The caller must subtract that
// from the application's usage.
func (l *Ledger) release(app entity.AppID, blob entity.ID) int64 {
	reserved, _, err := tables.Reservations.In(app).Get(l.batch, blob)
	if l.failed(err) || reserved == 0 {
		return 0
	}
	tables.Reservations.In(app).Delete(l.batch, blob)
	l.refundReservation(app, blob)
	return reserved
}

func (l *Ledger) addFileBytes(app entity.AppID, u *entity.Usage, delta int64) {
	if delta == 0 {
		return
	}
	u.Bytes += delta
	u.FileBytes += delta
	l.growth += delta
	l.put(app, u)
}
