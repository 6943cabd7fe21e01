package email

import (
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"
)

// linkTypes holds the parameter "type" for each email whose link can lead to an application.
var linkTypes = map[Key]string{
	UserPasswordReset: "reset", UserConfirmation: "confirm", UserAddress: "address", UserTeamInvitation: "invitation",
}

// CheckLinkKey returns an IllegalArgument error unless the email can have a [Branding.LinkURL].
func CheckLinkKey(key Key) error {
	if linkTypes[key] == "" {
		return invalid("must be an email with a link: one of %q", slices.Sorted(maps.Keys(linkTypes)))
	}
	return nil
}

// withAppLink returns a copy of m whose link, the variable with the given name, leads to
// m.Branding.LinkURL. The token is in the fragment, which browsers do not send to any server.
func (m *Message) withAppLink(name string) (*Message, error) {
	link, err := url.Parse(m.Variables[name])
	if err != nil { // The error would contain the token.
		return nil, invalid("variable %s of email template %s is not a URL", name, m.Key)
	}
	_, parameters, hasFragment := strings.Cut(m.Variables[name], "#")
	if !hasFragment { // The link has the form …/users/{uuid}/{page}?token=….
		parameters = "user=" + path.Base(path.Dir(link.Path)) + "&" + link.RawQuery
	}
	redirected := *m
	redirected.Variables = maps.Clone(m.Variables)
	redirected.Variables[name] = m.Branding.LinkURL + "#type=" + linkTypes[m.Key] + "&" + parameters
	return &redirected, nil
}
