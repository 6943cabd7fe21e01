package adminusers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/passwords"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// EnsureSuperuser ensures that the superuser's account exists and has the configured name. It does
// nothing if no name is configured, and returns fault.Duplicate if another account has the name.
//
// The password argument is the value of the superuser-password setting; see
// [applyPasswordSetting] for its effect on an existing account. If it is empty and the
// account must be created, EnsureSuperuser calls the given function to generate a password. The
// boolean result reports whether the account now has the configured or generated password.
//
// EnsureSuperuser waits for a quorum until ctx is canceled.
func EnsureSuperuser(ctx context.Context, s *accounts.Accounts, password string, offer func() (string, error)) (inEffect bool, err error) {
	if s.Config.SuperuserName == "" {
		return false, nil
	}
	var offered string
	for retried := false; ; {
		inEffect, err = ensureSuperuser(ctx, s, password, &offered, offer)
		if errors.Is(err, errSettingRace) {
			continue
		}
		switch fault.CodeOf(err) {
		case "":
			return inEffect, nil
		case fault.PasswordPolicy:
			return false, fmt.Errorf("invalid superuser-password: %w", err)
		case fault.Conflict, fault.Duplicate:
			if !retried { // Retry once, because another node may have created the account concurrently.
				retried = true
				continue
			}
			return false, fault.New(fault.Duplicate, "superuser-name %q is already used by another account", s.Config.SuperuserName)
		case fault.NoQuorum, fault.Timeout, fault.NoReplica:
			if sleepBeforeRetry(ctx) {
				continue
			}
		}
		return false, fmt.Errorf("create or update superuser %s: %w", s.Config.SuperuserName, err)
	}
}

// sleepBeforeRetry waits briefly, and returns false if ctx is canceled first.
func sleepBeforeRetry(ctx context.Context) bool {
	select {
	case <-time.After(100 * time.Millisecond):
		return true
	case <-ctx.Done():
		return false
	}
}

// ensureSuperuser implements one attempt of [EnsureSuperuser]. If it generates a password,
// it saves that password in *offered for the next attempt, because an attempt that returns an error
// may still have stored the password.
func ensureSuperuser(ctx context.Context, s *accounts.Accounts, secret string, offered *string, offer func() (string, error)) (inEffect bool, err error) {
	a, err := s.Directory.FindAccount(ctx, entity.Management, entity.SuperuserID.String())
	if err != nil {
		return false, err
	}
	if a != nil {
		if err := renameSuperuser(ctx, s, a); err != nil {
			return false, err
		}
		if *offered != "" {
			return s.Passwords.Is(ctx, a.Password.Value, *offered)
		}
		return applyPasswordSetting(ctx, s, a, secret)
	}
	if secret == "" {
		if *offered == "" {
			if *offered, err = offer(); err != nil {
				return false, err
			}
		}
		secret = *offered
	}
	name := s.Config.SuperuserName
	item, err := s.NewAdmin(ctx, &directory.Account{
		ID: entity.SuperuserID, Username: name, Name: "Super User", Email: superuserAddress(name), Activated: true,
	}, accounts.SignUpRules{}, secret, nil)
	if err != nil {
		return false, err
	}
	i := slices.IndexFunc(item.Credentials, func(c command.Credential) bool { return c.Kind == entity.CredentialPassword })
	item.Credentials = append(item.Credentials, usedSettings([][]byte{item.Credentials[i].Value}))
	_, err = s.Do(ctx, entity.Management, command.CreateEntities{Rules: accounts.AdminRealm.Rules, Items: []command.NewEntity{*item}})
	return err == nil, err
}

// errSettingRace means that another node recorded its superuser-password setting concurrently.
var errSettingRace = errors.New("superuser-password setting was changed concurrently by another node")

// usedSettingsKind is the credential kind under which the hashes of previous values of the
// superuser-password setting are stored. Release 0.1.0 rejects unknown credential kinds, so this
// constant reuses an existing kind that otherwise occurs only on application users.
const usedSettingsKind = entity.CredentialIdentity

// usedSettings returns the credential that stores the given hashes, which are ordered newest first.
func usedSettings(hashes [][]byte) command.Credential {
	return command.Credential{Kind: usedSettingsKind, Value: passwords.AppendHistory(nil, hashes[:min(len(hashes), passwords.MaxHistory)])}
}

// applyPasswordSetting sets the superuser's password to the configured value and revokes the
// superuser's tokens and passkeys. It ignores a value that the cluster has used before, so that a
// node with an outdated configuration cannot restore a leaked password. An empty value also leaves
// the password unchanged. The result reports whether the account now has the configured password.
func applyPasswordSetting(ctx context.Context, s *accounts.Accounts, a *directory.Account, setting string) (inEffect bool, err error) {
	var history entity.Credential
	err = cluster.Read(ctx, s.Cluster, entity.Management, func(v *storage.View) (err error) {
		history, _, err = tables.Credentials.In(entity.Management).Of(a.ID).Get(v, usedSettingsKind)
		return err
	})
	if err != nil {
		return false, err
	}
	used := passwords.DecodeHistory(history.Value)
	record := func(hash []byte, then ...command.Op) error {
		set := accounts.SetSecret(entity.Management, a.ID, usedSettings(append([][]byte{hash}, used...)))
		set.Expect = append([]byte{}, history.Value...)
		_, err := s.Do(ctx, entity.Management, command.Together{First: set, Then: then})
		switch {
		case fault.Is(err, fault.Conflict):
			return errSettingRace
		case fault.Is(err, fault.DiskFull) && len(then) == 0:
			// Do not fail startup because the disk is full. The node can still serve reads.
			s.Log.Warn("failed to record the superuser-password setting; retrying at the next start", "error", err)
			return nil
		}
		return err
	}
	if setting == "" {
		if len(used) > 0 {
			return false, nil
		}
		return false, record(a.Password.Value)
	}
	if inEffect, err = s.Passwords.Is(ctx, a.Password.Value, setting); err != nil {
		return false, err
	}
	if inEffect {
		if slices.ContainsFunc(used, func(hash []byte) bool { return bytes.Equal(hash, a.Password.Value) }) {
			return true, nil
		}
		return true, record(a.Password.Value)
	}
	const advice = "to reset the password, set superuser-password to a value that it has never had"
	for _, hash := range used {
		if same, err := s.Passwords.Is(ctx, hash, setting); err != nil {
			return false, err
		} else if same {
			s.Log.Warn("superuser-password setting not applied: the password was changed after this value was used", "advice", advice)
			return false, nil
		}
	}
	if len(used) == 0 {
		// There is no record of earlier superuser-password settings, so this is the first start
		// after an upgrade from release 0.1.0. That release reset the password to the configured
		// value at every start. The password now differs from that value, so a user most likely
		// changed it after the last start. Keep the password, and only record the configured value
		// as used.
		hash, err := s.Passwords.Hash(ctx, setting)
		if err != nil {
			return false, err
		}
		s.Log.Warn("superuser-password setting not applied: it differs from the password at the time of the upgrade", "advice", advice)
		return false, record(hash)
	}
	hash, err := s.Hash(ctx, entity.Management, setting)
	if err != nil {
		return false, err
	}
	var revoke stored.Writes
	err = records.Latest(ctx, s.Cluster).Read(a.App, func(v *storage.View) (err error) {
		superuser := stored.Account{App: a.App, ID: a.ID}
		revoke, err = superuser.Writes(v, &superuser.State, account.Passkey)
		return err
	})
	if err != nil {
		return false, err
	}
	ops := []command.Op{accounts.SetSecret(a.App, a.ID, hash), records.Change(revoke.Records...)}
	var resetsFactor bool
	if s.Config.ResetSuperuserMFA {
		factor, err := accounts.FactorRecords.Get(records.Latest(ctx, s.Cluster), a.App, a.ID.String())
		if err != nil {
			return false, err
		}
		resetsFactor = factor.Exists()
		if resetsFactor {
			s.Log.Warn("superuser-reset-mfa is set; removing the superuser's second factor")
			ops = append(ops, records.Change(factor.Remove()))
		}
	}
	e := account.Event{Kind: account.Add, Access: account.Password, Evidence: account.Administrator}
	change := command.ChangeAccount{Rules: accounts.AdminRealm.Rules, ID: a.ID, Policy: account.Policy{Admins: true}, Event: e, Ops: ops}
	if err := record(hash.Value, change); err != nil {
		return false, err
	}
	if resetsFactor && s.AuditMFAReset != nil {
		s.AuditMFAReset()
	}
	s.Log.Info("superuser-password setting changed; password replaced and tokens revoked")
	return true, nil
}

// superuserAddress returns the initial email address of the superuser. Every admin user needs an
// address, and the configuration does not provide one.
func superuserAddress(name string) string {
	if auth.IsPlausibleEmail(name) {
		return name
	}
	return name + "@localhost"
}

// renameSuperuser changes the superuser's username to the configured name. It also updates the
// email address if that was derived from the previous name.
func renameSuperuser(ctx context.Context, s *accounts.Accounts, a *directory.Account) error {
	if a.Username == s.Config.SuperuserName {
		return nil
	}
	patch := directory.Fields{}
	patch.Set("username", s.Config.SuperuserName)
	if a.Email == superuserAddress(a.Username) && !a.Proven {
		patch.Set("email", superuserAddress(s.Config.SuperuserName))
	}
	_, err := s.Do(ctx, entity.Management, command.UpdateEntity{Rules: accounts.AdminRealm.Rules, Target: command.Target{ID: a.ID}, Patch: patch.JSON()})
	if err == nil {
		s.Log.Info("superuser renamed by the superuser-name setting", "from", a.Username, "to", s.Config.SuperuserName)
	}
	return err
}
