package entities

import (
	"slices"
	"strings"

	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/raftfsm/account"
	"github.com/trellisdb/trellis/raftfsm/account/stored"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/tables"
)

// CheckGrantee must be called before a request gives a role, a group or a permission to a user. In
// an owner application, it returns an IllegalArgument error if the path names that user by an
// address that is neither proven nor assigned, because anyone can sign up with another's address.
func (c *Call) CheckGrantee(v *storage.View, user entity.ID) error {
	addresses := addressesIn(c.Req.Segments())
	if len(addresses) == 0 || c.Reader().IsCaller(schema.User.Type(), user) {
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
	if i := slices.IndexFunc(addresses, state.Releases); i >= 0 {
		const message = "user has not verified the address %q; have the user verify it, or check the account and identify it by its UUID"
		return fault.New(fault.IllegalArgument, message, addresses[i])
	}
	return nil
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
