package storage

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// RangeReader is a [Reader] that can also scan.
type RangeReader interface {
	Reader
	tables.Scanner
}

// IsAnonymous reports whether an application user is anonymous.
func IsAnonymous(r Reader, app entity.AppID, user entity.ID) (bool, error) {
	return tables.Records.In(app).Has(r, entity.AnonymousRecord(user))
}

// HasSecondFactor reports whether an account has a second factor.
func HasSecondFactor(r Reader, app entity.AppID, account entity.ID) (bool, error) {
	return tables.Records.In(app).Has(r, entity.SecondFactorRecord(account))
}

// HasVerified reports whether a user has verified the given email address.
func HasVerified(r Reader, app entity.AppID, user entity.ID, email string) (bool, error) {
	c, _, err := tables.Credentials.In(app).Of(user).Get(r, entity.CredentialVerifiedEmail)
	return len(c.Value) > 0 && HashAddress(string(c.Value)) == HashAddress(email), err
}

// IdentityLinks returns the external identities of an application user. They include the identity
// from which the user was created, which has no sign-in record if that was before protocol 11.
func IdentityLinks(v RangeReader, app entity.AppID, user entity.ID) ([]entity.IdentityLink, error) {
	names, err := tables.Keys(v, tables.OwnedRecords.In(app).Of(user))
	if err != nil {
		return nil, err
	}
	names = slices.DeleteFunc(names, func(name string) bool { return !strings.HasPrefix(name, entity.LinkRecordPrefix) })
	links := make([]entity.IdentityLink, len(names))
	for i, name := range names {
		r, _, err := tables.Records.In(app).Get(v, name)
		if err != nil {
			return nil, err
		}
		if err := json.Unmarshal(r.Value, &links[i]); err != nil {
			return nil, fault.Wrap(err, fault.Corrupt, "decode sign-in record %s", name)
		}
	}
	c, _, err := tables.Credentials.In(app).Of(user).Get(v, entity.CredentialIdentity)
	if first := (entity.IdentityLink{Identity: string(c.Value)}); first.Identity != "" && first.Identity != entity.UnlinkedIdentity && !slices.Contains(names, first.Name()) {
		links = append(links, first)
	}
	return links, err
}

// ReadSessionToken reads [tables.Tokens] and checks that the token's session is still valid, so
// it should be used to authenticate clients. If an access token was obtained by refreshing an
// earlier token, and the session's first token no longer exists, the access token is reported as
// not found. So is a token whose session does not belong to the account's [entity.SessionEpoch].
func ReadSessionToken(r Reader, app entity.AppID, hash [32]byte) (entity.Token, bool, error) {
	t, ok, err := tables.Tokens.In(app).Get(r, hash)
	if err != nil {
		return t, ok, err
	}
	if !ok || t.Purpose != entity.TokenAccess {
		return t, ok, nil
	}
	if t.First != [32]byte{} {
		_, ok, err = tables.Tokens.In(app).Get(r, t.First)
	}
	if ok && t.HasSession() {
		ok, err = inCurrentEpoch(r, app, t.Principal, t.SessionStart(hash))
	}
	return t, ok, err
}

// inCurrentEpoch reports whether a session is valid in the account's [entity.SessionEpoch].
func inCurrentEpoch(r Reader, app entity.AppID, account entity.ID, first [32]byte) (bool, error) {
	epoch, _, err := tables.SessionEpochs.In(app).Get(r, account)
	if err != nil {
		return false, err
	}
	if epoch == 0 {
		return true, nil
	}
	s, _, err := tables.Sessions.In(app).Of(account).Get(r, entity.SessionID(first))
	return err == nil && s.Epoch == uint64(epoch), err
}
