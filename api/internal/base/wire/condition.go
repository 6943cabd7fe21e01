package wire

import (
	"strings"

	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/storage/entity"
)

// Condition holds the HTTP preconditions that a write places on its target entity.
type Condition struct {
	Exists   bool          // the entity must exist (If-Match: *)
	Versions []entity.ETag // the entity must have one of these ETags (If-Match with a list)
	Absent   bool          // the entity must not exist (If-None-Match: *)
}

const (
	ifMatch     = "If-Match"
	ifNoneMatch = "If-None-Match"
)

// findCondition records whether a write has precondition headers. Reads ignore such headers, except
// for file downloads, which check them separately.
func (r *Request) findCondition() error {
	if r.method == "GET" {
		return nil
	}
	h := &r.fh.Request.Header
	if h.Peek("If-Unmodified-Since") != nil {
		return fault.New(fault.IllegalArgument, "If-Unmodified-Since is not supported; use If-Match (nothing was changed)")
	}
	r.hasCondition = h.Peek(ifMatch) != nil || h.Peek(ifNoneMatch) != nil
	return nil
}

// Conditional reports whether the request is a write with a precondition that has not yet been
// handled; see [Request.MarkConditionHandled].
func (r *Request) Conditional() bool { return r.hasCondition }

// MarkConditionHandled records that the request's precondition has been included in its command.
func (r *Request) MarkConditionHandled() { r.hasCondition = false }

// RejectConditional returns an IllegalArgument error if the request has an unhandled precondition.
// Code that modifies data must either enforce the precondition or call RejectConditional first, so
// that a precondition is never ignored silently.
func (r *Request) RejectConditional() error {
	if r.hasCondition {
		return fault.New(fault.IllegalArgument, "%s and %s are supported only for writes to a single entity; nothing was changed", ifMatch, ifNoneMatch)
	}
	return nil
}

// Condition parses the precondition headers of a write. It returns an IllegalArgument error if they
// are invalid or contradictory.
func (r *Request) Condition() (c Condition, err error) {
	if values := r.fh.Request.Header.PeekAll(ifNoneMatch); len(values) > 0 {
		if len(values) > 1 || strings.TrimSpace(string(values[0])) != "*" {
			return c, fault.New(fault.IllegalArgument, "%s must be * in a write request", ifNoneMatch)
		}
		c.Absent = true
	}
	values := r.fh.Request.Header.PeekAll(ifMatch)
	if len(values) == 0 {
		return c, nil
	}
	for _, value := range values {
		for text := range strings.SplitSeq(string(value), ",") {
			switch text = strings.TrimSpace(text); text {
			case "":
			case "*":
				c.Exists = true
			default:
				c.Versions = append(c.Versions, Version(text))
			}
		}
	}
	switch {
	case c.Absent:
		return c, fault.New(fault.IllegalArgument, "%s and %s must not be used together", ifMatch, ifNoneMatch)
	case c.Exists == (len(c.Versions) > 0):
		return c, fault.New(fault.IllegalArgument, "%s must be either * or a list of ETags", ifMatch)
	}
	return c, nil
}

// Version parses an ETag sent by a client. The quotes are optional, and a W/ prefix is ignored
// because a proxy may have added it. For invalid input, Version returns the zero ETag, which
// matches no entity.
func Version(text string) entity.ETag {
	text = strings.TrimPrefix(strings.TrimSpace(text), "W/")
	if len(text) > 1 && text[0] == '"' && text[len(text)-1] == '"' {
		text = text[1 : len(text)-1]
	}
	tag, _ := entity.ParseETag(text)
	return tag
}
