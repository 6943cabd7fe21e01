package directory

import (
	"cmp"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage"
)

// AnonymousTokenMillis is the lifetime of an anonymous user's token. It is one millisecond more
// than the 20 years that an application can configure, so it also identifies such a token after the
// user has been upgraded. It is part of the token format and must not change.
const AnonymousTokenMillis int64 = 20*365*24*3600*1000 + 1

// Upgrades holds a record for at least a day after an anonymous user is upgraded, by the user's
// UUID. The record has no owner, so it can still be checked in the command that deletes the user.
var Upgrades = records.Declare[Upgraded]("upgraded/", records.Unlimited)

// Upgraded is the value of a record of [Upgrades].
type Upgraded struct {
	// TokensExpire is the time at which the tokens of the formerly anonymous user expire, in Unix
	// milliseconds. If it is 0, as written by version 0.2.0, they expire with the record.
	TokensExpire int64 `json:"tokensExpire,omitempty"`
}

// tokenExpiry returns the time at which the token t of principal p expires. If t was issued to an
// anonymous user who has since been upgraded, that time is earlier than t.Expires, and tokenExpiry
// returns an ExpiredToken error once it has passed.
func tokenExpiry(v *storage.View, t *auth.Token, p *auth.Principal, now int64) (int64, error) {
	if p.Kind != auth.AppUser || p.AnonymousUser || t.Lifetime() != AnonymousTokenMillis {
		return t.Expires, nil
	}
	r, err := Upgrades.Read(v, t.App, p.ID.String())
	if err != nil {
		return 0, wrapRead("read upgrade record", err)
	}
	expires := min(t.Expires, cmp.Or(r.Value.TokensExpire, r.Expires))
	if now >= expires {
		return 0, fault.New(fault.ExpiredToken, "Unable to authenticate due to expired access token")
	}
	return expires, nil
}
