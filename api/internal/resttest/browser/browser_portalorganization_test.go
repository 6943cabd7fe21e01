//go:build browser

package browser_test

import (
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
)

func TestBrowserPortalDeletesAndRestoresOrganization(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#/acme")
	v.click("Delete acme …")
	v.fill("dialog [name=name]", "acme")
	v.click("Delete organization and applications")
	v.see(`//h2[.="Deleted"]`)
	admin.Fails("GET", "/items", "", 404, "organization_application_not_found")
	v.click("Restore")
	v.see(`//h1[.="acme"]`)
	admin.OK("GET", "/items", "")
}
