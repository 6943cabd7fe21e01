package email

import (
	"encoding/base64"
	"fmt"
	netmail "net/mail"
	"slices"
	"strings"
	"time"

	gomail "github.com/wneessen/go-mail"

	"github.com/trellisdb/trellis/internal/identity"
)

// author is the sender of outgoing emails.
type author struct {
	address *netmail.Address
	domain  string // domain part of Message-ID headers
}

// newAuthor parses a sender address such as "Acme <noreply@example.org>".
func newAuthor(from string) (author, error) {
	a, err := netmail.ParseAddress(from)
	if err != nil {
		return author{}, fmt.Errorf("email: invalid sender address %q: %w", from, err)
	}
	if err := (Recipient{Name: a.Name, Address: a.Address}).check(); err != nil {
		return author{}, fmt.Errorf("email: invalid sender address %q: %w", from, err)
	}
	_, domain, _ := strings.Cut(a.Address, "@")
	return author{address: a, domain: domain}, nil
}

// headerAddress returns the address of a recipient for the To header. It omits backslashes from the
// name, because net/mail leaves them unescaped in an encoded word. A relay could reject such a
// header, and the holder of an account chooses the name.
func headerAddress(to Recipient) *netmail.Address {
	return &netmail.Address{Name: strings.ReplaceAll(displayName(to.Name), `\`, ""), Address: identity.ASCIIDomain(to.Address)}
}

// foldable returns a subject that fits in header lines of 998 bytes (RFC 5322, section 2.1.1). The
// mail library folds only at spaces, so a long subject becomes encoded words (RFC 2047).
func foldable(subject string) string {
	if len("Subject: ")+len(subject) <= 998 {
		return subject
	}
	const wordRunes = 11 // An encoded word has at most 75 bytes.
	var words []string
	for chunk := range slices.Chunk([]rune(subject), wordRunes) {
		words = append(words, "=?UTF-8?b?"+base64.StdEncoding.EncodeToString([]byte(string(chunk)))+"?=")
	}
	return strings.Join(words, " ")
}

// compose builds the email for one recipient of m, with UTF-8 text and HTML parts.
func (a author) compose(m *Message, r Rendered, to Recipient, now time.Time) *gomail.Msg {
	msg := gomail.NewMsg(gomail.WithCharset(gomail.CharsetUTF8), gomail.WithEncoding(gomail.EncodingQP), gomail.WithNoDefaultUserAgent())
	msg.FromMailAddress(a.address)
	msg.ToMailAddress(headerAddress(to))
	msg.Subject(foldable(r.Subject))
	msg.SetDateWithValue(now)
	msg.SetMessageIDWithValue(mailID(m, to) + "@" + a.domain)
	// Suppress automatic responses, such as out-of-office messages (RFC 3834).
	msg.SetGenHeader("Auto-Submitted", "auto-generated")
	if m.Custom != nil && m.Custom.ReplyTo != "" {
		msg.ReplyToMailAddress(&netmail.Address{Address: m.Custom.ReplyTo})
	}
	if m.Custom != nil && r.Text == "" {
		msg.SetBodyString(gomail.TypeTextHTML, r.HTML)
		return msg
	}
	msg.SetBodyString(gomail.TypeTextPlain, r.Text)
	if r.HTML != "" {
		msg.AddAlternativeString(gomail.TypeTextHTML, r.HTML)
	}
	return msg
}
