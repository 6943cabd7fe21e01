package inflect

import "strings"

// These tables hold the singularization rules in order of precedence. Rules that need more than a
// suffix match are implemented directly in the singular function.
var (
	singularFirst = [...]rule{
		{"stadiums", 1, ""}, {"moves", 1, ""}, {"sexes", 2, ""}, {"children", 3, ""}, {"men", 2, "an"}, {"people", 4, "rson"},
		{"quizzes", 3, ""}, {"matrices", 4, "ix"}, {"vertices", 4, "ex"}, {"indices", 4, "ex"},
	}
	singularSecond = [...]rule{
		{"alias", 0, ""}, {"status", 0, ""}, {"aliases", 2, ""}, {"statuses", 2, ""},
		{"octopus", 0, ""}, {"virus", 0, ""}, {"octopi", 1, "us"}, {"viri", 1, "us"},
		{"crises", 2, "is"}, {"axes", 2, "is"}, {"testes", 2, "is"},
		{"crisis", 0, ""}, {"axis", 0, ""}, {"testis", 0, ""},
		{"shoes", 1, ""},
		{"oes", 2, ""},
		{"buses", 2, ""},
		{"mice", 3, "ouse"}, {"lice", 3, "ouse"},
		{"xes", 2, ""}, {"ches", 2, ""}, {"sses", 2, ""}, {"shes", 2, ""},
		{"movies", 1, ""}, {"series", 0, ""},
	}
	singularThird = [...]rule{
		{"lves", 3, "f"}, {"rves", 3, "f"},
		{"tives", 1, ""}, {"hives", 1, ""},
	}
	singularFourth = [...]rule{
		{"bases", 2, "is"}, {"diagnoses", 2, "is"}, {"parentheses", 2, "is"}, {"prognoses", 2, "is"},
		{"synopses", 2, "is"}, {"theses", 2, "is"}, {"analyses", 2, "is"},
		{"ta", 1, "um"}, {"ia", 1, "um"},
		{"news", 0, ""},
		{"ss", 0, ""}, {"sis", 0, ""}, {"us", 0, ""},
		{"s", 1, ""},
	}
)

// singular returns the singular of a lowercase word.
func singular(w string) string {
	if w == "s" || uncountable(w) { // The singular of "s" would be empty, which is not a usable collection name.
		return w
	}
	if s, ok := apply(singularFirst[:], w); ok {
		return s
	}
	if rest, ok := strings.CutPrefix(w, "oxen"); ok {
		return "ox" + rest
	}
	if s, ok := apply(singularSecond[:], w); ok {
		return s
	}
	if consonantBefore(w, "ies") {
		return w[:len(w)-3] + "y"
	}
	if s, ok := apply(singularThird[:], w); ok {
		return s
	}
	if c, ok := beforeSuffix(w, "ves"); ok && c != 'f' {
		return w[:len(w)-3] + "fe"
	}
	s, _ := apply(singularFourth[:], w) // If no rule matches, the word is unchanged.
	return s
}
