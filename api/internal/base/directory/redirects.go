package directory

import (
	"encoding/json"
	"strconv"
	"strings"
	"sync"

	"github.com/trellisdb/trellis/api/internal/base/redirect"
	"github.com/trellisdb/trellis/api/schema"
	"github.com/trellisdb/trellis/internal/casefold"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/jsontext"
)

// RedirectURIs is the application property that lists the URIs to which the application's OAuth
// authorization endpoint may redirect. Only administrators can read or set it.
const RedirectURIs = "redirect_uris"

// ApplicationSettings returns the names of the client-settable application properties that affect
// the server's behavior.
func ApplicationSettings() []string {
	return []string{RedirectURIs, SignInProperty, "accesstokenttl", "registration_requires_email_confirmation", "registration_requires_admin_approval", "notify_admin_of_new_users"}
}

// CheckSetting validates an application property and returns the value to store. It returns an
// IllegalArgument error if the value is invalid or if name looks like a misspelled setting.
func CheckSetting(name string, value []byte) ([]byte, error) {
	if jsontext.IsEmpty(value) {
		return value, nil
	}
	switch {
	case casefold.Equal(name, "accesstokenttl"):
		n, err := strconv.ParseInt(strings.Trim(string(value), `"`), 10, 64)
		if err != nil || n < 0 {
			return nil, fault.New(fault.IllegalArgument, "accesstokenttl must be a non-negative number of milliseconds")
		}
		return strconv.AppendInt(nil, n, 10), nil
	case casefold.Equal(name, SignInProperty):
		_, err := ParseSignInSettings(value)
		return value, err
	case casefold.Equal(name, RedirectURIs):
		_, err := ParseRedirects(value)
		return value, err
	}
	// Reject a name that looks like a misspelled setting, because it would be stored as an ordinary
	// property and have no effect.
	return value, fault.CheckSpelling("setting", casefold.String(name), ApplicationSettings()...)
}

// maxRedirects is the maximum number of redirect URIs per application.
const maxRedirects = 20

// ParseRedirects parses the value of [RedirectURIs], which must be null or an array of strings in
// the format accepted by [redirect.ParseAllow]. It returns an IllegalArgument error for any other
// value.
func ParseRedirects(value []byte) (redirect.Allow, error) {
	if n := schema.CountElements(value); n > maxRedirects {
		return redirect.Allow{}, fault.New(fault.IllegalArgument, "%s must have at most %d entries (got %d)", RedirectURIs, maxRedirects, n)
	}
	var entries []string
	if err := json.Unmarshal(value, &entries); err != nil {
		return redirect.Allow{}, fault.New(fault.IllegalArgument, "%s must be an array of strings", RedirectURIs)
	}
	allow, err := redirect.ParseAllow(entries)
	if err != nil {
		return redirect.Allow{}, fault.New(fault.IllegalArgument, "invalid %s: %v", RedirectURIs, err)
	}
	return allow, nil
}

// Redirects returns the URIs to which the application's OAuth authorization endpoint may redirect.
// No URI is allowed unless an administrator has configured it.
func (a *Application) Redirects() (redirect.Allow, error) {
	if a.redirects == nil {
		return redirect.Allow{}, nil
	}
	return a.redirects()
}

// lazyRedirects returns a function that parses the redirect URIs of a record on its first call. It
// returns nil if the record has none.
func lazyRedirects(v *record) func() (redirect.Allow, error) {
	list := lookup(v, RedirectURIs)
	if list == nil {
		return nil
	}
	return sync.OnceValues(func() (redirect.Allow, error) { return ParseRedirects(list) })
}
