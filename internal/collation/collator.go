package collation

import (
	"bytes"
	"cmp"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/collate"
	"golang.org/x/text/language"
	"golang.org/x/text/unicode/norm"
)

// Collator computes the sort keys of one [Order]. It is not safe for concurrent use.
//
// It rewrites a string so that the tables of package collate weigh it correctly, and then edits the
// resulting key. A key has up to three levels, which are separated by two zero bytes: the primary
// weights (letters), the secondary weights (accents) and the tertiary weights (case and width).
type Collator struct {
	order   Order
	table   *collate.Collator
	letters *strings.Replacer // nil if the table has the correct alphabet
	han     *hanRanks         // nil if the table has the correct order of Han characters
	scripts []weightRange     // scripts that precede all others

	keyBuffer collate.Buffer
	replaced  bytes.Buffer
	ranked    []byte
	numbered  []byte
	reordered []byte
	cased     []byte
}

// New returns a collator for an order. Creating a collator is slower than computing a key.
func New(order Order) *Collator {
	t := tailorings[order.name]
	table := cmp.Or(t.table, "und")
	if t.isBuiltIn {
		table = cmp.Or(order.name, "und")
	}
	options := "und-u-ks-" + cmp.Or(order.strength, "level3")
	if order.IgnorePunctuation {
		options += "-ka-shifted"
	}
	if order.backwards {
		options += "-kb-true"
	}
	c := &Collator{order: order, table: collate.New(language.Make(table), collate.OptionsFromTag(language.Make(options)))}
	if t.rules != nil {
		c.letters = t.rules()
	}
	if t.han != nil {
		c.han = t.han()
	}
	for script := range strings.FieldsSeq(t.scripts) {
		c.scripts = append(c.scripts, scriptWeights()[script])
	}
	return c
}

// Key returns bytes whose order is the collation order of text. They are valid until the next call.
func (c *Collator) Key(text string) []byte {
	c.keyBuffer.Reset()
	key := c.tableKey(text)
	if c.scripts != nil {
		c.reordered = appendReordered(c.reordered[:0], key, c.scripts)
		key = c.reordered
	}
	if c.order.UpperFirst || c.order.caseLevel {
		key = c.insertCaseLevel(key, text)
	}
	return key
}

// tableKey rewrites text as the order requires, and returns its key from package collate.
func (c *Collator) tableKey(text string) []byte {
	isRewritten := c.letters != nil || c.han != nil || c.order.Numeric
	if !isRewritten {
		return c.table.KeyFromString(&c.keyBuffer, text)
	}
	c.replaced.Reset()
	if c.letters == nil {
		c.replaced.WriteString(text)
	} else {
		_, _ = c.letters.WriteString(&c.replaced, norm.NFC.String(text)) // A Buffer never fails.
	}
	rewritten := c.replaced.Bytes()
	if c.han != nil {
		c.ranked = c.han.appendRanked(c.ranked[:0], rewritten)
		rewritten = c.ranked
	}
	if c.order.Numeric {
		c.numbered = appendNumbered(c.numbered[:0], rewritten)
		rewritten = c.numbered
	}
	return c.table.Key(&c.keyBuffer, rewritten)
}

// insertCaseLevel returns key with an additional level, which has one byte for the case of each
// letter in text. That level takes precedence over the tertiary weights.
func (c *Collator) insertCaseLevel(key []byte, text string) []byte {
	hasTertiary := c.order.strength == ""
	if !hasTertiary && !c.order.caseLevel {
		return key
	}
	end := len(key)
	if hasTertiary {
		end = bytes.LastIndexByte(key, 0) + 1 // Tertiary weights are never zero.
	}
	c.cased = append(append(c.cased[:0], key[:end]...), 0, 0)
	for _, r := range text {
		switch {
		case !unicode.IsLetter(r):
		case unicode.IsUpper(r) == c.order.UpperFirst:
			c.cased = append(c.cased, 1)
		default:
			c.cased = append(c.cased, 2)
		}
	}
	c.cased = append(append(c.cased, 0), key[end:]...)
	return c.cased
}

// appendNumbered appends text to dst, and replaces each run of digits with its length followed by
// its significant digits, so that longer numbers sort later. The numeric option of package collate
// is not used because it sorts "0a" after "1a".
func appendNumbered(dst, text []byte) []byte {
	for {
		start := bytes.IndexFunc(text, unicode.IsDigit)
		if start < 0 {
			return append(dst, text...)
		}
		rest := bytes.TrimLeftFunc(text[start:], unicode.IsDigit)
		digits := bytes.TrimLeftFunc(text[start:len(text)-len(rest)], isZero)
		dst = append(dst, text[:start]...)
		length := utf8.RuneCount(digits)
		for ; length >= 9; length -= 9 {
			dst = append(dst, '9')
		}
		dst = append(append(dst, '0'+byte(length)), digits...)
		text = rest
	}
}

// isZero reports whether a digit is zero. Unicode encodes digits in runs from zero to nine.
func isZero(digit rune) bool {
	first := digit
	for unicode.IsDigit(first - 1) {
		first--
	}
	return (digit-first)%10 == 0
}
