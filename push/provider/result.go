package provider

import (
	"context"
	"errors"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/trellisdb/trellis/internal/egress"
)

// MaxMessageBytes is the maximum length of Result.Message.
const MaxMessageBytes = 1 << 10

// Outcome classifies the result of a delivery attempt.
type Outcome int

// Possible outcomes of a delivery attempt.
const (
	// Sent means that the push service accepted the message.
	Sent Outcome = iota
	// Failed means that the message failed permanently and must not be retried.
	Failed
	// Retry means that the failure is transient and the message may be sent again.
	Retry
	// Blocked means that the push service rejected the notifier's credentials. The message itself
	// was not evaluated. All other messages would also be rejected, so the caller should pause the
	// notifier.
	Blocked
)

// String returns the name of the outcome.
func (o Outcome) String() string {
	switch o {
	case Sent:
		return "sent"
	case Failed:
		return "failed"
	case Retry:
		return "retry"
	case Blocked:
		return "blocked"
	}
	return "unknown"
}

// Level indicates whether a failure affects a single message or the whole notifier.
type Level int

// Possible scopes of a failure.
const (
	// TokenLevel means that the failure is specific to the message or the device.
	TokenLevel Level = iota
	// NotifierLevel means that the failure is caused by the notifier or the push service, so other
	// messages will probably fail as well. A notification fails as a whole if all of its deliveries
	// fail at this level.
	NotifierLevel
)

// Result codes generated locally. All other codes come from the push service.
const (
	CodeClosed      = "Closed"           // the sender was closed
	CodeCanceled    = "Canceled"         // the caller's context was canceled
	CodeTimeout     = "Timeout"          // the service did not respond in time
	CodeUnreachable = "Unreachable"      // the connection could not be established or was lost
	CodeForbidden   = "ForbiddenAddress" // the address is loopback or private
	CodeBadResponse = "UnexpectedAnswer" // the service's response was malformed or unexpected
	CodeBadPayload  = "InvalidPayload"   // the payload is not valid for the notifier
	CodeLegacy      = "LegacyCredentialsUnsupported"
	CodeBadToken    = "InvalidToken" // the device token is malformed
)

// Result is the result of a delivery attempt. The zero value means success.
type Result struct {
	Outcome Outcome
	Level   Level

	// Code is the receipt's errorCode. It is either the push service's error code or one of the
	// Code constants, and is empty on success.
	Code string
	// Message is the receipt's errorMessage. It is at most MaxMessageBytes long.
	Message string

	// RetryAfter is the delay that the push service requested, or 0 if it requested no delay.
	RetryAfter time.Duration
	// Backoff is the initial delay for exponential backoff. Zero selects the caller's default.
	Backoff time.Duration
	// SlowDown is true if the push service is rate limiting the notifier as a whole.
	SlowDown bool

	// TokenInvalid is true if the token is no longer valid and should be removed from all devices.
	// If InvalidSince is not zero, devices that registered the token after that time keep it.
	TokenInvalid bool
	InvalidSince time.Time
	// NewToken, if not empty, replaces the device's token. It is set only on success.
	NewToken string

	// ProviderID is the ID that the push service assigned to the message, if any. It is at most 256
	// bytes long.
	ProviderID string
	// Accepted is the number of parts of a multipart message that the service accepted. Pass it as
	// Message.Accepted to skip those parts on the next attempt.
	Accepted int
}

// Fail returns a permanent failure that is specific to the message or the device.
func Fail(code, message string) Result {
	return Result{Outcome: Failed, Code: code, Message: Clip(message)}
}

// FailNotifier returns a permanent failure that is caused by the notifier.
func FailNotifier(code, message string) Result {
	return Result{Outcome: Failed, Level: NotifierLevel, Code: code, Message: Clip(message)}
}

// Block returns a result that indicates that the notifier's credentials were rejected.
func Block(code, message string) Result {
	return Result{Outcome: Blocked, Level: NotifierLevel, Code: code, Message: Clip(message)}
}

// Transient returns a retryable failure at the given level.
func Transient(level Level, code, message string) Result {
	return Result{Outcome: Retry, Level: level, Code: code, Message: Clip(message)}
}

// FailInvalidToken returns a permanent failure for a token that is no longer valid. The since
// argument is the time at which the token became invalid, or zero if that is unknown.
func FailInvalidToken(code, message string, since time.Time) Result {
	return Result{Outcome: Failed, Code: code, Message: Clip(message), TokenInvalid: true, InvalidSince: since}
}

// Clip sanitizes text for use in a Result. It replaces invalid UTF-8 and control characters with
// spaces, and truncates the text to MaxMessageBytes.
func Clip(text string) string { return clip(text, MaxMessageBytes) }

// ClipID sanitizes a push service's message ID for use in a Result, and truncates it to 256 bytes.
func ClipID(text string) string { return clip(text, 256) }

func clip(text string, limit int) string {
	if len(text) > 4*limit { // Avoid sanitizing text that will be truncated anyway.
		text = text[:4*limit]
	}
	text = strings.Map(func(r rune) rune {
		if r < ' ' || r == 0x7f || r == utf8.RuneError {
			return ' '
		}
		return r
	}, text)
	text = strings.TrimSpace(text)
	if len(text) <= limit {
		return text
	}
	end := limit
	for !utf8.RuneStart(text[end]) {
		end--
	}
	return strings.TrimSpace(text[:end])
}

// Scrub returns r with the given secrets redacted from its code and message, in case the push
// service echoed them.
func (r Result) Scrub(secrets ...string) Result {
	for _, s := range secrets {
		if len(s) > 3 {
			r.Message = strings.ReplaceAll(r.Message, s, "…")
			r.Code = strings.ReplaceAll(r.Code, s, "…")
		}
	}
	r.Message = Clip(r.Message)
	return r
}

// NetResult converts an error from [egress.Client.Post] to a delivery result. It uses the request's
// context, ctx, to determine whether the delivery was canceled or the sender was closed.
func NetResult(ctx context.Context, err error) Result {
	switch {
	case errors.Is(context.Cause(ctx), errClosed):
		return Transient(TokenLevel, CodeClosed, "the notifier was changed or the node is shutting down")
	case errors.Is(ctx.Err(), context.Canceled):
		return Transient(TokenLevel, CodeCanceled, egress.Describe(ctx.Err()))
	case errors.Is(err, egress.ErrForbidden):
		return Fail(CodeForbidden, egress.Describe(err))
	case egress.IsTimeout(err):
		return Transient(NotifierLevel, CodeTimeout, egress.Describe(err))
	}
	return Transient(NotifierLevel, CodeUnreachable, egress.Describe(err))
}
