//go:build ignore

// This program writes searchtable.txt. Its argument is the directory /usr/share/unicode of the
// Debian packages unicode-data 15.0.0 and unicode-cldr-core 41. The table is part of the on-disk
// format, so any change requires a new format and a rebuild of all indexes
// (docs/design/indexes.md#search-terms).
package main

import (
	"bytes"
	"compress/bzip2"
	"fmt"
	"io"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/text/unicode/norm"
)

// tailoring lists equivalences that the data lacks. In each group, the first character replaces the
// others.
const tailoring = "اٱٲٳ يیېےۍ كکڪ هہھەۃ نں eəǝ oɔ \u3099゛ \u309a゜ 高髙 崎﨑 吉𠮷 沢澤 辺邊邉 浜濱 斉齊 斎齋 " +
	"豊豐 館舘 淵渕 桑桒 你妳 咨諮 岳嶽 雕彫 痹痺 径逕 巨鉅 आऑ \u093e\u0949 ሀሃ አኣ " +
	"\u0902\u0901 \u0a02\u0a01\u0a70 \u0a82\u0a81" // Candrabindu and tippi are often written as anusvara.

var (
	replacements = map[rune]string{}
	classes      = map[rune]string{}
)

// matches returns the submatches of a pattern in a data file.
func matches(name, pattern string) [][]string {
	data, err := os.ReadFile(filepath.Join(os.Args[1], name))
	if err == nil && strings.HasSuffix(name, ".bz2") {
		data, err = io.ReadAll(bzip2.NewReader(bytes.NewReader(data)))
	}
	found := regexp.MustCompile("(?m)"+pattern).FindAllStringSubmatch(string(data), -1)
	if err != nil || found == nil {
		log.Fatalf("no data in %s: %v", name, err)
	}
	return found
}

func parse(hex string) (runes []rune) {
	for field := range strings.FieldsSeq(hex) {
		r, _ := strconv.ParseInt(field, 16, 32)
		runes = append(runes, rune(r))
	}
	return runes
}

// property returns the characters that a file lists with a value, and the field after that value.
func property(name, value string) map[rune]string {
	found := map[rune]string{}
	for _, m := range matches(name, `^(\w+)(?:\.\.(\w+))? *; *(?:`+value+`)\b;?([^#]*)#`) {
		bounds := parse(m[1] + " " + m[2])
		for r := bounds[0]; r <= bounds[len(bounds)-1]; r++ {
			found[r] = m[3]
		}
	}
	return found
}

func first(s string) rune { return []rune(s)[0] }

// normalize applies the replacements and the compatibility decompositions until nothing changes.
func normalize(text string) (result string) {
	for _, r := range text {
		next, ok := replacements[r]
		if !ok {
			next = norm.NFKD.String(string(r))
		}
		if next != string(r) {
			next = normalize(next)
		}
		result += next
	}
	return result
}

func isNormalized(r rune) bool { return normalize(string(r)) == string(r) }

func classify() {
	unspaced := property("LineBreak.txt", "SA")
	for r := range rune(0x40000) {
		_, isUnspaced := unspaced[r]
		switch {
		case unicode.IsMark(r):
			classes[r] = "mark"
		case r >= 0x20000: // These planes are reserved for ideographs.
			classes[r] = "ideograph"
		case !unicode.In(r, unicode.L, unicode.N):
		case unicode.In(r, unicode.Han, unicode.Yi):
			classes[r] = "ideograph"
		case unicode.Is(unicode.Hangul, r):
			classes[r] = "jamo"
		case isUnspaced || unicode.In(r, unicode.Hiragana, unicode.Katakana, unicode.Bopomofo):
			classes[r] = "unspaced"
		default:
			classes[r] = "letter"
		}
	}
}

// addCollation equates the characters that have the same primary weights in the DUCET, and removes
// most characters that have none.
func addCollation() {
	unspaced := property("LineBreak.txt", "SA")
	spoken := property("IndicSyllabicCategory.txt", "Bindu|Visarga")
	weights := map[rune][]string{}
	byWeight := map[string]rune{}
	primary := regexp.MustCompile(`\[[.*](\w+)`)
	for _, m := range matches("allkeys.txt", `^(\w+) +; (\S+)`) {
		r := parse(m[1])[0]
		if classes[r] == "" || classes[r] == "ideograph" || !isNormalized(r) {
			continue
		}
		var list []string
		for _, w := range primary.FindAllStringSubmatch(m[2], -1) {
			if w[1] != "0000" {
				list = append(list, w[1])
			}
		}
		weights[r] = list
		if len(list) == 1 && byWeight[list[0]] == 0 {
			byWeight[list[0]] = r
		}
	}
	for r, list := range weights {
		_, isUnspaced := unspaced[r]
		_, isSpoken := spoken[r]
		text := ""
		for _, w := range list {
			text += string(byWeight[w])
		}
		switch {
		case text == "" && isSpoken && r != 0x981, strings.Contains(text, "\x00"): // Bengali candrabindu is often omitted.
		case text == "" && isUnspaced, r == 0x3099, r == 0x309a:
			classes[r] = "optional"
		default:
			replacements[r] = text
		}
	}
}

// addSearchCollation applies the rules for Arabic and Korean of CLDR's root search collation. A
// jamo that has its own key on a Korean keyboard is not split.
func addSearchCollation() {
	rules := matches("cldr/common/collation/root.xml", `(?s)type="search">.*?CDATA(.*?)\]\]></cr>`)[0][1]
	for rule := range strings.SplitSeq(regexp.MustCompile(`#.*|\s`).ReplaceAllString(rules, ""), "&") {
		items := strings.FieldsFunc(rule, func(r rune) bool { return r == '<' || r == '=' })
		if !unicode.In(first(rule), unicode.Arabic, unicode.Hangul) {
			continue
		}
		base := strings.NewReplacer("ᅡᅵ", "ᅢ", "ᅣᅵ", "ᅤ", "ᅥᅵ", "ᅦ", "ᅧᅵ", "ᅨ").Replace(items[0])
		if base == strings.Repeat(string(first(base)), 2) {
			base = items[1]
		}
		for _, item := range items[1:] {
			replacements[first(item)] = base
		}
	}
	// The compatibility jamo ㅀ and ㅄ decompose to these archaic initials.
	replacements[0x111a], replacements[0x1121] = "\u11b6", "\u11b9"
}

// equate gives variant, and all characters that are equivalent to it, the normalized form of base.
func equate(variant, base rune) {
	replacements[first(normalize(string(variant)))] = normalize(string(base))
}

// addIdeographs equates the simplified, traditional and regional forms of each ideograph.
func addIdeographs() {
	codePoint := regexp.MustCompile(`U\+(\w+)`)
	for _, m := range append(matches("Unihan_OtherMappings.txt.bz2", `^U\+(\w+)\tkJinmeiyoKanji\t\d+:(U\+\w+)`),
		matches("Unihan_Variants.txt.bz2", `^U\+(\w+)\t(?:k(?:Simplified|Z)Variant(.*)|kSemanticVariant.*(U\+\w+)<\S*kHKGlyph)`)...) {
		for _, other := range slices.Backward(codePoint.FindAllStringSubmatch(strings.Join(m[2:], " "), -1)) {
			equate(parse(m[1])[0], parse(other[1])[0])
		}
	}
	for _, m := range matches("cldr/common/transforms/Simplified-Traditional.xml", `^(\p{Han}) ?[↔←] ?(\p{Han}) ?;`) {
		equate(first(m[2]), first(m[1]))
	}
}

func main() {
	if len(os.Args) != 2 || unicode.Version != "15.0.0" || norm.Version != "15.0.0" {
		log.Fatal("usage: go run searchtable_gen.go DIRECTORY, with a Go release that has Unicode 15.0.0")
	}
	classify()
	for r, folded := range property("DerivedNormalizationProps.txt", "NFKC_CF") { // This also removes default ignorables.
		if norm.NFKD.IsNormalString(string(r)) {
			replacements[r] = string(parse(folded))
		}
	}
	for r := rune(0x300); r <= 0x36f; r++ { // This includes the iota subscript, which case folding makes a letter.
		replacements[r] = ""
	}
	addCollation()
	addSearchCollation()
	for _, m := range matches("cldr/common/transforms/Latin-ASCII.xml", `^(\p{Ll}) → ([a-zA-Z]+) ;`) {
		if isNormalized(first(m[1])) {
			replacements[first(m[1])] = m[2]
		}
	}
	addIdeographs()
	// Amharic has several rows of seven syllables for the same consonant, and writers mix them.
	for _, rows := range []string{"ሀሐኀ", "ሰሠ", "አዐ", "ጸፀ"} {
		for _, row := range rows {
			for vowel := range rune(7) {
				equate(row+vowel, first(rows)+vowel)
			}
		}
	}
	// These signs touch other words.
	replacements['™'] = " tm "
	replacements['℠'] = " sm "
	replacements['№'] = " no "

	replacements['゛'], replacements['゜'] = "゛", "゜" // Their decompositions start with a space.
	for group := range strings.FieldsSeq(tailoring) {
		for _, r := range group {
			equate(r, first(group))
		}
	}
	for class, members := range map[string]string{"optional": "ー", "joiner": "\u200c'\"‘’“”׳״ʻʼʾʿ", "divider": "\u200b・·"} {
		for _, r := range members {
			classes[r], replacements[r] = class, string(r)
		}
	}
	write()
}

func write() {
	var out bytes.Buffer
	line := func(kind string, runes ...rune) {
		fmt.Fprintln(&out, kind, strings.Trim(fmt.Sprintf("%x", runes), "[]"))
	}
	fmt.Fprintln(&out, "# Generated by searchtable_gen.go from Unicode 15.0.0 and CLDR 41; see LICENSE.unicode. Do not edit.")
	for r := range rune(0xe1000) {
		if r < 0x80 || (r >= 0xac00 && r <= 0xd7a3) {
			continue
		}
		if text := normalize(string(r)); text == "" {
			classes[r] = "ignored"
		} else if text != string(r) {
			line("map", append([]rune{r}, []rune(text)...)...)
		}
	}
	for start, r := rune(0), rune(0); r <= 0xe1000; r++ {
		if classes[r] != classes[start] {
			if classes[start] != "" {
				line(classes[start], start, r-1)
			}
			start = r
		}
	}
	if err := os.WriteFile("searchtable.txt", out.Bytes(), 0o644); err != nil {
		log.Fatal(err)
	}
}
