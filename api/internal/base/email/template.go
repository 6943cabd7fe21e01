package email

import (
	"fmt"
	"strings"
)

// template is a parsed email template. Its elements alternate between literal text (even indexes)
// and variable names (odd indexes). In the source text, a variable is written as ${name}, and any
// other "$" is literal.
type template []string

// parse parses a template. It returns an error if a placeholder is unterminated or has an invalid
// name.
func parse(text string) (template, error) {
	var t template
	line := 1
	for {
		literal, rest, found := strings.Cut(text, "${")
		t = append(t, literal)
		line += strings.Count(literal, "\n")
		if !found {
			return t, nil
		}
		name, after, closed := strings.Cut(rest, "}")
		if !closed {
			return nil, fmt.Errorf("line %d: unterminated placeholder: ${%.20s", line, rest)
		}
		if !isName(name) {
			return nil, fmt.Errorf("line %d: invalid placeholder name %.40q", line, name)
		}
		t = append(t, name)
		text = after
	}
}

// isName reports whether s is a valid variable name.
func isName(s string) bool {
	return s != "" && !strings.ContainsFunc(s, func(r rune) bool {
		return (r < 'a' || r > 'z') && (r < '0' || r > '9') && r != '_'
	})
}

// names returns the placeholder names in order of appearance.
func (t template) names() []string {
	var names []string
	for i := 1; i < len(t); i += 2 {
		names = append(names, t[i])
	}
	return names
}

// line returns the number of the line that has the placeholder with index i in [template.names].
func (t template) line(i int) int {
	line := 1
	for _, part := range t[:2*i+1] {
		line += strings.Count(part, "\n")
	}
	return line
}

// fill replaces each placeholder with its value. Placeholders within values are not expanded.
func (t template) fill(value func(name string) string) string {
	var b strings.Builder
	for i, part := range t {
		if i%2 == 1 {
			part = value(part)
		}
		b.WriteString(part)
	}
	return b.String()
}
