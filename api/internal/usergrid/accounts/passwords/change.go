package passwords

import (
	"context"
	"encoding/binary"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts/pages"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// NewPassword holds the parameters of a password change.
type NewPassword struct {
	Old, New string
	Force    bool   // whether an administrator makes the change, in which case Old is not checked
	Token    string // request's access token, which stays valid if it belongs to the account
}

// SetPassword changes an account's password. It returns a WrongPassword error if the old password
// is incorrect or the account is unknown. If p.Force is set, it returns ServiceResourceNotFound for
// an unknown account instead.
func SetPassword(c *accounts.Call, app entity.AppID, who string, p NewPassword) error {
	ctx := c.Req.Context()
	var a *directory.Account
	var err error
	if p.Force {
		a, err = c.Directory.FindAccount(ctx, app, who)
		if err != nil {
			return err
		}
	} else {
		var ok bool
		a, ok, err = c.Accounts.VerifySecret(ctx, app, who, entity.CredentialPassword, p.Old)
		if err != nil {
			return err
		}
		if !ok {
			// Report an unknown user as a wrong password, so that an unauthenticated caller cannot
			// tell which accounts exist.
			return accounts.WrongPassword()
		}
	}
	if a == nil {
		return fault.New(fault.ServiceResourceNotFound, "Service resource not found")
	}
	c.Req.Audit.Authorized = app == entity.Management
	if !p.Force {
		c.Evidence |= account.Credential
		if err := c.CheckPasswordChange(a); err != nil {
			return err
		}
	}
	return changePassword(c, a, p.New, account.Event{Kind: account.Add, Access: account.Password}, p.Token)
}

// changePassword checks a new password against the policy and the password history, and stores it
// atomically with the event e and any additional commands.
//
// It returns a Conflict error if the password was changed concurrently, unless an administrator
// makes the change and the account has no password history. If requestToken is one of the account's
// access tokens, it stays valid.
func changePassword(c *accounts.Call, a *directory.Account, password string, e account.Event, requestToken string, then ...command.Op) error {
	ctx := c.Req.Context()
	former, historySize, err := history(ctx, c.Accounts, a)
	if err != nil {
		return err
	}
	if err := c.Accounts.CheckNewPassword(ctx, a.App, password); err != nil {
		return err
	}
	if historySize > 0 {
		for _, old := range former {
			if same, err := c.Accounts.Passwords.Is(ctx, old, password); err != nil {
				return err
			} else if same {
				return fault.New(fault.PasswordReused, "new password must differ from recently used passwords").WithProperty("password")
			}
		}
	}
	hash, err := c.Accounts.Hash(ctx, a.App, password)
	if err != nil {
		return err
	}
	ch := c.NewChange(a, e)
	ch.Keyed, ch.Notice = true, pages.PasswordChanged.String()
	if ch.Event.Evidence.Has(account.Administrator) && c.Evidence == 0 && historySize == 0 {
		ch.Event.Revision = account.Revision{}
	}
	then = append(then, accounts.SetSecret(a.App, a.ID, hash))
	var devices []entity.ID
	if !c.Accounts.Config.KeepTokens {
		own, err := c.Accounts.ReadAccessToken(ctx, requestToken)
		if err != nil {
			return err
		}
		// A password change revokes all tokens created before it. To keep the token that authorized
		// this request valid, store it again with a later creation time.
		if own.BelongsTo(a) {
			own.Created = ch.Now + 1
			own.First = [32]byte{}
			then = append(then, command.PutToken{Hash: own.Hash, Token: own.Token})
			then = append(then, accounts.RecordSession(ctx, own.Hash))
			devices, err = c.SessionDevices(a)
			if err != nil {
				return err
			}
		}
	}
	if kept := former[:min(len(former), historySize)]; len(kept) > 0 {
		then = append(then, accounts.SetSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialHistory, Value: AppendHistory(nil, kept)}))
	}
	ch.Ops = then
	if err := ch.Commit(); err != nil {
		return err
	}
	return c.Relink(a, devices, requestToken)
}

// MaxHistory is the maximum length of the password history. Each entry costs one hash comparison
// per password change.
const MaxHistory = 24

// history returns the hashes of the passwords that must not be reused, starting with the current
// one, and the number of previous passwords to keep. Only admin users have a password history.
func history(ctx context.Context, s *accounts.Accounts, a *directory.Account) (former [][]byte, historySize int, err error) {
	if a.App != entity.Management {
		return nil, 0, nil
	}
	memberships, _, err := s.Directory.Memberships(ctx, a.ID, directory.WithoutLists, directory.MaxListedOrganizations)
	if err != nil {
		return nil, 0, err
	}
	for i := range memberships {
		historySize = max(historySize, int(min(memberships[i].Organization.HistorySize(), MaxHistory)))
	}
	if historySize == 0 {
		return nil, 0, nil
	}
	var stored entity.Credential
	err = cluster.Read(ctx, s.Cluster, a.App, func(v *storage.View) (err error) {
		stored, _, err = tables.Credentials.In(a.App).Of(a.ID).Get(v, entity.CredentialHistory)
		return err
	})
	former = DecodeHistory(stored.Value)
	if len(a.Password.Value) > 0 {
		former = append([][]byte{a.Password.Value}, former...)
		// Keep the current password and at most historySize previous ones.
		former = former[:min(len(former), historySize+1)]
	}
	return former, historySize, err
}

// AppendHistory appends hashes to dst, each prefixed with its length as a uvarint.
func AppendHistory(dst []byte, hashes [][]byte) []byte {
	for _, h := range hashes {
		dst = append(binary.AppendUvarint(dst, uint64(len(h))), h...)
	}
	return dst
}

// DecodeHistory decodes the output of AppendHistory. It stops at the first malformed entry.
func DecodeHistory(b []byte) (hashes [][]byte) {
	for len(b) > 0 && len(hashes) < MaxHistory {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > uint64(len(b)-size) {
			return hashes
		}
		hashes = append(hashes, b[size:size+int(n)])
		b = b[size+int(n):]
	}
	return hashes
}
