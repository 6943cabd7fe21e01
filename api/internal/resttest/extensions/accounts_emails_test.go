package extensions_test

import (
	"net/url"
	"strings"
	"testing"

	"github.com/trellisdb/trellis/api/apitest"
	"github.com/trellisdb/trellis/api/server"
)

func newEmailWorld(t *testing.T) *apitest.World {
	t.Helper()
	w := apitest.NewEmptyWorldWith(t, t.TempDir(), apitest.Options{Config: func(c *server.Config) {
		c.Accounts.TemplateOrganizations = []string{"*"}
	}})
	w.Super = w.Login(apitest.SuperuserName, apitest.SuperuserPassword)
	w.Acme = w.NewOrg("acme")
	return w
}

// resetEmailOf creates a user, and requests a password reset from a browser with the given
// languages.
func resetEmailOf(t *testing.T, w *apitest.World, name, language, accepted string) apitest.Email {
	t.Helper()
	address := name + "@example.test"
	user := apitest.Object{"username": name, "name": "<" + name + ">", "email": address, "password": apitest.Password, "language": language, "proven": true}
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Token: w.Acme.Owner, Body: user})
	w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users/resetpw", Body: apitest.Object{"email": address}, Header: map[string]string{"Accept-Language": accepted}})
	return w.Emails.Take(t, "user-password-reset", address)
}

func TestEmailsUseTheLanguageOfTheRecipient(t *testing.T) {
	t.Parallel()
	w := newEmailWorld(t)
	padding := strings.Repeat("x", 100<<10) // more than a task can hold
	templates := func(subject string) apitest.Object {
		return apitest.Object{
			"user-password-reset":  apitest.Object{"subject": subject + " ${lang} ${dir}", "text": "${reset_url}", "html": `<a href="${reset_url}">${user_name}</a>` + padding},
			"user-sign-in-changed": apitest.Object{"subject": subject, "text": "${user_name}"},
		}
	}
	translations := apitest.Object{"es": apitest.Object{}}
	for _, tag := range []string{"fr", "ar", "it", "pl", "pt", "ja", "ko", "nl", "sv", "tr"} { // more than 1 MiB in total
		translations[tag] = apitest.Object{"templates": templates(strings.ToUpper(tag))}
	}
	config, _ := w.OK(apitest.Call{Path: sandboxManagement + "/config", Token: w.Acme.Owner}).Get("data").(map[string]any)
	config["branding"] = apitest.Object{"language": "de", "templates": templates("DE"), "translations": translations}
	for _, changes := range []bool{true, false} {
		a := w.OK(apitest.Call{Method: "PUT", Path: sandboxManagement + "/config", Token: w.Acme.Owner, Body: config})
		if strings.Contains(a.Text, `"branding.translations.fr"`) != changes {
			t.Fatalf("want a change: %t; got %.500s", changes, a.Text)
		}
	}
	// The portal reads the branding, and writes all of it back.
	stored := w.OK(apitest.Call{Path: sandboxManagement + "/branding", Token: w.Acme.Owner}).Get("data")
	w.OK(apitest.Call{Method: "PUT", Path: sandboxManagement + "/branding", Token: w.Acme.Owner, Body: stored})

	for _, c := range []struct{ name, language, accepted, want string }{
		{"ann", "ar-EG", "fr", "AR ar rtl"},
		{"bob", "", "fi, fr-CH;q=0.8", "FR fr ltr"},
		{"cy", "", "fi", "DE de ltr"},
		{"di", "es", "", "DE de ltr"}, // The translation lacks this email.
	} {
		mail := resetEmailOf(t, w, c.name, c.language, c.accepted)
		if mail.Subject != c.want || !strings.HasSuffix(mail.HTML, "&lt;"+c.name+"&gt;</a>"+padding) {
			t.Errorf("%s: got %q and %.300q, want %q", c.name, mail.Subject, mail.HTML, c.want)
		}
	}
	// The language of an administrator's browser does not apply.
	for name, want := range map[string]string{"ann": "AR", "cy": "DE"} {
		w.OK(apitest.Call{
			Method: "PUT", Path: "/acme/sandbox/users/" + name, Token: w.Acme.Owner,
			Body: apitest.Object{"email": name + "@new.test"}, Header: map[string]string{"Accept-Language": "fr"},
		})
		if mail := w.Emails.Take(t, "user-sign-in-changed", name+"@example.test"); mail.Subject != want || mail.Text != "<"+name+">" {
			t.Errorf("notice to %s: %+v", name, mail)
		}
	}
}

func TestEmailLinksLeadOnlyToRedirectURIs(t *testing.T) {
	t.Parallel()
	w := newEmailWorld(t)
	register := func(uris ...string) {
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox", Token: w.Acme.Owner, Body: apitest.Object{"redirect_uris": uris}})
	}
	setLink := func(key, uri string) int {
		return w.Request(apitest.Call{Method: "PUT", Path: sandboxManagement + "/branding", Token: w.Acme.Owner, Body: apitest.Object{"links": apitest.Object{key: uri}}}).Status
	}
	register("shop://account", "https://shop.example/app")
	for _, uri := range []string{"", "https://evil.example/app", "https://shop.example/app/../other", "shop://other", "shop://account#a"} {
		if status := setLink("user-password-reset", uri); status != 400 {
			t.Errorf("link %q: status %d", uri, status)
		}
	}
	if status := setLink("user-pin", "shop://account"); status != 400 {
		t.Errorf("email without a link: status %d", status)
	}
	if status := setLink("user-password-reset", "shop://account/reset"); status != 200 {
		t.Fatalf("registered link: status %d", status)
	}
	mail := resetEmailOf(t, w, "ann", "", "")
	target, fragment, _ := strings.Cut(mail.Link, "#")
	link, err := url.ParseQuery(fragment)
	if err != nil || target != "shop://account/reset" || link.Get("type") != "reset" || !strings.HasSuffix(mail.Text, mail.Link) {
		t.Fatalf("email: %+v", mail)
	}
	w.OK(apitest.Call{
		Method: "POST", Path: "/acme/sandbox/users/" + link.Get("user") + "/resetpw",
		Body: apitest.Object{"token": link.Get("token"), "password1": "another-pw-1", "password2": "another-pw-1"},
	})

	register("https://shop.example/app")
	if mail := resetEmailOf(t, w, "bob", "", ""); strings.Contains(mail.Text+mail.HTML, "shop:") || !strings.Contains(mail.Link, "/resetpw?token=") {
		t.Errorf("email after the URI was removed: %+v", mail)
	}
}

func TestEmailLinkConflictsWithTheHostedPageInATemplate(t *testing.T) {
	t.Parallel()
	w := newEmailWorld(t)
	w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox", Token: w.Acme.Owner, Body: apitest.Object{"redirect_uris": []string{"shop://account"}}})
	templates := apitest.Object{"user-password-reset": apitest.Object{"subject": "s", "text": "${reset_url} ${reset_url_base}?token=${raw_token}"}}
	branding := apitest.Object{"translations": apitest.Object{"fr": apitest.Object{"templates": templates}}}
	call := apitest.Call{Method: "PUT", Path: sandboxManagement + "/branding", Token: w.Acme.Owner, Body: branding}
	w.OK(call)
	branding["links"] = apitest.Object{"user-password-reset": "shop://account"}
	if a := w.Request(call); a.Status != 400 || !strings.Contains(a.Text, "branding.links") {
		t.Errorf("got %d %s", a.Status, a.Text)
	}
}

func TestSecurityNoticesTranslateTheChange(t *testing.T) {
	t.Parallel()
	w := newEmailWorld(t)
	w.OK(apitest.Call{Method: "PUT", Path: sandboxManagement + "/branding", Token: w.Acme.Owner, Body: `{"translations":{"fr":{
		"templates":{"user-sign-in-changed":{"subject":"Avis","text":"Avis : ${change}"}},
		"messages":{"change.emailReplacedByAdmin":"adresse remplacée"}}}}`})
	// The server's template never contains the application's text.
	for language, want := range map[string]string{"fr": "Avis : adresse remplacée", "en": "an administrator replaced"} {
		address := language + "@example.test"
		user := apitest.Object{"username": language, "email": address, "language": language, "proven": true}
		w.OK(apitest.Call{Method: "POST", Path: "/acme/sandbox/users", Token: w.Acme.Owner, Body: user})
		w.OK(apitest.Call{Method: "PUT", Path: "/acme/sandbox/users/" + language, Token: w.Acme.Owner, Body: apitest.Object{"email": "new." + address}})
		if mail := w.Emails.Take(t, "user-sign-in-changed", address); !strings.Contains(mail.Text, want) {
			t.Errorf("%s: got %q, want %q", language, mail.Text, want)
		}
	}
}
