package providers

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"strings"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// defaultGrace exceeds the lifetimes of a link_code and of the steps of a second factor.
const defaultGrace = 15 * time.Minute

// grantRecords holds the latest grant of each Apple identity and client. The secret is the refresh
// token. A record has no owner, because it must outlive its user until the [revoker] has used it.
var grantRecords = records.Declare[storedGrant]("apple-grant/", records.Unlimited)

// storedGrant is the value of a record in [grantRecords].
type storedGrant struct {
	Provider string `json:"provider"` // name of the provider
	Issuer   string `json:"issuer"`
	ClientID string `json:"client"`
	// User is the UUID of the user if the identity was already linked. Users from before protocol
	// 11 have no link record, and can be found only this way.
	User      string `json:"user,omitempty"`
	NotBefore int64  `json:"notBefore,omitempty"` // earliest next revocation, in Unix milliseconds
	Failures  int    `json:"failures,omitempty"`  // number of failed revocations
}

// grantKey returns the key of a record in [grantRecords].
func grantKey(link *entity.IdentityLink, clientID string) string {
	sum := sha256.Sum256([]byte(clientID))
	return link.Key() + "/" + hex.EncodeToString(sum[:8])
}

// storeGrant stores the grant of an identity, if it has one, and starts the application's
// [revoker]. It must be called before the identity is linked, so that no link lacks its grant. If
// no link follows, the grant is revoked after the grace period.
func (h *handlers) storeGrant(c *accounts.Call, p *ExternalIdentity) error {
	if p.Grant == nil {
		return nil
	}
	user, err := linkedUser(c, p)
	if err != nil {
		return err
	}
	grant := storedGrant{Provider: p.Link.Provider, Issuer: p.Issuer, ClientID: p.Grant.ClientID}
	if user == nil {
		grant.NotBefore = time.Now().Add(h.grace).UnixMilli()
	} else {
		grant.User = user.ID.String()
	}
	app := c.AppNumber()
	taskID := entity.HashID([]byte(taskRevokeGrants), binary.BigEndian.AppendUint32(nil, uint32(app)))
	start := command.PutTask{Task: command.NewTask{ID: taskID, Kind: taskRevokeGrants, Priority: entity.Normal}}
	return records.Retry(func() error {
		r, err := grantRecords.Get(c.SignInRecords(), app, grantKey(&p.Link, grant.ClientID))
		if err != nil {
			return err
		}
		r.Value = grant
		r.Expires = 0
		if err := r.Seal(c.Directory, []byte(p.Grant.RefreshToken)); err != nil {
			return err
		}
		put, err := r.Put()
		if err != nil {
			return err
		}
		_, err = c.Accounts.Do(c.Req.Context(), app, command.Together{First: records.Change(put), Then: []command.Op{start}})
		return err
	})
}

// isLinked reports whether a user can sign in with the identity of a grant.
func isLinked(v *storage.View, app entity.AppID, r *records.Record[storedGrant]) (bool, error) {
	linkKey, _, _ := strings.Cut(r.Key, "/")
	hasRecord, err := tables.Records.In(app).Has(v, entity.LinkRecordPrefix+linkKey)
	if err != nil {
		return false, err
	}
	if hasRecord {
		return true, nil
	}
	user, hasUser := entity.ParseID(r.Value.User)
	if !hasUser {
		return false, nil
	}
	credential, _, err := tables.Credentials.In(app).Of(user).Get(v, entity.CredentialIdentity)
	first := entity.IdentityLink{Identity: string(credential.Value)}
	return first.Key() == linkKey, err
}
