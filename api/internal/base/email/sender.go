package email

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
)

// Sender delivers emails. It is safe for concurrent use.
type Sender interface {
	// Send renders a message and sends a separate email to each recipient. It returns promptly when
	// ctx is canceled. A nil error means that every email was accepted, and an [*Undelivered] error
	// lists the recipients that failed. Any other error means that the message is invalid and must
	// not be retried.
	Send(ctx context.Context, m *Message) error
}

// Undelivered is the error for a message that did not reach all of its recipients. Recipients that
// it does not list received their email.
type Undelivered struct {
	Failures []Failure // non-empty, in recipient order
}

// Failure describes a failed delivery to one recipient.
type Failure struct {
	Recipient Recipient
	Permanent bool  // whether the server rejected the email permanently, so that a retry is pointless
	Cause     error // underlying error, with the recipient's address masked
}

// Error returns the number of failures and describes the first one, with the recipient's address
// masked.
func (u *Undelivered) Error() string {
	permanent := 0
	for _, f := range u.Failures {
		if f.Permanent {
			permanent++
		}
	}
	first := u.Failures[0]
	return fmt.Sprintf("failed to deliver %d emails (%d rejected permanently): %s: %v", len(u.Failures), permanent, Mask(first.Recipient.Address), first.Cause)
}

// Unwrap returns the causes of all failures.
func (u *Undelivered) Unwrap() []error {
	causes := make([]error, 0, len(u.Failures))
	for _, f := range u.Failures {
		causes = append(causes, f.Cause)
	}
	return causes
}

// Remaining returns the message to retry after Send returned err: a copy of m with only the
// recipients whose failure was temporary. It returns false if there is nothing to retry.
func Remaining(m *Message, err error) (Message, bool) {
	var u *Undelivered
	if !errors.As(err, &u) {
		return Message{}, false
	}
	rest := *m
	rest.Recipients = nil
	for _, f := range u.Failures {
		if !f.Permanent {
			rest.Recipients = append(rest.Recipients, f.Recipient)
		}
	}
	return rest, len(rest.Recipients) > 0
}

// undelivered returns an *Undelivered error, or nil if failures is empty.
func undelivered(failures []Failure) error {
	if len(failures) == 0 {
		return nil
	}
	return &Undelivered{Failures: failures}
}

// Mask hides all but the first character of an address's local part, as in d…@example.org. A string
// that is not an address is hidden completely.
func Mask(address string) string {
	local, domain, ok := strings.Cut(address, "@")
	if !ok || local == "" {
		return "…"
	}
	for _, first := range local {
		return string(first) + "…@" + domain
	}
	return "…"
}

// mailID returns a deterministic ID for the copy of m that is sent to r.
func mailID(m *Message, r Recipient) string {
	sum := sha256.Sum256([]byte(r.Address))
	return m.ID.String() + "." + hex.EncodeToString(sum[:6])
}
