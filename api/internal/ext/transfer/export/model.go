package export

import (
	"slices"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
	"github.com/trellisdb/trellis/storage/transfer"
)

// needsModel reports whether a collection would behave differently if it were imported without its
// data modeling settings.
func needsModel(s *entity.Settings) bool {
	return !s.Model.IsZero() || (len(s.Unvalidated) > 0 && s.Stamp != "") ||
		slices.Contains(s.Unvalidated, "activated") || // The schema of users does not see the status.
		slices.Contains(s.Unvalidated, "path") || slices.Contains(s.Unvalidated, "name") // The server sets these in groups.
}

// usesModel reports whether the export of an application needs [transfer.Version].
func usesModel(v *storage.View, app entity.AppID) (bool, error) {
	a, _, err := tables.AppModel.In(app).Get(v)
	if err != nil {
		return false, err
	}
	if a.Revision == 0 {
		return false, nil
	}
	if a.NoAutoCreate || a.HasTeams || a.Teams.Enabled() {
		return true, nil
	}
	all, err := storage.Collections(v, app)
	for i := range all {
		s, err := storage.ReadSettings(v, app, all[i].ID)
		if err != nil {
			return false, err
		}
		if needsModel(&s) {
			return true, nil
		}
	}
	return false, err
}

// addAppModel adds the application's data modeling settings to its line.
func (e *exporter) addAppModel(line *transfer.Application) error {
	a, _, err := tables.AppModel.In(e.App).Get(e.view)
	line.UniqueNames = line.Access == transfer.AccessOwner && !a.NameKeys
	if a.NoAutoCreate {
		line.AutoCreate = new(bool)
	}
	if teams := schema.FormatTeams(&a.Teams); teams != nil {
		line.Teams = transfer.MustMarshal(teams)
	}
	return err
}

// eachRecord calls write for each record of a table.
func (e *exporter) eachRecord(table tables.Span, write func(key, value []byte) error) error {
	lower, upper := table.Range(e.view.Partition())
	return e.scan(lower, upper, func(key, value []byte) error {
		if err := e.checkAborted(); err != nil {
			return err
		}
		return write(key, value)
	})
}

func (e *exporter) teams() error {
	teams := tables.Teams.In(e.App)
	return e.eachRecord(teams.Span, func(key, value []byte) error {
		id, _, err := tables.Decode(teams, key, value)
		if err != nil {
			return err
		}
		if e.Only != "" {
			team, found, err := storage.LocateID(e.view, e.App, id)
			if err != nil {
				return err
			}
			if !found || team.Collection != e.onlyID {
				return nil
			}
		}
		e.writer.Model(transfer.Model{Kind: "team", UUID: id.String()})
		return nil
	})
}

// roles writes the team roles. It skips the roles in deleted teams, which a task is removing.
func (e *exporter) roles() error {
	ids := e.entityIDs()
	roles := tables.TeamRoles.In(e.App)
	return e.eachRecord(roles.Span, func(key, value []byte) error {
		userEnd, teamEnd, role, err := tables.DecodeGrouped(roles, key, value)
		if err != nil {
			return err
		}
		if e.omits(userEnd, teamEnd) {
			return nil
		}
		if _, exists, err := ids.of(teamEnd); err != nil || !exists {
			return err
		}
		user, exists, err := ids.of(userEnd)
		if exists {
			e.writer.Model(transfer.Model{Kind: "team", UUID: role.Team.String(), User: user.String(), Role: role.Role})
		}
		return err
	})
}

// sequences writes the sequence counters, so that an import does not reuse the numbers of deleted
// entities.
func (e *exporter) sequences() error {
	var loaded entity.CollectionID
	var name string
	var settings entity.Settings
	counters := tables.Sequences.In(e.App)
	return e.eachRecord(counters.Span, func(key, value []byte) error {
		constraint, per, last, err := tables.DecodeGrouped(counters, key, value)
		if err != nil {
			return err
		}
		if col := constraint.Collection; col != loaded {
			if name, _, err = storage.CollectionName(e.view, e.App, col); err != nil {
				return err
			}
			if settings, err = storage.ReadSettings(e.view, e.App, col); err != nil {
				return err
			}
			loaded = col
		}
		sequence := settings.Plan.Constraint(constraint.Number)
		isOmitted := e.Only != "" && e.Only != name
		if sequence == nil || settings.Dropping || isOmitted {
			return nil
		}
		line := transfer.Model{Kind: "sequence", Collection: name, Name: sequence.Properties[0], Value: uint64(last)}
		if !per.IsZero() {
			line.UUID = per.String()
		}
		e.writer.Model(line)
		return nil
	})
}

// cascades writes the cascade queue, so that an import deletes or clears the remaining dependents.
func (e *exporter) cascades() error {
	queue := tables.Cascades.In(e.App)
	return e.eachRecord(queue.Span, func(key, value []byte) error {
		col, id, _, err := tables.DecodeGrouped(queue, key, value)
		if err != nil {
			return err
		}
		s, err := storage.ReadSettings(e.view, e.App, col)
		if err != nil {
			return err
		}
		if len(s.Referrers) == 0 {
			return nil
		}
		name, _, err := storage.CollectionName(e.view, e.App, col)
		if err == nil {
			e.writer.Model(transfer.Model{Kind: "cascade", Collection: name, UUID: id.String()})
		}
		return err
	})
}

// withoutDropping removes the collections that are being dropped from a list, and excludes their
// entities from the exported edges.
func (e *exporter) withoutDropping(all []storage.Collection) (kept []storage.Collection, err error) {
	for _, c := range all {
		s, err := storage.ReadSettings(e.view, e.App, c.ID)
		if err != nil {
			return nil, err
		}
		if s.Dropping {
			delete(e.names, c.ID)
		} else {
			kept = append(kept, c)
		}
	}
	return kept, nil
}
