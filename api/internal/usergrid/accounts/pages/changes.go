package pages

import (
	"strings"

	"github.com/trellisdb/trellis/api/internal/base/locale"
)

// These messages describe the change of an account in a security notice. They must not be modified.
var (
	AccountDeleted        = newMessage("change.accountDeleted")
	AuthenticatorAdded    = newMessage("change.authenticatorAdded")
	AuthenticatorRemoved  = newMessage("change.authenticatorRemoved")
	EmailReplaced         = newMessage("change.emailReplaced")
	EmailReplacedByAdmin  = newMessage("change.emailReplacedByAdmin")
	PasskeyAdded          = newMessage("change.passkeyAdded")
	PasskeyRemoved        = newMessage("change.passkeyRemoved")
	PasswordChanged       = newMessage("change.passwordChanged")
	PasswordRemoved       = newMessage("change.passwordRemoved")
	PINSet                = newMessage("change.pinSet")
	ProviderLinked        = newMessage("change.providerLinked")
	ProviderUnlinked      = newMessage("change.providerUnlinked")
	RecoveryCodesReplaced = newMessage("change.recoveryCodesReplaced")
	UsernameChanged       = newMessage("change.usernameChanged")
	UsernameReleased      = newMessage("change.usernameReleased")
)

// TranslateChange translates the English text of one of those messages, which is the form that a
// queued email stores. It returns any other text unchanged.
func TranslateChange(l locale.Locale, text string) string {
	for key, source := range english() {
		if !strings.HasPrefix(key, "change.") {
			continue
		}
		before, rest, hasPlaceholder := strings.Cut(source, "${")
		name, after, _ := strings.Cut(rest, "}")
		value, hasPrefix := strings.CutPrefix(text, before)
		value, hasSuffix := strings.CutSuffix(value, after)
		if hasPrefix && hasSuffix && (hasPlaceholder || value == "") {
			return newTranslator(l, nil).Format(newMessage(key).With(name, value))
		}
	}
	return text
}
