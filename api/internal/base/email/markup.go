package email

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	"golang.org/x/net/html"
)

var (
	// forbiddenElements run code, submit data, or change how links or the following markup are
	// interpreted.
	forbiddenElements = []string{
		"script", "iframe", "object", "embed", "form", "base", "svg", "math", "noembed", "noframes", "plaintext", "textarea", "xmp",
	}
	// linkElements open their href only on a click. The VML shapes are the buttons of Outlook.
	linkElements = []string{"a", "area", "v:roundrect", "v:rect", "v:oval", "v:shape"}
	// textAttribute matches the attributes whose value is neither a URL nor CSS.
	textAttribute = regexp.MustCompile(`^(alt|title|summary|abbr|label|aria-[a-z]+)$`)

	// conditionalComment captures the markup in a comment that Outlook displays.
	conditionalComment = regexp.MustCompile(`(?is)^<!--\s*\[if[^>]*>(.*?)(?:<!\[endif\]|<!-{0,2}\s*)?-->$`)
	conditionalMarker  = regexp.MustCompile(`(?i)<!\[(end)?if`)
	// commentEnd matches text that would end a comment if it followed a value that ends with "--".
	commentEnd = regexp.MustCompile(`^[-!]*>`)
	// urlStart matches a word that could be the start of a URL. A semicolon ends the marker of another
	// placeholder. Only ASCII may follow it, because some languages put no spaces between words.
	urlStart = regexp.MustCompile(`/|[?=#;][!-~]*$`)
	// domainEnd matches text that makes the preceding value part of a host name or an address.
	domainEnd = regexp.MustCompile(`^[\w-]*[.@][a-zA-Z]`)
)

// position describes where a placeholder appears.
type position struct {
	kind               positionKind
	before, after      string // text or attribute value around the placeholder
	element, attribute string
}

type positionKind int

const (
	elsewhere positionKind = iota // in a tag, a comment or an unquoted attribute value
	inText
	inAttribute
	inCSS
)

// placement finds the position of each placeholder of a template. It replaces the placeholders with
// markers that the template cannot imitate, and looks for them in the tokenized markup. A marker
// starts with a letter and contains a space, so it does not survive in a tag name or without quotes.
type placement struct {
	template  template
	nonce     string
	marker    *regexp.Regexp
	positions []position // for each placeholder
}

// newPlacement returns a placement for t, and the source of t with markers.
func newPlacement(t template) (*placement, string) {
	p := &placement{template: t, nonce: "x" + strings.ToLower(rand.Text()), positions: make([]position, len(t.names()))}
	p.marker = regexp.MustCompile(p.nonce + ` (\d+);`)
	next := -1
	return p, t.fill(func(string) string {
		next++
		return fmt.Sprintf("%s %d;", p.nonce, next)
	})
}

// record sets the position of each placeholder whose marker is in text.
func (p *placement) record(text string, at position) {
	for _, match := range p.marker.FindAllStringSubmatchIndex(text, -1) {
		i, _ := strconv.Atoi(text[match[2]:match[3]]) // The marker contains a valid index.
		at.before = text[:match[0]]
		at.after = text[match[1]:]
		p.positions[i] = at
	}
}

// checkText validates the positions of the placeholders in the text part of an email.
func checkText(k *kind, t template) error {
	p, source := newPlacement(t)
	p.record(source, position{kind: inText})
	return p.check(k, "text")
}

// checkMarkup validates the HTML part of an application's template. In the positions that it allows
// for a placeholder, HTML escaping is sufficient, and no token can become part of the URL of an
// image or another site.
func checkMarkup(k *kind, t template) error {
	p, source := newPlacement(t)
	if err := p.scan(source, 1, false); err != nil {
		return err
	}
	return p.check(k, "html")
}

// scan records the positions of the placeholders in markup that starts in the given line. The markup
// must end outside of any tag, so that it cannot affect what follows a conditional comment.
func (p *placement) scan(markup string, line int, inComment bool) error {
	z := html.NewTokenizer(strings.NewReader(markup + "<" + p.nonce + ">"))
	var text strings.Builder // text since the last tag
	parent := ""             // element that the last tag opened
	for z.Next() != html.ErrorToken {
		raw := string(z.Raw())
		token := z.Token()
		if token.Type != html.CommentToken && conditionalMarker.MatchString(raw) {
			return invalid("html, line %d: a conditional comment must not start or end inside a tag or a <style>", line)
		}
		switch token.Type {
		case html.TextToken:
			switch {
			case parent == "style":
				p.record(raw, position{kind: inCSS})
			case !strings.Contains(raw, "<"): // After "<", a value could start a tag.
				text.WriteString(token.Data)
			}
		case html.CommentToken:
			match := conditionalComment.FindStringSubmatchIndex(raw)
			if match == nil || inComment {
				break
			}
			if err := p.scanConditional(raw[match[2]:match[3]], line+strings.Count(raw[:match[2]], "\n")); err != nil {
				return err
			}
		default:
			p.record(text.String(), position{kind: inText})
			text.Reset()
			parent = ""
			if raw == "<"+p.nonce+">" {
				return nil
			}
			if token.Type != html.StartTagToken && token.Type != html.SelfClosingTagToken {
				break
			}
			if err := p.scanTag(&token, line); err != nil {
				return err
			}
			parent = token.Data
			if parent == "noscript" { // Email clients run no scripts, so they parse its content.
				z.NextIsNotRawText()
			}
		}
		line += strings.Count(raw, "\n")
	}
	return invalid("html, line %d: a tag, comment, <style> or <title> is not closed", line)
}

// scanConditional is like scan for the content of a conditional comment.
func (p *placement) scanConditional(markup string, line int) error {
	for _, after := range p.marker.Split(markup, -1)[1:] {
		if commentEnd.MatchString(after) {
			return invalid(`html, line %d: in a conditional comment, a placeholder must not be followed by ">"`, line)
		}
	}
	return p.scan(markup, line, true)
}

func (p *placement) scanTag(tag *html.Token, line int) error {
	if slices.Contains(forbiddenElements, tag.Data) {
		return invalid("html, line %d: the element <%s> is not allowed", line, tag.Data)
	}
	for _, a := range tag.Attr {
		if strings.HasPrefix(a.Key, "on") || a.Key == "ping" { // A ping reveals the target of its link.
			return invalid("html, line %d: the attribute %.40q is not allowed; remove event handlers and pings", line, a.Key)
		}
		at := position{kind: inAttribute, element: tag.Data, attribute: a.Key}
		if a.Key == "style" {
			at.kind = inCSS
		}
		p.record(a.Val, at)
	}
	return nil
}

// check returns an error for the first placeholder whose position is not allowed.
func (p *placement) check(k *kind, part string) error {
	for i, name := range p.template.names() {
		if problem := p.problem(k, i, name); problem != "" {
			return invalid("%s, line %d: ${%s} %s", part, p.template.line(i), name, problem)
		}
	}
	return nil
}

// problem describes why placeholder i is not allowed in its position. It returns "" if it is.
func (p *placement) problem(k *kind, i int, name string) string {
	at := p.positions[i]
	switch {
	case at.kind == elsewhere:
		return `must be in text without a literal "<", or in a quoted attribute value`
	case name == languageVariable || name == directionVariable:
		return ""
	case at.kind == inCSS:
		return "must not be in CSS"
	case at.kind == inText:
		return p.problemInText(k, i, name)
	case name == k.link:
		isTarget := at.attribute == "href" && slices.Contains(linkElements, at.element)
		if !isTarget || at.before != "" || at.after != "" {
			return fmt.Sprintf(`contains a token, so it must be in text or be the whole target of a link, as in <a href="${%s}">`, name)
		}
	case k.isSecret(name):
		return "is secret, so it must be in text; to link to your application, set branding.links"
	case !slices.Contains(trustedVariables, name) && !textAttribute.MatchString(at.attribute):
		return fmt.Sprintf("can be chosen by a user, so it must be in text or in an attribute such as alt, title or aria-label, not in %.40q", at.attribute)
	}
	return ""
}

// problemInText is like problem for a placeholder in text, where email clients turn URLs into links.
func (p *placement) problemInText(k *kind, i int, name string) string {
	at := p.positions[i]
	if name == userNameVariable && strings.Contains(lastField(at.before), "://") {
		return "can be chosen by a user, so it must not be part of a URL"
	}
	if !k.isSecret(name) {
		return ""
	}
	before := at.before
	if i > 0 && p.template.names()[i-1] == "reset_url_base" { // It starts the link to the hosted page.
		before = strings.TrimSuffix(before, fmt.Sprintf("%s %d;?token=", p.nonce, i-1))
	}
	if urlStart.MatchString(lastField(before)) || domainEnd.MatchString(at.after) {
		return "is secret, so it must not be part of another URL; separate it with spaces, or set branding.links to link to your application"
	}
	return ""
}

// lastField returns the text after the last white space.
func lastField(text string) string {
	rest := strings.TrimRightFunc(text, func(r rune) bool { return !unicode.IsSpace(r) })
	return text[len(rest):]
}
