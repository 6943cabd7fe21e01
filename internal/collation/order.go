// Package collation sorts strings in the order of a language, like Intl.Collator in browsers.
//
// It builds on golang.org/x/text/collate, which has the tables of CLDR 23 and silently ignores the
// languages and options that it lacks. This package corrects those tables to match CLDR 48, adds
// script reordering and case ordering, and rejects the orders that it cannot produce.
package collation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"golang.org/x/text/language"
)

// Order is a supported sort order. It is comparable, and its zero value is the language-neutral
// order.
type Order struct {
	Numeric           bool // whether runs of digits are compared by their value
	UpperFirst        bool // whether uppercase precedes lowercase
	IgnorePunctuation bool // whether spaces and punctuation are ignored

	name      string // key in tailorings; empty for the neutral order
	strength  string // value of the keyword ks; empty for the default
	backwards bool   // whether accents are compared from the end of the string
	caseLevel bool   // whether case is significant at every strength
}

// keywordValues lists the supported values of the keywords that affect collation, except for co,
// whose values depend on the language. Other keywords, such as the calendar, are ignored.
var keywordValues = map[string][]string{
	"ka": {"noignore", "shifted"},
	"kb": {"true", "false"},
	"kc": {"true", "false"},
	"kf": {"upper", "lower", "false"},
	"kh": nil,
	"kn": {"true", "false"},
	"kr": nil,
	"ks": {"level1", "level2", "level3"},
	"kv": {"punct"},
	"va": nil,
	"vt": nil,
}

// Resolve returns the order that a language tag specifies. If the language or an option is not
// supported, the error names an alternative and is meant for the client.
func Resolve(tag language.Tag) (Order, error) {
	keywords := parseKeywords(tag)
	name, err := findTailoring(tag, keywords["co"])
	if err != nil {
		return Order{}, err
	}
	for _, key := range slices.Sorted(maps.Keys(keywords)) {
		if err := checkKeyword(key, keywords[key]); err != nil {
			return Order{}, err
		}
	}
	defaults := tailorings[name].defaults
	option := func(key string) string { return cmp.Or(keywords[key], defaults[key]) }
	return Order{
		Numeric:           option("kn") == "true",
		UpperFirst:        option("kf") == "upper",
		IgnorePunctuation: option("ka") == "shifted",
		name:              name,
		strength:          strings.TrimPrefix(option("ks"), "level3"),
		backwards:         option("kb") == "true",
		caseLevel:         option("kc") == "true",
	}, nil
}

// Version identifies the format of the order's sort keys. Keys are comparable only if they have the
// same version. It is zero if the keys are the unmodified keys of package collate.
func (o Order) Version() byte {
	if o == (Order{name: o.name}) && tailorings[o.name].isBuiltIn {
		return 0
	}
	return 1
}

// parseKeywords returns the Unicode keywords of a tag. A keyword without a value is "true".
func parseKeywords(tag language.Tag) map[string]string {
	keywords := map[string]string{}
	extension, _ := tag.Extension('u')
	for _, token := range extension.Tokens() {
		if len(token) == 2 {
			keywords[token] = cmp.Or(tag.TypeForKey(token), "true")
		}
	}
	return keywords
}

func checkKeyword(key, value string) error {
	allowed, affectsOrder := keywordValues[key]
	if !affectsOrder || slices.Contains(allowed, value) {
		return nil
	}
	if allowed == nil {
		return fmt.Errorf("the collation option %s is not supported; remove it", key)
	}
	return fmt.Errorf("the collation option %s must be one of %s (got %s)", key, strings.Join(allowed, ", "), value)
}

// findTailoring returns the most specific key in tailorings for a tag and its collation type. The
// key is empty if the language uses the neutral order.
func findTailoring(tag language.Tag, collationType string) (string, error) {
	tag, _ = language.All.Canonicalize(tag) // Canonicalize never fails.
	base, script, region := tag.Raw()
	likelyScript, _ := tag.Script()
	with := func(subtag fmt.Stringer) string { return base.String() + "-" + subtag.String() }
	locales := []string{with(script), with(region), with(likelyScript), base.String()}
	for _, locale := range locales {
		if slices.Contains(unsupported, locale) {
			return "", fmt.Errorf("collation for the language %s is not supported; use 'und' for the language-neutral order", locale)
		}
	}
	suffix := ""
	if collationType != "" && collationType != "standard" {
		suffix = "-u-co-" + collationType
	}
	for _, locale := range locales {
		name := cmp.Or(aliases[locale+suffix], locale+suffix)
		if _, ok := tailorings[name]; ok {
			return name, nil
		}
	}
	if suffix != "" {
		return "", fmt.Errorf("the collation type %s is not supported for the language %s; remove it to use the default order", collationType, base)
	}
	return "", nil
}
