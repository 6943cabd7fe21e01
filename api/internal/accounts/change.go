package accounts

import (
	"context"
	"encoding/binary"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/fault"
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
func (c *Call) SetPassword(app entity.AppID, who string, p NewPassword) error {
	ctx := c.Req.Context()
	var a *directory.Account
	var err error
	if p.Force {
		a, err = c.Directory.FindAccount(ctx, app, who)
	} else {
		var ok bool
		if a, ok, err = c.accounts.verifySecret(ctx, app, who, entity.CredentialPassword, p.Old); err == nil && !ok {
			// Report an unknown user as a wrong password, so that an unauthenticated caller cannot
			// tell which accounts exist.
			err = wrongPassword()
		}
	}
	if err != nil {
		return err
	}
	if a == nil {
		return fault.New(fault.ServiceResourceNotFound, "Service resource not found")
	}
	c.Req.Audit.Authorized = app == entity.Management
	if !p.Force {
		c.evidence |= account.Credential
		if err := c.checkPasswordChange(a); err != nil {
			return err
		}
	}
	return c.changePassword(a, p.New, account.Event{Kind: account.Add, Access: account.Password}, p.Token)
}

func wrongPassword() error {
	return fault.New(fault.WrongPassword, "Unable to authenticate due to username or password being incorrect")
}

// changePassword checks a new password against the policy and the password history, and stores it
// atomically with the event e and any additional commands.
//
// It returns a Conflict error if the password was changed concurrently, unless an administrator
// makes the change and the account has no password history. If requestToken is one of the account's
// access tokens, it stays valid.
func (c *Call) changePassword(a *directory.Account, password string, e account.Event, requestToken string, then ...command.Op) error {
	ctx := c.Req.Context()
	former, historySize, err := c.accounts.history(ctx, a)
	if err != nil {
		return err
	}
	if err := c.accounts.policy(a.App).Check(password); err != nil {
		return err
	}
	if historySize > 0 {
		for _, old := range former {
			if same, err := c.accounts.passwords.Is(ctx, old, password); err != nil {
				return err
			} else if same {
				return fault.New(fault.PasswordReused, "new password must differ from recently used passwords")
			}
		}
	}
	hash, err := c.accounts.hash(ctx, a.App, password)
	if err != nil {
		return err
	}
	ch := c.newChange(a, e)
	ch.keyed, ch.notice = true, "the password was changed"
	if ch.event.Evidence.Has(account.Administrator) && c.evidence == 0 && historySize == 0 {
		ch.event.Revision = account.Revision{}
	}
	then = append(then, setSecret(a.App, a.ID, hash))
	if !c.accounts.Config.KeepTokens {
		own, err := c.accounts.readAccessToken(ctx, requestToken)
		if err != nil {
			return err
		}
		// A password change revokes all tokens created before it. To keep the token that authorized
		// this request valid, store it again with a later creation time.
		if own.belongsTo(a) {
			own.Created, own.First = ch.now+1, [32]byte{}
			then = append(then, command.PutToken{Hash: own.hash, Token: own.Token})
			then = append(then, recordSession(ctx, own.hash))
		}
	}
	if kept := former[:min(len(former), historySize)]; len(kept) > 0 {
		then = append(then, setSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialHistory, Value: appendHistory(nil, kept)}))
	}
	ch.ops = then
	return ch.commit()
}

// setSecret returns the command that sets a credential of an account, such as its password, PIN or
// password history. It does not revoke tokens.
func setSecret(app entity.AppID, id entity.ID, c command.Credential) command.SetCredential {
	return command.SetCredential{Collection: directory.AccountsCollection(app), Owner: id, Credential: c}
}

// revokeAll returns the command that revokes all tokens of an account without changing its
// password. It must be combined with [revokeAllSessions].
func revokeAll(app entity.AppID, id entity.ID) command.SetCredential {
	op := setSecret(app, id, command.Credential{Kind: entity.CredentialPassword})
	op.RevokeTokens = true
	return op
}

// maxHistory is the maximum length of the password history. Each entry costs one hash comparison
// per password change.
const maxHistory = 24

// history returns the hashes of the passwords that must not be reused, starting with the current
// one, and the number of previous passwords to keep. Only admin users have a password history.
func (s *Accounts) history(ctx context.Context, a *directory.Account) (former [][]byte, historySize int, err error) {
	if a.App != entity.Management {
		return nil, 0, nil
	}
	of, err := s.dir.Memberships(ctx, a.ID, false, 10_000)
	if err != nil {
		return nil, 0, err
	}
	for i := range of {
		historySize = max(historySize, int(min(of[i].Organization.HistorySize(), maxHistory)))
	}
	if historySize == 0 {
		return nil, 0, nil
	}
	var stored entity.Credential
	err = cluster.Read(ctx, s.cluster, a.App, func(v *storage.View) (err error) {
		stored, _, err = tables.Credentials.In(a.App).Of(a.ID).Get(v, entity.CredentialHistory)
		return err
	})
	former = decodeHistory(stored.Value)
	if len(a.Password.Value) > 0 {
		former = append([][]byte{a.Password.Value}, former...)
		// Keep the current password and at most historySize previous ones.
		former = former[:min(len(former), historySize+1)]
	}
	return former, historySize, err
}

// appendHistory appends hashes to dst, each prefixed with its length as a uvarint.
func appendHistory(dst []byte, hashes [][]byte) []byte {
	for _, h := range hashes {
		dst = append(binary.AppendUvarint(dst, uint64(len(h))), h...)
	}
	return dst
}

// decodeHistory decodes the output of appendHistory. It stops at the first malformed entry.
func decodeHistory(b []byte) (hashes [][]byte) {
	for len(b) > 0 && len(hashes) < maxHistory {
		n, size := binary.Uvarint(b)
		if size <= 0 || n > uint64(len(b)-size) {
			return hashes
		}
		hashes, b = append(hashes, b[size:size+int(n)]), b[size+int(n):]
	}
	return hashes
}
