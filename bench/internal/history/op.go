package history

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Kind is the type of an operation.
type Kind uint8

// Operation kinds.
const (
	Read   Kind = iota // GET by name, or a listing that reveals the key's state
	Create             // POST; fails if the key exists
	Update             // PUT; creates or overwrites the key
	Delete
)

// String returns the lowercase name of the kind.
func (k Kind) String() string { return [...]string{"read", "create", "update", "delete"}[k] }

// Outcome is the result of an operation.
type Outcome uint8

// Operation outcomes.
const (
	Done     Outcome = iota
	Rejected         // The name already exists (create) or was not found (delete).
	Unknown          // The write may take effect at any later time, or never.
)

// Absent and UnknownValue are special values that a history can record for a key. Absent means that
// the key does not exist. UnknownValue is recorded for a successful delete whose response does not
// contain the deleted value.
const (
	Absent       uint64 = 0
	UnknownValue uint64 = 1<<64 - 1
)

// Op is one operation on one key.
type Op struct {
	Client   int
	Node     int // node that received the last attempt
	Key      string
	Kind     Kind
	Outcome  Outcome
	Value    uint64        // value written, or value observed by a read or an acknowledged delete
	Call     time.Duration // call time, relative to the start of the history
	Return   time.Duration // return time; meaningless if the outcome is Unknown
	Attempts int           // number of requests sent
}

// String describes the operation and its outcome.
func (o Op) String() string {
	text := o.Kind.String()
	switch {
	case o.Kind == Read:
		text += " → " + formatValue(o.Value)
	case o.Kind == Delete && o.Outcome == Done:
		text += " of " + formatValue(o.Value)
	case o.Kind != Delete:
		text += " " + formatValue(o.Value)
	}
	switch o.Outcome {
	case Rejected:
		text += " → refused"
	case Unknown:
		text += " → ?"
	}
	if o.Attempts > 1 {
		text += fmt.Sprintf(" (%d attempts)", o.Attempts)
	}
	return text
}

// formatValue formats a written value as its two components: the ID of the client that wrote it and
// the sequence number of the write.
func formatValue(v uint64) string {
	if v == Absent {
		return "absent"
	}
	if v == UnknownValue {
		return "something"
	}
	return fmt.Sprintf("%d.%d", v>>clientShift, v&(1<<clientShift-1))
}

// clientShift is the bit position of the client ID within each value that a client writes. The
// whole value must stay below 2^53, so that a JSON number can represent it exactly.
const clientShift = 28

// StaleRead is a read that was allowed to return stale data.
type StaleRead struct {
	Op
	Age      time.Duration // maximum staleness that the response claims
	HasAge   bool          // whether the response reported its staleness
	NodeAddr string        // address of the node that served the read
}

// Ack is an acknowledged write.
type Ack struct {
	At   time.Duration
	App  int
	Node int
}

// Counts holds summary statistics of a history.
type Counts struct {
	Operations   int // number of recorded operations, excluding stale reads
	Unknown      int
	Rejected     int
	Stale        int // number of stale reads
	Retried      int // number of operations with more than one attempt
	ServerErrors int // number of 5xx responses other than 503 and 504
}

// Add adds the counts in o to c.
func (c *Counts) Add(o Counts) {
	c.Operations += o.Operations
	c.Unknown += o.Unknown
	c.Rejected += o.Rejected
	c.Stale += o.Stale
	c.Retried += o.Retried
	c.ServerErrors += o.ServerErrors
}

// History holds the operations recorded by all clients.
type History struct {
	Ops          []Op
	Stale        []StaleRead
	Acks         []Ack    // acknowledged writes, sorted by time
	Violations   []string // descriptions of responses that are wrong under every possible ordering of the operations
	Counts       Counts
	ErrorSamples []string // examples of the responses counted in Counts.ServerErrors
}

// merge adds the records of one client session to the history.
func (h *History) merge(c *session) {
	h.Ops = append(h.Ops, c.ops...)
	h.Stale = append(h.Stale, c.stale...)
	h.Acks = append(h.Acks, c.acks...)
	h.Violations = append(h.Violations, c.violations...)
	h.Counts.ServerErrors += c.serverErrors
	if len(h.ErrorSamples) < maxErrorSamples {
		h.ErrorSamples = append(h.ErrorSamples, c.errorSamples...)
	}
}

// maxErrorSamples limits the number of unexpected 5xx responses that are kept as examples.
const maxErrorSamples = 10

// updateCounts sorts h.Acks and recomputes h.Counts.
func (h *History) updateCounts() {
	slices.SortStableFunc(h.Acks, func(a, b Ack) int { return cmp.Compare(a.At, b.At) })
	n := &h.Counts
	n.Operations = len(h.Ops)
	n.Stale = len(h.Stale)
	n.Unknown = 0
	n.Rejected = 0
	n.Retried = 0
	for _, o := range h.Ops {
		switch o.Outcome {
		case Unknown:
			n.Unknown++
		case Rejected:
			n.Rejected++
		}
		if o.Attempts > 1 {
			n.Retried++
		}
	}
}

// Gap returns the longest period within [from, to] in which no node acknowledged a write to the
// given application.
func (h *History) Gap(app int, from, to time.Duration) time.Duration {
	last, longest := from, time.Duration(0)
	for _, a := range h.Acks {
		if a.App != app || a.At <= from {
			continue
		}
		if a.At >= to {
			break
		}
		longest = max(longest, a.At-last)
		last = a.At
	}
	return max(longest, to-last)
}
