package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/document"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/query/model"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CheckGrantee must be called before a request gives a role, a group or a permission to a user. In
// an owner application, it returns an IllegalArgument error if the request selects that user by an
// address that is neither proven nor assigned, because anyone can sign up with another's address.
func (c *Call) CheckGrantee(v *storage.View, user entity.ID) error {
	addresses := addressesIn(c.Req.Segments())
	queried := c.queriedProperties()
	byEmail := slices.Contains(queried, "email")
	byUsername := slices.Contains(queried, "username")
	byAddress := len(addresses) > 0 || byEmail || byUsername
	if !byAddress || c.Reader().IsCaller(schema.User.Type(), user) {
		return nil
	}
	app := c.Req.App.Number
	defaults, _, err := tables.CollectionDefaults.In(app).Get(v)
	if err != nil || defaults.IsZero() {
		return err
	}
	e, _, found, err := c.locate(v, schema.User.Type(), &command.Target{ID: user}, c.Viewer())
	if err != nil || !found {
		return err
	}
	state, err := stored.Load(v, app, &e)
	if err != nil {
		return err
	}
	if byEmail && account.IsAddress(state.Email) {
		addresses = append(addresses, state.Email)
	}
	if byUsername && account.IsAddress(state.Username) {
		addresses = append(addresses, state.Username)
	}
	if slices.ContainsFunc(addresses, state.Releases) {
		const message = "user %s has not verified its email address; have the user verify it, or check the account and identify it by its UUID"
		return fault.New(fault.IllegalArgument, message, user)
	}
	return nil
}

// CheckTrustedUpdate applies [Call.CheckGrantee] to a patch of a user that sets a property which
// rules can trust. t is nil for an update by query, which must then not select by email at all.
func (c *Call) CheckTrustedUpdate(doc *document.Document, t *command.Target) error {
	byQuery := t == nil && slices.Contains(c.queriedProperties(), "email")
	byName := t != nil && len(addressesIn(c.Req.Segments())) > 0
	if !byQuery && !byName {
		return nil
	}
	isOwner, err := c.IsOwnerApplication()
	if err != nil || !isOwner {
		return err
	}
	return c.ReadLatest(func(v *storage.View) error {
		settings, _, err := storage.SettingsByName(v, c.Req.App.Number, c.Type.Collection)
		if err != nil {
			return err
		}
		at := slices.IndexFunc(doc.Properties, func(p document.Property) bool {
			name, _, _ := strings.Cut(casefold.String(p.Key), ".")
			return model.IsTrusted(&settings.Model, name)
		})
		if at < 0 {
			return nil
		}
		if byQuery {
			const message = "cannot set the protected property %.100q by a query of email, because an address may be unverified; check each account and identify it by its UUID"
			return fault.New(fault.IllegalArgument, message, doc.Properties[at].Key)
		}
		e, found, err := c.Find(v, t)
		if err != nil || !found {
			return err
		}
		return c.CheckGrantee(v, e.ID)
	})
}

// addressesIn returns the names in path segments that could be email addresses.
func addressesIn(segments []string) (addresses []string) {
	for _, segment := range segments {
		name, _ := CutParams(segment)
		name = strings.TrimSpace(name)
		if account.IsAddress(name) {
			addresses = append(addresses, name)
		}
	}
	return addresses
}

// queriedProperties returns the case-folded paths that the queries in the request's path and query
// string use. It skips malformed queries, which the handler rejects.
func (c *Call) queriedProperties() (paths []string) {
	list := []Params{{URLQuery: c.Req}}
	for _, segment := range c.Req.Segments() {
		_, own := CutParams(segment)
		if strings.HasPrefix(segment, "{") {
			own, _ = jsonParams(segment)
		}
		list = append(list, Params{Segment: own})
	}
	for _, p := range list {
		if !p.HasQuery() {
			continue
		}
		q, err := p.Query()
		if err == nil {
			paths = append(paths, q.Properties()...)
		}
	}
	return paths
}
