package storage

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// ReadSettings returns the settings of a collection, or [entity.DefaultSettings] if none are
// stored.
func ReadSettings(r Reader, app entity.AppID, c entity.CollectionID) (entity.Settings, error) {
	var buf, val [64]byte
	raw, ok, err := r.Get(val[:0], keys.AppendSettings(buf[:0], r.Partition(), app, c))
	if err != nil {
		return entity.Settings{}, err
	}
	if ok {
		return decodeSettings(raw, r.Partition(), app, c)
	}
	return entity.DefaultSettings(), nil
}

func decodeSettings(raw []byte, p entity.Partition, app entity.AppID, c entity.CollectionID) (entity.Settings, error) {
	s, err := entity.DecodeSettings(raw)
	if err != nil {
		err = fmt.Errorf("partition %d: decode settings of collection %d in application %d: %w", p, c, app, err)
	}
	return s, err
}

// InitialSettings returns the settings that a collection with the given name would have if it were
// created now. The Plan.Stamped field is not set.
func InitialSettings(r Reader, app entity.AppID, collection string) (entity.Settings, error) {
	s := entity.DefaultSettings()
	if entity.RenameOf(collection) != 0 {
		renames, err := r.Renames(app)
		if err != nil {
			return s, err
		}
		s.Model.Renamed = renames.Affects(collection)
		s.Modeled = s.Model.Renamed
	}
	defaults, _, err := tables.CollectionDefaults.In(app).Get(r)
	if err != nil {
		return s, err
	}
	if defaults.IsZero() {
		return s, nil
	}
	defaults.ApplyTo(collection, &s)
	a, _, err := tables.AppModel.In(app).Get(r)
	if a.NameKeys && !s.Model.IsBuiltIn(collection) {
		s.UseNameKey()
	}
	return s, err
}

// Renames implements [Reader].
func (v *View) Renames(app entity.AppID) (entity.Renames, error) {
	a, _, err := tables.AppModel.In(app).Get(v)
	return a.Renames, err
}

// Renames implements [Reader].
func (b *Batch) Renames(app entity.AppID) (entity.Renames, error) {
	a, _, err := tables.AppModel.In(app).Get(b)
	return a.Renames, err
}

// SettingsByName returns the settings of the named collection and reports whether the collection
// exists. If it does not exist or has been dropped, the result is that of [InitialSettings].
func SettingsByName(r Reader, app entity.AppID, collection string) (s entity.Settings, exists bool, err error) {
	c, exists, err := ReadCollection(r, app, collection)
	switch {
	case err != nil:
	case exists && !c.Dropped:
		s, err = ReadSettings(r, app, c.ID)
	default:
		s, err = InitialSettings(r, app, collection)
	}
	return s, exists && !c.Dropped, err
}

// Deployments returns an application's recent deployments, including a pending one, newest first.
func Deployments(v *View, app entity.AppID) ([]entity.Deployment, error) {
	list, err := tables.Values(v, tables.Deployments.In(app))
	if err != nil {
		return nil, err
	}
	build, pending, err := tables.Build.In(app).Get(v)
	if pending {
		list = append(list, build.Deployment)
	}
	slices.SortFunc(list, func(a, b entity.Deployment) int { return cmp.Compare(b.ID, a.ID) })
	return list, err
}
