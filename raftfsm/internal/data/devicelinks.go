package data

import (
	"strings"

	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/raftfsm/internal/edges"
	"github.com/trellisdb/trellis/raftfsm/internal/txn"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// revokedDevicesQuota limits the links to devices that one command removes. It is part of the
// replication protocol.
var revokedDevicesQuota = edges.Quota{Edges: 250, Bytes: 4 << 20}

// revokeDevices ends all current links from a user to devices. The account's holder chooses their
// number and size, so it removes only some of them and schedules a task for the remainder. The task
// also marks those links as revoked; see [storage.IsDeviceLinked].
func revokeDevices(tx *Tx, id entity.ID) error {
	user, found, err := tx.Finder.Locate(id)
	if err != nil {
		return err
	}
	if !found {
		return nil
	}
	links := entity.DeviceLinks{User: user}
	if links.Before, err = tx.edges.NextNumber(); err != nil {
		return err
	}
	done, err := dropDeviceLinks(tx, &links)
	if err != nil {
		return err
	}
	if done {
		return nil
	}
	return tx.RestartTask(&entity.Task{
		ID: entity.EdgeTaskID(entity.TaskUnlinkDevices, tx.App, user, 0), Kind: entity.TaskUnlinkDevices, App: tx.App, Priority: entity.Normal,
		Body: entity.AppendDeviceLinks(nil, &links),
	})
}

// UnlinkDevices applies a [command.UnlinkDevices].
func UnlinkDevices(tx *Tx, op *command.UnlinkDevices) (txn.Result, error) {
	return txn.Result{}, tx.Budget.With(work.Optional, func() error {
		_, err := dropDeviceLinks(tx, &op.Links)
		return err
	})
}

// dropDeviceLinks removes some of the given links, and reports whether it removed all of them.
func dropDeviceLinks(tx *Tx, links *entity.DeviceLinks) (done bool, err error) {
	verb, known, err := tx.Catalog.Verb(tx.App, entity.VerbDevices)
	if err != nil {
		return true, err
	}
	if !known {
		return true, nil
	}
	quota := revokedDevicesQuota
	lower, upper := keys.DeviceLinksRange(tx.Partition, tx.App, verb, links)
	return tx.edges.DropRange(lower, upper, keys.Outbound, &quota)
}

// bindLink makes a link that op has stored end with the command's session, if that is a session of
// the link's user. An update that sets no push token leaves an existing link with its session,
// unless that has expired, because the user may be editing that device from another one.
func bindLink(tx *Tx, op *command.Connect, link *edges.Edge, user entity.ID, isNew bool) error {
	if !tx.Has(protocol.SessionLinks) {
		return nil
	}
	ended, err := storage.HasLinkEnded(tx.Batch, tx.App, link.Stored())
	if err != nil {
		return err
	}
	if err := tx.ChargeFind(op.Patch, 1); err != nil {
		return err
	}
	if !isNew && !ended && editsWithoutToken(op.Patch) {
		expired, err := hasExpiredSession(tx, link)
		if err != nil {
			return err
		}
		if !expired {
			return nil
		}
	}
	token, found, err := tables.Tokens.In(tx.App).Get(tx.Batch, tx.Session)
	if err != nil {
		return err
	}
	if found && token.Principal == user {
		return tx.edges.JoinSession(link, entity.LinkSession{User: user, Session: entity.SessionID(token.SessionStart(tx.Session))})
	}
	if ended { // The link would have been new if its task had already removed it.
		tx.edges.Unbind(link)
	}
	return nil
}

// hasExpiredSession reports whether a link belongs to a session that can no longer sign out.
func hasExpiredSession(tx *Tx, link *edges.Edge) (bool, error) {
	owner, hasSession, err := storage.ReadLinkSession(tx.Batch, tx.App, link.Stored())
	if !hasSession {
		return false, err
	}
	session, found, err := tables.Sessions.In(tx.App).Of(owner.User).Get(tx.Batch, owner.Session)
	if !found {
		return true, err
	}
	token, found, err := tables.Tokens.In(tx.App).Get(tx.Batch, session.First)
	if !found {
		return true, err
	}
	return token.Expires != 0 && token.Expires < tx.Time, err
}

// checkNoOtherUser rejects the import of a link to a device that belongs to someone else.
func checkNoOtherUser(tx *Tx, user entity.End, verb entity.VerbID, device entity.End) error {
	if !tx.Has(protocol.SessionLinks) {
		return nil
	}
	holder, found, err := tx.edges.NewestSource(device, verb)
	if err != nil {
		return err
	}
	if found && holder != user {
		return command.Reject(fault.Conflict, "device now belongs to another user; unlink it first to import this link")
	}
	return nil
}

// editsWithoutToken reports whether the patch of a device sets properties, but no push token.
func editsWithoutToken(patch []byte) bool {
	edits := false
	for m := range jsontext.Members(patch) {
		if strings.HasSuffix(casefold.String(m.Name()), entity.TokenSuffix) {
			return false
		}
		edits = true
	}
	return edits
}

// dropLinksOfRevokedSessions removes the edges of the links that the command has ended. Like
// [revokeDevices], it leaves to a task whatever exceeds its quota, so it never rejects the command.
func dropLinksOfRevokedSessions(tx *Tx) error {
	quota := revokedDevicesQuota
	for _, id := range tx.Unlinked {
		user, found, err := tx.Finder.Locate(id)
		if err != nil {
			return err
		}
		if !found {
			continue
		}
		links := entity.DeviceLinks{User: user}
		links.Before, err = tx.edges.NextNumber()
		if err != nil {
			return err
		}
		done, err := dropEndedLinks(tx, &links, &quota)
		if err != nil {
			return err
		}
		if done {
			continue
		}
		err = tx.RestartTask(&entity.Task{
			ID: entity.EdgeTaskID(entity.TaskDropEndedLinks, tx.App, user, 0), Kind: entity.TaskDropEndedLinks, App: tx.App, Priority: entity.Normal,
			Body: entity.AppendDeviceLinks(nil, &links),
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// DropEndedLinks applies a [command.DropEndedLinks].
func DropEndedLinks(tx *Tx, op *command.DropEndedLinks) (txn.Result, error) {
	quota := revokedDevicesQuota
	_, err := dropEndedLinks(tx, &op.Links, &quota)
	return txn.Result{}, err
}

func dropEndedLinks(tx *Tx, links *entity.DeviceLinks, quota *edges.Quota) (done bool, err error) {
	verb, _, err := tx.Catalog.Verb(tx.App, entity.VerbDevices)
	if err != nil {
		return false, err
	}
	err = tx.Budget.With(work.Optional, func() (err error) {
		done, err = tx.edges.DropEndedLinks(links, verb, quota)
		return err
	})
	return done, err
}
