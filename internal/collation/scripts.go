package collation

import (
	"sync"
	"unicode"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"
)

// weightRange is a half-open range of primary weights.
type weightRange struct{ start, end int }

// scriptBounds has, for each script, its first letter and the first letter of the next script in
// the neutral order.
var scriptBounds = map[string][2]string{
	"Arab": {"ء", "ܐ"},
	"Armn": {"ա", "א"},
	"Beng": {"অ", "ੴ"},
	"Bopo": {"ㄅ", "ꀀ"},
	"Cher": {"Ꭰ", "ᐁ"},
	"Cyrl": {"а", "ⰰ"},
	"Deva": {"ॐ", "অ"},
	"Ethi": {"ሀ", "ॐ"},
	"Geor": {"ა", "ա"},
	"Grek": {"α", "ⲁ"},
	"Gujr": {"ૐ", "ଅ"},
	"Guru": {"ੴ", "ૐ"},
	"Hang": {"ᄀ", "あ"},
	"Hebr": {"א", "𐤀"},
	"Kana": {"あ", "ㄅ"},
	"Khmr": {"ក", "ᥐ"},
	"Knda": {"ಅ", "അ"},
	"Laoo": {"ໞ", "ꪀ"},
	"Latn": {"a", "α"},
	"Mlym": {"അ", "අ"},
	"Mong": {"ᢀ", "ᱚ"},
	"Orya": {"ଅ", "ௐ"},
	"Sinh": {"අ", "ꯀ"},
	"Taml": {"ௐ", "అ"},
	"Telu": {"అ", "ಅ"},
	"Thai": {"ก", "ໞ"},
}

// Package collate weighs a character that is not in its tables by adding an offset to the code
// point. The Han characters that a language orders follow the last code point.
const (
	firstHanWeight     = 0x10000 // offset of Han characters
	unlistedOffset     = 0x50000 // offset of all other characters
	firstRankWeight    = unlistedOffset + firstRank
	firstMarkerWeight  = unlistedOffset + firstMarker
	firstOrderedWeight = unlistedOffset + unicode.MaxRune + 1
)

// scriptWeights returns the primary weights of each script.
var scriptWeights = sync.OnceValue(func() map[string]weightRange {
	neutral := collate.New(language.Und)
	var buffer collate.Buffer
	weightOf := func(letter string) int {
		weight, _ := decodePrimary(neutral.KeyFromString(&buffer, letter))
		return weight
	}
	weights := map[string]weightRange{"Hani": {firstHanWeight, unlistedOffset}}
	for script, bounds := range scriptBounds {
		weights[script] = weightRange{weightOf(bounds[0]), weightOf(bounds[1])}
	}
	return weights
})

// decodePrimary returns the primary weight at the start of key, and its size in bytes.
func decodePrimary(key []byte) (weight, size int) {
	weight = int(key[0])<<8 | int(key[1])
	if key[0] < 0x80 {
		return weight, 2
	}
	return weight&0x7fff<<8 | int(key[2]), 3
}

// appendReordered appends key to dst, modified so that the letters of the given scripts precede all
// other letters. Spaces, symbols and digits remain first. The weights of the first script are
// unchanged, and those of other letters get a prefix that exceeds the first byte of any weight.
func appendReordered(dst, key []byte, scripts []weightRange) []byte {
	const prefix = 0xc0
	firstLetter := scriptWeights()["Latn"].start
	for len(key) > 0 {
		weight, size := decodePrimary(key)
		if weight == 0 {
			break // The remaining levels are unchanged.
		}
		if rank := scriptRank(weight, scripts); rank > 0 && weight >= firstLetter {
			dst = append(dst, prefix+byte(rank))
		}
		dst = append(dst, key[:size]...)
		key = key[size:]
	}
	return append(dst, key...)
}

// scriptRank returns the index of the script that contains a weight, or len(scripts).
func scriptRank(weight int, scripts []weightRange) int {
	isRanked := weight >= firstRankWeight && weight < firstMarkerWeight
	if isRanked || weight >= firstOrderedWeight {
		weight = firstHanWeight
	}
	for i, script := range scripts {
		if weight >= script.start && weight < script.end {
			return i
		}
	}
	return len(scripts)
}
