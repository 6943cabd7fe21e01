package pages

import (
	_ "embed"
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/internal/fault"
)

//go:embed messages.json
var catalogJSON []byte

// english returns the built-in text by key. The result must not be modified.
var english = sync.OnceValue(func() map[string]string {
	var messages map[string]string
	if err := json.Unmarshal(catalogJSON, &messages); err != nil {
		panic(err) // This is unreachable, because the catalog is embedded in the binary.
	}
	return messages
})

// These are the parts of the keys that translate an application's own text, and which are therefore
// not in the catalog.
const (
	fieldPrefix     = "field."
	labelSuffix     = ".label"
	errorSuffix     = ".error"
	choiceInfix     = ".choice."
	rejectionPrefix = "rejection."
	providerPrefix  = "provider."
)

const (
	maxMessageBytes = 2000
	maxPlaceholders = 4 // per message; bounds the copies of a client's input on a page
)

var (
	applicationKey = regexp.MustCompile(`^(field\..+\.(label|error|choice\..+)|provider\..+\.label|rejection\..+)$`)

	// placeholder also matches the mistakes "{name}", "{{name}}" and an unclosed "${name", so that
	// [CheckTranslation] rejects them.
	placeholder = regexp.MustCompile(`\$\{[^}]*\}?|\{+\w+\}+`)
)

// Catalog returns a copy of the built-in English text, by key.
func Catalog() map[string]string { return maps.Clone(english()) }

// CheckTranslation returns an IllegalArgument error unless key identifies a message and text uses
// only the placeholders of that message.
func CheckTranslation(key, text string) error {
	source, found := english()[key]
	if !found && !applicationKey.MatchString(key) {
		return unknownKey(key)
	}
	if strings.TrimSpace(text) == "" {
		return fault.New(fault.IllegalArgument, "must not be empty")
	}
	if len(text) > maxMessageBytes {
		return fault.New(fault.IllegalArgument, "must be at most %d bytes long (got %d)", maxMessageBytes, len(text))
	}
	allowed := placeholder.FindAllString(source, -1)
	used := placeholder.FindAllString(text, -1)
	for _, name := range used {
		if len(allowed) == 0 {
			return fault.New(fault.IllegalArgument, "unknown placeholder %.40q; this message has no placeholders", name)
		}
		if !slices.Contains(allowed, name) {
			return fault.New(fault.IllegalArgument, "unknown placeholder %.40q; this message can use %s", name, strings.Join(allowed, ", "))
		}
	}
	if len(used) > maxPlaceholders {
		return fault.New(fault.IllegalArgument, "must have at most %d placeholders", maxPlaceholders)
	}
	return nil
}

// unknownKey returns an error that lists the keys in the same group as key.
func unknownKey(key string) error {
	const remedy = "GET /management/orgs/{org}/apps/{app}/branding/messages lists all keys"
	group, _, _ := strings.Cut(key, ".")
	var similar []string
	for _, known := range slices.Sorted(maps.Keys(english())) {
		knownGroup, _, _ := strings.Cut(known, ".")
		if strings.EqualFold(group, knownGroup) {
			similar = append(similar, known)
		}
	}
	if group+"." == fieldPrefix {
		similar = []string{"field.NAME.label", "field.NAME.error", "field.NAME.choice.VALUE"}
	}
	if len(similar) == 0 {
		return fault.New(fault.IllegalArgument, "unknown message key; %s", remedy)
	}
	return fault.New(fault.IllegalArgument, "unknown message key; %s, such as %s", remedy, strings.Join(similar, ", "))
}
