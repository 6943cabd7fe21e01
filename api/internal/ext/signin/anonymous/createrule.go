package anonymous

import (
	"errors"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/compiled"
	"github.com/trellisdb/trellis/api/internal/base/directory"
	"github.com/trellisdb/trellis/api/internal/usergrid/accounts"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/work"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/query/rule"
	"github.com/trellisdb/trellis/raftfsm/command"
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
		return compiled.WithModel(c.Req, accounts.UserRealm.Rules.Collection, &settings, len(patch), func(m *model.Model) error {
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
		source := rule.ViewSource(v, a.App)
		source.Meter = work.NewMeter(command.DefaultBudget) // Nested lists of references multiply the probes.
		allowed, err := r.MatchesMetered(source.Meter, &rule.Caller{Now: v.Now(), Probe: source.Probe}, user, rule.Written)
		if errors.Is(err, work.ErrExceeded) {
			return fault.New(fault.RequestTooLarge, "create rule of the users collection exceeds the work limit of one request; send shorter lists")
		}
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
