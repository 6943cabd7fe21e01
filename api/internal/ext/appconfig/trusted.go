package appconfig

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/internal/base/wire"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/protocol"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// Rules and functions trust the properties of users and groups that users cannot write. The server
// does not record who has written a value, so protecting a property needs confirmation.

// TrustReview lists the effects of updates on the properties that users can write.
type TrustReview struct {
	Changes []Change // one destructive change for each collection whose stored values become trusted
	Empty   []string // collections that would have such a change if they had entities
}

// ReviewTrust returns the effects of updates of the stored settings.
func (s *Service) ReviewTrust(req *wire.Request, app entity.AppID, updates []command.CollectionChange) (review TrustReview, err error) {
	for i := range updates {
		name := updates[i].Settings.Collection
		if !entity.HasAllowList(name) {
			continue
		}
		err := cluster.Read(req.Context(), s.Cluster, app, func(v *storage.View) error {
			stored, _, err := storage.SettingsByName(v.Transient(), app, name)
			if err != nil {
				return err
			}
			col, _, err := storage.ReadCollection(v, app, name)
			review.add(name, col.Count, &stored.Model, new(schema.Changed(stored, &updates[i]).Model))
			return err
		})
		if err != nil {
			return review, err
		}
	}
	return review, nil
}

func (r *TrustReview) add(collection string, count uint64, stored, next *entity.Model) {
	if model.ValidateLimits(collection, next) != nil { // The state machine rejects the update.
		return
	}
	names := model.NewlyProtected(collection, stored, next)
	if len(names) == 0 {
		return
	}
	if count == 0 {
		r.Empty = append(r.Empty, collection)
		return
	}
	setting, properties := "writable", strings.Join(names, ", ")
	switch {
	case names[0] == entity.AllProperties:
		properties = "every property that it does not list"
	case casefold.Contains(next.Hidden, names[0]):
		setting = "hidden"
	case casefold.Contains(next.ReadOnly, names[0]):
		setting = "readOnly"
	case casefold.Contains(stored.Choices, names[0]):
		setting = "choices"
	case casefold.Contains(stored.Immutable, names[0]):
		setting = "immutable"
	}
	reason := fmt.Sprintf("collection %s starts to protect %.500s, so rules and functions can trust values that users may have chosen; "+
		"review the stored entities (%d), or use a new property", collection, properties, count)
	r.Changes = append(r.Changes, Change{Path: "collections." + collection + "." + setting, Reason: reason})
}

// Mark returns changes with those of the review.
func (r *TrustReview) Mark(changes []Change) []Change {
	for _, c := range r.Changes {
		changes = markDestructive(changes, c.Path, c.Reason)
	}
	return changes
}

// markDestructive marks the change that contains a path, which it adds if necessary. A change keeps
// a limited number of reasons.
func markDestructive(changes []Change, path, reason string) []Change {
	const maxReasonBytes = 2000
	at := slices.IndexFunc(changes, func(c Change) bool { return c.Path == path || strings.HasPrefix(path, c.Path+".") })
	if at < 0 {
		return append(changes, Change{Path: path, Destructive: true, Reason: reason})
	}
	c := &changes[at]
	c.Destructive = true
	if c.Reason == "" {
		c.Reason = reason
	} else if len(c.Reason) < maxReasonBytes {
		c.Reason += "; " + reason
	}
	return changes
}

// limitsByDefault reports whether a collection gets an empty allow list if the document has none.
// A collection that lets users write all properties continues to do so, unless it is empty when the
// application switches to the access mode "owner". The state machine treats that switch alike.
func (t *target) limitsByDefault(st *state, collection string) bool {
	if t.Access != accessOwner || !entity.HasAllowList(collection) {
		return false
	}
	startsList := st.Access != accessOwner && st.counts[collection] == 0 && protocol.WritableLists.In(st.protocol)
	return startsList || st.settings[collection].Model.HasWritable
}

// completeAllowList gives the model of a collection in the document its default allow list.
func (t *target) completeAllowList(st *state, collection string, m *entity.Model) {
	if !m.HasWritable {
		m.HasWritable = t.limitsByDefault(st, collection)
		return
	}
	// [state.formatAllowList] shows a missing list in this form.
	if slices.Equal(m.Writable, []string{entity.AllProperties}) && entity.HasAllowList(collection) {
		m.HasWritable = t.limitsByDefault(st, collection) || st.settings[collection].Model.HasWritable
	}
	if !m.HasWritable {
		m.Writable = nil
	}
}

// hasOnlyDefaults reports whether a built-in collection has the settings of a new application with
// the access mode "owner".
func (c *Collection) hasOnlyDefaults() bool {
	return equal(c, &Collection{Model: schema.Model{Writable: &[]string{}}})
}

// formatAllowList omits the default list of a collection from the document, and shows a missing
// one.
func (st *state) formatAllowList(collection string) {
	c := cmp.Or(st.Collections[collection], &Collection{})
	switch {
	case c.hasOnlyDefaults():
		delete(st.Collections, collection)
	case c.Writable == nil:
		c.Writable = &[]string{entity.AllProperties}
		st.Collections[collection] = c
	case len(*c.Writable) == 0:
		c.Writable = nil
	}
}
