package email

import (
	"strings"
	"unicode"

	"github.com/trellisdb/trellis/internal/fault"
)

// maxSubjectBytes is the maximum length of a custom subject.
const maxSubjectBytes = 998

// Custom is the content of an email that uses no template. It must have a subject and at least one
// of Text and HTML.
type Custom struct {
	Subject, Text, HTML string
	ReplyTo             string // optional bare address
}

// checkCustom implements [Message.Check] for a message with custom content.
func (m *Message) checkCustom() error {
	c := m.Custom
	switch {
	case m.ID.IsZero() || len(m.Recipients) != 1:
		return fault.New(fault.IllegalArgument, "email must have an ID and one recipient")
	case c.Subject == "" || len(c.Subject) > maxSubjectBytes:
		return fault.New(fault.IllegalArgument, "email subject must be 1 to %d bytes long (got %d)", maxSubjectBytes, len(c.Subject))
	case strings.ContainsFunc(c.Subject, func(r rune) bool { return unicode.In(r, unicode.Cc, unicode.Zl, unicode.Zp) }):
		return fault.New(fault.IllegalArgument, "email subject must not contain line breaks or control characters")
	case c.Text == "" && c.HTML == "":
		return fault.New(fault.IllegalArgument, "email must have text, html or both")
	case c.ReplyTo != "" && (Recipient{Address: c.ReplyTo}).check() != nil:
		return fault.New(fault.IllegalArgument, "replyTo must be one email address (got %q)", fault.Ellipsize(c.ReplyTo, MaxAddressBytes))
	}
	return m.Recipients[0].check()
}
