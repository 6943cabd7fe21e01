package extensions_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"html"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/internal/base/cluster"
	"github.com/trellisdb/trellis/api/server"
	"github.com/trellisdb/trellis/internal/fault"
	"github.com/trellisdb/trellis/internal/testutil/waittest"
	"github.com/trellisdb/trellis/raftfsm/command"
	"github.com/trellisdb/trellis/storage/entity"
)

const shopBranding = "/management/orgs/acme/apps/shop/branding"

// setTranslations replaces the branding of acme/shop. translations is a JSON object.
func (p *hostedPage) setTranslations(language, translations string) apitest.Call {
	body := apitest.Object{"language": language, "translations": json.RawMessage(translations)}
	return apitest.Call{Method: "PUT", Path: shopBranding, Token: p.Admin, Body: body}
}

func TestHostedPagesSelectALanguage(t *testing.T) {
	p := openHostedPage(t, nil)
	p.world.OK(p.setTranslations("de", `{"en":{},"it":{},"de":{"messages":{"reset.title":"Neues Passwort"}},
		"fr":{"messages":{"reset.title":"Oubli"}},"ar":{"messages":{"reset.submit":"أرسل"}}}`))
	for header, want := range map[string][3]string{
		"":             {"de", "ltr", "Neues Passwort"},
		"ja, fr;q=0.5": {"fr", "ltr", "Oubli"},
		"en-US":        {"en", "ltr", "Reset Password"},
		"it":           {"de", "ltr", "Neues Passwort"},
		"ar":           {"ar", "rtl", "Neues Passwort"},
	} {
		a := p.world.OK(apitest.Call{Path: "/acme/shop/users/resetpw", Header: map[string]string{"Accept-Language": header}})
		if !strings.Contains(a.Text, fmt.Sprintf("lang=%q dir=%q", want[0], want[1])) || !strings.Contains(a.Text, "<h1>"+want[2]) {
			t.Errorf("%q: want %q, got %s", header, want, a.Text)
		}
		if a.Header.Get("Content-Language") != want[0] || !strings.Contains(fmt.Sprint(a.Header.Values("Vary")), "Accept-Language") {
			t.Errorf("%q: headers %v", header, a.Header)
		}
	}

	// The user's language applies only with a valid link, so it does not reveal the account.
	p.OK("POST", "/users", `{"username":"ann","email":"ann@example.test","password":"forgotten","language":"fr"}`)
	for _, call := range []apitest.Call{
		{Path: "/acme/shop/users/ann/resetpw"},
		{Path: "/acme/shop/users/ann/resetpw?token=wrong"},
		formOf(p.world, "/acme/shop/users/ann/resetpw", "token", "wrong", "password1", "a-password", "password2", "a-password"),
		formOf(p.world, p.form(), "username", "ann", "password", "wrong"),
		formOf(p.world, "/acme/shop/users/resetpw", "email", "ann"),
	} {
		if got := p.world.OK(call).Header.Get("Content-Language"); got != "de" {
			t.Errorf("%s %s is in %q, want de", call.Method, call.Path, got)
		}
	}
	link := p.Emails.Take(t, "user-password-reset", "ann@example.test").Link
	for _, repeated := range []string{"mistyped", "another-pw-1"} {
		if a := p.world.OK(formOf(p.world, link, "password1", "another-pw-1", "password2", repeated)); !strings.Contains(a.Text, "<h1>Oubli") {
			t.Errorf("page of a valid link: %s", a.Text)
		}
	}
}

func TestHostedSignUpTranslatesItsErrors(t *testing.T) {
	p := openHostedPage(t, nil)
	p.admin.OK("PUT", "/users/_settings", `{"schema":{"required":["age","plan"],"properties":{"age":{"type":"integer","minimum":16},"plan":{"enum":["free"]}}}}`)
	p.world.OK(p.setTranslations("fr", `{"fr":{"messages":{
		"password.minLength":"Au moins ${count} caractères.","error.duplicateUsername":"Déjà pris.","error.invalidField":"${field} : non valide.",
		"label.email":"Courriel","field.age.label":"Âge","field.plan.choice.free":"Gratuit","field.plan.error":"Choisissez <un> plan."}}}`))
	page := p.click("Sign up")
	if !strings.Contains(page, ">Âge</label>") || !strings.Contains(page, `value="free">Gratuit<`) {
		t.Errorf("form: %s", page)
	}
	for _, c := range [][3]string{
		{"password", "abc", "Au moins 4 caractères."},
		{"username", "lee", "Déjà pris."},
		{"email", "nothing", "Courriel : non valide."},
		{"profile.age", "15", "Âge : non valide."},
		{"profile.plan", "gold", "Choisissez <un> plan."},
	} {
		p.wantNoSignUp(c[2], page, "profile.age", "30", "profile.plan", "free", c[0], c[1])
	}
}

func TestInvalidTranslationsAreRejected(t *testing.T) {
	p := openHostedPage(t, nil)
	for messages, want := range map[string]string{
		`{"signin.titel":"x"}`:        "signIn.title",
		`{"field.age":"x"}`:           "field.NAME.label",
		`{"signIn.intro":"${place}"}`: "can use ${site}",
		`{"signIn.intro":"{site}"}`:   "can use ${site}",
		`{"signIn.title":"${site}"}`:  "has no placeholders",
	} {
		a := p.world.Request(p.setTranslations("", `{"fr":{"messages":`+messages+`}}`))
		if a.Status != http.StatusBadRequest || !strings.Contains(a.Text, want) {
			t.Errorf("%s: want %q, got %d %s", messages, want, a.Status, a.Text)
		}
	}
	var catalog struct{ Data json.RawMessage }
	if err := json.Unmarshal([]byte(p.world.OK(apitest.Call{Path: shopBranding + "/messages", Token: p.Admin}).Text), &catalog); err != nil {
		t.Fatal(err)
	}
	p.world.OK(p.setTranslations("", `{"fr":{"messages":`+string(catalog.Data)+`}}`))
}

func TestHostedSignUpInfersTypes(t *testing.T) {
	p := openHostedPage(t, nil)
	cases := [][3]string{ // schema, input, stored value
		{`{"enum":[1,2.5]}`, "2.5", "2.5"},
		{`{"enum":["1",2]}`, "1", `"1"`},
		{`{"$ref":"#/$defs/age"}`, "30", "30"},
		{`{"$ref":"#/$defs/zip"}`, "12345", `"12345"`},
		{`{"const":true}`, "true", "true"},
		{`{"allOf":[{"$ref":"#/$defs/age"},{"minimum":1}]}`, "7", "7"},
		{`{"anyOf":[{"type":"integer"},{"const":"none"}]}`, "7", "7"},
		{`{"oneOf":[{"const":1},{"const":2}]}`, "2", "2"},
		{`{"minLength":1}`, "7", `"7"`},
	}
	var required, properties, form []string
	for i, c := range cases {
		required = append(required, fmt.Sprintf(`"p%d"`, i))
		properties = append(properties, fmt.Sprintf(`"p%d":%s`, i, c[0]))
		form = append(form, fmt.Sprint("profile.p", i), c[1])
	}
	p.admin.OK("PUT", "/users/_settings", fmt.Sprintf(`{"schema":{"$defs":{"age":{"type":"integer"},"zip":{"type":"string"}},"required":[%s],"properties":{%s}}}`,
		strings.Join(required, ","), strings.Join(properties, ",")))
	if _, to, next := p.signUp(p.click("Sign up"), "ann", form...); to == "" {
		t.Fatal(html.UnescapeString(next))
	}
	ann := p.admin.OK("GET", "/users/ann", "").Entity()
	for i, c := range cases {
		if got, _ := json.Marshal(ann[fmt.Sprint("p", i)]); string(got) != c[2] {
			t.Errorf("%s: stored %s, want %s", c[0], got, c[2])
		}
	}
}

func TestHostedResetFormsShareARateLimit(t *testing.T) {
	p := openHostedPage(t, nil)
	p.OK("POST", "/users", `{"username":"ann","email":"ann@example.test","password":"forgotten"}`)
	forms := []apitest.Call{
		formOf(p.world, "/acme/shop/users/resetpw", "email", "ann"),
		formOf(p.world, "/acme/shop/users/ann/resetpw"),
		formOf(p.world, p.form(), "forgot_password", "true", "username", "ann"),
	}
	before := len(p.Emails.All())
	const rounds = 12
	for _, form := range slices.Repeat(forms, rounds) {
		p.world.OK(form)
	}
	if sent := len(p.Emails.All()) - before; sent == 0 || sent >= rounds {
		t.Errorf("%d requests to each form sent %d emails", rounds, sent)
	}
}

// failingProposer rejects all commands while the flag is set, as during an outage.
type failingProposer struct {
	cluster.Proposer
	down *atomic.Bool
}

func (p failingProposer) Propose(ctx context.Context, app entity.AppID, cmd command.Command) (command.Outcome, error) {
	if p.down.Load() {
		return command.Outcome{}, fault.New(fault.NoQuorum, "injected outage")
	}
	return p.Proposer.Propose(ctx, app, cmd)
}

func TestHostedPagesReportOutagesAndRateLimits(t *testing.T) {
	var down atomic.Bool
	p := openHostedPage(t, func(c *server.Config) {
		c.AccountProposer = func(next cluster.Proposer) cluster.Proposer { return failingProposer{next, &down} }
	})
	p.world.OK(p.setTranslations("fr", `{"fr":{"messages":{"error.unavailable":"En panne.","error.tooManyRequests":"Trop vite."}}}`))
	form := formOf(p.world, p.form(), "username", "lee", "password", "pw4lee")
	down.Store(true)
	a := p.world.Request(form)
	down.Store(false)
	if a.Status != http.StatusServiceUnavailable || !strings.Contains(a.Text, "<p>En panne.") || a.Header.Get("Retry-After") == "" {
		t.Errorf("outage: got %d %v %s", a.Status, a.Header, a.Text)
	}

	p.world.OK(apitest.Call{Method: "PUT", Path: "/management/orgs/acme/apps/shop/ratelimits", Token: p.Admin, Body: `{"address":1}`})
	for _, c := range []struct{ path, accept, want string }{
		{"/acme/shop/users/resetpw", "text/html", "<p>Trop vite."},
		{"/orgs/acme/apps/shop/users/lee/confirm", "text/html", "<p>Trop vite."},
		{"/acme/shop/users/resetpw", "*/*", `"error":`},
		{"/acme/shop/items", "text/html", `"error":`},
	} {
		waittest.Until(t, "the rate limit is exceeded", func() bool {
			a = p.world.Request(apitest.Call{Path: c.path, Header: map[string]string{"Accept": c.accept}})
			return a.Status == http.StatusTooManyRequests
		})
		if !strings.Contains(a.Text, c.want) {
			t.Errorf("%+v: got %s", c, a.Text)
		}
	}
}

func TestFailurePageIsTranslatedWithoutAQuorum(t *testing.T) {
	if testing.Short() {
		t.Skip("stops two nodes of a cluster")
	}
	t.Parallel()
	apitest.Simulate(t, func(t *testing.T) {
		nodes := apitest.StartSimulatedCluster(t, 3, func(c *server.Config) { c.Node.Secret = []byte("a secret that only the tests know") }).Nodes
		w := nodes[0]
		branding := `{"language":"fr","translations":{"fr":{"messages":{"error.unavailable":"En panne."}}}}`
		w.OK(apitest.Call{Method: "PUT", Path: sandboxManagement + "/branding", Token: w.NewOrg("acme").Owner, Body: branding})
		if err := errors.Join(nodes[1].Close(), nodes[2].Close()); err != nil {
			t.Fatal(err)
		}
		waittest.Pass(time.Minute)
		a := w.Request(apitest.Call{Path: "/acme/sandbox/users/resetpw", Header: map[string]string{"Accept": "text/html"}})
		if a.Status != http.StatusServiceUnavailable || !strings.Contains(a.Text, "<p>En panne.") {
			t.Errorf("got %d %s", a.Status, a.Text)
		}
	})
}
