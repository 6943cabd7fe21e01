//go:build browser

package browser_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/resttest"
)

// TestBrowserPortalOtherPort opens a page from a second server that runs on the portal's host but
// on another port. Browsers treat both ports as the same site, so they send the portal's session
// cookie to the second server, and also with the page's requests to the portal. The test verifies
// that neither the second server nor its page can use the session.
func TestBrowserPortalOtherPort(t *testing.T) {
	s := apitest.Start(t)
	other := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, r.Header.Get("Cookie")) }))
	t.Cleanup(other.Close)
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.do(chromedp.Navigate(other.URL + "/portal/"))
	_, stolen, _ := strings.Cut(v.run("document.body.textContent"), "=")
	if a, err := s.Do("GET", "/management/me", stolen, ""); stolen == "" || err != nil || a.Status != 401 {
		t.Errorf("with the cookie %q as a token: %v %s", stolen, err, a.Body)
	}
	got := v.run(fmt.Sprintf(`Promise.all([{}, {mode: "no-cors"}, {headers: {"X-Portal-Key": %q}}].map(how =>
		fetch(%q, {method: "POST", body: '{"name":"forged"}', credentials: "include", ...how}).then(answer => answer.status, () => 0)))`, resttest.PortalKey, s.URL+"/portal/api"+s.App+"/items"))
	if made := apitest.Names((&apitest.Rest{T: t, Server: s}).OK("GET", "/items", "")); got != "0,0,0" || made != "" {
		t.Errorf("cross-origin page read statuses %s and created %q, want all requests blocked", got, made)
	}
}

// TestBrowserPortalPeople follows a connection in both directions, adds a user to a group, creates
// a token for the user, restricts access to the application and signs out of all sessions.
func TestBrowserPortalPeople(t *testing.T) {
	s := apitest.Start(t)
	admin := &apitest.Rest{T: t, Server: s, Token: s.Admin}
	admin.OK("POST", "/users", `{"username":"lee"}`)
	admin.OK("POST", "/groups", `{"path":"staff/tea"}`)
	admin.OK("POST", "/items", `{"name":"tea"}`)
	admin.OK("POST", "/users/lee/likes/items/tea", "")
	v := visit(t, s.URL)
	v.signIn("dana", "dana-secret")
	v.open("#" + s.App + "/data/users/lee")
	for _, way := range [][]string{{"likes →", "tea", "items"}, {"← likes", "lee", "users"}} {
		v.click("Connections")
		v.click(way[0])
		v.click(way[1])
		v.see(fmt.Sprintf(`//main[starts-with(.//h1, %q)]//dialog//h2[.=%q]`, way[2], way[1]))
	}
	// add adds a name to the given list by filling in and submitting the list's form. It submits
	// the form from a script instead of clicking the button, because the button can move while the
	// page is loading.
	add := func(list, name string) {
		t.Helper()
		field := fmt.Sprintf(`[aria-label="Add to %s"]`, list)
		v.fill(field, name)
		v.run(fmt.Sprintf(`document.querySelector(%q).form.requestSubmit()`, field))
		v.see(fmt.Sprintf(`//dialog//li[starts-with(., %q)]`, name))
	}
	v.click("Account")
	add("groups", "staff/tea")
	add("roles", "admin")
	v.click("Create token")
	v.see(`//dialog//pre`)
	admin.As(v.run(`document.querySelector("dialog pre").textContent.slice("TOKEN=".length)`)).OK("GET", "/users/me", "")

	v.open("#" + s.App + "/data/groups")
	v.click("staff/tea")
	v.click("Members")
	add("roles", "admin")
	v.do(chromedp.Click(chromedp.CSS(`[aria-label="Remove lee"]`)))
	v.see(`//dialog//li[.="None"]`)
	v.do(chromedp.Click(chromedp.CSS(`[aria-label="Remove admin"]`)), chromedp.WaitNotPresent(chromedp.CSS(`[aria-label="Remove admin"]`)))
	admin.OK("GET", "/users/lee", "")
	admin.OK("GET", "/roles/admin", "")

	v.open("#" + s.App + "/data/items")
	v.click("Restrict access …")
	v.do(chromedp.WaitNotPresent(chromedp.CSS(".openness")))
	if a := admin.As("").Request("GET", "/items", ""); a.Status != 401 {
		t.Errorf("unauthenticated client received %s", a.Body)
	}

	v.open("#account")
	v.click("Sign out everywhere")
	v.see(`//button[.="Sign in"]`)
	if a := admin.Request("GET", "/items", ""); a.Status != 401 {
		t.Errorf("other token after signing out everywhere: got %s, want status 401", a.Body)
	}
	for _, complaint := range v.takeComplaints() {
		t.Errorf("browser console error: %s", complaint)
	}
}
