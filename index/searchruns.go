package index

import (
	"bytes"
	"iter"
	"unicode/utf8"
)

// gramLetters is the number of letters in an n-gram. A smaller alphabet needs more letters to be
// selective.
var gramLetters = [...]int{classIdeograph: 1, classUnspaced: 2, classJamo: 4}

// cutLetter splits a run into its first letter, the marks of that letter and the remainder.
func (t *searchTable) cutLetter(run []byte) (letter, marks, rest []byte) {
	_, start := utf8.DecodeRune(run)
	for end := start; ; {
		class, size := t.next(run[end:])
		if !class.isMark() {
			return run[:start], run[start:end], run[end:]
		}
		end += size
	}
}

// startsUnit reports whether a match can start at this position inside a run. That is true at every
// letter, except that Korean requires the start of a syllable or of an emoticon such as ㅋㅋ.
func (t *searchTable) startsUnit(run []byte) bool {
	r, size := utf8.DecodeRune(run)
	if class := t.at(r).class; class != classJamo {
		return class >= classIdeograph
	}
	const khieukh, hieuh = 0x110f, 0x1112
	next, _ := utf8.DecodeRune(run[size:])
	return (!isVowelJamo(r) && isVowelJamo(next)) || (r == next && (isVowelJamo(r) || r == khieukh || r == hieuh))
}

func isVowelJamo(r rune) bool { return r >= 0x1161 && r <= 0x11a7 }

// Grams returns the index terms of a run: for each position at which a match can start, the next
// letters of the same class, without marks. The second value is false if the end of the run made
// the term shorter. Each term is valid only until the next one is produced. The terms are part of
// the on-disk format.
func Grams(run []byte) iter.Seq2[[]byte, bool] {
	return func(yield func([]byte, bool) bool) {
		t := loadSearchTable()
		var buf [4 * utf8.UTFMax]byte
		for at := run; len(at) > 0; _, _, at = t.cutLetter(at) {
			if (len(at) == len(run) || t.startsUnit(at)) && !yield(t.appendGram(buf[:0], at)) {
				return
			}
		}
	}
}

func (t *searchTable) appendGram(dst, run []byte) (gram []byte, complete bool) {
	first, _ := t.next(run)
	for range gramLetters[first] {
		if class, _ := t.next(run); class != first {
			return dst, len(run) > 0
		}
		letter, _, rest := t.cutLetter(run)
		dst, run = append(dst, letter...), rest
	}
	return dst, true
}

// Match is the quality of a match in a run.
type Match byte

// Qualities of a match, in ascending order.
const (
	NoMatch    Match = iota
	LooseMatch       // optional marks differ, or the last syllable is incomplete
	ExactMatch
)

// FindInRun returns the best match of wanted in run, and the approximate number of characters that
// it compared. Both arguments must be runs from [SearchWords]. If isPrefix is set, the last
// syllable of wanted may be incomplete.
//
// The search is asymmetric, as in section 11.2 of Unicode Technical Standard #10: a letter without
// an optional mark matches a letter with it, but not the reverse.
func FindInRun(run, wanted []byte, isPrefix bool) (best Match, compared int) {
	t := loadSearchTable()
	_, size := utf8.DecodeRune(wanted)
	for at := 0; best != ExactMatch; at += size {
		i := bytes.Index(run[at:], wanted[:size])
		if i < 0 {
			break
		}
		at += i
		if at == 0 || t.startsUnit(run[at:]) {
			best = max(best, t.matchStart(run[at:], wanted, isPrefix, &compared))
		}
		compared++
	}
	return best, compared
}

// ContinueInRun finds wanted in consecutive runs, such as the two parts of a name. All but the last
// of these runs must match entirely, and the first must contain a whole n-gram. The earlier runs
// have matched done bytes. It returns that number for the next run, or len(wanted) after a match.
func ContinueInRun(run, wanted []byte, done int, isPrefix bool) int {
	t := loadSearchTable()
	if done > 0 && t.matchStart(run, wanted[done:], isPrefix, new(int)) != NoMatch {
		return len(wanted)
	}
	for _, start := range [...]int{done, 0} {
		if end := start + len(run); bytes.HasPrefix(wanted[start:], run) && t.allowsSpace(wanted, end) {
			var buf [4 * utf8.UTFMax]byte
			if _, complete := t.appendGram(buf[:0], run); complete || start > 0 {
				return end
			}
		}
	}
	return 0
}

// allowsSpace reports whether another writer could put a space before byte at of a run.
func (t *searchTable) allowsSpace(run []byte, at int) bool {
	r, size := utf8.DecodeRune(run[at:])
	if t.at(r).class != classJamo {
		return t.startsUnit(run[at:])
	}
	last, _ := utf8.DecodeLastRune(run[:at])
	isEmoticon := last == r && t.startsUnit(run[at-size:])
	return !isVowelJamo(r) && !isEmoticon && (at+size == len(run) || t.startsUnit(run[at:]))
}

// ShortGrams returns the terms that an index has instead of gram if a space interrupts it.
func ShortGrams(gram []byte) (terms []string) {
	for at := range string(gram) {
		if at > 0 && loadSearchTable().allowsSpace(gram, at) {
			terms = append(terms, string(gram[:at]))
		}
	}
	return terms
}

// matchStart compares wanted with the start of run. The order of a letter's marks is irrelevant.
func (t *searchTable) matchStart(run, wanted []byte, isPrefix bool, compared *int) Match {
	match := ExactMatch
	for first := true; len(wanted) > 0; first = false {
		var letter, marks, wantedLetter, wantedMarks []byte
		letter, marks, run = t.cutLetter(run)
		wantedLetter, wantedMarks, wanted = t.cutLetter(wanted)
		*compared += 1 + (len(marks)+len(wantedMarks))/3
		if !bytes.Equal(letter, wantedLetter) {
			return NoMatch
		}
		for _, r := range unsafeString(wantedMarks) {
			// Loanwords vary in their long vowels, but rarely in the first syllable.
			if !bytes.ContainsRune(marks, r) {
				match = LooseMatch
				if r != 'ー' || first {
					return NoMatch
				}
			}
		}
		for _, r := range unsafeString(marks) {
			if !bytes.ContainsRune(wantedMarks, r) {
				match = LooseMatch
				if t.at(r).class != classOptional && (!isPrefix || len(wanted) > 0) {
					return NoMatch
				}
			}
		}
	}
	switch {
	case len(run) == 0 || t.startsUnit(run):
		return match
	case isPrefix:
		return LooseMatch
	}
	return NoMatch
}
