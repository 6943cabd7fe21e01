package email

import (
	"slices"
	"strings"
	"unicode"

	"golang.org/x/net/html"
)

// blockElements separate the text before and after each of their tags.
var blockElements = strings.Fields(`address article aside blockquote body br center dd div dl dt footer
	h1 h2 h3 h4 h5 h6 head header hr li main nav ol p pre section table td th title tr ul`)

// endsWord reports whether r ends a URL in text. Some clients continue after a non-breaking space.
func endsWord(r rune) bool {
	return unicode.IsSpace(r) && !strings.ContainsRune("\u00a0\u2007\u202f", r)
}

// visibleTexts returns the text that Outlook displays for markup, and the text that other clients
// do.
func visibleTexts(markup string) []string {
	return []string{visibleText(markup, true), visibleText(markup, false)}
}

func visibleText(markup string, withConditionals bool) string {
	var text strings.Builder
	z := html.NewTokenizer(strings.NewReader(markup))
	inStyle := false
	for z.Next() != html.ErrorToken {
		raw := string(z.Raw())
		token := z.Token()
		switch {
		case token.Type == html.TextToken:
			if !inStyle {
				text.WriteString(token.Data)
			}
		case token.Type == html.CommentToken:
			if match := conditionalComment.FindStringSubmatch(raw); match != nil && withConditionals {
				text.WriteString(visibleText(match[1], false))
			}
		case token.Data == "style":
			inStyle = token.Type != html.EndTagToken
		case token.Data == "noscript":
			z.NextIsNotRawText()
		case slices.Contains(blockElements, token.Data):
			text.WriteByte('\n')
		}
	}
	return text.String()
}

// separateSecrets adds a space wherever a secret and a value that a user can choose are in the same
// word. A value such as "https://evil.example/?" would otherwise make the secret part of its URL.
func (p *parts) separateSecrets() {
	text, source := newPlacement(p.text)
	text.separate(&p.kind, source)
	markup, source := newPlacement(p.html)
	for _, visible := range visibleTexts(source) {
		markup.separate(&p.kind, visible)
	}
}

// separate implements [parts.separateSecrets] for the markers in text. It modifies the template.
func (p *placement) separate(k *kind, text string) {
	var word []int // indexes of the placeholders in the current word
	end := 0
	for _, match := range p.marker.FindAllStringIndex(text, -1) {
		if strings.ContainsFunc(text[end:match[0]], endsWord) {
			word = word[:0]
		}
		end = match[1]
		i := p.index(text[match[0]:end])
		for _, earlier := range word {
			p.template.separate(k, earlier, i)
		}
		word = append(word, i)
	}
}

// separate adds a space between two placeholders if one is secret and a user can choose the other.
// The space is next to the user's value, because the secret may be the end of a link.
func (t template) separate(k *kind, first, second int) {
	firstName, secondName := t[2*first+1], t[2*second+1]
	switch {
	case k.isUserChosen(firstName) && k.isSecret(secondName):
		t[2*first+2] = " " + strings.TrimPrefix(t[2*first+2], " ")
	case k.isSecret(firstName) && k.isUserChosen(secondName):
		t[2*second] = strings.TrimSuffix(t[2*second], " ") + " "
	}
}

// isUserChosen reports whether a user may be able to choose the value of a variable.
func (k *kind) isUserChosen(name string) bool {
	isFixed := name == languageVariable || name == directionVariable || slices.Contains(trustedVariables, name)
	return !isFixed && !k.isSecret(name)
}
