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
