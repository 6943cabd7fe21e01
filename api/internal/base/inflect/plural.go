package inflect

import "strings"

// These tables hold the suffix-based pluralization rules, in order of precedence. Rules that need
// more than a suffix match are implemented in the plural function, between the table lookups.
var (
	pluralFirst = [...]rule{
		{"stadium", 0, "s"}, {"move", 0, "s"}, {"sex", 0, "es"},
		{"child", 0, "ren"}, {"man", 2, "en"}, {"person", 4, "ople"},
		{"oxen", 0, ""}, {"octopi", 0, ""}, {"viri", 0, ""}, {"aliases", 0, ""}, {"quizzes", 0, ""},
		{"people", 0, ""}, {"men", 0, ""}, {"children", 0, ""}, {"sexes", 0, ""}, {"moves", 0, ""}, {"stadiums", 0, ""},
		{"quiz", 0, "zes"},
	}
	pluralSecond = [...]rule{
		{"mouse", 4, "ice"}, {"louse", 4, "ice"}, {"mice", 0, ""}, {"lice", 0, ""},
		{"matrix", 2, "ices"}, {"vertix", 2, "ices"}, {"indix", 2, "ices"}, {"ex", 2, "ices"},
		{"x", 0, "es"}, {"ch", 0, "es"}, {"ss", 0, "es"}, {"sh", 0, "es"},
	}
	pluralThird = [...]rule{
		{"sis", 2, "es"},
		{"ta", 0, ""}, {"ia", 0, ""},
		{"tum", 2, "a"}, {"ium", 2, "a"},
		{"buffalo", 0, "es"}, {"tomato", 0, "es"},
		{"bus", 0, "es"},
		{"alias", 0, "es"}, {"status", 0, "es"},
		{"octopus", 2, "i"}, {"virus", 2, "i"},
		{"axis", 2, "es"}, {"testis", 2, "es"},
		{"s", 0, ""},
	}
)

// plural returns the plural of a lowercase word.
func plural(w string) string {
	if w == "" || uncountable(w) {
		return w
	}
	if p, ok := apply(pluralFirst[:], w); ok {
		return p
	}
	if w == "ox" {
		return "oxen"
	}
	if p, ok := apply(pluralSecond[:], w); ok {
		return p
	}
	switch {
	case consonantBefore(w, "y"):
		return w[:len(w)-1] + "ies"
	case strings.HasSuffix(w, "hive"):
		return w + "s"
	case strings.HasSuffix(w, "lf"), strings.HasSuffix(w, "rf"):
		return w[:len(w)-1] + "ves"
	}
	if c, ok := beforeSuffix(w, "fe"); ok && c != 'f' {
		return w[:len(w)-2] + "ves"
	}
	if p, ok := apply(pluralThird[:], w); ok {
		return p
	}
	return w + "s"
}
