package email

import (
	"slices"
	"strings"

	"golang.org/x/net/html"
)

// activeElements lists the HTML elements that an application's template must not contain, because
// they run code, submit data, or change how links or the following markup are interpreted.
var activeElements = []string{"script", "iframe", "object", "embed", "form", "base", "svg", "math"}

// checkMarkup validates the HTML part of an application's template. A placeholder may appear only
// in text, or as the complete, quoted target of a link if its value is a URL. In these positions,
// HTML escaping is sufficient, and no token can become part of the URL of an image or another site.
func checkMarkup(source string) error {
	z := html.NewTokenizer(strings.NewReader(source))
	safe, inStyle := 0, false
	for z.Next() != html.ErrorToken {
		raw := string(z.Raw())
		token := z.Token()
		isStart := token.Type == html.StartTagToken || token.Type == html.SelfClosingTagToken
		switch {
		case isStart && slices.Contains(activeElements, token.Data):
			return invalid("html must not contain the element <%s>", token.Data)
		case slices.ContainsFunc(token.Attr, func(a html.Attribute) bool { return strings.HasPrefix(a.Key, "on") }):
			return invalid("html must not contain event handler attributes")
		case isStart && token.Data == "a" && linksToPlaceholder(raw, token.Attr):
			safe++
		case token.Type == html.TextToken && !inStyle && !strings.Contains(raw, "<"): // After "<", a value could start a tag.
			safe += strings.Count(raw, "${")
		}
		inStyle = isStart && token.Data == "style"
	}
	if safe != strings.Count(source, "${") {
		return invalid(`html may have placeholders only in text without a literal "<", and in links of the form <a href="${reset_url}">`)
	}
	return nil
}

// linksToPlaceholder reports whether the href attribute of a tag consists of one URL placeholder.
func linksToPlaceholder(raw string, attributes []html.Attribute) bool {
	return slices.ContainsFunc(attributes, func(a html.Attribute) bool {
		name := strings.TrimSuffix(strings.TrimPrefix(a.Val, "${"), "}")
		quoted := strings.Contains(raw, `"${`+name+`}"`) || strings.Contains(raw, `'${`+name+`}'`)
		return a.Key == "href" && a.Val == "${"+name+"}" && isName(name) && strings.HasSuffix(name, "_url") && quoted
	})
}
