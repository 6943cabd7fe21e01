package accounts

import (
	"bytes"
	"context"
	"crypto/rand"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/api/internal/records"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
	"github.com/trellisdb/trellis/storage/keys"
)

// revokePasskeys returns the change that revokes all passkeys of an account.
func (s *Accounts) revokePasskeys(ctx context.Context, a *directory.Account) (command.RecordChange, error) {
	index, err := passkeyIndexes.Get(records.Latest(ctx, s.cluster), a.App, a.ID.String())
	if err != nil {
		return command.RecordChange{}, err
	}
	return putOwned(index, a, passkeyIndex{Revoked: append(index.Value.Revoked, index.Value.Active...)})
}

// claimWithoutPassword is like claimOps, but includes the password change. An existing password is
// replaced by a random one, because a stored password cannot be removed.
func (c *Call) claimWithoutPassword(a *directory.Account) (ops []command.Op, err error) {
	hash := command.Credential{Kind: entity.CredentialPassword}
	if len(a.Password.Value) > 0 {
		if hash.Value, err = c.accounts.passwords.Hash(c.Req.Context(), rand.Text()); err != nil {
			return nil, err
		}
	}
	set, ops, err := c.accounts.setPassword(a.App, a.ID, hash, mailbox)
	if err != nil {
		return nil, err
	}
	claim, err := c.claimOps(a, a.DeliveryEmail)
	return append(append(ops, set), claim...), err
}

// claimOps returns the commands with which the owner of an address takes an account from anyone who
// registered it or broke into it: they verify the address, revoke all passkeys and remove unproven
// links. They must follow a password change by the mailbox actor in the same command, which revokes
// the tokens and the PIN. That command is rejected with Conflict if a passkey or a link is added
// concurrently, because both rewrite the passkey index; see [Call.addCredential].
//
// The second factor stays, because access to the mailbox would otherwise bypass it.
//
// Devices may not fit into one command, so claimOps unlinks them immediately, while a failure still
// leaves the link or code usable. The caller must call [Call.finishClaim] after the command.
func (c *Call) claimOps(a *directory.Account, address string) ([]command.Op, error) {
	if err := c.accounts.unlinkDevices(c.Req.Context(), a); err != nil {
		return nil, err
	}
	// Also replace an address that was verified after a was read, because it may be the attacker's.
	verify := setVerifiedAddress(a, address)
	verify.Expect = nil
	revoke, err := c.accounts.revokePasskeys(c.Req.Context(), a) // This must be read before the links.
	if err != nil {
		return nil, err
	}
	unlink, err := c.dropUnprovenLinks(a, address)
	return append([]command.Op{verify, records.Change(revoke)}, unlink...), err
}

// finishClaim completes the claim of an account, given as it was read before the claim. It unlinks
// the devices that were added before the tokens were revoked, and confirms the address. If the
// account had no verified address, it also cancels a pending change to another one.
func (c *Call) finishClaim(a *directory.Account, address string) error {
	if err := c.accounts.unlinkDevices(c.Req.Context(), a); err != nil {
		return err
	}
	claimed := *a
	if a.VerifiedEmail == "" && !keys.SameFold(a.Email, address) {
		claimed.Email, claimed.Confirmed = address, false
	}
	return c.confirmVerifiedAddress(&claimed, address)
}

// unlinkDevices removes all links from a user to devices, so that the devices no longer receive the
// user's push notifications. If ctx expires first, the links that were removed stay removed.
func (s *Accounts) unlinkDevices(ctx context.Context, a *directory.Account) error {
	user := command.Ref{Collection: users.rules.Collection, Target: command.Target{ID: a.ID}}
	for from, more := []byte(nil), a.App != entity.Management; more; more = from != nil {
		var devices []command.Ref
		err := cluster.Read(latest(ctx), s.cluster, a.App, func(v *storage.View) (err error) {
			devices, from, err = linkedDevices(v, a, from)
			return err
		})
		if err != nil {
			return err
		}
		for len(devices) > 0 {
			out, err := s.do(ctx, a.App, command.Disconnect{Source: user, Verb: entity.VerbDevices, Targets: devices})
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
