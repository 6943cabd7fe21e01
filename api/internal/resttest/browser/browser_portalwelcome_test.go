//go:build browser

package browser_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"

	"github.com/trellisdb/trellis/api/apitest"
)

// startEmptyServer starts a server that has no organization, and stops it when the test finishes.
func startEmptyServer(t *testing.T) *apitest.Server {
	t.Helper()
	s, err := apitest.OpenWith(t.TempDir(), apitest.Options{Empty: true})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

// startSetup opens a new server's setup link and enters the administrator's credentials.
func (v *visitor) startSetup(s *apitest.Server) {
	v.t.Helper()
	code, err := s.SetupCode(v.t.Context())
	if err != nil {
		v.t.Fatal(err)
	}
	v.open("#setup?code=" + code)
	v.see(`//h1[text()="Welcome to Trellis"]`)
	v.fill("[name=email]", "dana@example.test")
	v.fill("[name=password]", "dana-secret")
}

// setUpShop creates the application acme/shop on the first-run page, adds an entity to the
// collection items, and opens that collection.
func (v *visitor) setUpShop(s *apitest.Server, item string) {
	v.t.Helper()
	v.startSetup(s)
	v.do(chromedp.Click(chromedp.CSS(".welcome summary")))
	v.fill("[name=organization]", "acme")
	v.fill("[name=application]", "shop")
	v.click("Get started")
	v.see(`//h1[text()="shop"]`)
	resp, err := s.Do("POST", "/management/token", "", `{"grant_type":"password","username":"dana@example.test","password":"dana-secret"}`)
	if token, ok := resp.Fields["access_token"].(string); ok {
		resp, err = s.Do("POST", "/acme/shop/items", token, item)
	}
	if err != nil || resp.Status != http.StatusOK {
		v.t.Fatalf("create item: %v %s", err, resp.Body)
	}
	v.open("#/acme/shop/data/items")
}

func TestBrowserFirstRunShowsAWorkingSnippet(t *testing.T) {
	s := startEmptyServer(t)
	v := visit(t, s.URL)
	v.startSetup(s)
	v.click("Get started")
	v.see(`//pre[contains(., "/acme/demo")]`)
	snippet := v.run(`document.querySelector(".snippet pre").textContent`)
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "text/html")
		_, _ = io.WriteString(w, snippet) // A failed write makes the test time out.
	}))
	defer site.Close()
	for range 2 {
		v.do(chromedp.Navigate("about:blank"), chromedp.Navigate(site.URL))
		v.see(`//body[text()="Hello, Trellis"]`)
	}
	if resp, err := s.Do("POST", "/acme/demo/notes", "", `{}`); err != nil || resp.Status != http.StatusUnauthorized {
		t.Errorf("a guest's write to the application returned %d, %v; want 401", resp.Status, err)
	}
	if complaints := v.takeComplaints(); len(complaints) > 0 {
		t.Errorf("console errors: %q", complaints)
	}
}
