package catalog

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// Verb returns the ID of a case-folded connection verb. If known is false, the verb is not
// registered and id is the ID that it would receive.
func (cat *Catalog) Verb(app entity.AppID, verb string) (id entity.VerbID, known bool, err error) {
	cat.meter.Add(priceVerb)
	id, known = cat.verbs[name{app, verb}]
	if known {
		return id, true, nil
	}
	if id, known, err = storage.VerbID(cat.batch, app, verb); err != nil {
		return 0, false, err
	}
	if known {
		cat.cacheVerb(app, verb, id)
		return id, true, nil
	}
	next, err := cat.next(app, keys.Verbs)
	return entity.VerbID(next), false, err
}

// RegisterVerb stores a verb under the ID that [Catalog.Verb] returned for it.
func (cat *Catalog) RegisterVerb(app entity.AppID, verb string, id entity.VerbID) {
	cat.putNumber(app, keys.Verbs, verb, uint32(id))
	cat.putNumber(app, keys.Verbs, "", uint32(id)+1)
	cat.cacheVerb(app, verb, id)
}

func (cat *Catalog) cacheVerb(app entity.AppID, verb string, id entity.VerbID) {
	if len(cat.verbs) >= maxVerbs {
		clear(cat.verbs)
	}
	cat.verbs[name{app, verb}] = id
	if cat.save.open {
		cat.save.verbs = append(cat.save.verbs, name{app, verb})
	}
}
