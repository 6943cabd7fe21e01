package verify

import (
	"github.com/trellisdb/trellis/storage"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/keys"
	"github.com/trellisdb/trellis/storage/tables"
)

// apiKey checks that an API key is well formed and that its owner exists.
func (c *checker) apiKey(k []byte, owner, id entity.ID, key *entity.APIKey) error {
	if key.ID() != id {
		c.problem(k, "malformed API key")
		return nil
	}
	return c.owner(k, owner)
}

// sessionEpoch checks that a session epoch is well formed and that its account exists.
func (c *checker) sessionEpoch(k []byte, account entity.ID, epoch *entity.SessionEpoch) error {
	if *epoch == 0 {
		c.problem(k, "malformed session epoch")
		return nil
	}
	return c.owner(k, account)
}

// session checks that a session record is well formed and that its first token exists. Like a
// token, the record may outlive its account.
func (c *checker) session(k []byte, account, id entity.ID, s *entity.Session) error {
	if entity.SessionID(s.First) != id {
		c.problem(k, "malformed session record")
		return nil
	}
	t, found, err := tables.Tokens.In(c.app).Get(c.view, s.First)
	if err != nil {
		return err
	}
	if !found || t.Principal != account {
		c.problem(k, "session has no token")
	}
	return nil
}

// sessionDevice checks that a listed link to a device exists and names its session.
func (c *checker) sessionDevice(k []byte, user entity.ID, link entity.SessionDevice, _ *struct{}) error {
	verb, _, err := storage.VerbID(c.view, c.app, entity.VerbDevices)
	if err != nil {
		return err
	}
	want := string(user[:]) + string(link.Session[:])
	found := false
	lower, upper := keys.EdgeRange(c.view.Partition(), c.app, keys.Inbound, link.Device, verb)
	err = c.view.While(lower, upper, func(_, value []byte) (bool, error) {
		found = string(value) == want
		return !found, nil
	})
	return c.require(found, err, k, "session lists a device that it has not linked")
}
