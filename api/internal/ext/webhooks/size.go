package webhooks

import (
	"cmp"
	"errors"
	"fmt"
	"net/http"

	"github.com/trellisdb/trellis/api/internal/ext/changes"
)

const (
	// bytesPerChange converts a size limit to a number of changes. The feed counts only the bytes of
	// entities, so removals would otherwise not be limited.
	bytesPerChange = 128
	// minSuspectBytes is the size up to which only a 413 response is attributed to a message's size.
	minSuspectBytes = 4 << 10
	// suspectAfterFailures is the number of consecutive failures after which an unspecific error
	// status is attributed to a message's size. Many frameworks respond with 400 or 500, and some
	// firewalls with 403, if a body is too large.
	suspectAfterFailures = 3
	// growAfterMessages is the number of accepted full messages after which the size limit doubles.
	growAfterMessages = 16
)

// limits returns the maximum number of changes in the next message, and its size limit.
func (h *hook) limits() (count, bytes int) {
	bytes = cmp.Or(h.SizeLimit, changes.MaxMessageBytes)
	return min(cmp.Or(h.MaxChanges, DefaultMaxChanges), max(1, bytes/bytesPerChange)), bytes
}

// shrink halves the size limit if the size of a message may have caused its delivery to fail with
// err. It reports whether the smaller message should be sent immediately, in which case the attempt
// does not count as a failure. Repeated calls end with a message that has one change.
func (h *hook) shrink(m *changes.Update, err error) (resend bool) {
	status := statusOf(err)
	tooLarge := status == http.StatusRequestEntityTooLarge
	suspect := errors.As(err, new(noResponseError)) ||
		(h.Failures+1 >= suspectAfterFailures && (status == http.StatusBadRequest || status == http.StatusForbidden || (status >= 500 && status != http.StatusServiceUnavailable)))
	shouldShrink := tooLarge || (suspect && len(m.Body) > minSuspectBytes)
	if m.Changes <= 1 || !shouldShrink {
		return false
	}
	_, bytes := h.limits()
	h.SizeLimit = max(1, min(bytes, len(m.Body))/2)
	h.FullMessages = 0
	return tooLarge
}

// grow records that a message was accepted. It doubles the size limit at intervals while there is a
// backlog, because the receiver's limit may have been raised or may never have been the problem.
func (h *hook) grow(m *changes.Update) {
	if h.SizeLimit == 0 || !m.More {
		return
	}
	h.FullMessages++
	if h.FullMessages < growAfterMessages {
		return
	}
	h.SizeLimit = 2 * h.SizeLimit
	h.FullMessages = 0
	if h.SizeLimit >= changes.MaxMessageBytes {
		h.SizeLimit = 0
	}
}

// explainOversized adds the entity and the remedy to the error for a message that is too large but
// cannot be split.
func explainOversized(m *changes.Update, err error) error {
	if statusOf(err) != http.StatusRequestEntityTooLarge || m.Changes != 1 {
		return err
	}
	return fmt.Errorf("%w for a message of %d bytes that contains only entity %s; raise the receiver's limit, or shrink or delete the entity", err, len(m.Body), m.First)
}
