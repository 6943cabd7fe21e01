package collation

import (
	"cmp"
	_ "embed"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// Rewritten strings use private-use characters, which package collate sorts by code point after all
// letters.
const (
	firstRank   = 0xf0000  // replaces the first Han character of a [hanRanks]
	firstMarker = 0x10ff00 // follows a letter to sort after every string that starts with that letter
)

// lowestAccent is the combining character that has the lowest secondary weight.
const lowestAccent = "\u0332"

// ruleStep matches an operator and the letter that follows it.
var ruleStep = regexp.MustCompile(`(^|<<|<|=)([^<=]+)`)

// lazyRules returns a function that compiles the rules on its first call.
func lazyRules(rules string) func() *strings.Replacer {
	return sync.OnceValue(func() *strings.Replacer { return compileRules(rules) })
}

// compileRules returns a replacer that spells each letter in the rules with letters that the table
// already sorts correctly.
//
// Rules are separated by spaces, and resemble those of CLDR. A rule starts with lowercase text that
// has its weights from the table. "<x" makes x the next letter of the alphabet, "<<x" makes x an
// accented form of the preceding letter, and "=x" makes x equal to it. A letter can have several
// characters. The rules also apply to uppercase and title case.
func compileRules(rules string) *strings.Replacer {
	spellings := map[string]string{}
	for rule := range strings.FieldsSeq(rules) {
		steps := ruleStep.FindAllStringSubmatch(rule, -1)
		anchor := steps[0][2]
		spelling := anchor
		for i, step := range steps[1:] {
			operator, letter := step[1], step[2]
			switch operator {
			case "<":
				// The remaining characters of the letter preserve their case.
				_, size := utf8.DecodeRuneInString(letter)
				spelling = anchor + string(firstMarker+rune(i)) + letter[size:]
			case "<<":
				spelling += lowestAccent
			}
			spellings[strings.ToUpper(letter)] = strings.ToUpper(spelling)
			spellings[capitalize(letter)] = capitalize(spelling)
			spellings[letter] = spelling
		}
	}
	// A replacer prefers earlier pairs, so longer letters come first.
	longestFirst := func(a, b string) int { return cmp.Compare(len(b), len(a)) }
	var pairs []string
	for _, letter := range slices.SortedFunc(maps.Keys(spellings), longestFirst) {
		pairs = append(pairs, letter, spellings[letter])
	}
	return strings.NewReplacer(pairs...)
}

func capitalize(text string) string {
	_, size := utf8.DecodeRuneInString(text)
	return strings.ToUpper(text[:size]) + text[size:]
}

// kanaRules returns the rules for the Japanese length mark, which repeats the preceding vowel, and
// for the iteration marks, which repeat the preceding syllable.
var kanaRules = sync.OnceValue(func() *strings.Replacer {
	const toKatakana = 'ア' - 'あ'
	var rules strings.Builder
	for _, row := range []string{ // Each row starts with its small vowel.
		"ぁあかがさざただなはばぱまゃやらゎわ",
		"ぃいきぎしじちぢにひびぴみりゐ",
		"ぅうゔくぐすずっつづぬふぶぷむゅゆる",
		"ぇえけげせぜてでねへべぺめれゑ",
		"ぉおこごそぞとどのほぼぽもょよろを",
	} {
		vowel, _ := utf8.DecodeRuneInString(row)
		for _, hiragana := range row {
			for _, shift := range []rune{0, toKatakana} {
				kana := hiragana + shift
				unvoiced, _ := utf8.DecodeRuneInString(norm.NFD.String(string(kana)))
				fmt.Fprintf(&rules, "%c%c=%cー ", kana, vowel+shift, kana)
				fmt.Fprintf(&rules, "%c%c=%c%c ", kana, unvoiced, kana, 'ゝ'+shift)
				fmt.Fprintf(&rules, "%c%c\u3099=%c%c ", kana, unvoiced, kana, 'ゞ'+shift)
			}
		}
	}
	return compileRules(rules.String())
})

// firstHan and lastHan bound the Han characters that han_gen.mjs orders.
const firstHan, lastHan = 0x3400, 0x9fff

// hanRanks has the position of each Han character in an order, starting at firstHan.
type hanRanks [lastHan - firstHan + 1]uint16

var (
	//go:embed pinyin.txt
	pinyinOrder string
	//go:embed zhuyin.txt
	zhuyinOrder string
)

// lazyHan returns a function that parses the output of han_gen.mjs on its first call.
func lazyHan(order string) func() *hanRanks {
	return sync.OnceValue(func() *hanRanks {
		ranks := new(hanRanks)
		var rank uint16
		for _, r := range order {
			if r >= firstHan && r <= lastHan {
				ranks[r-firstHan] = rank
				rank++
			}
		}
		return ranks
	})
}

// appendRanked appends text to dst, and replaces each Han character with one that encodes its rank.
func (h *hanRanks) appendRanked(dst, text []byte) []byte {
	for _, r := range string(text) {
		if r >= firstHan && r <= lastHan {
			r = firstRank + rune(h[r-firstHan])
		}
		dst = utf8.AppendRune(dst, r)
	}
	return dst
}
