package push

import (
	"errors"

	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// sources reads the records and the devices of a group of deliveries. In a broadcast, their numbers
// are consecutive.
type sources struct {
	app                 entity.AppID
	collection          entity.CollectionID // of the devices
	deliveries, devices *storage.Seeker
}

// openSources returns the sources for deliveries of one notification. The caller must close them.
func (t *claimPass) openSources(notification entity.Seq) (*sources, error) {
	s := &sources{app: t.queue.app}
	var err error
	// A missing collection has the ID 0, under which no entity is found.
	s.collection, _, err = storage.ReadCollectionID(t.view, s.app, devices.Collection)
	if err != nil {
		return nil, err
	}
	rows, err := t.view.StorageOf(s.app, s.collection)
	if err != nil {
		return nil, err
	}
	p := t.view.Partition()
	s.devices, err = t.view.Seeker(keys.EntityRange(p, s.app, rows))
	if err != nil {
		return nil, err
	}
	s.deliveries, err = t.view.Seeker(tables.Deliveries.In(s.app).Of(notification).Range(p))
	if err != nil {
		return nil, errors.Join(err, s.devices.Close())
	}
	return s, nil
}

func (s *sources) device(number entity.Seq) (entity.Entity, bool, error) {
	return storage.ReadEntity(s.devices, s.app, s.collection, number)
}

func (s *sources) close() error { return errors.Join(s.deliveries.Close(), s.devices.Close()) }
