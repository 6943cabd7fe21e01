package apitest

import (
	"os"
	"testing"
)

// WithoutExtensions reports whether test servers have only the Usergrid API. This mode is enabled
// by "make core".
func WithoutExtensions() bool { return os.Getenv("APITEST_CORE") != "" }

// RequireExtension skips a test if servers have no extensions. It is for the tests in
// resttest/usergrid that check how the named extension works with the Usergrid API.
func RequireExtension(tb testing.TB, name string) {
	tb.Helper()
	if WithoutExtensions() {
		tb.Skip("needs the extension " + name)
	}
}
