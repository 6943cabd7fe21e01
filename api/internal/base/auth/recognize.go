package auth

import (
	"encoding/base64"
	"encoding/binary"
	"iter"
	"regexp"
	"strings"

	"github.com/trellisdb/trellis/storage/entity"
)

// credentialWord matches a word that starts like a token or a client secret and is longer than a
// client ID, so that a mistyped credential also matches. It also finds complete access tokens and
// API keys after a prefix, as in "BearerYWMt…".
var credentialWord = regexp.MustCompile(
	`^(?:` + strings.Join([]string{tokenPrefix, emailTokenPrefix, OwnerOrganization.prefix(), OwnerApplication.prefix()}, "|") + `).{23,}` +
		`|` + tokenPrefix + `.{59}$|` + APIKeyPrefix + `[0-9a-f]{48}`)

// HasForeignCredential reports whether text contains an API key, a client secret, or a token that
// does not belong to a user of app. It checks only formats, so the result does not reveal whether a
// credential is valid.
func HasForeignCredential(text string, app entity.AppID) bool {
	for word := range Words(text) {
		if found := credentialWord.FindString(word); found != "" && !IsUserTokenOf(found, app) {
			return true
		}
	}
	return false
}

// Words iterates over the runs of base64url characters in text.
func Words(text string) iter.Seq[string] {
	return strings.FieldsFuncSeq(text, func(c rune) bool {
		return !((c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '-' || c == '_')
	})
}

// IsUserTokenOf reports whether text has the format of an access token or an email token of a user
// of app. It does not verify the token.
func IsUserTokenOf(text string, app entity.AppID) bool {
	if app == entity.Management {
		return false
	}
	isAccessToken := len(text) == TokenLength && strings.HasPrefix(text, tokenPrefix)
	if !isAccessToken && !IsEmailToken(text) {
		return false
	}
	b, err := base64.RawURLEncoding.DecodeString(text[len(tokenPrefix):])
	return err == nil && len(b) >= emailTokenBytes && entity.AppID(binary.BigEndian.Uint32(b[12:])) == app
}
