package storage

import (
	"bytes"
	"hash/maphash"
	"sync/atomic"

	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxCachedSettings is the size of the largest record in a [settingsCache], in bytes.
const maxCachedSettings = 4 << 10

// settingsCache holds decoded collection settings. It is indexed by the hash of the stored record,
// so it needs no invalidation. A collision replaces the older entry. A slot holds a
// *decodedSettings.
type settingsCache [128]atomic.Value

type decodedSettings struct {
	record   []byte
	settings entity.Settings
}

// SharedSettings is like [ReadSettings], but the caller must not modify the result or its slices,
// because other readers share them. It also returns the size of the stored record.
func SharedSettings(v *View, app entity.AppID, c entity.CollectionID) (_ *entity.Settings, size int, err error) {
	record, found, err := v.Shared(keys.AppendSettings(make([]byte, 0, 16), v.partition, app, c))
	if err != nil {
		return nil, 0, err
	}
	if !found {
		return new(entity.DefaultSettings()), 0, nil
	}
	slot := &v.state.settings[maphash.Bytes(v.state.rows.seed, record)%uint64(len(v.state.settings))]
	if d, ok := slot.Load().(*decodedSettings); ok && bytes.Equal(d.record, record) {
		return &d.settings, len(record), nil
	}
	d := new(decodedSettings)
	if d.settings, err = decodeSettings(record, v.partition, app, c); err != nil {
		return nil, 0, err
	}
	if len(record) <= maxCachedSettings {
		d.record = record
		slot.Store(d)
	}
	return &d.settings, len(record), nil
}
