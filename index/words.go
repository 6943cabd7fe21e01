package index

import (
	"sort"
	"unicode/utf8"

	"github.com/clipperhouse/uax29/v2/words"
)

// Words appends the words of a case-folded string to dst. The words alias the string. A word is a
// segment between Unicode word boundaries (UAX #29) that contains a letter or a number. Underscores
// do not split a word; nor do apostrophes, periods and colons between letters, or commas and
// periods between digits. Hyphens, spaces and other punctuation separate words. Each ideograph is a
// separate word.
//
// Word boundaries are part of the on-disk format. They follow the Unicode 17 tables of a pinned
// release of the segmentation library, and upgrading to different tables requires a new format
// version; see TestWordBoundariesArePinned.
func Words(dst []string, folded string) []string {
	for i := 0; i < len(folded); i++ {
		if folded[i] >= utf8.RuneSelf {
			return appendWords(dst, folded)
		}
	}
	return appendASCIIWords(dst, folded)
}

func appendWords(dst []string, folded string) []string {
	for it := words.FromString(folded); it.Next(); {
		if segment := it.Value(); hasLetterOrNumber(segment) {
			dst = append(dst, segment)
		}
	}
	return dst
}

// hasLetterOrNumber reports whether a segment contains a letter or a number.
func hasLetterOrNumber(segment string) bool {
	for _, r := range segment {
		if r < utf8.RuneSelf {
			if c := classOf(byte(r)); c == letter || c == digit {
				return true
			}
			continue
		}
		i := sort.Search(len(wordRunes), func(i int) bool { return wordRunes[i][1] >= r })
		if i < len(wordRunes) && wordRunes[i][0] <= r {
			return true
		}
	}
	return false
}

// class is the word-break class of an ASCII character.
type class byte

const (
	other     class = iota
	letter          // ASCII letter; joins with letters, digits and underscores
	digit           // ASCII digit; joins with letters, digits and underscores
	joiner          // underscore; joins with letters, digits and underscores
	midLetter       // colon; joins two letters
	midNumber       // comma or semicolon; joins two digits
	midEither       // period or apostrophe; joins two letters or two digits
)

func classOf(c byte) class {
	switch {
	case (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z'):
		return letter
	case c >= '0' && c <= '9':
		return digit
	}
	switch c {
	case '_':
		return joiner
	case ':':
		return midLetter
	case ',', ';':
		return midNumber
	case '.', '\'':
		return midEither
	}
	return other
}

// appendASCIIWords is a fast path of appendWords for the common case of ASCII text. It is about
// five times faster.
func appendASCIIWords(dst []string, s string) []string {
	for i := 0; i < len(s); {
		start := i
		last := other
		word := false
		for ; i < len(s); i++ {
			now := classOf(s[i])
			switch now {
			case letter, digit:
				word = true
			case joiner:
			case other:
				now = other
			default:
				isInside := i > start && i+1 < len(s)
				if !isInside || !joinsWord(now, last) || classOf(s[i+1]) != last {
					now = other
				}
			}
			if now == other {
				break
			}
			last = now
		}
		if word {
			dst = append(dst, s[start:i])
		}
		if i == start {
			i++
		}
	}
	return dst
}

// joinsWord reports whether a punctuation character is part of a word. The first argument is the
// class of the punctuation character, and the second is the class of the characters on both sides
// of it.
func joinsWord(mid, side class) bool {
	switch side {
	case letter:
		return mid == midLetter || mid == midEither
	case digit:
		return mid == midNumber || mid == midEither
	}
	return false
}
