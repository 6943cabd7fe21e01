package command

import (
	"errors"

	"github.com/trellisdb/trellis/internal/fault"
)

// Rejection is an error that causes a command to be rejected. Its Fault field is reported to the
// proposer as Outcome.Fault. Any other error that occurs while a command is applied indicates a
// storage failure and halts the node.
type Rejection struct {
	Fault     *fault.Error
	Operation int // 1-based position of the rejected operation in a Batch; 0 otherwise
}

// Error returns the message of the underlying error.
func (r Rejection) Error() string { return r.Fault.Error() }

// Reject returns a [Rejection] with the given error code. The message is part of the replicated
// state; see [fault.Replicated] before changing the wording of an existing message.
func Reject(code fault.Code, format string, args ...any) error {
	return Rejection{Fault: fault.Replicated(code, format, args...)}
}

// RejectProperty is like [Reject] for an error that one property causes.
func RejectProperty(property string, code fault.Code, format string, args ...any) error {
	return Rejection{Fault: fault.Replicated(code, format, args...).WithProperty(property)}
}

// errorProperty encodes or decodes a [fault.Error.Property] if isError is true.
func (c *codec) errorProperty(property *string, isError bool) {
	if isError {
		c.Text(property)
	}
}

// RejectWith converts err to a [Rejection]. An error without a code becomes IllegalArgument. err
// must come from a deterministic function, because its message is replicated.
func RejectWith(err error) error {
	var f *fault.Error
	if !errors.As(err, &f) {
		f = fault.New(fault.IllegalArgument, "%s", err.Error())
	}
	return Rejection{Fault: f}
}

// RejectionCause returns the underlying error if err is a [Rejection], and nil otherwise.
func RejectionCause(err error) *fault.Error {
	r, _ := errors.AsType[Rejection](err)
	return r.Fault
}

// RejectedOutcome converts a [Rejection] to the outcome of the rejected command. It returns false
// if err is not a Rejection.
func RejectedOutcome(err error) (Outcome, bool) {
	r, rejected := errors.AsType[Rejection](err)
	return Outcome{Fault: r.Fault, Handled: r.Operation}, rejected
}

// Excerpt truncates a client-supplied value for use in an error message.
func Excerpt(s string) string { return fault.Ellipsize(s, 256) }
