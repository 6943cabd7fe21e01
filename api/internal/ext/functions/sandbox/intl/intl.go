// Package intl serves the locale data, time zones and collation with which functions implement
// ECMA-402. The tables in the directory data are derived from CLDR by generate.mjs.
package intl

import (
	"bytes"
	"cmp"
	"compress/gzip"
	"embed"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode/utf16"

	"github.com/clipperhouse/uax29/v2/graphemes"
	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/text/cases"
	"golang.org/x/text/language"

	"github.com/trellisdb/trellis/internal/collation"
	"github.com/trellisdb/trellis/query/ql"
)

// These limits bound the time and memory of an operation, which does not yield.
const (
	maxNameBytes = 128
	maxTextBytes = 16 << 10
)

//go:embed data
var data embed.FS

// tables caches the sorted lines of recently used tables, which have about 250 KiB each.
var tables, _ = lru.New[string, []string](16) // New fails only for an invalid size.

// Do performs an operation and returns its result as JSON. The payload is the name of a table, zone
// or locale, followed by a space and an argument. Errors are meant for the function's author.
func Do(op, payload string) (string, error) {
	name, text, _ := strings.Cut(payload, " ")
	if op == "tag" {
		name = payload
	}
	if len(name) > maxNameBytes || len(text) > maxTextBytes {
		return "", fmt.Errorf("a locale must be at most %d bytes, and a string for Intl at most %d; use slice to shorten it", maxNameBytes, maxTextBytes)
	}
	var result any
	var err error
	switch op {
	case "lookup":
		return lookup(name, text)
	case "offset":
		result, err = zoneOffset(name, text)
	case "tag":
		result, err = parseTag(name)
	case "collation":
		result, err = collationOptions(name)
	case "sortKey":
		result, err = sortKey(name, text)
	case "toLowerCase":
		result = cases.Lower(language.Make(name)).String(text)
	case "toUpperCase":
		result = cases.Upper(language.Make(name)).String(text)
	case "graphemes":
		result = graphemeStarts(text)
	default:
		err = fmt.Errorf("unknown operation %q", op)
	}
	if err != nil {
		return "", err
	}
	encoded, err := json.Marshal(result)
	return string(encoded), err
}

// lookup returns the JSON of an entry, or "null". Each line of a table is a key, a tab and a value.
func lookup(table, key string) (string, error) {
	lines, ok := tables.Get(table)
	if !ok {
		compressed, err := data.ReadFile("data/" + table + ".tsv.gz")
		if err != nil {
			return "", err
		}
		reader, err := gzip.NewReader(bytes.NewReader(compressed))
		if err != nil {
			return "", err
		}
		text, err := io.ReadAll(reader)
		if err != nil {
			return "", err
		}
		lines = strings.Split(string(text), "\n")
		tables.Add(strings.Clone(table), lines)
	}
	i, _ := slices.BinarySearch(lines, key)
	if value, ok := strings.CutPrefix(lines[min(i, len(lines)-1)], key+"\t"); ok {
		return value, nil
	}
	return "null", nil
}

// zoneOffset returns the offset of a time zone in seconds, at a time in Unix milliseconds.
func zoneOffset(name, milliseconds string) (int, error) {
	zone, ok := (&ql.Output{Zone: name}).Location()
	if !ok {
		return 0, fmt.Errorf("unknown time zone %q", name)
	}
	at, err := strconv.ParseInt(milliseconds, 10, 64)
	_, offset := time.UnixMilli(at).In(zone).Zone()
	return offset, err
}

// parseTag returns the forms, the subtags and the Unicode keywords of a language tag.
func parseTag(text string) (map[string]string, error) {
	if text == "default" { // This common idiom selects the default because no such language exists.
		text = "en-US"
	}
	tag, err := language.Deprecated.Parse(text)
	var unknown language.ValueError
	if errors.As(err, &unknown) && !strings.Contains(text, "_") { // A list of locales can skip it.
		base, _, _ := strings.Cut(text, "-")
		return map[string]string{"tag": text, "baseName": text, "maximal": text, "language": base}, nil
	}
	if err != nil || strings.Contains(text, "_") {
		return nil, fmt.Errorf("locale must be a language tag such as en-US (got %q)", text)
	}
	base, script, region := tag.Raw()
	fields := map[string]string{"tag": tag.String(), "language": base.String(), "baseName": base.String()}
	if script != (language.Script{}) {
		fields["script"] = script.String()
		fields["baseName"] += "-" + script.String()
	}
	if region != (language.Region{}) {
		fields["region"] = region.String()
		fields["baseName"] += "-" + region.String()
	}
	base, _ = tag.Base()
	script, _ = tag.Script()
	region, _ = tag.Region()
	fields["maximal"] = fmt.Sprintf("%v-%v-%v%s", base, script, region, strings.TrimPrefix(fields["tag"], fields["baseName"]))
	for _, variant := range tag.Variants() {
		fields["baseName"] += "-" + variant.String()
	}
	extension, _ := tag.Extension('u')
	for _, key := range extension.Tokens() {
		if len(key) == 2 {
			fields[key] = cmp.Or(tag.TypeForKey(key), "true")
		}
	}
	return fields, nil
}

// collationOptions returns the resolved options of Intl.Collator that depend on the language.
func collationOptions(tag string) (map[string]bool, error) {
	order, err := collation.Resolve(language.Make(tag))
	return map[string]bool{"upperFirst": order.UpperFirst, "ignorePunctuation": order.IgnorePunctuation}, err
}

type collator struct {
	*collation.Collator
	tag string // language tag with collation keywords
}

// collators avoids creating a collator for each string of a sort.
var collators sync.Pool

// sortKey returns a collation key in base64.
func sortKey(tag, text string) (string, error) {
	c, _ := collators.Get().(*collator)
	if c == nil || c.tag != tag {
		order, err := collation.Resolve(language.Make(tag))
		if err != nil {
			return "", err
		}
		c = &collator{collation.New(order), tag}
	}
	defer collators.Put(c)
	return base64.StdEncoding.EncodeToString(c.Key(text)), nil
}

// graphemeStarts returns the position of each grapheme cluster, in UTF-16 code units.
func graphemeStarts(text string) []int {
	starts, position := []int{}, 0
	for clusters := graphemes.FromString(text); clusters.Next(); {
		starts = append(starts, position)
		for _, c := range clusters.Value() {
			position += utf16.RuneLen(c)
		}
	}
	return starts
}
