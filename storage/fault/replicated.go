package fault

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
)

// Replicated is like [New], for an error that the state machine produces while it applies a
// command. An argument of type *Error is formatted as its message.
//
// The messages of such errors are stored, for example in idempotency records, and replicas that run
// different releases must store identical bytes. The state machine must therefore store the result
// of [Error.ForProtocol], and rewording a message requires a new protocol version.
func Replicated(code Code, format string, args ...any) *Error {
	current, old := slices.Clone(args), slices.Clone(args)
	for i, arg := range args {
		if inner, ok := arg.(*Error); ok {
			current[i], old[i] = inner.Message, cmp.Or(inner.OldMessage, inner.Message)
		}
	}
	e := New(code, format, current...)
	if message := fmt.Sprintf(cmp.Or(storedFormats[format], format), old...); message != e.Message {
		e.OldMessage = message
	}
	return e
}

// ForProtocol returns the error as a command of the given protocol version stores it. It returns e
// itself if all versions store the same message and property.
func (e *Error) ForProtocol(version uint32) *Error {
	if e.OldMessage == "" && e.Property == "" {
		return e
	}
	stored := *e
	if stored.OldMessage = ""; version < 12 {
		stored.Message, stored.Property = cmp.Or(e.OldMessage, e.Message), ""
	}
	return &stored
}

// Reword returns the current wording of a message that was stored before protocol 12. It returns
// any other message unchanged. It is safe for concurrent use.
func Reword(message string) string {
	for _, r := range rewordings() {
		if !strings.Contains(message, r.keyword) {
			continue
		}
		args := r.stored.FindStringSubmatch(message)
		if args == nil {
			continue
		}
		args[0] = "" // Element 0 is the whole match rather than a formatting argument.
		var b strings.Builder
		for i, literal := range r.current {
			b.WriteString(args[i])
			b.WriteString(literal)
		}
		return b.String()
	}
	return message
}

// rewording converts error messages from the wording in which they are stored to the current
// wording. There is one rewording per format string.
type rewording struct {
	stored  *regexp.Regexp // matches a stored message and captures each formatting argument
	keyword string         // longest run of literal text in the stored format string
	current []string       // current format string, split at its formatting verbs
}

// rewordings returns a rewording for each entry of storedFormats. A message can match more than one
// format, so the list is sorted by descending keyword length to try the most specific format first.
var rewordings = sync.OnceValue(func() []rewording {
	verb := regexp.MustCompile(`%[.0-9]*[a-zA-Z]`)
	var all []rewording
	for current, stored := range storedFormats {
		literals := verb.Split(stored, -1)
		pattern := "(?s)^" + regexp.QuoteMeta(literals[0])
		for i, v := range verb.FindAllString(stored, -1) {
			group := "(.*)"
			if v == "%d" {
				group = "(-?[0-9]+)"
			}
			pattern += group + regexp.QuoteMeta(literals[i+1])
		}
		all = append(all, rewording{
			stored:  regexp.MustCompile(pattern + "$"),
			keyword: slices.MaxFunc(literals, func(a, b string) int { return len(a) - len(b) }),
			current: verb.Split(current, -1),
		})
	}
	slices.SortFunc(all, func(a, b rewording) int {
		return cmp.Or(len(b.keyword)-len(a.keyword), strings.Compare(a.stored.String(), b.stored.String()))
	})
	return all
})
