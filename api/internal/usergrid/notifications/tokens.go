package notifications

import (
	"cmp"
	"context"
	"slices"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/internal/usergrid/entities"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
	"github.com/trellisdb/trellis/internal/notifier"
	"github.com/trellisdb/trellis/query"
	"github.com/trellisdb/trellis/query/ql"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
)

// maxClaims is the number of tokens that one request removes from other devices. The push engine
// also checks who owns a token, so those devices stop receiving it in any case.
const maxClaims = 2 * entities.MaxLimit

// claimAfterSuccess arranges for the token in a device's property to be removed from all other
// devices. The notifier has no ID if it does not exist.
func (c *call) claimAfterSuccess(p *document.Property, n *entity.Entity) {
	token, ok := tokenIdentity(p.Value)
	if !ok || !c.UniqueTokens {
		return
	}
	properties := []string{casefold.String(p.Key)}
	if !n.ID.IsZero() {
		name, _ := jsontext.FindText(n.JSON, "name")
		properties = []string{casefold.String(name) + entity.TokenSuffix, n.ID.String() + entity.TokenSuffix}
	}
	c.AfterSuccess(maxClaims, func(i int) error {
		return c.claimToken(properties, token, entities.Step{Phase: entities.PhaseTokens, Item: i})
	})
}

// tokenHolder is a device that has a token, and the property that stores it.
type tokenHolder struct {
	entity.Entity
	property string
}

// claimToken removes a push token from the given properties of every device that has it, except the
// device that was updated most recently.
func (c *call) claimToken(properties []string, token string, step entities.Step) error {
	var holders []tokenHolder
	err := c.ReadLatest(func(v *storage.View) error {
		for _, property := range properties {
			devices, err := c.DevicesWithToken(c.Req.Context(), v, c.Req.App.Number, property, token, entities.MaxLimit)
			if err != nil {
				return err
			}
			for i := range devices {
				holders = append(holders, tokenHolder{devices[i], property})
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	slices.SortFunc(holders, func(a, b tokenHolder) int { return cmp.Compare(b.Rev, a.Rev) })
	for i := range holders {
		if holders[i].ID == holders[0].ID {
			continue
		}
		var patch jsontext.Builder
		patch.Name(holders[i].property).Null()
		patch.Name(registrationProperty(holders[i].property)).Null()
		step.Attempt = i
		_, err := c.ProposeInternal(command.ReviseEntity{
			Rules: schema.Default(deviceCollection).Rules(), ID: holders[i].ID, Rev: holders[i].Rev, Patch: patch.Finish(),
		}, step)
		if err != nil && !fault.Is(err, fault.Conflict) && !fault.Is(err, fault.ServiceResourceNotFound) {
			return err
		}
	}
	return nil
}

// DevicesWithToken returns up to limit devices that have the given push token in property. The
// property's value is either the token itself or a push subscription (a JSON object, possibly
// encoded as a string) whose endpoint is the token. The devices are returned without their JSON.
func (r Recipients) DevicesWithToken(ctx context.Context, v *storage.View, app entity.AppID, property, token string, limit int) ([]entity.Entity, error) {
	typ := schema.Default(deviceCollection)
	property, token = casefold.String(property), notifier.CanonicalToken(token)
	if _, ok := notifierOfToken(property); token == "" || !ok {
		return nil, nil
	}
	col, ok, err := storage.ReadCollectionID(v, app, typ.Collection)
	if err != nil {
		return nil, err
	}
	if !ok {
		return nil, nil
	}
	text := entity.Value{Class: entity.StringClass, String: casefold.String(token)}
	where := &ql.Or{}
	names := []string{property, registrationProperty(property) + ".token"}
	if !notifier.IsHexToken(token) {
		names = append(names, property+".endpoint", registrationProperty(property)+".endpoint")
	}
	for _, name := range names {
		where.List = append(where.List, &ql.Compare{Property: name, Op: ql.Equal, Value: text})
	}
	q := &ql.Query{Where: where, IndexedOnly: true} // A scan for each invalid token would be too slow.
	req := query.Request{App: app, For: query.Unrestricted, From: entities.SourceOf(col, typ), Limit: entities.MaxLimit, Query: q, Transient: true}
	var held []entity.Entity
	for {
		page, err := r.engine.Run(ctx, v, &req)
		if err != nil {
			return nil, err
		}
		for i := range page.Rows {
			registration, ok := jsontext.Find(page.Rows[i].Entity.JSON, property)
			if !ok {
				continue
			}
			// The query ignores case, but most tokens are case-sensitive.
			if identity, ok := tokenIdentity(registration.Value); ok && identity == token {
				page.Rows[i].Entity.JSON = nil
				held = append(held, page.Rows[i].Entity)
				if len(held) == limit {
					return held, nil
				}
			}
		}
		req.Cursor = page.Cursor
		if req.Cursor == "" {
			return held, nil
		}
	}
}
