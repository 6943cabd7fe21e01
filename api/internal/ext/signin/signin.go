// Package signin installs the sign-in methods that Trellis adds to Usergrid's passwords and PINs:
//
//   - anonymous creates users without credentials, and upgrades or expires them.
//   - emailcode signs users in with a code that is sent by email.
//   - mfa sets up second factors, and asks for their codes.
//   - passkeys registers WebAuthn credentials, and signs users in with them.
//   - providers signs users in through external identity providers, whose protocols are in idp.
//
// The subpackage branding sets the name, return URL and email templates that an application's users
// see when they sign in.
//
// A method registers its grant types and its part of the hosted sign-in page with package accounts.
// It verifies only its own credentials, and must end with accounts.Call.CompleteSignIn, which
// enforces the account's status and second factor.
package signin

import (
	"github.com/trellisdb/trellis/api/internal/ext"
	"github.com/trellisdb/trellis/api/internal/ext/signin/anonymous"
	"github.com/trellisdb/trellis/api/internal/ext/signin/branding"
	"github.com/trellisdb/trellis/api/internal/ext/signin/emailcode"
	"github.com/trellisdb/trellis/api/internal/ext/signin/mfa"
	"github.com/trellisdb/trellis/api/internal/ext/signin/passkeys"
	"github.com/trellisdb/trellis/api/internal/ext/signin/providers"
)

// Install installs all sign-in methods. It returns the settings of applications for the extensions
// that check, export and import them.
func Install(h *ext.Host, identity providers.Config) providers.Settings {
	settings := providers.Install(h, identity)
	// If a form of the hosted page has fields of both methods, the first one handles it.
	passkeys.Install(h)
	emailcode.Install(h)
	mfa.Install(h)
	anonymous.Install(h)
	branding.Install(h)
	return settings
}
