package accounts

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/auth"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/base/route"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/storage/entity"
)

// MayRename applies the rate limit of [Accounts.MayClaim] to a change of username or email address,
// because the response reveals whether the new name is in use. Empty and unchanged names are
// exempt. The account being renamed may be nil if it is unknown.
func (s *Accounts) MayRename(req *wire.Request, app entity.AppID, a *directory.Account, names ...string) error {
	names = slices.DeleteFunc(names, func(name string) bool {
		return name == "" || (a != nil && (casefold.Equal(name, a.Username) || casefold.Equal(name, a.Email)))
	})
	if len(names) == 0 {
		return nil
	}
	return s.MayClaim(req, app, names...)
}

// MayLookUp applies the rate limit of [Accounts.MayClaim] when a member of the organization c.Org
// looks up an admin user by name, because the response reveals whether that account exists. Looking
// up another member of the organization is not limited.
func (s *Accounts) MayLookUp(c *route.Call, name string) error {
	if c.Req.Principal.Kind == auth.Superuser || strings.EqualFold(name, "me") {
		return nil
	}
	ctx := c.Req.Context()
	a, err := s.Directory.FindAccount(ctx, entity.Management, name)
	if err != nil {
		return err
	}
	if a != nil {
		member, err := s.Directory.IsMember(ctx, c.Org.ID, a.ID)
		if err != nil {
			return err
		}
		if member {
			return nil
		}
	}
	return s.MayClaim(c.Req, entity.Management, name)
}
