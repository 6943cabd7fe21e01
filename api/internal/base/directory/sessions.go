package directory

import (
	"context"
	"time"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// maxScannedSessions is the maximum number of session records that are read for one page.
const maxScannedSessions = 2000

// Session is a valid session of an account.
type Session struct {
	entity.Session

	ID      entity.ID
	Expires int64 // expiration time of the session's last token, in Unix milliseconds; 0 means never

	secret auth.SecretRef // client secret to which the session is bound, if any
}

// Sessions returns at most limit valid sessions of an account whose IDs are at least from. next is
// the value of from for the next page, or zero if there is none. A page can be short, or even
// empty, although more sessions follow.
func (d *Directory) Sessions(ctx context.Context, a *Account, from entity.ID, limit int) (list []Session, next entity.ID, err error) {
	now, scanned := time.Now().UnixMilli(), 0
	err = d.withView(ctx, a.App, func(v *storage.View) error {
		return tables.Scan(v, tables.Sessions.In(a.App).Of(a.ID), from, func(id entity.ID, stored entity.Session) (bool, error) {
			s := Session{Session: stored, ID: id}
			scanned++
			if scanned > maxScannedSessions || len(list) == limit {
				next = s.ID
				return false, nil
			}
			t, valid, err := storage.ReadSessionToken(v, a.App, s.First)
			expired := t.Expires != 0 && now >= t.Expires
			if valid && !revokedFor(a, &t) && !expired {
				s.Expires, s.secret = t.Expires, tokenSecret(&t)
				list = append(list, s)
			}
			return true, err
		})
	})
	if err == nil {
		list, err = d.withoutReplacedSecrets(ctx, list)
	}
	return list, next, wrapRead("read sessions", err)
}

// withoutReplacedSecrets removes the sessions that ended because a client secret was rotated.
func (d *Directory) withoutReplacedSecrets(ctx context.Context, list []Session) (valid []Session, err error) {
	err = d.withView(ctx, entity.Management, func(v *storage.View) error {
		for i := range list {
			if ref := list[i].secret; ref != (auth.SecretRef{}) {
				if err := d.checkSecret(v, ref); fault.Is(err, fault.AuthInvalid) {
					continue
				} else if err != nil {
					return err
				}
			}
			valid = append(valid, list[i])
		}
		return nil
	})
	return valid, err
}

// revokedFor reports whether a token was issued before all of the account's tokens were revoked, or
// to a deleted user with the same UUID.
func revokedFor(a *Account, t *entity.Token) bool {
	return (t.Kind == entity.PrincipalAppUser && a.Seq != t.Seq) || t.Created <= a.Password.RevokedBefore
}
