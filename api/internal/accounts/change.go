package accounts

import (
	"context"
	"encoding/binary"
	"time"

	"github.com/trellisdb/trellis/api/internal/cluster"
	"github.com/trellisdb/trellis/api/internal/directory"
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
	if a.Anonymous {
		return anonymousError("have a password")
	}
	c.Req.Audit.Authorized = app == entity.Management
	by := owner
	if p.Force {
		by = administrator
	} else if err := c.checkPasswordChange(a); err != nil {
		return err
	}
	return c.changePassword(a, p.New, by, p.Token)
}

func wrongPassword() error {
	return fault.New(fault.WrongPassword, "Unable to authenticate due to username or password being incorrect")
}

// changeActor identifies who changes a password, which determines the credentials that the change
// revokes.
type changeActor byte

const (
	owner         changeActor = iota // the user, authorized by the old password
	administrator                    // an administrator, who does not need the old password
	mailbox                          // the recipient of a password reset link
)

// changePassword checks a new password against the policy and the password history, and stores it
// atomically with any additional commands.
//
// It returns a Conflict error if the password was changed concurrently, unless an administrator
// makes the change and the account has no password history. If requestToken is one of the account's
// access tokens, it stays valid, except after a password reset by email.
func (c *Call) changePassword(a *directory.Account, password string, by changeActor, requestToken string, then ...command.Op) error {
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
	expect := a.Password.Value
	switch {
	case by == administrator && historySize == 0:
		expect = nil
	case expect == nil:
		expect = []byte{}
	}
	set, extraOps, err := c.accounts.setPassword(a.App, a.ID, hash, by)
	if err != nil {
		return err
	}
	set.Expect = expect
	then = append(then, extraOps...)
	now := time.Now().UnixMilli()
	if set.RevokeTokens && by != mailbox {
		own, err := c.accounts.readAccessToken(ctx, requestToken)
		if err != nil {
			return err
		}
		// A password change revokes all tokens created before it. To keep the token that authorized
		// this request valid, store it again with a later creation time.
		if own.belongsTo(a) {
			own.Created, own.First = max(now, a.Password.RevokedBefore)+1, [32]byte{}
			then = append(then, command.PutToken{Hash: own.hash, Token: own.Token})
			then = append(then, recordSession(ctx, own.hash))
		}
	}
	if kept := former[:min(len(former), historySize)]; len(kept) > 0 {
		then = append(then, setSecret(a.App, a.ID, command.Credential{Kind: entity.CredentialHistory, Value: appendHistory(nil, kept)}))
	}
	_, err = c.ProposeIn(a.App, now, set, then...)
	return err
}

// setPassword returns the commands that store a password hash and revoke all of the account's
// tokens. Unless the owner makes the change, the commands also clear the PIN, which an attacker may
// have set. If [Config.KeepTokens] is set, only a reset by email revokes tokens and clears the PIN.
func (s *Accounts) setPassword(app entity.AppID, id entity.ID, hash command.Credential, by changeActor) (set command.SetCredential, then []command.Op, err error) {
	set = setSecret(app, id, hash)
	if s.Config.KeepTokens && by != mailbox {
		return set, nil, nil
	}
	set.RevokeTokens, then = true, []command.Op{revokeAllSessions(id)}
	if by != owner && app != entity.Management { // Admin users have no PIN.
		none, err := s.sealPin(id, "")
		if err != nil {
			return set, nil, err
		}
		then = append(then, setSecret(app, id, none))
	}
	return set, then, nil
}

// setSecret returns the command that sets a credential of an account, such as its password, PIN or
// password history. All credential changes use it. It does not revoke tokens; see setPassword.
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
