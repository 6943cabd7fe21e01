package accounts

import (
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

// WrongPassword returns the error for an incorrect current password.
func WrongPassword() error {
	return fault.New(fault.WrongPassword, "Unable to authenticate due to username or password being incorrect")
}

// SetSecret returns the command that sets a credential of an account, such as its password, PIN or
// password history. It does not revoke tokens.
func SetSecret(app entity.AppID, id entity.ID, c command.Credential) command.SetCredential {
	return command.SetCredential{Collection: directory.AccountsCollection(app), Owner: id, Credential: c}
}

// RevokeAll returns the command that revokes all tokens of an account without changing its
// password. It must be combined with [RevokeAllSessions].
func RevokeAll(app entity.AppID, id entity.ID) command.SetCredential {
	op := SetSecret(app, id, command.Credential{Kind: entity.CredentialPassword})
	op.RevokeTokens = true
	return op
}
