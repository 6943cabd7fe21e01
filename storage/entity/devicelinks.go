package entity

import "github.com/trellisdb/trellis/storage/record"

// TokenSuffix ends the name of each device property that holds a push token. The rest of the name
// identifies the notifier.
const TokenSuffix = ".notifier.id"

// LinkSession identifies the session in which a user has linked a device. It is the value of the
// link's inbound key. A link that another caller has created has no value.
type LinkSession struct{ User, Session ID }

// ImportedSession is the session of an imported link that a session has made in the exported
// application. Its real session is unknown, so it ends with any session of its user.
var ImportedSession = ID{}

// Fields implements [record.Record].
func (s *LinkSession) Fields(c *record.Codec) { c.Fixed(s.User[:], s.Session[:]) }

// SessionDevice identifies a link to a device among those of one user's sessions.
type SessionDevice struct {
	Session ID
	Device  End
}

// Recipient is a device that the target of a notification selects.
type Recipient struct {
	Entity
	User        Seq  // user through whom the target selects the device, or 0
	IsBroadcast bool // whether the target is every device of the application
}
