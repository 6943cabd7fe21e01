package entities

import (
	"slices"
	"strings"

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

// CheckTrustedUpdate calls [Call.CheckTrustedWrite] with the latest data, if the request may select
// a user by an address.
func (c *Call) CheckTrustedUpdate(t *command.Target, names []string) error {
	if !c.selectsByAddress(t) {
		return nil
	}
	return c.ReadLatest(func(v *storage.View) error { return c.CheckTrustedWrite(v, t, names) })
}

// checkTrustedAddends is like [Call.CheckTrustedUpdate], for increments.
func checkTrustedAddends(c *Call, t *command.Target, addends []command.Addend) error {
	if len(addends) == 0 {
		return nil
	}
	var names []string
	for _, a := range addends {
		names = append(names, a.Property)
	}
	return c.CheckTrustedUpdate(t, names)
}

// CheckTrustedWrite applies [Call.CheckGrantee] to an update of a user if one of the named
// properties is protected. t is nil for an update by query, which must not select by address.
func (c *Call) CheckTrustedWrite(v *storage.View, t *command.Target, names []string) error {
	if !c.selectsByAddress(t) {
		return nil
	}
	app := c.Req.App.Number
	defaults, _, err := tables.CollectionDefaults.In(app).Get(v)
	if err != nil {
		return err
	}
	if defaults.IsZero() { // The application is open.
		return nil
	}
	settings, _, err := storage.SettingsByName(v, app, c.Type.Collection)
	if err != nil {
		return err
	}
	at := slices.IndexFunc(names, func(name string) bool {
		root, _, _ := strings.Cut(casefold.String(name), ".")
		return model.IsTrusted(&settings.Model, root)
	})
	if at < 0 {
		return nil
	}
	if t == nil {
		const message = "cannot set the protected property %.100q by a query of an email address, because it may be unverified; check each account and identify it by its UUID"
		return fault.New(fault.IllegalArgument, message, names[at])
	}
	e, found, err := c.Find(v, t)
	if err != nil {
		return err
	}
	if !found {
		return nil
	}
	return c.CheckGrantee(v, e.ID)
}

// selectsByAddress reports whether an update may select a user by an email address. t is nil for an
// update by query.
func (c *Call) selectsByAddress(t *command.Target) bool {
	if c.Type.Grantee != schema.User {
		return false
	}
	if t == nil {
		queried := c.queriedProperties()
		hasAddress := strings.Contains(c.Params().Text(), "@")
		return slices.Contains(queried, "email") || (hasAddress && slices.Contains(queried, "username"))
	}
	return len(addressesIn(c.Req.Segments())) > 0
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
