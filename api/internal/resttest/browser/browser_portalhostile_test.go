//go:build browser

package browser_test

import (
	"testing"
)

// TestBrowserPortalHostileData opens entities whose names and values have a special meaning in
// JavaScript or in a URL.
func TestBrowserPortalHostileData(t *testing.T) {
	v, admin := browseBooks(t)
	admin.OK("PUT", "/authors/Borges", `{"email":{"toString":1},"__proto__":{"a":1},"constructor":1}`)
	admin.OK("POST", "/authors/Borges/%2e%2e/authors/Austen", "")

	v.click("New")
	v.pickEntity("#property-author", "bor")

	// If the verb were resolved, the tab would list all authors, and Disconnect would delete one.
	v.open("#" + admin.Server.App + "/data/authors/Borges")
	v.click("Connections")
	v.click(".. →")
	v.see(`//dialog//div[@role="alert"][contains(., "cannot send the name")]`)
}
