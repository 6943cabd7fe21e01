package email

import (
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/net/html"
)

var (
	// forbiddenElements run code, submit data, or change how links or the following markup are
	// interpreted.
	forbiddenElements = []string{
		"script", "iframe", "object", "embed", "form", "base", "svg", "math", "noembed", "noframes", "plaintext", "textarea", "xmp",
		"frame", "frameset", "applet", "select",
	}
	// linkElements open their href only on a click. The VML shapes are the buttons of Outlook.
	linkElements = []string{"a", "area", "v:roundrect", "v:rect", "v:oval", "v:shape"}
	// urlAttributes can load or open a document.
	urlAttributes = []string{"href", "xlink:href", "src", "action", "formaction", "background", "poster", "data"}
	// scriptURL matches a URL that runs code, or whose scheme depends on an unknown value.
	scriptURL = regexp.MustCompile(`^(javascript|vbscript|[a-z;]*;[a-z;]*):`)
	// allowedPragmas are the values of http-equiv that only affect how an email is displayed.
	allowedPragmas = []string{"content-type", "content-language", "content-style-type", "x-ua-compatible"}

	// escapedPunctuation matches the CSS escapes that cannot be part of the name "href".
	escapedPunctuation = regexp.MustCompile(`\\[^0-9a-zA-Z]`)
	// linkSelector matches an attribute selector for href, or one whose name is obscured by an escape,
	// a comment or an unknown value.
	linkSelector = regexp.MustCompile(`(?i)\[[^\[\]={}"']*(href|\\|/\*|;)`)
	// schemeSelector matches a selector for href that tests at most the scheme.
	schemeSelector = regexp.MustCompile(`(?i)\[\s*href\s*(\^?=\s*["']?[a-z#-]*(:/{0,2})?["']?\s*)?\]`)

	// textAttribute matches the attributes whose value is neither a URL nor CSS.
	textAttribute = regexp.MustCompile(`^(alt|title|summary|abbr|label|aria-[a-z]+)$`)

	// conditionalComment captures the markup in a comment that Outlook displays.
	conditionalComment = regexp.MustCompile(`(?is)^<!--\s*\[if[^>]*>(.*?)(?:<!\[endif\]|<!-{0,2}\s*)?-->$`)
	conditionalMarker  = regexp.MustCompile(`(?i)<!\[(end)?if`)
	// commentEnd matches text that would end a comment if it followed a value that ends with "--".
	commentEnd = regexp.MustCompile(`^[-!]*>`)
	// urlStart matches a word that could be the start of a URL. A semicolon represents an unknown
	// value. Without a slash or a host name, only ASCII may follow, because some languages put no
	// spaces between words.
	urlStart = regexp.MustCompile(`/|\.[\pL;][\pL\pN;:.-]*[?#]|\?.*=|[?=#;][!-~]*$`)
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
// starts with a letter and contains a space, so it does not survive in a tag name or without
// quotes.
type placement struct {
	template  template
	nonce     string
	marker    *regexp.Regexp
	positions []position // for each placeholder
	appName   string
}

// newPlacement returns a placement for t, and the source of t with markers.
func newPlacement(t template) (*placement, string) {
	p := &placement{template: t, nonce: "x" + strings.ToLower(rand.Text()), positions: make([]position, len(t.names()))}
	p.marker = regexp.MustCompile(p.nonce + ` \d+;`)
	next := -1
	return p, t.fill(func(string) string {
		next++
		return fmt.Sprintf("%s %d;", p.nonce, next)
	})
}

// record sets the position of each placeholder whose marker is in text.
func (p *placement) record(text string, at position) {
	for _, match := range p.marker.FindAllStringIndex(text, -1) {
		i := p.index(text[match[0]:match[1]])
		at.before = text[:match[0]]
		at.after = text[match[1]:]
		p.positions[i] = at
	}
}

// expand replaces the markers in text: with the name of the application, with a slash for a URL,
// and with a semicolon for an unknown value.
func (p *placement) expand(text string) string {
	names := p.template.names()
	return p.marker.ReplaceAllStringFunc(text, func(marker string) string {
		switch names[p.index(marker)] {
		case appNameVariable:
			return p.appName + ";"
		case returnURLVariable, resetBaseVariable:
			return "/"
		}
		return ";"
	})
}

// index returns the index of the placeholder that a marker represents.
func (p *placement) index(marker string) int {
	i, _ := strconv.Atoi(marker[len(p.nonce)+1 : len(marker)-1]) // The marker contains a valid index.
	return i
}

// checkText validates the positions of the placeholders in the text part of an email.
func checkText(k *kind, t template, appName string) error {
	p, source := newPlacement(t)
	p.appName = appName
	p.record(source, position{kind: inText})
	return p.check(k, "text")
}

// checkMarkup validates the HTML part of an application's template. In the positions that it allows
// for a placeholder, HTML escaping is sufficient, and no token is written into the URL of an image
// or another site. It cannot check external style sheets, which can read the target of a link.
func checkMarkup(k *kind, t template, appName string) error {
	p, source := newPlacement(t)
	p.appName = appName
	if err := p.scan(source, 1, false); err != nil {
		return err
	}
	for _, text := range visibleTexts(source) {
		for _, match := range p.marker.FindAllStringIndex(text, -1) {
			at := &p.positions[p.index(text[match[0]:match[1]])]
			at.before = text[:match[0]]
			at.after = text[match[1]:]
		}
		if err := p.check(k, "html"); err != nil {
			return err
		}
	}
	return nil
}

// scan records the positions of the placeholders in markup that starts in the given line. The
// markup must end outside of any tag, so that it cannot affect what follows a conditional comment.
func (p *placement) scan(markup string, line int, inComment bool) error {
	z := html.NewTokenizer(strings.NewReader(markup + "<" + p.nonce + ">"))
	parent := "" // element that the last tag opened
	for z.Next() != html.ErrorToken {
		raw := string(z.Raw())
		token := z.Token()
		if token.Type != html.CommentToken && conditionalMarker.MatchString(raw) {
			return invalid("html, line %d: a conditional comment must not start or end inside a tag or a <style>", line)
		}
		if hidesNoscriptEnd(&token, raw, inComment) {
			return invalid("html, line %d: </noscript> must not be inside a tag, a comment or a <style>", line)
		}
		switch token.Type {
		case html.TextToken:
			switch {
			case parent == "style":
				if p.selectsLinkTarget(raw) {
					return invalid("html, line %d: a CSS selector must not test more of an href than its scheme, because that can reveal a token", line)
				}
				p.record(raw, position{kind: inCSS})
			case !strings.Contains(raw, "<"): // After "<", a value could start a tag.
				p.record(token.Data, position{kind: inText})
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

// hidesNoscriptEnd reports whether a token contains the end tag of a <noscript>, at which a parser
// that runs scripts would continue. The markup in a conditional comment is scanned separately.
func hidesNoscriptEnd(token *html.Token, raw string, inComment bool) bool {
	raw = strings.ToLower(raw)
	switch {
	case token.Type == html.EndTagToken:
		raw = raw[1:]
	case token.Type == html.CommentToken && !inComment && conditionalComment.MatchString(raw):
		return false
	}
	return strings.Contains(raw, "</noscript")
}

// selectsLinkTarget reports whether a style sheet can depend on the token in a link.
func (p *placement) selectsLinkTarget(css string) bool {
	css = escapedPunctuation.ReplaceAllString(p.expand(css), "_")
	return linkSelector.MatchString(schemeSelector.ReplaceAllString(css, "[]"))
}

// isActiveURL reports whether an attribute has a URL that runs code or embeds a document.
func (p *placement) isActiveURL(a html.Attribute) bool {
	if !slices.Contains(urlAttributes, a.Key) {
		return false
	}
	isIgnored := func(r rune) bool { return r <= ' ' }
	url := strings.ToLower(strings.Join(strings.FieldsFunc(p.expand(a.Val), isIgnored), ""))
	isImage := strings.HasPrefix(url, "data:image/") && !strings.HasSuffix(a.Key, "href")
	return scriptURL.MatchString(url) || (strings.HasPrefix(url, "data:") && !isImage)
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
		if p.isActiveURL(a) {
			return invalid("html, line %d: the attribute %s must not have a javascript:, vbscript: or data: URL, except for an image, or a placeholder in its scheme", line, a.Key)
		}
		if a.Key == "http-equiv" && !slices.Contains(allowedPragmas, strings.ToLower(a.Val)) {
			return invalid("html, line %d: http-equiv must be one of %q", line, allowedPragmas)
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

// problemInText is like problem for a placeholder in text, where email clients turn URLs into
// links.
func (p *placement) problemInText(k *kind, i int, name string) string {
	at := p.positions[i]
	if name == userNameVariable && strings.Contains(lastField(at.before), "://") {
		return "can be chosen by a user, so it must not be part of a URL"
	}
	if !k.isSecret(name) {
		return ""
	}
	before := at.before
	if i > 0 && p.template.names()[i-1] == resetBaseVariable { // It starts the link to the hosted page.
		before = strings.TrimSuffix(before, fmt.Sprintf("%s %d;?token=", p.nonce, i-1))
	}
	if urlStart.MatchString(lastField(p.expand(before))) || domainEnd.MatchString(at.after) {
		return "is secret, so it must not be part of another URL; separate it with spaces, or set branding.links to link to your application"
	}
	return ""
}

// lastField returns the text after the last white space.
func lastField(text string) string {
	rest := strings.TrimRightFunc(text, func(r rune) bool { return !endsWord(r) })
	return text[len(rest):]
}
