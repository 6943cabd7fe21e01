package transfer

import (
	"maps"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/records"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// This file records which accounts, roles and memberships an application has imported from another
// source. The server keeps no record of deletions, but an item that a finished import has covered,
// and that is missing now, has probably been deleted.

// sourceHistory describes the imports from one source. Its maps have the latest creation time among
// the imported entities of each of the [memberCollections], in Unix milliseconds. They also have
// the key [membershipsKey] if memberships were imported.
type sourceHistory struct {
	Started  map[string]int64 `json:"started,omitempty"`  // covers all imports
	Finished map[string]int64 `json:"finished,omitempty"` // Started when the last trailer arrived
}

const membershipsKey = "memberships"

// memberCollections lists the collections whose entities can have members or be members.
var memberCollections = []string{"users", "groups", "roles", "devices"}

// maxSources is the maximum number of applications from which one application can import accounts.
const maxSources = 1000

// sourceHistories is keyed by the UUID of the exported application, or by [foreignSource].
var sourceHistories = records.Declare[sourceHistory]("import-source/", maxSources)

// foreignSource is the source of all data that has no header.
const foreignSource = "foreign"

// covers reports whether a finished import may have contained an entity.
func (h *sourceHistory) covers(collection string, created int64) bool {
	latest, isImported := h.Finished[collection]
	return isImported && created <= latest
}

// isNew reports whether an entity may come from an import that has not finished, but not from an
// earlier one.
func (h *sourceHistory) isNew(collection string, created int64) bool {
	latest, isImported := h.Started[collection]
	return isImported && created <= latest && !h.covers(collection, created)
}

// coversMembership reports whether a finished import may have contained a membership.
func (h *sourceHistory) coversMembership(v *storage.View, app entity.AppID, ends ...command.Ref) (bool, error) {
	if _, isImported := h.Finished[membershipsKey]; !isImported {
		return false, nil
	}
	for i := range ends {
		e, found, err := readRef(v, app, &ends[i])
		if err != nil {
			return false, err
		}
		if found && h.isNew(ends[i].Collection, e.Created) {
			return false, nil
		}
	}
	return true, nil
}

// readRef returns the entity at one end of a membership.
func readRef(v *storage.View, app entity.AppID, r *command.Ref) (entity.Entity, bool, error) {
	c, exists, err := storage.ReadCollectionID(v, app, r.Collection)
	if err != nil || !exists {
		return entity.Entity{}, false, err
	}
	if len(r.Target.Aliases) > 0 {
		alias := r.Target.Aliases[0]
		return storage.ReadEntityByAlias(v, app, c, alias.Property, alias.Value)
	}
	return storage.ReadEntityByID(v, app, c, r.Target.ID)
}

// source returns the key of the input in [sourceHistories].
func (o *options) source() string {
	if o.export == nil {
		return foreignSource
	}
	return o.export.UUID
}

// readHistory returns the history of the input's source.
func (o *options) readHistory(v *storage.View) (*sourceHistory, error) {
	r, err := sourceHistories.Read(v, o.target.app.Number, o.source())
	return &r.Value, err
}

// isRepeated reports whether the application has already had the roles of the input's source. Such
// an application is not a new copy, even if it has been emptied.
func (o *options) isRepeated() (repeated bool, err error) {
	if o.isOwnExport() {
		return true, nil
	}
	err = o.target.read(func(v *storage.View) error {
		h, err := o.readHistory(v)
		_, repeated = h.Finished["roles"]
		return err
	})
	return repeated, err
}

// recordStart adds the items of a batch to the history of their source. It must precede the batch.
func (o *options) recordStart(b *batch) error {
	var key string
	var latest int64
	switch op := b.op.(type) {
	case *command.ImportEntities:
		if len(op.Items) == 0 || !slices.Contains(memberCollections, op.Rules.Collection) {
			return nil
		}
		key = op.Rules.Collection
		for i := range op.Items {
			latest = max(latest, op.Items[i].Created)
		}
	case *command.ImportEdges:
		if !slices.ContainsFunc(op.Edges, func(e command.ImportEdge) bool { return entity.ReservedVerb(e.Verb) }) {
			return nil
		}
		key = membershipsKey
	default:
		return nil
	}
	return o.updateHistory(func(h *sourceHistory) (changed bool) {
		if recorded, found := h.Started[key]; found && recorded >= latest {
			return false
		}
		if h.Started == nil {
			h.Started = map[string]int64{}
		}
		h.Started[key] = latest
		return true
	})
}

// recordFinish records that all lines of the input have been imported.
func (o *options) recordFinish() error {
	return o.updateHistory(func(h *sourceHistory) (changed bool) {
		changed = !maps.Equal(h.Finished, h.Started)
		h.Finished = h.Started
		return changed
	})
}

// updateHistory stores the history of the input's source if change reports that it has changed it.
// The application's own exports need no history.
func (o *options) updateHistory(change func(*sourceHistory) bool) error {
	if o.isOwnExport() {
		return nil
	}
	t := o.target
	store := records.Latest(t.ctx, t.handlers.cluster)
	current, err := sourceHistories.Get(store, t.app.Number, o.source())
	if err != nil {
		return err
	}
	if !change(&current.Value) {
		return nil
	}
	return sourceHistories.Update(store, t.app.Number, o.source(), func(r *records.Record[sourceHistory]) error {
		change(&r.Value)
		return nil
	})
}
