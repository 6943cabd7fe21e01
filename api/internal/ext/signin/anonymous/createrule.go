package anonymous

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// checkCreateRule returns an error unless the create rule and the property protection of the users
// collection would let a guest create the user that results from applying patch to a.
func checkCreateRule(c *accounts.Call, a *directory.Account, patch []byte) error {
	var tree string
	err := cluster.Read(c.Req.Context(), c.Cluster, a.App, func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, a.App, accounts.UserRealm.Rules.Collection)
		tree = strings.Clone(settings.Rules[entity.RuleCreate].Tree)
		if err != nil {
			return err
		}
		return compiled.WithModel(c.Req, &settings, len(patch), func(m *model.Model) error {
			_, err := m.CheckCreate(nil, patch)
			return err
		})
	})
	if err != nil {
		return err
	}
	if tree == "" {
		return nil
	}
	r, err := rule.Decode(tree)
	if err != nil {
		return err
	}
	check := func(v *storage.View, user *entity.Entity) (err error) {
		if user.JSON, err = new(jsontext.Merger).Merge(user.JSON, patch, nil); err != nil {
			return err
		}
		allowed, err := r.Matches(&rule.Caller{Now: v.Now(), Probe: rule.ViewSource(v, a.App).Probe}, user, rule.Written)
		if err != nil {
			return err
		}
		if !allowed {
			return fault.New(fault.ForbiddenOperation, "create rule of the users collection does not allow this sign-up")
		}
		return nil
	}
	if a.Seq == 0 {
		return cluster.Read(c.Req.Context(), c.Cluster, a.App, func(v *storage.View) error {
			return check(v, &entity.Entity{ID: a.ID, JSON: []byte("{}")})
		})
	}
	return c.Directory.ReadProfile(c.Req.Context(), a, check)
}
