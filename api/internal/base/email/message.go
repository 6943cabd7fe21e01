package email

import (
	"fmt"
	"maps"
	netmail "net/mail"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
	"github.com/trellisdb/trellis/storage/record"
)

// Size limits of a [Message].
const (
	MaxRecipients   = 100      // maximum number of recipients per message
	MaxMessageBytes = 32 << 10 // maximum encoded size
	MaxNameBytes    = 256      // maximum length of a recipient's display name
	MaxAddressBytes = 254      // maximum length of a recipient's address (RFC 5321, section 4.5.3.1.3)
)

// Message specifies an email to send and its recipients. It contains no rendered or localized text.
type Message struct {
	ID         entity.ID // unique ID, such as the task ID, from which the Message-ID headers are derived
	Key        Key
	Recipients []Recipient
	Variables  map[string]string // template variables; see [Variables]
	Branding   Branding          // must be zero unless [Key.ForAppUsers] is true
	Audience   Audience          // likewise
	// Custom, if not nil, replaces Key and Variables. Such a message can be sent but not encoded.
	Custom *Custom
}

// Audience identifies the application and the user that an email is for. A queued email that has an
// Audience gets its [Branding] when it is delivered, because a template may not fit in a task.
type Audience struct {
	App      entity.ID
	Language string // BCP 47 tag
	UserName string // may be empty
}

// Recipient is the display name and address of an email recipient.
type Recipient struct {
	Name    string // optional display name
	Address string // bare address, such as user@example.org
}

// Check validates the message's key, ID, recipients, variables and size. It returns an
// IllegalArgument error if the message can never be sent.
func (m *Message) Check() error {
	if m.Custom != nil {
		return m.checkCustom()
	}
	k, ok := kindOf(m.Key)
	switch {
	case !ok:
		return fault.New(fault.IllegalArgument, "unknown email template %q", m.Key)
	case m.ID.IsZero():
		return fault.New(fault.IllegalArgument, "email message ID is required")
	case len(m.Recipients) == 0 || len(m.Recipients) > MaxRecipients:
		return fault.New(fault.IllegalArgument, "email must have 1 to %d recipients (got %d)", MaxRecipients, len(m.Recipients))
	}
	for _, r := range m.Recipients {
		if err := r.check(); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(m.Variables)) {
		if !k.hasVariable(name) {
			return fault.New(fault.IllegalArgument, "email template %s has no variable %q", m.Key, name)
		}
		if !utf8.ValidString(m.Variables[name]) {
			return fault.New(fault.IllegalArgument, "variable %s of email template %s is not valid UTF-8", name, m.Key)
		}
	}
	if err := k.checkRequired(m.Variables); err != nil {
		return err
	}
	if m.Branding != (Branding{}) {
		if _, err := m.Branding.parse(m.Key); err != nil {
			return err
		}
	}
	if n := len(record.Append(nil, m)); n > MaxMessageBytes {
		return fault.New(fault.IllegalArgument, "encoded email message must be at most %d bytes long (got %d)", MaxMessageBytes, n)
	}
	return nil
}

// checkRequired returns an error if vars is missing a required variable or the link.
func (k *kind) checkRequired(vars map[string]string) error {
	for _, name := range k.required {
		if _, ok := vars[name]; !ok {
			return fault.New(fault.IllegalArgument, "email template %s requires the variable %s", k.key, name)
		}
	}
	if k.link != "" && vars[k.link] == "" {
		return fault.New(fault.IllegalArgument, "email template %s requires the link variable %s", k.key, k.link)
	}
	return nil
}

func (r Recipient) check() error {
	if len(r.Name) > MaxNameBytes {
		return fault.New(fault.IllegalArgument, "recipient name must be at most %d bytes long (got %d)", MaxNameBytes, len(r.Name))
	}
	if !utf8.ValidString(r.Name) {
		return fault.New(fault.IllegalArgument, "recipient name is not valid UTF-8")
	}
	if len(r.Address) > MaxAddressBytes || !plainAddress(r.Address) {
		return fault.New(fault.IllegalArgument, "invalid email address %q", fault.Ellipsize(r.Address, MaxAddressBytes))
	}
	return nil
}

// plainAddress reports whether s is a bare local@domain address, without a display name or angle
// brackets.
func plainAddress(s string) bool {
	if !utf8.ValidString(s) || strings.ContainsFunc(s, func(r rune) bool { return unicode.IsControl(r) || unicode.IsSpace(r) }) {
		return false
	}
	parsed, err := netmail.ParseAddress(s)
	return err == nil && parsed.Name == "" && parsed.Address == s
}

// Append appends the binary encoding of m to dst. It returns the error of [Message.Check] if m is
// invalid. The encoding consists of these fields:
//
//   - the version, 1 (1 byte)
//   - the ID (16 bytes)
//   - the key
//   - the number of recipients (uvarint), then each recipient's name and address
//   - the number of variables (uvarint), then each name and value, sorted by name
//   - only if the branding is not zero: its name, return URL, subject, text and HTML
//
// If the message has an audience, the branding is replaced by five empty strings, which are
// followed by the application's ID (16 bytes), the language and the user's name.
//
// Each string is prefixed with its length as a uvarint.
func (m *Message) Append(dst []byte) ([]byte, error) {
	if m.Custom != nil {
		return dst, fault.New(fault.IllegalArgument, "email with custom content cannot be encoded")
	}
	if err := m.Check(); err != nil {
		return dst, err
	}
	return record.Append(dst, m), nil
}

// Decode decodes the output of [Message.Append]. The result does not alias b. It returns a Corrupt
// error if b is truncated or not in canonical form, or if the message fails [Message.Check].
func Decode(b []byte) (Message, error) {
	m, err := decode(b)
	if err == nil {
		err = m.Check()
	}
	if err != nil {
		return Message{}, fault.Wrap(err, fault.Corrupt, "decode email message of %d bytes", len(b))
	}
	return m, nil
}

func decode(b []byte) (m Message, err error) {
	if len(b) > MaxMessageBytes {
		return Message{}, fmt.Errorf("message exceeds %d bytes", MaxMessageBytes)
	}
	c := record.Reader(b)
	m.Fields(&c)
	if !c.Done() {
		return Message{}, fmt.Errorf("message is corrupt or has an unsupported version")
	}
	return m, nil
}

// Fields encodes or decodes the message in the format described at [Message.Append].
func (m *Message) Fields(c *record.Codec) {
	c.Version(1)
	c.Fixed(m.ID[:])
	c.Text((*string)(&m.Key))
	for i := range record.List(c, &m.Recipients, 2) {
		c.Text(&m.Recipients[i].Name, &m.Recipients[i].Address)
	}
	names := slices.Sorted(maps.Keys(m.Variables))
	for i := range record.List(c, &names, 2) {
		value := m.Variables[names[i]]
		c.Text(&names[i], &value)
		if !c.Reading() {
			continue
		}
		c.Check(i == 0 || names[i] > names[i-1])
		if m.Variables == nil {
			m.Variables = map[string]string{}
		}
		m.Variables[names[i]] = value
	}
	if c.Reading() && c.Done() {
		return
	}
	if !c.Reading() && m.Branding == (Branding{}) && m.Audience == (Audience{}) {
		return
	}
	b := &m.Branding
	if m.Audience != (Audience{}) {
		b = new(Branding)
	}
	c.Text(&b.Name, &b.ReturnURL, &b.Template.Subject, &b.Template.Text, &b.Template.HTML)
	if *b == (Branding{}) {
		c.Fixed(m.Audience.App[:])
		c.Text(&m.Audience.Language, &m.Audience.UserName)
		c.Check(!m.Audience.App.IsZero())
	}
}
