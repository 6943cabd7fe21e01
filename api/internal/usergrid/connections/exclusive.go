package connections

import (
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
)

// maxDisconnects is the maximum number of conflicting links that one command removes.
const maxDisconnects = 32

// conflictingLinkRemovals returns the commands that keep a membership exclusive when link is
// created. In an exclusive membership, an entity may be the target of only one link, so the
// commands remove all other links to the same target. They must be applied atomically with link.
// The result is empty if the membership is not exclusive.
func conflictingLinkRemovals(c *entities.Call, r *relation, link *command.Connect) (removals []command.Op, err error) {
	if !r.membership.Exclusive || link.Source.Target.ID.IsZero() || link.Target.Target.ID.IsZero() {
		return nil, nil
	}
	err = c.ReadLatest(func(v *storage.View) error {
		sources, err := sourcesOf(c, v, link)
		for _, other := range sources {
			if other != link.Source.Target.ID && len(removals) < maxDisconnects {
				removals = append(removals, unlink(link, other))
			}
		}
		return err
	})
	return removals, err
}

// maxExclusiveAttempts limits the retries of enforceExclusive when concurrent requests keep linking
// the same entity.
const maxExclusiveAttempts = 64

// enforceExclusive removes all but the newest link to the target of an exclusive membership,
// repeating until only one link remains. This is necessary because concurrent requests can link the
// same entity.
func enforceExclusive(c *entities.Call, r *relation, link *command.Connect) error {
	if !r.membership.Exclusive {
		return nil
	}
	for attempt := range maxExclusiveAttempts {
		var sources []entity.ID
		err := c.ReadLatest(func(v *storage.View) (err error) {
			sources, err = sourcesOf(c, v, link)
			return err
		})
		if err != nil {
			return err
		}
		if len(sources) < 2 {
			return nil
		}
		newest := unlink(link, sources[0])
		removals := []command.Op(nil)
		for _, other := range sources[1:min(len(sources), 1+maxDisconnects)] {
			removals = append(removals, unlink(link, other))
		}
		keep := command.Connect{Source: newest.Source, Verb: newest.Verb, Target: newest.Targets[0], Keep: true}
		_, err = c.ProposeInternal(command.Together{First: keep, Then: removals}, entities.Step{Phase: entities.PhaseExclusive, Attempt: attempt})
		// Ignore a not-found error, which means that the link's source entity was deleted
		// concurrently.
		if err != nil && !fault.Is(err, fault.ServiceResourceNotFound) {
			return err
		}
	}
	return fault.New(fault.Overloaded, "too many concurrent requests are adding this entity to %s; retry later", link.Source.Collection)
}

// sourcesOf returns the sources of all links that have the same verb and target as link, newest
// first.
func sourcesOf(c *entities.Call, v *storage.View, link *command.Connect) ([]entity.ID, error) {
	app := c.Req.App.Number
	col, ok, err := storage.ReadCollectionID(v, app, link.Target.Collection)
	if err != nil || !ok {
		return nil, err
	}
	e, found, err := storage.ReadEntityByID(v, app, col, link.Target.Target.ID)
	if err != nil || !found {
		return nil, err
	}
	typ, err := c.TypeNamed(link.Source.Collection)
	if err != nil {
		return nil, err
	}
	from, err := c.Source(v, typ)
	if err != nil {
		return nil, err
	}
	if from.ID == 0 {
		return nil, nil
	}
	verb, ok, err := storage.VerbID(v, app, link.Verb)
	if err != nil || !ok {
		return nil, err
	}
	page, err := c.QueryEngine().Run(c.Req.Context(), v, &query.Request{
		App: app, For: query.Unrestricted, Query: &ql.Query{}, Limit: entities.MaxLimit, OmitJSON: true,
		Edges: &query.Edges{
			Near: entity.End{Collection: col, Seq: e.Seq}, Direction: keys.Inbound, Verbs: []entity.VerbID{verb}, Only: from.ID,
			Collection: func(id entity.CollectionID) (query.Collection, bool) { return from, id == from.ID },
		},
	})
	if err != nil {
		return nil, err
	}
	return entities.IDsOf(page.Rows), nil
}

// unlink returns the command that removes the link from source to link's target.
func unlink(link *command.Connect, source entity.ID) command.Disconnect {
	return command.Disconnect{
		Source: command.Ref{Collection: link.Source.Collection, Target: command.Target{ID: source}}, Verb: link.Verb,
		Targets: []command.Ref{link.Target},
	}
}
