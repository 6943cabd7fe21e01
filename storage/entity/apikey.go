package entity

import "github.com/trellisdb/trellis/storage/record"

// MaxAPIKeys is the maximum number of API keys of one organization or application.
const MaxAPIKeys = 100

// APIKey is the stored record of an API key. The key itself is never stored.
type APIKey struct {
	Hash        [32]byte // SHA-256 hash of the key
	Application bool     // whether the owner is an application rather than an organization
	FullAccess  bool     // if false, Roles and Permissions define the key's access
	BypassRules bool     // whether row-level rules do not apply; needs protocol 15
	Name        string
	Suffix      string // last characters of the key's checksum, by which people can recognize the key
	Creator     ID     // administrator, or organization whose client created the key
	// The times are in Unix milliseconds. Expires is 0 if the key never expires, and LastUsed is 0
	// if no use was recorded.
	Created, Expires, LastUsed int64
	Roles, Permissions         []string
}

// ID returns the public identifier of the key.
func (k *APIKey) ID() ID { return HashID(k.Hash[:]) }

// Fields implements [record.Record].
func (k *APIKey) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(k.Hash[:], k.Creator[:])
	c.Flags(&k.Application, &k.FullAccess, &k.BypassRules)
	c.Text(&k.Name, &k.Suffix)
	c.Varint(&k.Created, &k.Expires, &k.LastUsed)
	c.TextList(&k.Roles, &k.Permissions)
}
